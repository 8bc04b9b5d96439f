"""Install compiled programs from conda-forge, without conda.

Each package is pinned by version, build and SHA-256. The programs expect their libraries in `lib/`
below the directory of a machine's programs.

rattler is imported late, because the check of the host needs this module before it is installed.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from lab.building.tools import SetupError
from lab.paths import PROGRAMS

if TYPE_CHECKING:
    from rattler import RepoDataRecord

CHANNEL = "https://conda.anaconda.org/conda-forge"
_PLATFORM = "linux-64"
_REMEDY = "check the network, then run this again."


@dataclass(frozen=True)
class Package:
    """A package of conda-forge, and the files in it that a machine needs."""

    name: str
    version: str
    build: str
    sha256: str
    files: tuple[str, ...]
    archive: str = "conda"


KUBERNETES = (
    Package(
        "kubernetes-server",
        "1.34.3",
        "h6950dcc_0",
        "631a0431adb3dde7c9599b4dc0f8b8b2c53d2c7bb3b1dc558f66adef0024c907",
        ("bin/kube-apiserver", "bin/kube-controller-manager", "bin/kube-scheduler"),
    ),
    Package(
        "kubernetes-node",
        "1.34.3",
        "h6950dcc_0",
        "d1f62e267993e810823d9feecd9937b0295115d285a703e345630a9df4131c16",
        ("bin/kubeadm", "bin/kubelet"),
    ),
    Package(
        "kubernetes-client",
        "1.34.3",
        "h6950dcc_0",
        "1d64241b9bc5bd6513094543b98e19ce80918b9df392cee6e001aebaafadcc8e",
        ("bin/kubectl",),
    ),
)
KUBE_PROXY = replace(KUBERNETES[1], files=("bin/kube-proxy",))
ETCD = Package(
    "etcd",
    "3.4.16",
    "ha8f183a_0",
    "0ecaf7feef2caa0eb0d9f7fb5054c40a54d269167020ec870f8697617361e8a4",
    ("bin/etcd",),
    archive="tar.bz2",
)
"""This is too old for kubeadm, but enough for an API server."""
RUNC = (
    Package(
        "runc",
        "1.4.1",
        "hc050d84_0",
        "6966bf948a415cb97c4858720245dfe7083d9ecbd3a5260671bb65f92c891250",
        ("bin/runc",),
    ),
    Package(
        "libseccomp",
        "2.6.0",
        "hb03c661_0",
        "5702c323cc6e1b9327f4f2aad32269301a4189944cdc847ee3ac9d6f96694d24",
        ("lib/libseccomp.so.2",),
    ),
)


def names(packages: Sequence[Package]) -> str:
    return ", ".join(package.name for package in packages)


def fetch(packages: Sequence[Package], binaries: Path) -> None:
    """Put the programs of the packages into `binaries`, and the libraries into `lib/` below it.

    Only the `files` of each package are kept. Raises SetupError if a package cannot be installed.
    """
    scratch = binaries / ".conda"
    # runc runs a copy of itself from memory, so it finds libraries only by an absolute path.
    _install([_record(package) for package in packages], scratch, PROGRAMS)
    files = [file for package in packages for file in package.files]
    for file in files:
        target = binaries / file.removeprefix("bin/")
        target.parent.mkdir(parents=True, exist_ok=True)
        installed = scratch / "installed" / file
        installed.resolve().rename(target)
    shutil.rmtree(scratch)


def fetch_matching(wanted: Sequence[str], binaries: Path) -> None:
    """Install packages such as `etcd >=3.4` for this host, as conda-forge's index lists them.

    This is for platforms without pinned builds. `binaries` gets a link to each program.
    """
    from rattler import VirtualPackage, solve
    from rattler.exceptions import GatewayError, SolverError

    host = [found.into_generic() for found in VirtualPackage.detect()]
    try:
        records = asyncio.run(solve([CHANNEL], wanted, virtual_packages=host))
    except GatewayError as error:
        raise SetupError(f"conda-forge's index could not be read: {_REMEDY}\n  {error}") from error
    except SolverError as error:
        raise SetupError(
            f"conda-forge has no {', '.join(wanted)} for this host: use Linux on x86_64.\n  {error}"
        ) from error
    _install(records, binaries / ".conda", None)
    shutil.rmtree(binaries / ".conda" / "downloaded")
    for program in (binaries / ".conda" / "installed" / "bin").iterdir():
        (binaries / program.name).symlink_to(program.relative_to(binaries))


def _install(records: list[RepoDataRecord], folder: Path, used_from: str | None) -> None:
    from rattler import install
    from rattler.exceptions import InstallerError

    job = install(
        records,
        target_prefix=folder / "installed",
        cache_dir=folder / "downloaded",
        alternative_target_prefix=used_from,
        show_progress=False,
    )
    try:
        asyncio.run(job)
    except InstallerError as error:
        listed = ", ".join(record.name.normalized for record in records)
        raise SetupError(
            f"{listed} could not be installed from conda-forge: {_REMEDY}\n  {error}"
        ) from error


def _record(package: Package) -> RepoDataRecord:
    """Describe a pinned package for rattler, so that it needs no index of the channel."""
    from rattler import BuildString, PackageRecord, RepoDataRecord

    file = f"{package.name}-{package.version}-{package.build}.{package.archive}"
    build_number = package.build.rpartition("_")[2]
    record = PackageRecord(
        package.name,
        package.version,
        BuildString(package.build),
        int(build_number),
        _PLATFORM,
        sha256=bytes.fromhex(package.sha256),
    )
    url = f"{CHANNEL}/{_PLATFORM}/{file}"
    return RepoDataRecord(record, file, url, CHANNEL)
