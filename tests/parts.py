"""Run the parts of the tests that suites.toml describes. The Makefile calls this program.

Without --run or --together, it skips each part that has passed on this code, and stores the new
passes. So an interrupted run continues where it stopped. KUBERNETES=1.37 selects a single version.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from lab.building.cache import cache_root
from lab.paths import WorldPaths, state_directory
from lab.versions import OFFERED, VARIABLE, chosen
from lab.worlds.leftovers import keep_logs
from tests.passes import Code, last_pass, pass_for_release, store_pass
from tests.suites import CHECKOUT, Part, named, of_tier, on_versions

EVERY_PART = on_versions(of_tier("all"), [kubernetes.minor for kubernetes in OFFERED])
PROGRESS_EVERY_S = 30


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", help="parts, groups or tiers; the default is all")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--run", action="store_true", help="run the parts in turn, until one fails")
    mode.add_argument("--together", action="store_true", help="run two parts at a time")
    mode.add_argument("--release", action="store_true", help="select the release tier")
    mode.add_argument("--list", action="store_true", help="print the workflow's matrix")
    options = parser.parse_args()
    try:
        selected = named(options.parts)
    except LookupError as error:
        print(error, file=sys.stderr)
        return 2
    if options.list:
        print(json.dumps([{"part": one.name, "kubernetes": one.kubernetes} for one in EVERY_PART]))
        return 0
    if options.run:
        has_passed = all(_run(part).returncode == 0 for part in selected)
    elif options.together:
        has_passed = _run_together(selected)
    elif options.release:
        has_passed = _catch_up([part for part in EVERY_PART if part.is_in("release")])
        if has_passed and (missing := without_a_pass()):
            print(f"`make release` also needs a pass of these parts:\n  {command_for(missing)}")
    else:
        versions = [chosen()] if os.environ.get(VARIABLE) else OFFERED
        parts = on_versions(selected or of_tier("all"), [one.minor for one in versions])
        has_passed = _catch_up(oldest_first(parts, Code(os.environ)))
    return 0 if has_passed else 1


def without_a_pass() -> list[Part]:
    """Return the parts that a release of this code still needs, with their default variables."""
    code = Code({})
    return [part for part in EVERY_PART if not pass_for_release(part, code)]


def command_for(parts: Sequence[Part]) -> str:
    return f'make test-all PARTS="{" ".join(dict.fromkeys(part.name for part in parts))}"'


def oldest_first(parts: Sequence[Part], code: Code) -> list[Part]:
    """Sort the parts by the age of their pass. Those that a release still needs come first."""
    passes = {str(part): pass_for_release(part, code) for part in parts}
    return sorted(parts, key=lambda part: last.at if (last := passes[str(part)]) else "")


def _run_together(parts: Sequence[Part]) -> bool:
    """Run two parts at a time, and print the output of each at its end."""
    with TemporaryDirectory() as folder:
        logs = {part.name: Path(folder, part.name) for part in parts}
        pool, began = ThreadPoolExecutor(2), time.monotonic()
        try:
            runs = {part.name: pool.submit(_run_logged, part, logs[part.name]) for part in parts}
            print(f"--- running {', '.join(runs)}", flush=True)
            while wait(runs.values(), PROGRESS_EVERY_S).not_done:
                shown = [_progress(logs[name]) for name, run in runs.items() if run.running()]
                print(f"--- after {time.monotonic() - began:.0f} s: {', '.join(shown)}", flush=True)
        finally:
            pool.shutdown(cancel_futures=True)
    if failed := [name for name, run in runs.items() if not run.result()]:
        print(f"FAILED: {', '.join(failed)}. To repeat: make {' '.join(failed)}", file=sys.stderr)
    return not failed


def _run_logged(part: Part, log: Path) -> bool:
    began = time.monotonic()
    with log.open("w") as output:
        has_passed = _run(part, stdout=output, stderr=output).returncode == 0
    result = f"{'passed' if has_passed else 'FAILED'} in {time.monotonic() - began:.0f} s"
    print(f"{log.read_text(errors='replace')}--- {part} {result}\n", end="", flush=True)
    return has_passed


def _progress(log: Path) -> str:
    """Return the name of a running part, with the last percentage that pytest has printed."""
    text = log.read_text(errors="replace") if log.exists() else ""
    return " ".join([log.name, *re.findall(r"\[ *(\d+%)\]", text)[-1:]])


def _catch_up(parts: Sequence[Part]) -> bool:
    """Run each part that has not passed on this code. Return whether all have passed now."""
    for number, part in enumerate(parts, 1):
        code = Code(os.environ)
        if not last_pass(part, code):
            print(f"part {number} of {len(parts)}: {part}", flush=True)
            _run_and_store(part, code)
    code = Code(os.environ)
    passes = {str(part): last_pass(part, code) for part in parts}
    for name, found in passes.items():
        result = f"{found.minutes} min" if found else "FAILED"
        print(f"{result:>10}  {name}")
    return all(passes.values())


def _run_and_store(part: Part, code: Code) -> None:
    key, began = code.key(part), time.time()
    of_single_tests = cache_root() / "test-all" / f"{part.kubernetes}-{key}"
    done = _run(part, {"REGROW_E2E_PASSED": str(of_single_tests), VARIABLE: part.kubernetes})
    if Code(os.environ).key(part) != key:
        print(f"{part} does not count, because files changed while it ran.", file=sys.stderr)
        shutil.rmtree(of_single_tests, ignore_errors=True)
    elif done.returncode == 0:
        store_pass(part, code, (time.time() - began) / 60)
    if done.returncode:
        for world in WorldPaths.every(state_directory()):
            if world.settings.exists() and world.settings.stat().st_mtime >= began:
                keep_logs(world, CHECKOUT)


def _run(
    part: Part, variables: dict[str, str] | None = None, **output: Any
) -> subprocess.CompletedProcess[str]:
    environment = os.environ | (variables or {})
    environment["PATH"] = os.pathsep.join([str(CHECKOUT / ".venv/bin"), os.environ["PATH"]])
    # The version is repeated, because make would prefer the one from its own command line.
    install = f'make --no-print-directory {" ".join(part.prerequisites)} {VARIABLE}="${VARIABLE}"'
    command = ["bash", "-ec", f"{install}\nset -v\n{part.script}"]
    return subprocess.run(command, cwd=CHECKOUT, env=environment, text=True, check=False, **output)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
