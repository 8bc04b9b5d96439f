"""A plain kubeadm cluster that `regrow protect` can reach."""

from __future__ import annotations

import pytest
from moto.core.responses import ActionResult
from moto.ssm.responses import SimpleSystemManagerResponse

from regrow.existing.connecting import connect_cluster
from regrow.installation import Account, Target
from tests.regrow.empty_account import REGION

KUBEADM = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config"


def connected():
    return connect_cluster(Target(Account(REGION), None, "table"))


@pytest.fixture
def agents(monkeypatch):
    """Return the list of machines whose agent is connected. moto knows no agents."""
    listed: list[str] = []

    def describe(_):
        found = [{"InstanceId": one, "PingStatus": "Online"} for one in listed]
        return ActionResult({"InstanceInformationList": found})

    monkeypatch.setattr(
        SimpleSystemManagerResponse, "describe_instance_information", describe, raising=False
    )
    return listed
