"""`make test-all` runs every test, in parts of at most an hour.

A part that has passed does not run again until a file that it depends on changes. An interrupted
run therefore continues where it stopped, also on another machine if you commit tests/passed.json.
`make test-all` ends with an error unless all parts have passed. `PARTS="e2e drill-renew"` runs only
these parts, and `KUBERNETES=1.37` runs them on this version. `--list` prints the workflow's matrix.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

CHECKOUT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(CHECKOUT))

from lab.building.cache import cache_root  # noqa: E402
from lab.paths import WorldPaths, state_directory  # noqa: E402
from lab.releases import RELEASED_VARIABLE  # noqa: E402
from lab.versions import ETCD_VARIABLE, OFFERED, VARIABLE, chosen  # noqa: E402
from lab.worlds.leftovers import keep_logs  # noqa: E402

PASSED = CHECKOUT / "tests/passed.json"
"""The last pass of each part, with the key of the code on which it ran."""
OTHER_DRILLS = ("old_etcd", "upgrades", "released_clusters", "from_git")
RUN_ONCE = (
    "lint",
    "docs",
    "unit",
    "released",
    "integration_aws",
    "light",
    "rare_faults",
    *OTHER_DRILLS,
    "stock_linux",
)
RUN_ON_ONE_VERSION = (
    "rare_workers",
    "rare_control_planes",
    "large_clusters",
    "existing_clusters",
    "renewals",
    "upkeep",
    "zones",
    "workloads",
    "trials",
    "slow_aws",
)
RUN_ON_EACH_VERSION = (
    "integration_kubernetes",
    "e2e",
    "e2e_control_planes",
    "new_clusters",
    # These two depend on etcd, which differs between the versions.
    "drill-all-lost",
    "drill-own-control-planes",
)
TARGETS = (*RUN_ONCE, *RUN_ON_EACH_VERSION, *RUN_ON_ONE_VERSION)
TESTS_ON_CLUSTERS = {
    "e2e": "tests/e2e/",
    "e2e_control_planes": "tests/e2e_control_planes/",
    "rare_workers": "tests/e2e/",
    "rare_control_planes": "tests/e2e_control_planes/",
    "drill-all-lost": "tests/e2e_control_planes/",
}
"""The folder that pytest runs in each of these parts. Each test there gets a pass of its own."""
HELPERS = ("tests/conftest.py", "tests/speed.py", "tests/e2e/", "tests/lab/local/worlds/")
VARIABLES_IN_KEY = (
    ETCD_VARIABLE,
    RELEASED_VARIABLE,
    "PACKAGE",
    "REGROW_E2E_WORLD",
    "PYTEST_ADDOPTS",
)
OF_THE_MANUAL = ("docs/", "mkdocs.yml", "lab/bench/figures.json")
PAGES_OF_DRILLS = {
    # The package contains the run-books.
    "drill-from-nothing": "docs/runbooks/",
    "from_git": "docs/runbooks/",
    "drill-own-certificates": "docs/runbooks/etcd.md",
    "drill-by-hand": "docs/runbooks/etcd.md",
    "drill-own-no-survivor": "docs/runbooks/etcd.md",
    "drill-recipes": "docs/workloads.md",
    "drill-real-boot": "docs/images.md",
}


def main() -> int:
    if sys.argv[1:] == ["--list"]:
        every_part = parts_of(TARGETS, [kubernetes.minor for kubernetes in OFFERED])
        print(json.dumps([{"part": part, "kubernetes": minor} for part, minor in every_part]))
        return 0
    selected = sys.argv[1:] or TARGETS
    if unknown := [one for one in selected if one not in TARGETS and not one.startswith("drill-")]:
        print(f"There is no part {', '.join(unknown)}.", file=sys.stderr)
        return 2
    versions = [chosen()] if os.environ.get(VARIABLE) else OFFERED
    parts = parts_of(selected, [kubernetes.minor for kubernetes in versions])
    for number, part in enumerate(parts, 1):
        if minutes_of_pass(*part, os.environ) is None:
            print(f"part {number} of {len(parts)}: {_name(*part)}", flush=True)
            _run(*part)
    results = {_name(*part): minutes_of_pass(*part, os.environ) for part in parts}
    for name, minutes in results.items():
        result = "FAILED" if minutes is None else f"{minutes} min"
        print(f"{result:>10}  {name}")
    return 1 if None in results.values() else 0


def _run(target: str, kubernetes: str) -> None:
    key, began = key_of(target, os.environ), time.time()
    of_single_tests = cache_root() / "test-all" / f"{kubernetes}-{key}"
    done = subprocess.run(
        ["make", target, f"{VARIABLE}={kubernetes}"],
        cwd=CHECKOUT,
        env={**os.environ, "REGROW_E2E_PASSED": str(of_single_tests)},
        check=False,
    )
    if key_of(target, os.environ) != key:
        print(f"{target} does not count, because files changed while it ran.", file=sys.stderr)
        shutil.rmtree(of_single_tests, ignore_errors=True)
    elif done.returncode == 0:
        store_pass(target, kubernetes, key, (time.time() - began) / 60)
    if done.returncode:
        for world in WorldPaths.every(state_directory()):
            if world.settings.exists() and world.settings.stat().st_mtime >= began:
                keep_logs(world, CHECKOUT)


def without_a_pass() -> list[str]:
    """Return the parts that have not passed on this code with their default variables."""
    parts = parts_of(TARGETS, [kubernetes.minor for kubernetes in OFFERED])
    return [_name(*part) for part in parts if minutes_of_pass(*part, {}) is None]


def minutes_of_pass(target: str, kubernetes: str, environment: Mapping[str, str]) -> float | None:
    """Return None if the part has not passed on this code."""
    last = _passes().get(_name(target, kubernetes))
    return last["minutes"] if last and last["key"] == key_of(target, environment) else None


def store_pass(target: str, kubernetes: str, key: str, minutes: float) -> None:
    passes = _passes() | {_name(target, kubernetes): {"key": key, "minutes": round(minutes, 1)}}
    PASSED.write_text(json.dumps(passes, indent=2, sort_keys=True) + "\n")


def _passes() -> dict[str, Any]:
    return json.loads(PASSED.read_text()) if PASSED.exists() else {}


def _name(target: str, kubernetes: str) -> str:
    return f"{target} on Kubernetes {kubernetes}" if kubernetes else target


def parts_of(selected: Sequence[str], versions: Sequence[str]) -> list[tuple[str, str]]:
    """Return each part's target with its version of Kubernetes, which is empty for RUN_ONCE."""
    targets = dict.fromkeys(_split(selected))
    on_each = set(_split(RUN_ON_EACH_VERSION))
    first, *others = versions
    parts = [(target, "" if target in RUN_ONCE else first) for target in targets]
    return parts + [(target, other) for other in others for target in targets if target in on_each]


