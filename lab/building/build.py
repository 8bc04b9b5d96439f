"""Build all programs that the machines of a local cluster run.

`python -m lab.building.build` prints their directory. It has Kubernetes, etcd, containerd, runc,
the CNI plugins, pause and `image.tar`, the container image. `KUBERNETES=1.37` selects another
version of Kubernetes, and `ETCD=3.7` another version of etcd.
"""

import os
import shutil
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lab.building import etcd_35, image, iptables, modules, prebuilt
from lab.building.cache import cache_root, digest, make_once
from lab.building.compiling import Target
from lab.building.tools import SetupError
from lab.paths import PROGRAMS, WorldError
from lab.progress import Progress
from lab.versions import OLD_ETCD, PAUSE_IMAGE, Kubernetes, chosen, chosen_etcd

LOADER = Path("/lib64/ld-linux-x86-64.so.2")
"""The dynamic loader, without which conda-forge's programs do not start. Containers need it too."""
IN_CONTAINERS = (
    "etcd",
    "etcdctl",
    "etcdutl",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kubectl",
    "pause",
)

_KUBE = "kube"
_KUBE_NAMES = (
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kubelet",
    "kubeadm",
    "kubectl",
)


def build(progress: Progress | None = None, kubernetes: Kubernetes | None = None) -> Path:
    """Return the directory of the programs. First build those that are not in the cache.

    Without `kubernetes`, use the version that the variable KUBERNETES selects. Raises SetupError if
    a download or the compiler fails.
    """
    progress = progress or Progress()
    kubernetes = kubernetes or chosen()
    directory = _assembled(kubernetes)
    make_once(directory, lambda partial: _assemble(partial, kubernetes, progress), progress)
    return directory / "bin"


def is_built(kubernetes: Kubernetes | None = None) -> bool:
    """Return whether the cache has all programs, so that `build` returns at once."""
    return _assembled(kubernetes or chosen()).is_dir()


def _assembled(kubernetes: Kubernetes) -> Path:
    """Return the cache directory for all programs of a machine.

    Its name has a digest of everything that the programs depend on.
    """
    parts = [
        *map(modules.target_key, _machine_targets(kubernetes)),
        repr((prebuilt.RUNC, PROGRAMS, PAUSE_IMAGE, IN_CONTAINERS)),
        Path(image.__file__).read_text(),
    ]
    if kubernetes.prebuilt:
        parts.append(repr(prebuilt.KUBERNETES))
    else:
        target = modules.kubernetes_target(kubernetes)
        parts.append(modules.target_key(target))
    if chosen_etcd(kubernetes) == OLD_ETCD:
        parts.append(etcd_35.VERSION)
    key = digest(*parts)
    return cache_root() / "programs" / f"{kubernetes.version}-{key}"


def _machine_targets(kubernetes: Kubernetes) -> list[Target]:
    """Return what is compiled besides Kubernetes. Later programs replace earlier ones."""
    other_etcd = modules.OTHER_ETCD.get(chosen_etcd(kubernetes))
    return [modules.MACHINE, other_etcd] if other_etcd else [modules.MACHINE]


def _assemble(directory: Path, kubernetes: Kubernetes, progress: Progress) -> None:
    """Fill `directory`/bin with all programs of a machine, and with the container image.

    The packages of conda-forge are fetched while Go compiles. A compiled Kubernetes is one program,
    `kube`, with a symbolic link for each of its names.
    """
    binaries = directory / "bin"
    fetched = directory / "fetched"
    binaries.mkdir()
    fetched.mkdir()
    packages = [*prebuilt.RUNC]
    targets = _machine_targets(kubernetes)
    if kubernetes.prebuilt:
        packages += prebuilt.KUBERNETES
    else:
        targets.append(modules.kubernetes_target(kubernetes))
    with ThreadPoolExecutor() as pool:
        fetching = pool.submit(prebuilt.fetch, packages, fetched)
        compiled = [modules.compiled(target, progress) for target in targets]
        with progress.watching(lambda: f"fetching {prebuilt.names(packages)} from conda-forge"):
            fetching.result()
    for part in (*compiled, fetched):
        shutil.copytree(part, binaries, copy_function=_link, dirs_exist_ok=True)
    shutil.rmtree(fetched)
    if not kubernetes.prebuilt:
        for name in _KUBE_NAMES:
            (binaries / name).symlink_to(_KUBE)
    progress.say("Packing etcd and Kubernetes into a container image.")
    kubeadm_images = image.image_names(binaries / "kubeadm", kubernetes.version)
    add_ons = (image.KUBE_PROXY, image.COREDNS)
    names = {name for name in kubeadm_images if not any(part in name for part in add_ons)}
    files = dict(_in_containers(binaries))
    if chosen_etcd(kubernetes) == OLD_ETCD:
        names.add(f"registry.k8s.io/etcd:{etcd_35.IMAGE_TAG}")
        files |= _old_etcd(progress)
        # Kubernetes' images of etcd 3.5 have no etcdutl.
        del files[f"{image.FOLDER}/etcdutl"]
    image.write_image(binaries / "image.tar", files, sorted({PAUSE_IMAGE, *names}))


def _link(source: str, target: str) -> None:
    Path(target).unlink(missing_ok=True)
    os.link(source, target)


def _in_containers(binaries: Path) -> Iterator[tuple[str, Path]]:
    """Yield each file of the container image: its path in the image, and its path on this host."""
    for name in (*IN_CONTAINERS, _KUBE):
        if (binaries / name).exists():
            yield f"usr/local/bin/{name}", binaries / name
    if LOADER.exists():
        yield str(LOADER).removeprefix("/"), LOADER.resolve()


def _old_etcd(progress: Progress) -> dict[str, Path]:
    """Return etcd 3.5 with its libraries, by their paths in the image."""
    folder = etcd_35.programs(progress)
    programs = {f"{image.FOLDER}/{name}": folder / name for name in ("etcd", "etcdctl")}
    return programs | iptables.libraries(programs.values())


def main() -> int:
    """Build the programs, print their directory and return the exit code."""
    try:
        print(build())
    except (SetupError, WorldError) as error:
        print(error, file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("Interrupted. The next run goes on where this one stopped.", file=sys.stderr)
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
