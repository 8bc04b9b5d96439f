"""Prepares a stock machine as a Node of either role, for an image or at its first boot.

The system is Debian, Ubuntu or Amazon Linux 2023. Each requirement is checked, corrected if it is
wrong, and checked again. So a second run changes nothing, and an interrupted run can be repeated.

The requirements come in three steps, and their order matters:

1. `of_the_machine` has the kernel's settings, the SSM Agent and Regrow's own files.
2. `packages` has the sources, then the packages, then their services.
3. `decided_by` has everything for which the installed kubeadm must be asked.
"""

from __future__ import annotations

import argparse
import json
import platform
import re
import shutil
import sys
from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass
from pathlib import Path

from ..base.failures import NodeError
from ..base.machine import Image, log, read_image, run
from .packages import (
    Download,
    Enabled,
    EtcdTools,
    File,
    Images,
    InitialVersion,
    OwnFiles,
    Package,
    Packages,
    Updates,
)
from .requirements import COMMAND_S, IP_FORWARD, Given, KernelSetting, Requirement, of_the_kernel
from .rpm import RpmPackages, RpmUpdates, repository

SYSTEM_FILE = Path("/etc/os-release")
SOURCES_FILE = Path("/etc/regrow/sources.json")
SOURCES = ("kubernetes_source", "containerd_source", "etcd_source")
OWN_FOLDER = Path("/opt/regrow")
FIT, MENDED, AMISS = "fit", "mended", "amiss"
AMAZON_LINUX = "amzn"
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
KUBERNETES_PACKAGES = ("kubelet", "kubeadm", "kubectl")
TOOLS = (Package("cri-tools"), Package("zstd"))
MODULES = ("overlay", "br_netfilter")
BRIDGED = (
    KernelSetting("net.bridge.bridge-nf-call-iptables", "1", module="br_netfilter"),
    KernelSetting("net.bridge.bridge-nf-call-ip6tables", "1", module="br_netfilter"),
)
SSM_AGENT = Given(
    "SSM Agent",
    (
        Path("/lib/systemd/system/amazon-ssm-agent.service"),
        Path("/etc/systemd/system/amazon-ssm-agent.service"),
        Path("/etc/systemd/system/snap.amazon-ssm-agent.amazon-ssm-agent.service"),
    ),
    "install amazon-ssm-agent as AWS's guide for this system says; Regrow needs it to run "
    "commands here",
)
CONTAINERD = """# Written by Regrow's prepare.py, which writes it again when it differs.
# containerd 1 reads this version, and so does 2.
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{sandbox}"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
SystemdCgroup = true
"""
NETWORKD = """# Written by Regrow's prepare.py: an upgrade of systemd starts networkd again, and
# that would take away the routes and rules of the pods' network (networkd.conf(5)).
[Network]
ManageForeignRoutes=no
ManageForeignRoutingPolicyRules=no
"""
OPEN_FILES = """# Written by Regrow's prepare.py: the unit of containerd 2 sets no limit, so
# containers would get systemd's soft limit of 1,024 open files (containerd/containerd#8924).
[Service]
LimitNOFILE=1048576
"""
NEEDRESTART = """# Written by Regrow's prepare.py: after an unattended upgrade of a library, Ubuntu
# would restart these services on all machines in the same hour, without a drain.
$nrconf{override_rc}{qr(^(containerd|kubelet|regrow-))} = 0;
"""
LIMITS = """# Written by Regrow's prepare.py: with the kernel's own limits of inotify,
# `kubectl logs -f` fails from about 50 pods. A file with a later name overrides these values.
fs.inotify.max_user_instances = 8192
fs.inotify.max_user_watches = 524288
vm.max_map_count = 524288
kernel.pid_max = 4194304
"""
CONTAINERD_SERIES = "2.3"
"""The series that the tests run. It has long-term support (containerd, RELEASES.md)."""

