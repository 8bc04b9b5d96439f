"""Make many fake workers, for drills and benchmarks with large clusters.

Each has an instance that only the simulated EC2 knows, and a Node on the real API server. No
kubelet runs. Regrow, AWS and the API server see no difference from workers that have joined.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from kubernetes import client, config

from lab.cluster import Cluster, wait_for
from lab.drills.helpers.target_groups import vpc_id
from lab.machines.fake_machines import ON_PAPER_TAG
from lab.machines.fake_nodes import lease_of, node_of

SUBNETS = {"a": "10.77.64.0/18", "b": "10.77.128.0/18"}
"""The address blocks of the fake machines, by the last letter of the Availability Zone."""
NAMESPACE = "crowd"
"""The namespace of the fake pods. It is deleted together with the crowd."""
_AT_ONCE = 8
"""How many requests `_each` sends to the API server at the same time."""
_BEAT_EVERY_S = 10.0
"""How often a kubelet renews its Lease."""


@dataclass(frozen=True)
class Crowd:
    """The Auto Scaling group of the fake workers. `core` is a Kubernetes client of the admin.

    A new crowd has only instances. Call `make_nodes` and then `run_pods`, and keep the Nodes Ready
    with `beating`.
    """

    cluster: Cluster
    group: str
    machines: tuple[str, ...]
    core: Any

    def make_nodes(self) -> None:
        """Make a Node for each instance, as its kubelet would do it."""
        descriptions = list(instances(self.cluster, self.machines))
        _each(
            descriptions,
            lambda instance: post(self.core, "/api/v1/nodes", node_of(instance)),
        )

    def run_pods(self, count: int, *, grace_s: int = 0) -> None:
        """Make `count` pods on each machine, which are Running and Ready.

        Without a grace period, an eviction removes them at once. With one, they stay until the
        caller deletes them by force. They are in the namespace NAMESPACE, so a witness of the
        default namespace does not see them.
        """
        with contextlib.suppress(client.ApiException):
            self.core.create_namespace({"metadata": {"name": NAMESPACE}})
        accounts = self.core.list_namespaced_service_account
        wait_for("the namespace's account", lambda: bool(accounts(NAMESPACE).items), within_s=30)
        pods = [(machine, number) for machine in self.machines for number in range(count)]
        _each(pods, lambda pod: _run_pod(self.core, pod[0], pod[1], grace_s))

    @contextmanager
    def beating(self) -> Iterator[None]:
        """Renew the Leases of all Nodes while the block runs.

        Otherwise Kubernetes would mark the Nodes as not Ready.
        """
        stopped = threading.Event()
        leases = client.CoordinationV1Api(self.core.api_client)

        def beat() -> None:
            """Renew all Leases at once, and then again after each pause until the block ends."""
            while True:
                _each(self.machines, lambda machine: _renew(leases, machine))
                if stopped.wait(_BEAT_EVERY_S):
                    return

        thread = threading.Thread(target=beat, name="crowd", daemon=True)
        thread.start()
        try:
            yield
        finally:
            stopped.set()
            thread.join()

    def remove(self) -> None:
        """Delete the group with its instances, Nodes and pods. Wait until all are terminated."""
        autoscaling = self.cluster.client("autoscaling")
        autoscaling.delete_auto_scaling_group(AutoScalingGroupName=self.group, ForceDelete=True)
        with contextlib.suppress(client.ApiException):
            self.core.delete_namespace(NAMESPACE)
        _each(self.machines, lambda machine: _delete_node(self.core, machine))
        wait_for("the end of the crowd's instances", self._ended, within_s=120, every_s=1.0)

    def _ended(self) -> bool:
        """Return whether EC2 reports all instances as terminated."""
        descriptions = instances(self.cluster, self.machines)
        return all(instance["State"]["Name"] == "terminated" for instance in descriptions)


@contextmanager
def crowd(
    cluster: Cluster, name: str, count: int, *, template: dict[str, Any] | None = None
) -> Iterator[Crowd]:
    """Make a worker group with `count` fake instances, and remove it at the end.

    The group is called `regrow-CLUSTER-NAME`. The block begins when all instances are in service.

    `template` has additional settings for its launch template. The caller should disable the event
    rules before, because Regrow has not let these machines join.
    """
    group = f"regrow-{cluster.name}-{name}"
    api = config.new_client_from_config(str(cluster.kubeconfig))
    core = client.CoreV1Api(api)
    ec2 = cluster.client("ec2")
    machines: tuple[str, ...] = ()
    _make_template(ec2, group, template or {})
    try:
        _make_group(cluster, group, count)
        try:
            machines = _in_service(cluster, group, count)
            yield Crowd(cluster, group, machines, core)
        finally:
            to_remove = machines or _in_service_now(cluster, group)
            Crowd(cluster, group, to_remove, core).remove()
    finally:
        ec2.delete_launch_template(LaunchTemplateName=group)


def _make_template(ec2: Any, name: str, template: dict[str, Any]) -> None:
    """Create a launch template with the account's first image. `template` has further settings."""
    own_images = ec2.describe_images(Owners=["self"])["Images"]
    image = own_images[0]["ImageId"]
    data = {"ImageId": image, "InstanceType": "m7g.large", **template}
    ec2.create_launch_template(LaunchTemplateName=name, LaunchTemplateData=data)


