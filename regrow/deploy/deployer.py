"""Compare an installation with this version and with the user's choices."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.autoscaling import AutoScalingClient
from functions.domain.objects.printable import command_line
from functions.domain.objects.resources import Group
from functions.settings import FREQUENT_SNAPSHOTS, SAVE_JOURNALS, Settings
from regrow.aws import names
from regrow.aws.account_rules import AccountRules
from regrow.aws.az_rebalance import rebalancing_changes
from regrow.aws.permission_checks import permission_checks
from regrow.aws.stack import describe, outputs, parameters_of, standing
from regrow.aws.stack_changes import stack_changes
from regrow.aws.template_files import remediator_body
from regrow.basics.changes import Action, Change, Kind, Plan, old_and_new
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.basics.signals import ending_like_ctrl_c
from regrow.basics.version import VERSION_VARIABLE, version_of
from regrow.deploy import chalice_run
from regrow.deploy.alert_targets import AlertTargets, unconfirmed_reason
from regrow.deploy.backups import BackupChoices, Backups
from regrow.deploy.checkout import share_stage
from regrow.deploy.cluster_roles import apply_roles
from regrow.deploy.configuring import (
    Wanted,
    alarm_changes,
    configure_functions,
    differences,
    limits_variable,
    merged,
)
from regrow.deploy.control_plane_stacks import upkeep_template
from regrow.deploy.forgotten_work import forgotten_work
from regrow.deploy.frequent_snapshots import given_subnets, where_affordable
from regrow.deploy.function_configuration import Configuration
from regrow.deploy.function_extras import extra_changes
from regrow.deploy.hook_timeouts import reject_long_deadlines
from regrow.deploy.instance_profiles import other_settings, with_profiles
from regrow.deploy.monitoring.limits import Limit
from regrow.deploy.moving_secrets import new_identities, secret_changes
from regrow.deploy.new_defaults import for_own_control_planes, new_default_needs, new_default_notes
from regrow.deploy.packaging.build_folder import cache
from regrow.deploy.packaging.chalice_project import (
    ENVIRONMENT,
    FUNCTIONS,
    ISSUER_VARIABLE,
    KEY_VARIABLE,
    LIMITS_VARIABLE,
    MEMORY_VARIABLE,
    Network,
    Project,
    configuration,
    configure,
    write_project,
)
from regrow.deploy.packaging.package import Package, build_package
from regrow.deploy.packaging.runtimes import RUNTIME
from regrow.deploy.pager import pager_changes
from regrow.deploy.previous import PreviousDeployment
from regrow.deploy.profiles_in_use import Ready
from regrow.deploy.resource_tags import tag_changes
from regrow.deploy.runtime_change import changing_runtime
from regrow.deploy.secrets_key import SecretsKey, stores_secrets
from regrow.deploy.settings import API_SERVER, rights_parameters
from regrow.deploy.slack_webhook import slack_changes
from regrow.deploy.token_readers import TokenReaders
from regrow.deploy.verify import Deployed, verify
from regrow.deploy.webhook import release_from_stack, webhook_changes
from regrow.deploy.zone_rights import zone_rights_changes

COST = (
    "For 100 machines, Regrow costs about 15 USD a month, or about 24 USD with its agents on the "
    "machines. The setting REGROW_MONITORING=minimal lowers that."
)
"""docs/reference/calls.md has the method."""
_MEMORY_REFUSED = re.compile(r"(?i)memorySize.*?less\s+than\s+or\s+equal\s+to\s+([0-9]+)")
NO_RECEIVER = "You have named no receiver, so nobody will get alerts."


@dataclass(frozen=True)
class Choices:
    """What the user chooses for a deployment. None keeps what is deployed.

    `settings` replace all deployed settings. `slack_webhook` is the URL of Slack's incoming
    webhook, and an empty text removes it. Without `backups`, the caller updates the snapshots'
    stack. With `keeps_webhook`, the webhook of `listeners` does not count.

    A caller that passes `secrets_key` makes its changes first. Otherwise the plan has them, for the
    choice `kms_key`.
    """

    network: Network | None = None
    listeners: AlertTargets | None = None
    slack_webhook: str | None = None
    keeps_webhook: bool = False
    settings: Mapping[str, str] | None = None
    limits: Sequence[Limit] | None = None
    rules: AccountRules = field(default_factory=AccountRules)
    secrets_key: SecretsKey | None = None
    kms_key: str | None = None
    backups: BackupChoices | None = None
    ready: Ready | None = None


class Deployer:
    """Plans the deployment of the code in `source`, and checks the account afterwards.

    The caller must hold the project's lock. With `shares_stage`, `chalice deploy` also works in
    `source` afterwards.
    """

    def __init__(
        self,
        previous: PreviousDeployment,
        choices: Choices,
        project: Project,
        source: Path,
        say: Say,
        *,
        shares_stage: bool = False,
    ) -> None:
        self.version = version_of(source)
        self.listeners = choices.listeners or previous.listeners
        self.missing_roles: str | None = None
        """Why the functions' rights in the cluster could not be applied."""
        self._previous = previous
        self._session = previous.session
        self._choices = choices
        self._project = project
        self._source = source
        self._say = say
        self._shares_stage = shares_stage
        self._chosen = other_settings(previous) if choices.settings is None else choices.settings
        self._backups = choices.backups and Backups(previous, self._chosen, choices.backups)
        settings = self._backups.settings if self._backups else self._chosen
        self._setting_notes: list[str] = []
        if self._backups and API_SERVER not in settings:
            formation = self._session.client("cloudformation")
            if not standing(names.stack(previous.cluster, "cluster"), formation):
                settings = for_own_control_planes(settings, self._setting_notes.append)
        if self._backups and not {API_SERVER, FREQUENT_SNAPSHOTS} & settings.keys():
            # `regrow create` passes no `backups`, and has checked the subnets of its file.
            subnets = given_subnets(previous.cluster, self._session.client("cloudformation"))
            ec2 = self._session.client("ec2")
            settings = where_affordable(settings, subnets, ec2, self._setting_notes.append)
        self._settings = with_profiles(
            previous, settings, self._setting_notes.append, choices.ready
        )
        self._limits = previous.limits if choices.limits is None else choices.limits
        self._most_memory_mib = previous.most_memory_mib
        self._rules = choices.rules.over(previous.stack)
        self._secrets_key = choices.secrets_key or SecretsKey(
            previous,
            choices.kms_key,
            is_new=not previous.functions,
            stores_secrets=stores_secrets(previous, self._settings, choices.slack_webhook),
            rules=self._rules,
        )
        self._token_readers = TokenReaders(previous, self._settings, self._secrets_key.key)

    def checks(self) -> list[Change]:
        """Return the checks of the permissions and the package. They must precede all changes."""
        needs = [*self._secrets_key.needs(), *self._token_readers.needs()]
        needs += new_default_needs(self._previous, self._settings)
        needs += self._backups.needs() if self._backups else ()
        checks = list(permission_checks(needs, self._session))
        # If functions exist, the plan has built the package to compare it with theirs.
        if not self._previous.functions:
            checks.append(Change(Action.CHECK, "the functions' package", lambda _: self.package))
        return checks

    def plan(
        self,
        before_functions: Iterable[Change] = (),
        *,
        checks_hooks: bool = True,
        future_groups: Sequence[Group] | None = None,
    ) -> Plan:
        """Make all checks, and return the difference. This changes nothing in the account.

        `before_functions` are further changes that need the functions' roles. `future_groups` are
        the cluster's groups as they will be, if the caller changes them.
        """
        previous = self._previous
        previous.refuse_files()
        is_existing = API_SERVER in self._settings
        parameters = {
            "ClusterName": previous.cluster,
            **rights_parameters(self._settings),
            "ExistingCluster": "yes" if is_existing else "no",
            **self.listeners.parameters(),
            **self._rules.parameters(),
        }
        if checks_hooks:
            reject_long_deadlines(previous.cluster, self._settings, self._session)
        write_project(self._source, self._project)
        formation = self._session.client("cloudformation")
        name = names.stack(previous.cluster)
        tags = self._rules.tags
        groups = AutoScalingClient(self._session.client("autoscaling")).groups(previous.cluster)
        changes = [
            *(() if self._choices.secrets_key else self._key_changes()),
            *self._token_readers.changes(),
            *(self._backups.changes() if self._backups else ()),
            *release_from_stack(previous),
            *stack_changes(
                name,
                previous.stack,
                remediator_body(),
                parameters,
                formation,
                tags,
                self._session,
            ),
            *rebalancing_changes(previous.cluster, self._session.client("autoscaling")),
            # On an existing cluster, the command applies the rights with the user's kubeconfig.
            *(() if is_existing else self._role_changes()),
            *(() if is_existing else self._upkeep_changes(formation)),
            *zone_rights_changes(previous.cluster, future_groups or groups, self._session, tags),
            *before_functions,
            *self._function_changes(),
            *extra_changes(previous),
            *slack_changes(previous, self._choices.slack_webhook, self._secrets_key),
            *webhook_changes(previous, self._webhook),
            *pager_changes(previous, self.listeners.pager),
            *alarm_changes(previous, self._limits, self._settings, tags),
        ]
        creates = any(change.action is Action.CREATE for change in changes)
        changes += tag_changes(
            self._project, self._session, tags, has_tokens=is_existing, expects_new=creates
        )
        summary = f"This deploys Regrow {self.version} for {previous.cluster}."
        notes = list(self._notes())
        if any(change.kind is Kind.TABLE for change in changes):
            notes += forgotten_work(groups)
        return Plan(changes, summary, notes)

    def verify(self) -> list[Deployed]:
        """Return the functions, or raise DeploymentError if the account is not as planned."""
        self._configure()
        chalice_run.rebuild_record(self._project, self._session)
        functions = verify(self._project, self.package, self._session)
        self._say(f"verified: {len(functions)} functions run this package")
        return functions

    @cached_property
    def package(self) -> Package:
        package = build_package(self._project, cache(), self._say)
        self._say(f"package: {package.size_mb:.1f} MB, sha256 {package.sha256[:12]}")
        return package

    @cached_property
    def outputs(self) -> dict[str, str]:
        """The outputs of the remediator's stack. Use this only after the stack's change."""
        formation = self._session.client("cloudformation")
        return outputs(describe(formation, names.stack(self._previous.cluster)) or {})

    @cached_property
    def _network(self) -> Network:
        """The user's choice, or the network of a cluster that `create` made, or the present one."""
        if self._choices.network:
            return self._choices.network
        formation = self._session.client("cloudformation")
        made = outputs(describe(formation, names.stack(self._previous.cluster, "cluster")) or {})
        if "FunctionSubnetIds" not in made:
            return self._previous.network
        return Network.of_options(made["FunctionSubnetIds"], made["FunctionSecurityGroupId"])

    @property
    def _webhook(self) -> str | None:
        given = self._choices.listeners
        return None if given is None or self._choices.keeps_webhook else given.webhook

    @property
    def _variables(self) -> dict[str, str]:
        variables = {**self._settings, VERSION_VARIABLE: self.version}
        if changed := limits_variable(self._limits, self._settings):
            variables[LIMITS_VARIABLE] = changed
        if self._most_memory_mib:
            variables[MEMORY_VARIABLE] = self._most_memory_mib
        if self._issuer_bucket:
            variables[ISSUER_VARIABLE] = self._issuer_bucket
        if self._secrets_key.key:
            variables[KEY_VARIABLE] = self._secrets_key.key
        return variables

    @cached_property
    def _issuer_bucket(self) -> str:
        if API_SERVER in self._settings:
            return ""
        name = names.stack(self._previous.cluster, "issuer")
        try:
            stack = standing(name, self._session.client("cloudformation"))
        except ClientError as refusal:
            self._say(f"the sweep will not check the files of an issuer: {refusal}")
            return ""
        return parameters_of(stack or {}).get("BucketName", "")

    def _wanted(self, stack_outputs: Mapping[str, str]) -> Wanted:
        cluster = self._previous.cluster
        content = configuration(cluster, stack_outputs, self._network, self._variables)
        return lambda name, _: Configuration.in_stage(content["stages"][cluster], name)

    def _configure(self) -> None:
        tags = self._rules.present_tags
        configure(self._project, self.outputs, self._network, self._variables, tags)
        if self._shares_stage:
            share_stage(self._project, self._source)

    def _key_changes(self) -> list[Change]:
        key = self._secrets_key

        def new_credentials(identities: Sequence[str]) -> Change:
            if API_SERVER not in self._settings:
                return new_identities(key, identities)
            install = command_line("regrow", "install", "--cluster", self._previous.cluster)
            raise DeploymentError(
                f"the functions' tokens must move to the KMS key {key.key}, which needs your "
                f"kubeconfig, so nothing was changed. Run first: {install}"
            )

        return [*self.checks(), *key.changes(), *secret_changes(key, new_credentials)]

    def _upkeep_changes(self, formation: Any) -> Iterator[Change]:
        cluster = self._previous.cluster
        settings, _ = Settings.of_choices(self._settings)
        name = names.stack(cluster, "upkeep")
        # The permission to store journals goes to the machines' roles, which that stack creates.
        has_roles = standing(names.stack(cluster, "cluster"), formation) is not None
        saves = settings.saves_journals and (has_roles or SAVE_JOURNALS in self._settings)
        template = upkeep_template(cluster, saves_journals=saves)
        stack = standing(name, formation)
        return stack_changes(name, stack, template, {}, formation, self._rules.tags)

    def _role_changes(self) -> Iterator[Change]:
        """Only a control plane can compare the rights in a cluster that Regrow has made."""
        cluster = self._previous.cluster
        creator = names.parameter(cluster, "initialised-by")

        def make(say: Say) -> None:
            self.missing_roles = apply_roles(cluster, self._session, say)

        try:
            ssm = self._session.client("ssm")
            may_be_initialised = bool(ssm.get_parameters(Names=[creator])["Parameters"])
        except ClientError:
            # `apply_roles` reports the error, and the deployment goes on.
            may_be_initialised = True
        # The first control plane may initialise the cluster while a new stack is created.
        if may_be_initialised or self._previous.stack is None:
            details = ["a control plane applies infra/kubernetes, and changes what differs"]
            yield Change(Action.CHECK, "permissions in the cluster", make, details)

    def _function_changes(self) -> Iterator[Change]:
        """Run chalice only for code, new functions and triggers, because it uploads all code."""
        previous = self._previous
        needed = [*ENVIRONMENT.values(), *(function.role_output for function in FUNCTIONS)]
        expected = dict.fromkeys(needed, "an output of the stack") | previous.outputs
        for_chalice = self._code_differences() if previous.functions else {}
        if for_chalice:
            self._most_memory_mib = ""
        differing = differences(previous, self._wanted(expected))
        everyone = ", ".join(function.name for function in FUNCTIONS)
        if not previous.functions:
            chosen = Configuration(self._variables, network=self._network).as_texts()
            details = old_and_new({}, chosen)
            yield Change(Action.CREATE, everyone, self._deploy_code, details, kind=Kind.FUNCTIONS)
        elif for_chalice:
            lines = {name: [*for_chalice[name], *differing.get(name, ())] for name in for_chalice}
            yield Change(
                Action.UPDATE, everyone, self._deploy_code, merged(lines), kind=Kind.FUNCTIONS
            )
        elif differing:
            yield Change(
                Action.UPDATE,
                ", ".join(differing),
                lambda _: configure_functions(previous, self._wanted(self.outputs)),
                merged(differing),
                kind=Kind.FUNCTIONS,
            )

    def _code_differences(self) -> dict[str, list[str]]:
        """Return lines for each function, or nothing if chalice has nothing to do."""
        wanted = {"sha256 of the code": self.package.sha256[:12], "runtime": RUNTIME}
        without_trigger = chalice_run.without_trigger(self._project, self._session)
        lines = {}
        for function in FUNCTIONS:
            described = self._previous.functions.get(function.name)
            if described is None:
                lines[function.name] = ["the function is created"]
                continue
            digest = base64.b64decode(described["CodeSha256"]).hex()
            present = {"sha256 of the code": digest[:12], "runtime": described["Runtime"]}
            lines[function.name] = old_and_new(present, wanted)
            if function.name in without_trigger:
                lines[function.name].append("its trigger is created")
        return lines if any(lines.values()) else {}

    def _deploy_code(self, say: Say) -> None:
        self._configure()
        # chalice finds the package in the project.
        package = self.package
        try:
            with (
                ending_like_ctrl_c(),
                changing_runtime(self._previous, self._project, package, say),
            ):
                chalice_run.deploy(self._project, self._session, say)
        except DeploymentError as refusal:
            limit = _MEMORY_REFUSED.search(str(refusal))
            if limit is None or self._most_memory_mib:
                raise
            say(
                f"Warning: this account allows a function only {limit[1]} MB. So Regrow is slower, "
                "and may run out of memory in a large cluster. Ask AWS Support for more. Regrow "
                "tries its own size again with its next version"
            )
            self._most_memory_mib = limit[1]
            self._deploy_code(say)

    def _notes(self) -> Iterator[str]:
        previous = self._previous
        yield from new_default_notes(previous, self._settings)
        yield from self._backups.notes() if self._backups else ()
        yield from previous.mending_notes()
        yield from self._setting_notes
        yield from self._secrets_key.notes()
        if replaced := self.listeners.replaced(previous.listeners):
            yield f"Alerts no longer go to {', '.join(replaced)}."
        if unknown := ", ".join(previous.unknown_settings):
            yield f"This version does not know these settings, and drops them: {unknown}"
        topic_arn = previous.outputs.get("TopicArn")
        if topic_arn and self._choices.listeners is None:
            sns = self._session.client("sns")
            if untold := unconfirmed_reason(topic_arn, sns, slack=bool(self.listeners.slack)):
                yield f"Note: {untold}"
        elif self.listeners == AlertTargets():
            yield (
                f"{NO_RECEIVER} Name one in the cluster file, or with --alarm-email ADDRESS or "
                "--slack URL"
            )
        if not previous.functions:
            yield COST
