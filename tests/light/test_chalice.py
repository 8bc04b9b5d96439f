"""The README's lines for chalice, typed in a fresh clone, update the functions and run a drill."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from lab.paths import CHECKOUT
from tests.light.looking import ready, until


def fresh_clone(folder):
    """Return a repository with the working tree's files, so that uncommitted changes count."""
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
    for name in subprocess.check_output(command, cwd=CHECKOUT, text=True).splitlines():
        if (CHECKOUT / name).exists() and not name.startswith("tests/"):
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(CHECKOUT / name, folder / name, follow_symlinks=False)
    # With the date of the real commit, the clone is neither older nor newer than the installation.
    date = subprocess.check_output(["git", "log", "-1", "--format=%cI"], cwd=CHECKOUT, text=True)
    commit = "git -c user.name=test -c user.email=test@example.invalid commit -qm clone"
    script = f"git init -q && git add . && GIT_COMMITTER_DATE={date.strip()} {commit}"
    subprocess.run(["sh", "-ec", script], cwd=folder, check=True)
    return folder


def lines_of(page, containing):
    blocks = re.findall(r"```\n(.*?)```", (CHECKOUT / page).read_text(), re.DOTALL)
    return next(block for block in blocks if containing in block).splitlines()


# chalice downloads the requirements, so pip keeps the user's way to PyPI.
OF_PIP = {
    name: value
    for name, value in os.environ.items()
    if name.startswith("PIP_") or name.lower() == "https_proxy"
}


def test_the_readmes_lines_update_the_functions_and_run_a_drill(cluster, tmp_path):
    cluster.add_workers(3)
    nodes = set(until(lambda: len(found := ready(cluster, "nodes")) == 3 and found))
    cluster.regrow("install", "--yes")
    cluster.regrow("heal", "workers", "--yes")
    clone = fresh_clone(tmp_path / "clone")
    variables = cluster.world.environment() | OF_PIP | {"NO_PROXY": "127.0.0.1"}
    variables["PATH"] = f"{Path(sys.executable).parent}:{variables['PATH']}"
    del variables["PYTHONPATH"], variables["REGROW_CLUSTER"]

    def typed(line, exit_code=0):
        command = ["sh", "-c", line.replace(" mine", f" {cluster.name}")]
        done = subprocess.run(command, cwd=clone, env=variables, capture_output=True, text=True)
        assert done.returncode == exit_code, done.stderr
        return done.stderr if exit_code else done.stdout

    def deployed():
        listed = cluster.client("lambda").list_functions()["Functions"]
        kept = ("Environment", "Role", "MemorySize", "Timeout", "VpcConfig")
        configured = {one["FunctionName"]: [one.get(key) for key in kept] for one in listed}
        return {one["CodeSha256"] for one in listed}, configured

    prepare, deploy, drill = lines_of("README.md", "chalice deploy")
    code, configured = deployed()
    typed(prepare)
    assert deployed() == (code, configured)
    typed(deploy)
    new_code, new_configured = deployed()
    assert (new_code & code, new_configured) == (set(), configured)
    assert typed("git status --porcelain") == ""

    (send,) = lines_of("docs/chalice.md", "-n intake")
    answer = json.loads(typed(send.replace("i-0a1b2c3d4e5f60718", min(nodes))))
    assert answer["passes"] == [{"machine": min(nodes), "reason": "EC2 says terminated"}]
    assert "belongs to the function drill" in typed(drill.replace("-n drill", "-n intake"), 1)

    victim = json.loads(typed(drill))["machine"]
    healed = until(
        lambda: len(found := ready(cluster, "nodes")) == 3 and victim not in found and found
    )
    assert nodes - set(healed) == {victim}

    cluster.regrow("observe", "workers", "--yes")
    cluster.regrow("settings", "set", "REGROW_MOVE_PODS", "no", "--yes")
    assert "REGROW_MOVE_PODS" in typed(deploy, 1)