OLDEST = (1, 31)
"""The first version whose kubeadm reads the configuration of `configuration.py`.

The format of that configuration is kubeadm.k8s.io/v1beta4.
"""


@dataclass(frozen=True)
class Versions:
    """The wanted versions, such as 1.36 or 1.36.3, and the sources of the packages.

    An empty source means the usual one. Sources of apt are written as in sources.list, without
    `deb`. Those of dnf are a baseurl. A source on this machine's own disk (file:) needs no key.

    containerd 1 will soon be too old. The kubelet of 1.36 warns that 1.37 will not accept it
    (CRILosingSupport).
    """

    kubernetes: str
    containerd: str = "2"
    kubernetes_source: str = ""
    containerd_source: str = ""
    etcd_source: str = "https://github.com/etcd-io/etcd/releases/download"
    updates: bool = False


@dataclass(frozen=True)
class System:
    """The operating system, such as ubuntu and noble, and its processor, such as amd64."""

    distribution: str
    codename: str
    architecture: str


@dataclass(frozen=True)
class Kubeadm:
    """The installed kubeadm: its version, and the images that it needs."""

    version: str
    images: tuple[str, ...]

    def image(self, name: str) -> str:
        """Return the full name of the image that is called `name`, such as `etcd`, with its tag."""
        matches = (image for image in self.images if f"/{name}:" in image)
        return next(matches)


@dataclass(frozen=True)
class Finding:
    """The result of checking one requirement.

    - `state` is FIT if the requirement was met, MENDED if it was corrected, and otherwise AMISS.
    - `found` is the problem that was corrected, or the problem that remains.
    - `fix` says what the operator can do. It is only set for AMISS.
    """

    name: str
    state: str
    found: str = ""
    fix: str = ""


def packages(wanted: Versions, system: System) -> tuple[Requirement, ...]:
    """Return the requirements for the packages: their sources, themselves and their services.

    On Amazon Linux the packages come from dnf, and on other systems from apt. The services of
    containerd and the kubelet must be enabled on both.
    """
    major_and_minor = wanted.kubernetes.split(".")[:2]
    minor = ".".join(major_and_minor)
    url = f"https://pkgs.k8s.io/core:/stable:/v{minor}"
    if system.distribution == AMAZON_LINUX:
        installed = by_dnf(wanted, url)
        updates: Requirement = RpmUpdates(("containerd",) if "." in wanted.containerd else ())
    else:
        installed, updates = by_apt(wanted, system, url), Updates()
    return (*installed, *[updates] * wanted.updates, Enabled("containerd"), Enabled("kubelet"))


def by_dnf(wanted: Versions, kubernetes: str) -> tuple[Requirement, ...]:
    """Return the sources and packages for dnf.

    `kubernetes` is the URL of the usual source for this minor version. By default, containerd is
    Amazon's own, in the version of the system's release.
    """
    sources = {
        "kubernetes": wanted.kubernetes_source or f"{kubernetes}/rpm/",
        "containerd": wanted.containerd_source,
    }
    repositories = [repository(name, url) for name, url in sources.items() if url]
    kubernetes_packages = [Package(name, wanted.kubernetes) for name in KUBERNETES_PACKAGES]
    containerd = Package("containerd", wanted.containerd)
    to_install = (containerd, *kubernetes_packages, *TOOLS)
    return (*repositories, RpmPackages(to_install))


def by_apt(wanted: Versions, system: System, kubernetes: str) -> tuple[Requirement, ...]:
    """Return the sources, their keys and the packages for apt.

    `kubernetes` is the URL of the usual source for this minor version. By default, containerd comes
    from Docker's source.
    """
    docker = f"https://download.docker.com/linux/{system.distribution} {system.codename} stable"
    kubernetes_entry = wanted.kubernetes_source or f"{kubernetes}/deb/ /"
    containerd_entry = wanted.containerd_source or docker
    sources = (
        *source("kubernetes", kubernetes_entry, "Release.key"),
        *source("containerd", containerd_entry, "gpg"),
    )
    keys = tuple(part for part in sources if isinstance(part, Download))
    kubernetes_packages = [Package(name, wanted.kubernetes) for name in KUBERNETES_PACKAGES]
    containerd = Package("containerd.io", wanted.containerd, CONTAINERD_SERIES)
    to_install = (containerd, *kubernetes_packages, *TOOLS, Package("conntrack"))
    return (*sources, Packages(to_install, keys=keys))


