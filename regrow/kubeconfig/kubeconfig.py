"""The Kubernetes API server that the user's own kubeconfig names. See docs/kubeconfig.md.

The `kubernetes` library does not read the files, because its rules differ from those of kubectl.
With several files, it even chooses another cluster.
"""

from __future__ import annotations

import os
import posixpath
import shutil
import subprocess
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlsplit

import click
from kubernetes import client

from functions.clients.kubernetes import KubernetesClient
from functions.clients.kubernetes_api import Credentials
from functions.domain.objects.printable import excerpt, printable, quoted
from regrow.errors import UserMustActError
from regrow.kubeconfig.files import (
    NO_USER,
    Fields,
    KubeconfigError,
    field_content,
    kubeconfig_paths,
    read_kubeconfig,
)
from regrow.kubeconfig.login import needs_new_id_token
from regrow.kubeconfig.transport import Transport

_TIMEOUT_S = (5.0, 15.0)
_FALLBACKS = ("KUBERNETES_MASTER", "KUBERNETES_SERVICE_HOST")
"""Without a cluster in the kubeconfig, kubectl tries these and then localhost:8080."""


@dataclass(frozen=True)
class Context:
    """A context of the kubeconfig. `cluster` is its cluster's name there. Names are escaped."""

    name: str
    cluster: str
    server: str
    cluster_fields: Fields = field(repr=False)
    user_fields: Fields = field(repr=False)

    @property
    def authority(self) -> bytes:
        return field_content(self.cluster_fields, "certificate-authority")


def find_context(name: str | None) -> Context:
    """Return the named context, or the current one. Raises UserMustActError.

    A command reads the files once. So `kubectl config use-context` in another terminal does not
    move a running `status --wait` to another cluster.
    """
    command = click.get_current_context(silent=True)
    found: dict[str | None, Context] = command.meta.setdefault(__name__, {}) if command else {}
    if name not in found:
        found[name] = _read_context(name)
    return found[name]


def _read_context(name: str | None) -> Context:
    paths = kubeconfig_paths()
    merged = read_kubeconfig(paths)
    where = printable(os.pathsep.join(paths))
    unused = "".join(f" Regrow does not use {name}." for name in _FALLBACKS if os.environ.get(name))
    if merged is None:
        advice = ", or name a cluster where Regrow is installed with --cluster"
        command = click.get_current_context(silent=True)
        if command and "cluster" not in command.params:
            advice = ""
        raise UserMustActError(
            f"There is no kubeconfig at {where}. Set KUBECONFIG{advice}.{unused}"
        )
    if not merged.contexts:
        raise KubeconfigError(f"{where} has no context.{unused}".removesuffix("."))
    names = excerpt(", ".join(sorted(merged.contexts)), 2000)
    chosen = name or merged.current_context
    if not chosen:
        raise UserMustActError(
            f"The kubeconfig has no current context. Name one with --context. It has: {names}."
        )
    if chosen not in merged.contexts:
        raise UserMustActError(f"The kubeconfig has no context {quoted(chosen)}. It has: {names}.")
    context = merged.contexts[chosen]
    cluster = merged.clusters.get(context["cluster"])
    if not cluster or not cluster["server"]:
        raise KubeconfigError(f"it has no server for the cluster {quoted(context['cluster'])}")
    user = merged.users.get(context["user"], NO_USER)
    return Context(printable(chosen), printable(context["cluster"]), _url(cluster), cluster, user)


def _url(cluster: Fields) -> str:
    """Return the server's URL, with a scheme and without a slash at its end."""
    server = cluster["server"]
    has_scheme = "://" in server
    try:
        url = urlsplit(server if has_scheme else f"http://{server}")
        is_url = url.scheme in ("http", "https") and url.hostname and url.port != 0
    except ValueError:
        is_url = False
    if not is_url or not server.isprintable() or " " in server:
        raise KubeconfigError("server must be a URL such as https://HOST:PORT")
    if "@" in url.netloc or url.query or url.fragment:
        raise KubeconfigError("server must not have a username, a query or a fragment")
    path = posixpath.normpath("/" + url.path.lstrip("/")).rstrip("/")
    tls_fields = ("certificate-authority", "certificate-authority-data", "insecure-skip-tls-verify")
    if not has_scheme and (path or any(cluster[name] for name in tls_fields)):
        raise KubeconfigError("server must begin with https://, or kubectl uses no TLS")
    return f"{url.scheme}://{url.netloc}{path}"


def connect(context: Context) -> KubernetesClient:
    """Return a client with the user's own rights."""
    credentials = Credentials(context.server, b"", b"", b"")
    return KubernetesClient(
        lambda: credentials, timeout_s=_TIMEOUT_S, connect=lambda _: api_client(context)
    )


def no_credentials() -> Credentials:
    """Return empty credentials, for clients whose connection already has the user's rights."""
    return Credentials("", b"", b"", b"")


def api_client(context: Context) -> Any:
    """Log in, and return a client of the `kubernetes` library."""
    configuration = client.Configuration(host=context.server)
    # The library has taken a proxy from the environment, and would fail on one with SOCKS.
    configuration.proxy = None
    api = client.ApiClient(configuration)
    api.rest_client.pool_manager = Transport(
        context.server, context.cluster_fields, lambda: _user_of(context)
    )
    return api


def _user_of(context: Context) -> Fields:
    """Let kubectl renew an expired id-token, because the kubeconfig must keep the new tokens."""
    user = context.user_fields
    if not needs_new_id_token(user) or not shutil.which("kubectl"):
        return user
    if needs_new_id_token(_read_context(context.name).user_fields):
        command = ["kubectl", "version", f"--context={context.name}", "--request-timeout=15s"]
        subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    renewed = _read_context(context.name)
    return renewed.user_fields if renewed.server == context.server else user
