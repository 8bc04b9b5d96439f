"""`make test-all` runs every test, in parts of at most an hour.

A part that has passed does not run again until a file that it depends on changes. An interrupted
run therefore continues where it stopped, also in another checkout of the same code. `make test-all`
ends with an error unless all parts have passed. `make test-all PARTS="e2e unit" KUBERNETES=1.34`
runs only these parts, on this version.
"""

from __future__ import annotations

import hashlib
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(CHECKOUT))

from lab.building.cache import cache_root  # noqa: E402
from lab.versions import OFFERED, VARIABLE, chosen  # noqa: E402

PASSED = cache_root() / "test-all"
RUN_ONCE = (
    "lint",
    "docs",
    "unit",
    "released",
    "integration_aws",
    "rare_faults",
    "old_etcd",
    "upgrades",
)
RUN_ON_EACH_VERSION = (
    "integration_kubernetes",
    "e2e",
    "e2e_control_planes",
    "rare_workers",
    "rare_control_planes",
    "large_clusters",
    "existing_clusters",
    "renewals",
    "new_clusters",
)
"""Targets of the Makefile. These run on each version of Kubernetes, the others once."""
TESTS_ON_CLUSTERS = {
    "e2e": "tests/e2e/",
    "e2e_control_planes": "tests/e2e_control_planes/",
    "rare_workers": "tests/e2e/",
    "rare_control_planes": "tests/e2e_control_planes/",
    "large_clusters": "",
    "existing_clusters": "",
    "old_etcd": "",
    "renewals": "",
    "new_clusters": "",
    "upgrades": "",
}
"""The folder of test modules that each of these parts runs. No other part reads these modules, and
these parts read no documentation page.
"""
COMMAND, WRITES_PAGES = "regrow/", "regrow/texts/page.py"
"""The folder of the `regrow` command, and its module that writes the pages about drills."""


def main() -> int:
    selected = sys.argv[1:]
    if unknown := set(selected) - {*RUN_ONCE, *RUN_ON_EACH_VERSION}:
        print(f"There is no part {', '.join(sorted(unknown))}.", file=sys.stderr)
        return 2
    PASSED.mkdir(parents=True, exist_ok=True)
    parts = [part for part in _parts() if not selected or part[0] in selected]
    results = []
    for number, (target, kubernetes) in enumerate(parts, 1):
        name = f"{target} on Kubernetes {kubernetes}" if kubernetes else target
        passed = PASSED / f"{target}-{kubernetes}-{_state_of_the_code(target)}"
        if not passed.exists():
            print(f"part {number} of {len(parts)}: {name}", flush=True)
            began = time.monotonic()
            done = subprocess.run(
                ["make", target],
                cwd=CHECKOUT,
                env={**os.environ, VARIABLE: kubernetes},
                check=False,
            )
            if done.returncode == 0:
                passed.write_text(f"{(time.monotonic() - began) / 60:.1f} min\n")
        results.append((name, passed.read_text().strip() if passed.exists() else "FAILED"))
    for name, result in results:
        print(f"{result:>10}  {name}")
    return 1 if any(result == "FAILED" for _, result in results) else 0


def _parts() -> Iterator[tuple[str, str]]:
    """Yield each part's target, and its version of Kubernetes if it runs on each one."""
    for target in RUN_ONCE:
        yield target, ""
    for kubernetes in [chosen()] if os.environ.get(VARIABLE) else OFFERED:
        for target in RUN_ON_EACH_VERSION:
            yield target, kubernetes.minor


def _state_of_the_code(target: str) -> str:
    """Return a hash of the files on which the part `target` depends."""
    digest = hashlib.sha256()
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
    names = set(listed.stdout.decode().split("\0")) - {""}
    return sorted(name for name in names if _matters(name, target))


def _matters(name: str, target: str) -> bool:
    """Return whether the file `name` can change the result of the part `target`."""
    is_test_module = name.startswith("tests/") and Path(name).name.startswith("test_")
    if target in TESTS_ON_CLUSTERS and name.startswith("lab/bench/"):
        return False
    if name.endswith(".md") and (target == "lint" or target in TESTS_ON_CLUSTERS):
        return False
    if TESTS_ON_CLUSTERS.get(target) and name.startswith(COMMAND) and name != WRITES_PAGES:
        # pytest runs these parts, without the command.
        return False
    if not is_test_module or target == "lint":
        return True
    if target in TESTS_ON_CLUSTERS:
        folder = TESTS_ON_CLUSTERS[target]
        return bool(folder) and name.startswith(folder)
    return not name.startswith(("tests/e2e/", "tests/e2e_control_planes/"))


if __name__ == "__main__":
    sys.exit(main())
