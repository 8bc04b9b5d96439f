"""Write what `regrow install` would install, for users of Terraform or GitOps."""

from __future__ import annotations

import json
import shutil
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

import yaml

from functions.domain.objects.lifecycle_hooks import HOOK_TIMEOUT_S
from functions.domain.objects.printable import command_line
from functions.domain.objects.resources import CLUSTER_TAG, MODE_TAG
from functions.domain.policy.policy import Mode
from functions.domain.policy.stage_tags import tags_of, tags_to_heal
from regrow import PROJECT
from regrow.aws import names
from regrow.aws.kms_keys import KEY_OUTPUT, own_alias
from regrow.aws.template_files import SECRETS, with_long_names
from regrow.basics.progress import Progress
from regrow.basics.version import VERSION_VARIABLE, own_version
from regrow.deploy.alert_targets import AlertTargets
from regrow.deploy.instance_profiles import other_settings, with_profiles
from regrow.deploy.new_defaults import new_default_notes
from regrow.deploy.packaging.build_folder import cache
from regrow.deploy.packaging.chalice_project import KEY_VARIABLE, Network, Project, write_project
from regrow.deploy.packaging.package import build_package
from regrow.deploy.previous import read_previous
from regrow.deploy.secrets_key import SecretsKey, stores_secrets
from regrow.deploy.settings import CONTROL_PLANES, MARK_PODS, OF_AUTHORITIES, REHEARSE
from regrow.deploy.token_readers import TokenReaders
from regrow.deploy.whole_template import CODE, whole_template
from regrow.errors import UserMustActError
from regrow.existing.cluster_objects import (
    Objects,
    objects_to_heal,
    objects_to_mark,
    objects_to_observe,
)
from regrow.existing.eks import access_entries
from regrow.existing.group_tags import TERMINATE_HOOK
from regrow.existing.stages import settings_of
from regrow.existing.terraform import (
    MODULE,
    GroupVariables,
    Variables,
    write_module,
    write_variables,
)
from regrow.existing.terraform_owned import hcl

if TYPE_CHECKING:
    from regrow.existing.cluster import ExistingCluster
    from regrow.installation import Account

_TEMPLATE = "regrow.json"
_TITLE = "# Regrow for"
_OF_PROTECT = (CONTROL_PLANES, *OF_AUTHORITIES, REHEARSE)
"""The files have neither the documents nor the bucket that these settings need."""


