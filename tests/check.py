"""`make check PATHS=…` runs ruff and the quick tests of some files or folders.

A path in tests/ is run as it is. For any other path, the tests that import it are run, and the
injected faults of its subjects. The default is the files that differ from the last commit.
"""

from __future__ import annotations

import argparse
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from tests.suites import CHECKOUT, SUBJECTS, checkout_files

QUICK = ("tests/faults/", "tests/regrow/", "tests/unit/", "tests/lab/unit/")


def tests_of(paths: Sequence[str]) -> list[str]:
    """Return the files of the quick tests for these paths, which begin at the checkout."""
    files = [name for name in checkout_files() if name.startswith(QUICK) and _is_test(name)]
    prefixes, imports = [], []
    for path in paths:
        prefix = f"{path}/" if (CHECKOUT / path).is_dir() else path
        prefixes.append(prefix)
        prefixes += [
            f"tests/faults/{subject}/"
            for subject, folders in SUBJECTS.items()
            if any(prefix.startswith(folder) or folder.startswith(prefix) for folder in folders)
        ]
        module = path.removesuffix(".py").replace("/", ".")
        package, _, name = map(re.escape, module.rpartition("."))
        imports.append(rf"from {re.escape(module)}\b|from {package} import (\([^)]*|.*)\b{name}\b")
        if path.endswith(".md") or path.startswith("docs"):
            prefixes.append("tests/unit/test_docs.py")
    importing = re.compile("|".join(imports))
    return [
        name
        for name in files
        if name.startswith(tuple(prefixes))
        or (paths and importing.search((CHECKOUT / name).read_text()))
    ]


def _is_test(name: str) -> bool:
    return Path(name).name.startswith("test_") and (CHECKOUT / name).exists()


def _changed_files() -> list[str]:
    diff = ["git", "diff", "-z", "--name-only", "--diff-filter=d", "HEAD"]
    new = ["git", "ls-files", "-z", "--others", "--exclude-standard"]
    names = "".join(subprocess.check_output(one, cwd=CHECKOUT, text=True) for one in (diff, new))
    return [name for name in names.split("\0") if name]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("paths", nargs="*", type=Path)
    parser.add_argument("--sample", default="")
    options = parser.parse_args()
    paths = []
    for path in options.paths:
        if not path.exists() or not path.resolve().is_relative_to(CHECKOUT):
            parser.error(f"{path} is not a file or folder of this checkout")
        paths.append(path.resolve().relative_to(CHECKOUT).as_posix())
    for ruff in (["check"], ["format", "--check"]):
        if code := subprocess.call([sys.executable, "-m", "ruff", *ruff, "."], cwd=CHECKOUT):
            return code
    if not (tests := tests_of(paths or _changed_files())):
        what = "these paths" if paths else "a changed file"
        print(f"No quick test belongs to {what}. Name others with PATHS=, or run `make test`.")
        return 1 if paths else 0
    quick = ["-q", f"--sample={options.sample}", "-m", "not slow and not before_release"]
    workers = ["-n2"] if len(tests) > 3 else []
    return subprocess.call([sys.executable, "-m", "pytest", *workers, *quick, *tests], cwd=CHECKOUT)


if __name__ == "__main__":
    sys.exit(main())
