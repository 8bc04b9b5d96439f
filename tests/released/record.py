"""Record what users of a released commit rely on, as one JSON file for each kind of interface.

`make release` runs this on the commit that it releases. A record has only
what the earlier records lack.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from copy import deepcopy
from functools import reduce
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from lab.releases import RELEASES
from tests.released.account import isolated_environment
from tests.released.data import fields, stored, understood, written
from tests.released.destroyed import destroyed
from tests.released.files import cluster_file, paths, rights, templates
from tests.released.kubernetes_api import Json
from tests.released.open_work import open_work
from tests.released.python_api import python_api
from tests.released.settings import settings
from tests.released.story import story
from tests.released.terminal import operated
from tests.released.words import words

FOLDER = Path(__file__).parent
LEFT_OUT = shutil.ignore_patterns("__pycache__", "deployed", "deployments")
ENVIRONMENT = isolated_environment()
"""Read only once, because `account` changes the variables while other threads start programs."""


def answers() -> Json:
    """Return the answer to each documented payload, and the messages that follow events."""
    drill = deepcopy(story().answers)
    for answer in drill.values():
        if "alerts" in answer:
            # Their order depends on the random ids of machines.
            answer["alerts"] = sorted(set(fields(answer["alerts"])))
    return {"drill": drill, "inbox": story().followed}


def printed_by(module: str, *arguments: str, folder: str = ".", **variables: str) -> Json:
    """Run a module of this folder in a process of its own and return the JSON that it prints."""
    program = [sys.executable, "-m", f"tests.released.{module}", *arguments]
    finished = subprocess.run(
        program, cwd=folder, env=ENVIRONMENT | variables, capture_output=True, text=True
    )
    print(finished.stderr, file=sys.stderr)
    assert finished.returncode == 0, finished.stderr[-2000:]
    return dict(json.loads(finished.stdout))


def printed_in_copy(module: str, *arguments: str) -> Json:
    """Do the same in a copy of the product, because a deployment writes into its checkout.

    The copy has no requirements, so that its package is built and uploaded quickly.
    """
    with TemporaryDirectory() as copy:
        for folder in (".chalice", "events", "functions", "infra", "regrow"):
            shutil.copytree(folder, Path(copy, folder), ignore=LEFT_OUT)
        for file in ("app.py", "pyproject.toml"):
            shutil.copy(file, copy)
        Path(copy, "requirements.txt").touch()
        variables = {
            "PYTHONPATH": os.pathsep.join((copy, str(Path.cwd()))),
            "PYTHONDONTWRITEBYTECODE": "1",
            "REGROW_CACHE": copy,
            "TMPDIR": copy,
        }
        return printed_by(module, *arguments, folder=copy, **variables)


RECORDERS: dict[str, Callable[[], Json]] = {
    "answers": answers,
    "commands": lambda: printed_by("commands"),
    "outputs": lambda: printed_by("outputs"),
    "templates": templates,
    "written": written,
    "stored": stored,
    "understood": lambda: understood(stored()),
    "cluster_file": cluster_file,
    "python": python_api,
    "paths": paths,
    "rights": rights,
    "settings": settings,
    "words": words,
    "open_work": open_work,
    "protected": lambda: printed_in_copy("protecting"),
    "operated": operated,
    "installed": lambda: printed_in_copy("installing"),
    "created": lambda: printed_in_copy("creating")["commands"],
    "destroyed": destroyed,
}
WHOLE = ("stored", "understood", "cluster_file", "open_work", "destroyed")
"""Each of these records is an input, or the result of an input, so no part of it is left out."""


def recorded_by(release: str, name: str) -> Any:
    file = FOLDER / release / f"{name}.json"
    return json.loads(file.read_text()) if file.exists() else {}


def recorded(name: str, releases: Sequence[str] = RELEASES) -> Any:
    """Return the records of these releases as one."""
    return reduce(joined, (recorded_by(release, name) for release in releases), {})


def is_set(value: Any) -> bool:
    """Return whether this is a list of texts, in which the order and additions do not matter."""
    return isinstance(value, list) and all(isinstance(item, str) for item in value)


def joined(earlier: Any, added: Any) -> Any:
    """Return an earlier record with what a later one adds. The reverse of `additions`."""
    if not added:
        return earlier
    if isinstance(earlier, dict):
        return earlier | {
            name: joined(earlier[name], value) if name in earlier else value
            for name, value in added.items()
        }
    if is_set(earlier):
        return earlier + added
    return [joined(*pair) for pair in zip(earlier, added, strict=True)]


def additions(earlier: Any, now: Any) -> Any:
    """Return the parts of `now` that an earlier record lacks, or something empty.

    A changed value is no addition. So a later release cannot take back an earlier promise.
    """
    if isinstance(earlier, dict) and isinstance(now, dict):
        grown = {name: additions(earlier[name], now[name]) for name in now if name in earlier}
        new = {name: now[name] for name in now if name not in earlier}
        return new | {name: added for name, added in grown.items() if added}
    if is_set(earlier) and is_set(now):
        return [text for text in now if text not in earlier]
    if isinstance(earlier, list) and isinstance(now, list) and len(earlier) == len(now):
        entries = [additions(*pair) for pair in zip(earlier, now, strict=True)]
        return entries if any(entries) else []
    return None


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("commit", choices=RELEASES)
    parser.add_argument("--only", action="append", metavar="KIND", help="record only this kind")
    options = parser.parse_args()
    earlier = RELEASES[: RELEASES.index(options.commit)]
    folder = FOLDER / options.commit
    folder.mkdir(exist_ok=True)
    for name in options.only or RECORDERS:
        now = json.loads(json.dumps(RECORDERS[name]()))
        if content := now if name in WHOLE else additions(recorded(name, earlier), now):
            text = json.dumps(content, indent=1, sort_keys=True, ensure_ascii=False)
            (folder / f"{name}.json").write_text(f"{text}\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
