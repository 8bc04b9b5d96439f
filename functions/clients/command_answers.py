"""Check and convert the JSON objects that the programs in infra/node print.

A machine may print anything, so each field is checked. An invalid answer raises ValueError.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from functions.domain.etcd import Etcd, EtcdMember, Snapshot

Answer = Mapping[str, Any]

LONGEST_REASON = 300
_HEX = re.compile(r"[0-9a-f]{1,16}")
# The limit for members, for the URLs of a member, and for alarms. etcd advises at most seven
# members (etcd FAQ).
_LONGEST_LIST = 32
_LONGEST_TEXT = 256
_LARGEST_NUMBER = 2**63 - 1


def read_error(answer: Answer) -> str:
    """Return the error that a program reports, cut to LONGEST_REASON characters."""
    return _text(answer, "error")[:LONGEST_REASON]


def read_etcd(answer: Answer) -> Etcd:
    """Convert the answer to the action `members`.

    The answer must list at least one member, and each member only once. An alarm of an unlisted
    member goes into `stray_alarms`.
    """
    members = [_object(member) for member in _list(answer, "members")]
    statuses = {_hex(member, "id"): _status(member) for member in members}
    has_duplicates = len(statuses) != len(members)
    if not statuses or has_duplicates:
        raise ValueError("it lists no member, or one twice")
    leaders = _leaders(statuses)
    alarms: defaultdict[str, list[str]] = defaultdict(list)
    for entry in _list(answer, "alarms"):
        alarm = _object(entry)
        member_id = _hex(alarm, "member")
        kind = _text(alarm, "type")
        alarms[member_id].append(kind)
    stray_alarms: list[str] = []
    for member_id, kinds in alarms.items():
        if member_id not in statuses:
            stray_alarms += [f"{kind} of {member_id}, no member now" for kind in kinds]
    return Etcd(
        queried_instance=_text(answer, "asked", least=1),
        members=tuple(_member(member, statuses, leaders, alarms) for member in members),
        cluster_id=_hex(answer, "cluster_id"),
        linearizable=_flag(answer, "linearizable"),
        stray_alarms=tuple(stray_alarms),
    )


def read_removal(answer: Answer) -> str | None:
    """Return why the machine refused to remove the member, or None if the member is gone.

    The answer has `refused` with the reason, or else the flag `removed`.
    """
    if "refused" in answer:
        return _text(answer, "refused", least=1)[:LONGEST_REASON]
    if not _flag(answer, "removed"):
        # The member was already gone. A valid answer gives this as its reason.
        _text(answer, "reason", least=1)
    return None


def read_leader(answer: Answer) -> tuple[str, str]:
    """Return the id of the current leader, and the reason if the leader has not changed."""
    leader = _hex(answer, "leader")
    reason = _text(answer, "reason") if "reason" in answer else ""
    return leader, reason[:LONGEST_REASON]


def read_snapshot(answer: Answer) -> Snapshot:
    """Convert the answer to the action `snapshot`. An empty snapshot is not valid."""
    return Snapshot(
        key=_text(answer, "key", least=1, most=1024),
        size_bytes=_number(answer, "bytes", least=1),
        hash=_text(answer, "hash", least=1),
        revision=_number(answer, "revision", least=1),
    )


def read_expiry(answer: Answer) -> datetime:
    """Return when the uploaded certificates expire. The time must have a time zone."""
    timestamp = _text(answer, "expires_at", least=1)
    expires_at = datetime.fromisoformat(timestamp)
    if expires_at.tzinfo is None:
        raise ValueError("its expires_at has no time zone")
    return expires_at


def read_restart(answer: Answer) -> str:
    """Return what the machine has restarted."""
    return _text(answer, "restarted", least=1)


def read_deletion(answer: Answer) -> bool:
    """Return the flag `forgotten` of the answer to the action `forget-certificates`."""
    return _flag(answer, "forgotten")


def _member(
    member: Answer,
    statuses: Mapping[str, Answer | None],
    leaders: frozenset[str],
    alarms: Mapping[str, list[str]],
) -> EtcdMember:
    """Convert one member of etcd. `statuses` and `alarms` have member ids as their keys.

    A member that did not answer has no status. Its raft index and its size are then 0, and its
    version is empty.
    """
    member_id = _hex(member, "id")
    status = statuses[member_id]
    return EtcdMember(
        id=member_id,
        name=_text(member, "name"),
        peer_urls=_texts(member, "peer_urls"),
        client_urls=_texts(member, "client_urls"),
        is_learner=_flag(member, "learner"),
        is_leader=member_id in leaders,
        responds=status is not None,
        alarms=tuple(alarms.get(member_id, ())),
        raft_index=_number(status, "raft_index") if status else 0,
        size_bytes=_number(status, "db_size") if status else 0,
        version=_text(status, "version") if status else "",
    )


def _status(member: Answer) -> Answer | None:
    """Return the status that the member reported, or None if the member did not answer."""
    status = _object(member.get("status"))
    if "error" in status:
        return None
    _hex(status, "leader")
    return status


def _leaders(statuses: Mapping[str, Answer | None]) -> frozenset[str]:
    """Return the ids of the members that lead.

    A member leads if it says so itself. If no member says so, a silent member leads if others name
    it as the leader.
    """
    reported = {member: status["leader"] for member, status in statuses.items() if status}
    leaders = frozenset(member for member, leader in reported.items() if member == leader)
    return leaders or frozenset(reported.values()).difference(reported)


def _object(value: object) -> Answer:
    """Return the value, which must be a JSON object."""
    if not isinstance(value, dict):
        raise ValueError("an object is missing")
    return value


def _list(answer: Answer, name: str) -> list[Any]:
    """Return the field `name`, which must be a list of at most _LONGEST_LIST elements."""
    value = answer.get(name)
    if not isinstance(value, list) or len(value) > _LONGEST_LIST:
        raise ValueError(f"its {name} are not a list of at most {_LONGEST_LIST}")
    return value


def _text(answer: Answer, name: str, *, least: int = 0, most: int = _LONGEST_TEXT) -> str:
    """Return the field `name`, which must be a text of `least` to `most` characters."""
    value = answer.get(name)
    if not isinstance(value, str) or not least <= len(value) <= most:
        raise ValueError(f"its {name} is not a text of {least} to {most} characters")
    return value


def _texts(answer: Answer, name: str) -> tuple[str, ...]:
    """Return the field `name`, which must be a list of texts. Each text must have content."""
    texts = _list(answer, name)
    return tuple(_text({name: text}, name, least=1) for text in texts)


def _hex(answer: Answer, name: str) -> str:
    """Return the field `name`, which must be an id of 1 to 16 hexadecimal digits in lower case."""
    value = _text(answer, name)
    if not _HEX.fullmatch(value):
        raise ValueError(f"its {name} is not a hexadecimal number of 64 bits")
    return value


def _number(answer: Answer, name: str, *, least: int = 0) -> int:
    """Return the field `name`, which must be a whole number from `least` to _LARGEST_NUMBER.

    The check uses `type`, because `isinstance` would accept true and false as numbers.
    """
    value = answer.get(name)
    if type(value) is not int or not least <= value <= _LARGEST_NUMBER:
        raise ValueError(f"its {name} is not a number from {least}")
    return value


def _flag(answer: Answer, name: str) -> bool:
    """Return the field `name`, which must be true or false."""
    value = answer.get(name)
    if not isinstance(value, bool):
        raise ValueError(f"its {name} is neither true nor false")
    return value