def write_files(
    cluster: ExistingCluster,
    account: Account,
    folder: Path,
    alarm_email: str = "",
    kms_key: str | None = None,
    variables: Variables | None = None,
) -> None:
    """Write a template, the functions' code, manifests and instructions. Replace older files.

    This only reads the account. If the functions already exist, the template keeps their settings,
    except for those about the API server. `variables` replace these settings, `alarm_email` and the
    cluster's network, in the template and in the module.
    """
    is_declared = variables is not None
    variables = variables or Variables(
        groups={group.name: GroupVariables() for group in cluster.groups},
        receivers=AlertTargets(email=alarm_email),
        network=cluster.network or Network(),
    )
    alarm_email = variables.receivers.email
    readme = folder / "README.md"
    if readme.exists() and not readme.read_bytes().startswith(_TITLE.encode()):
        raise UserMustActError(f"{readme} is not Regrow's, and would be lost. Name another folder.")
    folder.mkdir(parents=True, exist_ok=True)
    caller = account.client("sts").get_caller_identity()["Arn"]
    _, partition, _, _, account_id, *_ = caller.split(":")
    topic = f"arn:{partition}:sns:{account.region_name}:{account_id}:regrow-{cluster.name}-alarms"
    previous = read_previous(cluster.name, account.session)
    own = dict(variables.settings) if is_declared else other_settings(previous)
    say, chosen = Progress().say, own | settings_of(cluster, previous.settings)
    settings = with_profiles(previous, chosen, say, cluster.ready)
    deployed = {key: value for key, value in settings.items() if key not in _OF_PROTECT}
    has_secrets = stores_secrets(previous, settings, "")
    key = SecretsKey(previous, kms_key, is_new=not previous.functions, stores_secrets=has_secrets)
    if secrets_key := key.key:
        deployed[KEY_VARIABLE] = secrets_key
    for note in (*new_default_notes(previous, chosen), *key.notes()):
        say(note)
    if previous.listeners.webhook:
        say(
            "Warning: the stack no longer takes the parameter WebhookUrl, so its update ends that "
            "subscription. The Terraform module subscribes webhook_url again. Without the module, "
            "subscribe the URL to the topic yourself. The webhook must then confirm it again"
        )
    if previous.mode is not Mode.OBSERVE and MARK_PODS not in chosen:
        say("Also apply mark-pods.yaml, or set REGROW_MARK_PODS to no. Otherwise each mark fails")
    if key.is_moving and previous.functions and not cluster.api.eks:
        renew = command_line("regrow", "install", "--renew", "--cluster", cluster.name)
        say(f"After you have deployed the files, replace and revoke the old tokens: {renew}")
    template = whole_template(
        cluster.name,
        app=PROJECT / "app.py",
        network=variables.network,
        settings={
            **deployed,
            **settings_of(cluster, previous.settings),
            VERSION_VARIABLE: own_version(),
        },
        limits=variables.thresholds,
        topic_arn=topic,
        alarm_email=alarm_email,
    )
    # A key stays in the stack after a move to another one, because the old tokens need it.
    if secrets_key == own_alias(cluster.name) or (
        previous.functions and KEY_OUTPUT in previous.outputs
    ):
        of_key = with_long_names(SECRETS.read_text())
        template["Resources"] |= of_key["Resources"]
        template["Outputs"] |= of_key["Outputs"]
    template["Resources"] |= TokenReaders(previous, settings, secrets_key).resources()
    if cluster.api.eks:
        template["Resources"] |= access_entries(cluster.api.eks.name)
    template_text = json.dumps(template, indent=1, default=str)
    (folder / _TEMPLATE).write_text(template_text + "\n")
    _write_code(cluster.name, folder / CODE)
    on_eks = bool(cluster.api.eks)
    _write_manifest(folder / "observe.yaml", objects_to_observe(on_eks=on_eks))
    _write_manifest(folder / "heal.yaml", objects_to_heal(on_eks=on_eks))
    _write_manifest(folder / "mark-pods.yaml", objects_to_mark(on_eks=on_eks))
    write_module(cluster, folder, topic_arn=topic)
    write_variables(folder, variables)
    instructions = _instructions(cluster, alarm_email, is_declared=is_declared)
    readme.write_text(instructions)


def _write_code(cluster: str, target: Path) -> None:
    """Build the functions' package in a temporary folder, and copy it to the file `target`."""
    with TemporaryDirectory() as build:
        project = Project(Path(build), cluster)
        write_project(PROJECT, project)
        package = build_package(project, cache(), Progress().say)
        shutil.copyfile(package.path, target)


def _write_manifest(file: Path, objects: Objects) -> None:
    """Write the objects as one YAML file with a document for each object."""
    file.write_text(yaml.safe_dump_all(objects, sort_keys=False))


