"""The texts of all alerts that the functions send. Each alert has its own function.

A text says what happened, what Regrow does, and what the reader must do. `AlertsClient` adds the
command that shows more. A command always stands at the end of a line, so that it can be copied.

These functions only build an `AlertMessage` and send nothing. Its key decides which alerts count as
repeats. For example, `launch-failed#INSTANCE` is sent for each instance, but `snapshot-failed` only
once for the cluster. `HOUR` or `DAY` is the time after which the same key is sent again.

`regrow status` must show an alert while its cause lasts. So either `admin/active_alerts.py` finds
the cause again, or the message has a `Recurrence`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime, timedelta

from functions.domain.alerts.messages import (
    ANY_CONTROL_PLANE,
    ANY_MACHINE,
    CRITICAL,
    THE_CLUSTER,
    WARNING,
    AlertAttributes,
    AlertKind,
    AlertMessage,
    Recurrence,
    while_unhealthy,
)
from functions.domain.machine.silent_hosts import KUBELET_PORT, MOVE_PODS_TAG
from functions.domain.objects.printable import command_line, excerpt, printable
from functions.domain.objects.resources import (
    API_TARGET_GROUP_TAG,
    CLUSTER_TAG,
    MODE_TAG,
    ROLE_TAG,
    Instance,
    InstanceId,
    Role,
    instance_id,
)
from functions.domain.policy.drain_policy import DrainRemedy, Obstacle
from functions.domain.policy.group_owners import Owner, cloud_labels, owner_of
from functions.domain.policy.instance_profiles import AllowedProfiles, profile_name
from functions.domain.policy.size_limit import MOST_MACHINES
from functions.errors import FailureKind

DAY = timedelta(days=1)
HOUR = timedelta(hours=1)
_NOTHING_TO_DO = "You do not have to do anything."
_RETRIES = "Regrow tries again by itself."
_MAX_LISTED = 20
"""An alert names at most this many machines."""
_REPLACE = (
    "aws autoscaling terminate-instance-in-auto-scaling-group "
    "--no-should-decrement-desired-capacity --instance-id"
)
KEEP_CONTROL_PLANE = (
    "Do not terminate this control plane, because etcd may need its data.\n"
    "To repair it: regrow runbook etcd"
)
_COMMAND_AT_END = re.compile(r": (?:aws|kubeadm|kubectl|regrow) .*$")
# The reason of a failed or refused pass begins like this. Only programs read the name of the step.
_STEP_NAME = re.compile(r"^(?:[A-Z][A-Za-z]+ (?:failed|is refused)|refused|unknown): ")


def set_instance_tags(instance: InstanceId, tags: Mapping[str, str]) -> str:
    """Return the command that gives an instance these tags."""
    pairs = (f"Key={key},Value={value}" for key, value in tags.items())
    return command_line("aws", "ec2", "create-tags", "--resources", instance, "--tags", *pairs)


def set_group_tags(group: str, tags: Mapping[str, str]) -> str:
    """Return the command that gives these tags to a group and to its new machines.

    The tags are JSON, because the AWS CLI's short form cannot hold every name of a group.
    """
    of_group = {"ResourceId": group, "ResourceType": "auto-scaling-group"}
    entries = [
        {**of_group, "Key": key, "Value": value, "PropagateAtLaunch": True}
        for key, value in tags.items()
    ]
    as_json = json.dumps(entries, separators=(",", ":"))
    return command_line("aws", "autoscaling", "create-or-update-tags", "--tags", as_json)


def sentence(text: str) -> str:
    """Return the text with what must stand between it and the next sentence.

    This is a full stop, but a new line after a command. A full stop would be copied with it.
    A question keeps its question mark.
    """
    if _COMMAND_AT_END.search(text):
        return f"{text}\n"
    if text.endswith("?"):
        return f"{text} "
    return f"{text.rstrip('.')}. "


def named(texts: Sequence[str]) -> str:
    """Return the first texts, one in each line, and the number of the others."""
    lines = [printable(text) for text in texts[:_MAX_LISTED]]
    if len(texts) > _MAX_LISTED:
        omitted = len(texts) - _MAX_LISTED
        lines.append(f"and {omitted} more")
    return "\n".join(lines)


# Alerts about the clean-up of dead machines


def cleanup_started(instance: InstanceId, group: str, reason: str) -> AlertMessage:
    """Return the alert that Regrow has begun to clean up after a dead machine."""
    text = (
        f"{instance} is dead ({reason}). Regrow moves its pods and volumes to other Nodes. It "
        "deletes the Node of a terminated instance, and keeps that of a stopped one. "
        f"{_NOTHING_TO_DO}"
    )
    about = AlertAttributes(AlertKind.STARTED, instance, group)
    key = f"cleanup-started#{instance}"
    subject = f"Cleaning up {instance}"
    return AlertMessage(key, subject, text, DAY, about)


def cleanup_finished(
    instance: InstanceId,
    group: str,
    reason: str,
    steps: Sequence[str],
    *,
    opened_at: datetime,
    closed_at: datetime,
) -> AlertMessage:
    """Return the alert for a closed case, with its duration and its steps.

    `steps` are in words, such as "delete the Node".
    """
    seconds = (closed_at - opened_at).total_seconds()
    lines = [f"- {step}" for step in steps]
    steps_taken = "\n".join(["\nSteps taken:", *lines]) if lines else ""
    text = (
        f"The case of {instance} was closed after {seconds:.0f} s: {reason}. {_NOTHING_TO_DO}"
        f"{steps_taken}"
    )
    key = f"cleanup-finished#{instance}#{opened_at.isoformat()}"
    about = AlertAttributes(AlertKind.SUCCEEDED, instance, group)
    subject = f"Clean-up of {instance} finished"
    return AlertMessage(key, subject, text, DAY, about)


def certificate_in_use(instance: InstanceId, node_name: str) -> AlertMessage:
    """Return the critical alert for a Node that was created again after its instance had ended."""
    subject = f"{instance} is terminated, but its certificate is in use"
    text = (
        f"The kubelet's private key of {instance} may have been stolen. Someone used it to create "
        "the Node again after the instance was gone. Regrow deletes the Node each time, but "
        "Kubernetes cannot revoke the certificate. Let only your machines reach port 6443 of the "
        f"API server. If you have enabled an audit log, search it for system:node:{node_name} to "
        "find the source address."
    )
    key = f"certificate-in-use#{instance}"
    return AlertMessage(key, subject, text, DAY, CRITICAL)


def not_replaced(instance: InstanceId, reason: str) -> AlertMessage:
    """Return the alert for a dead machine that had no group, so that nothing replaces it."""
    text = (
        f"{instance} is dead ({reason}). It was in no Auto Scaling group, so nothing replaces it. "
        "Regrow has removed it from the cluster, and its pods can run on other Nodes. If you need "
        "the capacity, start an instance yourself.\n"
        "Unless your own script joins the new instance, let it in: regrow admit NEW_INSTANCE_ID"
    )
    about = AlertAttributes(AlertKind.WARNING, instance)
    subject = f"{instance} is gone and will not be replaced"
    key = f"not-replaced#{instance}"
    return AlertMessage(key, subject, text, DAY, about)


def volumes_attached(node: str, volumes: Sequence[str], deadline: timedelta) -> AlertMessage:
    """Return the alert for volumes that are still attached to a dead Node after `deadline`.

    `volumes` are the names of the VolumeAttachments, because the alert uses them in a command.
    """
    exact_minutes = deadline.total_seconds() / 60
    minutes = max(1, round(exact_minutes))
    text = (
        f"These volumes are still attached to the dead Node {node} after {minutes} min: "
        f"{', '.join(volumes)}. Regrow keeps the Node until they are detached, and checks every "
        "minute. Check the external-attacher of your CSI driver.\n"
        "If EC2 shows the volumes as detached, run: "
        f"{command_line('kubectl', 'delete', 'volumeattachment', *volumes)}"
    )
    subject = f"Volumes of {node} are still attached"
    about = AlertAttributes(machine=node)
    key = f"volumes-attached#{node}"
    return AlertMessage(key, subject, text, DAY, about, Recurrence(node))


def action_postponed(
    instance: InstanceId,
    group: str,
    verdict: str,
    reason: str,
    blocker: str,
    continues_when: str,
    shared_cause: str | None,
) -> AlertMessage:
    """Return the alert for a machine that needs action and has to wait.

    `shared_cause` is set if several machines wait for the same reason. Then only the first of them
    causes an alert.
    """
    continues = _RETRIES
    if continues_when:
        continues = sentence(f"Regrow continues when {continues_when}").rstrip()
    # The removal of an etcd member without a machine is about no instance.
    affected = f"{instance} ({verdict})" if instance_id(instance) else "etcd"
    plain_blocker = _STEP_NAME.sub("", blocker)
    text = (
        f"Regrow should act on {affected}: {sentence(reason)}It has to wait, because "
        f"{sentence(plain_blocker)}{continues}"
    )
    about = AlertAttributes(AlertKind.REFUSED, instance, group)
    cause = shared_cause or instance
    subject = f"{affected}: action postponed"
    key = f"action-postponed#{cause}"
    return AlertMessage(key, subject, text, HOUR, about)


def keeps_failing(
    instance: InstanceId, group: str, action: str, error: str, *, in_words: str | None
) -> AlertMessage:
    """Return the alert for a call that keeps failing.

    `action` is the name of the step. `in_words` describes it, and is None for a read.
    """
    if in_words is None:
        subject = f"Cannot read the state of {instance}"
        failure = f"tell the state of {instance}"
    else:
        subject = f"{instance}: Regrow cannot {in_words}"
        failure = f"finish a step for {instance}"
    plain_error = _STEP_NAME.sub("", error)
    text = (
        f"For 5 minutes, Regrow has been unable to {failure}.\nReason: {sentence(plain_error)}"
        f"{_RETRIES} Other machines may have this problem too, and get no alert of their own.\n"
        "What you can do: regrow runbook stuck-case"
    )
    about = AlertAttributes(AlertKind.FAILED, instance, group)
    key = f"keeps-failing#{action}"
    return AlertMessage(key, subject, text, HOUR, about, Recurrence(instance))


def late_page(incident: str, alerts: Sequence[str]) -> AlertMessage:
    """Return the page that stands in for one that could not be sent."""
    text = (
        "Regrow could not send this page in time, and has not kept its text. One of these alerts "
        f"has the details: {', '.join(alerts)}."
    )
    return AlertMessage(incident, f"Regrow needs you: {incident}", text, HOUR, AlertAttributes())


def conflicting_data(instance: InstanceId, group: str, reason: str) -> AlertMessage:
    """Return the alert for a machine whose tags, Node and record contradict each other."""
    text = (
        f"The facts about {instance} conflict: {sentence(reason)}Regrow does not touch this "
        "instance until the conflict is resolved. It only extends its lifecycle hooks. Correct the "
        "wrong tag, label or providerID. If you know that the instance is terminated, "
        "delete its Node."
    )
    about = AlertAttributes(AlertKind.WARNING, instance, group)
    subject = f"{instance}: conflicting data, automatic repair is off"
    key = f"conflicting-data#{instance}"
    return AlertMessage(key, subject, text, DAY, about)


def stuck(group: str, state: str, machines: Sequence[str], reason: str) -> AlertMessage:
    """Return one alert for all machines of a group that are stuck in the same state.

    `state` completes the subject "Machines of GROUP …", for example with `are dead`.
    """
    plain_reason = _STEP_NAME.sub("", reason)
    text = (
        f"These machines {state}:\n{named(machines)}\nReason: {sentence(plain_reason)}Regrow "
        "checks them every minute.\nAct now if these are control planes, or if pods cannot run. "
        "Otherwise this can wait for working hours.\n"
        "What you can do: regrow runbook stuck-case"
    )
    key = f"stuck#{group}#{state}"
    subject = f"Machines of {group} {state}"
    return AlertMessage(key, subject, text, DAY)


# Alerts about drains


def drain_started(instance: InstanceId, group: str, reason: str, within: timedelta) -> AlertMessage:
    """Return the alert that a drain has begun. Regrow sends it only once in the time `within`."""
    text = (
        f"Regrow drains {instance}: {reason}. It evicts the pods within their "
        "PodDisruptionBudgets. "
        f"{_NOTHING_TO_DO}"
    )
    about = AlertAttributes(AlertKind.STARTED, instance, group)
    key = f"drain-started#{instance}"
    subject = f"Draining {instance}"
    return AlertMessage(key, subject, text, within, about)


def drain_cancelled(
    instance: InstanceId, group: str, reason: str, *, since: datetime, until: datetime
) -> AlertMessage:
    """Return the alert for a machine that stays in service although its drain had begun.

    `since` is when the drain began, and `until` is when Regrow cancelled it.
    """
    seconds = (until - since).total_seconds()
    text = (
        f"{instance} stays in service: {reason}. Its Node accepts pods again, {seconds:.0f} s "
        f"after the drain began. {_NOTHING_TO_DO}"
    )
    key = f"drain-cancelled#{instance}#{since.isoformat()}"
    about = AlertAttributes(AlertKind.SUCCEEDED, instance, group)
    subject = f"Drain of {instance} cancelled"
    return AlertMessage(key, subject, text, DAY, about)


_OBSTACLE_ADVICE = {
    Obstacle.SEVERAL_BUDGETS: "Make sure that only one PodDisruptionBudget selects each pod.",
    Obstacle.STRICT_BUDGET: (
        "The PodDisruptionBudget allows no eviction even if all its pods are healthy. Add a "
        "replica above its minAvailable, or set its maxUnavailable to 1 or more."
    ),
    Obstacle.ADMISSION: "Make the admission webhook or policy allow the eviction.",
}


def obstacle_advice(obstacles: Collection[Obstacle]) -> str:
    """Return how to remove these obstacles to an eviction."""
    return " ".join(advice for kind, advice in _OBSTACLE_ADVICE.items() if kind in obstacles)


def drain_blocked(
    instance: InstanceId,
    group: str,
    refusals: str,
    obstacles: Collection[Obstacle],
    *,
    ends_at: datetime | None,
    in_lifecycle_hook: bool,
) -> AlertMessage:
    """Return the alert for evictions that keep being refused. `refusals` names pods and reasons."""
    if ends_at is None:
        end = "No time is set for the termination of the instance."
    else:
        then = "Auto Scaling terminates" if in_lifecycle_hook else "AWS interrupts"
        end = (
            f"The drain ends at {ends_at:%F %T} UTC at the latest. Then {then} the "
            "instance anyway. By default, Regrow deletes the last pods before a termination."
        )
    # A stored alert keeps only its first lines, so the API server's long texts come last.
    text = (
        f"Kubernetes keeps refusing to evict pods from {instance}. Regrow keeps trying. {end}\n"
        f"{obstacle_advice(obstacles)}\nRefused: {printable(refusals)}"
    )
    about = AlertAttributes(AlertKind.WARNING, instance, group)
    subject = f"The drain of {instance} is blocked"
    key = f"drain-blocked#{instance}"
    return AlertMessage(key, subject, text, DAY, about, Recurrence(instance))


_DRAIN_REMEDIES = {
    DrainRemedy.LONGER_DEADLINE: (
        " To give future drains more time, raise Regrow's setting REGROW_DRAIN_DEADLINE_S."
    ),
    DrainRemedy.DELETION: (
        " To give such pods their grace period despite their PDBs, set Regrow's setting "
        "REGROW_DRAIN_OVERDUE to delete-in-time."
    ),
    None: "",
}


def drain_timed_out(
    instance: InstanceId, reason: str, *, in_lifecycle_hook: bool, would_help: DrainRemedy | None
) -> AlertMessage:
    """Return the alert for a drain that ends with pods left.

    If `in_lifecycle_hook` is false, it ends at an interruption that AWS has announced.
    """
    if in_lifecycle_hook:
        consequence = (
            "Regrow completes the lifecycle hook, so Auto Scaling terminates the instance and "
            "these pods with it."
        )
    else:
        consequence = "These pods end when AWS interrupts the instance."
    text = (
        f"Regrow could not empty {instance}: {sentence(reason)}{consequence} Check that they "
        f"start elsewhere.{_DRAIN_REMEDIES[would_help]}"
    )
    about = AlertAttributes(AlertKind.FAILED, instance)
    subject = f"{instance} is terminated with pods on it"
    key = f"drain-timed-out#{instance}"
    return AlertMessage(key, subject, text, DAY, about)


def no_place(instance: InstanceId, group: str, reason: str) -> AlertMessage:
    """Return the alert that pods stay on a machine which Regrow drains."""
    text = f"{printable(reason)}\nIf you add room for it, Regrow moves it. {_explain(instance)}"
    about = AlertAttributes(AlertKind.WARNING, instance, group)
    subject = f"Pods of {instance} have no other place"
    return AlertMessage(f"no-place#{instance}", subject, text, DAY, about, Recurrence(instance))


def no_successor(instance: InstanceId, group: str, reason: str, ends_at: datetime) -> AlertMessage:
    text = (
        f"Regrow replaces {instance}, but no new worker has taken its pods: "
        f"{sentence(printable(reason))}The terminate hook holds the instance until "
        f"{ends_at:%F %T} UTC. Then these pods are evicted without a place.\nAdd room for them, "
        f"or find out why {printable(group)} launches no worker that joins. {_explain(instance)}"
    )
    about = AlertAttributes(AlertKind.FAILED, instance, group)
    subject = f"No successor has come for {instance}"
    return AlertMessage(
        f"no-successor#{instance}", subject, text, HOUR, about, Recurrence(instance)
    )


def drain_stopped(instance: InstanceId, group: str, reason: str, until: datetime) -> AlertMessage:
    text = (
        f"Regrow has stopped the drain of {instance} and uncordons it, because "
        f"{sentence(printable(reason))}No drain of it begins before {until:%F %T} UTC.\n"
        f"Add room for the pod, or let its PDB allow an eviction. {_explain(instance)}"
    )
    about = AlertAttributes(AlertKind.WARNING, instance, group)
    subject = f"The drain of {instance} is stopped"
    return AlertMessage(f"drain-stopped#{instance}", subject, text, DAY, about)


def _explain(instance: InstanceId) -> str:
    return f"To see more: {command_line('regrow', 'explain', instance)}"


def pods_deleted(instance: InstanceId, group: str, why: str) -> AlertMessage:
    """Return the alert that Regrow has deleted pods which it could not evict in time."""
    text = (
        f"{instance} is terminated soon, and Regrow could not evict these pods: {sentence(why)}It "
        "has deleted them, so that they get their grace period. Check that they start elsewhere."
    )
    about = AlertAttributes(AlertKind.FAILED, instance, group)
    subject = f"Pods of {instance} were deleted despite their PDBs"
    return AlertMessage(f"drain-timed-out#{instance}#deleted", subject, text, DAY, about)


def worker_kept(instance: InstanceId, group: str, capacity: int, reason: str) -> AlertMessage:
    """Return the alert that a worker stays, although the renewal that launched it has ended."""
    shrink = command_line(
        *("aws", "autoscaling", "terminate-instance-in-auto-scaling-group"),
        *("--instance-id", instance, "--should-decrement-desired-capacity"),
    )
    text = (
        f"A renewal that has ended had launched {instance}. Regrow cannot withdraw it, because "
        f"{sentence(reason)}So it raises the desired capacity of {printable(group)} to {capacity}, "
        "and puts the worker into service. If a tool sets that capacity, change it there too. "
        f"Once you have moved the worker's data and pods, run: {shrink}"
    )
    about = AlertAttributes(AlertKind.WARNING, instance, group)
    return AlertMessage(f"worker-kept#{instance}", f"{instance} stays in {group}", text, DAY, about)


def heartbeat_failed(group: str, error: str) -> AlertMessage:
    """Return the alert that Regrow cannot send lifecycle heartbeats for a group."""
    text = (
        f"Regrow cannot send lifecycle heartbeats: {sentence(error)}If a hook times out, its "
        f"machine is terminated without a drain, or its launch fails. {_RETRIES} Give the "
        "Lambda function `remediate` the permission autoscaling:RecordLifecycleActionHeartbeat."
    )
    about = AlertAttributes(AlertKind.FAILED, group=group)
    subject = f"Cannot extend the lifecycle hooks of {group}"
    key = f"heartbeat-failed#{group}"
    return AlertMessage(key, subject, text, DAY, about, Recurrence(ANY_MACHINE))


def load_balancer_failed(
    instance: InstanceId, action: str, load_balancer: str, error: str
) -> AlertMessage:
    """Return the alert for a failed call. `action` is deregister or register."""
    if action == "deregister":
        subject = f"Cannot remove {instance} from a load balancer"
        consequence = (
            "Regrow continues without this step, so clients may still be sent to the instance."
        )
    else:
        subject = f"Cannot add {instance} to a load balancer"
        consequence = f"The load balancer sends the instance no requests. {_RETRIES}"
    text = (
        f"Regrow could not {action} {instance} at {load_balancer}.\nReason: {sentence(error)}"
        f"{consequence} If AWS denied access, check that this target group or classic load "
        "balancer has the tag regrow:cluster with the name of the cluster. You can also "
        f"{action} the instance by hand."
    )
    key = f"{action}-failed#{instance}#{load_balancer}"
    return AlertMessage(
        key, subject, text, DAY, AlertAttributes(machine=instance), Recurrence(instance)
    )


# Alerts about repairs of unhealthy machines


def repair_paused(cluster: str, scopes: Sequence[str], reason: str) -> AlertMessage:
    """Return the alert for circuit breakers that have just opened.

    `scopes` must have at least one scope, because the subject names the first. `reason` must end by
    saying when repairs continue, because the text goes on with "Until then".
    """
    text = (
        f"Regrow has stopped repairs.\n{reason}. Until then, Regrow restarts, reboots and "
        "replaces no machine there.\nAct now, because this may be an outage that Regrow cannot "
        "end. Find out what the unavailable machines have in common, such as the zone, the network "
        "or the API server."
    )
    about = AlertAttributes(AlertKind.REFUSED)
    subject = f"{cluster}: repair paused in {scopes[0]}, too many unavailable machines"
    return AlertMessage("repair-paused", subject, text, HOUR, about)


def no_ready_worker(cluster: str, wanted: int) -> AlertMessage:
    text = (
        f"The groups of {cluster} want {wanted} worker{'s' * (wanted > 1)}, but none is Ready. So "
        "the cluster's workloads do not run.\nTo see what each machine waits for: regrow status"
    )
    about = AlertAttributes(AlertKind.WARNING)
    return AlertMessage("no-ready-worker", f"{cluster} has no Ready worker", text, HOUR, about)


def restart_denied(error: str) -> AlertMessage:
    """Return the alert that a wrong configuration keeps Regrow from restarting services."""
    text = (
        f"Regrow cannot restart services: {sentence(error)}It reboots or replaces unhealthy "
        "machines instead. Correct the permission or the SSM agent that the error names."
    )
    about = AlertAttributes(AlertKind.FAILED)
    return AlertMessage("restart-denied", "Cannot restart services through SSM", text, DAY, about)


def rebooting(
    instance: InstanceId, group: str, reason: str, since: datetime, *, is_drained: bool
) -> AlertMessage:
    """Return the alert that Regrow reboots a machine, which is unhealthy since that time."""
    action = "reboots it without a drain, because its kubelet does not answer"
    if is_drained:
        action = "has drained its Node, reboots it now, and uncordons it when it is healthy"
    text = (
        f"{instance} is unhealthy: {reason}. Regrow {action}. If that does not help, you get "
        f"another alert. {_NOTHING_TO_DO}"
    )
    about = AlertAttributes(AlertKind.WARNING, instance, group)
    key = f"rebooting#{instance}#{since.isoformat()}"
    return AlertMessage(key, f"Rebooting {instance}", text, DAY, about)


def replacing(
    instance: InstanceId,
    group: str,
    reason: str,
    tried: Sequence[str],
    lost_data: str = "",
    *,
    is_retired: bool = False,
) -> AlertMessage:
    """Return the alert that Regrow replaces an unhealthy machine after the steps in `tried`."""
    tried_steps = ", ".join(tried) or "nothing"
    why = f"{instance} is unhealthy: {reason}. Tried before: {tried_steps}"
    text = (
        f"{f'AWS will stop {instance}: {reason}' if is_retired else why}. Regrow asks Auto Scaling "
        f"to terminate it and to launch a new one in {group}. {lost_data or _NOTHING_TO_DO}"
    )
    about = AlertAttributes(AlertKind.WARNING, instance, group)
    key = f"replacing#{instance}"
    subject = f"Replacing {instance}"
    return AlertMessage(key, subject, text, DAY, about)


def repair_exhausted(instance: InstanceId, reason: str) -> AlertMessage:
    """Return the alert for a machine that Regrow cannot repair.

    `reason` also says what the operator can do, because the machine's history shows it too.
    """
    about = AlertAttributes(AlertKind.FAILED, instance)
    subject = f"{instance} is unhealthy and needs manual repair"
    key = f"repair-exhausted#{instance}"
    text = f"{instance} is unhealthy: {reason}"
    return AlertMessage(key, subject, text, DAY, about)


def node_condition(condition: str, machines: Sequence[str], tag: str) -> AlertMessage:
    """Return the alert for Nodes with a condition that Regrow only reports.

    `tag` is the tag of a group in which the operator can list the condition to get it repaired.
    """
    name = excerpt(condition)
    text = (
        f"These Nodes report the condition {name}:\n{named(machines)}\n"
        "Regrow does not act on this condition. Check these Nodes. If Regrow should repair such "
        f"Nodes, give their group the tag regrow:condition:{name} with steps such as "
        f"'reboot=600 replace'. Where repair is on, you can add {name} to the tag {tag} instead."
    )
    nodes = "Nodes" if len(machines) > 1 else "Node"
    subject = f"{name} is reported by {len(machines)} {nodes}"
    return AlertMessage(f"node-condition#{condition}", subject, text, DAY)


def condition_kept(
    condition: str, machines: Sequence[str], group: str, kind: str, why: str
) -> AlertMessage:
    """Return the alert for Nodes whose condition has a rule that Regrow does not apply now."""
    text = (
        f"These Nodes report the condition {condition}:\n{named(machines)}\n"
        f"{printable(group)} has a rule for it, but Regrow repairs none of them, because "
        f"{sentence(why)}Find the cause. To replace a machine anyway, run: regrow replace MACHINE"
    )
    subject = f"Regrow does not repair {condition} in {printable(group)}"
    key = f"node-condition#{condition}#{kind}#{group}"
    return AlertMessage(key, subject, text, DAY, AlertAttributes(group=group))


def node_flapping(reports: Mapping[InstanceId, str], group: str) -> AlertMessage:
    """Return one alert for all machines that flap. `group` is empty unless they share one."""
    lines = named([f"{machine}: {report}" for machine, report in reports.items()])
    machine = next(iter(reports)) if len(reports) == 1 else ""
    advice = "Find out what these machines share, such as a zone, the network or a workload."
    if machine:
        advice = "Check the logs of its kubelet and its container runtime."
    text = f"{lines}\nPods may get no requests during each failure. {advice}"
    subject = f"{machine} is flapping" if machine else f"{len(reports)} machines are flapping"
    about = AlertAttributes(machine=machine, group=group)
    return AlertMessage(f"node-flapping#{machine or 'several'}", subject, text, DAY, about)


def volume_unreachable(
    instance: InstanceId, group: str, since: datetime | None, *, is_control_plane: bool
) -> AlertMessage:
    """Return the alert for a failing status check of a machine's volumes.

    `since` is None if the start of the failure is unknown. `group` is empty for a machine without a
    group. The alert never advises to terminate a control plane.
    """
    since_text = f" since {since:%F %T} UTC" if since else ""
    if is_control_plane:
        advice = KEEP_CONTROL_PLANE
    elif group:
        advice = f"To replace it, run: {_REPLACE} {instance}"
    else:
        advice = "It is in no group, so nothing would replace it."
    text = (
        f"EC2's status check of its volumes fails{since_text}. Regrow does not act on this check "
        f"alone.\n{advice}"
    )
    about = AlertAttributes(machine=instance, group=group)
    subject = f"{instance} cannot reach one of its volumes"
    key = f"volume-unreachable#{instance}"
    return AlertMessage(key, subject, text, DAY, about)


def probe_unanswered(instance: InstanceId, group: str) -> AlertMessage:
    """Return the alert for a silent machine whose healthy neighbours answer no probe either."""
    text = (
        f"The kubelet of {instance} is silent. Regrow cannot tell whether its host is dead, "
        f"because no healthy machine of {group} answers its probe either. So the pods stay until "
        "the machine is repaired, or Kubernetes evicts them after five minutes.\n"
        f"The security group of these machines probably lacks an inbound rule for TCP port "
        f"{KUBELET_PORT} from the security group of Regrow's functions. Add that rule. If you do "
        f"not want pods to move early, give the group the tag {MOVE_PODS_TAG}=no."
    )
    about = AlertAttributes(machine=instance, group=group)
    subject = f"Regrow cannot probe the machines of {group}"
    recurrence = Recurrence(while_unhealthy(instance), DAY)
    return AlertMessage(f"probe-unanswered#{group}", subject, text, DAY, about, recurrence)


def agents_silent(group: str, machines: Sequence[str]) -> AlertMessage:
    """Return the alert for machines whose agent has stopped reporting.

    Each text in `machines` becomes one line. `group` is empty for machines without a group.
    """
    text = (
        f"{named(machines)}\nOn these machines, Regrow's agent does not restart hanging services. "
        "Their Node conditions for disks, clocks and certificates are out of date. Start the agent "
        "again, or replace the worker.\n"
        "To see why it is silent, run there: journalctl -u regrow-watch"
    )
    about = AlertAttributes(group=group)
    machines_of = group or "machines without a group"
    subject = f"Regrow's agents of {machines_of} do not report"
    key = f"agents-silent#{group}"
    return AlertMessage(key, subject, text, DAY, about)


# Alerts about joins


def join_refused(instance: InstanceId, reason: str) -> AlertMessage:
    """Return the alert for a machine that gets no join token until the operator acts."""
    text = (
        f"Regrow gave {instance} no join token: {sentence(reason)}Regrow tries again until the "
        "join deadline. Then it abandons the launch. Correct the cause, because it may stop the "
        "next machine too."
    )
    about = AlertAttributes(AlertKind.REFUSED, instance)
    subject = f"{instance} is not allowed to join"
    key = f"join-refused#{instance}"
    return AlertMessage(key, subject, text, DAY, about, Recurrence(instance))


def profile_not_allowed(
    group: str, role: Role, instances: Sequence[Instance], profiles: AllowedProfiles
) -> AlertMessage:
    """Return the alert for machines of one group whose instance profiles are not recorded."""
    kind = role.value.replace("-", " ")
    shown = instances[:_MAX_LISTED]
    listed = ", ".join(f"{one.id} ({profile_name(one) or 'no profile'})" for one in shown)
    effect = (
        f"Regrow admits no such {kind}, and does not terminate it for that. If a launch template "
        "has the wrong profile, correct it and terminate the machines that wait."
    )
    if role not in profiles.enforced:
        effect = (
            f"Regrow still admits such {kind}s, so anyone who may tag a group can add one. The "
            "setting REGROW_ENFORCE_PROFILES makes Regrow refuse them."
        )
    text = (
        f"These machines have the tags of a {kind}, but not an instance profile that is allowed "
        f"for {kind}s: {listed}. {effect}\n{profiles.advice(shown, role)}"
    )
    subject = f"A {kind} {f'of {group}' if group else 'without a group'} has an unknown profile"
    key = f"profile-not-allowed#{role.value}#{group}"
    return AlertMessage(key, subject, text, DAY, AlertAttributes(group=group))


def approve_failed(error: str) -> AlertMessage:
    """Return the alert that the function `approve` fails, so that no machine can join."""
    text = (
        f"Regrow's Lambda function `approve` fails: {sentence(error)}No machine can join. "
        f"{_RETRIES} It extends the join deadlines by the lost time. Read that function's log in "
        "CloudWatch Logs."
    )
    about = AlertAttributes(AlertKind.FAILED)
    return AlertMessage(
        "approve-failed",
        "Cannot approve certificate requests",
        text,
        DAY,
        about,
        Recurrence(ANY_MACHINE),
    )


def launch_failed(
    instance: InstanceId, group: str, reason: str, boot_log: str, *, abandoned: bool
) -> AlertMessage:
    """Return the alert for a machine that did not join, with the end of its boot log.

    `abandoned` means that Regrow's launch hook holds the instance, so Regrow can abandon the
    launch. Otherwise the instance keeps running. `group` is empty for a machine without a group.
    """
    if abandoned:
        consequence = f"Regrow abandons the launch, and {group} starts another instance. "
    elif group:
        consequence = (
            f"No lifecycle hook of Regrow holds it, so it keeps running, and {group} does not "
            f"replace it.\nTo replace it, run: {_REPLACE} {instance}\n"
        )
    else:
        consequence = "The instance is in no group and keeps running. "
    text = (
        f"{instance} did not join: {sentence(reason)}{consequence}If it only needed more time, "
        f"raise REGROW_JOIN_DEADLINE_S. Its boot log may show the cause:\n\n{boot_log}"
    )
    about = AlertAttributes(AlertKind.FAILED, instance, group)
    subject = f"{instance} did not join the cluster"
    key = f"launch-failed#{instance}"
    return AlertMessage(key, subject, text, DAY, about)


def launches_suspended(
    group: str, reason: str, until: datetime, duration: timedelta
) -> AlertMessage:
    """Return the alert that Regrow has suspended the launches of a group.

    `duration` is the length of the suspension. Regrow does not repeat the alert within this time.
    """
    text = (
        f"{sentence(reason)}Regrow has suspended the group's process Launch until "
        f"{until:%F %T} UTC. No new machine starts until then. "
        "The alerts about these machines have their boot logs, "
        "which usually show the cause.\n"
        "To resume earlier, run: aws autoscaling resume-processes --scaling-processes Launch "
        f"{command_line('--auto-scaling-group-name', group)}"
    )
    about = AlertAttributes(AlertKind.FAILED, group=group)
    subject = f"Launches of {group} suspended"
    key = f"launches-suspended#{group}"
    return AlertMessage(key, subject, text, duration, about)


def launches_shifted(group: str, zone: str, reason: str, until: datetime) -> AlertMessage:
    text = (
        f"{sentence(reason)}All of them were in {zone}, so Regrow has shifted the group away from "
        f"that zone until {until:%F %T} UTC. If a launch fails elsewhere too, Regrow suspends the "
        "launches. The alerts about these machines have their boot logs, which usually show the "
        "cause."
    )
    about = AlertAttributes(AlertKind.FAILED, group=group)
    subject = f"Launches of {group} avoid {zone}"
    return AlertMessage(f"launches-shifted#{group}", subject, text, HOUR, about)


# Alerts about control planes and etcd


def etcd_quorum_lost(cluster: str, facts: str) -> AlertMessage:
    """Return the critical alert that etcd takes no writes. `facts` are full sentences."""
    text = f"{facts}\nTo get the quorum back: regrow restore\nIf that refuses: regrow runbook etcd"
    subject = f"etcd of {cluster} has lost its quorum"
    return AlertMessage("etcd-quorum-lost", subject, text, HOUR, CRITICAL)


def etcd_unhealthy(
    cluster: str, members: str, key: str, tolerance: str, *, urgent: bool, full: bool
) -> AlertMessage:
    """Return the alert for members of etcd that need help.

    - `members`: the problem of each member, as one text.
    - `key`: identifies the members and their alarms, so that a new problem causes a new alert.
    - `tolerance`: says how many members may still fail.
    - `urgent`: the alert is critical, and may be repeated after an hour instead of a day.
    - `full`: etcd accepts no writes.
    """
    no_writes = " Kubernetes cannot save any change." if full else ""
    text = (
        f"{members}. {tolerance}.{no_writes} No control plane can join "
        "until this is corrected.\nWhat you can do: regrow runbook etcd"
    )
    subject = f"etcd of {cluster} has unhealthy members"
    alert_key = f"etcd-unhealthy#{key}"
    if urgent:
        return AlertMessage(alert_key, subject, text, HOUR, CRITICAL)
    return AlertMessage(alert_key, subject, text, DAY, WARNING)


def etcd_member_missing(instances: Sequence[InstanceId]) -> AlertMessage:
    """Return the alert for one or more control planes in service that have no etcd member."""
    listed = ", ".join(instances)
    text = (
        f"{listed}: in service, but not a member of etcd. It still counts for its group, so no "
        "replacement is launched, and no other control plane may join. Regrow does not terminate "
        "it.\n"
        f"To replace {instances[0]}, run: {_REPLACE} {instances[0]}"
    )
    subject = f"Control plane {instances[0]} has no etcd member"
    return AlertMessage(f"etcd-member-missing#{listed}", subject, text, DAY)


def api_server_unreachable(
    instances: Sequence[InstanceId], target_groups: Sequence[str]
) -> AlertMessage:
    """Return the alert for one or more control planes that fail the API's health check."""
    listed = ", ".join(instances)
    text = (
        f"{listed}: the Node is Ready, but the API's load balancer sends it no requests while "
        "another control plane is healthy. Regrow does not repair this. Check security groups and "
        "routes for port 6443."
    )
    for arn in target_groups:
        command = command_line("aws", "elbv2", "describe-target-health", "--target-group-arn", arn)
        text += f"\nTo see the load balancer's reason, run: {command}"
    subject = f"API server of {instances[0]} fails its health check"
    return AlertMessage(f"api-server-unreachable#{listed}", subject, text, DAY)


