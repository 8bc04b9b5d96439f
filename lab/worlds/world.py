"""Start and stop a world, and run commands in it.

A world is a simulated AWS with its machines. It has its own network and is one process tree.
"""

from __future__ import annotations

import json
import os
import select
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from lab.building.cache import bytecode_folder
from lab.linux import inotify, namespaces
from lab.linux.cgroups import Cgroup
from lab.machines import image_store
from lab.machines.exec import into_machine
from lab.machines.files import ENVIRONMENT
from lab.paths import CHECKOUT, WorldError, WorldPaths, is_up, state_directory, take_lock
from lab.versions import ETCD_VARIABLE, VARIABLE, chosen, chosen_etcd
from lab.worlds import leftovers

END_WITHIN_S = 20.0
_LOCK_WITHIN_S = 0.5
"""Wait this long for the lock, because `is_up` holds it for a moment in other processes."""
_KEPT_VARIABLES = (
    "PATH",
    "HOME",
    "LANG",
    "TERM",
    "REGROW_STATE",
    "REGROW_CACHE",
    VARIABLE,
    ETCD_VARIABLE,
)
AWS_VARIABLES: Mapping[str, str] = {
    **{name: value for name, value in ENVIRONMENT.items() if name.startswith("AWS_")},
    "AWS_ACCESS_KEY_ID": "local",
    "AWS_SECRET_ACCESS_KEY": "local",
}
"""The AWS variables of the machines, with a login that stands in for the caller's real login."""


