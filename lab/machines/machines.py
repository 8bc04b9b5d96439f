"""Start, stop and disturb the machines of a world.

A machine is a set of Linux namespaces. When its first process ends, the kernel kills the others and
removes the mounts and the network. This module only connects the network and removes the control
groups.

Only the process that started the machines can control them. It ends together with the world.
"""

from __future__ import annotations

import json
import os
import select
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from lab.linux import namespaces
from lab.linux.cgroups import Cgroup
from lab.machines import image_store, stock, systemd
from lab.machines.exec import into_machine
from lab.machines.files import IMAGE
from lab.machines.hardware import POWERED_OFF, MachineSpec
from lab.network import bridge
from lab.paths import ALL_PROGRAMS, CHECKOUT, PROGRAMS, MachinePaths, WorldPaths, take_lock
from lab.versions import chosen

START_WITHIN_S = 30.0
"""How long the firmware may take until the machine's init process runs."""
RELEASED_WITHIN_S = 2.0
"""Wait this long for the lock of a machine that has ended.

When this process starts another program, the new process has copies of all locks for a moment.
"""
_SHOWN_FROM_CHECKOUT = {
    "/opt/regrow/node": "infra/node",
    "/opt/regrow/kubernetes": "infra/kubernetes",
}
"""Read-only directories in a machine, each with its source in the checkout."""


class MachineError(Exception):
    """A request for a machine failed. The text says why."""


@dataclass
class _Running:
    """A machine that was started, with everything that must be undone when it ends.

    - `pid` is the machine's first process, by its ID in the world.
    - `lock` is the file descriptor that holds the machine's lock file.
    - `has_network` is false while the network is cut, so that a reboot keeps it cut.
    - `switched_off` is held during the clean-up, so that only one thread does it.
    """

    spec: MachineSpec
    process: subprocess.Popen[str]
    """The `unshare` process that started the machine. Both always end together."""
    pid: int
    cgroup: Cgroup
    lock: int
    has_network: bool
    switched_off: threading.Lock = field(default_factory=threading.Lock)