def _split(targets: Sequence[str]) -> Iterator[str]:
    """Yield the targets, but the single drills of one that only runs drills in turn."""
    makefile = (CHECKOUT / "Makefile").read_text().replace("\\\n", "")
    drills = dict(re.findall(r"\n(\w+):\n.*\$\(IN_TURN\)(.*)\n(?!\t)", makefile))
    for target in targets:
        yield from drills.get(target, target).split()


def key_of(target: str, environment: Mapping[str, str]) -> str:
    """Return a hash of the variables and files on which the part `target` depends."""
    values = [environment.get(name, "") for name in VARIABLES_IN_KEY]
    digest = hashlib.sha256("\0".join(values).encode())
    for name in files_of(target):
        file = CHECKOUT / name
        digest.update(f"\0{name}\0".encode() + (file.read_bytes() if file.is_file() else b""))
    return digest.hexdigest()[:16]


def files_of(target: str) -> list[str]:
    """Return all files that can change the result of the part `target`."""
    listed = subprocess.run(
        ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
        cwd=CHECKOUT,
        capture_output=True,
        check=True,
    )
    names = set(listed.stdout.decode().split("\0")) - {"", str(PASSED.relative_to(CHECKOUT))}
    return sorted(name for name in names if _matters(name, target))


def _matters(name: str, target: str) -> bool:
    if not (target.startswith("drill-") or target in (*TESTS_ON_CLUSTERS, *OTHER_DRILLS)):
        return target != "lint" or not name.endswith(".md")
    if name.startswith(PAGES_OF_DRILLS.get(target, ())):
        return True
    if name.startswith("tests/"):
        folder = TESTS_ON_CLUSTERS.get(target)
        is_helper = name.startswith(HELPERS) and not Path(name).name.startswith("test_")
        return folder is not None and (is_helper or name.startswith(folder))
    return not name.startswith(OF_THE_MANUAL) and not name.endswith(".md")


if __name__ == "__main__":
    sys.exit(main())