@dataclass(frozen=True)
class World:
    """A running world. `pid` is the ID of its first process on the host."""

    place: WorldPaths
    pid: int

    @classmethod
    def up(
        cls,
        name: str,
        *,
        delays: str = "instant",
        programs: Path | None = None,
        cloud: Sequence[str] | None = None,
        within_s: float = 120.0,
        progress: Callable[[str], None] = lambda _text: None,
    ) -> World:
        """Start a world with a network and a simulated AWS, but without machines.

        The world keeps running when this process ends. `programs` is the directory with the
        programs of the machines. `cloud` is the command that runs the simulated AWS.

        Raises WorldError without root, if the world is up already, or if its AWS does not answer
        within `within_s`.
        """
        if os.geteuid() != 0:
            raise WorldError("A world needs root, for namespaces and mounts: run this with sudo.")
        paths = WorldPaths.of(name)
        lock = take_lock(paths.lock, within_s=_LOCK_WITHIN_S)
        if lock is None:
            raise WorldError(
                f"World {name!r} is up already. `regrow local down --world {name}` stops it."
            )
        try:
            leftovers.remove_old_files(paths)
            leftovers.remove_dead_worlds(paths.state)
            store = image_store.store_of(programs, paths.state) if programs else None
            settings = {
                "name": name,
                "delays": delays,
                "kubernetes": chosen().version,
                "etcd": chosen_etcd(),
                "programs": _text(programs),
                "image_store": _text(store),
            }
            settings_text = json.dumps(settings, indent=1) + "\n"
            paths.settings.write_text(settings_text)
            progress("starting the world's network and AWS")
            default_cloud = [sys.executable, "-m", "lab.cloud", name]
            command = list(cloud or default_cloud)
            with ThreadPoolExecutor() as pool:
                if programs and store:
                    unpacking = pool.submit(
                        image_store.ensure, store, programs, paths.state, progress
                    )
                world = cls._start(paths, lock, command, within_s)
        finally:
            os.close(lock)
        try:
            if store:
                unpacking.result()
            if inotify.raise_limit():
                progress(f"raised {inotify.SETTING} to {inotify.RAISED} until the last world stops")
        except BaseException:
            world.down()
            raise
        return world

    @classmethod
    def _start(cls, paths: WorldPaths, lock: int, cloud: list[str], within_s: float) -> World:
        """Start the world's first process in new namespaces, and wait until its AWS answers.

        The first process inherits the file descriptor `lock`, so the lock is held while the world
        runs. If AWS does not answer, kill the world and raise WorldError with the end of its log.
        """
        ready, ready_inside = os.pipe()
        init = [
            sys.executable,
            "-m",
            "lab.worlds.first_process",
            "--ready",
            str(ready_inside),
            paths.name,
            *cloud,
        ]
        paths.log.mkdir()
        log_file = paths.log / "world.log"
        with log_file.open("wb") as log:
            unshare = subprocess.Popen(
                namespaces.new_world(init),
                cwd=CHECKOUT,
                env=_environment(),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                pass_fds=[lock, ready_inside],
                start_new_session=True,
            )
        os.close(ready_inside)
        try:
            readable, _, _ = select.select([ready], [], [], within_s)
            answer = os.read(ready, 100) if readable else b""
        finally:
            os.close(ready)
        pid = namespaces.first_child(unshare.pid)
        if answer and pid:
            paths.pid.write_text(f"{pid}\n")
            return cls(paths, pid)
        last_lines = _last_lines(log_file)
        if pid:
            # `unshare` ends when the first process has ended.
            _send(pid, signal.SIGKILL)
        else:
            unshare.kill()
        unshare.wait()
        leftovers.empty_cgroups(paths)
        if readable:
            failure = "ended while it was starting"
        else:
            failure = f"has no answer from its AWS after {within_s:g} s"
        raise WorldError(f"World {paths.name!r} {failure}: {last_lines} (all of it: {log_file})")

    @classmethod
    def find(cls, name: str) -> World:
        """Return the running world of this name. Raise WorldError if it is down or starting."""
        paths = WorldPaths.of(name)
        if not is_up(paths):
            raise WorldError(
                f"World {name!r} is not up. `regrow local up --world {name}` starts it. "
                "Add --plain for a cluster without Regrow."
            )
        if not paths.pid.exists():
            raise WorldError(f"World {name!r} is just starting; try again in a moment.")
        return cls(paths, int(paths.pid.read_text()))

    @property
    def name(self) -> str:
        return self.place.name

    def down(self) -> None:
        """Stop the world and everything in it.

        Its directory with logs and disks stays until the next `clean` or `up`. A world that
        outlasts SIGTERM by END_WITHIN_S is killed. Raises WorldError if it outlasts that too.
        """
        _send(self.pid, signal.SIGTERM)
        if not _wait_until_dead(self.place):
            _send(self.pid, signal.SIGKILL)
            Cgroup.of(self.place.group).kill()
            if not _wait_until_dead(self.place):
                raise WorldError(
                    f"World {self.name!r} does not end; its first process is {self.pid}."
                )
        leftovers.empty_cgroups(self.place)
        inotify.restore_limit_if_unused()
        self.place.pid.unlink(missing_ok=True)

    def enter_network(self) -> None:
        """Move the calling thread into the world's network. The thread cannot leave it again.

        New sockets of this thread are then in the world.
        """
        network_namespace = Path(f"/proc/{self.pid}/ns/net")
        namespaces.enter(network_namespace)

    def command(self, argv: Sequence[str]) -> list[str]:
        """Return the command that runs `argv` in the namespaces of the world."""
        return namespaces.in_world(self.pid, list(argv))

    def machine_command(self, instance_id: str, argv: Sequence[str]) -> list[str]:
        """Return the command that runs `argv` as root in a machine of the world.

        Raises WorldError if the machine does not run.
        """
        machine = self.place.machine(instance_id)
        if not machine.pid.exists():
            raise WorldError(f"{instance_id} does not run in world {self.name!r}.")
        group = Cgroup.of(self.place.group, instance_id)
        machine_pid = int(machine.pid.read_text())
        return self.command(into_machine(group, machine_pid, argv))

    def shell(
        self,
        instance_id: str,
        script: str,
        *,
        stdin: Path = Path(os.devnull),
        within_s: float = 300,
    ) -> str:
        """Run a script as root in a machine until its first failing command, and return its output.

        Raises WorldError if it fails, and subprocess.TimeoutExpired if it takes too long.
        """
        command = self.machine_command(instance_id, ["sh", "-ec", script])
        with stdin.open("rb") as given:
            done = subprocess.run(
                command, stdin=given, capture_output=True, text=True, timeout=within_s, check=False
            )
        if done.returncode:
            said = (done.stderr or done.stdout).strip()
            raise WorldError(f"A command has failed in {instance_id}: {said}")
        return done.stdout

    def environment(self, cluster: str = "") -> dict[str, str]:
        """Return the environment variables for a command in the world.

        They name the endpoint of the simulated AWS and the directory of the programs. If the
        cluster exists, they also name the kubeconfig of its admin.
        """
        settings = json.loads(self.place.settings.read_text())
        variables = _environment()
        if settings["programs"]:
            variables["PATH"] = f"{settings['programs']}:{variables['PATH']}"
        if kubeconfig := self.admin_kubeconfig(cluster):
            variables["KUBECONFIG"] = str(kubeconfig)
        return variables

    def admin_kubeconfig(self, cluster: str = "") -> Path | None:
        """Copy the admin's kubeconfig from a control plane, and return the path of the copy.

        The default for `cluster` is the name of the world. Each control plane has such a file from
        kubeadm, and all of them point to the load balancer. The oldest running control plane is
        preferred, because a new one may still be writing its file. Return None if there is no file.
        """
        cluster = cluster or self.name
        candidates = []
        for _, machine in self.place.machines():
            kubeconfig = machine.written / "etc/kubernetes/admin.conf"
            if kubeconfig.is_file() and f"name: {cluster}\n" in kubeconfig.read_text():
                is_stopped = not machine.pid.exists()
                written_at = kubeconfig.stat().st_mtime
                candidates.append((is_stopped, written_at, kubeconfig))
        if not candidates:
            return None
        # A running machine sorts before a stopped machine, and then the oldest file comes first.
        *_, original = min(candidates)
        copy = self.place.admin_kubeconfig(cluster)
        partial = copy.with_suffix(f".{os.getpid()}")
        shutil.copyfile(original, partial)
        partial.chmod(0o600)
        return partial.replace(copy)

    def control_planes(self) -> list[str]:
        """Return the running machines with an etcd manifest, the oldest first."""
        created = {}
        for instance_id, machine in self.place.machines():
            manifest = machine.written / "etc/kubernetes/manifests/etcd.yaml"
            if manifest.is_file() and machine.pid.exists():
                created[instance_id] = manifest.stat().st_mtime
        return sorted(created, key=created.__getitem__)


