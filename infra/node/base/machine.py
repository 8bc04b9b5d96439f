"""This machine: the settings of its image, its programs, its files and its log."""

from __future__ import annotations

import fcntl
import json
import os
import re
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any

from .failures import NodeError, ProgramError, UnfinishedError
from .metadata import Identity

IMAGE_FILE = Path("/etc/regrow/image.json")
HOSTS_FILE = Path("/etc/hosts")
ADMIN_KUBECONFIG = Path("/etc/kubernetes/admin.conf")
KUBELET_CLIENT = Path("/var/lib/kubelet/pki/kubelet-client-current.pem")
ETCD_MANIFEST = Path("/etc/kubernetes/manifests/etcd.yaml")
CLUSTER_CA = Path("/etc/kubernetes/pki/ca.crt")
# This folder is in memory (tmpfs), so its content is lost when the machine stops.
SECRETS_FOLDER = Path("/run/regrow")
STATE_FOLDER = Path("/var/lib/regrow")
CLUSTER_FILE = STATE_FOLDER / "cluster.json"
OPTIONS_FILE = STATE_FOLDER / "options.json"
PATCHES = Path("/etc/regrow/patches")
CREDENTIAL_PROVIDER = Path("/etc/regrow/credential-provider/config.json")
CONSOLE = Path("/dev/console")
BACKUP_PARAMETER = "founder/backup"
# Matches a bootstrap token in the output of any program.
TOKEN = re.compile(r"\b[a-z0-9]{6}\.[a-z0-9]{16}\b")
NO_ROOM = re.compile(r"^.*(no space left on device|out of memory).*$", re.IGNORECASE | re.MULTILINE)


@dataclass(frozen=True)
class Image:
    """The settings that this machine image needs beside kubeadm's defaults.

    A stock image needs none. The fields are the keys of /etc/regrow/image.json:

    - `kubernetes_version` is the version of a cluster that this machine creates.
    - `kubelet_config` is added to the KubeletConfiguration of that cluster.
    - `kube_proxy_config` becomes its KubeProxyConfiguration.
    - `skip_phases` are further phases that `kubeadm init` leaves out.
    - `image_pull_policy` and `ignore_preflight_errors` go to kubeadm at init and at join.
    - `aws_endpoint_url` is one address that replaces those of all AWS services.
    """

    kubernetes_version: str | None = None
    kubelet_config: dict[str, Any] = field(default_factory=dict)
    kube_proxy_config: dict[str, Any] = field(default_factory=dict)
    image_pull_policy: str | None = None
    skip_phases: list[str] = field(default_factory=list)
    ignore_preflight_errors: list[str] = field(default_factory=list)
    cri_socket: str = "unix:///run/containerd/containerd.sock"
    aws_endpoint_url: str | None = None


@dataclass(frozen=True)
class Options:
    """What the cluster's file says about this machine's group. `options.py` applies it."""

    kubelet: dict[str, Any] = field(default_factory=dict)
    api_server: list[str] = field(default_factory=list)
    files: dict[str, str] = field(default_factory=dict)
    before_join: str = ""
    pulls_from_ecr: bool = False
    issuer: str = ""
    signs_as_issuer: bool = False

    @property
    def has_patches(self) -> bool:
        return bool(self.kubelet or self.api_server or self.issuer)


@dataclass(frozen=True)
class Taint:
    """A taint of a Node. Only pods that tolerate it run there."""

    key: str
    value: str
    effect: str

    @classmethod
    def parse(cls, text: str) -> Taint:
        """Read KEY=VALUE:EFFECT. In KEY:EFFECT, the value is empty."""
        key_and_value, _, effect = text.rpartition(":")
        key, _, value = key_and_value.partition("=")
        return cls(key, value, effect)


