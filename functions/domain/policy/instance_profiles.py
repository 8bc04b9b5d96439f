"""Decide whether a machine's instance profile lets it have a role in the cluster. Pure.

Anyone who may tag a group can give its machines a role. But to launch a machine with an instance
profile, a principal needs `iam:PassRole` for that profile's IAM role. So the deployment records the
allowed profiles in the functions' settings.

Profiles are compared by name. A name is unique in its account, whatever its path and its case (IAM
API reference, CreateInstanceProfile).
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta

from functions import setting_defaults as rows
from functions.domain.objects.printable import command_line
from functions.domain.objects.resources import CLUSTER_TAG, Instance, Role

SETTING_OF = {
    Role.CONTROL_PLANE: rows.CONTROL_PLANE_PROFILES.name,
    Role.WORKER: rows.WORKER_PROFILES.name,
}
ENFORCED_ROLES = {
    "off": frozenset[Role](),
    "control-planes": frozenset({Role.CONTROL_PLANE}),
    "workers": frozenset({Role.WORKER}),
    "all": frozenset(Role),
}
"""The roles for each value of REGROW_ENFORCE_PROFILES."""
# EC2 is eventually consistent, so it may show a new instance without its profile.
_SHOWN_WITHIN = timedelta(minutes=2)


@dataclass(frozen=True)
class AllowedProfiles:
    """The recorded names for each role, and the roles for which Regrow refuses other profiles.

    If an enforced role has no names, no new machine gets that role.
    """

    control_planes: tuple[str, ...] = ()
    workers: tuple[str, ...] = ()
    enforced: frozenset[Role] = ENFORCED_ROLES[rows.ENFORCE_PROFILES.default]

    def of(self, role: Role) -> tuple[str, ...]:
        return self.workers if role is Role.WORKER else self.control_planes

    def allows(self, instance: Instance, role: Role) -> bool:
        recorded = {name.lower() for name in self.of(role)}
        if not recorded:
            return role not in self.enforced
        return profile_name(instance).lower() in recorded

    def refusal(self, instance: Instance, role: Role) -> str | None:
        """Return why the machine must not get this role and what lifts that, or None if it may."""
        if role not in self.enforced or self.allows(instance, role):
            return None
        kind = role.value.replace("-", " ")
        name = profile_name(instance)
        problem = f"its instance profile {name} is not allowed for {kind}s"
        if not name:
            problem = f"EC2 shows no instance profile for it, and a {kind} needs one"
        return f"{problem}. {self.advice([instance], role)}"

    def advice(self, instances: Iterable[Instance], role: Role) -> str:
        """Return what the operator can do about these machines. A command stands at the end."""
        foreign = f"If the machine is not yours, remove the tag {CLUSTER_TAG} from it and its group"
        names = sorted(set(filter(None, map(profile_name, instances))))
        if not names:
            allowed = " or ".join(self.of(role)) or f"that you name in {SETTING_OF[role]}"
            return f"{foreign}. Otherwise launch a new one with the instance profile {allowed}"
        allow = command_line("regrow", "settings", "set", SETTING_OF[role], *self.of(role), *names)
        return f"{foreign}. Otherwise allow the profile: {allow}"


def profile_name(instance: Instance) -> str:
    """Return the name of the instance's profile without its path. It is empty without a profile."""
    return instance.profile.rpartition("/")[2]


def may_still_appear(instance: Instance, now: datetime) -> bool:
    """Return whether the instance is so new that EC2 may not show its profile yet."""
    return not instance.profile and now - instance.launched_at < _SHOWN_WITHIN
