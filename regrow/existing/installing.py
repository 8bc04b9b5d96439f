"""Install Regrow on an existing cluster, or update it.

The plan is the difference between what is installed and what is wanted. So an interrupted command
can be run again, from any computer. All state is in the account and in the cluster.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import click
from botocore.exceptions import ClientError

from functions.domain.objects.resources import Group
from functions.domain.policy.policy import Mode, Protection
from functions.errors import FailureKind
from functions.settings import Settings
from regrow import PROJECT
from regrow.asking import Confirmation, carry_out
from regrow.aws import names
from regrow.aws.account_rules import AccountRules
from regrow.aws.lookups import is_denied
from regrow.aws.preflight import require_checks
from regrow.aws.waiting import GaveUpError, wait_for
from regrow.basics.advice import follow_up
from regrow.basics.changes import Change, Plan
from regrow.basics.progress import Progress
from regrow.basics.version import own_version
from regrow.cluster.file.existing_spec import OUTSIDE_VPC
from regrow.deploy.alert_receivers import receiver_warning
from regrow.deploy.backups import BackupChoices
from regrow.deploy.deployer import Choices, Deployer
from regrow.deploy.instance_profiles import other_settings
from regrow.deploy.moving_secrets import history_changes, replacements
from regrow.deploy.packaging.build_folder import project_of, single_deployment
from regrow.deploy.packaging.chalice_project import Network
from regrow.deploy.previous import Origin
from regrow.deploy.secret_readers import exposures
from regrow.deploy.secrets_key import SecretsKey, stores_secrets
from regrow.deploy.settings import MODE
from regrow.errors import NotReadError, UserMustActError
from regrow.existing.api_server import refuse_users_own_way
from regrow.existing.cluster import ConnectedCluster, ExistingCluster
from regrow.existing.cluster_objects import (
    object_deletions,
    objects_of,
    retired_objects,
    role_checks,
)
from regrow.existing.connecting import connect_cluster
from regrow.existing.group_tags import missing_tags, tag_changes
from regrow.existing.install_checks import checks
from regrow.existing.network import network_of
from regrow.existing.owners import tag_notes
from regrow.existing.revoking import revocations
from regrow.existing.stages import access_changes, rights_to_give, rights_to_take, settings_of
from regrow.existing.stopping import healed_groups
from regrow.existing.terraform import Variables
from regrow.existing.tokens import accounts_of, new_tokens
from regrow.existing.written import write_files
from regrow.installation import Installation, Target, require_installation

_ANSWERS_WITHIN_S = 60.0
"""AWS needs some time until it knows new rights of the functions."""


@dataclass(frozen=True)
class Options:
    """The options of `regrow install`. None keeps what is installed."""

    address: str | None = None
    subnet_ids: str | None = None
    security_group_ids: str | None = None
    alarm_email: str | None = None
    slack: str | None = field(default=None, repr=False)
    webhook: str | None = field(default=None, repr=False)
    pager: str | None = field(default=None, repr=False)
    kms_key: str | None = None
    allow_downgrade: bool = False
    boundary: str | None = None
    role_path: str | None = None
    tags: tuple[str, ...] = ()
    back_up_authorities: bool | None = None
    snapshot_readers: str | None = None

    @property
    def rules(self) -> AccountRules:
        return AccountRules.of_options(self.boundary, self.role_path, self.tags)


def install(target: Target, options: Options, confirmation: Confirmation) -> None:
    cluster = connect(target, options.address)
    previous = cluster.previous
    previous.refuse_files()
    previous.refuse_downgrade(own_version(), allowed=options.allow_downgrade)
    cluster = _checked(cluster, options)
    progress = Progress()
    project = project_of(cluster.name, None)
    with single_deployment(project):
        choices = _choices(cluster, options)
        settings = choices.settings or {}
        key = key_of(cluster, options.kms_key, settings, choices.slack_webhook, options.rules)
        choices = replace(choices, secrets_key=key)
        deployer = Deployer(previous, choices, project, PROJECT, progress.say)
        plan = _plan(cluster, plan_installation(cluster, deployer, key, settings))
        confirmation.about(target.account, cluster.place).approve(plan, "Install?")
        carry_out(plan, progress)
        deployer.verify()
    only_observes = previous.mode is Mode.OBSERVE and previous.protection is Protection.OFF
    does = "observes" if only_observes else "is up to date in"
    first_group = cluster.groups[0].name
    result = (
        f"Regrow {does} {cluster.name}.\n"
        f"  To see what it sees now:         {follow_up('regrow', 'status')}\n"
        f"  To see what it would have done:  {follow_up('regrow', 'history')}\n"
        f"  To let it act on one group:      {follow_up('regrow', 'heal', first_group)}\n"
        f"  To remove everything:            {follow_up('regrow', 'uninstall')}"
    )
    finish(cluster, plan, key, progress, result)


def key_of(
    cluster: ConnectedCluster,
    choice: str | None,
    settings: Mapping[str, str],
    slack_webhook: str | None,
    rules: AccountRules,
) -> SecretsKey:
    previous = cluster.previous
    return SecretsKey(
        previous,
        choice,
        is_new=not previous.functions,
        stores_secrets=stores_secrets(previous, settings, slack_webhook),
        rules=rules.over(previous.stack),
    )


def finish(
    cluster: ConnectedCluster, plan: Plan, key: SecretsKey, progress: Progress, result: str
) -> None:
    """Check that the functions work after this plan. Then print the result, and any warnings."""
    if not plan.is_empty:
        sweep_now(cluster)
    installation = require_installation(cluster.account, cluster.name)
    machines = _await_machines(installation, cluster)
    progress.say(f"the function answers: {machines} machines seen")
    click.echo(f"\n{result}")
    if warning := receiver_warning(installation):
        click.echo(f"\n{warning}", err=True)
    workers = [group.members[0].id for group in cluster.groups if group.members]
    for found in exposures(
        cluster.name, key.key, lambda: workers, cluster.account, is_installed=True
    ):
        click.echo(f"\nWarning: {found.text}", err=True)


@dataclass(frozen=True)
class Installing:
    """The parts of a plan. The `checks` must precede every change."""

    checks: Sequence[Change]
    changes: Sequence[Change]
    notes: Sequence[str]


def plan_installation(
    cluster: ConnectedCluster,
    deployer: Deployer,
    key: SecretsKey,
    settings: Mapping[str, str],
    *,
    before_functions: Iterable[Change] = (),
    groups: Sequence[Group] | None = None,
) -> Installing:
    """Return the changes of key, rights, tokens, stacks, functions and tags for these settings.

    `groups` are the cluster's groups as they will be, if the caller changes them.
    """
    policy = Settings.of_choices(settings)[0].policy
    heals, marks = policy.mode is not Mode.OBSERVE, policy.marks_pods
    access = access_changes(cluster, heals=heals)
    deployment = deployer.plan([*access, *before_functions], future_groups=groups)
    objects = objects_of(cluster, heals=heals, joins=cluster.admits_machines, marks=marks)
    permissions = [*deployer.checks(), *role_checks(cluster, objects)]
    changes = [
        *key.changes(),
        *rights_to_give(
            cluster, heals=heals, joins=cluster.admits_machines, marks=marks, replaces_code=True
        ),
        *replacements(key, partial(new_tokens, cluster)),
        *deployment.changes,
        *_revocations(cluster, key),
        *object_deletions(cluster, retired_objects(on_eks=bool(cluster.api.eks))),
        *(() if heals else rights_to_take(cluster)),
    ]
    for group in cluster.groups:
        changes += tag_changes(group, missing_tags(group, cluster.name), cluster.account)
    return Installing(permissions, changes, [*_network_notes(cluster), *deployment.notes])


def _plan(cluster: ConnectedCluster, parts: Installing) -> Plan:
    summary = (
        "Regrow will observe. It reads and reports. It cannot change your cluster or your machines."
    )
    if cluster.previous.mode is not Mode.OBSERVE:
        healed = ", ".join(sorted(healed_groups(cluster))) or "no group"
        summary = f"Regrow will be updated. It goes on healing {healed}."
    notes = list(parts.notes)
    for group in cluster.groups:
        notes += tag_notes(group, missing_tags(group, cluster.name))
    if cluster.previous.protection is not Protection.OFF:
        heals_them = cluster.previous.protection is Protection.HEAL
        healed = ", ".join(sorted(healed_groups(cluster))) or "no worker group"
        summary = (
            f"Regrow will be updated. It goes on {'healing' if heals_them else 'saving'} the "
            f"control planes, and healing {healed}."
        )
        protect = follow_up("regrow", "protect")
        notes.append(f"To update the control planes' programs too: {protect}")
    return Plan([*parts.checks, *parts.changes], summary, notes)


def _choices(cluster: ConnectedCluster, options: Options) -> Choices:
    """Change only what the cluster or an option asks for."""
    previous = cluster.previous
    given = {"email": options.alarm_email, "slack": options.slack}
    given |= {"webhook": options.webhook, "pager": options.pager}
    listeners = replace(previous.listeners, **{name: one for name, one in given.items() if one})
    if options.webhook:
        listeners.refuse_incoming_webhook()
    return Choices(
        network=cluster.network,
        listeners=listeners if any(given.values()) else None,
        slack_webhook=listeners.slack_webhook if options.slack else None,
        keeps_webhook=not options.webhook,
        settings={
            **other_settings(previous),
            MODE: previous.mode.value,
            **settings_of(cluster, previous.settings),
        },
        rules=options.rules,
        backups=BackupChoices.of_options(options.back_up_authorities, options.snapshot_readers),
        ready=cluster.ready,
    )


def _revocations(cluster: ConnectedCluster, key: SecretsKey) -> list[Change]:
    """Return what ends the life of readable tokens, once the functions work with new ones."""
    test = partial(await_machines, cluster)
    return [*revocations(cluster, key, test), *history_changes(key)]


def _network_notes(cluster: ConnectedCluster) -> Iterator[str]:
    if cluster.api.eks or not cluster.network or cluster.network == cluster.previous.network:
        return
    if security_groups := ", ".join(cluster.network.security_group_ids):
        move = follow_up("regrow", "install", "--subnet-ids", "A,B", "--security-group-ids", "SG")
        yield (
            f"Nobody can delete {security_groups} while the functions use it. "
            f"To move the functions: {move}"
        )


def write(target: Target, options: Options, folder: Path, confirmation: Confirmation) -> None:
    _refuse_options_of_backups(options)
    if options.slack:
        raise click.UsageError("With --write, subscribe Slack to the topic with your own tool.")
    if options.webhook or options.pager:
        raise click.UsageError(
            "With --write, subscribe with your own tool: a webhook to the topic "
            "regrow-CLUSTER-alarms, and a pager to regrow-CLUSTER-alarms-pager."
        )
    if options.rules != AccountRules():
        raise click.UsageError(
            "With --write, your own tool sets the boundary, the path and the tags: give the stack "
            "the parameters PermissionsBoundary and RolePath, and its tags."
        )
    cluster = connect(target, options.address)
    cluster.previous.refuse_downgrade(own_version(), allowed=options.allow_downgrade)
    cluster = _checked(cluster, options)
    write_for_tools(cluster, folder, confirmation, options.kms_key, email=options.alarm_email or "")


def write_for_tools(
    cluster: ConnectedCluster,
    folder: Path,
    confirmation: Confirmation,
    kms_key: str | None,
    variables: Variables | None = None,
    email: str = "",
) -> None:
    plan = f"This writes files into {folder}. It changes nothing in the account or in the cluster."
    confirmation.about(cluster.account, cluster.place).show(plan)
    write_files(cluster, cluster.account, folder, email, kms_key, variables)
    click.echo(f"Nothing was installed. {folder / 'README.md'} says how to use the files.")


def renew(target: Target, options: Options, confirmation: Confirmation) -> None:
    _refuse_options_of_backups(options)
    if options.kms_key:
        raise click.UsageError("Leave out --renew, because --kms-key replaces the tokens anyway.")
    cluster = connect(target, options.address)
    if cluster.api.eks:
        raise click.UsageError("On EKS, the functions need no tokens.")
    previous = cluster.previous
    if not previous.functions and not previous.secrets_key:
        raise UserMustActError(
            f"{cluster.name} has no functions and no KMS key yet, so others could read the tokens. "
            f"First run `{follow_up('regrow', 'install')}`, or deploy the files of its --write."
        )
    # Without the functions' own update, the key stays as it is.
    key = SecretsKey(previous, None, is_new=False, stores_secrets=False)
    changes = [new_tokens(cluster, accounts_of(joins=cluster.admits_machines))]
    changes += _revocations(cluster, key) if previous.functions else ()
    plan = Plan(changes, f"The functions for {cluster.name} will get new tokens.")
    confirmation.about(target.account, cluster.place).approve(plan, scripts_go_on=True)
    carry_out(plan)
    if "sweep" in cluster.previous.functions:
        sweep_now(cluster)
    click.echo(f"The functions for {cluster.name} have new tokens.")


def _refuse_options_of_backups(options: Options) -> None:
    if (options.back_up_authorities, options.snapshot_readers) != (None, None):
        raise click.UsageError("The options about backups go with neither --write nor --renew.")


def sweep_now(cluster: ConnectedCluster) -> None:
    """Run a sweep, which records which Node belongs to which machine before a machine can die."""
    try:
        cluster.account.client("lambda").invoke(
            FunctionName=names.function(cluster.name, "sweep"),
            Payload=(PROJECT / "events" / "sweep.json").read_bytes(),
        )
    except ClientError as error:
        if not is_denied(error):
            raise
        click.echo(f"Warning: the next sweep starts only within a minute: {error}", err=True)


def connect(target: Target, address: str | None) -> ConnectedCluster:
    """Refuse functions of `regrow deploy`. They log in with certificates and heal all groups."""
    cluster = connect_cluster(target, address=address)
    refuse_users_own_way(cluster.api, target.account)
    if cluster.previous.origin is Origin.DEPLOY:
        deploy = follow_up("regrow", "deploy", "--cluster", cluster.name)
        raise UserMustActError(f"Regrow already heals {cluster.name}. To update it: {deploy}")
    return cluster


def _checked(cluster: ConnectedCluster, options: Options) -> ConnectedCluster:
    """Return the cluster with the functions' network, if all checks pass."""
    cluster = replace(cluster, network=_network(cluster, options))
    require_checks(cluster.name, checks(cluster, cluster.kubernetes_api, cluster.account))
    return cluster