@dataclass(frozen=True)
class Machine:
    """One machine and its cluster. `endpoint` is HOST:PORT of the Kubernetes API.

    `group` is its Auto Scaling group, if the boot has its name. Its Node has the labels and taints
    from its first moment. `pod_subnet` counts only if this machine creates the cluster.
    """

    identity: Identity
    image: Image
    cluster: str
    endpoint: str
    group: str = ""
    labels: dict[str, str] = field(default_factory=dict)
    taints: tuple[Taint, ...] = ()
    pod_subnet: str = ""
    memory_mib: int = 0
    options: Options = field(default_factory=Options)

    @property
    def node_name(self) -> str:
        """The name of the machine's Node, which is its instance ID."""
        return self.identity.instance_id

    @property
    def provider_id(self) -> str:
        """The Node's provider ID, such as `aws:///us-east-1a/i-0abc`."""
        return f"aws:///{self.identity.zone}/{self.identity.instance_id}"

    @property
    def bundle_parameter(self) -> str:
        """The parameter with this machine's join bundle. No other machine can read it."""
        return f"/regrow/{self.cluster}/join/{self.identity.instance_id}"

    @property
    def initialised_parameter(self) -> str:
        """The parameter that names the instance which created the cluster.

        Once this parameter exists, the cluster exists for all other machines.
        """
        return f"/regrow/{self.cluster}/initialised-by"

    def founder_parameter(self, number: int) -> str:
        """A parameter that names an instance which may create the cluster.

        These parameters are numbered from 1, and the last one counts.
        """
        return f"/regrow/{self.cluster}/founder/{number}"

    @property
    def ca_parameter(self) -> str:
        """The parameter with the public certificate of the CA that Regrow's functions trust."""
        return f"/regrow/{self.cluster}/founder/ca"

    @property
    def backup_parameter(self) -> str:
        """The parameter that exists if the cluster begins with a snapshot, instead of empty."""
        return f"/regrow/{self.cluster}/{BACKUP_PARAMETER}"

    def certificate_key_parameter(self, instance_id: str) -> str:
        """The parameter with the key to the cluster's authorities.

        Only this joining control plane can read it.
        """
        return f"/regrow/{self.cluster}/certificate-key/{instance_id}"

    def authority_parameter(self, fingerprint: str) -> str:
        """The parameter with the backup of one key pair."""
        return f"/regrow/{self.cluster}/authorities/{fingerprint}"

    def kubeconfig_parameter(self, identity: str) -> str:
        """The parameter with the credentials of one of Regrow's functions, such as `mint`."""
        return f"/regrow/{self.cluster}/kubeconfig/{identity}"


def read_image(path: Path = IMAGE_FILE) -> Image:
    """Return the settings of this image, or the defaults if the file does not exist.

    Raises NodeError if the file is not JSON, or has a key that `Image` does not know.
    """
    if not path.exists():
        return Image()
    try:
        settings = json.loads(path.read_text())
    except ValueError as problem:
        raise NodeError(f"{path} is not valid JSON: {problem}") from problem
    known = {field.name for field in fields(Image)}
    unknown = sorted(set(settings) - known)
    if unknown:
        unknown_keys = ", ".join(unknown)
        raise NodeError(f"{path} has {unknown_keys}, which this version does not know")
    return Image(**settings)


def stored_options() -> Options:
    return Options(**json.loads(OPTIONS_FILE.read_text())) if OPTIONS_FILE.exists() else Options()


def remember_cluster(
    name: str, endpoint: str, group: str = "", path: Path = CLUSTER_FILE, *, target_group: str = ""
) -> None:
    """Store the cluster's data for programs that run later, without the arguments of the boot."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    remembered = {
        "cluster": name,
        "endpoint": endpoint,
        "group": group,
        "target_group": target_group,
    }
    replace_file(path, json.dumps(remembered))


def cluster_of_this_machine(path: Path = CLUSTER_FILE) -> tuple[str, str, str]:
    """Return the cluster's name, the address of its Kubernetes API, and this machine's group.

    The group is empty if it is not known. Raises NodeError if `remember_cluster` has not stored
    these values.
    """
    try:
        remembered = json.loads(path.read_text())
        return remembered["cluster"], remembered["endpoint"], remembered.get("group", "")
    except (OSError, ValueError, KeyError) as problem:
        raise NodeError(
            f"{path} does not name this machine's cluster ({problem}); boot.py writes it"
        ) from problem


def target_group_of_this_machine(path: Path = CLUSTER_FILE) -> str:
    """Return the ARN of the API load balancer's target group. Only a control plane knows it."""
    target_group: str = json.loads(path.read_text()).get("target_group", "")
    if not target_group:
        raise NodeError(f"{path} names no target group; boot.py writes it on a control plane")
    return target_group


def log(text: str) -> None:
    """Log one line, with the seconds since the machine started.

    An example is `[   12.34] regrow: TEXT`. `say` prints the line and hides bootstrap tokens in it.
    """
    uptime_s = seconds_since_boot()
    say(f"[{uptime_s:8.2f}] regrow: {text}")


