"""What a machine does with the options of its group."""

import pytest

from infra.node import ecr
from infra.node.base.aws import Api
from infra.node.base.failures import NodeError
from infra.node.base.machine import Options
from infra.node.base.signing import Credentials
from infra.node.joining.api_server_log import reporting_errors
from infra.node.joining.options import apply


def test_a_script_is_repeated_until_it_succeeds_and_never_again(tmp_path):
    script = f"cd {tmp_path}\ncat etc/regrow/files/mark >> runs\n[ -e allowed ]\ntrue\n"
    options = Options(files={"mark": "x"}, before_join=script)
    with pytest.raises(NodeError, match="before-join exited with status 1"):
        apply(options, tmp_path)
    (tmp_path / "allowed").touch()
    apply(options, tmp_path)
    apply(options, tmp_path)
    assert (tmp_path / "runs").read_text() == "xx"


def test_a_failed_boot_quotes_an_api_server_only_if_that_has_ended(tmp_path):
    logs = tmp_path / "kube-system_kube-apiserver-i-1_ab/kube-apiserver"
    logs.mkdir(parents=True)
    for restarts, expected in ((9, "^timed out$"), (10, "exited: Error: unknown flag: --9$")):
        (logs / f"{restarts}.log").write_text(f"T stderr F Error: unknown flag: --{restarts}\n")
        with pytest.raises(NodeError, match=expected), reporting_errors(tmp_path):
            raise NodeError("timed out")


class Regional(Api):
    def __init__(self, region):
        super().__init__(region, lambda: Credentials("a", "b", "c"))

    def registry_login(self):
        return "AWS", self.url("ecr"), 43_200.0


@pytest.mark.parametrize(
    "form",
    ["ecr.{}.amazonaws.com", "ecr-fips.{}.amazonaws.com", "ecr.{}.on.aws", "ecr-fips.{}.on.aws"],
)
def test_only_ecr_gets_a_login_and_from_its_own_region(form):
    registry = f"123456789012.dkr{'-' if 'on.aws' in form else '.'}{form.format('eu-west-1')}"
    answer = ecr.answer(f"{registry}/shop:1", Regional, 0)
    assert answer["auth"][registry]["password"] == "https://api.ecr.eu-west-1.amazonaws.com"
    assert answer["cacheDuration"] == "21600s"
    with pytest.raises(NodeError, match="not a registry of ECR"):
        ecr.answer(f"{registry}.example.org/shop:1", Regional, 0)
