"""What the drills with plain kubeadm's control planes share.

Their scenes build on each other. So a drill ends at the first wait that fails, and shows the state
of the cluster.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from lab import plain, plain_group
from lab.drills.existing_clusters.install import ExistingDrill, leftovers_of
from lab.drills.helpers.api_writer import writing
from lab.drills.helpers.denials import AwsLog, judge_denials
from lab.drills.helpers.etcd_witness import EtcdWitness, judge_course
from lab.drills.helpers.stolen_token import run_in
from lab.paths import WorldError
from regrow.checks.alerts import Subscriber
from regrow.checks.etcd import EtcdState
from regrow.checks.findings import Finding, judge_none
from regrow.checks.outage_findings import judge_kept
from regrow.checks.writer import Writer

SIZE = 3
three_control_planes = partial(plain.up, workers=1, control_planes=SIZE)
one_control_plane = partial(plain.up, workers=1, in_group=True)

_WITHIN_S = 180.0
_ALERT_SHOWN_S = 180.0
"""`regrow status` shows a stored alert for this long after its cause has ended."""
_FIND_FILES = (
    *("find", "/opt", "/etc", "/run", "/var/lib", "/usr/local", "-maxdepth", "2"),
    "-ignore_readdir_race",
    *("(", "-ipath", "*regrow*", "-o", "-name", "before-restore*", "-o", "-name", "frozen", ")"),
)
# Other processes may end while grep reads.
_FIND_SERVICES = "grep -lsxE 'etcd|kube-apiserver|kubelet|containerd' /proc/[0-9]*/comm || true"
_BACKUPS = ("-snapshots", "/authorities/")


@dataclass
class OwnCluster:
    """`own_files` are those that `_FIND_FILES` finds on a machine that Regrow has not touched."""

    drill: ExistingDrill
    etcd: EtcdWitness
    own_files: frozenset[str]

    def machines(self) -> list[str]:
        """Return the instances of the control planes' group, in any lifecycle state."""
        return sorted(self.drill.cluster.members(plain_group.GROUP)[0])

    def state(self) -> EtcdState:
        return self.etcd.states[-1]

    def member_of(self, machine: str) -> str:
        """Return the id of the machine's etcd member. The machine must run."""
        address = self.drill.instance(machine)["PrivateIpAddress"]
        return next(member.id for member in self.state().members if member.address == address)

    def leader(self) -> str:
        return next(one for one in self.machines() if self.member_of(one) == self.state().leader_id)

    def follower(self) -> str:
        leader = self.leader()
        return next(machine for machine in self.machines() if machine != leader)

    def ask(self, *command: str) -> Any:
        """Return the JSON that a command of `regrow` prints, whatever its exit code is."""
        output = self.drill.regrow(*command, "-o", "json", may_fail=True)
        try:
            return json.JSONDecoder().raw_decode(output)[0]
        except ValueError as error:
            raise WorldError(f"`regrow {command[0]}` has no answer: {output}") from error

    def heal(self, size: int = SIZE) -> None:
        for command in (["install"], ["protect"], ["heal", plain_group.GROUP]):
            self.drill.regrow(*command, "--yes")
        self.await_whole(size)

    def subscribe(self) -> Subscriber:
        aws = self.drill.cluster
        return Subscriber(aws.session, aws.topic_arn(), region=aws.session.region_name)

    def terminate_by_group(self, machine: str) -> None:
        self.drill.cluster.client("autoscaling").terminate_instance_in_auto_scaling_group(
            InstanceId=machine, ShouldDecrementDesiredCapacity=False
        )
        self.drill.timeline.note(f"its group terminates {machine}")

    def judge(self, finding: Finding) -> None:
        self.drill.findings.append(finding)
        kept = "yes" if finding.kept else "NO"
        self.drill.timeline.note(f"{kept}: {finding.promise} ({finding.seen})")

    def wait(
        self, event: str, has_happened: Callable[[], bool], within_s: float = _WITHIN_S
    ) -> None:
        """A WorldError counts as `not yet`, because the API is often away in these drills."""
        deadline = time.monotonic() + within_s
        problem = ""
        while time.monotonic() < deadline:
            try:
                if has_happened():
                    self.drill.timeline.note(event)
                    return
            except WorldError as error:
                problem = f": {error}"
            time.sleep(2)
        raise WorldError(f"not within {within_s:.0f} s: {event}{problem}")

    def nodes(self) -> dict[str, str]:
        """Return the state of each control plane's Node, such as `Ready`, by its name."""
        selection = ("nodes", "--selector", "node-role.kubernetes.io/control-plane")
        table = self.drill.cluster.kubectl(
            "get", *selection, "--no-headers", "--request-timeout=3s"
        )
        return {name: state for name, state, *_ in map(str.split, table.splitlines())}

    def is_whole(self, size: int = SIZE, *, by_hand: str = "") -> bool:
        """Return whether the group, etcd's voters and the Nodes are the same `size` machines.

        The join script of each must have succeeded, except on the machine `by_hand`.
        """
        cluster, state = self.drill.cluster, self.etcd.last
        members, _ = cluster.members(plain_group.GROUP)
        if list(members.values()) != ["InService"] * size or state is None or state.learners:
            return False
        names = sorted(map(self.drill.node_of, members))
        return (
            all(plain_group.exit_code(cluster, machine) == 0 for machine in {*members} - {by_hand})
            and sorted(member.name for member in state.members) == names
            and self.nodes() == dict.fromkeys(names, "Ready")
        )

    def await_whole(self, size: int = SIZE, *, after_alert: bool = False) -> None:
        """Also wait for Regrow's own view, because it must know each machine before that dies."""
        self.wait(
            f"{size} control planes vote, and only they have Nodes", partial(self.is_whole, size)
        )
        self.drill.cluster.sweep()
        self.wait("Regrow has a record of each", self._are_recorded)
        within_s = _WITHIN_S + (_ALERT_SHOWN_S if after_alert else 0)
        self.wait("`regrow status` finds no trouble", self._is_healthy, within_s)

    def _are_recorded(self) -> bool:
        recorded = {item["sk"]["S"] for item in self.drill.cluster.query("machine")}
        return recorded.issuperset(self.machines())

    def _is_healthy(self) -> bool:
        title = self.drill.regrow("status").partition("\n")[0]
        return " · healthy" in title

    def expect_stage(self, stage: str, when: str) -> None:
        """Wait until `regrow status` agrees with EC2. An etcd pod may turn Ready a little later."""
        expected = {
            (machine, one["Placement"]["AvailabilityZone"], one["PrivateDnsName"], "ready")
            for machine in self.machines()
            for one in [self.drill.instance(machine)]
        }

        def agrees() -> bool:
            planes = self.ask("status")["control_planes"] or {}
            shown = {
                (plane["machine"], plane["zone"], plane["node"], plane["etcd_pod"])
                for plane in planes.get("machines", ())
            }
            if (shown, planes.get("stage"), planes.get("may_fail")) != (expected, stage, 1):
                raise WorldError(f"it shows {planes}")
            return True

        promise = f"{when}, `regrow status` shows each control plane, and that one may fail"
        self.wait(promise, agrees, within_s=60)
        self.drill.findings.append(Finding(promise, True, f"stage {stage}"))

    def files(self) -> dict[str, list[str]]:
        """Return Regrow's files on each control plane."""
        return {
            machine: sorted(_files(self.drill, machine) - self.own_files)
            for machine in self.machines()
        }

    def services(self) -> set[tuple[str, str]]:
        """Return the processes of etcd, the API server, the kubelet and containerd."""
        return {
            (machine, process)
            for machine in self.machines()
            for process in run_in(self.drill.cluster, machine, "sh", "-c", _FIND_SERVICES).split()
        }

    @contextmanager
    def keeping_writes(self, scene: str, most_members: int = SIZE) -> Iterator[Writer]:
        """Write during the scene, and judge the writes and etcd's members after it."""
        first = len(self.etcd.states) - 1
        with writing(self.drill.cluster, keeps_each=True) as writer:
            self.wait("a write is confirmed", lambda: bool(writer.confirmed()))
            yield writer
        findings = (
            judge_kept("no confirmed write is lost", writer.confirmed(), writer.found()),
            *judge_course(self.etcd.states[first:], wanted=most_members),
        )
        for finding in findings:
            self.judge(replace(finding, promise=f"{scene}: {finding.promise}"))

    def await_lost_quorum(self) -> None:
        self.wait(
            "Regrow has noticed the lost quorum",
            lambda: bool(self.ask("status")["quorum_lost_since"]),
        )

    def judge_restored_writes(self, writer: Writer, *, before: int, applied: int) -> None:
        """`before` writes came before the loss, and the survivor had the revision `applied`."""
        found, confirmed = writer.found(), writer.confirmed()
        kept = [write for write in confirmed[:before] if write.revision <= applied]
        self.judge(judge_kept("every write that the survivor had applied exists", kept, found))
        self.judge(judge_kept("no later write is lost", confirmed[before:], found))

    @contextmanager
    def without_denials(self) -> Iterator[None]:
        log = AwsLog(self.drill.cluster.world.place.log / "aws.log")
        try:
            yield
        finally:
            self.judge(judge_denials(log.lines()))