def say(line: str, console: Path = CONSOLE) -> None:
    """Print a line, also on the machine's console.

    EC2 keeps the console's output, so it can be read when the machine does not answer. Bootstrap
    tokens in the line are replaced by `(token)`.
    """
    line = TOKEN.sub("(token)", line)
    print(line, flush=True)
    try:
        flags = os.O_WRONLY | os.O_NOCTTY | os.O_NONBLOCK
        descriptor = os.open(console, flags)
        try:
            console_line = f"{line}\r\n"
            os.write(descriptor, console_line.encode())
        finally:
            os.close(descriptor)
    except OSError:
        # The console is missing or full, but the line was already printed.
        return


def total_memory_mib() -> int:
    """Return the memory that the kubelet reports as the Node's capacity."""
    return _memory_mib("MemTotal:")


def available_memory_mib() -> int:
    return _memory_mib("MemAvailable:")


def _memory_mib(label: str) -> int:
    words = Path("/proc/meminfo").read_text().split()
    return int(words[words.index(label) + 1]) // 1024


def seconds_since_boot() -> float:
    """Return the seconds since this machine's first process started.

    On a container-like machine, this is later than the start of the kernel.
    """
    since_kernel_s = time.clock_gettime(time.CLOCK_BOOTTIME)
    first_process = Path("/proc/1/stat").read_text()
    # The program's name is in parentheses, and may itself contain spaces.
    fields_after_name = first_process.rpartition(")")[2].split()
    started_ticks = int(fields_after_name[19])
    started_s = started_ticks / os.sysconf("SC_CLK_TCK")
    return since_kernel_s - started_s


def name_in_hosts(name: str, address: str, path: Path = HOSTS_FILE) -> None:
    """Make the Node's name resolve on this machine.

    kubeadm looks the name up. Without an answer, it would wait until DNS times out. If the file
    already has the name, it stays as it is, even with another address.
    """
    text = ""
    if path.exists():
        text = path.read_text()
    if _has_host(text, name):
        return
    separator = ""
    if text and not text.endswith("\n"):
        separator = "\n"
    with path.open("a") as hosts:
        hosts.write(f"{separator}{address} {name}\n")


def _has_host(hosts: str, name: str) -> bool:
    """Return whether the text of a hosts file has an entry for this name.

    Each entry is an address, followed by its names. Comments do not count.
    """
    for line in hosts.splitlines():
        entry = line.partition("#")[0].split()
        if name in entry[1:]:
            return True
    return False


def wait_for_runtime(cri_socket: str, wait_s: float = 120.0) -> None:
    """Wait until the container runtime accepts connections, because kubeadm would fail at once.

    Raises NodeError if the runtime is still not there after `wait_s` seconds.
    """
    path = cri_socket.removeprefix("unix://")
    deadline = time.monotonic() + wait_s
    has_logged = False
    while True:
        try:
            with socket.socket(socket.AF_UNIX) as connection:
                connection.connect(path)
                return
        except OSError as problem:
            if time.monotonic() >= deadline:
                raise NodeError(
                    f"no container runtime at {path} after {wait_s:.0f} s ({problem}); see "
                    "containerd's log"
                ) from problem
        if not has_logged:
            log(f"waiting for the container runtime at {path}")
            has_logged = True
        time.sleep(0.1)


def search_path() -> str:
    """Return the folders with programs.

    sudo on Amazon Linux leaves out /usr/local/bin, which has etcd's tools.
    """
    inherited = os.environ.get("PATH", os.defpath)
    return f"{inherited}:/usr/local/bin"


