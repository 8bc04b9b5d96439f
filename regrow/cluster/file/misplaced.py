"""Finds fields of the top level below a table's heading, where TOML gives them to that table."""

from __future__ import annotations

from collections.abc import Iterator

from functions.domain.objects.printable import excerpt

RESTORES = ("ask", "survivor", "snapshot")
_UNMISTAKABLE = (
    *("back_up_authorities", "survive_zones", "api_address", "pod_cidr", "pod_identity"),
    *("health_check_interval_s", "pod_issuer_url", "pod_roles", "pod_network", "add_ons"),
    *("kms_key", "snapshot_readers"),
)
_OF_FREE_TEXTS = ("labels", "tags")


def misplaced_fields(table: object, path: str = "") -> Iterator[str]:
    if isinstance(table, list):
        for entry in table:
            yield from misplaced_fields(entry, path)
    elif isinstance(table, dict):
        for name, value in table.items():
            if path and _is_of_top_level(name, value, path):
                yield (
                    f"{name} stands in the table {excerpt(path)}, but belongs above the first table"
                )
            else:
                yield from misplaced_fields(value, f"{path}.{name}".removeprefix("."))


def _is_of_top_level(name: str, value: object, path: str) -> bool:
    """A group, a label, a tag, a file or a flag may have such a name, so the value decides too."""
    if path == "workers" or (path.endswith(_OF_FREE_TEXTS) and isinstance(value, str)):
        return False
    is_arn = str(value).strip("['").startswith("arn:")
    return (
        name in _UNMISTAKABLE
        or (name, is_arn) == ("ecr", True)
        or (name == "restore" and value in RESTORES)
    )
