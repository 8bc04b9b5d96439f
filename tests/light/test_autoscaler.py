"""Regrow heals groups that the played Cluster Autoscaler resizes, with the manual's recipe."""

from tests.light.autoscaling import QUICK, autoscaler, let_it_resize
from tests.light.databases import DATABASE
from tests.light.looking import objects, ready, until

ONE_FOR_EACH_WORKER = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: web, resources: {requests: {cpu: 1500m}}}]
"""


def settled(cluster, count):
    """Wait for this many workers, each with a Node and a pod, and for no other Node."""

    def workers():
        states, desired = cluster.members()
        used = {pod["spec"]["nodeName"] for pod in ready(cluster, "pods").values()}
        agree = set(states) == set(objects(cluster, "nodes")) == used
        return agree and len(used) == desired == count and used

    return until(workers)


def test_it_adds_a_worker_and_removes_an_empty_one_while_regrow_heals_the_group(cluster):
    cluster.add_workers(2)
    until(lambda: len(ready(cluster, "nodes")) == 2)
    cluster.regrow("install", "--yes")
    cluster.regrow("heal", "workers", "--yes")
    let_it_resize(cluster, "workers")
    cluster.kubectl("apply", "-f", "-", manifest=ONE_FOR_EACH_WORKER)
    # With this interval, a scan falls between Regrow's taint on the dead Node and its deletion.
    with autoscaler(cluster, QUICK | {"scan-interval": "0.02s"}) as played:
        dead = min(settled(cluster, 3))
        assert (played.added, played.removed) == (["workers"], [])

        cluster.client("ec2").terminate_instances(InstanceIds=[dead], SkipOsShutdown=True)
        until(lambda: dead not in objects(cluster, "nodes"))
        healed = settled(cluster, 3)

        cluster.kubectl("scale", "deployment", "web", "--replicas=2")
        (empty,) = healed - settled(cluster, 2)
    assert played.removed == [empty]
    assert played.added == ["workers"]


def test_it_grows_the_group_of_a_volumes_zone_from_zero(cluster):
    cluster.add_workers(1, group="zonea", zones="a")
    cluster.kubectl("cordon", *until(lambda: ready(cluster, "nodes")))
    taint = "pool=batch:NoSchedule"
    cluster.add_workers(1, group="batch", zones="b", kubelet=f"--register-with-taints={taint}")
    cluster.add_workers(1, group="zoneb", zones="b")
    cluster.kubectl("apply", "-f", "-", manifest=DATABASE)
    first = until(lambda: ready(cluster, "pods"))["db-0"]["spec"]["nodeName"]
    cluster.regrow("install", "--yes")
    for group, taints in {"zonea": "", "batch": taint, "zoneb": ""}.items():
        cluster.regrow("heal", group, "--yes")
        let_it_resize(cluster, group, taints=taints)
    cluster.kubectl("scale", "statefulset", "db", "--replicas=0")
    with autoscaler(cluster) as played:
        until(lambda: not objects(cluster, "nodes"))
        cluster.kubectl("scale", "statefulset", "db", "--replicas=1")
        assert until(lambda: ready(cluster, "pods"))["db-0"]["spec"]["nodeName"] != first
    assert played.added == ["zoneb"]
