"""Each test belongs to a tier, and a part runs again after each change that matters to it."""

import ast
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from dataclasses import replace
from functools import cache
from importlib.util import resolve_name
from pathlib import Path

import pytest

from lab.drills import existing_kinds, kinds
from tests.parts import EVERY_PART
from tests.passes import Code
from tests.suites import (
    CHECKOUT,
    LIGHT_DRILLS,
    PARTS,
    SUBJECTS,
    TIERS,
    can_change_result,
    checkout_files,
    named,
    of_tier,
    on_versions,
    voids_pass,
)

FILES = checkout_files()
VERSIONS = ("1.34", "1.37")
ON_CLUSTERS = ("e2e", "rare_control_planes", "drill-renew", "drill-flapping")
MARKERS = ("slow", "before_release", "every_change")


def files_of(name):
    return [file for file in FILES if can_change_result(PARTS[name], file)]


def voided_by(file):
    return [part for part in EVERY_PART if voids_pass(part, file)]


@pytest.mark.parametrize("file", ["LICENSE", "README.md", ".github/workflows/test.yaml"])
def test_a_change_outside_the_code_voids_no_drill(file):
    voided = voided_by(file)
    assert PARTS["quick_units"] in voided
    assert [part.name for part in voided if part.world] == []


def test_a_change_of_a_subject_voids_the_release_tier_and_the_drills_of_that_subject():
    voided = voided_by("functions/zones/zone_pass.py")
    release_tier = [part for part in EVERY_PART if part.is_in("release")]
    assert {part.name for part in voided if part not in release_tier} == {
        "drill-zone-half-dark",
        "drill-zone-returns",
        "drill-zone-hosts-stay-dead",
        "drill-zone-dark-alone",
        "drill-zone-autoscaler",
    }
    assert [part for part in voided if part in release_tier] == release_tier


def test_the_release_tier_has_a_drill_on_real_machines_for_each_subject():
    drills = [part for part in of_tier("release") if part.world == "real"]
    assert {subject for part in drills for subject in part.subjects} == set(SUBJECTS)


@pytest.mark.parametrize("part", PARTS.values(), ids=str)
def test_each_part_has_a_tier_and_depends_on_folders_that_exist(part):
    assert part.tier in (*TIERS, "by-name")
    assert part.subjects or (part.tier != "all" and part.versions != "each")
    for folder in [*part.folders, *(one for name in part.subjects for one in SUBJECTS[name])]:
        assert any(file.startswith(folder) for file in FILES), folder


@pytest.mark.parametrize("folder", ["lab/drills", "tests/faults"])
def test_drills_and_faults_are_sorted_by_the_subjects(folder):
    found = {Path(file).parent.name for file in FILES if file.startswith(f"{folder}/")}
    assert found - {"drills", "helpers", "all_features", "comparison", "state_machine"} == set(
        SUBJECTS
    )


def runs(command, test, marker):
    """Return whether a command of pytest selects this test, if it has only this marker."""
    words = shlex.split(command)
    paths = tuple(word if ".py" in word else f"{word}/" for word in words if word[:5] == "tests")
    ignored = tuple(word.removeprefix("--ignore=") for word in words if word[:9] == "--ignore=")
    expression = words[words.index("-m") + 1] if "-m" in words else "True"
    return (
        "-k" not in words
        and any(
            test == path or test.startswith(f"{path}::" if ".py" in path else path)
            for path in paths
        )
        and not test.startswith(ignored)
        and eval(expression, {name: name == marker for name in MARKERS})  # noqa: S307
    )


def in_no_tier(file, text, tier="all"):
    """Return the tests of this file that no part runs, each with the marker that hides it."""
    lines = "\n".join(part.run for part in of_tier(tier)).replace("\\\n", "").splitlines()
    commands = [line[line.index("pytest ") :] for line in lines if "pytest " in line]
    names = re.findall(r"^def (test_\w+)", text, re.MULTILINE) if file == LIGHT_DRILLS else [""]
    return [
        (name, marker)
        for name in names
        for marker in ["", *(one for one in MARKERS if f"mark.{one}" in text)]
        if not any(runs(command, f"{file}::{name}", marker) for command in commands)
    ]


