"""The firmware of a machine. It prepares new namespaces and then starts the image's init process.

`Machines.start` starts the firmware as the process with ID 1 in the namespaces. They exchange these
words over standard input and output:

1. The firmware writes `here`, because the namespaces exist.
2. `Machines.start` connects the network and writes `plugged`.
3. The init process writes `started`. For systemd, the firmware does.
"""

from __future__ import annotations

import json
import os
import socket
import sys
from collections.abc import Mapping, Sequence
from ipaddress import IPv4Address
from pathlib import Path
from typing import NoReturn

from lab.machines import root, systemd
from lab.machines.files import ENVIRONMENT, ETCD_TOOLS, IMAGE, Identity, files
from lab.paths import PROGRAMS, MachinePaths, has_services


def main(settings_path: str) -> None:
    """Build the machine's root file system, wait for the network, and become the init process.

    `settings_path` is the JSON file that `Machines` has written. This function does not return.
    """
    settings = json.loads(Path(settings_path).read_text())
    _say("here")
    paths = MachinePaths(Path(settings_path).parent)
    paths.log.mkdir(parents=True, exist_ok=True)
    append = os.O_WRONLY | os.O_CREAT | os.O_APPEND
    boot_log = os.open(paths.console, append, 0o644)
    shown = {target: Path(source) for target, source in settings["shown"].items()}
    if settings["system"]:
        root.build_for_systemd(paths, settings["system"], shown)
        systemd.connect_console(boot_log)
        _wait_for_network()
        _say("started")
        os.dup2(boot_log, 1)
        _become(systemd.COMMAND, systemd.ENVIRONMENT, boot_log)
    machine = Identity(
        instance_id=settings["instance_id"],
        hostname=settings["hostname"],
        address=IPv4Address(settings["address"]),
        kubernetes=settings["kubernetes"],
        services=has_services(settings["shown"].get(PROGRAMS)),
        plain=settings["plain"],
    )
    python, prefix = root.interpreter()
    etc_files = files(machine, may_raise_limits=root.may_raise_limits())
    root.build(
        paths,
        files=etc_files,
        shown=shown,
        masked=ETCD_TOOLS if machine.plain else (),
        state=Path(settings["state"]),
        python=python,
        prefix=prefix,
    )
    _wait_for_network()
    try:
        socket.sethostname(machine.hostname)
    except OSError as error:
        _say(f"Linux refuses the host name: {error.strerror}")
        raise
    # Standard output stays connected to `Machines.start`, because init must write `started`.
    _become([str(python), "-I", "-S", f"{IMAGE}/init.py"], ENVIRONMENT, boot_log)


def _wait_for_network() -> None:
    if sys.stdin.readline() != "plugged\n":
        raise RuntimeError("the network cable was not plugged in")


def _become(init: Sequence[str], environment: Mapping[str, str], boot_log: int) -> NoReturn:
    no_input = os.open("/dev/null", os.O_RDONLY)
    os.dup2(no_input, 0)
    os.dup2(boot_log, 2)
    os.execve(init[0], list(init), environment)  # noqa: S606


def _say(word: str) -> None:
    """Send a word to `Machines.start`."""
    print(word, flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