def etcd_status_unknown(cluster: str, reason: str, *, unread: bool) -> AlertMessage:
    """Return the alert that Regrow knows too little about etcd to change it.

    `unread` means that etcd's status could not be read. Otherwise Regrow has the status, but cannot
    match the members to instances.
    """
    if unread:
        subject = f"Cannot read the etcd status of {cluster}"
    else:
        subject = f"Cannot match etcd members of {cluster} to instances"
    text = (
        f"The state of etcd is unknown: {sentence(reason)}Until it is known, Regrow does not "
        f"change etcd and replaces no control plane. {_RETRIES}\n"
        "What you can do: regrow runbook etcd"
    )
    return AlertMessage("etcd-status-unknown", subject, text, HOUR)


def etcd_change_blocked(change: str, reason: str) -> AlertMessage:
    """Return the alert that a change of etcd's members has to wait. `change` names the change."""
    text = (
        f"A change of etcd's members has to wait: {sentence(reason)}Regrow has changed nothing, "
        "and tries again by itself.\nTo see which members are healthy, run: regrow etcd\n"
        "If this alert comes again in an hour: regrow runbook etcd"
    )
    subject = f"etcd membership change blocked: {change}"[:99]
    about = AlertAttributes(AlertKind.REFUSED)
    key = f"etcd-change-blocked#{change}"
    return AlertMessage(key, subject, text, HOUR, about, Recurrence(ANY_CONTROL_PLANE))