class Machines:
    """The machines of a world.

    Several threads can use this object. Calls for different machines do not wait for each other.

    `programs` is the host's directory with the machines' programs, and `store` has the imported
    container images. Both are None in a world without them. Both are defaults, which a
    `MachineSpec` can replace.
    """

    def __init__(self, world: WorldPaths, programs: Path | None, store: Path | None) -> None:
        self._world = world
        self._store = store
        self._shown = _shown_directories(programs)
        self._running: dict[str, _Running] = {}
        self._changing = threading.Lock()
        """Guards `_running`. It is never held while a machine starts or ends."""

    @classmethod
    def of_world(cls, name: str) -> Machines:
        """Return the machines for the world with this name, from the world's settings file."""
        world = WorldPaths.of(name)
        settings = json.loads(world.settings.read_text())
        programs = settings["programs"]
        store = settings["image_store"]
        return cls(world, programs and Path(programs), store and Path(store))

    def start(self, spec: MachineSpec) -> None:
        """Start a machine with its old disk, if any. Return when its init process runs.

        cloud-init and the user data run only after that. Raises MachineError if the start fails.
        """
        self._start(spec, has_network=True)

    def _start(self, spec: MachineSpec, *, has_network: bool) -> None:
        """Start a machine, with its network connected or cut.

        Raises MachineError if the machine already runs, or if the start fails. A failed start is
        undone first.
        """
        paths = self._world.machine(spec.instance_id)
        self._forget_if_ended(spec.instance_id)
        lock = take_lock(paths.lock, within_s=RELEASED_WITHIN_S)
        if lock is None:
            raise MachineError(f"{spec.instance_id} is already running.")
        cgroup = Cgroup.of(self._world.group, spec.instance_id)
        process: subprocess.Popen[str] | None = None
        try:
            cgroup.create()
            if spec.system:
                systemd.limit_memory(cgroup)
            if store := self._store_of(spec):
                paths.disk.mkdir(parents=True, exist_ok=True)
                image_store.copy(store, paths.disk / "containerd")
            if spec.disk and not paths.written.exists():
                stock.copy_disk(Path(spec.disk), paths.written)
            self._write_settings(paths, spec)
            process = self._switch_on(paths, cgroup, lock)
            pid = _boot(process, spec, has_network=has_network)
            paths.pid.write_text(f"{pid}\n")
        except BaseException as error:
            self._undo(process, spec, cgroup, lock)
            if isinstance(error, MachineError | KeyboardInterrupt):
                raise
            raise MachineError(f"{spec.instance_id} does not start: {error}") from error
        with self._changing:
            machine = _Running(spec, process, pid, cgroup, lock, has_network)
            self._running[spec.instance_id] = machine

    def kill(self, instance_id: str) -> None:
        """Kill all processes of the machine at once, as a power failure does."""
        if machine := self._find(instance_id):
            self._switch_off(machine)

    def shutdown(self, instance_id: str, grace_s: float) -> None:
        """Shut the machine down in order. Kill it if that takes longer than `grace_s` seconds.

        The init process gets a signal, and ends the services itself. It is not an error if the
        machine does not run.
        """
        machine = self._find(instance_id)
        if machine is None:
            return
        _signal(machine.pid, systemd.POWER_OFF if machine.spec.system else signal.SIGTERM)
        with suppress(subprocess.TimeoutExpired):
            machine.process.wait(grace_s)
        self._switch_off(machine)

    def reboot(self, instance_id: str, grace_s: float) -> None:
        """Shut the machine down, and start it again with the same disk.

        A network that was cut stays cut. Raises MachineError if the machine does not run.
        """
        machine = self._find(instance_id)
        if machine is None:
            raise MachineError(f"{instance_id} does not run and cannot be rebooted.")
        self.shutdown(instance_id, grace_s)
        self._start(machine.spec, has_network=machine.has_network)

    def remove(self, instance_id: str) -> None:
        """Kill the machine and delete its disk. Its log stays until the world is removed."""
        self.kill(instance_id)
        paths = self._world.machine(instance_id)
        lock = take_lock(paths.lock)
        if lock is None:
            raise MachineError(f"{instance_id} was started again and is not removed.")
        try:
            paths.settings.unlink(missing_ok=True)
            for directory in (paths.disk, paths.root):
                if directory.exists():
                    shutil.rmtree(directory)
        finally:
            os.close(lock)

    def cut(self, instance_id: str) -> None:
        """Disconnect the machine's network. Its programs continue to run."""
        machine = self._must_run(instance_id)
        bridge.set_cable(instance_id, up=False)
        machine.has_network = False

    def mend(self, instance_id: str) -> None:
        """Connect the machine's network again after `cut`."""
        machine = self._must_run(instance_id)
        bridge.set_cable(instance_id, up=True)
        machine.has_network = True

    def freeze(self, instance_id: str) -> None:
        """Stop all processes of the machine without ending them, as a failing host can do."""
        self._must_run(instance_id).cgroup.freeze()

    def thaw(self, instance_id: str) -> None:
        """Let the processes of a frozen machine continue."""
        self._must_run(instance_id).cgroup.thaw()

    def console(self, instance_id: str, most_bytes: int) -> bytes:
        """Return the last `most_bytes` of the console output. It is empty before the first boot."""
        log = self._world.machine(instance_id).console
        if not log.exists():
            return b""
        with log.open("rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - most_bytes))
            return file.read(most_bytes)

    def running(self) -> frozenset[str]:
        """Return the IDs of the running machines, and clean up after those that have ended."""
        for instance_id in list(self._running):
            self._forget_if_ended(instance_id)
        with self._changing:
            return frozenset(self._running)

    def reachable(self) -> frozenset[str]:
        """Return the IDs of the running machines whose network is connected."""
        cables = bridge.cables_with_carrier()
        return frozenset(one for one in self.running() if bridge.cable(one) in cables)

    def exec_command(self, instance_id: str, argv: Sequence[str]) -> list[str]:
        """Return the command that runs `argv` as root in the machine.

        The caller must be in the namespaces of the world.
        """
        machine = self._must_run(instance_id)
        return into_machine(machine.cgroup, machine.pid, argv)

    def _find(self, instance_id: str) -> _Running | None:
        """Return the record of a machine, or None. The machine may have ended by itself."""
        with self._changing:
            return self._running.get(instance_id)

    def _must_run(self, instance_id: str) -> _Running:
        """Return the record of a machine. Raise MachineError if the machine does not run."""
        machine = self._find(instance_id)
        if machine is None or machine.process.poll() is not None:
            raise MachineError(f"{instance_id} does not run.")
        return machine

    def _forget_if_ended(self, instance_id: str) -> None:
        """Clean up after a machine that has ended by itself, for example with `poweroff`."""
        machine = self._find(instance_id)
        if machine and machine.process.poll() is not None:
            if machine.spec.system and machine.process.returncode == 0:
                with self._world.machine(instance_id).console.open("ab") as console:
                    console.write(POWERED_OFF)
            self._switch_off(machine)

    def _write_settings(self, paths: MachinePaths, spec: MachineSpec) -> None:
        """Write the JSON file from which the firmware builds the machine.

        The machine's own code and programs replace the directories of the world. If `spec` names no
        version of Kubernetes, the version from `chosen` applies.
        """
        hidden = _SHOWN_FROM_CHECKOUT if spec.disk or spec.plain else {}
        shown = {name: str(path) for name, path in self._shown.items() if name not in hidden}
        shown |= _own_programs(spec)
        if spec.plain and PROGRAMS in shown:
            shown[ALL_PROGRAMS] = shown[PROGRAMS]
        if spec.system:
            shown = {ALL_PROGRAMS: shown[PROGRAMS]}
        kubernetes = spec.kubernetes or chosen().version
        settings = {
            "instance_id": spec.instance_id,
            "hostname": spec.hostname,
            "address": str(spec.address),
            "role": spec.role_hint,
            "kubernetes": kubernetes,
            "started_at": time.time(),
            "state": str(self._world.state),
            "shown": shown,
            "plain": spec.plain,
            "system": spec.system,
        }
        text = json.dumps(settings, indent=1) + "\n"
        paths.settings.write_text(text)

    def _store_of(self, spec: MachineSpec) -> Path | None:
        """Return the image store for the machine's own programs, or else that of the world."""
        if spec.programs:
            return image_store.store_of(Path(spec.programs), self._world.state)
        return self._store

    def _switch_on(self, paths: MachinePaths, cgroup: Cgroup, lock: int) -> subprocess.Popen[str]:
        """Start the firmware in new namespaces, and return the `unshare` process.

        The process inherits `lock`. Its standard input and output are pipes, which `_boot` uses.
        """
        firmware = [sys.executable, "-S", "-m", "lab.machines.firmware", str(paths.settings)]
        environment = {
            "PATH": os.environ["PATH"],
            "PYTHONPATH": str(CHECKOUT),
            "PYTHONDONTWRITEBYTECODE": "1",
        }
        paths.log.mkdir(parents=True, exist_ok=True)
        with (paths.log / "firmware.log").open("w") as log:
            return subprocess.Popen(
                namespaces.new_machine(cgroup.entering(), firmware),
                cwd=CHECKOUT,
                env=environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                pass_fds=[lock],
                start_new_session=True,
            )

    def _switch_off(self, machine: _Running) -> None:
        """Kill the machine, clean up, and forget it.

        If another thread is already doing this, wait for it. A newer start of the same instance is
        left alone.
        """
        with machine.switched_off:
            spec = machine.spec
            with self._changing:
                if self._running.get(spec.instance_id) is not machine:
                    return
            self._undo(machine.process, spec, machine.cgroup, machine.lock, machine.pid)
            with self._changing:
                del self._running[spec.instance_id]

    def _undo(
        self,
        process: subprocess.Popen[str] | None,
        spec: MachineSpec,
        cgroup: Cgroup,
        lock: int,
        pid: int | None = None,
    ) -> None:
        """Undo a start, even if it was not complete. Release the lock last.

        `process` is None if the firmware was never started. Without a `pid`, the machine's first
        process is looked up.
        """
        if process is not None:
            first_pid = pid or namespaces.first_child(process.pid)
            _signal(first_pid, signal.SIGKILL)
            process.kill()
            cgroup.kill()
            process.wait()
            bridge.unplug(spec.instance_id, spec.address)
        cgroup.remove()
        paths = self._world.machine(spec.instance_id)
        paths.pid.unlink(missing_ok=True)
        os.close(lock)


def _shown_directories(programs: Path | None) -> dict[str, Path]:
    """Return the directories of the host that machines see by default, by their path in a machine.

    These are Regrow's code, the scripts in `image_root`, and the programs if the world has any. A
    directory that does not exist on the host is left out.
    """
    shown = {name: CHECKOUT / path for name, path in _SHOWN_FROM_CHECKOUT.items()}
    shown[IMAGE] = Path(__file__).parent / "image_root"
    if programs:
        shown[PROGRAMS] = programs
    return {name: path for name, path in shown.items() if path.is_dir()}


def _boot(process: subprocess.Popen[str], spec: MachineSpec, *, has_network: bool) -> int:
    """Connect the network while the machine boots, and return the ID of its first process.

    lab/machines/firmware.py describes the words that are exchanged. Without `has_network`, the
    cable is plugged in but stays down. Raises MachineError if the boot takes longer than
    `START_WITHIN_S`.
    """
    deadline = time.monotonic() + START_WITHIN_S
    _expect(process, "here", deadline)
    pid = namespaces.first_child(process.pid)
    if pid is None or process.stdin is None:
        raise MachineError(f"{spec.instance_id} ended while it was starting.")
    bridge.plug(spec.instance_id, spec.address, pid)
    if not has_network:
        bridge.set_cable(spec.instance_id, up=False)
    process.stdin.write("plugged\n")
    process.stdin.flush()
    _expect(process, "started", deadline)
    process.stdin.close()
    if process.stdout:
        process.stdout.close()
    return pid


def _expect(process: subprocess.Popen[str], word: str, deadline_s: float) -> None:
    """Read one line from the firmware, and raise MachineError unless it is `word`.

    The line must come before `deadline_s`, which is monotonic time.
    """
    answer = "nothing in time"
    remaining_s = max(0.0, deadline_s - time.monotonic())
    if process.stdout:
        readable, _, _ = select.select([process.stdout], [], [], remaining_s)
        if readable:
            answer = process.stdout.readline().strip()
    if answer != word:
        raise MachineError(
            f"its firmware did not come as far as {word!r} (it said {answer!r}); see its log "
            "directory"
        )


def _own_programs(spec: MachineSpec) -> dict[str, str]:
    """Return the program directories that replace the defaults of the world.

    The result maps directories in the machine to directories of the host. Only an image with
    another version of Regrow or Kubernetes has such directories.
    """
    own = {}
    if spec.programs:
        own[PROGRAMS] = spec.programs
    if spec.code:
        for name, path in _SHOWN_FROM_CHECKOUT.items():
            own[name] = f"{spec.code}/{path}"
    return own


def _signal(pid: int | None, number: int) -> None:
    """Send a signal. It is not an error if `pid` is None, or if the process has ended."""
    if pid is None:
        return
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        return