def test_every_file_of_tests_belongs_to_a_tier():
    files = [name for name in FILES if re.fullmatch(r"tests/(.*/)?test_\w+\.py", name)]
    found = {file: in_no_tier(file, (CHECKOUT / file).read_text()) for file in files}
    assert {file: tests for file, tests in found.items() if tests} == {}


@pytest.mark.parametrize(
    ("file", "text", "tier", "is_run"),
    [
        ("tests/unit/new/test_it.py", "", "test", True),
        ("tests/unit_new/test_it.py", "", "all", False),
        ("tests/unit/test_it.py", "@pytest.mark.slow", "test", False),
        ("tests/unit/test_it.py", "@pytest.mark.slow", "ci", True),
        (LIGHT_DRILLS, "def test_flapping", "all", True),
        (LIGHT_DRILLS, "def test_flapping_twice", "all", False),
    ],
)
def test_a_new_folder_or_a_marker_can_leave_a_test_without_a_tier(file, text, tier, is_run):
    assert (in_no_tier(file, text, tier) == []) is is_run


@pytest.mark.parametrize(
    ("part", "page"),
    [
        ("quick_units", "docs/reference/settings.md"),
        ("rare_faults", "docs/existing-cluster.md"),
        ("released", "docs/reference/settings.md"),
        ("drill-recipes", "docs/workloads.md"),
        ("drill-own-no-survivor", "docs/runbooks/etcd.md"),
    ],
)
def test_a_part_depends_on_the_pages_that_its_tests_read(part, page):
    assert voids_pass(PARTS[part], page)


@pytest.mark.parametrize("part", ["e2e", "upgrades"])
def test_a_changed_page_does_not_repeat_a_part_that_reads_no_pages(part):
    assert not [name for name in files_of(part) if name.endswith(".md")]


@pytest.mark.parametrize("part", ON_CLUSTERS)
def test_a_part_on_a_cluster_depends_on_the_command_but_not_on_fakes_or_pictures(part):
    changed = {"regrow/cli.py", "tests/model/world.py", "docs/pictures/drill.png"}
    assert changed.intersection(files_of(part)) == {"regrow/cli.py"}


@cache
def imported_by(file: str) -> set[str]:
    """Return the files of the checkout that this one imports, also inside its functions."""
    modules = set()
    for node in ast.walk(ast.parse((CHECKOUT / file).read_text())):
        if isinstance(node, ast.Import):
            modules |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            package = ".".join(Path(file).parent.parts)
            module = resolve_name("." * node.level + (node.module or ""), package)
            modules |= {module, *(f"{module}.{alias.name}" for alias in node.names)}
    files = {one.replace(".", "/") + end for one in modules for end in (".py", "/__init__.py")}
    return {name for name in files if (CHECKOUT / name).is_file()}


@pytest.mark.slow
@pytest.mark.parametrize("part", ON_CLUSTERS)
def test_a_part_on_a_cluster_imports_no_file_that_its_key_ignores(part):
    files = {name for name in files_of(part) if name.endswith(".py") and (CHECKOUT / name).exists()}
    # Some benchmarks import the fakes, so a benchmark counts only if something else imports it.
    reached = {name for name in files if not name.startswith(("bench/", "tools/bench/"))}
    while further := set().union(*map(imported_by, reached)) - reached:
        reached |= further
    assert reached - files == set()


@pytest.mark.parametrize("variable", ["ETCD", "PACKAGE", "REGROW_E2E_WORLD", "PYTEST_ADDOPTS"])
def test_a_pass_does_not_count_for_another_etcd_cluster_or_selection(variable):
    other, usual = Code({variable: "other"}), Code({})
    assert other.release_key(PARTS["e2e"]) != usual.release_key(PARTS["e2e"])


def test_a_pass_does_not_count_for_another_command():
    code, part = Code({}), PARTS["drill-zone-returns"]
    assert code.release_key(replace(part, run="true")) != code.release_key(part)


