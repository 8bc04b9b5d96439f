"""The init process of a machine. It starts cloud-init and the services, and shuts the machine down.

It replaces systemd, which an EC2 image has, for four services:

- the SSM Agent
- containerd
- the kubelet, as soon as kubeadm has written its configuration
- Regrow's agent, as soon as the boot has enabled it

It restarts a service that ends. The program `systemctl` in this directory sends requests to this
process, so that kubeadm and Regrow's commands work unchanged. This module uses only the standard
library, because the machine has no other packages.
"""

from __future__ import annotations

import os
import resource
import select
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).parent
SSM_AGENT = HERE / "ssm_agent.py"
WATCH = Path("/opt/regrow/node/watch.py")
WATCH_ENABLED = Path("/etc/systemd/system/multi-user.target.wants/regrow-watch.service")
"""Regrow's agent starts as soon as this file exists."""
CONTROL = "/run/init.socket"
"""The Unix socket on which this process receives the requests of `systemctl`."""
CONTAINERD_SOCKET = "/run/containerd/containerd.sock"
CONTAINERD_CONFIG = Path("/etc/containerd/config.toml")
KUBELET_CONFIG = Path("/var/lib/kubelet/config.yaml")
KUBEADM_FLAGS = Path("/var/lib/kubelet/kubeadm-flags.env")
RESTART_AFTER_S = 1.0
"""The pause between the end of a service and its restart."""
STOP_WITHIN_S = 10.0
"""How long a process may take to end after SIGTERM."""
CHECK_EVERY_S = 0.25
"""How often the init process checks whether a service can start, such as the kubelet at boot."""


def say(text: str) -> None:
    """Print a line with the time to the machine's console."""
    now = time.strftime("%H:%M:%S")
    print(f"{now} init: {text}", flush=True)


