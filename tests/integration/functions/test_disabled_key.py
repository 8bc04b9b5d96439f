"""A warm function stops using its credentials when their KMS key is disabled, and only then."""

from __future__ import annotations

import pytest

from functions.clients.kubernetes_api import Credentials, KubernetesApi
from functions.domain.alerts import alert_texts
from functions.errors import ConfigurationError, FailureKind, RetryableError

CREDENTIALS = Credentials("https://api.example", b"", b"", b"", token="a token")
DISABLED = ConfigurationError(
    "the KMS key cannot be used for /regrow/drill/kubeconfig/remediate",
    kind=FailureKind.KEY_UNUSABLE,
)


class Function:
    """A function whose reads of the credentials raise `failure`."""

    def __init__(self):
        self.now_s, self.reads, self.failure = 1000.0, 0, None
        self.api = KubernetesApi(self._read, clock=lambda: self.now_s)

    def _read(self):
        self.reads += 1
        if self.failure:
            raise self.failure
        return CREDENTIALS

    def confirm_later(self, failure):
        self.now_s, self.failure = self.now_s + 30, failure
        with pytest.raises(type(failure)):
            self.api.confirm_credentials()


def test_a_cold_start_reads_its_credentials_only_once():
    function = Function()
    function.api.confirm_credentials()
    function.api.credentials()
    function.api.confirm_credentials()
    assert function.reads == 1


def test_a_warm_function_stops_until_the_key_is_enabled():
    function = Function()
    function.api.credentials()
    function.confirm_later(DISABLED)
    with pytest.raises(ConfigurationError, match="KMS key"):
        function.api.credentials()
    function.failure = None
    assert function.api.credentials() == CREDENTIALS


@pytest.mark.parametrize("failure", [RetryableError("throttled"), ConfigurationError("not found")])
def test_a_warm_function_goes_on_if_only_parameter_store_fails(failure):
    function = Function()
    function.api.credentials()
    function.confirm_later(failure)
    assert function.api.credentials() == CREDENTIALS


def test_the_alert_says_what_has_stopped_and_that_slack_is_silent():
    about_key = alert_texts.sweep_stopped("drill", str(DISABLED), DISABLED.kind)
    assert "no new machine can join" in about_key.text
    assert "Slack" in about_key.text
    usual = alert_texts.sweep_stopped("drill", "EC2 is away", FailureKind.OTHER)
    assert "Slack" not in usual.text
    assert (about_key.alert, about_key.key == usual.key) == (usual.alert, False)
