"""A bundle holds what a machine needs to join this cluster and no other."""

from __future__ import annotations

import base64
import json

from functions.domain.objects.resources import Role
from functions.join.bootstrap_token import generate_token
from functions.join.bundle import JoinBundle
from tests.model.builders import CLUSTER, NOW, ONE
from tests.unit.functions.join.mint.launches import API_SERVER


def test_a_bundle_has_cluster_node_api_server_authority_token_and_expiry() -> None:
    token = generate_token(ONE, Role.WORKER, lambda alphabet: alphabet[-1], now=NOW)
    assert json.loads(JoinBundle(CLUSTER, API_SERVER, token).to_json()) == {
        "cluster": CLUSTER,
        "node_name": ONE,
        "server": "https://api.drill.test:6443",
        "ca_data": base64.b64encode(b"-----BEGIN CERTIFICATE-----\n").decode(),
        "token": "999999.9999999999999999",
        "expires_at": "2026-11-21T12:15:00Z",
    }
