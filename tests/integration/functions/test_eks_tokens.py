"""On EKS, new rights count at once, although the API server remembers a token's groups."""

from __future__ import annotations

from dataclasses import replace

from functions.clients.kubernetes_api import KubernetesApi
from tests.integration.functions.answering import answer_json, answering
from tests.model.builders import ENVIRONMENT
from tests.released.account import load_app


def test_a_function_keeps_its_token_until_the_api_server_refuses_it(monkeypatch):
    on_eks = {"REGROW_EKS_CLUSTER": "big", "AWS_REGION": "us-east-1"}
    login = {"AWS_ACCESS_KEY_ID": "first", "AWS_SECRET_ACCESS_KEY": "testing"}
    for name, value in (ENVIRONMENT | on_eks | login).items():
        monkeypatch.setenv(name, value)
    app = load_app()
    version = answer_json({"gitVersion": "v1.34.3-eks-0123abc"})
    with answering(version) as server:
        api = KubernetesApi(lambda: replace(app._credentials("remediate"), server=server.url))
        api.version()
        # Within one second, only another key gives another signature.
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "second")
        server.answers[:] = [answer_json({"kind": "Status"}, 403), version]
        assert api.version() == "v1.34.3-eks-0123abc"
    first, refused, repeated = (request.authorization for request in server.requests)
    assert first == refused != repeated
