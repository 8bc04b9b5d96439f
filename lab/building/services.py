"""Build what a local cluster needs for real Services: kube-proxy, CoreDNS and flannel.

The images have the names and the paths that the manifests of kubeadm and of flannel expect, so that
these manifests run unchanged. kube-proxy has the version of conda-forge in every cluster. It may be
three minor versions older than the API server (Kubernetes, "Version Skew Policy").
"""

from __future__ import annotations

import os
import re
import shutil
import tempfile
from pathlib import Path

from lab.building import image, iptables, modules, prebuilt
from lab.building.build import build
from lab.building.cache import digest, make_once
from lab.paths import SERVICE_IMAGES
from lab.progress import Progress
from lab.versions import Kubernetes, chosen

FLANNEL_MANIFEST = "kube-flannel.yml"
"""The name of flannel's manifest in the directory of the programs."""
WEB_IMAGE = "localhost/regrow/web:drill"
"""The image of `lab/programs/services/web`."""
_FLANNEL = "github.com/flannel-io/flannel"


def build_with_services(progress: Progress, kubernetes: Kubernetes | None = None) -> Path:
    """Return a directory with all that `build` makes, with further images and flannel's manifest.

    Machines with these programs run kubeadm's add-ons, and have no pod network of their own.
    """
    kubernetes = kubernetes or chosen()
    basic = build(progress, kubernetes)
    sources = [Path(file).read_text() for file in (__file__, iptables.__file__)]
    key = digest(modules.target_key(modules.SERVICES), repr(prebuilt.KUBE_PROXY), *sources)
    directory = basic.parent.with_name(f"{basic.parent.name}-services-{key}")

    def assemble(partial: Path) -> None:
        flannel = modules.source_of(modules.SERVICES, _FLANNEL, progress)
        compiled = modules.compiled(
            modules.SERVICES, progress, lambda module: _add_flanneld(flannel, module)
        )
        programs = partial / "bin"
        shutil.copytree(basic, programs, symlinks=True, copy_function=os.link)
        os.link(compiled / "portmap", programs / "portmap")
        shutil.copyfile(flannel / "Documentation" / FLANNEL_MANIFEST, programs / FLANNEL_MANIFEST)
        with (
            progress.watching(lambda: "fetching kube-proxy and iptables, and packing the images"),
            tempfile.TemporaryDirectory(dir=partial) as scratch,
        ):
            _write_images(programs, compiled, Path(scratch), kubernetes)

    return make_once(directory, assemble, progress) / "bin"


def _add_flanneld(flannel: Path, module: Path) -> None:
    """Put flannel's main program into the module, without two backends that no cluster here uses.

    `udp` needs a C compiler, and `tencentvpc` needs a large SDK.
    """
    main = (flannel / "main.go").read_text()
    for backend in ("udp", "tencentvpc"):
        main = main.replace(f'_ "{_FLANNEL}/pkg/backend/{backend}"', "")
    (module / "flanneld").mkdir()
    (module / "flanneld" / "main.go").write_text(main)


def _write_images(programs: Path, compiled: Path, scratch: Path, kubernetes: Kubernetes) -> None:
    prebuilt.fetch([prebuilt.KUBE_PROXY], scratch)
    copy = Path("/bin/cp").resolve()
    # kube-proxy and flannel share one image, because both need iptables.
    node_network = {
        f"{image.FOLDER}/kube-proxy": scratch / "kube-proxy",
        f"{image.FOLDER}/cp": copy,
        "opt/bin/flanneld": compiled / "flanneld",
        "flannel": compiled / "flannel-cni",
        **iptables.libraries([copy]),
        **iptables.files(scratch),
    }
    of_kubeadm = image.image_names(programs / "kubeadm", kubernetes.version)
    proxy, dns = (
        next(name for name in of_kubeadm if add_on in name)
        for add_on in (image.KUBE_PROXY, image.COREDNS)
    )
    of_flannel = re.findall(r"image: (\S+)", (programs / FLANNEL_MANIFEST).read_text())
    folder = programs / SERVICE_IMAGES
    folder.mkdir()
    image.write_image(folder / "network.tar", node_network, sorted({proxy, *of_flannel}))
    for program, name in (("coredns", dns), ("web", WEB_IMAGE)):
        files = {program: compiled / program}
        image.write_image(folder / f"{program}.tar", files, [name], Entrypoint=[f"/{program}"])
