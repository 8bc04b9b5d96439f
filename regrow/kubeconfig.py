"""The Kubernetes API server that the user's own kubeconfig names."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from functions.clients.kubernetes import KubernetesClient
from functions.clients.kubernetes_api import Credentials
from regrow.errors import UserMustActError

_TIMEOUT_S = (5.0, 15.0)


@dataclass(frozen=True)
class Context:
    """A context of the kubeconfig. `cluster` is the name that its cluster has in that file."""

    name: str
    cluster: str


def find_context(name: str | None) -> Context:
    """Return the named context, or the current context.

    Raises UserMustActError if the kubeconfig is missing, cannot be read, or lacks the context.
    """
    from kubernetes.config import ConfigException
    from kubernetes.config.kube_config import KubeConfigMerger
    from yaml import YAMLError

    try:
        merged = KubeConfigMerger(_file()).config
    # A file that is one text, and no object, raises TypeError.
    except (ConfigException, OSError, TypeError, YAMLError) as error:
        raise UserMustActError(f"The kubeconfig cannot be used: {error}") from error
    if merged is None:
        raise UserMustActError(
            f"There is no kubeconfig at {_file()}. Set KUBECONFIG, or name a cluster where Regrow "
            "is installed with --cluster."
        )
    contexts = {context.value["name"]: context.value for context in merged.value["contexts"]}
    names = ", ".join(contexts)
    chosen = name or merged.value.get("current-context")
    if not chosen:
        raise UserMustActError(
            f"The kubeconfig has no current context. Name one with --context. It has: {names}."
        )
    if chosen not in contexts:
        raise UserMustActError(f"The kubeconfig has no context {chosen!r}. It has: {names}.")
    cluster = contexts[chosen]["context"]["cluster"]
    return Context(chosen, cluster)


def connect(context: Context) -> KubernetesClient:
    """Return a client with the user's own rights. Login programs run as with kubectl."""
    return KubernetesClient(
        no_credentials, timeout_s=_TIMEOUT_S, connect=lambda _: api_client(context)
    )


def no_credentials() -> Credentials:
    """Return empty credentials, for clients whose connection already has the user's rights."""
    return Credentials("", b"", b"", b"")


def api_client(context: Context) -> Any:
    """Return a connection of the Kubernetes client."""
    from kubernetes import config

    try:
        return config.new_client_from_config(_file(), context=context.name)
    except config.ConfigException as error:
        raise UserMustActError(f"The kubeconfig cannot be used: {error}") from error


def _file() -> str:
    """Return the path of the kubeconfig.

    The library reads KUBECONFIG only when it is imported, so this function reads the present value.
    """
    if path := os.environ.get("KUBECONFIG"):
        return path
    return str(Path("~/.kube/config").expanduser())
