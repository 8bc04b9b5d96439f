"""Compile the Go modules in `lab/programs`, and keep their programs in the cache.

- `machine`: etcd, containerd and small programs. Every cluster needs it. Its other lists of
  modules have newer versions of etcd.
- `kubernetes`: versions of Kubernetes that conda-forge does not have.
- `csi`: the storage driver, for drills with volumes.
- `services`: flannel, CoreDNS and a web server, for drills with Services; kube-network-policies.
- `workloads`: metrics-server and AWS's controllers, for the recipes of the manual.
- `authenticator`: aws-iam-authenticator, with which an API server of EKS identifies the caller.
  Only a test needs it.
- `cloud_controller`: AWS's cloud controller, to compare Regrow with it. Only a benchmark needs it.
- `termination_handler`: aws-node-termination-handler, for that benchmark and the drill `from-nth`.
- `vsphere`: govmomi's simulator of vCenter, for the drill `vsphere`.

go.mod pins the versions of all modules, and go.sum their checksums. The cache keeps the programs
under a digest of everything that they depend on.

`python -m lab.building.modules` compiles only `machine`. It needs no package from PyPI, so
`make drill` runs it while packages are installed.
"""

from __future__ import annotations

import hashlib
import json
import shutil
import sys
import tempfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from lab.building import toolchain
from lab.building.cache import cache_root, make_once
from lab.building.compiling import Target, compile_target
from lab.building.tools import SetupError, run
from lab.progress import Progress
from lab.versions import UPGRADED_TO, Kubernetes

SOURCES = Path(__file__).parents[1] / "programs"
CONTAINERD_VERSION = "v2.3.5"
ATTACHER_VERSION = "v4.13.0"

_CONTAINERD = "github.com/containerd/containerd/v2"
_PLUGINS = "github.com/containernetworking/plugins/plugins"
_ATTACHER = "github.com/kubernetes-csi/external-attacher/v4/cmd/csi-attacher"
_ETCD_TOOLS = ("go.etcd.io/etcd/etcdctl/v3", "go.etcd.io/etcd/etcdutl/v3")

# One module and one `go build`, because these programs share many packages. The tags leave out
# parts of containerd that no local machine uses.
MACHINE = Target(
    "machine",
    (
        "./etcd",
        "./pause",
        *_ETCD_TOOLS,
        *(f"{_CONTAINERD}/cmd/{name}" for name in ("containerd", "containerd-shim-runc-v2", "ctr")),
        *(f"{_PLUGINS}/{name}" for name in ("main/bridge", "main/loopback", "ipam/host-local")),
    ),
    variables=(f"{_CONTAINERD}/version.Version={CONTAINERD_VERSION}",),
    tags=("no_btrfs", "no_devmapper", "no_tracing", "no_zfs", "nri_no_wasm"),
    # Compile faster, because the first drill on a host waits for this build.
    inlined=False,
    title="etcd and containerd",
)
OTHER_ETCD = {
    "3.7": replace(
        MACHINE, packages=("./etcd", *_ETCD_TOOLS), variables=(), pins="etcd-3.7", title="etcd 3.7"
    ),
}
"""The programs that replace the etcd of MACHINE, by their minor version."""
PATCHED_ETCD = replace(
    MACHINE, packages=("./etcd",), variables=(), pins="etcd-3.6", title="etcd 3.6"
)
"""The etcd that `regrow upgrade` runs between kubeadm's 3.6 and 3.7."""
AUTHENTICATOR = Target(
    "authenticator",
    ("sigs.k8s.io/aws-iam-authenticator/cmd/aws-iam-authenticator",),
    inlined=False,
    title="aws-iam-authenticator",
)
CLOUD_CONTROLLER = Target(
    "cloud_controller",
    ("k8s.io/cloud-provider-aws/cmd/aws-cloud-controller-manager",),
    inlined=False,
    title="AWS's cloud controller",
)
TERMINATION_HANDLER = Target(
    "termination_handler",
    ("github.com/aws/aws-node-termination-handler/cmd",),
    title="the Node Termination Handler",
)
VCENTER = Target("vsphere", inlined=False, title="the simulator of vCenter")
# It has the flags of MACHINE and most of its versions of modules, so that Go reuses those packages.
# `lab.building.services` adds the folder flanneld.
SERVICES = Target(
    "services",
    ("./coredns", "./flanneld", "./flannel-cni", "./web", f"{_PLUGINS}/meta/portmap"),
    inlined=False,
    title="CoreDNS and flannel",
)
# `lab.building.network_policies` adds the folder netpol.
POLICIES = replace(SERVICES, packages=("./netpol",), title="kube-network-policies")
METRICS_SERVER = "sigs.k8s.io/metrics-server"
EBS_DRIVER = "github.com/kubernetes-sigs/aws-ebs-csi-driver"
BALANCER_CONTROLLER = "sigs.k8s.io/aws-load-balancer-controller/v3"
WORKLOADS = Target(
    "workloads", ("tool",), inlined=False, title="metrics-server and AWS's controllers"
)
STORAGE = Target(
    "csi",
    (".", _ATTACHER),
    variables=(f"main.version={ATTACHER_VERSION}",),
    title="the storage driver",
)


