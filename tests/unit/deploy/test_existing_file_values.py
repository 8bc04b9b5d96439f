"""The receivers and settings of a cluster file: no secret is shown, and no valid one is refused."""

from __future__ import annotations

import pytest

from regrow.basics.errors import DeploymentError
from tests.unit.deploy.existing_file import TOP, read

RECEIVERS = ("email", "slack", "webhook", "pager")


@pytest.mark.parametrize("receiver", RECEIVERS)
@pytest.mark.parametrize("value", [None, "", " "])
def test_a_variable_without_a_value_removes_no_receiver(tmp_path, monkeypatch, receiver, value):
    monkeypatch.delenv("URL", raising=False)
    if value is not None:
        monkeypatch.setenv("URL", value)
    with pytest.raises(DeploymentError, match=f"line 4: tell.{receiver}"):
        read(tmp_path, f'{TOP}[tell]\n{receiver} = "$URL"')


@pytest.mark.parametrize("receiver", RECEIVERS)
@pytest.mark.parametrize(
    "value", ["hooks.slack.com/services/T0/B0/SECRET", "SECRET", "http://ops:SECRET@example.org"]
)
def test_an_error_does_not_repeat_a_variables_value(tmp_path, monkeypatch, receiver, value):
    monkeypatch.setenv("URL", value)
    with pytest.raises(DeploymentError, match=f"tell.{receiver}") as refusal:
        read(tmp_path, f'{TOP}[tell]\n{receiver} = "$URL"')
    assert "SECRET" not in str(refusal.value)


def test_settings_that_depend_on_each_other_may_stand_in_any_order(tmp_path):
    grace = f"{TOP}[settings]\nREGROW_DRAIN_GRACE_S = 5000\n"
    assert len(read(tmp_path, f"{grace}REGROW_DRAIN_DEADLINE_S = 7200").settings) == 2
    with pytest.raises(DeploymentError, match=r"line 4: .* less than REGROW_DRAIN_DEADLINE_S"):
        read(tmp_path, grace)