def snapshot_failed(error: str, reason: str, bucket: str) -> AlertMessage:
    """Return the alert for a failed snapshot. `reason` says why it is needed."""
    text = (
        f"Regrow needs a snapshot of etcd, because {reason}. The snapshot has failed: "
        f"{sentence(error)}{_RETRIES} It removes etcd members even without a snapshot. Check the "
        "free disk space and the SSM agent of the control planes, and their access to the "
        f"bucket {bucket}.\nWhat you can do: regrow runbook etcd"
    )
    about = AlertAttributes(AlertKind.FAILED)
    # The sweep asks for a snapshot that is due every ten minutes.
    recurrence = Recurrence(ANY_CONTROL_PLANE, timedelta(minutes=15))
    return AlertMessage("snapshot-failed", "etcd snapshot failed", text, HOUR, about, recurrence)


# Alerts about what the sweep cannot read or understand


def sweep_stopped(cluster: str, reason: str, unread: FailureKind | None) -> AlertMessage:
    """Return the alert for a sweep that must not act.

    `unread` says why a service did not answer. Without it, EC2 knows none of the machines.
    """
    key = "sweep-stopped"
    if unread is FailureKind.KEY_UNUSABLE:
        # An alert about a lost quorum holds the usual one back, but must not hide this cause.
        key += "#key"
        consequence = (
            "Without that key, Regrow cannot log in to Kubernetes. It drains, repairs and renews "
            "no machine, and no new machine can join. It extends lifecycle hooks, and goes on by "
            "itself when the key works again. A Slack webhook gets no alerts.\n"
            "Find out who has changed the key, and enable it: regrow runbook credentials"
        )
    elif unread:
        consequence = (
            "Regrow starts no new clean-up and no repair. It goes on with open cases, and extends "
            "lifecycle hooks. It tries again every minute. Restore the service that the error "
            "names, or Regrow's access to it."
        )
        if unread.is_refusal_of_kubernetes or unread is FailureKind.NO_CREDENTIALS:
            consequence += "\nIf Kubernetes refuses the functions: regrow runbook credentials"
    else:
        consequence = (
            "Regrow does nothing until EC2 knows one of them. Check the region and the account of "
            f"Regrow's functions. Check that the instances have the tag regrow:cluster={cluster}."
        )
    subject = f"Regrow cannot check {cluster}"
    text = f"Regrow cannot check the cluster: {sentence(reason)}{consequence}"
    return AlertMessage(key, subject, text, HOUR, CRITICAL)