def run(
    command: list[str],
    *,
    timeout_s: float,
    given: str | None = None,
    variables: dict[str, str] | None = None,
) -> str:
    """Run a program and return its standard output.

    `given` is its input, and `variables` are added to its environment. If the program fails, raise
    a NodeError with the end of its error output. NodeError is also raised if the program is
    missing, or if it is killed after `timeout_s`.
    """
    name = " ".join(command[:3])
    try:
        environment = {**os.environ, "PATH": search_path(), **(variables or {})}
        done = subprocess.run(
            command,
            input=given,
            capture_output=True,
            text=True,
            timeout=timeout_s,
            check=False,
            env=environment,
        )
    except FileNotFoundError as problem:
        raise NodeError(f"{command[0]} is not in this image") from problem
    except OSError as problem:
        raise NodeError(f"{command[0]} cannot be started: {problem}") from problem
    except subprocess.TimeoutExpired as problem:
        raise UnfinishedError(f"{name} did not end within {timeout_s:.0f} s") from problem
    if done.returncode:
        output = done.stderr.strip() or done.stdout.strip()
        if done.returncode < 0:
            signal = -done.returncode
            raise UnfinishedError(f"{name} was killed by signal {signal}: {output[-2000:]}")
        if lack := NO_ROOM.search(output):
            raise UnfinishedError(f"{name} exited with status {done.returncode}: {lack[0][-500:]}")
        raise ProgramError(name, done.returncode, output)
    return done.stdout


def new_unit(job: str) -> list[str]:
    """Return options of systemd-run. needrestart spares only units whose name has this prefix.

    The name differs each time, because a second unit may have to wait for the first.
    """
    name = f"regrow-{job}"
    return [
        "--no-block",
        "--collect",
        f"--unit={name}-{time.time_ns()}",
        f"--property=SyslogIdentifier={name}",
    ]


def run_loudly(command: list[str], *, timeout_s: float) -> None:
    """Run a long program and copy its output to the log.

    The program is killed after `timeout_s`. Raises NodeError if it is missing, fails or is killed.
    Unlike with `run`, the error does not contain the output.
    """
    try:
        process = subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace"
        )
    except FileNotFoundError as problem:
        raise NodeError(f"{command[0]} is not in this image") from problem
    timer = threading.Timer(timeout_s, process.kill)
    timer.start()
    with process:
        for line in process.stdout or ():
            say(line.rstrip())
    timed_out = timer.finished.is_set()
    timer.cancel()
    if not process.returncode:
        return
    name = " ".join(command[:2])
    if timed_out:
        raise NodeError(f"{name} did not end within {timeout_s:.0f} s")
    raise NodeError(f"{name} exited with status {process.returncode}; its output is above")


def replace_file(path: Path, content: str | bytes, mode: int = 0o644) -> None:
    """Write a file that outlasts a loss of power.

    Until it is complete, the old file stays. So no later program reads a part of it. Missing
    folders are created. The file gets exactly this `mode`, whatever the umask is.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    new = path.with_name(f".{path.name}.new")
    with new.open("wb") as file:
        data = content.encode() if isinstance(content, str) else content
        file.write(data)
        file.flush()
        os.fchmod(file.fileno(), mode)
        os.fsync(file.fileno())
    new.replace(path)
    _sync_folder(path.parent)


def move(source: Path, target: Path) -> None:
    """Rename a file or a folder, so that the new name outlasts a loss of power."""
    source.replace(target)
    for folder in {target.parent, source.parent}:
        _sync_folder(folder)


@contextmanager
def locked(path: Path, how: int = fcntl.LOCK_EX) -> Iterator[None]:
    """Hold a lock on a folder, or on a file that is made if it is missing."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    descriptor = os.open(path, os.O_RDONLY | (0 if path.is_dir() else os.O_CREAT), 0o600)
    try:
        fcntl.flock(descriptor, how)
        yield
    finally:
        os.close(descriptor)


def is_locked(path: Path) -> bool:
    if not path.exists():
        return False
    try:
        with locked(path, fcntl.LOCK_SH | fcntl.LOCK_NB):
            return False
    except BlockingIOError:
        return True


def remove_folder(folder: Path) -> None:
    if folder.exists():
        shutil.rmtree(folder)


def _sync_folder(path: Path) -> None:
    """Write a folder's entries to the disk.

    The new name of a renamed file outlasts a loss of power only after this step.
    """
    folder = os.open(path, os.O_RDONLY)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)


def write_secret(name: str, text: str, folder: Path = SECRETS_FOLDER) -> Path:
    """Write a file in memory that only root can read, and return its path.

    The file never has wider permissions, not even for a moment. An earlier file of this name is
    replaced. The caller deletes the file after use.
    """
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    path = folder / name
    path.unlink(missing_ok=True)
    create_new = os.O_WRONLY | os.O_CREAT | os.O_EXCL
    descriptor = os.open(path, create_new, 0o600)
    with os.fdopen(descriptor, "w") as secret:
        secret.write(text)
    return path
