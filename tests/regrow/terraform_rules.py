"""Evaluate the Terraform module's checks with OpenTofu."""

from __future__ import annotations

import json
import shutil

import pytest

from lab.building import opentofu
from regrow.deploy.packaging.chalice_project import Network
from regrow.existing.cluster import ApiServer, ExistingCluster
from regrow.existing.terraform import (
    MODULE,
    Variables,
    write_module,
    write_variables,
)

TOPIC = "arn:aws:sns:us-east-1:123456789012:regrow-prod-alarms"


STEPS = (
    *("none", "replace", "restart=90  reboot=420 replace", "restart replace=5", "reboot=86400"),
    *("reboot=00005", "reboot=4", "reboot=86401", "reboot=000420", "reboot=", "replace reboot"),
    *("reboot reboot", "none replace", "reboot,replace", "rebootreplace", "Reboot", "repalce"),
)


NUMBERS = ("5", "0005", "4", "86400", "86401", "000060", "60s", "1.5", "1e2", "-1", "+7", "\u0665")


@pytest.fixture
def evaluate(tmp_path):
    """Return a function that gives an expression's value for each set of variables."""
    api = ApiServer("https://10.0.0.10:6443", "YQ==")
    cluster = ExistingCluster("prod", "v1.34.3", api, (), (), Network())
    write_module(cluster, tmp_path, topic_arn=TOPIC)
    write_variables(tmp_path, Variables({}))
    module = tmp_path / "checked"
    tofu = opentofu.OpenTofu(opentofu.ensure(), tmp_path, {"HOME": str(tmp_path)})

    def evaluate(cases, expression="local.problems", files=("checks.tf",)):
        shutil.rmtree(module, ignore_errors=True)
        module.mkdir()
        for name in (*files, "variables.tf", "chosen.tf", "variables.json", "rules.json"):
            shutil.copy(tmp_path / MODULE / name, module)
        written = f'jsondecode(file("{MODULE}/installation.json"))' if "alarms.tf" in files else 0
        (module / "result.tf").write_text(
            f'locals {{ written = {written} }}\noutput "result" {{ value = {expression} }}\n'
        )
        (tmp_path / "cases.json").write_text(json.dumps(cases))
        given = {
            name: f"${{try(local.cases[count.index].{name}, null)}}"
            for name in {name for case in cases for name in case}
        }
        call = {"source": "./checked", "count": len(cases), "bucket": "code", **given}
        main = {
            "locals": {"cases": '${jsondecode(file("cases.json"))}'},
            "module": {"case": call},
            "output": {"all": {"value": "${jsonencode([for one in module.case : one.result])}"}},
        }
        (tmp_path / "main.tf.json").write_text(json.dumps(main))
        tofu.run("get")
        tofu.apply()
        return json.loads(json.loads(tofu.run("output", "-json"))["all"]["value"])

    return evaluate
