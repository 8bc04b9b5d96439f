"""A kubeconfig means to `regrow` what it means to the real kubectl."""

from __future__ import annotations

import base64
import json
import os
import subprocess
from contextlib import ExitStack
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from string import Template

import click
import pytest
from click.testing import CliRunner

from functions.clients.kubernetes_api import Credentials, KubernetesApi
from functions.errors import RetryableError
from lab.building import prebuilt
from lab.building.cache import cache_root, digest, make_once
from lab.progress import Progress
from regrow.cli import main
from regrow.kubeconfig.kubeconfig import connect, find_context
from regrow.kubeconfig.proxies import proxy_variable
from tests.integration.functions.answering import closed_port
from tests.regrow import kubeconfigs
from tests.regrow.kubeconfigs import SECRET, one, program
from tests.regrow.tls_servers import api_server, certificate, proxy, server_context, serving

AUTHORITY, STRANGER = certificate("kubernetes"), certificate("kubernetes")
MIDDLE = certificate("middle", AUTHORITY, signs=True)
ANNA = certificate("anna", AUTHORITY)
HOSTS = ("127.0.0.1", "0.0.0.0", "localhost", "api.example.test")


@pytest.fixture(scope="module")
def kubectl():
    """Fetch only kubectl, because the other programs of a local cluster take minutes to build."""
    packages = [package for package in prebuilt.KUBERNETES if "bin/kubectl" in package.files]
    folder = cache_root() / "programs" / f"kubectl-{digest(repr(packages))}"
    return make_once(folder, lambda new: prebuilt.fetch(packages, new), Progress()) / "kubectl"


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    """Yield the servers' ports by name, and the list of all that they have seen."""
    folder = tmp_path_factory.mktemp("servers")
    seen: list[dict[str, object]] = []
    tls = server_context(folder, AUTHORITY, certificate("staging", AUTHORITY, hosts=HOSTS))
    of_prod = certificate("prod.example.test", MIDDLE, hosts=HOSTS[:1])
    handlers = {
        "staging": (api_server("staging", seen), tls),
        "prod": (api_server("prod", seen), server_context(folder, AUTHORITY, of_prod, MIDDLE)),
        "plain": (api_server("plain", seen), None),
        "refusing": (api_server("refusing", seen, 401), tls),
    }
    with ExitStack() as stack:
        ports = {name: stack.enter_context(serving(*server)) for name, server in handlers.items()}
        for name, context in (("proxy", None), ("tls_proxy", tls)):
            ports[name] = stack.enter_context(serving(proxy(name, seen, ports["staging"]), context))
        yield ports, seen


@dataclass
class User:
    home: Path
    ports: dict[str, int]
    seen: list[dict[str, object]]
    monkeypatch: pytest.MonkeyPatch

    def has(self, case):
        pems = {
            "AUTHORITY": AUTHORITY.pem,
            "MIDDLE": MIDDLE.pem,
            "STRANGER": STRANGER.pem,
            "STRANGER_KEY": STRANGER.key,
            "ANNA": ANNA.pem,
            "ANNA_KEY": ANNA.key,
        }
        words = {name: base64.b64encode(pem.encode()).decode() for name, pem in pems.items()}
        words |= {"ANNA_PEM": json.dumps(ANNA.pem)[1:-1], "KEY_PEM": json.dumps(ANNA.key)[1:-1]}
        words |= {name: str(port) for name, port in self.ports.items()}
        files = {
            ".kube/ca.pem": "Zertifikat für Kubernetes\n" + AUTHORITY.pem.replace("\n", "\r\n"),
            ".kube/anna.pem": ANNA.pem,
            ".kube/anna.key": ANNA.key,
            "bin/login": kubeconfigs.LOGIN_PROGRAM,
        }
        for name, content in (files | case.files).items():
            file = self.home / name
            file.parent.mkdir(parents=True, exist_ok=True)
            if isinstance(content, str):
                content = (
                    Template(content)
                    .safe_substitute(words)
                    .encode(case.encoding if name in case.files else "utf-8")
                )
            file.write_bytes(content)
        (self.home / "bin/login").chmod(0o755)
        for name, value in case.environment.items():
            self.monkeypatch.setenv(name, Template(value).substitute(words))

    def received(self):
        """Return and forget what the servers and the login program have received."""
        seen, info = self.seen[:], self.home / "exec-info"
        self.seen.clear()
        if info.exists():
            seen.append(json.loads(info.read_text()))
            info.unlink()
        return seen


