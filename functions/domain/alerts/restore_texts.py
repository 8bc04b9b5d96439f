"""The alerts about a restore of etcd, and its report. alert_texts.py has the rules for alerts."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta

from functions.domain.alerts.alert_texts import DAY, HOUR, sentence
from functions.domain.alerts.messages import (
    CRITICAL,
    THE_CLUSTER,
    WARNING,
    AlertAttributes,
    AlertKind,
    AlertMessage,
    Recurrence,
)
from functions.domain.etcd.restore import NoRemedy, Remedy, RemedyKind, Restore, Stage
from functions.domain.objects.durations import duration_text
from functions.domain.objects.printable import names

_WHILE_SEEN = Recurrence(THE_CLUSTER, timedelta(seconds=90))
_SHOW = "To see the evidence and what is possible: regrow restore"
AUTHORITIES_NOT_SAVED = "authorities-not-saved"


def outlook(decision: Restore | NoRemedy) -> str:
    """Return whole sentences about what Regrow does about a lost quorum."""
    if isinstance(decision, Restore):
        return sentence(f"Regrow will {_plan(decision.remedy)}") if decision.is_open else ""
    text = sentence(f"Regrow changes no control plane, because {decision.reason}")
    return text + sentence(f"This changes when {decision.lifted_by}")


def nobody_answers(cluster: str, what_follows: str) -> AlertMessage:
    """Return the alert about a lost quorum if no member of etcd is left to report it."""
    text = f"Neither etcd nor Kubernetes answers. {what_follows}".rstrip() + f"\n{_SHOW}"
    subject = f"etcd of {cluster} has lost its quorum"
    return AlertMessage("etcd-quorum-lost", subject, text, HOUR, CRITICAL, _WHILE_SEEN)


def refused(cluster: str, refusal: NoRemedy) -> AlertMessage:
    text = f"etcd has no quorum. {outlook(refusal)}".rstrip() + f"\n{_SHOW}"
    key = f"restore-refused#{refusal.obstacle.value}"
    about = AlertAttributes(AlertKind.REFUSED, critical=True)
    subject = f"Regrow cannot restore etcd of {cluster} by itself"
    return AlertMessage(key, subject, text, HOUR, about, _WHILE_SEEN)


def hook_warning(machines: Iterable[str]) -> str:
    return (
        f"Auto Scaling terminates {names(machines)} when the terminate hook times out, and nothing "
        "can stop that. If etcd has no other voters by then, the cluster is lost. After the "
        "restore, join new control planes at once, and remove that member before it ends. The load "
        "balancer has dropped the machine, so register it again unless Regrow heals its group: "
        "regrow runbook etcd"
    )


def planned(cluster: str, restore: Restore) -> AlertMessage:
    remedy = restore.remedy
    when = "As you have asked" if restore.requested_at else f"At {restore.begins_at:%T} UTC"
    text = (
        sentence(f"etcd has no quorum, and {remedy.reason}")
        + sentence(f"{when}, Regrow will {_plan(remedy)}")
        + f"This loses {remedy.loss}."
    )
    if remedy.ending:
        text += f"\n{hook_warning(remedy.ending)}"
    if not restore.requested_at:
        text += "\nTo stop it: regrow restore --stop"
    subject = f"Regrow will recover etcd of {cluster}"
    about = AlertAttributes(AlertKind.WARNING, critical=bool(remedy.ending))
    return AlertMessage(f"restore-planned#{restore.number}", subject, text, DAY, about, _WHILE_SEEN)


def stuck(cluster: str, restore: Restore, reason: str) -> AlertMessage:
    step = restore.steps[-1]
    text = (
        f"Since {step.at:%T} UTC, the restore is in the stage {step.stage.value} ({step.text}). "
        + sentence(f"It waits, because {reason}")
        + "Regrow keeps trying, and lets no machine join meanwhile. If a machine cannot be "
        "repaired, terminate it, so that Regrow can go on without it. Its data is lost then.\n"
        "To end the restore: regrow restore --stop\nWhat you can do: regrow runbook etcd"
    )
    key = f"restore-stuck#{restore.number}#{step.stage.value}"
    subject = f"The restore of etcd of {cluster} does not advance"
    return AlertMessage(key, subject, text, HOUR, CRITICAL, _WHILE_SEEN)


def ended(cluster: str, restore: Restore) -> AlertMessage:
    name, subject, about = {
        Stage.DONE: (
            "restore-finished",
            f"etcd of {cluster} has a quorum again",
            # The operator should read what was lost.
            WARNING if restore.source else AlertAttributes(AlertKind.SUCCEEDED),
        ),
        Stage.CANCELLED: (
            "restore-cancelled",
            f"The restore of etcd of {cluster} is cancelled",
            WARNING,
        ),
        Stage.FAILED: (
            "restore-failed",
            f"The restore of etcd of {cluster} has failed",
            AlertAttributes(AlertKind.FAILED, critical=True),
        ),
    }[restore.stage]
    if restore.warning and restore.stage is Stage.DONE:
        subject, about = f"{subject}, on a machine that is terminating", CRITICAL
    return AlertMessage(f"{name}#{restore.number}", subject, report(restore), DAY, about)


def report(restore: Restore) -> str:
    """Return the outcome of a closed restore, and what the operator should know about it."""
    outcome = restore.steps[-1].text
    if restore.stage is Stage.CANCELLED:
        lines = [sentence(f"Regrow has restored nothing, because {outcome}"), _SHOW]
    elif restore.stage is Stage.FAILED:
        lines = [sentence(f"Regrow has given up, because {outcome}"), *restore.notes]
        if restore.remedy.kind is not RemedyKind.START_INSTANCES and not restore.warning:
            lines.insert(1, "The machines that are left have their old data again.")
        lines.append(_SHOW)
    else:
        lines = [*_result(restore), *restore.notes]
    if restore.warning:
        lines.insert(1, restore.warning)
    return "\n".join(line.rstrip() for line in lines)


def _result(restore: Restore) -> list[str]:
    took = duration_text(restore.stage_since - restore.lost_since)
    then = "Regrow now replaces the control planes that are dead or leaving, unless it is paused."
    if restore.remedy.keeps_instances:
        then = "New control planes can join now. Terminate those whose script has given up."
    source = restore.source
    if source is None:
        started = names(restore.remedy.machines)
        back = f"Regrow has started {started}, and the quorum is back after {took}."
        return [f"{back} Nothing is lost.", then]
    data = f"the snapshot {source.snapshot.key}" if source.snapshot else "its own database"
    lines = [
        f"Regrow has restored etcd on {source.machine} from {data}, revision {source.revision}, "
        f"{took} after it saw the loss."
    ]
    if source.snapshot:
        lines.append(
            f"Every write after this revision is lost. The snapshot began at "
            f"{source.written_at:%F %T} UTC. Jobs may run again, and volumes that were created "
            "since then have no PersistentVolume. "
            "A volume that has moved since then stays where it is, "
            "and its pod waits for you: regrow runbook etcd"
        )
    else:
        lines.append(
            f"That database was last written at {source.written_at:%F %T} UTC. Writes that it had "
            "not applied are lost, even confirmed ones."
        )
    return [*lines, then]


def _plan(remedy: Remedy) -> str:
    if remedy.kind is RemedyKind.START_INSTANCES:
        return f"start {names(remedy.machines)} again"
    data = f"the newest database among {names(remedy.survivors)}"
    if remedy.snapshot and remedy.kind is RemedyKind.SNAPSHOT:
        data = f"the snapshot {remedy.snapshot.key}"
    if len(remedy.machines) == 1:
        return f"restore etcd on {remedy.machines[0]} from {data}"
    rest = "leave the rest stopped" if remedy.keeps_instances else "terminate the rest"
    return f"restore etcd from {data}, keep one of {names(remedy.machines)} and {rest}"


def authorities_not_saved(reason: str, valid_for: timedelta) -> AlertMessage:
    """`valid_for` is the time until the next attempt."""
    text = (
        sentence(f"Regrow has a new snapshot of etcd, but {reason}")
        + "If all control planes are lost, Regrow cannot restore the cluster from it. Regrow tries "
        "again with the next snapshot.\nWhat a restore needs: regrow etcd"
    )
    subject = "The certificate authorities are not saved"
    recurrence = Recurrence(THE_CLUSTER, valid_for)
    return AlertMessage(AUTHORITIES_NOT_SAVED, subject, text, DAY, WARNING, recurrence)