def clean() -> list[str]:
    """Stop and remove every world in this state directory, and return the names of the worlds.

    This deletes their logs and disks. If no world is left, it also deletes the image stores.
    """
    state = state_directory()
    worlds = list(WorldPaths.every(state))
    for paths in worlds:
        if is_up(paths):
            World.find(paths.name).down()
    removed = leftovers.remove_dead_worlds(state)
    leftovers.remove_state(state)
    names = [paths.name for paths in worlds]
    return sorted({*removed, *names})


def _environment() -> dict[str, str]:
    """Return the environment variables that all processes of a world have.

    The caller's own AWS account and cluster are not among them. Python writes its byte code to the
    cache, so that root writes none into the checkout.
    """
    kept = {name: os.environ[name] for name in _KEPT_VARIABLES if name in os.environ}
    return {
        "PATH": os.defpath,
        **kept,
        **AWS_VARIABLES,
        "PYTHONPATH": str(CHECKOUT),
        "PYTHONPYCACHEPREFIX": str(bytecode_folder()),
    }


def _wait_until_dead(paths: WorldPaths) -> bool:
    """Wait until the world's lock is free. Return False if it is still held after END_WITHIN_S."""
    deadline = time.monotonic() + END_WITHIN_S
    while is_up(paths):
        if time.monotonic() > deadline:
            return False
        time.sleep(0.02)
    return True


def _send(pid: int, number: signal.Signals) -> None:
    """Send a signal. It is not an error if the process has already ended."""
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        return


def _last_lines(log: Path) -> str:
    """Return the last two lines of the log as one line, for an error message."""
    lines = log.read_text(errors="replace").strip().splitlines()
    last_two = [line.strip() for line in lines[-2:]]
    return "; ".join(last_two) or "it wrote nothing"


def _text(path: Path | None) -> str | None:
    return str(path) if path else None
