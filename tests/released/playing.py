"""Play a scene in the fake world, and list what is destroyed in it.

This module also runs in the newest release, so it may use only what that fake world has.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import replace
from datetime import timedelta

from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import Condition, InstanceState, Pod
from functions.domain.policy.repair_policy import RepairAction
from functions.settings import Settings
from tests.faults.helpers.driving import Drive
from tests.faults.helpers.operator_actions import change_group
from tests.faults.helpers.protected import HEAL, Protected
from tests.faults.helpers.renewals import outdated_cluster
from tests.faults.helpers.restores import MINUTE, Cluster
from tests.faults.helpers.zones import A, ZonalCluster
from tests.model.builders import CLUSTER, ENVIRONMENT, WORKERS, pause
from tests.model.worlds import CONTROL_PLANES, a_cluster, interrupt, kill, let_go

SECOND = timedelta(seconds=1)
INSTALLED = {"REGROW_API_SERVER": "https://api.test:6443", "REGROW_MODE": "by-group"}
HARMS = ("deleted", "deleted while serving", "restored", "rebooted", "stopped", "terminated")
"""What can happen to a pod, to etcd and to a machine. For each of them, the worst comes last."""
DELETED, DELETED_SERVING, RESTORED, REBOOTED, STOPPED, TERMINATED = HARMS


class Play:
    """A scene begins with one of the clusters below, and chains further steps to it.

    Steps name machines as "worker 1" or "control plane 1". The machines that no step names count
    together as "other workers" or "other control planes", so that their ids do not matter.
    """

    def __init__(self, variables, survives_zones):
        self.settings = Settings.from_env(ENVIRONMENT | variables)
        self.survives_zones = survives_zones
        self.names, self.faults, self.harms = {}, {}, defaultdict(list)

    # --- Clusters

    def workers(self, *, tags=None, control_planes=1):
        """Begin with five workers. Worker 1 has a volume and the pods `db` and `web`."""
        world = a_cluster(5, pods_each=0, control_planes=control_planes)
        first = world.groups[WORKERS].members[0].id
        world.pods[Pod("default", "db", "uid-of-db", False, owner="db")] = first
        world.pods[Pod("default", "web", "uid-of-web", False, owner="web", is_replica=True)] = first
        self._begin(Cluster(world, Drive(world, self.settings, next_sweep=world.now)))
        return self.group(tags=tags).wait(1)

    def installed(self, tags):
        """Begin with the same workers after `regrow install`, which reads no cluster file."""
        self.settings = Settings.from_env(ENVIRONMENT | INSTALLED)
        return self.workers(tags={"regrow:joins": "by-itself"} | tags)

    def control_planes(self, count=3):
        """Begin with control planes whose disks have etcd's data, so that a restore can run."""
        return self._begin(Cluster.of(count, self.settings))

    def protected(self):
        """Begin with three control planes after `regrow protect` and `regrow heal`."""
        heals = {"REGROW_CONTROL_PLANES": "heal"}
        self.settings = Settings.from_env(ENVIRONMENT | INSTALLED | heals)
        return self._begin(Protected.at(HEAL))

    def zones(self, workers=3):
        """Begin with three zones. The first has control plane 1 and the workers 1, 4, 7."""
        return self._begin(ZonalCluster(workers, settings=self.settings))

    def outdated(self):
        """Begin with three outdated workers, which have the pods `web-1` to `web-3`."""
        return self._begin(outdated_cluster(settings=self.settings))

    def _begin(self, cluster):
        self.cluster, self.world, self.drive = cluster, cluster.world, cluster.drive
        self.drive.settings = self.settings
        self.world.before, self.world.after = self._before_call, self._after_call
        self.first = {
            f"{_role(name)} {number}": member.id
            for name, group in self.world.groups.items()
            for number, member in enumerate(group.members, start=1)
        }
        for name in self.world.groups:
            survives = self.survives_zones
            self.group(name, survives_zones=survives, allows_zonal_shift=survives)
        return self

    def _ids(self, *names):
        self.names |= {self.first[name]: name for name in names}
        return [self.first[name] for name in names]

    # --- Faults

    def kill(self, *names, state=InstanceState.TERMINATED):
        self.world.mend()
        kill(self.world, *self._ids(*names), state=state)
        self.world.mend()
        return self._report(*names)

    def stop(self, name):
        """Stop a worker whose group ignores its health, and keeps it."""
        group = self.world.groups[WORKERS]
        self.kill(name, state=InstanceState.STOPPED)
        return self.group(members=group.members)

    def silence(self, *names, until=None):
        """Let kubelets hang on hosts that answer. `until` is the repair step that helps."""
        for one in self._ids(*names):
            self.world.silent[one] = self.world.now
            if until:
                self.world.mended_by[one] = RepairAction(until)
        return self

    def block_probes(self, *names):
        self.world.unreachable.update(self._ids(*names))
        return self

    def cut_off(self, *names):
        """Let hosts answer nobody, although their status checks pass."""
        self.world.disks.cut_off.update(self._ids(*names))
        return self.silence(*names).block_probes(*names)

    def break_hosts(self, *names):
        """Let hosts answer nobody, and fail their status checks a minute later."""
        self.world.impaired |= dict.fromkeys(self._ids(*names), self.world.now + MINUTE)
        return self.cut_off(*names)

    def recover(self, *names):
        for one in self._ids(*names):
            self.world.mends_at[one] = self.world.now
            self.world.unreachable.discard(one)
            self.world.disks.cut_off.discard(one)
        return self

    def flap(self, *names, down_s=150, every_s=240):
        """Let kubelets be silent again and again, on hosts that answer."""
        began = self.world.now

        def fault():
            elapsed = (self.world.now - began) % (every_s * SECOND)
            for one in self._ids(*names):
                self.world.silent.pop(one, None)
                if elapsed < down_s * SECOND:
                    self.world.silent[one] = self.world.now - elapsed

        self.faults["flap", names] = fault
        return self

    def condition(self, name, kind, status="False"):
        """Let a Node report a condition, by its own clock. A reboot does not change it."""
        (one,), world = self._ids(name), self.world
        off = world.clocks_off.get(one, timedelta(0))
        since = world.now + off

        def fault():
            if node := world.nodes.get(one):
                world.nodes[one] = replace(
                    node,
                    ready=kind != "Ready" or status == "True",
                    conditions=(Condition(kind, status, "Reported", "", since, world.now + off),),
                    boot_id=f"boot-{world.effects.count(('reboot', one))}",
                )

        self.faults["condition", name] = fault
        return self

    def clock(self, name, *, minutes):
        self.world.clocks_off |= dict.fromkeys(self._ids(name), minutes * MINUTE)
        return self

    def stop_etcd(self, name):
        """Stop an etcd member. In a cluster with disks, it would start again at once."""
        (one,) = self._ids(name)
        (member,) = (member for member in self.world.etcd.values() if member.name == one)
        self.world.etcd[member.id] = replace(member, responds=False)
        return self.silence(name)

    def outage(self, *, spared=0):
        """Cut the first zone off, except for so many of its workers."""
        self.cluster.darken(A, spared=spared)
        self._ids(*(name for name, one in self.first.items() if one in self.cluster.outage.dark))
        return self

    def outage_ends(self):
        self.cluster.outage.end()
        return self

    # --- What people and AWS do

    def group(self, name=WORKERS, **changes):
        change_group(self, name, **changes)
        return self

    def budget(self, pod):
        """Give the pod a PodDisruptionBudget that allows no eviction."""
        self.world.budgeted.add(pod)
        return self

    def cordon(self, name):
        node = self.world.node_of(*self._ids(name))
        self.world.nodes[node.name] = replace(node, unschedulable=True)
        self.world.cordoned_by_people.add(node.uid)
        return self

    def pause(self, name=None):
        """Pause a machine, or the whole cluster, for a day."""
        (paused,) = self._ids(name) if name else (CLUSTER,)
        self.world.pauses[paused] = pause(paused, minutes=24 * 60)
        return self

    def scale_in(self, name):
        let_go(self.world, *self._ids(name))
        return self._report(name)

    def scale_to_zero(self):
        """Auto Scaling terminates the workers in service, and leaves those in standby."""
        for member in self.world.groups[WORKERS].members:
            if member.in_service:
                let_go(self.world, member.id)
                self.world.passes.append(ReconcileRequest(member.id, "its group terminates it"))
        return self.group(desired=0, min_size=0)

    def interrupt(self, name):
        (one,) = self._ids(name)
        self.world.passes.append(ReconcileRequest(one, "Spot", notice=interrupt(self.world, one)))
        return self

    def renew(self, **conditions):
        """Run `regrow renew`. The conditions are fields of `Renewing`."""
        for name, value in conditions.items():
            setattr(self.cluster, name, value)
        self.cluster.request()
        return self

    def _report(self, *names):
        self.world.passes += [ReconcileRequest(one, "an event") for one in self._ids(*names)]
        return self

    # --- Time

    def wait(self, minutes):
        """Let time pass, with shortcuts that make an hour cheap.

        The Leases are checked only at first. While nothing changes, waiting passes run only with
        each sweep, and later every other sweep is left out. A longer gap would restart the waits
        that count from a first sighting.
        """
        world, drive = self.world, self.drive
        began = changed_at = world.now
        while world.now < began + minutes * MINUTE:
            drive.checks_leases = world.now < began + 90 * SECOND
            quiet_for = world.now - changed_at
            if not world.passes and world.now > began + 2 * MINUTE and quiet_for > MINUTE / 2:
                skips_sweep = quiet_for > 3 * MINUTE and not self.faults
                world.now = max(world.now, drive.next_sweep + skips_sweep * MINUTE)
            effects = len(world.effects)
            drive.step()
            if len(world.effects) > effects:
                changed_at = world.now
        return self

    # --- The outcome

    def _before_call(self, call):
        for fault in self.faults.values():
            fault()
        if call.method == "delete_pod":
            self._pods = dict(self.world.pods)

    def _after_call(self, call):
        if call.method != "delete_pod":
            return
        world = self.world
        for pod, where in self._pods.items():
            # A terminating pod has been evicted, or its deletion has been counted.
            if pod not in world.pods and not pod.is_terminating:
                one = world.kubelet_of(where)
                runs = world.instances[one].state is InstanceState.RUNNING
                serves = runs and one not in world.silent
                self.harms[f"pod {pod.name}"].append(DELETED_SERVING if serves else DELETED)

    def destroyed(self):
        """Return what has happened to each machine, to each pod and to etcd, the worst first.

        A termination counts whoever made the call, because Regrow also causes terminations through
        instance refreshes and lifecycle hooks. An abandoned launch does not count, because launches
        that fail are repeated for as long as the scene lasts.
        """
        world = self.world
        harms = defaultdict(list, {pod: list(its) for pod, its in self.harms.items()})
        for one, instance in world.instances.items():
            if ("abandon launch", one) in world.effects and one not in self.first.values():
                continue
            its = [REBOOTED] * world.effects.count(("reboot", one))
            its += [STOPPED] * world.effects.count(("stop", one))
            # A machine that waits in its terminate hook cannot return.
            member = world.member(one)
            if instance.state is InstanceState.TERMINATED or (member and member.terminating):
                its.append(TERMINATED)
            harms[self.names.get(one, f"other {_role(instance.group)}s")] += its
        if world.restore:
            harms["etcd"].append(RESTORED)
        return {
            name: sorted(its, key=HARMS.index, reverse=True) for name, its in harms.items() if its
        }


def _role(group):
    return "control plane" if group == CONTROL_PLANES else "worker"
