"""Fill a light world with random workloads, and really take Nodes away."""

import json
import time
from collections import Counter
from contextlib import suppress
from random import Random

from lab.light.api import Api, ApiError
from lab.light.cluster import WORKERS
from lab.light.volumes import ZONE
from lab.network.plan import LOOPBACK
from tests.light.looking import condition, until
from tests.light.workloads import HOSTNAME, claim, in_pool, mounting, workload

MOST_NODES = 8
_NODES = "/api/v1/nodes"
_PODS = "/api/v1/namespaces/default/pods"
_VOLUMES = "/api/v1/persistentvolumes"
_APPS = "/apis/apps/v1/namespaces/default"
_COLLECTIONS = {
    "Deployment": f"{_APPS}/deployments",
    "StatefulSet": f"{_APPS}/statefulsets",
    "DaemonSet": f"{_APPS}/daemonsets",
    "Job": "/apis/batch/v1/namespaces/default/jobs",
    "Pod": _PODS,
}
_UNREACHABLE = {"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule"}
# The scheduler tries a pod again after one second, and then after two.
_QUIET_S = 2.5


class RandomCluster:
    """One world, which `build` makes anew for each seed."""

    def __init__(self, cluster):
        place = cluster.world.place
        port = json.loads(place.settings.read_text())["ports"]["api"]
        self._api = Api(f"https://{LOOPBACK}:{port}", place.directory)
        self._cluster, self._groups = cluster, cluster.client("autoscaling")
        self._groups.suspend_processes(
            AutoScalingGroupName=WORKERS, ScalingProcesses=["AZRebalance"]
        )

    def build(self, random: Random):
        """Start 4 to 8 Nodes, and workloads that request 50 to 95 % of their CPU."""
        nodes = self._start_nodes(random.randint(4, MOST_NODES))
        pooled = random.sample(nodes, random.choice([0, 0, 1, 2]))
        cpu = {name: random.choice([2000, 2000, 4000]) for name in nodes}
        for name in nodes:
            size = {"cpu": f"{cpu[name]}m", "memory": f"{2 * cpu[name]}Mi"}
            self._api.patch(f"{_NODES}/{name}/status", {"status": {"allocatable": size}})
            taints = [{"key": "pool", "value": "batch", "effect": "NoSchedule"}] * (name in pooled)
            labels = {"pool": "batch" if name in pooled else None}
            changes = {"metadata": {"labels": labels}, "spec": {"taints": taints}}
            self._api.patch(f"{_NODES}/{name}", changes)
        self._create(workload("DaemonSet", "agent", pod=_container({}, 100, 100)))
        left = random.uniform(0.5, 0.95) * sum(cpu.values()) - 100 * len(nodes)
        for number in range(16):
            if left > 0:
                manifest, cpu_of_all = _random_workload(random, f"w{number}", bool(pooled))
                self._create(manifest)
                left -= cpu_of_all
        self._settle(is_started=True)
        if random.random() < 0.2:
            self._api.patch(f"{_NODES}/{random.choice(nodes)}", {"spec": {"unschedulable": True}})
        return nodes

    def zones(self):
        nodes = (node["metadata"] for node in self._api.items(_NODES))
        return {node["name"]: node["labels"][ZONE] for node in nodes}

    def placed(self):
        """Return the workload and the Node of each pod that has one, except for the DaemonSet."""
        return [
            (pod["metadata"]["labels"]["app"], pod["spec"]["nodeName"])
            for pod in self._api.items(_PODS)
            if "nodeName" in pod["spec"] and pod["metadata"]["labels"]["app"] != "agent"
        ]

    def refusals(self):
        return {
            pod["metadata"]["labels"]["app"]: condition(pod, "PodScheduled").get("message")
            for pod in self._api.items(_PODS)
            if "nodeName" not in pod["spec"]
        }

    def claims_on(self, nodes):
        """Return the claims whose volumes name one of these Nodes."""
        return {
            "{namespace}/{name}".format_map(volume["spec"]["claimRef"])
            for volume in self._api.items(_VOLUMES)
            if any(name in json.dumps(volume["spec"]["nodeAffinity"]) for name in nodes)
        }

    def remove(self, nodes, *, is_zone):
        """Terminate the instances with launches suspended, and wait for the scheduler.

        Kubernetes would take minutes to notice. So this does at once what then happens: the Nodes
        of a zone are tainted, a single Node is deleted, and their pods are deleted.
        """
        self._groups.suspend_processes(AutoScalingGroupName=WORKERS, ScalingProcesses=["Launch"])
        self._cluster.client("ec2").terminate_instances(InstanceIds=nodes, SkipOsShutdown=True)
        until(lambda: all(state == "terminated" for state in self._states(nodes)))
        silent = {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}
        for name in nodes:
            if is_zone:
                self._api.patch(f"{_NODES}/{name}/status", silent)
            else:
                self._api.send("DELETE", f"{_NODES}/{name}")
        until(lambda: all(map(_is_tainted, self._nodes_among(nodes))), within_s=60)
        for pod in self._api.items(_PODS):
            if pod["spec"].get("nodeName") in nodes:
                self._delete(pod)
        # A Job waits for ten seconds before it replaces a pod.
        until(self._has_pods_of_jobs)
        self._settle(is_started=False)

    def clear(self):
        claims = "/api/v1/namespaces/default/persistentvolumeclaims"
        for path in (*_COLLECTIONS.values(), f"{_APPS}/replicasets", claims, _VOLUMES):
            self._api.send("DELETE", path, {"propagationPolicy": "Background"})
        self._groups.resume_processes(AutoScalingGroupName=WORKERS, ScalingProcesses=["Launch"])

        def is_empty():
            pods = self._api.items(_PODS)
            for pod in pods:
                self._delete(pod)
            # The Nodes to which these were attached are gone, so nothing would let them go.
            for path in (claims, _VOLUMES):
                for one in self._api.items(path):
                    with suppress(ApiError):
                        name = f"{path}/{one['metadata']['name']}"
                        self._api.send("DELETE", name)
                        self._api.patch(name, {"metadata": {"finalizers": None}})
            return not (pods or self._api.items(claims) or self._api.items(_VOLUMES))

        until(is_empty)

    def _start_nodes(self, count):
        self._groups.update_auto_scaling_group(AutoScalingGroupName=WORKERS, DesiredCapacity=count)

        def settled():
            states = self._cluster.members()[0]
            is_stable = len(states) == count and set(states.values()) == {"InService"}
            if not is_stable or set(self._states(list(states))) != {"running"}:
                return None
            for name in self.zones().keys() - states.keys():
                with suppress(ApiError):
                    self._api.send("DELETE", f"{_NODES}/{name}")
            return self.zones().keys() == states.keys() and list(states)

        nodes, zones = until(settled), self.zones()
        for name in nodes:
            self._api.patch(f"{_NODES}/{name}", {"spec": {"unschedulable": None}})
        return sorted(nodes, key=zones.get)

    def _states(self, instances):
        answer = self._cluster.client("ec2").describe_instances(InstanceIds=instances)
        return [
            one["State"]["Name"] for each in answer["Reservations"] for one in each["Instances"]
        ]

    def _has_pods_of_jobs(self):
        pods = (pod["metadata"] for pod in self._api.items(_PODS))
        apps = {pod["labels"]["app"] for pod in pods if "deletionTimestamp" not in pod}
        return all(job["metadata"]["name"] in apps for job in self._api.items(_COLLECTIONS["Job"]))

    def _nodes_among(self, names):
        return [node for node in self._api.items(_NODES) if node["metadata"]["name"] in names]

    def _create(self, manifest):
        self._api.send("POST", _COLLECTIONS[manifest["kind"]], manifest)

    def _delete(self, pod):
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}}
        try:
            self._api.send("DELETE", f"{_PODS}/{pod['metadata']['name']}", options)
        except ApiError as error:
            assert error.status in (404, 409), error

    def _settle(self, *, is_started):
        """Wait until the scheduler has judged each pod, and nothing has changed for a while."""
        last, since = None, time.monotonic()

        def is_quiet():
            nonlocal last, since
            pods = self._api.items(_PODS)
            states = Counter((one["metadata"]["uid"], _state(one, is_started)) for one in pods)
            if states != last or any(state is None for _, state in states):
                last, since = states, time.monotonic()
            return time.monotonic() - since > _QUIET_S

        until(is_quiet, every_s=0.5)