@dataclass
class Service:
    """A service that the init process keeps running.

    - `command` is called at each start, because the kubelet's flags may have changed.
    - `wanted` is false after `systemctl stop`. The service is then not restarted.
    - `process` is None while the service does not run.
    - `not_before_s` is the monotonic time before which the service is not restarted.
    """

    name: str
    command: Callable[[], list[str]]
    needs: Path
    """The service starts only if this file exists."""
    wanted: bool = True
    process: subprocess.Popen[bytes] | None = None
    not_before_s: float = 0.0

    @property
    def state(self) -> str:
        """The state in the words of systemd."""
        if self.process:
            return "active"
        if self.wanted:
            return "activating"
        return "inactive"

    def start_if_due(self) -> None:
        """Start the service if it is wanted, its pause is over, and the file `needs` exists.

        A service that runs is left alone. The output goes to /var/log/NAME.log.
        """
        is_due = self.wanted and time.monotonic() >= self.not_before_s
        if self.process or not is_due:
            return
        if not self.needs.exists():
            return
        log_file = Path(f"/var/log/{self.name}.log")
        with log_file.open("ab") as log:
            self.process = subprocess.Popen(
                self.command(),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        say(f"{self.name} started, pid {self.process.pid}")

    def ended(self, status: int) -> None:
        """Note that the process has ended, and delay its restart. `status` is from `waitpid`."""
        how = "signal" if os.WIFSIGNALED(status) else "exit"
        number = abs(os.waitstatus_to_exitcode(status))
        say(f"{self.name} ended: {how} {number}")
        self.process = None
        self.not_before_s = time.monotonic() + RESTART_AFTER_S


def containerd() -> list[str]:
    """Return the command line of containerd."""
    return ["containerd", "--config", str(CONTAINERD_CONFIG)]


def kubelet() -> list[str]:
    """Return the same command line as the unit file that kubeadm's package installs.

    It includes the flags that kubeadm has written to `KUBEADM_FLAGS`, if that file exists.
    """
    kubeadm_flags: list[str] = []
    lines: list[str] = []
    if KUBEADM_FLAGS.exists():
        lines = KUBEADM_FLAGS.read_text().splitlines()
    for line in lines:
        if line.startswith("KUBELET_KUBEADM_ARGS="):
            # The value is one quoted word, which contains all flags.
            quoted = line.partition("=")[2]
            unquoted = shlex.split(quoted)[0]
            kubeadm_flags = shlex.split(unquoted)
    return [
        "kubelet",
        "--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf",
        "--kubeconfig=/etc/kubernetes/kubelet.conf",
        f"--config={KUBELET_CONFIG}",
        *kubeadm_flags,
    ]


def ssm_agent() -> list[str]:
    """Return the command line of the replacement for the SSM Agent."""
    return [sys.executable, "-I", "-S", str(SSM_AGENT)]


def watch() -> list[str]:
    """Return the command line of Regrow's agent."""
    return [sys.executable, "-I", "-S", str(WATCH)]


def snapshot_timer() -> list[str]:
    unit = WATCH.with_name("regrow-snapshots.service").read_text().splitlines()
    weights = [f"--property={line}" for line in unit if line.startswith("CPUWeight=")]
    timer = ["env", f"--chdir={WATCH.parents[1]}", sys.executable, "-ESm", "node.snapshot_timer"]
    return ["systemd-run", "--scope", *weights, *timer]


def _installed_services() -> list[Service]:
    """Return the services of this machine, in the order in which the loop starts them."""
    services = [Service("amazon-ssm-agent", ssm_agent, SSM_AGENT)]
    if shutil.which("containerd"):
        services.append(Service("containerd", containerd, CONTAINERD_CONFIG))
    if shutil.which("kubelet"):
        services.append(Service("kubelet", kubelet, KUBELET_CONFIG))
    services.append(Service("regrow-watch", watch, WATCH_ENABLED))
    timer_enabled = WATCH_ENABLED.with_name("regrow-snapshots.service")
    services.append(Service("regrow-snapshots", snapshot_timer, timer_enabled))
    return services


class Init:
    """The services of the machine, and the loop that keeps them running.

    containerd and the kubelet are services only if their programs are installed. The loop sleeps on
    two sockets. `control` receives the requests of `systemctl`. `wake` becomes readable at a
    signal, so that the loop notices an ended process at once.
    """

    def __init__(self) -> None:
        """Listen on `CONTROL`, and install the signal handlers. Services start only in `run`."""
        services = _installed_services()
        self.services = {service.name: service for service in services}
        self.ending = False
        """True after SIGTERM or `poweroff`. The loop then ends."""
        self.cloud_init: subprocess.Popen[bytes] | None = None
        self.booted_s = time.monotonic()
        self.control = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.control.bind(CONTROL)
        self.control.listen()
        self.wake, waker = socket.socketpair()
        self.wake.setblocking(False)
        waker.setblocking(False)
        signal.set_wakeup_fd(waker.fileno())
        self.waker = waker
        """The other end of `wake`. It is kept here, so that it stays open."""
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.signal(signal.SIGTERM, self._end)

    def _end(self, *_: object) -> None:
        """Handle SIGTERM: let the loop end, which shuts the machine down."""
        self.ending = True

    def run(self) -> None:
        """Keep the services running and answer `systemctl`, until SIGTERM or `poweroff`.

        Until cloud-init has started, the loop wakes more often than `CHECK_EVERY_S`. So cloud-init
        starts soon after containerd is ready. The machine is shut down before this method returns.
        """
        while not self.ending:
            for service in self.services.values():
                service.start_if_due()
            self._start_cloud_init_once()
            timeout_s = CHECK_EVERY_S if self.cloud_init else 0.02
            sockets = [self.control, self.wake]
            readable, _, _ = select.select(sockets, [], [], timeout_s)
            if self.wake in readable:
                self.wake.recv(4096)
            self._reap()
            if self.control in readable:
                self._answer()
        self._shut_down()

    def _start_cloud_init_once(self) -> None:
        """Start cloud-init once per boot, as soon as containerd accepts connections.

        On a machine without containerd, cloud-init starts at once.
        """
        if self.cloud_init:
            return
        if "containerd" in self.services and not _accepts(CONTAINERD_SOCKET):
            return
        waited_s = time.monotonic() - self.booted_s
        say(f"ready for cloud-init {waited_s:.2f} s after the start")
        script = HERE / "cloud_init.py"
        command = [sys.executable, "-I", "-S", str(script)]
        self.cloud_init = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, start_new_session=True
        )

    def _reap(self) -> None:
        """Collect all ended processes. The kernel makes this process the parent of all orphans.

        This bypasses `Popen.wait`. So `returncode` is set here, and an ended service is marked for
        its restart.
        """
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            for service in self.services.values():
                if service.process and service.process.pid == pid:
                    service.process.returncode = status
                    service.ended(status)
            if self.cloud_init and self.cloud_init.pid == pid:
                self.cloud_init.returncode = status

    def _answer(self) -> None:
        """Answer one request of `systemctl`. A request is a line such as `restart kubelet`."""
        connection, _ = self.control.accept()
        with connection:
            connection.settimeout(1.0)
            try:
                request = connection.recv(4096).decode().strip()
                verb, _, name = request.partition(" ")
                answer = self._do(verb, name)
                connection.sendall(answer.encode())
            except OSError as error:
                say(f"a request was not answered: {error}")

    def _do(self, verb: str, name: str) -> str:
        """Carry out a request of `systemctl`. Return its exit code and its output in one text.

        A space separates them, as in `3 inactive`. The code is 4 for an unknown service. `status`
        and `is-active` give 3 for a service that does not run.
        """
        if verb == "poweroff":
            self.ending = True
            return "0 "
        # A package may have brought the service since the boot.
        for installed in _installed_services():
            self.services.setdefault(installed.name, installed)
        service = self.services.get(name)
        if service is None:
            return f"4 Unit {name}.service could not be found.\n"
        if verb in ("stop", "restart"):
            service.wanted = False
            self._stop(service)
        if verb in ("start", "restart"):
            service.wanted = True
            service.not_before_s = 0.0
            service.start_if_due()
        if verb in ("start", "stop", "restart"):
            return "0 "
        return _status_answer(verb, service)

    def _stop(self, service: Service) -> None:
        """End the service's process, and wait for that. Kill it after `STOP_WITHIN_S`.

        The loop starts the service again, unless the caller clears `wanted`.
        """
        deadline = time.monotonic() + STOP_WITHIN_S
        if service.process:
            os.kill(service.process.pid, signal.SIGTERM)
            # A process that was stopped with SIGSTOP can only end after SIGCONT. systemd does the
            # same.
            os.kill(service.process.pid, signal.SIGCONT)
        while service.process:
            if time.monotonic() > deadline:
                os.kill(service.process.pid, signal.SIGKILL)
            time.sleep(0.02)
            self._reap()

    def _shut_down(self) -> None:
        """End all processes of the machine.

        The kubelet ends first, because it would restart containers. The kernel kills processes that
        ignore SIGTERM as soon as this process has ended.
        """
        say("shutting down")
        if "kubelet" in self.services:
            self._stop(self.services["kubelet"])
        for service in self.services.values():
            service.wanted = False
        deadline = time.monotonic() + STOP_WITHIN_S
        os.kill(-1, signal.SIGTERM)
        while _others_run() and time.monotonic() < deadline:
            time.sleep(0.02)
            self._reap()
        os.sync()
        say("powered off")


def _status_answer(verb: str, service: Service) -> str:
    """Return the exit code and the output for a request that only asks about a service.

    `is-active` prints only the state. Any other verb prints the three lines of `status`.
    """
    code = 0 if service.state == "active" else 3
    if verb == "is-active":
        return f"{code} {service.state}\n"
    loaded = "     Loaded: loaded (init; enabled)"
    active = f"     Active: {service.state}"
    return f"{code} {service.name}.service\n{loaded}\n{active}\n"


def _others_run() -> bool:
    """Return whether the machine has any process besides this one."""
    for entry in Path("/proc").iterdir():
        is_process = entry.name.isdigit()
        if is_process and entry.name != "1":
            return True
    return False


def _accepts(path: str) -> bool:
    """Return whether the Unix socket at `path` accepts a connection."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        return connection.connect_ex(path) == 0


if __name__ == "__main__":
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    init = Init()
    # `Machines.start` waits for this word. From now on, this process handles SIGTERM. All later
    # output goes to the log.
    print("started", flush=True)
    os.dup2(2, 1)
    init.run()