def compiled(
    target: Target, progress: Progress, add_sources: Callable[[Path], None] | None = None
) -> Path:
    """Return the directory of the target's programs. Compile them if the cache has none.

    `add_sources` may add files to a copy of the target's folder, which is then compiled.
    """
    key = target_key(target)
    directory = cache_root() / "programs" / f"{target.folder}-{key}"

    def compile_into(partial: Path) -> None:
        """Compile the programs into the temporary directory of `make_once`."""
        go = toolchain.find_go(progress)
        with tempfile.TemporaryDirectory(dir=partial) as temporary:
            environment = toolchain.go_environment(go, Path(temporary))
            sources = SOURCES
            if add_sources:
                sources = Path(temporary, "sources")
                add_sources(shutil.copytree(SOURCES / target.folder, sources / target.folder))
            compile_target(target, sources, partial, environment, progress)

    return make_once(directory, compile_into, progress)


def source_of(target: Target | None, module: str, progress: Progress) -> Path:
    """Return the directory of a Go module that the target pins, or else of MODULE@VERSION."""
    environment = toolchain.go_environment(toolchain.find_go(progress), Path(tempfile.gettempdir()))
    listing = run(
        ["go", "mod", "download", "-json", module],
        otherwise=f"{module} could not be fetched: check the network, then run this again.",
        cwd=SOURCES / target.folder if target else SOURCES,
        env=environment,
        attempts=3,
    )
    return Path(json.loads(listing)["Dir"])


def build_storage_driver(progress: Progress) -> Path:
    """Return the directory of the storage driver and the external-attacher.

    Only drills with volumes need them.
    """
    return compiled(STORAGE, progress)


def kubernetes_target(kubernetes: Kubernetes) -> Target:
    """Return how to compile this version of Kubernetes.

    The version is compiled into the programs, because kubeadm needs it to install a cluster.
    """
    package = "k8s.io/component-base/version"
    major, minor = kubernetes.minor.split(".")
    variables = {
        "gitVersion": kubernetes.version,
        "gitMajor": major,
        "gitMinor": minor,
        "gitTreeState": "clean",
    }
    definitions = tuple(f"{package}.{name}={value}" for name, value in variables.items())
    return Target(
        "kubernetes",
        variables=definitions,
        pins="go" if kubernetes == UPGRADED_TO else kubernetes.minor,
        title=f"Kubernetes {kubernetes.version}",
    )


def target_key(target: Target, sources: Path = SOURCES) -> str:
    """Return a digest of everything that the target's programs depend on.

    That is the source code, the versions of the modules, the build flags and the version of Go.
    """
    build_settings = repr((target, target.flags(), toolchain.GO_SERIES))
    digest = hashlib.sha256(build_settings.encode())
    folder = sources / target.folder
    pins = (f"{target.pins}.mod", f"{target.pins}.sum")
    for path in sorted(folder.rglob("*")):
        if path.suffix != ".go" and path.name not in pins:
            continue
        header = f"\0{path.relative_to(folder)}\0".encode()
        digest.update(header + path.read_bytes())
    return digest.hexdigest()[:16]


def main() -> int:
    """Compile the module `machine`, and return the exit code."""
    try:
        compiled(MACHINE, Progress())
    except SetupError as error:
        print(error, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