def _instructions(cluster: ExistingCluster, alarm_email: str, *, is_declared: bool) -> str:
    """Return the README that says how to observe, heal and remove with the written files.

    On EKS, it has no step about tokens, because the functions need none there.
    """
    name = cluster.name
    stack = command_line(names.stack(name))
    groups = ", ".join(f"`{group.name}`" for group in cluster.groups)
    deploy = (
        f"aws cloudformation deploy --stack-name {stack} --template-file packaged.json \\\n"
        "    --s3-bucket BUCKET --capabilities CAPABILITY_NAMED_IAM"
    )
    if alarm_email:
        # For a stack that exists, a new default of the template does not count.
        deploy += f" \\\n       --parameter-overrides AlarmEmail={command_line(alarm_email)}"
    renew = command_line("regrow", "install", "--renew", "--cluster", name)
    uninstall = command_line("regrow", "uninstall", "--cluster", name)
    tokens = f"4. Give the functions their first tokens: `{renew}`\n"
    if cluster.api.eks:
        tokens = ""
    entries = "".join(
        f"       {hcl(group.name)} = {{ heal = false }}\n" for group in cluster.groups
    )
    entries = f"     groups = {{\n{entries}     }}\n"
    if is_declared:
        entries = (
            "     # The cluster file has decided the rest. A variable here replaces its value.\n"
        )
    tags_for_observing = _tags(tags_of(name))
    tags_for_healing = _tags(tags_to_heal(repair=False))
    return f"""{_TITLE} {name}

`regrow install --write` has written these files. They install the same as `regrow install`. For a
new version, write them again and repeat the steps. They cover workers only: `regrow protect`
does not work with them.

Did `regrow install` itself install Regrow before? Then first run
`{uninstall}`, and delete the log groups `/aws/lambda/regrow-{name}-*`.

The stack has a KMS key for the functions' tokens, unless you have chosen another one with
`--kms-key`, or run on EKS. Your tool must be able to create that key, and Terraform needs
`kms:Decrypt` for each plan. If an upgrade adds the key, replace and revoke the old tokens after it:
`{renew}`

## With Terraform or OpenTofu

The module does the steps of the other sections, except those in the cluster.
`{MODULE}/variables.tf` explains its variables: each group's stage and tags, settings,
thresholds, the network and the receivers of alerts. A wrong value fails the plan.

1. Apply `observe.yaml`: `kubectl apply --server-side -f observe.yaml`
2. Add this to your code, and apply it. FOLDER is the path to this folder, beginning with `./`.

   ```
   module "regrow" {{
     source = "FOLDER/{MODULE}"
     bucket = "BUCKET"
{entries}   }}
   ```

3. If Terraform makes the groups, give their provider `ignore_tags {{ key_prefixes = ["regrow:"] }}`
   and each group `lifecycle {{ ignore_changes = [suspended_processes] }}`.
{tokens}
To heal a group, apply `heal.yaml` and `mark-pods.yaml`, set `heal = true`, and run the commands in
the module's output `load_balancer_commands`.

## Observe

1. Apply `observe.yaml`: `kubectl apply --server-side -f observe.yaml`
2. Deploy the stack. BUCKET is an S3 bucket of yours, for the functions' code.

   ```
   aws cloudformation package --template-file {_TEMPLATE} --s3-bucket BUCKET \\
       --use-json --output-template-file packaged.json
   {deploy}
   ```

3. Put these tags on {groups} and on their machines. They must propagate at launch.

{tags_for_observing}{tokens}
## Heal a group

1. Apply `heal.yaml` and `mark-pods.yaml`.
2. Deploy the stack again, with `--parameter-overrides Mode=by-group`.
3. Put the tag `{CLUSTER_TAG}` = `{name}` on the group's target groups
   and classic load balancers.
4. Put these tags on the group. Add `{MODE_TAG}` last, because a healed group without the others is
   repaired. It must also be on the group's machines, and propagate at launch.

{tags_for_healing}5. Give the group a lifecycle hook `{TERMINATE_HOOK}`
   for `autoscaling:EC2_INSTANCE_TERMINATING`. Its timeout is {HOOK_TIMEOUT_S} seconds and its
   default result is `CONTINUE`.

Settings are variables of the functions in `{_TEMPLATE}`. With `REGROW_MARK_PODS=no`, you do not
need `mark-pods.yaml`, but the pods of a silent host stay in their Services for longer.

For minimal monitoring, deploy the stack with `--parameter-overrides Monitoring=minimal`.

## Remove

1. Run `{uninstall}`. It also removes the stack, the hooks, the tags and the
   permissions in the cluster.
2. Remove the same from your code.
"""


def _tags(tags: Mapping[str, str]) -> str:
    """Return the tags as a Markdown list, indented to stand below a numbered step."""
    return "".join(f"   - `{key}` = `{value}`\n" for key, value in tags.items())
