"""The steps of `regrow upgrade`. Nothing is stored: each run reads how far the upgrade is."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from functions.admin.answers.overview import OverviewReport, PauseReport
from functions.admin.cluster_health import health_of
from functions.domain.machine.pause_settings import UPGRADE_PAUSE_REASON
from infra.node.patch_etcd import PATCHED
from regrow.aws.shell import ScriptError
from regrow.aws.waiting import GaveUpError, wait_for
from regrow.basics.advice import follow_up
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.basics.version import is_older, own_version
from regrow.cluster.images.versions import Version
from regrow.installation import Installation
from regrow.operations.following import read_patiently
from regrow.operations.renewal import RenewalRefusedError, follow_renewals, renewal_request
from regrow.texts import renewal_text, status_text
from regrow.texts.json_output import Upgraded
from regrow.upgrade.control_planes import ControlPlanes
from regrow.upgrade.launch_templates import LaunchTemplates
from regrow.upgrade.versions import (
    ControlPlane,
    has_begun,
    refusal,
    remaining,
    with_old_etcd,
)

PAUSE_MINUTES = 60
"""The pause begins anew before each control plane, and outlasts the longest job there."""


@dataclass(frozen=True)
class Upgrade:
    installation: Installation
    control_planes: ControlPlanes
    templates: LaunchTemplates
    say: Say
    api_within_s: float = 300.0

    def plan(self) -> str:
        """Change nothing. Raise DeploymentError if the upgrade must not run."""
        deployed = self.installation.version or ""
        if is_older(own_version(), than=deployed):
            raise DeploymentError(
                f"the cluster has Regrow {deployed}, which is newer than this command. Update it"
            )
        target, images, changes = self.templates.plan()
        # Functions that cannot renew must show up before anything changes.
        read_patiently(self.installation, renewal_request(stop=True) | {"dry_run": True})
        found = self._checked(target, self.control_planes.read())
        steps = [f"{image[0].upper()}{image[1:]}." for image in images]
        steps += _steps_in_place(target, found)
        listed = "".join(f"\n     {change}" for change in changes)
        steps += [
            f"Update the stacks with the launch templates{':' if listed else '.'}{listed}",
            "Replace each outdated machine, the control planes first.",
        ]
        oldest = min(one.api for one in found)
        lines = [f"{number}. {step}" for number, step in enumerate(steps, 1)]
        title = f"Cluster {self.installation.cluster}: Kubernetes {oldest} -> {target}"
        return "\n".join([title, *lines])

    def carry_out(self) -> Upgraded:
        target = self.templates.get_images()
        # Building an image takes minutes, and decides the patch version.
        found = self._checked(target, self._read_patiently())
        if not has_begun(target, found):
            self.say("taking a snapshot of etcd")
            self.say(f"the snapshot is {self.control_planes.take_snapshot(found[0].id)}")
        while old := with_old_etcd(target, found):
            found = self._patch_etcd(old[0], target, found)
        while left := remaining(target, found):
            found = self._upgrade(left[0], target, found)
        self.control_planes.delete_approval_binding(found[0].id)
        try:
            self.say(
                f"the new version's snapshot is {self.control_planes.take_snapshot(found[0].id)}"
            )
        except DeploymentError as error:
            self.say(f"the new version has no snapshot yet, so Regrow takes one later: {error}")
        self.say(f"all control planes run {target}; updating the launch templates")
        self.templates.update()
        self._resume()
        self.say("replacing the outdated machines; Regrow goes on without this command")
        started = self.installation.act(renewal_request())
        unfinished = renewal_text.skipped(started)
        try:
            follow_renewals(self.installation, started)
        except RenewalRefusedError as error:
            state = f"the control planes run {target}, but some machines keep their old image."
            unfinished = [state, error.message, *unfinished]
        if unfinished:
            raise DeploymentError("\n".join(unfinished))
        kubelets = self.control_planes.kubelets()
        return {"cluster": self.installation.cluster, "kubernetes": str(target), "nodes": kubelets}

    def _checked(self, target: Version, found: list[ControlPlane]) -> list[ControlPlane]:
        """A cluster in the middle of an upgrade is not healthy, and only the upgrade helps it."""
        if reason := refusal(target, found):
            raise DeploymentError(reason)
        overview = self._overview()
        if overview["restore"]:
            restore = follow_up("regrow", "restore")
            raise DeploymentError(f"a restore of etcd is open. It must end first: {restore}")
        if has_begun(target, found):
            return found
        if not health_of(overview).is_settled:
            raise DeploymentError(
                f"an upgrade needs a complete cluster: {status_text.summary(overview)}. To wait "
                f"for that: {follow_up('regrow', 'status', '--wait')}"
            )
        _refuse_pauses([pause for pause in overview["pauses"] or () if not self._is_own(pause)])
        return found

    def _patch_etcd(
        self, machine: ControlPlane, target: Version, found: Sequence[ControlPlane]
    ) -> list[ControlPlane]:
        with self._restarting(machine, target, found):
            self.say(f"taking etcd on {machine.id} to {PATCHED}")
            self.control_planes.patch_etcd(machine.id)
        found = self._read_patiently()
        if any(one.id == machine.id for one in with_old_etcd(target, found)):
            raise DeploymentError(f"{machine.id} reports success, but does not run etcd {PATCHED}")
        return found

    def _upgrade(
        self, machine: ControlPlane, target: Version, found: Sequence[ControlPlane]
    ) -> list[ControlPlane]:
        """Upgrade one control plane, and return what all of them say afterwards."""
        with self._restarting(machine, target, found):
            self.say(f"upgrading {machine.id} from {machine.api} to {target}")
            self.control_planes.upgrade(machine.id, target)
        found = self._read_patiently()
        if any(one.id == machine.id for one in remaining(target, found)):
            raise DeploymentError(f"{machine.id} reports success, but does not run {target}")
        return found

    def _read_patiently(self) -> list[ControlPlane]:
        """Give silent API servers time to start, unless kubeadm must finish its work first."""

        def if_settled() -> list[ControlPlane] | None:
            found = self.control_planes.read()
            return found if any(one.unfinished for one in found) or not _silent(found) else None

        try:
            return wait_for("each API server", if_settled, self.say, self.api_within_s)
        except GaveUpError as error:
            found = self.control_planes.read()
            self.say(f"{error}. Silent: {', '.join(_silent(found)) or 'none'}")
            return found

    @contextmanager
    def _restarting(
        self, machine: ControlPlane, target: Version, found: Sequence[ControlPlane]
    ) -> Iterator[None]:
        """Pause Regrow. If the block's job fails before kubeadm has begun, end the pause."""
        silent = [name for name in _silent(found) if name != machine.id]
        if silent and not machine.unfinished:
            if not has_begun(target, found):
                self._resume()
            raise DeploymentError(
                f"the API server of {', '.join(silent)} does not answer, so that of {machine.id} "
                "must not restart"
            )
        self._pause()
        try:
            yield
        except ScriptError as error:
            if has_begun(target, self.control_planes.read()):
                raise
            self._resume()
            raise DeploymentError(f"{error}\nkubeadm has changed nothing yet.") from error

    def _pause(self) -> None:
        # The table has one pause for the cluster, so this one would replace the operator's.
        _refuse_pauses([pause for pause in self._cluster_pauses() if not self._is_own(pause)])
        self.installation.act(
            {"do": "pause", "minutes": PAUSE_MINUTES, "reason": UPGRADE_PAUSE_REASON}
        )
        self.say(f"Regrow is paused, for {PAUSE_MINUTES} minutes at most")

    def _resume(self) -> None:
        # A pause that has run out is not listed, but causes an alert until it is deleted.
        if all(map(self._is_own, self._cluster_pauses())):
            self.installation.act({"do": "resume"})
            self.say("Regrow is not paused")

    def _cluster_pauses(self) -> list[PauseReport]:
        return [pause for pause in self._overview()["pauses"] or () if self._is_of_cluster(pause)]

    def _is_of_cluster(self, pause: PauseReport) -> bool:
        return (pause["of"], pause["source"]) == (self.installation.cluster, "table")

    def _is_own(self, pause: PauseReport) -> bool:
        return self._is_of_cluster(pause) and pause["reason"] == UPGRADE_PAUSE_REASON

    def _overview(self) -> OverviewReport:
        overview: OverviewReport = read_patiently(self.installation, {"do": "explain"})
        if overview["pauses"] is None:
            raise DeploymentError("Regrow cannot read its table, so its pauses are not known")
        return overview


def _silent(found: Sequence[ControlPlane]) -> list[str]:
    return [one.id for one in found if one.configured is None]


def _steps_in_place(target: Version, found: Sequence[ControlPlane]) -> Iterator[str]:
    left = ", ".join(one.id for one in remaining(target, found))
    how = "Regrow is paused, and one control plane at a time restarts."
    if len(found) == 1:
        how = "Regrow is paused, and the API is away for a while. Pods keep running."
    if not has_begun(target, found):
        yield "Take a snapshot of etcd."
    if old := ", ".join(one.id for one in with_old_etcd(target, found)):
        yield f"Take etcd to {PATCHED} on {old}, because etcd 3.7 needs a newer 3.6 first."
    if left:
        yield f"Run kubeadm upgrade on {left}. This cannot be undone.\n   {how}"
    elif not target.is_exact:
        yield f"If the image has a newer patch: take a snapshot, and run kubeadm upgrade.\n   {how}"


def _refuse_pauses(pauses: Sequence[PauseReport]) -> None:
    if pauses:
        listed = ", ".join(f"{pause['of']} ({pause['reason']})" for pause in pauses)
        raise DeploymentError(
            f"an operator has paused {listed}. That must end first, by `regrow resume` or by "
            "removing its tag"
        )
