"""Start, find and stop a light world."""

from __future__ import annotations

import json
import os
import secrets
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import IO, cast

from lab.building.cache import bytecode_folder, cache_root
from lab.light.servers import Ports
from lab.network.plan import LOOPBACK
from lab.paths import CHECKOUT, SHELL_PROGRAMS, WorldError, WorldPaths, is_up, take_lock

_END_WITHIN_S = 10.0
_KEPT_VARIABLES = ("HOME", "LANG", "LC_ALL", "TERM", "TMPDIR", "LD_LIBRARY_PATH", "NO_COLOR")


@dataclass(frozen=True)
class LightWorld:
    """A running light world. `pid` leads the group of all its processes."""

    place: WorldPaths
    pid: int
    _owner: IO[bytes] | None = None

    @classmethod
    @contextmanager
    def running(
        cls, place: WorldPaths, programs: Path, delays: str = "instant", ports: Ports | None = None
    ) -> Iterator[LightWorld]:
        """Run a world without machines during the block, or longer after `keep`.

        The world also ends if this process is killed. Raise WorldError if it cannot start.
        """
        process = _spawn(place, programs, delays, ports or Ports.free())
        world = cls(place, process.pid, process.stdin)
        owner, answers = cast("IO[bytes]", process.stdin), cast("IO[bytes]", process.stdout)
        try:
            answer = answers.readline().decode().strip()
            if answer != "up":
                raise WorldError(answer or f"The world has not started: see {place.log}/world.log.")
            yield world
        finally:
            if not owner.closed:
                world.down()
                owner.close()
                process.wait()
            answers.close()

    @classmethod
    def find(cls, place: WorldPaths) -> LightWorld:
        if not is_up(place) or not place.pid.exists():
            raise WorldError("The demo's cluster is not up. `regrow demo --keep` starts it.")
        return cls(place, int(place.pid.read_text()))

    def keep(self) -> None:
        """Let the world outlive the block of `running`, and this process."""
        with cast("IO[bytes]", self._owner) as owner:
            owner.write(b"stay\n")

    def down(self) -> None:
        """Stop all processes of the world. Only its logs stay."""
        for send, number in ((os.kill, signal.SIGTERM), (os.killpg, signal.SIGKILL)):
            with suppress(ProcessLookupError):
                send(self.pid, number)
            if (lock := take_lock(self.place.lock, _END_WITHIN_S)) is not None:
                _empty(self.place, keeping=self.place.log)
                os.close(lock)
                return
        raise WorldError(f"The world does not end; its first process is {self.pid}.")

    @property
    def kubeconfig(self) -> Path:
        return self.place.directory / "admin.conf"

    def shell_environment(self) -> dict[str, str]:
        """Return the variables for a user's programs, some of which ignore AWS_ENDPOINT_URL.

        This world has no network of its own. So its AWS is their proxy, and forwards nothing.
        """
        variables = self.environment()
        proxies = dict.fromkeys(("http_proxy", "https_proxy"), variables["AWS_ENDPOINT_URL"])
        proxies["no_proxy"] = f"{LOOPBACK},localhost"
        return {
            **variables,
            **proxies,
            **{name.upper(): value for name, value in proxies.items()},
            "PATH": f"{SHELL_PROGRAMS}:{variables['PATH']}",
        }

    def environment(self) -> dict[str, str]:
        return _environment(self.place)


def demo_place() -> WorldPaths:
    """`regrow/commands/local.py` looks there too."""
    return WorldPaths.of("demo", cache_root() / "light")


def remove(place: WorldPaths) -> bool:
    """Stop the world, and delete its logs. Return whether there was anything."""
    if not place.directory.exists():
        return False
    if is_up(place):
        LightWorld.find(place).down()
    _empty(place)
    shutil.rmtree(place.directory)
    return True


def _spawn(place: WorldPaths, programs: Path, delays: str, ports: Ports) -> subprocess.Popen[bytes]:
    lock = take_lock(place.lock, within_s=0.5)
    if lock is None:
        raise WorldError("The demo's cluster is up already. `regrow local down` stops it.")
    try:
        place.directory.chmod(0o700)
        _empty(place)
        place.log.mkdir()
        settings = {
            "delays": delays,
            "programs": str(programs),
            "ports": asdict(ports),
            "key": f"LOCAL{secrets.token_hex(16).upper()}",
        }
        place.settings.write_text(json.dumps(settings, indent=1) + "\n")
        arguments = [str(place.state), place.name, str(lock)]
        with (place.log / "world.log").open("wb") as log:
            process = subprocess.Popen(
                [sys.executable, "-P", "-m", "lab.light.first_process", *arguments],
                cwd=place.directory,
                env=_environment(place),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                pass_fds=[lock],
                process_group=0,
            )
        place.pid.write_text(f"{process.pid}\n")
        return process
    finally:
        os.close(lock)


def _environment(place: WorldPaths) -> dict[str, str]:
    """Return all variables of a command in the world.

    They leave out the user's AWS login, kubeconfig, proxies and settings of Regrow.
    """
    settings = json.loads(place.settings.read_text())
    return {
        **{name: os.environ[name] for name in _KEPT_VARIABLES if name in os.environ},
        "PATH": os.pathsep.join([settings["programs"], os.environ.get("PATH", os.defpath)]),
        "PYTHONPATH": str(CHECKOUT),
        "PYTHONPYCACHEPREFIX": str(bytecode_folder()),
        "REGROW_CACHE": str(cache_root()),
        "REGROW_CLUSTER": place.name,
        "AWS_ENDPOINT_URL": f"http://{LOOPBACK}:{settings['ports']['aws']}",
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_ACCESS_KEY_ID": settings["key"],
        "AWS_SECRET_ACCESS_KEY": "local",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "AWS_EC2_METADATA_DISABLED": "true",
        "KUBECONFIG": str(place.directory / "admin.conf"),
        "KUBECACHEDIR": str(place.directory / "kubectl"),
        "KUBERC": "off",
        "NO_PROXY": "*",
    }


def _empty(place: WorldPaths, keeping: Path | None = None) -> None:
    for entry in set(place.directory.iterdir()) - {place.lock, keeping}:
        if not entry.is_dir():
            entry.unlink()
            continue
        # The code of the functions is read-only.
        for folder, _, _ in os.walk(entry):
            Path(folder).chmod(0o700)
        shutil.rmtree(entry)