@pytest.fixture
def user(servers, tmp_path, monkeypatch):
    ports, seen = servers
    seen.clear()
    for name in list(os.environ):
        if name.upper().endswith("_PROXY") or name.startswith(("KUBE", "SSL_", "REGROW_")):
            monkeypatch.delenv(name)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:/usr/bin:/bin")
    # Without this, kubectl would fall back to localhost:8080.
    monkeypatch.setenv("KUBERNETES_MASTER", f"http://127.0.0.1:{ports['plain']}")
    return User(tmp_path, ports, seen, monkeypatch)


def regrow(*options):
    """The first request of `install` goes to Kubernetes. It fails here, which ends the command."""
    result = CliRunner().invoke(main, ["install", "--dry-run", *options])
    assert result.exit_code == 3, result.exception
    assert result.output.count("\n") == 1
    assert SECRET not in result.output
    return result.output


def compare(kubectl, user, case):
    """Return what was received from kubectl and from `regrow`, and the error of `regrow`."""
    user.has(case)
    command = [kubectl, "version", *case.options]
    subprocess.run(command, stdin=subprocess.DEVNULL, timeout=60, check=False)
    from_kubectl = user.received()
    said = regrow(*case.options)
    return from_kubectl, user.received(), said


@pytest.mark.parametrize("name", kubeconfigs.SAME_REQUESTS)
@pytest.mark.slow
def test_the_server_receives_the_same_as_from_kubectl(kubectl, user, name):
    case = kubeconfigs.SAME_REQUESTS[name]
    from_kubectl, from_regrow, said = compare(kubectl, user, case)
    assert from_kubectl[0]["server"] == case.outcome
    assert from_regrow == from_kubectl, said


@pytest.mark.parametrize("name", kubeconfigs.BOTH_REFUSE)
@pytest.mark.slow
def test_what_kubectl_refuses_gets_one_sentence(kubectl, user, name):
    case = kubeconfigs.BOTH_REFUSE[name]
    from_kubectl, from_regrow, said = compare(kubectl, user, case)
    assert not any("server" in request for request in from_kubectl + from_regrow)
    assert case.outcome in said


@pytest.mark.parametrize("name", kubeconfigs.ONLY_REGROW_REFUSES)
def test_what_only_kubectl_accepts_is_refused_by_name(kubectl, user, name):
    case = kubeconfigs.ONLY_REGROW_REFUSES[name]
    from_kubectl, from_regrow, said = compare(kubectl, user, case)
    assert from_kubectl
    assert not from_regrow
    assert case.outcome in said


def test_a_server_that_does_not_answer_is_named(user):
    address = f"127.0.0.1:{closed_port()}"
    user.has(one("nobody", {"server": f"https://{address}"}))
    expected = f"Error: Kubernetes does not answer at {address}: nothing listens on that port\n"
    assert regrow() == expected


def test_the_profile_reaches_the_login_program_from_the_first_token_on(user):
    user.has(one("staging", user=program(), AWS_PROFILE="other"))
    regrow("--profile", "team")
    assert (user.home / "profiles").read_text() == "team\n"