def source(name: str, entry: str, key: str) -> tuple[Requirement, ...]:
    """Return apt's file for this source, and the key that signs its packages.

    `entry` is a line of sources.list without `deb`. `key` is the name of the key's file, which is
    beside the packages. A source on this machine's own disk is trusted without a key. If the
    entry's options in brackets say how apt trusts the source, Regrow adds no key either.
    """
    file = Path(f"/etc/apt/sources.list.d/regrow-{name}.list")
    options: list[str] = []
    if bracketed := re.fullmatch(r"\s*\[([^]]*)\]\s*(\S.*)", entry):
        options, entry = bracketed[1].split(), bracketed[2]
    url = entry.split()[0]
    names_trust = any(one.startswith(("signed-by=", "trusted=yes")) for one in options)
    keys: list[Download] = []
    if not names_trust and url.startswith("file:"):
        options.append("trusted=yes")
    elif not names_trust:
        keyring = Path(f"/etc/apt/keyrings/regrow-{name}.asc")
        keys.append(Download(keyring, f"{url.rstrip('/')}/{key}"))
        options.append(f"signed-by={keyring}")
    return (*keys, File(file, f"deb [{' '.join(options)}] {entry}\n"))


def of_the_machine(image: Image) -> tuple[Requirement, ...]:
    """Return the requirements that are the same for all versions of Kubernetes.

    Kernel settings appear twice: for the running kernel, and in a file for later boots.

    `OwnFiles` copies the folders `node` and `kubernetes` to /opt/regrow. Its source is the copy of
    Regrow that contains this module.
    """
    module_lines = [f"{module}\n" for module in MODULES]
    modules = "".join(module_lines)
    kernel_settings = (IP_FORWARD, *BRIDGED)
    setting_lines = [f"{setting.name} = {setting.value}\n" for setting in kernel_settings]
    settings = "".join(setting_lines)
    own_source = Path(__file__).resolve().parents[2]
    return (
        *of_the_kernel(image),
        File(Path("/etc/modules-load.d/regrow.conf"), modules),
        File(Path("/etc/sysctl.d/90-regrow.conf"), settings),
        File(Path("/etc/sysctl.d/05-regrow-limits.conf"), LIMITS),
        File(Path("/etc/systemd/networkd.conf.d/regrow.conf"), NETWORKD),
        File(Path("/etc/needrestart/conf.d/regrow.conf"), NEEDRESTART),
        *BRIDGED,
        SSM_AGENT,
        OwnFiles(own_source, OWN_FOLDER),
    )


def decided_by(kubeadm: Kubeadm, wanted: Versions, system: System) -> tuple[Requirement, ...]:
    """Return the requirements that depend on the installed kubeadm, such as its images.

    etcd's tools get the version of kubeadm's etcd image. For example, the tag 3.6.5-0 means 3.6.5.
    """
    etcd_image = kubeadm.image("etcd")
    etcd_tag = etcd_image.rpartition(":")[2]
    without_revision = etcd_tag.partition("-")[0]
    etcd_version = without_revision.lstrip("v")
    sandbox_image = kubeadm.image("pause")
    return (
        File(
            Path("/etc/systemd/system/containerd.service.d/10-regrow.conf"),
            OPEN_FILES,
            then=("sh", "-c", "systemctl daemon-reload && systemctl restart containerd"),
        ),
        File(
            Path("/etc/containerd/config.toml"),
            CONTAINERD.format(sandbox=sandbox_image),
            then=("systemctl", "restart", "containerd"),
        ),
        File(
            Path("/etc/crictl.yaml"), "runtime-endpoint: unix:///run/containerd/containerd.sock\n"
        ),
        Images(kubeadm.images, kubeadm.version),
        EtcdTools(etcd_version, wanted.etcd_source, system.architecture),
        InitialVersion(kubeadm.version),
    )


