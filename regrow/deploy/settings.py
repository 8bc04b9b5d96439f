"""The settings that a deployment can choose.

The functions have the defaults and check the values.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from functions import setting_defaults as rows
from functions.domain.objects.printable import quoted
from functions.domain.policy.policy import Protection, RestoreMode
from functions.settings import Settings
from functions.stored_names import current_settings
from regrow.aws.backups import key_alias
from regrow.basics.errors import DeploymentError

SETTINGS = Settings.names_with_a_default()
"""The names that `--setting NAME=VALUE` accepts."""

MODE = "REGROW_MODE"
API_SERVER = "REGROW_API_SERVER"
"""A deployment with this setting is for an existing cluster, as `regrow install` makes it."""
JOIN_SERVER = rows.JOIN_SERVER.name
API_CA = "REGROW_API_CA"
EKS_CLUSTER = "REGROW_EKS_CLUSTER"
CONTROL_PLANES = "REGROW_CONTROL_PLANES"
AUTHORITIES_KEY = "REGROW_AUTHORITIES_KEY"
BACK_UP_AUTHORITIES = rows.BACK_UP_AUTHORITIES.name
OF_AUTHORITIES = (AUTHORITIES_KEY, BACK_UP_AUTHORITIES)
REHEARSE = "REGROW_REHEARSE"
MARK_PODS = "REGROW_MARK_PODS"
MONITORING = rows.MONITORING.name
OF_EXISTING_CLUSTERS = (MODE, API_SERVER, JOIN_SERVER, API_CA, EKS_CLUSTER, CONTROL_PLANES)
"""`install`, `protect` and `heal` choose these. Without them, Regrow would heal all groups."""
SET_BY_COMMAND = {
    **dict.fromkeys((API_SERVER, JOIN_SERVER, API_CA, EKS_CLUSTER), "`regrow install`"),
    CONTROL_PLANES: "`regrow protect`, `regrow heal` or `regrow observe`",
}
"""These are only right together with what the command makes."""
OF_PROFILES = (
    rows.CONTROL_PLANE_PROFILES.name, rows.WORKER_PROFILES.name, rows.ENFORCE_PROFILES.name
)  # fmt: skip
"""These stay when a deployment replaces the settings."""
OF_RESTORES = (rows.RESTORE.name, rows.RESTORE_WAIT.name, rows.REPLACE_BROKEN_AFTER.name)
"""These have an effect only in a cluster that `regrow create` made."""
PROTECTS = "ProtectsControlPlanes"


def protection_of(settings: Mapping[str, str]) -> Protection:
    return Protection(settings.get(CONTROL_PLANES, rows.CONTROL_PLANES.default))


def monitors_minimally(settings: Mapping[str, str]) -> bool:
    read, _ = Settings.of_choices(settings)
    return read.monitors_minimally


def of_other_commands(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the command for each of these settings that is in SET_BY_COMMAND and switched on."""
    return {
        name: SET_BY_COMMAND[name]
        for name, value in settings.items()
        if name in SET_BY_COMMAND and (name, value) != (CONTROL_PLANES, Protection.OFF.value)
    }


def authorities_settings(cluster: str, chosen: Mapping[str, str]) -> dict[str, str]:
    """Return the key for the CAs, by default the cluster's own, or the choice not to save them."""
    read, _ = Settings.of_choices(chosen)
    if not read.wants_authorities:
        return {BACK_UP_AUTHORITIES: "no"}
    return {AUTHORITIES_KEY: read.authorities_key or key_alias(cluster)}


def lacks_authorities(settings: Mapping[str, str]) -> bool:
    """Return whether Regrow must restore from snapshots, but saves no certificate authorities."""
    read, _ = Settings.of_choices(settings)
    return read.policy.restore is RestoreMode.SNAPSHOT and not read.authorities_key


def rights_parameters(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the parameters of the remediator's stack that give the rights for these settings."""
    return {
        "Mode": settings.get(MODE, rows.MODE.default),
        PROTECTS: "no" if protection_of(settings) is Protection.OFF else "yes",
    }


def read_settings(given: Iterable[str]) -> dict[str, str]:
    """Read texts such as `NAME=VALUE`, and check the values as the functions do.

    Return the values by their current names. Raises DeploymentError for a setting that is unknown,
    empty, given twice or invalid.
    """
    settings: dict[str, str] = {}
    for text in given:
        name, _, value = text.partition("=")
        if name not in SETTINGS:
            valid = ", ".join(SETTINGS)
            raise DeploymentError(
                f"{quoted(name)} is not a known setting; you can change these: {valid}"
            )
        if not value:
            raise DeploymentError(f"{name} has no value; write {name}=VALUE")
        if name in settings:
            raise DeploymentError(f"{name} is set twice; give only one value")
        settings[name] = value
    _, wrong = Settings.of_choices(settings)
    if wrong:
        raise DeploymentError("; ".join(wrong))
    return current_settings(settings)
