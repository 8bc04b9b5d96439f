"""Record in the functions' settings which instance profiles new machines may have.

Anyone who may tag a group can give it the cluster's tags. So only a group with a Ready Node gets
its profile into the record, and only if that record is empty or was never enforced. The one
exception is the first `regrow deploy`, which cannot see any Node yet.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from functools import cache, partial

from functions import setting_defaults as rows
from functions.clients.ec2 import Ec2Client
from functions.domain.machine.facts import Unknown
from functions.domain.objects.printable import printable
from functions.domain.objects.resources import Role
from functions.domain.policy.instance_profiles import ENFORCED_ROLES, SETTING_OF, profile_name
from regrow.aws import names
from regrow.aws.lookups import if_allowed
from regrow.aws.stack import describe
from regrow.basics.advice import follow_up
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.deploy.function_configuration import Configuration
from regrow.deploy.packaging.chalice_project import RECORD_VARIABLE
from regrow.deploy.previous import PreviousDeployment
from regrow.deploy.profiles_in_use import Ready, ask_functions, read_profile_users
from regrow.deploy.settings import API_SERVER, EKS_CLUSTER, OF_PROFILES

CONTROL_PLANE_PROFILES = rows.CONTROL_PLANE_PROFILES.name
ENFORCE = rows.ENFORCE_PROFILES.name
# Lambda allows 4096 bytes for all variables. The rest is for others that the deployment adds.
_MOST_BYTES = 3900


def kept_profiles(previous: PreviousDeployment) -> dict[str, str]:
    """Return the deployed record and its enforcement, which stay when settings are replaced."""
    return {name: value for name, value in previous.settings.items() if name in OF_PROFILES}


def other_settings(previous: PreviousDeployment) -> dict[str, str]:
    """Return the deployed settings without those of `kept_profiles`."""
    return {name: value for name, value in previous.settings.items() if name not in OF_PROFILES}


def with_profiles(
    previous: PreviousDeployment, chosen: Mapping[str, str], note: Say, ready: Ready | None = None
) -> dict[str, str]:
    """Return the chosen settings with the record. `note` gets the lines for the plan.

    A setting about profiles in `chosen` counts as the user's choice, and stays as it is. Without
    `ready`, the deployed functions are asked for the Nodes, if that is necessary.

    Raises DeploymentError if the record does not fit, or if an upgrade cannot complete it.
    """
    kept = kept_profiles(previous)
    is_created = API_SERVER not in chosen and _has_cluster_stack(previous, note)
    is_upgrade = previous.has_unchecked_profiles
    enforced_before = kept.get(ENFORCE, "off" if is_upgrade else "all")
    # 0.4.0 wrote these values by itself: in an upgrade, and in `regrow secure-joins`.
    unchosen = "control-planes" if is_created else "workers" if API_SERVER in chosen else None
    if is_upgrade and enforced_before == unchosen:
        kept[ENFORCE] = "all"
    settings = {**kept, **chosen, RECORD_VARIABLE: "yes"}
    newly_enforced = _enforced(settings) - ENFORCED_ROLES[enforced_before]
    has_own_workers = API_SERVER in chosen and EKS_CLUSTER not in chosen
    read_ready = cache(partial(ask_functions, previous)) if ready is None else lambda: ready
    trusts_tags = ready is None and not previous.functions and not is_created
    for role, name in SETTING_OF.items():
        allowed = settings.get(name, "").split()
        if allowed and not (is_upgrade and role in newly_enforced):
            continue
        if not allowed and (is_created or (has_own_workers and role is Role.WORKER)):
            allowed = [names.resource(previous.cluster, role.value)]
        users = read_profile_users(role, previous, note)
        unknown = users if isinstance(users, Unknown) else None
        others = [] if isinstance(users, Unknown) else [one for one in users if one.beyond(allowed)]
        if others and name not in chosen:
            known = None if trusts_tags else read_ready()
            if isinstance(known, Unknown):
                unknown = known
            else:
                allowed += (profile for one in others for profile in one.profiles(known))
        if unknown and is_upgrade and role in _enforced(settings) and name not in chosen:
            raise DeploymentError(_cannot_complete(role, unknown, previous.cluster))
        if unknown:
            note(f"Regrow adds no instance profile in use to {name}: {unknown.reason}")
        if name not in chosen:
            settings |= record(role, allowed, previous, note, settings=settings)
        for one in others if role in _enforced(settings) else ():
            if refused := one.beyond(allowed):
                note(_refusal(one.name, role, allowed, refused))
    if is_upgrade or any(settings.get(name) != kept.get(name) for name in SETTING_OF.values()):
        note(_summary(settings, enforced_before))
    return settings


def record(
    role: Role,
    profiles: Iterable[str],
    previous: PreviousDeployment,
    say: Say,
    *,
    settings: Mapping[str, str] | None = None,
) -> dict[str, str]:
    """Return the setting that allows these profiles, beside `settings` or the deployed ones.

    Raises DeploymentError if it does not fit and is enforced, because nobody could join then.
    """
    name, value = SETTING_OF[role], " ".join(sorted(set(filter(None, profiles))))
    if not value:
        return {}
    settings = previous.settings if settings is None else settings
    present = Configuration.of(previous.functions.get("remediate", {})).variables
    size = len(json.dumps({**present, **settings, name: value}, separators=(",", ":")))
    if size <= _MOST_BYTES and rows.WORKER_PROFILES.kind.parse(value) is not None:
        return {name: value}
    problem = f"the functions have no room for these instance profiles in {name}: {value}"
    if role in _enforced(settings):
        raise DeploymentError(
            f"{problem}. Let your groups share fewer profiles, or set {ENFORCE} to off"
        )
    say(f"Warning: {problem}")
    return {}


def for_secured_group(previous: PreviousDeployment, say: Say) -> dict[str, str]:
    """Return the record with the profile that `regrow secure-joins` gives to workers."""
    recorded = previous.settings.get(SETTING_OF[Role.WORKER], "").split()
    own = names.resource(previous.cluster, Role.WORKER.value)
    return record(Role.WORKER, [*recorded, own], previous, say)


def for_protected(
    previous: PreviousDeployment, in_use: Iterable[str], ready: Ready, note: Say
) -> dict[str, str]:
    """Return the record of control planes after `regrow protect`.

    The first run records all profiles `in_use`. A later one adds those of Ready control planes.
    """
    role, in_use = Role.CONTROL_PLANE, set(in_use)
    allowed = previous.settings.get(CONTROL_PLANE_PROFILES, "").split() or list(in_use)
    ec2 = Ec2Client(previous.session.client("ec2"))
    allowed += map(profile_name, ec2.listed(sorted(one for one in ready if ready[one] is role)))
    refused = in_use - set(allowed)
    if refused and role in _enforced(previous.settings):
        note(_refusal("a group", role, allowed, refused))
    return record(role, allowed, previous, note)


def _enforced(settings: Mapping[str, str]) -> frozenset[Role]:
    return ENFORCED_ROLES[settings.get(ENFORCE, rows.ENFORCE_PROFILES.default)]


def _has_cluster_stack(previous: PreviousDeployment, say: Say) -> bool:
    with if_allowed(say):
        formation = previous.session.client("cloudformation")
        return describe(formation, names.stack(previous.cluster, "cluster")) is not None
    return False


def _summary(settings: Mapping[str, str], enforced_before: str) -> str:
    """Return the record for a plan, and how to keep admitting other profiles."""
    lines = ["Regrow admits new machines only with these instance profiles:"]
    for role, name in SETTING_OF.items():
        allowed = settings.get(name, "none")
        if role not in _enforced(settings):
            allowed = f"any, because {ENFORCE} leaves them out"
        lines.append(f"  {role.value.replace('-', ' ')}s: {allowed}")
    if API_SERVER in settings:
        lines.append("Workers that join by themselves need none.")
    if _enforced(settings) - ENFORCED_ROLES[enforced_before]:
        keep = follow_up("regrow", "settings", "set", ENFORCE, enforced_before)
        lines.append(f"Until now, other profiles only caused an alert. To go back to that: {keep}")
    return "\n".join(lines)


def _refusal(group: str, role: Role, allowed: Iterable[str], refused: Iterable[str]) -> str:
    refused = sorted(refused)
    allow = follow_up(
        "regrow", "settings", "set", SETTING_OF[role], *sorted(set(allowed)), *refused
    )
    return (
        f"Regrow refuses new machines of {printable(group)} with the instance profile "
        f"{' or '.join(refused)}. If they are yours, run: {allow}"
    )


def _cannot_complete(role: Role, unknown: Unknown, cluster: str) -> str:
    setting = ("regrow", "settings", "set", "--cluster", cluster)
    return (
        "this version refuses instance profiles that are not recorded, and cannot tell which "
        f"groups have a Ready Node: {unknown.reason}. Run the command again when `regrow status` "
        "works. Or name the profiles yourself:\n"
        f"  {follow_up(*setting, SETTING_OF[role], 'PROFILE...')}\n"
        f"  {follow_up(*setting, ENFORCE, 'all')}"
    )