def _is_tainted(node):
    return any(_UNREACHABLE.items() <= one.items() for one in node["spec"].get("taints", ()))


def _state(pod, must_be_ready):
    """Return the pod's Node or the scheduler's refusal, or None if it has neither yet."""
    if "nodeName" not in pod["spec"]:
        return condition(pod, "PodScheduled").get("reason")
    is_ready = condition(pod, "Ready").get("status") == "True"
    return pod["spec"]["nodeName"] if is_ready or not must_be_ready else None


def _container(spec, cpu, memory):
    container = spec.get("containers", [{"name": "c", "image": "c"}])[0]
    requests = {"requests": {"cpu": f"{cpu}m", "memory": f"{memory}Mi"}}
    return spec | {"containers": [container | {"resources": requests}]}


def _random_workload(random, name, has_pool):
    """Return a manifest, and the CPU that its pods request together."""
    kind = random.choices(["Deployment", "StatefulSet", "Job", "Pod"], [12, 5, 1, 1])[0]
    replicas = random.choice([1, 1, 2, 3, 3, 4, 6]) if kind in ("Deployment", "StatefulSet") else 1
    storage = kind == "StatefulSet" and random.choice(["ebs", "ebs", "local-path", "topolvm"])
    cpu = random.choice([100, 200, 300, 500, 900, 1500][: 6 if replicas < 3 else 4])
    pod = _container(mounting(name) if storage else {}, cpu, random.choice([64, 256, 512, 1200]))
    pod["automountServiceAccountToken"] = False
    own = {"labelSelector": {"matchLabels": {"app": name}}}
    key = {"topologyKey": random.choice([HOSTNAME, ZONE])}
    rules = {"none": 8, "apart": 3, "spread": 4, "port": 1, "pool": 2, "near": 1}
    match random.choices(list(rules), list(rules.values()))[0]:
        case "near":
            first = {"labelSelector": {"matchLabels": {"app": "w0"}}, "topologyKey": ZONE}
            near = {"requiredDuringSchedulingIgnoredDuringExecution": [first]}
            pod["affinity"] = {"podAffinity": near}
        case "apart":
            replicas = min(replicas, 3)
            apart = {"requiredDuringSchedulingIgnoredDuringExecution": [own | key]}
            pod["affinity"] = {"podAntiAffinity": apart}
        case "spread":
            further = random.choice([{}, {}, {"nodeTaintsPolicy": "Honor"}, {"minDomains": 3}])
            skew = {"maxSkew": random.choice([1, 1, 2]), "whenUnsatisfiable": "DoNotSchedule"}
            pod["topologySpreadConstraints"] = [own | key | skew | further]
        case "port":
            replicas = min(replicas, 4)
            pod["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80}]
        case "pool" if has_pool:
            pod |= in_pool("batch")
    made = workload(kind, name, pod=pod, replicas=replicas)
    template = made["spec"]["template"]
    if kind == "Pod":
        made = template | {"kind": kind, "metadata": template["metadata"] | {"name": name}}
    elif kind == "Job":
        template["spec"]["restartPolicy"] = "Never"
        made |= {"apiVersion": "batch/v1", "spec": {"template": template}}
    elif storage:
        made["spec"] |= {
            "volumeClaimTemplates": [claim("data", storage)],
            "podManagementPolicy": random.choice(["Parallel", "OrderedReady"]),
        }
    return made, cpu * replicas