def make_would_run(targets):
    """Return the commands that make has for these targets."""
    # Even a dry run would carry out `drill`, because its recipe calls make.
    command = ["make", "--dry-run", *sorted(set(targets) - {"drill"})]
    environment = {name: text for name, text in os.environ.items() if not name.startswith("MAKE")}
    return subprocess.check_output(command, cwd=CHECKOUT, env=environment, text=True)


def test_make_hands_each_drill_and_each_part_and_group_of_ci_to_the_runner():
    parts = [one for one in PARTS.values() if one.tier in ("test", "ci") or "drill-" in one.name]
    targets = {part.name for part in parts} | {"unit", "slow"}
    assert set(re.findall(r"--(?:run|together) (\S+)", make_would_run(targets))) == targets


@pytest.mark.parametrize("drill", [*kinds.KINDS, *existing_kinds.KINDS])
def test_every_drill_belongs_to_a_tier(drill):
    tests = "".join(file.read_text() for file in CHECKOUT.glob("tests/e2e*/test_*.py"))
    assert any(f" drill {drill} " in part.run for part in of_tier("all")) or f'"{drill}"' in tests


def test_of_the_drills_on_existing_clusters_only_one_runs_on_both_versions():
    parts = on_versions(named(["existing_clusters"]), VERSIONS)
    assert "drill-own-join on Kubernetes 1.34" in map(str, parts)
    assert [one.name for one in parts if one.kubernetes == "1.37"] == ["drill-own-control-planes"]


@pytest.mark.parametrize("version", VERSIONS)
def test_a_part_that_runs_on_a_single_version_is_the_part_that_a_release_needs(version):
    # The workflow's jobs run so. With another tier, their passes would not count.
    for part in EVERY_PART:
        if part.kubernetes in ("", version):
            assert on_versions(named([part.name]), [version]) == [part]


def test_any_drill_can_be_named_and_runs_on_the_chosen_version():
    (part,) = on_versions(named(["drill-spot"]), ["1.37"])
    assert (part.kubernetes, part.run.split()[-3]) == ("1.37", "spot")
    with pytest.raises(LookupError, match="no part spot"):
        named(["spot"])


class Project:
    """A checkout with today's runner and parts of its own. Each host has its own cache."""

    def __init__(self, folder, **commands):
        self.folder = folder
        (folder / "tests").mkdir(parents=True)
        for name in ("parts.py", "passes.py", "suites.py"):
            shutil.copy(CHECKOUT / "tests" / name, folder / "tests")
        parts = [
            f"{name} = {{ run = '{run}', {fields} }}" for name, (fields, run) in commands.items()
        ]
        suites = ["[subjects]", "a = ['a.py']", "b = ['b.py']", "[parts]", *parts]
        (folder / "tests/suites.toml").write_text("\n".join(suites))
        (folder / "Makefile").write_text("venv:\n")
        (folder / ".gitignore").write_text("passed.json\n__pycache__\n")
        git = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.org"]
        for command in ("init --quiet", "commit --quiet --allow-empty --message=Begin"):
            subprocess.run([*git, *command.split()], cwd=folder, check=True)

    def run(self, *arguments, host="one"):
        """Return the exit code, and the parts that have run."""
        variables = {
            "PATH": os.environ["PATH"],
            "PYTHONPATH": str(CHECKOUT),
            "PYTHONPYCACHEPREFIX": sys.pycache_prefix or "",
            "REGROW_CACHE": f"{self.folder}-cache-{host}",
            "REGROW_STATE": f"{self.folder}-state",
        }
        command = [sys.executable, "tests/parts.py", *arguments]
        self.done = subprocess.run(
            command, cwd=self.folder, env=variables, capture_output=True, text=True
        )
        return self.done.returncode, re.findall(r"part \d+ of \d+: (\w+)", self.done.stdout)


QUICK, OF_A, OF_B = "tier = 'test'", "subjects = ['a']", "subjects = ['b']"


def test_a_pass_moves_with_the_ignored_file_and_stays_in_the_cache(tmp_path):
    project = Project(tmp_path / "one", unit=(QUICK, "test ! -e broken"))
    assert project.run() == (0, ["unit"])
    assert project.run(host="other") == (0, [])
    (project.folder / "tests/passed.json").unlink()
    assert project.run() == (0, [])
    assert project.run(host="other") == (0, ["unit"])
    (project.folder / "broken").touch()
    assert project.run() == project.run() == (1, ["unit"])