def sweep_slow(cluster: str, took: timedelta, timeout: timedelta) -> AlertMessage:
    text = (
        f"For some minutes, the sweep has needed half of its time or more. The last one took "
        f"{took.seconds} s of {timeout.seconds} s. Regrow still heals, but a sweep that runs out "
        "of time no longer finds lost events. Check whether the API server or AWS answers slowly, "
        f"and whether the cluster has more than {MOST_MACHINES:,} machines."
    )
    subject = f"Regrow needs long to check {cluster}"
    return AlertMessage("sweep-slow", subject, text, DAY, WARNING, Recurrence(THE_CLUSTER))


def maintenance_events_unreadable(cluster: str, error: str) -> AlertMessage:
    """Return the alert that Regrow cannot read which maintenance EC2 has scheduled."""
    text = (
        f"Regrow cannot read EC2's scheduled events: {sentence(error)}Until this works again, it "
        "drains no machine ahead of maintenance. It tries again every minute. Check the "
        "permission ec2:DescribeInstanceStatus."
    )
    subject = f"Cannot read scheduled events of {cluster} from EC2"
    return AlertMessage("maintenance-events-unreadable", subject, text, HOUR)


def tags_lost(
    cluster: str,
    group: str,
    machines: Sequence[str],
    tags: Mapping[str, str],
    *,
    set_by_install: bool,
    if_on_purpose: str,
) -> AlertMessage:
    """Return the alert for a group without the cluster's tag. `tags` are those it should have.

    `set_by_install` means that `regrow install` has tagged the group, and not `regrow create`.
    """
    in_code = " If Terraform or CloudFormation manages the group, add Regrow's tags there."
    if owner_of(tags) is Owner.KOPS:
        in_code = ""
        commands = (
            f"{cloud_labels(tags)}\nIf the running instances lack the tags, roll the group "
            "afterwards, or run: regrow install"
        )
    elif set_by_install:
        commands = (
            "To set them again, run: regrow install\n"
            f"If Regrow healed the group, then run: {command_line('regrow', 'heal', group)}\n"
            f"If it decided who joins, then run: {command_line('regrow', 'secure-joins', group)}"
        )
    else:
        lost = {name: tags[name] for name in (CLUSTER_TAG, ROLE_TAG, MODE_TAG) if name in tags}
        commands = f"To set them again, run: {set_group_tags(group, lost)}"
        if tags.get(ROLE_TAG) == Role.CONTROL_PLANE.value:
            commands += (
                f"\nIf the group has also lost the tag {API_TARGET_GROUP_TAG}, set it to the "
                f"output ApiTargetGroupArn of the stack regrow-{cluster}-cluster."
            )
    listed = ", ".join(machines[:_MAX_LISTED])
    text = (
        f"The Auto Scaling group {group} has lost the tag regrow:cluster={cluster}, so Regrow "
        f"leaves its machines alone: {listed}. If you removed the tag "
        f"on purpose, {if_on_purpose}.{in_code}\n{commands}"
    )
    about = AlertAttributes(group=group)
    subject = f"Regrow no longer manages {group}"
    key = f"tags-lost#{group}"
    return AlertMessage(key, subject, text, DAY, about)


