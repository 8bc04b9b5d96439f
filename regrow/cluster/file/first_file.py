"""The file that `regrow init` writes, and with which a trial begins."""

from __future__ import annotations

KUBERNETES = "1.36"
INSTANCE_TYPE = "t3.medium"
FLANNEL_URL = (
    "https://raw.githubusercontent.com/flannel-io/flannel/v0.27.4/Documentation/kube-flannel.yml"
)
FLANNEL_SHA256 = "2242ee218f3c3e724e4efe5f31826a3e38cfdabf334de41aee2b12b48fd4818d"
# flannel's Documentation/netpol.md recommends this controller. The manifest has its image v0.7.0,
# as flannel's chart does.
POLICIES_URL = (
    "https://raw.githubusercontent.com/kubernetes-sigs/kube-network-policies/v0.8.0/install.yaml"
)
POLICIES_SHA256 = "d7ea74d684263e483797d423305ea763425587fefada9105d52bac20d5bdee2b"
METRICS_URL = (
    "https://github.com/kubernetes-sigs/metrics-server/releases/download/v0.9.0/components.yaml"
)
METRICS_SHA256 = "1cec29a5267809306a2c6ec74a3e449abbb705b4a8beed0c8a1963910f72c79b"
_FILE = """\
# `regrow create {name}.toml` makes this cluster, and later applies your changes.
# `regrow runbook docs/reference/files.md` shows every field.
# That command also shows the pages of the manual, such as docs/workloads.md.

name = "{name}"
# Regrow builds the machines' image for this version, or uses one that it has built before.
kubernetes = "{kubernetes}"

# If etcd loses its quorum, restore it from a control plane that has survived, or else from the
# newest snapshot. By default, a snapshot needs `regrow restore`. With "ask", both do.
restore = "snapshot"
# Let pods have IAM roles. This publishes the cluster's public key in a bucket of its own.
pod_identity = "{pod_identity}"

# Without a receiver, nobody gets alerts. `slack`, `webhook` and `pager` also work.
[tell]
# email = "ops@example.org"

[control_planes]
# 1, 3, 5 or 7. With 1, the cluster survives no failure of a control plane.
count = {control_planes}
instance_type = "{instance_type}"

# Each worker group has its own table.
[workers.worker]
# One for each zone, so that a pod whose volume is tied to a zone finds a worker there.
count = 3
instance_types = ["{instance_type}"]

[pod_network]
name = "flannel"
# The addresses of pods. They cannot change later, and flannel's manifest has the same.
cidr = "10.244.0.0/16"
url = "{url}"
sha256 = "{sha256}"

# Further manifests, in order. Each has a path, or a url with its sha256.
# docs/workloads.md has recipes for volumes and load balancers. This one is for `kubectl top`.
[[add_ons]]
url = "{metrics_url}"
sha256 = "{metrics_sha256}"

# This one enforces NetworkPolicies, which flannel alone ignores.
[[add_ons]]
url = "{policies_url}"
sha256 = "{policies_sha256}"
# A cluster that runs, or that comes from a backup, may have policies that nothing has enforced yet.
new_clusters_only = true
"""


def first_file(
    name: str,
    kubernetes: str,
    control_planes: str,
    *,
    pod_identity: str = "on",
    instance_type: str = INSTANCE_TYPE,
) -> str:
    return _FILE.format(
        name=name,
        kubernetes=kubernetes,
        control_planes=control_planes,
        pod_identity=pod_identity,
        instance_type=instance_type,
        url=FLANNEL_URL,
        sha256=FLANNEL_SHA256,
        policies_url=POLICIES_URL,
        policies_sha256=POLICIES_SHA256,
        metrics_url=METRICS_URL,
        metrics_sha256=METRICS_SHA256,
    )
