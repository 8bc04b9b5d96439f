"""The functions' identities, as a control plane has published them."""

from __future__ import annotations

import json

from kubernetes import client

from lab.drills.helpers.stolen_token import connection
from tests.e2e.scene import Scene, settings_of


def published(scene: Scene, name: str) -> dict[str, str]:
    """Return the credentials that the control plane published for a function."""
    parameter = f"{settings_of(scene.cluster)['REGROW_KUBECONFIG_PATH']}/{name}"
    value = scene.client("ssm").get_parameter(Name=parameter, WithDecryption=True)["Parameter"][
        "Value"
    ]
    content: dict[str, str] = json.loads(value)
    return content


def identity(scene: Scene, name: str) -> client.ApiClient:
    """Return an API client that authenticates with the certificate of a function."""
    content = published(scene, name)
    certificate = {
        "client-certificate-data": content["client_certificate_data"],
        "client-key-data": content["client_key_data"],
    }
    return connection(content["server"], content["ca_data"], certificate)
