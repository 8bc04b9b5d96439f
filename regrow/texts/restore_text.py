"""The texts of `regrow restore`, and what `regrow etcd` says about a restore."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta

from functions.admin.answers.etcd import (
    EvidenceReport,
    Intervals,
    RefusalReport,
    RemedyReport,
    RestorePreview,
    RestoreReport,
    RestoreStep,
    SnapshotList,
    SnapshotReport,
    SurvivorReport,
)
from functions.domain.alerts.alert_texts import sentence
from functions.domain.objects.durations import duration_text
from regrow.basics.advice import follow_up
from regrow.basics.tables import aligned
from regrow.texts import readiness_text
from regrow.texts.words import time_text

_REMEDIES = {
    "start-instances": "start the instances again",
    "survivor": "restore etcd from a survivor",
    "snapshot": "restore etcd from the snapshot",
}
_BY_ITSELF = {
    "ask": "nothing; Regrow waits for `regrow restore`",
    "survivor": "start instances, and restore from a survivor",
    "snapshot": "start instances, and restore from a survivor or a snapshot",
}


def evidence(found: EvidenceReport, preview: RestorePreview) -> str:
    rows = [
        (
            machine["machine"],
            machine["zone"] or "",
            machine["state"] or "not known",
            machine["lifecycle_state"] or "in no group",
            _data(machine, preview["at"]),
        )
        for machine in found["machines"]
    ]
    lines = [
        f"No control plane of {preview['cluster']} reports a quorum of etcd. "
        f"The cluster should have {found['desired']}."
    ]
    if rows:
        lines += ["", *aligned([("MACHINE", "ZONE", "EC2", "GROUP", "ETCD'S DATA"), *rows]), ""]
    lines.append(f"EC2 has terminated all {'other ' if rows else ''}control planes.")
    lines.append(f"Last verified snapshot: {_snapshot(found['snapshot'], preview['at'])}")
    return "\n".join(lines)


def _data(machine: SurvivorReport, now: str) -> str:
    if machine["problem"]:
        return f"unknown: {machine['problem']}"
    if machine["data"] != "yes":
        return machine["data"]
    at = machine["data_not_older_than"]
    return f"yes, as of {time_text(at)}, {_age(at, now)} ago" if at else "yes, of unknown age"


def stop_plan(restore: RestoreReport) -> str:
    return (
        f"{progress(restore)}\n\nRegrow ends this restore, and begins no other for this loss. "
        "Until the API server starts, the machines get their old data back. After that, the "
        "restored data stays."
    )


def plan(remedy: RemedyReport, preview: RestorePreview) -> str:
    """Return the evidence, the remedy with its steps, and the loss."""
    found = preview["evidence"]
    lines = [evidence(found, preview), ""] if found else []
    lines += [f"Remedy: {_REMEDIES[remedy['kind']]}.", f"Reason: {remedy['reason']}."]
    steps = _steps(remedy, is_protected=bool(preview["protected"]))
    lines += [f"  {number}. {step}" for number, step in enumerate(steps, start=1)]
    lines += ["", f"What you lose: {remedy['loss']}."]
    if warning := remedy["warning"]:
        lines.append(f"CRITICAL: {warning}")
    if remedy["kind"] == "snapshot":
        lines += risks(preview)
    if found and (pause := found["pause"]):
        lines.append(f"{sentence(pause)}Your request overrides that only for the restore itself.")
    waiting = preview["restore"]
    if waiting and waiting["open"]:
        lines.append(
            f"Regrow begins by itself at {time_text(waiting['begins_at'])}, unless you pause it. "
            "If you go on, it begins now."
        )
    return "\n".join(lines)


def risks(preview: RestorePreview) -> list[str]:
    """Return the obstacles in AWS, which the choice of a remedy does not know."""
    found = readiness_text.alerting(preview["readiness"])
    lines = [f"Warning: {one['reason']}." for one in found]
    return [*lines, *readiness_text.remedies(found)]


def _steps(remedy: RemedyReport, *, is_protected: bool) -> Iterator[str]:
    machines = ", ".join(remedy["machines"])
    if remedy["kind"] == "start-instances":
        if broken := ", ".join(remedy["broken_hosts"]):
            yield f"Stop {broken} by force, so that EC2 chooses another host."
        yield f"Start {machines}."
        return
    yield f"Stop etcd and the other static pods on {machines}."
    if remedy["kind"] == "snapshot" and (snapshot := remedy["snapshot"]):
        yield f"Make a new etcd of one member from the snapshot {snapshot['key']}."
    else:
        survivors = ", ".join(remedy["survivors"])
        best = "the newest intact" if len(remedy["survivors"]) > 1 else "the"
        newer = ", or from the snapshot if that is newer" if remedy["snapshot"] else ""
        yield f"Make a new etcd of one member from {best} database of {survivors}{newer}."
    yield "Start the API server. After that, there is no way back."
    others = f"all of {machines}, except the machine that has the new etcd"
    if len(remedy["machines"]) > 1:
        yield f"Leave {others}, for you to terminate." if is_protected else f"Terminate {others}."
    if is_protected:
        yield "Take a snapshot. New control planes then join by your own script."
    else:
        yield "Take a snapshot, and let new control planes join."


def refusal(refused: RefusalReport) -> str:
    text = f"Regrow cannot restore etcd: {refused['reason']}."
    if lifted_by := refused["lifted_by"]:
        text += f"\nThis changes when {lifted_by}"
    return text


def nothing_to_restore(preview: RestorePreview) -> str:
    text = f"etcd of {preview['cluster']} has a quorum, so there is nothing to restore."
    if preview["readiness"]:
        text += f"\n\n{readiness(preview)}"
    last = preview["restore"]
    if last and not last["open"]:
        text += (
            f"\n\nThe last restore ended at {time_text(last['steps'][-1]['at'])}.\n{report(last)}"
        )
    return text


def step(begun: RestoreStep) -> str:
    return f"{datetime.fromisoformat(begun['at']).astimezone(UTC):%T}  {begun['text']}"


def progress(restore: RestoreReport) -> str:
    """Return an open restore with its steps so far."""
    lines = [f"Restore {restore['number']} is open: {_REMEDIES[restore['remedy']['kind']]}."]
    lines += map(step, restore["steps"])
    if restore["waits_for"]:
        lines.append(f"Regrow waits: {restore['waits_for']}")
    return "\n".join(lines)


def report(restore: RestoreReport) -> str:
    return "\n".join(restore["report"])


def readiness(preview: RestorePreview) -> str:
    """Return whether the cluster could be restored, for `regrow etcd`."""
    ready, last = preview["readiness"], preview["restore"]
    if ready is None:
        if last and last["open"]:
            return f"{progress(last)}\nTo follow it: regrow restore"
        return readiness_unknown(preview["refused"]["reason"] if preview["refused"] else "")
    snapshot = preview["evidence"]["snapshot"] if preview["evidence"] else None
    if snapshot and snapshot["authorities_saved"]:
        keys = "yes"
    elif ready["saves_authorities"]:
        keys = "not for the last snapshot"
    elif preview["protected"]:
        keys = f"no; {follow_up('regrow', 'protect', '--back-up-authorities')}"
    else:
        keys = "no; see back_up_authorities in the cluster file"
    rows = [
        ("restore from a survivor", _possible(ready["against_survivor"])),
        ("restore from a snapshot", _possible(ready["against_snapshot"])),
        (
            "age of the last verified snapshot",
            _age(snapshot["at"], preview["at"]) if snapshot else "none",
        ),
        ("CA keys saved", keys),
    ]
    if intervals := preview.get("intervals"):
        rows.insert(3, ("time between snapshots", _interval(intervals)))
    rows.append(("rehearsal", readiness_text.rehearsed(ready, preview["at"])))
    by_itself = _BY_ITSELF[ready["setting"]]
    if preview["protected"]:
        rows.append(("restore by itself", by_itself))
    else:
        rows.append((f'restore = "{ready["setting"]}"', f"by itself: {by_itself}"))
    lines = [*aligned(rows), *readiness_text.remedies(ready["obstacles"])]
    lines += [f"Not checked: {reason}" for reason in ready["unread"]]
    return "\n".join([*lines, *(f"Warning: {warning}" for warning in ready["warnings"])])


def _interval(intervals: Intervals) -> str:
    true_s, wanted_s = intervals["frequent_s"], intervals["wanted_s"]
    if not true_s:
        regular = duration_text(timedelta(seconds=intervals["regular_s"]))
        return f"{regular}; the control planes store no frequent ones" if wanted_s else regular
    if wanted_s and true_s > wanted_s:
        return f"{true_s} s instead of {wanted_s:.0f} s, because saving takes long"
    return f"{true_s} s"


def snapshots(answer: SnapshotList) -> str:
    rows = [
        (time_text(one["at"]), _age(one["at"], answer["at"]), str(one["revision"]), one["key"])
        for one in answer["snapshots"]
    ]
    if not rows:
        return "Regrow knows no such snapshot."
    return "\n".join(aligned([("BEGAN", "AGE", "REVISION", "KEY"), *rows]))


def verified(preview: RestorePreview) -> str:
    return (
        f"The snapshot of {_snapshot(preview['chosen'], preview['at'])}, is intact, and its "
        "authorities are saved. Going back to it loses every later write."
    )


def readiness_unknown(reason: str) -> str:
    return f"Whether etcd could be restored is not known: {reason}"


def _possible(obstacles: Sequence[str]) -> str:
    return f"not possible: {'; '.join(obstacles)}" if obstacles else "possible"


def _snapshot(snapshot: SnapshotReport | None, now: str) -> str:
    if snapshot is None:
        return "none"
    return f"{time_text(snapshot['at'])}, {_age(snapshot['at'], now)} ago"


def _age(at: str, now: str) -> str:
    return duration_text(datetime.fromisoformat(now) - datetime.fromisoformat(at))