def _files(drill: ExistingDrill, machine: str) -> frozenset[str]:
    return frozenset(run_in(drill.cluster, machine, *_FIND_FILES).splitlines())


def play_scenes(drill: ExistingDrill, scenes: Callable[[OwnCluster], None]) -> None:
    etcd = EtcdWitness(drill.cluster.world, drill.timeline)
    cluster = OwnCluster(drill, etcd, _files(drill, drill.cluster.world.control_planes()[0]))
    etcd.start()
    try:
        scenes(cluster)
    except WorldError as error:
        cluster.judge(Finding("the drill came to its end", False, str(error)))
        _show_state(cluster)
    finally:
        etcd.stop()


def _show_state(cluster: OwnCluster) -> None:
    drill = cluster.drill
    members, _ = drill.cluster.members(plain_group.GROUP)
    drill.timeline.note(f"the group: {members}")
    drill.timeline.note(f"etcd's members: {', '.join(map(str, cluster.state().members))}")
    with suppress(WorldError):
        drill.timeline.note(f"the Nodes: {cluster.nodes()}")
    drill.timeline.note(drill.regrow("status", may_fail=True))
    for machine in members:
        if plain_group.exit_code(drill.cluster, machine) != 0:
            drill.timeline.note(f"{machine}:\n{plain_group.console(drill.cluster, machine)}")
            drill.timeline.note(drill.regrow("history", machine, may_fail=True))


