"""Check and convert the JSON objects that the programs in infra/node print.

A machine may print anything, so each field is checked. An invalid answer raises ValueError.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from functions.domain.etcd.members import Etcd, EtcdMember, Snapshot, Versions
from functions.domain.etcd.membership import Member
from functions.domain.etcd.rehearsal import RehearsalReport, Result
from functions.domain.etcd.restore import Database, MachineProgress, MachineState, MemberData, Phase
from functions.domain.etcd.snapshots import TOO_LARGE
from functions.domain.etcd.upkeep import Certificate, DatabaseSize, Outcome, Report, Task
from functions.domain.machine.known_lines import CAUSES, without_secrets
from functions.domain.objects.printable import printable

Answer = Mapping[str, Any]

LONGEST_REASON = 300
_KEPT_BEGINNING = 80
# The programs in infra/node keep so many of the last characters of an error.
_CUT_BY_MACHINES = (300, 500, 1000, 2000)
_HEX = re.compile(r"[0-9a-f]{1,16}")
_FINGERPRINT = re.compile(r"[0-9a-f]{64}")
_VERSION = re.compile(r"[0-9]{1,3}\.[0-9]{1,3}\.[0-9A-Za-z.+-]{1,40}")
_AUTHORITIES = ("ca", "front-proxy-ca", "etcd-ca", "sa")
_COUNTED = ("keys", "nodes", "namespaces", "secrets")
# The limit for members, for the URLs of a member, and for alarms. etcd advises at most seven
# members (etcd FAQ).
_LONGEST_LIST = 32
_LONGEST_TEXT = 256
_LARGEST_NUMBER = 2**63 - 1
# The SSM document accepts six digits, and the next restore needs a higher number.
_HIGHEST_RESTORE = 999_998


def read_error(answer: Answer) -> str:
    """Return the error that a program reports, or an empty text."""
    return _reason(answer, "error")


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
        if not (reason := _reason(answer, "refused")):
            raise ValueError("its refused is empty")
        return reason
    if not _flag(answer, "removed"):
        # The member was already gone. A valid answer gives this as its reason.
        _text(answer, "reason", least=1)
    return None


def read_leader(answer: Answer) -> tuple[str, str]:
    """Return the id of the current leader, and the reason if the leader has not changed."""
    return _hex(answer, "leader"), _reason(answer, "reason")


def read_snapshot(answer: Answer) -> Snapshot:
    """Convert the answer to the action `snapshot`. An empty snapshot is not valid.

    It has neither versions nor authorities if the machine could not store its description.
    """
    versions = _versions(answer)
    return Snapshot(
        key=_text(answer, "key", least=1, most=1024),
        size_bytes=_number(answer, "bytes", least=1),
        hash=_text(answer, "hash", least=1),
        revision=_number(answer, "revision", least=1),
        versions=versions,
        authorities=read_authorities(answer) if versions else (),
        incomplete=_reason(answer, "incomplete"),
    )


def read_authorities(answer: Answer) -> tuple[str, ...]:
    """Return the fingerprints of the four key pairs, sorted."""
    authorities = _object(answer.get("authorities"))
    return tuple(sorted(_matching(authorities, name, _FINGERPRINT) for name in _AUTHORITIES))


def read_report(answer: Answer) -> Report:
    """Convert an answer of the document `upkeep`."""
    if answer.get("works_on"):
        return Report(works_on=Task(_text(answer, "works_on")))
    database = None
    if sizes := answer.get("database"):
        database = DatabaseSize(
            *(_number(_object(sizes), one) for one in ("size", "in_use", "quota"))
        )
    return Report(
        certificate=_certificate(answer.get("certificate")),
        authority=_certificate(answer.get("authority")),
        kubelet=_certificate(answer.get("kubelet")),
        database=database,
        has_ca_keys=answer.get("has_ca_keys") is True,
        ended={
            Task(_text(one, "task")): Outcome(_time(one, "ended_at"), _reason(one, "error"))
            for one in map(_object, _list(answer, "ended"))
        },
    )


def _certificate(value: object) -> Certificate | None:
    if value is None:
        return None
    found = _object(value)
    return Certificate(_text(found, "file"), _time(found, "not_before"), _time(found, "not_after"))


def read_rehearsal(answer: Answer) -> RehearsalReport:
    result = Result(_text(answer, "state"))
    if result is not Result.PASSED:
        return RehearsalReport(result, printable(_reason(answer, "error")))
    if "NOSPACE" in _texts(answer, "alarms"):
        return RehearsalReport(Result.FAILED, TOO_LARGE)
    counts = _object(answer.get("counts"))
    return RehearsalReport(result, counts={name: _number(counts, name) for name in _COUNTED})


def read_state(answer: Answer) -> MachineState:
    """Convert the answer to `inspect`, or to an action of a restore."""
    if "data" not in answer:
        # Such a machine would delete a restored etcd that an API server has used.
        raise ValueError("its programs are older than 0.4.0; see `regrow runbook etcd`")
    progress = answer.get("restore")
    return MachineState(
        has_data=_flag(answer, "has_data"),
        joined=_flag(answer, "joined"),
        etcd_runs=_flag(answer, "etcd_runs"),
        versions=_versions(answer),
        progress=None if progress is None else _progress(_object(progress)),
        refused=_reason(answer, "refused"),
        data=_member_data(_object(answer["data"])),
        reads_zstd=answer.get("reads_zstd") is True,
    )


def _member_data(data: Answer) -> MemberData | None:
    if "error" in data:
        return None
    return MemberData(
        cluster_id=_hex(data, "cluster_id"),
        member_id=_hex(data, "member_id"),
        revision=_number(data, "revision"),
        last_write=_time(data, "last_write") if data.get("last_write") else None,
        members=tuple(_stored_member(_object(member)) for member in _list(data, "members")),
    )


def _stored_member(member: Answer) -> Member:
    id_, urls, learner = _hex(member, "id"), _texts(member, "peer_urls"), _flag(member, "learner")
    return Member.of(EtcdMember(id_, "", urls, (), learner, is_leader=False, responds=False))


def _progress(progress: Answer) -> MachineProgress:
    number = _number(progress, "number", least=1)
    if number > _HIGHEST_RESTORE:
        raise ValueError(f"its number is higher than {_HIGHEST_RESTORE}")
    database = progress.get("database")
    return MachineProgress(
        number=number,
        phase=Phase(_text(progress, "phase")),
        error=_reason(progress, "error"),
        failures=_number(progress, "failures"),
        database=None if database is None else _database(_object(database)),
        cluster_id=_hex(progress, "cluster_id") if progress.get("cluster_id") else "",
        alarms=_texts(progress, "alarms") if progress.get("alarms") else (),
    )


def _database(database: Answer) -> Database:
    return Database(
        intact=_flag(database, "intact"),
        revision=_number(database, "revision"),
        written_at=_time(database, "written_at"),
        problem=_reason(database, "problem"),
    )


def _versions(answer: Answer) -> Versions | None:
    if answer.get("versions") is None:
        return None
    versions = _object(answer["versions"])
    return Versions(*(_matching(versions, name, _VERSION) for name in ("kubernetes", "etcd")))


def read_expiry(answer: Answer) -> datetime:
    """Return when the uploaded certificates expire."""
    return _time(answer, "expires_at")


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
        raise ValueError(f"its {name} is not a string of {least} to {most} characters")
    return value


def _reason(answer: Answer, name: str) -> str:
    """Return an optional text without its secrets.

    A long one then loses its middle, because the cause is at its end.
    """
    value = answer.get(name) or ""
    if not isinstance(value, str):
        raise ValueError(f"its {name} is not a string")
    if len(value) in _CUT_BY_MACHINES:
        # The first word may be the rest of a secret, which no pattern recognises.
        value = re.sub(r"^\S{1,200}(?=\s)", "...", value)
    value = without_secrets(value)
    if len(value) <= LONGEST_REASON:
        return value
    beginning = f"{value[:_KEPT_BEGINNING]} ... "
    return beginning + value[len(beginning) - LONGEST_REASON :]


def _matching(answer: Answer, name: str, pattern: re.Pattern[str]) -> str:
    value = _text(answer, name)
    if not pattern.fullmatch(value):
        raise ValueError(f"its {name} does not match {pattern.pattern}")
    return value


def _time(answer: Answer, name: str) -> datetime:
    time = datetime.fromisoformat(_text(answer, name, least=1))
    if time.tzinfo is None:
        raise ValueError(f"its {name} has no time zone")
    return time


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


def read_cause(answer: Answer) -> str:
    """Return nothing for a name that is not in the list, so that no text of the machine passes."""
    cause = answer.get("cause")
    return cause if isinstance(cause, str) and cause in CAUSES else ""