def _make_group(cluster: Cluster, group: str, count: int) -> None:
    """Create a group of `count` workers from the launch template with the same name.

    The group has the tags of the cluster. ON_PAPER_TAG tells the simulated EC2 that the instances
    are fake.
    """
    subnets = _subnets(cluster.client("ec2"), vpc_id(cluster))
    tags = {"regrow:cluster": cluster.name, "regrow:role": "worker", ON_PAPER_TAG: "yes"}
    group_tags = [
        {"Key": key, "Value": value, "PropagateAtLaunch": True} for key, value in tags.items()
    ]
    cluster.client("autoscaling").create_auto_scaling_group(
        AutoScalingGroupName=group,
        LaunchTemplate={"LaunchTemplateName": group, "Version": "$Latest"},
        MinSize=0,
        MaxSize=count,
        DesiredCapacity=count,
        VPCZoneIdentifier=",".join(subnets),
        Tags=group_tags,
    )


def _subnets(ec2: Any, vpc: str) -> list[str]:
    """Return separate subnets, so that fake machines take no address that a real one needs.

    The result has the IDs of SUBNETS. Missing subnets are created, and stay for later crowds.
    """
    existing = ec2.describe_subnets()["Subnets"]
    subnets = {subnet["CidrBlock"]: subnet["SubnetId"] for subnet in existing}
    for zone, block in SUBNETS.items():
        if block not in subnets:
            zone_name = f"{ec2.meta.region_name}{zone}"
            created = ec2.create_subnet(VpcId=vpc, CidrBlock=block, AvailabilityZone=zone_name)
            subnets[block] = created["Subnet"]["SubnetId"]
    return [subnets[block] for block in SUBNETS.values()]


def _in_service(cluster: Cluster, group: str, count: int) -> tuple[str, ...]:
    """Wait until `count` instances of the group are in service, and return their IDs.

    The time limit is a minute, and half a second more for each instance. Raise WorldError after it.
    """
    within_s = 60 + count / 2
    wait_for(
        f"{count} instances in service",
        lambda: len(_in_service_now(cluster, group)) == count,
        within_s=within_s,
        every_s=1.0,
    )
    return _in_service_now(cluster, group)


def _in_service_now(cluster: Cluster, group: str) -> tuple[str, ...]:
    """Return the sorted IDs of the group's instances that are in service, without waiting."""
    members, _ = cluster.members(group)
    in_service = [machine for machine, state in members.items() if state == "InService"]
    return tuple(sorted(in_service))


def instances(cluster: Cluster, machines: Sequence[str]) -> Iterator[dict[str, Any]]:
    """Yield the descriptions of these instances. Each request is about at most 100 of them."""
    for start in range(0, len(machines), 100):
        part = list(machines[start : start + 100])
        described = cluster.client("ec2").describe_instances(InstanceIds=part)
        for reservation in described["Reservations"]:
            yield from reservation["Instances"]


def _run_pod(core: Any, machine: str, number: int, grace_s: int) -> None:
    """Create a pod on the machine, and report it as Running and Ready in place of a kubelet.

    The pod is called `MACHINE-NUMBER`. It tolerates every taint, and no container really runs.
    """
    name = f"{machine}-{number}"
    spec = {
        "nodeName": machine,
        "terminationGracePeriodSeconds": grace_s,
        "containers": [{"name": "one", "image": "registry.k8s.io/pause:3.10.2"}],
        "automountServiceAccountToken": False,
        "tolerations": [{"operator": "Exists"}],
    }
    pod = {"metadata": {"name": name}, "spec": spec}
    post(core, f"/api/v1/namespaces/{NAMESPACE}/pods", pod)
    ready = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    core.patch_namespaced_pod_status(name, NAMESPACE, {"status": ready}, _preload_content=False)


def _renew(leases: Any, machine: str) -> None:
    """Renew the Lease of the machine's Node. Create the Lease if it does not exist."""
    body = lease_of(machine)
    try:
        leases.patch_namespaced_lease(machine, "kube-node-lease", body, _preload_content=False)
    except client.ApiException as error:
        if error.status != 404:
            raise
        leases.create_namespaced_lease("kube-node-lease", body, _preload_content=False)


def post(core: Any, path: str, body: dict[str, Any]) -> None:
    """Create an object without reading the answer.

    The normal method of the client builds an object from the answer, which takes longer.
    """
    headers = {"Accept": "application/json", "Content-Type": "application/json"}
    core.api_client.call_api(
        path,
        "POST",
        header_params=headers,
        body=body,
        auth_settings=["BearerToken"],
        _preload_content=False,
    )


def _delete_node(core: Any, name: str) -> None:
    """Delete the Node, unless it is already gone."""
    try:
        core.delete_node(name)
    except client.ApiException as error:
        if error.status != 404:
            raise


def _each(items: Sequence[Any], action: Callable[[Any], None]) -> None:
    """Call the function for each item, several at the same time.

    Return when all calls have ended. An error in a call is raised here.
    """
    with ThreadPoolExecutor(max_workers=_AT_ONCE) as pool:
        list(pool.map(action, items))