def uninstall(cluster: OwnCluster) -> None:
    drill = cluster.drill
    lacking = [machine for machine, files in cluster.files().items() if not files]
    cluster.judge(judge_none("each control plane has got Regrow's programs", lacking, "all"))
    said = drill.regrow("uninstall", "--yes")
    files = [f"{machine}:{file}" for machine, own in cluster.files().items() for file in own]
    cluster.judge(judge_none("nothing of Regrow is left on the machines", files, "nothing"))
    left = [*leftovers_of(drill.cluster), *_left_on(drill, cluster.machines())]
    others = [name for name in left if not any(part in name for part in _BACKUPS)]
    cluster.judge(judge_none("only logs and backups are left in AWS", others, "nothing else"))
    kept = snapshots(drill)
    is_said = drill.cluster.snapshot_bucket() in said
    promise = "the snapshots stay, and `regrow uninstall` says so"
    cluster.judge(Finding(promise, bool(kept) and is_said, f"{len(kept)}; named: {is_said}"))


def _left_on(drill: ExistingDrill, machines: Sequence[str]) -> Iterator[str]:
    for machine in machines:
        keys = [tag["Key"] for tag in drill.instance(machine).get("Tags", ())]
        yield from (f"the tag {key} of {machine}" for key in keys if key.startswith("regrow:"))
    attached = drill.cluster.client("iam").list_attached_role_policies(RoleName=plain_group.GROUP)
    yield from (f"the policy {policy['PolicyName']}" for policy in attached["AttachedPolicies"])


def snapshots(drill: ExistingDrill) -> list[str]:
    """Return the keys of the regular snapshots in the bucket, the oldest first."""
    listing = drill.cluster.client("s3").list_objects_v2(
        Bucket=drill.cluster.snapshot_bucket(), Prefix="etcd/2"
    )
    return sorted(one["Key"] for one in listing.get("Contents", ()) if one["Key"].endswith(".db"))
