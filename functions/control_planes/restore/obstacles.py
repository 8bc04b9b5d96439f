"""List all that would stop or delay a restore, while the cluster still runs. Pure.

The sweep, `regrow status`, `regrow etcd` and each dry run use this list. A fact that could not be
read is no obstacle.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from functions.control_planes.restore.restore_decision import can_open, silence, snapshot_blocker
from functions.domain.disruption.outdated import Launches, Outdated, why_outdated
from functions.domain.etcd.members import StoredSnapshot, Versions
from functions.domain.etcd.rehearsal import Rehearsals
from functions.domain.etcd.restore import Evidence, MachineState, RemedyKind
from functions.domain.etcd.snapshots import PassedOver, blames_snapshot
from functions.domain.machine.facts import Absent, Unknown
from functions.domain.machine.restrictions import NEEDED_TO_REPLACE, resume_command
from functions.domain.objects.printable import command_line, printable
from functions.domain.objects.resources import LAUNCH_PROCESS, VERSION_TAG, Group
from functions.errors import FailureKind
from functions.settings import Settings

_SNAPSHOT, _SURVIVOR = (RemedyKind.SNAPSHOT,), (RemedyKind.SURVIVOR,)
_BOTH = (*_SURVIVOR, *_SNAPSHOT)


@dataclass(frozen=True)
class RestoreObstacle:
    """`remedy` completes the sentence "To correct this, …".

    Only an obstacle with an `alert` causes one. The others are the operator's choice, or have
    alerts of their own.
    """

    reason: str
    remedy: str = ""
    alert: str = ""
    against: tuple[RemedyKind, ...] = _SNAPSHOT


@dataclass(frozen=True)
class Readiness:
    """What a restore would need. A fact is None if no restore needs it.

    - `groups`: the groups of control planes.
    - `snapshot`: the one that a restore would take. `is_stored` says whether the bucket has it.
    - `voters`: how many a protected etcd has, because its machines may be in no group.
    - `authorities`: the fingerprints of the saved ones.
    - `key_state`: the KeyState of their KMS key, or `Deleted`.
    - `launches`: what each group would launch, and `images` the tags of these AMIs.
    - `evidence`: the answers of the machines, which only a dry run asks for.
    """

    groups: tuple[Group, ...]
    snapshot: StoredSnapshot | None
    rehearsals: Rehearsals
    passed_over: tuple[PassedOver, ...] = ()
    is_initialised: bool = True
    voters: int = 0
    is_stored: bool | Unknown | None = None
    authorities: frozenset[str] | Unknown | None = None
    key_state: str | Unknown | None = None
    launches: Mapping[str, Launches | Unknown] = field(default_factory=dict)
    images: Mapping[str, Mapping[str, str] | Absent | Unknown] = field(default_factory=dict)
    evidence: Evidence | None = None

    @property
    def unread(self) -> list[str]:
        of_backups = (self.is_stored, self.authorities, self.key_state)
        facts = (*of_backups, *self.launches.values(), *self.images.values())
        unknown = (fact for fact in facts if isinstance(fact, Unknown))
        return [one.reason for one in unknown if one.kind is not FailureKind.NO_TEMPLATE]


def obstacles(ready: Readiness, settings: Settings) -> list[RestoreObstacle]:
    if not ready.is_initialised:
        return [RestoreObstacle("`regrow create` has not initialised this cluster", against=_BOTH)]
    return [
        *_of_cluster(ready, settings),
        *of_backups(ready, settings),
        *_of_launches(ready),
        *_of_rehearsal(ready),
        *(_of_machines(ready.evidence, ready.snapshot) if ready.evidence else ()),
    ]


def why_unrestorable(ready: Readiness, settings: Settings) -> RestoreObstacle | None:
    """Return why Regrow's snapshots would not bring a lost cluster back.

    It is None before the first snapshot, and for what the operator has chosen: not to save the
    CAs, or that Regrow only observes the control planes.
    """
    if ready.snapshot is None or not settings.policy.asks_control_planes(ready.groups):
        return None
    if settings.wants_authorities and (blocker := snapshot_blocker(ready.snapshot)):
        return RestoreObstacle(blocker, _to_save_authorities(settings))
    return next((one for one in of_backups(ready, settings) if one.alert), None)


def _to_save_authorities(settings: Settings) -> str:
    if settings.authorities_key:
        return ""
    if settings.policy.is_protected:
        return "run: regrow protect --back-up-authorities"
    if settings.wants_authorities:
        return "run `regrow create FILE` or `regrow deploy` again"
    return "remove back_up_authorities = false from the cluster file"


def untried_launches(ready: Readiness) -> Iterator[str]:
    """Name each group that would launch something that no running control plane has joined with.

    This is no obstacle, because the launch may work. It can be tried only while etcd has a quorum.
    """
    evidence = ready.evidence
    if evidence is None or not evidence.has_quorum:
        return
    for group in ready.groups:
        launches = ready.launches.get(group.name)
        changes = [
            why_outdated(one.member, one.instance, launches, None, evidence.at)
            for one in evidence.machines
            if launches and one.member and one.instance and group.member(one.id)
            if (one.state.joined if isinstance(one.state, MachineState) else one.member.in_service)
        ]
        outdated = [one for one in changes if isinstance(one, Outdated)]
        if outdated and outdated == changes:
            yield (
                "whether new control planes can start, because none has joined with what "
                f"{group.name} launches now (for one of them, {outdated[0].reason}). Before you "
                f"terminate them all, run: {command_line('regrow', 'renew', group.name)}"
            )


def _of_cluster(ready: Readiness, settings: Settings) -> Iterator[RestoreObstacle]:
    in_groups = sum(group.desired_machines for group in ready.groups)
    desired = ready.evidence.desired if ready.evidence else max(in_groups, ready.voters)
    if settings.policy.is_protected:
        yield RestoreObstacle("only by hand, if no control plane is left")
    else:
        if not all(map(settings.policy.mode.acts_on, ready.groups)):
            remedy = "let Regrow heal their group"
            yield RestoreObstacle("Regrow only observes the control planes", remedy, against=_BOTH)
        if blocker := snapshot_blocker(ready.snapshot):
            yield RestoreObstacle(blocker, _to_save_authorities(settings))
    if desired == 1:
        yield RestoreObstacle("a single control plane leaves no survivor", against=_SURVIVOR)


def of_backups(ready: Readiness, settings: Settings) -> Iterator[RestoreObstacle]:
    """These also stop a rehearsal."""
    snapshot, key, state = ready.snapshot, settings.authorities_key, ready.key_state
    if snapshot and ready.is_stored is False:
        reason = f"the bucket {settings.snapshot_bucket} lacks the snapshot {snapshot.key}"
        command = "regrow protect" if settings.policy.is_protected else "regrow create FILE"
        remedy = f"find out what deletes snapshots. If the bucket is gone, run: {command}"
        yield RestoreObstacle(reason, remedy, "snapshot")
    for one in ready.passed_over:
        if snapshot and one.has_failed and one.covers(snapshot):
            yield RestoreObstacle(one.reason, "choose another one: regrow snapshots")
    if isinstance(state, str) and state != "Enabled":
        reason = f"the KMS key {key} of the saved CAs is in the state {printable(state)}"
        remedy = "follow 'The saved authorities cannot be opened': regrow runbook etcd"
        yield RestoreObstacle(reason, remedy, "key")
    needed = set(snapshot.authorities if snapshot and snapshot.authorities_saved else ())
    if isinstance(ready.authorities, frozenset) and (gone := needed - ready.authorities):
        parameter = f"/regrow/{settings.cluster}/authorities/{min(gone)}"
        reason = f"the parameter {parameter} of a saved CA is gone"
        remedy = "find out what deletes it. Regrow saves it again with the next regular snapshot"
        yield RestoreObstacle(reason, remedy, "authorities")


def _of_launches(ready: Readiness) -> Iterator[RestoreObstacle]:
    """Regrow ends its own suspension of launches when the quorum is lost."""
    versions = ready.snapshot.versions if ready.snapshot else None
    for group in ready.groups:
        if (launches := ready.launches.get(group.name)) is None:
            continue
        own = {LAUNCH_PROCESS} if group.launch_suspended_until else set()
        needed = {*NEEDED_TO_REPLACE, "HealthCheck"} - own
        if suspended := sorted(needed & group.suspended_processes):
            reason = (
                f"{', '.join(suspended)} of {group.name} is suspended, so no machine would come"
            )
            yield RestoreObstacle(reason, f"run: {resume_command(group, *suspended)}", "suspended")
        if isinstance(launches, Unknown):
            if launches.kind is FailureKind.NO_TEMPLATE:
                reason = f"the launch template of {group.name} is gone"
                yield RestoreObstacle(reason, "give the group a new launch template", "template")
            continue
        for image in launches.images:
            yield from _of_image(
                f"the image {image} of {group.name}", ready.images[image], versions
            )


def _of_image(
    image: str, tags: Mapping[str, str] | Absent | Unknown, needed: Versions | None
) -> Iterator[RestoreObstacle]:
    if isinstance(tags, Absent):
        reason = f"{image} is gone, so no machine could launch"
        yield RestoreObstacle(reason, "run: regrow create FILE --new-image", "image")
    elif needed and not isinstance(tags, Unknown):
        its = printable(tags.get(VERSION_TAG, needed.kubernetes)).removeprefix("v")
        if not needed.has_minors_of(Versions(its, needed.etcd)):
            reason = f"{image} has Kubernetes {its}, and the snapshot needs {needed.kubernetes}"
            yield RestoreObstacle(reason, "give the group an image of that version", "image")


def _of_rehearsal(ready: Readiness) -> Iterator[RestoreObstacle]:
    """If one snapshot was to blame, a restore takes another. Two speak against all later ones."""
    stored, snapshot = ready.rehearsals, ready.snapshot
    if not stored.failures or stored.verdict is None:
        return
    error = stored.verdict.report.error
    is_older = snapshot and stored.proven_at and snapshot.at <= stored.proven_at
    if not blames_snapshot(error) or (stored.failures > 1 and not is_older):
        remedy = "remove that cause, and run: regrow restore --rehearse"
        yield RestoreObstacle(f"the last rehearsal has failed: {error}", remedy)


def _of_machines(evidence: Evidence, snapshot: StoredSnapshot | None) -> Iterator[RestoreObstacle]:
    """The present machines stand for those that their group would launch."""
    members = [machine for machine in evidence.machines if not machine.is_replacement]
    for machine in members:
        if isinstance(machine.state, Unknown):
            reason = f"{machine.id} would block it, because {silence(machine)}"
            yield RestoreObstacle(reason, against=_SURVIVOR)
    answering = [one for one in members if one.is_survivor and not one.joins_by_itself]
    if snapshot and answering and not any(can_open(machine, snapshot) for machine in answering):
        image = ", and an image that reads it compressed" if snapshot.is_compressed else ""
        reason = (
            f"the snapshot needs {snapshot.versions}{image}, which no control plane has any more"
        )
        yield RestoreObstacle(reason)
