"""`make release` releases only what has passed every test."""

import os
import re
import subprocess
import sys
from typing import Any

import pytest

from regrow.basics.version import RELEASE
from tests.passes import Pass
from tests.release import UNRELEASED, obstacles, pass_line
from tests.suites import CHECKOUT, PARTS

NEXT = "999.0.0"
READY: dict[str, Any] = {
    "version": NEXT,
    "changed": "",
    "changelog": f"# Changes\n{UNRELEASED}",
    "untested": [],
}
PASS_ALL = """
from tests.parts import EVERY_PART
from tests.passes import Code, store_pass
code = Code({})
for part in EVERY_PART:
    store_pass(part, code, 1)
"""


@pytest.mark.parametrize(
    ("wrong", "said"),
    [
        ({"version": ""}, "three numbers"),
        ({"version": "v999.0.0"}, "three numbers"),
        ({"version": "999.0"}, "three numbers"),
        ({"version": RELEASE}, "not newer"),
        ({"changed": " M app.py"}, "not committed:\n M app.py"),
        ({"changelog": "# Changes\n\n## 0.1.0\n"}, "no section `## Unreleased`"),
        ({"untested": [PARTS["lint"]]}, "`make test-release` has not passed"),
        ({"untested": [PARTS["e2e"]]}, 'make test-all PARTS="e2e"'),
    ],
)
def test_each_obstacle_of_a_release_is_named(wrong, said):
    assert obstacles(**READY) == []
    (found,) = obstacles(**READY | wrong)
    assert said in found


@pytest.mark.parametrize("commit", ["abcd1234", "abcd1234+"])
def test_the_tag_marks_a_pass_whose_commit_was_amended(commit):
    passed = Pass("2030-01-02T03:04:05+00:00", "e2e", commit, 1, "key", "release key")
    line = f"{commit:9} 2030-01-02 e2e"
    assert pass_line(passed, ["0" * 40, "abcd1234" * 5]) == line
    assert pass_line(passed, ["0" * 40]) == f"{line} (commit not in this history)"


@pytest.mark.before_release
def test_tested_code_is_raised_recorded_built_and_tagged(tmp_path):
    clone = tmp_path / "clone"
    names = {f"GIT_{who}_NAME": "Test" for who in ("AUTHOR", "COMMITTER")}
    variables = os.environ | names | {"EMAIL": "test@example.org", "REGROW_CACHE": str(tmp_path)}

    def run(*command, code=0):
        done = subprocess.run(command, cwd=clone, env=variables, capture_output=True, text=True)
        assert done.returncode == code, done.stdout[-3000:] + done.stderr[-3000:]
        return done.stdout + done.stderr

    def commit(file, text):
        (clone / file).write_text(text)
        run("git", "add", file)
        run("git", "commit", "--message", "Change a file")

    subprocess.run(["git", "clone", "--quiet", "--no-tags", CHECKOUT, clone], check=True)
    release = (sys.executable, "-m", "tests.release", NEXT)
    commit("CHANGELOG.md", READY["changelog"])
    run(sys.executable, "-c", PASS_ALL)
    tested = run("git", "rev-parse", "HEAD")[:8]
    run("git", "add", "--force", "tests/passed.json")
    run("git", "commit", "--message", "Carry the passes to another machine")
    commit("functions/untested.py", "")
    assert "has not passed on this code" in run(*release, code=1)
    assert run("git", "tag") == ""

    run("git", "reset", "--hard", "HEAD~")
    run(*release)
    tagged = run("git", "rev-parse", f"v{NEXT}^{{commit}}")[:8]
    (wheel,) = (clone / "build/release").glob("*.whl")
    assert wheel.name == f"regrow-{NEXT}-py3-none-any.whl"
    assert run(sys.executable, "-m", "regrow", "--version").startswith(f"regrow, version {NEXT}+")
    assert tagged in (clone / "lab/releases.py").read_text()
    assert (clone / "tests/released" / tagged / "stored.json").exists()
    assert f"## {NEXT}" in (clone / "CHANGELOG.md").read_text()
    assert run("git", "status", "--short") == run("git", "ls-files", "tests/passed.json") == ""
    tag = run("git", "cat-file", "-p", f"v{NEXT}")
    assert re.search(rf"{tested} +\S+ drill-zone-dark on", tag)
    assert "not in this history" not in tag
