"""What is installed for a cluster. Every command that changes an installation reads it here.

All of it comes from the account, so any computer gets the same answer. Any part may be missing,
because an installation or a removal may have been interrupted.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import cached_property
from typing import Any

from functions import setting_defaults as rows
from functions.domain.objects.printable import command_line
from functions.domain.policy.policy import Mode, Protection
from functions.stored_names import current_settings
from regrow.aws import names
from regrow.aws.kms_keys import recorded_key
from regrow.aws.lookups import if_allowed
from regrow.aws.stack import Stack, outputs, parameters_of, standing
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.basics.version import DOWNGRADE_VARIABLE, VERSION_VARIABLE, is_older
from regrow.deploy.alert_targets import AlertTargets
from regrow.deploy.control_plane_stacks import STAGE
from regrow.deploy.deployed_limits import ChangedLimits, read_changed_limits
from regrow.deploy.function_configuration import Configuration
from regrow.deploy.monitoring.limits import Limit, limits_with
from regrow.deploy.old_images import refuse_old_images
from regrow.deploy.packaging.chalice_project import (
    CLUSTER_VARIABLE,
    ENVIRONMENT,
    FUNCTIONS,
    ISSUER_VARIABLE,
    KEY_VARIABLE,
    LIMITS_VARIABLE,
    MEMORY_VARIABLE,
    RECORD_VARIABLE,
    Network,
)
from regrow.deploy.settings import (
    API_SERVER,
    CONTROL_PLANES,
    MODE,
    PROTECTS,
    SETTINGS,
    protection_of,
)


class Origin(Enum):
    NONE = auto()
    """Nothing is installed."""
    DEPLOY = auto()
    """`regrow create` or `regrow deploy`."""
    INSTALL = auto()
    """`regrow install`."""
    FILES = auto()
    """The user deploys the files of `regrow install --write`."""


@dataclass(frozen=True)
class PreviousDeployment:
    """What is installed, or the defaults for what is not.

    `functions` has Lambda's description of each function that exists, by its short name. Stacks are
    read once, on first use, because a login that only reads may not describe them.
    """

    cluster: str
    functions: Mapping[str, Mapping[str, Any]]
    session: Any = field(repr=False, compare=False)

    @cached_property
    def stack(self) -> Stack | None:
        """The remediator's stack."""
        return standing(names.stack(self.cluster), self.session.client("cloudformation"))

    @cached_property
    def alarms(self) -> Stack | None:
        """The stack of the alarms."""
        name = names.stack(self.cluster, "monitoring")
        return standing(name, self.session.client("cloudformation"))

    @property
    def parameters(self) -> dict[str, str]:
        return parameters_of(self.stack or {})

    @property
    def outputs(self) -> dict[str, str]:
        return outputs(self.stack or {})

    @property
    def origin(self) -> Origin:
        if self.parameters.get("ExistingCluster") == "files":
            return Origin.FILES
        if self.parameters.get("ExistingCluster") == "yes" or API_SERVER in self.settings:
            return Origin.INSTALL
        return Origin.DEPLOY if self.functions or self.stack else Origin.NONE

    @property
    def is_wiped(self) -> bool:
        """Whether no function has its configuration, as after `chalice deploy` without a stage."""
        return bool(self.functions) and not self._intact

    @property
    def stray_role(self) -> str:
        """The role that such a run of chalice has created for the functions, or nothing."""
        name = names.role_of_chalice(self.cluster)
        roles = (Configuration.of(one).role for one in self.functions.values())
        return name if any(role.endswith(f":role/{name}") for role in roles) else ""

    def mending_notes(self) -> Iterator[str]:
        """Yield what a plan must say about functions that have lost their configuration."""
        if self.is_wiped:
            yield (
                "The functions have lost their configuration. This restores their roles, their "
                "mode and the protection of control planes from the stacks. All other settings "
                "return to their defaults, so check `regrow settings` afterwards. If you had named "
                "subnets or the API's address, give these options again."
            )
        if self.stray_role:
            yield f"You can then delete the IAM role {self.stray_role}, which chalice has created."

    @property
    def mode(self) -> Mode:
        """Where the functions act. Without functions, Regrow acts nowhere."""
        if not self.functions:
            return Mode.OBSERVE
        return Mode(self.settings.get(MODE, rows.MODE.default))

    @property
    def protection(self) -> Protection:
        """What the functions do for the control planes of an existing cluster."""
        return protection_of(self.settings)

    @property
    def version(self) -> str:
        """The deployed version. It is empty without functions, or if they are wiped."""
        return self._variables.get(VERSION_VARIABLE, "")

    @property
    def most_memory_mib(self) -> str:
        return self._variables.get(MEMORY_VARIABLE, "")

    @property
    def has_unchecked_profiles(self) -> bool:
        """Whether the functions work, and may admit instance profiles that are not recorded."""
        return bool(self._variables) and RECORD_VARIABLE not in self._variables

    @property
    def has_old_functions(self) -> bool:
        """Whether any function still has 0.4.0. The stack cannot tell, as it is upgraded first."""
        described = self._intact.values()
        return any(RECORD_VARIABLE not in Configuration.of(one).variables for one in described)

    @cached_property
    def secrets_key(self) -> str:
        """The KMS key for new secrets, or an empty string. Written files set only the variable."""
        recorded = recorded_key(self.cluster, self.session.client("ssm"))
        return recorded or self.key_of_functions

    @property
    def key_of_functions(self) -> str:
        """This differs from `secrets_key` until a move to another key is complete."""
        return self._variables.get(KEY_VARIABLE, "")

    @property
    def listeners(self) -> AlertTargets:
        """The receivers of alerts. An incoming webhook of Slack is never among them."""
        parameters = self.parameters
        slack_ids = (parameters.get("SlackWorkspaceId"), parameters.get("SlackChannelId"))
        return AlertTargets(
            email=parameters.get("AlarmEmail", ""),
            slack="/".join(filter(None, slack_ids)),
            webhook=parameters.get("WebhookUrl", ""),
        )

    @property
    def network(self) -> Network:
        in_vpc = [function.name for function in FUNCTIONS if function.in_vpc]
        functions = self._intact or self.functions
        present = (functions[name] for name in in_vpc if name in functions)
        return Configuration.of(next(present, {})).network

    @property
    def settings(self) -> dict[str, str]:
        """The settings that were chosen, as far as this version knows them."""
        if self.is_wiped:
            return dict(self._settings_of_stacks)
        chosen = {name: value for name, value in self._variables.items() if name in SETTINGS}
        return current_settings(chosen)

    @property
    def unknown_settings(self) -> list[str]:
        known = {CLUSTER_VARIABLE, ISSUER_VARIABLE, LIMITS_VARIABLE, VERSION_VARIABLE}
        known |= {KEY_VARIABLE, MEMORY_VARIABLE, RECORD_VARIABLE}
        return sorted(self._variables.keys() - {*known, *ENVIRONMENT, *SETTINGS})

    @cached_property
    def changed_limits(self) -> ChangedLimits:
        if self.alarms is None:
            return {}
        return read_changed_limits(self.alarms, self.session.client("cloudformation"))

    @property
    def limits(self) -> tuple[Limit, ...]:
        return limits_with(self.changed_limits)

    def refuse_files(self) -> None:
        """Raise DeploymentError if the user's own tools deploy the stack and the functions."""
        if self.origin is Origin.FILES:
            raise DeploymentError(
                f"the stack {names.stack(self.cluster)} comes from files of "
                "`regrow install --write`; the README beside them says how to change it"
            )

    def refuse_installed(self) -> None:
        """Refuse a removal, because it would not undo what `regrow install` did to the cluster."""
        if self.origin in (Origin.INSTALL, Origin.FILES):
            uninstall = command_line("regrow", "uninstall", "--cluster", self.cluster)
            raise DeploymentError(
                f"`regrow install` has also changed the cluster and its groups; run: {uninstall}"
            )

    def refuse_name_of_installed(self) -> None:
        """Refuse to create a cluster with the name of one that has `regrow install`."""
        if self.origin in (Origin.INSTALL, Origin.FILES):
            raise DeploymentError(
                f"the name {self.cluster} belongs to an existing cluster on which Regrow is "
                "installed. Set another name in the cluster file"
            )

    def refuse_downgrade(self, version: str, *, allowed: bool = False) -> None:
        for described in self.functions.values():
            if error := described.get("Environment", {}).get("Error"):
                raise DeploymentError(
                    f"Lambda does not show the settings of {described['FunctionName']}, so a "
                    f"deployment would lose them: {error.get('Message')}"
                )
        allowed = allowed or os.environ.get(DOWNGRADE_VARIABLE) == "yes"
        if not allowed and is_older(version, than=self.version):
            raise DeploymentError(
                f"{self.cluster} has Regrow {self.version}, which is newer than {version}. "
                "Get the newer one, or go back with --allow-downgrade. Commands without that "
                f"option need {DOWNGRADE_VARIABLE}=yes."
            )

    def refuse_old_machines(self, version: str, say: Say) -> None:
        """Refuse an upgrade while a machine has an image from before 0.4.0."""
        # With the same version, `create --new-image` must work, because it is the remedy.
        is_upgrade = self.version != version and not is_older(version, than=self.version)
        if self.origin is Origin.DEPLOY and self.functions and is_upgrade:
            with if_allowed(say):
                refuse_old_images(self.cluster, self.session.client("ec2"))

    @property
    def _variables(self) -> Mapping[str, str]:
        """Those of `remediate`. The others differ from them only after an interrupted change."""
        described = self._intact.get("remediate") or next(iter(self._intact.values()), {})
        return Configuration.of(described).variables

    @cached_property
    def _intact(self) -> Mapping[str, Mapping[str, Any]]:
        functions = self.functions.items()
        return {name: one for name, one in functions if Configuration.of(one).variables}

    @cached_property
    def _settings_of_stacks(self) -> Mapping[str, str]:
        """The settings that decide about permissions, because the stacks have them too."""
        settings = {MODE: self.parameters.get("Mode", Mode.OBSERVE.value)}
        if self.parameters.get(PROTECTS) == "yes":
            name = names.stack(self.cluster, "control-planes")
            documents = standing(name, self.session.client("cloudformation"))
            stage = parameters_of(documents or {}).get(STAGE, Protection.SAVE.value)
            settings[CONTROL_PLANES] = stage
        return settings


def read_previous(cluster: str, session: Any) -> PreviousDeployment:
    client = session.client("lambda")
    functions = {}
    for function in FUNCTIONS:
        name = names.function(cluster, function.name)
        try:
            functions[function.name] = client.get_function_configuration(FunctionName=name)
        except client.exceptions.ResourceNotFoundException:
            continue
    return PreviousDeployment(cluster, functions, session)