def group_setup(
    group: str,
    part: str,
    problems: Sequence[str],
    commands: Sequence[str],
    recurrence: Recurrence | None = None,
    *,
    for_owner: str = "",
) -> AlertMessage:
    """Return the alert for a group whose `part`, such as its tags, is not as Regrow set it up.

    `for_owner` replaces the commands, because the tool that owns the group would undo them.
    """
    advice = [
        f"If code such as Terraform makes the group, correct its {part} there, too.",
        *(f"To restore this, run: {command}" for command in dict.fromkeys(commands)),
    ]
    lines = [*problems, *([for_owner] if for_owner else advice)]
    subject = f"The {part} of {group} are not as Regrow needs them"
    about = AlertAttributes(group=group)
    key = f"group-setup#{group}#{part}"
    return AlertMessage(key, subject, "\n".join(lines), DAY, about, recurrence)


def node_leases_unreadable(cluster: str, error: str) -> AlertMessage:
    """Return the alert that Regrow cannot read the Leases of the kubelets."""
    text = (
        f"Regrow cannot read the Leases of the Nodes: {sentence(error)}Until this works again, it "
        "finds no Node whose kubelet is silent, and repairs none.\n"
        "Check Regrow's credentials and permissions in Kubernetes: regrow runbook credentials"
    )
    subject = f"Cannot read Node leases of {cluster}"
    return AlertMessage("node-leases-unreadable", subject, text, HOUR)