def this_system() -> System:
    """Read the operating system from /etc/os-release. Raise NodeError if it is not supported."""
    text = SYSTEM_FILE.read_text()
    lines = re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE)
    release = {name: value.strip('"') for name, value in lines}
    distribution = release.get("ID", "")
    version = release.get("VERSION_ID")
    is_amazon_linux = (distribution, version) == (AMAZON_LINUX, "2023")
    if distribution not in ("debian", "ubuntu") and not is_amazon_linux:
        name = release.get("PRETTY_NAME", "no known system")
        raise NodeError(
            f"this is {name}; only Debian, Ubuntu and Amazon Linux 2023 can be prepared"
        )
    processor = platform.machine()
    architecture = ARCHITECTURES.get(processor, processor)
    return System(distribution, release.get("VERSION_CODENAME", ""), architecture)


def this_kubeadm() -> Kubeadm:
    """Ask the installed kubeadm for its version, and for the images of that version."""
    version = run(["kubeadm", "version", "--output", "short"], timeout_s=COMMAND_S).strip()
    command = ["kubeadm", "config", "images", "list", "--kubernetes-version", version]
    images = run(command, timeout_s=COMMAND_S).split()
    return Kubeadm(version, tuple(images))


def prepare(wanted: Versions, *, fix: bool = True) -> Iterator[Finding]:
    """Check the machine, and with `fix` correct it. Yield a finding for each requirement.

    The requirements of kubeadm itself are checked once it is installed. If one requirement stays
    unmet, the others are still checked.
    """
    system = this_system()
    for requirement in (*of_the_machine(read_image()), *packages(wanted, system)):
        yield check(requirement, fix=fix)
    if shutil.which("kubeadm"):
        for requirement in decided_by(this_kubeadm(), wanted, system):
            yield check(requirement, fix=fix)


def check(requirement: Requirement, *, fix: bool) -> Finding:
    """Check one requirement, and with `fix` correct it.

    If the check itself fails, the requirement is not met, and its fix may help. For example, a
    program may be damaged.
    """
    before = _problem(requirement)
    if before is None:
        return Finding(requirement.name, FIT)
    after: str | None = before
    if fix:
        try:
            requirement.fix_it()
            after = _problem(requirement)
        except (NodeError, OSError) as problem:
            after = str(problem)
    if after is None:
        return Finding(requirement.name, MENDED, before)
    return Finding(requirement.name, AMISS, after, requirement.fix)


def _problem(requirement: Requirement) -> str | None:
    """Return the requirement's problem, or None. If the check fails, its error is the problem."""
    try:
        return requirement.problem()
    except (NodeError, OSError) as problem:
        return str(problem)


def apply(arguments: list[str]) -> None:
    """Prepare the machine at its first boot, with the arguments of prepare.py.

    Raises NodeError if something is still wrong.
    """
    wanted = wanted_by(parse(arguments))
    findings = list(prepare(wanted))
    for finding in findings:
        if finding.state != FIT:
            log(line(finding))
    if any(finding.state == AMISS for finding in findings):
        raise NodeError(
            "this machine could not be prepared as a Node; the remaining problems are above"
        )


def line(finding: Finding) -> str:
    """Return a finding as one line: its state, its name, the problem and any advice."""
    text = f"{finding.state:<7} {finding.name}"
    if finding.state == FIT:
        return text
    text += f": {finding.found}"
    if finding.state == AMISS:
        text += f"; {finding.fix}"
    return text


def summary(findings: Iterable[Finding]) -> str:
    """Return the last line of the output, which counts the findings with the worst state."""
    states = [finding.state for finding in findings]
    if AMISS in states:
        return f"{states.count(AMISS)} amiss: this machine cannot be a Node yet"
    if MENDED in states:
        return f"{states.count(MENDED)} mended"
    return "nothing to do: this machine is fit"