def _network(cluster: ConnectedCluster, options: Options) -> Network:
    if options.subnet_ids == OUTSIDE_VPC:
        return Network()
    if options.subnet_ids or options.security_group_ids:
        return Network.of_options(options.subnet_ids, options.security_group_ids)
    return usual_network(cluster)


def usual_network(cluster: ConnectedCluster) -> Network:
    """Installed functions stay where they are, and new ones run where the workers do."""
    if "remediate" in cluster.previous.functions and not cluster.previous.is_wiped:
        return cluster.previous.network
    return network_of(cluster.groups, cluster.api.eks, cluster.account.client("ec2"))


def await_machines(cluster: ConnectedCluster) -> None:
    _await_machines(require_installation(cluster.account, cluster.name), cluster)


def _await_machines(installation: Installation, cluster: ExistingCluster) -> int:
    """Return how many machines the functions see. Raise an error if they cannot read the cluster.

    Only this shows whether they reach the API server. A failed read is repeated for a minute,
    because new rights need some time to take effect.
    """
    problem, kind = "", FailureKind.OTHER

    def machines() -> int | None:
        nonlocal problem, kind
        try:
            overview = installation.read({"do": "explain"})
            problem, kind = overview["held"], FailureKind(overview["held_kind"])
        except UserMustActError:
            raise
        except NotReadError as error:
            problem = error.message
        return None if problem else len(overview["machines"])

    try:
        return wait_for("the functions' first answer", machines, within_s=_ANSWERS_WITHIN_S)
    except GaveUpError:
        raise UserMustActError(_unreachable(problem, kind, cluster)) from None


