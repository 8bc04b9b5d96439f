"""`regrow demo`, as a user types it."""

import json
import os
import re
import signal
import socket
import subprocess
import sys

import pytest

from lab.building.cache import bytecode_folder, cache_root
from lab.drills.records import RECORDS
from lab.light import world as worlds
from lab.paths import CHECKOUT, WorldPaths
from tests.light.hosts import pretending
from tests.light.looking import processes, until


class User:
    """Has a cache of their own, so that a demo that a developer has kept is not in the way."""

    def __init__(self, cache):
        self.cache = cache
        self.place = WorldPaths.of("demo", cache / "light")
        self.environment = os.environ | {
            "REGROW_CACHE": str(cache),
            "PYTHONPYCACHEPREFIX": str(bytecode_folder()),
        }

    def start(self, *arguments):
        return subprocess.Popen(
            [sys.executable, "-m", "regrow", *arguments],
            cwd=CHECKOUT,
            env=self.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            process_group=0,
            # A shell lets jobs in the background ignore this signal.
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
        )

    def run(self, *arguments, exit_code=0):
        process = self.start(*arguments)
        output, _ = process.communicate()
        assert (process.returncode, "Traceback" in output) == (exit_code, False), output
        return output


@pytest.fixture
def newcomer(tmp_path):
    user = User(tmp_path / "cache")
    user.cache.mkdir()
    yield user
    worlds.remove(user.place)


@pytest.fixture
def user(newcomer, programs):
    """Has downloaded everything before."""
    assert programs.is_relative_to(cache_root())
    for name in ("programs", "packages"):
        (newcomer.cache / name).symlink_to(cache_root() / name)
    return newcomer


@pytest.fixture
def closed_port():
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{reserved.getsockname()[1]}"


def proxies(url):
    names = ("http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY")
    return dict.fromkeys(names, url) | {"no_proxy": "", "NO_PROXY": ""}


@pytest.mark.every_change
def test_the_demo_heals_beside_the_users_login_and_keeps_its_cluster_until_down(
    user, closed_port, tmp_path
):
    (tmp_path / "broken").write_text("[not: a {file")
    user.environment |= proxies(closed_port) | {
        "AWS_PROFILE": "production",
        "AWS_REGION": "eu-west-1",
        "AWS_ENDPOINT_URL_EC2": closed_port,
        "AWS_CONFIG_FILE": str(tmp_path / "broken"),
        "KUBECONFIG": str(tmp_path / "broken"),
        "REGROW_CLUSTER": "production",
    }
    story = user.run("demo", "--keep")

    for said in ("Real:", "Simulated:", "all 20 pods run again", "its last pod has left", "Healed"):
        assert said in story
    assert re.search(r"shop/cache +data lost.*shop/billing +down until replaced", story, re.DOTALL)
    died, drained = json.loads((RECORDS / "demo.json").read_text())["scenes"]
    assert drained["machine"] in (RECORDS / "demo.html").read_text()
    group = int(user.place.pid.read_text())
    assert re.search(r"workers +2 +2 ", user.run("status", "--local"))
    assert "terminated" in user.run("history", died["machine"], "--local")
    pods = user.run("local", "shell", "--", "kubectl", "get", "pods")
    assert pods.count("Running") == 20
    assert len(json.loads(user.run("local", "status", "--output", "json"))["machines"]) == 2
    assert "is up already" in user.run("demo", exit_code=1)
    assert processes(group, user.cache)

    user.run("local", "down")
    until(lambda: not processes(group, user.cache))
    assert {path.name for path in user.place.directory.iterdir()} == {"lock", "log"}


def test_the_demo_fails_if_regrow_only_observes(user):
    story = user.run("demo", "--observe", exit_code=1)
    assert "NO  its pods are Ready elsewhere" in story
    assert "Regrow marks" not in story
    assert not processes(None, user.cache)


@pytest.mark.parametrize(
    ("after", "number", "to_world"),
    [
        ("1. A cluster starts", signal.SIGINT, False),
        ("$ regrow install", signal.SIGINT, False),
        ("$ regrow install", signal.SIGKILL, False),
        ("$ regrow install", signal.SIGKILL, True),
        ("Regrow marks its Node", signal.SIGINT, False),
        ("Regrow marks its Node", signal.SIGHUP, False),
    ],
)
def test_an_interrupted_demo_leaves_no_process(user, after, number, to_world):
    with user.start("demo", "--keep") as demo:
        assert any(after in line for line in demo.stdout)
        until(lambda: any("kube-apiserver" in one for one in processes(None, user.cache)))
        group = int(user.place.pid.read_text())
        os.kill(group if to_world else demo.pid, number)
        rest = demo.stdout.read()
    assert "Traceback" not in rest
    assert demo.returncode == (1 if to_world else -9 if number == signal.SIGKILL else 130), rest
    until(lambda: not processes(group, user.cache))


def test_the_demo_takes_its_programs_from_the_index_on_another_platform(newcomer, tmp_path):
    """The programs are still those for this host, so this does not prove that a Mac runs them."""
    newcomer.environment |= pretending(tmp_path, "mac")
    assert "Healed" in newcomer.run("demo")
    assert any(newcomer.cache.glob("programs/*/.conda/installed/bin/etcd"))


def test_without_a_network_the_first_demo_names_that_cause(newcomer, closed_port):
    newcomer.environment |= proxies(closed_port)
    assert "from conda-forge: check the network" in newcomer.run("demo", exit_code=1)