@pytest.mark.parametrize(
    ("server", "expiry", "logins"),
    [("staging", "2999", 1), ("staging", "2020", 4), ("refusing", "2999", 3)],
)
def test_the_login_program_runs_again_only_for_an_old_or_refused_token(
    user, server, expiry, logins
):
    status = {"token": "t", "expirationTimestamp": f"{expiry}-01-01T00:00:00Z"}
    user.has(one(server, {"server": f"https://127.0.0.1:${server}"}, program(status)))
    kubernetes = connect(find_context(None))
    for _ in range(3):
        with pytest.raises(RetryableError, match=r"418|401"):
            kubernetes.nodes()
    assert (user.home / "profiles").read_text().count("\n") == logins


def test_a_running_command_stays_with_its_cluster_if_the_current_context_changes(user):
    user.has(one("staging"))
    with click.Context(main):
        first = find_context(None)
        user.has(kubeconfigs.text("prod", kubeconfigs.OF_PROD))
        assert find_context(None).server == first.server
    assert find_context(None).server != first.server


@pytest.mark.parametrize(
    ("server", "no_proxy", "is_direct"),
    [
        ("https://api.example.test", "example.test", True),
        ("https://example.test", "EXAMPLE.test:443", True),
        ("https://api.example.test", "*.example.test", True),
        ("https://[2001:db8::1]:6443", "[2001:db8::1]:6443", True),
        ("https://[2001:db8::1]", "2001:db8::/32", True),
        ("https://10.0.0.1", "*", True),
        ("https://example.test", ".example.test", False),
        ("https://myexample.test", "example.test", False),
        ("https://example.test:6443", "example.test:443", False),
        ("https://10.0.0.1", "0.1,::/0,", False),
    ],
)
def test_no_proxy_has_the_rules_of_go(server, no_proxy, is_direct):
    variable = proxy_variable(server, {"HTTPS_PROXY": "proxy", "NO_PROXY": no_proxy})
    assert variable == (None if is_direct else "HTTPS_PROXY")


def function_asks(user, authority, host="127.0.0.1"):
    """Return the error that a function gets from `prod`."""
    pems = (authority.pem.encode(), ANNA.pem.encode(), ANNA.key.encode())
    credentials = Credentials(f"https://{host}:{user.ports['prod']}", *pems)
    with pytest.raises(RetryableError) as failure:
        KubernetesApi(lambda: credentials).version()
    return str(failure.value)


@pytest.mark.parametrize("authority", [AUTHORITY, MIDDLE])
def test_functions_accept_an_authority_without_key_identifiers(user, authority):
    assert "418" in function_asks(user, authority)
    assert user.received()[0]["certificate"] == "anna"


def test_functions_still_check_the_chain_and_the_name(user):
    assert "is not trusted" in function_asks(user, STRANGER)
    assert "is not trusted: Hostname mismatch" in function_asks(user, AUTHORITY, "localhost")
    assert not user.received()


def test_an_expired_id_token_is_renewed_and_kept_in_the_kubeconfig(kubectl, user):
    new_token = kubeconfigs.oidc(4_000_000_000)["auth-provider"]["config"]["id-token"]

    class Issuer(BaseHTTPRequestHandler):
        def do_GET(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            endpoint = {"token_endpoint": f"http://{self.headers['Host']}/token"}
            tokens = {"access_token": "a", "id_token": new_token, "refresh_token": "second"}
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(endpoint | tokens).encode())

        do_POST = do_GET  # noqa: N815

        def log_message(self, *_): ...

    with serving(Issuer) as port:
        expired = kubeconfigs.oidc(1)
        issuer = {"idp-issuer-url": f"http://127.0.0.1:{port}", "refresh-token": "first"}
        expired["auth-provider"]["config"] |= issuer
        user.has(one("staging", user=expired))
        (user.home / "bin/kubectl").symlink_to(kubectl)
        regrow()
    assert [seen["authorization"] for seen in user.received()] == [f"Bearer {new_token}"] * 2
    assert "refresh-token: second" in (user.home / ".kube/config").read_text()