def parse(arguments: list[str] | None = None) -> argparse.Namespace:
    """Parse the command line of prepare.py, and exit if the Kubernetes version is unusable.

    Without --kubernetes, the version comes from the image's settings. A leading `v` is removed.
    """
    defaults = Versions("")
    parser = argparse.ArgumentParser(
        prog="prepare.py", description="Prepare this machine as a Node. Run it as root."
    )
    add = parser.add_argument
    add(
        "--kubernetes",
        metavar="VERSION",
        help="1.36.3, or 1.36 for its newest; default: what the image says",
    )
    add(
        "--containerd",
        metavar="VERSION",
        default=defaults.containerd,
        help=f"default: %(default)s, for which apt takes {CONTAINERD_SERIES} if it can",
    )
    add(
        "--kubernetes-source",
        metavar="SOURCE",
        default="",
        help="as in sources.list, or a baseurl of dnf; default: pkgs.k8s.io",
    )
    add(
        "--containerd-source",
        metavar="SOURCE",
        default="",
        help="the same; default: download.docker.com, or Amazon's own",
    )
    add(
        "--etcd-source",
        metavar="URL",
        default="",
        help=f"with etcd's releases; default: {defaults.etcd_source}",
    )
    add("--update", action="store_true", help="also install the system's pending security updates")
    add(
        "--check",
        action="store_true",
        help="change nothing; exit code 1 if a requirement is not met",
    )
    add("--output", choices=("text", "json"), default="text")
    options = parser.parse_args(arguments)
    given_version = options.kubernetes or read_image().kubernetes_version or ""
    options.kubernetes = given_version.lstrip("v")
    if not re.fullmatch(r"\d+\.\d+(\.\d+)?", options.kubernetes):
        parser.error("--kubernetes takes a version such as 1.36.3")
    version_parts = options.kubernetes.split(".")
    version_numbers = tuple(map(int, version_parts))
    if version_numbers[:2] < OLDEST:
        oldest = ".".join(map(str, OLDEST))
        parser.error(f"--kubernetes is {options.kubernetes}; Regrow needs {oldest} or newer")
    return options


def wanted_by(options: argparse.Namespace) -> Versions:
    """Return the versions and sources that the command line asks for."""
    given = {name: getattr(options, name) for name in SOURCES if getattr(options, name)}
    sources = {**own_sources(), **given}
    return Versions(options.kubernetes, options.containerd, **sources, updates=options.update)


def own_sources(path: Path = SOURCES_FILE) -> dict[str, str]:
    """Return the mirrors that this machine's image names, by the fields of `Versions`."""
    if not path.exists():
        return {}
    try:
        sources = json.loads(path.read_text())
    except ValueError as problem:
        raise NodeError(f"{path} is not valid JSON: {problem}") from problem
    if not isinstance(sources, dict) or not all(
        name in SOURCES and isinstance(source, str) for name, source in sources.items()
    ):
        raise NodeError(f"{path} must be an object that has only the texts {', '.join(SOURCES)}")
    return sources


def main() -> int:
    """Prepare or check the machine, and print the findings. Return 0 if the machine is fit."""
    options = parse()
    findings = []
    try:
        for finding in prepare(wanted_by(options), fix=not options.check):
            findings.append(finding)
            if options.output == "text":
                print(line(finding), flush=True)
    except NodeError as problem:
        print(f"failed: {problem}", file=sys.stderr)
        return 1
    fit = all(finding.state != AMISS for finding in findings)
    if options.output == "json":
        requirements = [asdict(finding) for finding in findings]
        report = {"fit": fit, "requirements": requirements}
        print(json.dumps(report, indent=1))
    else:
        print(summary(findings))
    return 0 if fit else 1


if __name__ == "__main__":
    sys.exit(main())
