"""List the fields of both kinds of cluster file.

The readers of the files give the names, the templates give defaults and ranges, and fields.toml
gives the meanings.
"""

from __future__ import annotations

import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import fields as dataclass_fields
from pathlib import Path
from typing import Any, NamedTuple

from regrow.aws.template_files import CLUSTER, NETWORK, WORKERS, parameters
from regrow.cluster.file import add_ons, existing_spec, options, tag_fields
from regrow.cluster.file import cluster_spec as spec
from regrow.cluster.file.builder import BuilderSpec
from regrow.deploy.backups import READERS_FIELD

_Declared = dict[str, Mapping[str, Any]]
"""The fields of a table, each with its parameter in a template, or else with nothing."""


class Field(NamedTuple):
    name: str
    default: str
    values: str
    meaning: str


def tables() -> dict[str, list[Field]]:
    """Return the fields of each table, by its name in fields.toml."""
    meanings = tomllib.loads(Path(__file__).with_name("fields.toml").read_text())
    return {name: described(name, known, meanings[name]) for name, known in _known().items()}


def described(table: str, known: _Declared, meanings: Mapping[str, Any]) -> list[Field]:
    """Raise ValueError unless exactly the known fields have a meaning."""
    if differing := known.keys() ^ meanings.keys():
        raise ValueError(f"[{table}] of fields.toml and the code differ in {sorted(differing)}")
    return [_field(name, known[name], meaning) for name, meaning in meanings.items()]


def group_tags() -> dict[str, str]:
    """Return the tag for each field of an existing group."""
    return tag_fields.CONTROL_PLANE_TAGS


def _known() -> dict[str, _Declared]:
    top = (*spec.SECTIONS, *spec.RESTORE_FIELDS, "kubernetes", "kms_key", READERS_FIELD)
    of_control_planes = (*options.OF_CONTROL_PLANES, "conditions")
    of_workers = (*options.OF_WORKERS, "conditions", "zones", "autoscaler")
    return {
        "created": _of(CLUSTER, spec.CLUSTER_FIELDS) | _plain(top),
        "network": _of(NETWORK, spec.NETWORK_FIELDS) | _plain(["subnets"]),
        "control_planes": _of(CLUSTER, spec.CONTROL_PLANE_FIELDS) | _plain(of_control_planes),
        "workers": _of(WORKERS, spec.WORKER_FIELDS) | _plain(of_workers),
        "builder": _plain(one.name for one in dataclass_fields(BuilderSpec)),
        "manifests": _plain([*add_ons.POD_NETWORK_FIELDS, add_ons.NEW_ONLY]),
        "existing": _plain([*existing_spec.FIELDS, *existing_spec.SECTIONS]),
        "existing_network": _plain(existing_spec.NETWORK_FIELDS),
        "tell": _plain(spec.ALERT_FIELDS),
        "account": _plain(spec.ACCOUNT_FIELDS),
    }


def _of(template: Path, fields: Mapping[str, str]) -> _Declared:
    """A list such as `instance_types` has a parameter for each item. The first has the default."""
    declared = parameters(template)
    return {name.partition("[")[0]: declared[one] for name, one in reversed([*fields.items()])}


def _plain(names: Iterable[str]) -> _Declared:
    return {name: {} for name in names}


def _field(name: str, declared: Mapping[str, Any], entry: str | list[str]) -> Field:
    default = f"`{declared['Default']}`" if declared.get("Default", "") != "" else ""
    default, meaning = (default, entry) if isinstance(entry, str) else entry
    values = ", ".join(f"`{one}`" for one in declared.get("AllowedValues", ()))
    if "MaxValue" in declared:
        values = f"{declared['MinValue']} to {declared['MaxValue']}"
    return Field(name, default, values, meaning)