def _unreachable(problem: str, kind: FailureKind, cluster: ExistingCluster) -> str:
    """Return what the user can do if the functions cannot read the cluster."""
    if kind is FailureKind.KEY_UNUSABLE:
        return (
            f"Regrow is installed, but {problem}\nThe key's policy and the roles' permissions "
            "boundary must allow what `regrow runbook docs/reference/rights.md` lists for KMS. "
            "To go without the key: " + follow_up("regrow", "install", "--kms-key", "none")
        )
    place = "outside of a VPC"
    caller = "the internet"
    if cluster.network and cluster.network.subnet_ids:
        caller = ", ".join(cluster.network.security_group_ids)
        subnets = ", ".join(cluster.network.subnet_ids)
        place = f"in {subnets} with {caller}"
    with_address = follow_up("regrow", "install", "--api", "HOST:PORT")
    return (
        f"Regrow is installed, but its functions cannot read {cluster.name}: {problem}\n"
        f"They run {place}, and use the API at {cluster.api.url}. The security group of the API "
        f"must allow its port from {caller}.\n"
        f"If the functions need another address: {with_address}\n"
        f"If the API refuses their tokens: {follow_up('regrow', 'install', '--renew')}\n"
        f"Then run `{follow_up('regrow', 'install')}` again. It continues where it stopped."
    )