def test_a_damaged_file_of_passes_is_named(tmp_path):
    project = Project(tmp_path / "one", unit=(QUICK, "true"))
    (project.folder / "tests/passed.json").write_text('{"unit": {"key": "0"}}')
    assert project.run() == (1, [])
    assert "passed.json is not a list of passes" in project.done.stderr


def test_all_parts_run_again_but_first_those_that_a_release_needs(tmp_path):
    project = Project(tmp_path / "one", a=(OF_A, "true"), b=(OF_B, "true"), unit=(QUICK, "true"))
    assert project.run() == (0, ["a", "b", "unit"])
    (project.folder / "b.py").touch()
    assert project.run("--release") == (0, ["unit"])
    assert 'make test-all PARTS="b"' in project.done.stdout
    assert project.run() == (0, ["b", "a"])


def test_a_tier_runs_all_of_its_parts_and_names_those_that_failed(tmp_path):
    parts = {"one": (QUICK, "false; true"), "two": (QUICK, "touch two"), "a": (OF_A, "touch a")}
    project = Project(tmp_path / "one", **parts)
    assert project.run("--together", "test") == (1, [])
    assert "FAILED: one." in project.done.stderr
    assert [(project.folder / name).exists() for name in ("two", "a")] == [True, False]
    assert project.run("--together", "a") == (0, [])


def test_a_part_whose_files_change_while_it_runs_has_passed_on_neither_version(tmp_path):
    project = Project(tmp_path / "one", unit=(QUICK, "touch app.py"))
    for _ in range(2):
        (project.folder / "app.py").unlink(missing_ok=True)
        assert project.run() == (1, ["unit"])
    assert project.run() == (0, ["unit"])


@pytest.mark.parametrize(("end", "kept"), [("false", ["new"]), ("true", [])])
def test_a_failed_part_keeps_the_logs_of_its_own_worlds(tmp_path, end, kept):
    older = tmp_path / "one-state" / "worlds" / "older"
    (older / "log").mkdir(parents=True)
    (older / "log" / "aws.log").touch()
    (older / "world.json").touch()
    new = older.with_name("new")
    Project(tmp_path / "one", unit=(QUICK, f"sleep 0.1; cp -r {older} {new}; {end}")).run()
    logs = tmp_path.glob("one/build/logs/*/log/aws.log")
    assert [file.parents[1].name for file in logs] == kept


@pytest.mark.parametrize(
    ("second_test", "repeated"),
    [
        ("assert False", "1 failed, 1 skipped"),
        ("request.addfinalizer(lambda: 1 / 0)", "2 passed, 1 error"),
    ],
)
def test_a_passed_test_is_repeated_only_after_a_failed_teardown(tmp_path, second_test, repeated):
    tests = f"def test_first(): pass\ndef test_second(request): {second_test}\n"
    (tmp_path / "test_two.py").write_text(tests)
    command = [sys.executable, "-m", "pytest", "-p", "tests.e2e.passes"]
    variables = os.environ | {
        "PYTHONPATH": str(CHECKOUT),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "REGROW_E2E_PASSED": str(tmp_path / "passed"),
    }
    for _ in range(2):
        done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True)
    assert repeated in done.stdout


def test_no_module_imports_a_module_of_tests() -> None:
    """A pass of a drill does not depend on other tests, so it would miss their changes."""
    search = ["git", "grep", "-lE", r"^(from tests[a-z0-9_.]*(\.| import )|    )test_\w+(,| )"]
    found = subprocess.run(search, cwd=CHECKOUT, capture_output=True, text=True, check=False)
    assert (found.stdout, found.stderr) == ("", "")


def test_the_workflow_gets_every_part_from_a_python_without_packages():
    command = [sys.executable, "-S", str(CHECKOUT / "tests/parts.py"), "--list"]
    listed = json.loads(subprocess.check_output(command, env={}))
    found = [(one["part"], one["kubernetes"]) for one in listed]
    assert found == [(part.name, part.kubernetes) for part in EVERY_PART]
    assert len(found) <= 256  # GitHub's limit for a matrix
