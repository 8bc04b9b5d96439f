"""`regrow vsphere` refuses bad options before it makes any call."""

import subprocess
import sys

import pytest
from click.testing import CliRunner

from regrow.cli import main

PASSWORD = "hunter2"


def refusal(tmp_path, *arguments, **variables):
    """Return the error. With good options, that is about the missing kubeconfig."""
    environment = {
        "KUBECONFIG": str(tmp_path / "missing"),
        "VSPHERE_SERVER": "vcenter.invalid",
        "VSPHERE_USER": "regrow",
        "VSPHERE_PASSWORD": PASSWORD,
    }
    result = CliRunner().invoke(main, ["vsphere", *arguments], env=environment | variables)
    assert result.exit_code in (2, 3)
    assert PASSWORD not in result.output
    return result.stderr.splitlines()[-1]


@pytest.mark.parametrize(
    ("server", "why"),
    [
        *((good, "no kubeconfig") for good in ("vc", " https://vc:8443/sdk ", "vc/ui/", "[::1]")),
        *(
            (bad, "--server must be")
            for bad in ("http://vc", f"https://me:{PASSWORD}@vc", "vc:port", "v c", "a..b", "[")
        ),
    ],
)
def test_the_server_is_a_host_name_or_an_https_url(tmp_path, server, why):
    assert why in refusal(tmp_path, "--server", server)
    assert why in refusal(tmp_path, "--server", server, "status")
    assert why in refusal(tmp_path, "status", "--server", server)


@pytest.mark.parametrize(
    ("content", "why"),
    [
        (b"\xef\xbb\xbfhunter2\r\n", "no kubeconfig"),
        (b"", "as one line"),
        (b"hunter2\nhunter2", "as one line"),
        (b"x" * 1025, "at most 1024"),
        ("hunter2".encode("utf-16"), "not UTF-8"),
    ],
)
def test_the_password_file_has_one_line(tmp_path, content, why):
    (tmp_path / "password").write_bytes(content)
    assert why in refusal(tmp_path, "--password-file", str(tmp_path / "password"))


def test_each_missing_or_wrong_value_is_named(tmp_path):
    assert "--user" in refusal(tmp_path, VSPHERE_USER="")
    assert "VSPHERE_PASSWORD" in refusal(tmp_path, VSPHERE_PASSWORD="")
    assert "--ca-file" in refusal(tmp_path, "--ca-file", __file__)
    assert "SLACK_WEBHOOK_URL" in refusal(tmp_path, SLACK_WEBHOOK_URL=f"hooks/{PASSWORD}")


def test_other_commands_load_nothing_of_vsphere():
    program = "import sys, regrow.cli; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert {"pyVmomi", "regrow.vsphere"}.isdisjoint(modules)