def leases_unchecked(cluster: str, error: str) -> AlertMessage:
    """Return the alert that AWS refuses a call that the check of the Leases needs."""
    text = (
        f"Regrow cannot check the Leases every 10 seconds: {sentence(error)}Until this works "
        "again, it moves no pods off a silent host. Everything else goes on.\n"
        "Give the function's role this permission. To restore its permissions: "
        "regrow runbook upgrade"
    )
    subject = f"Cannot watch for silent hosts of {cluster}"
    return AlertMessage("leases-unchecked", subject, text, DAY, recurrence=Recurrence(THE_CLUSTER))


def invalid_pause(paused: str, source: str, error: str, *, holds: bool) -> AlertMessage:
    """Return the alert for a pause tag or annotation with an invalid value.

    `paused` is the group or the machine, and `source` names the tag or the annotation. `holds`
    means that the invalid value still pauses. A tag does, but an annotation does not.
    """
    if holds:
        consequence = f"Regrow leaves {paused} alone until you correct it."
    else:
        consequence = "Regrow ignores it."
    text = (
        f"The {source} of {paused} is not valid: {sentence(error)}{consequence} Use a UTC time "
        "within 7 days and a reason, for example:\n2026-11-28T18:00:00Z disk check"
    )
    key = f"invalid-pause#{paused}#{source}"
    subject = f"Invalid pause setting on {paused}"
    return AlertMessage(key, subject, text, DAY)
