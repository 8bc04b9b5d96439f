"""The versions of Kubernetes and etcd that a local cluster can run.

`make drill KUBERNETES=1.37` selects one. The default is the version that is installed fastest.
etcd has the minor version that kubeadm would install, unless `ETCD=3.7` selects another.
"""

from __future__ import annotations

import os
from dataclasses import dataclass

from lab.paths import WorldError

VARIABLE = "KUBERNETES"
ETCD_VARIABLE = "ETCD"
ETCD = {"3.6": "3.6.8", "3.7": "3.7.0"}
"""The full version of each etcd that is compiled here, by its minor version."""
OLD_ETCD = "3.5"
"""The etcd of kubeadm up to 1.33. It runs only in the etcd pods of a cluster by plain kubeadm."""
PAUSE_IMAGE = "registry.k8s.io/pause:3.10.2"
"""The sandbox image in containerd's configuration. kubeadm may list another version."""


@dataclass(frozen=True)
class Kubernetes:
    """One version of Kubernetes.

    `prebuilt` says that conda-forge has its programs, so that they need not be compiled here.
    `etcd` is the minor version of etcd that its kubeadm installs.
    """

    minor: str
    version: str
    prebuilt: bool
    etcd: str


OFFERED = (
    Kubernetes("1.34", "v1.34.3", prebuilt=True, etcd="3.6"),
    Kubernetes("1.37", "v1.37.3", prebuilt=False, etcd="3.7"),
)
"""The versions that users can select. The first one is the default."""
UPGRADED_FROM = Kubernetes("1.36", "v1.36.8", prebuilt=False, etcd="3.6")
"""The first version in the drill that upgrades Kubernetes. Other drills do not need it."""
UPGRADED_TO = OFFERED[-1]


def chosen(minor: str | None = None) -> Kubernetes:
    """Return the version for `minor`, such as 1.37.

    Without `minor`, the environment variable KUBERNETES decides, and then the first of `OFFERED`. A
    full version, such as v1.37.3, is accepted too. Raise WorldError for an unknown version.
    """
    minor = minor or os.environ.get(VARIABLE) or OFFERED[0].minor
    for kubernetes in (*OFFERED, UPGRADED_FROM):
        spellings = (kubernetes.minor, kubernetes.version, kubernetes.version.removeprefix("v"))
        if minor.strip() in spellings:
            return kubernetes
    offered = " or ".join(kubernetes.minor for kubernetes in OFFERED)
    raise WorldError(
        f"A local cluster cannot run Kubernetes {minor!r}: set {VARIABLE} to {offered}."
    )


def chosen_etcd(kubernetes: Kubernetes | None = None) -> str:
    """Return the minor version of etcd. Raise WorldError if ETCD names an unknown one."""
    kubernetes = kubernetes or chosen()
    typed = os.environ.get(ETCD_VARIABLE, "").strip() or kubernetes.etcd
    for minor, version in ETCD.items():
        if typed.removeprefix("v") in (minor, version):
            return minor
    if typed.removeprefix("v") == OLD_ETCD and kubernetes == OFFERED[0]:
        return OLD_ETCD
    offered = f"{' or '.join(ETCD)}, or to {OLD_ETCD} with Kubernetes {OFFERED[0].minor}"
    raise WorldError(
        f"A local cluster cannot run etcd {typed!r}: set {ETCD_VARIABLE} to {offered}."
    )
