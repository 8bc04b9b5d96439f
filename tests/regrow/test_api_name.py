"""`regrow install` warns of an API whose name may exist only in /etc/hosts. No test uses DNS."""

from __future__ import annotations

import socket
from functools import partial
from pathlib import Path

import pytest

from regrow.aws.preflight import Check
from regrow.existing.api_server import doubt_about_name
from regrow.existing.install_checks import _api_name as name_checks

HOSTS = "127.0.0.1 localhost\n10.0.0.10 cp1 K8s-Api  # 10.0.0.9 api.example.org\n"


def resolve(host: str, _port: None) -> None:
    host.encode("idna")
    if host not in ("api.example.org", "k8s-api"):
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")


def checks(host: str, hosts_file: Path) -> list[Check]:
    doubt = partial(doubt_about_name, resolve=resolve, hosts_file=hosts_file)
    return list(name_checks(f"https://{host}:6443", doubt))


@pytest.mark.parametrize(
    ("host", "reason"),
    [("cluster-endpoint", "cannot resolve it"), ("k8s-api", "has it in"), ("a..b", "cannot")],
)
def test_a_name_that_dns_may_lack_gets_a_note(host: str, reason: str, tmp_path: Path) -> None:
    (tmp_path / "hosts").write_text(HOSTS)
    (check,) = checks(host, tmp_path / "hosts")
    assert (check.result, reason in check.text) == ("note", True)
    for advice in ("private hosted zone", f"grep -F {host} /etc/hosts", "install --api HOST:PORT"):
        assert advice in check.fix


@pytest.mark.parametrize(
    "host", ["api.example.org", "10.0.0.10", "[fd00::1]", "localhost", "ip-10-0-0-9.ec2.internal"]
)
def test_an_address_or_a_name_in_dns_gets_no_note(host: str, tmp_path: Path) -> None:
    assert checks(host, tmp_path / "missing") == []
    (tmp_path / "hosts").write_text(HOSTS)
    assert checks(host, tmp_path / "hosts") == []
