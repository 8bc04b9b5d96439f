"""`regrow connect` lets kubectl reach a cluster that `regrow create` has made."""

from __future__ import annotations

import base64
import json
import os
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from functions.domain.objects.printable import printable
from regrow.commands.options import in_an_account, with_output
from regrow.errors import NotReadError
from regrow.installation import Account

if TYPE_CHECKING:
    from regrow.connecting.connection import Connection
    from regrow.connecting.credential import Credential
    from regrow.connecting.tunnel import Tunnel
    from regrow.texts.json_output import Connected

_DIRECT_WITHIN_S = 3.0


@click.command()
@click.argument("cluster", required=False, envvar="REGROW_CLUSTER")
@click.option("--cluster", "named", help="The same as CLUSTER, as in the other commands.")
@click.option(
    "--kubeconfig",
    type=click.Path(dir_okay=False, path_type=Path),
    help="The file that gets the context. Default: the one that kubectl uses.",
)
@click.option(
    "--tunnel/--direct",
    "tunnels",
    default=None,
    help="Default: a tunnel through Systems Manager, unless the API answers directly.",
)
@click.option("--port", type=click.IntRange(1024, 65535), help="Use a tunnel on this local port.")
@click.option("--close", is_flag=True, help="Close the tunnel, and delete the key.")
@click.option("--for-kubectl", "account_id", hidden=True)
@with_output
@in_an_account
def connect(
    account: Account,
    *,
    cluster: str | None,
    named: str | None,
    kubeconfig: Path | None,
    tunnels: bool | None,
    port: int | None,
    close: bool,
    account_id: str | None,
    output: str,
) -> None:
    """Let kubectl use a cluster that Regrow has made, as its administrator.

    This adds a context to your kubeconfig, and makes it the current one. From then on, kubectl
    itself renews the certificate and reopens the tunnel. Your AWS identity needs the IAM policy
    regrow-CLUSTER-connect. CLUSTER is not needed if the account has only one.
    """
    from regrow.connecting.connection import Connection

    source = click.get_current_context().get_parameter_source("cluster")
    if named and source is ParameterSource.COMMANDLINE:
        raise click.UsageError("Name the cluster once, as CLUSTER or with --cluster.")
    cluster = named or cluster
    if port and tunnels is False:
        raise click.UsageError("--port belongs to a tunnel, so it does not go with --direct.")
    if account_id and cluster:
        _answer_kubectl(Connection(account, account_id, cluster), port)
    elif close:
        _close(account, cluster, output)
    else:
        _connect(account, cluster, kubeconfig, port, output, tunnels=True if port else tunnels)


def _connect(
    account: Account,
    cluster: str | None,
    kubeconfig: Path | None,
    port: int | None,
    output: str,
    *,
    tunnels: bool | None,
) -> None:
    from regrow.connecting.connection import Connection
    from regrow.connecting.control_planes import find_control_planes
    from regrow.connecting.kubeconfig import add_context, usual_file
    from regrow.connecting.tunnel import Tunnel

    found = find_control_planes(account, cluster)
    connection = Connection(account, found.account_id, found.cluster)
    tunnel = None
    with connection.locked():
        click.echo(f"Asking a control plane of {found.cluster} for a certificate.", err=True)
        credential = connection.renew()
        if tunnels or not credential.answers_at(credential.server, _DIRECT_WITHIN_S):
            if tunnels is False:
                raise NotReadError(f"The API does not answer at {credential.server}. Use --tunnel.")
            click.echo("Opening a tunnel through Systems Manager.", err=True)
            folder = connection.folder
            tunnel = Tunnel(folder, port) if port else Tunnel.on_usual_port(folder)
            connection.ensure_tunnel(tunnel, credential)
    file = kubeconfig or usual_file()
    entry = _cluster_entry(credential, tunnel)
    if copy := add_context(file, connection.name, entry, _user_entry(connection, tunnel)):
        click.echo(printable(f"The comments of {file} are now only in {copy}."), err=True)
    result: Connected = {
        "cluster": found.cluster,
        "context": connection.name,
        "kubeconfig": str(file),
        "server": entry["server"],
        "tunnel": tunnel is not None,
    }
    way = "through a tunnel" if tunnel else "directly"
    text = (
        f"The current context of {file} is {connection.name}. It reaches {entry['server']} {way}."
    )
    click.echo(json.dumps(result, indent=2) if output == "json" else printable(text))


def _cluster_entry(credential: Credential, tunnel: Tunnel | None) -> dict[str, str]:
    from regrow.connecting.credential import SERVER_NAME

    return {
        "server": tunnel.url if tunnel else credential.server,
        "tls-server-name": SERVER_NAME,
        "certificate-authority-data": base64.b64encode(credential.authority.encode()).decode(),
    }


def _user_entry(connection: Connection, tunnel: Tunnel | None) -> dict[str, Any]:
    """Users keep these arguments in their files, so later versions must still accept them."""
    from regrow.connecting.credential import EXEC_API

    account = connection.account
    arguments = ["-P", "-m", "regrow", "connect", connection.cluster]
    arguments += ["--for-kubectl", connection.account_id, "--region", account.region_name]
    arguments += ["--profile", account.profile] if account.profile else []
    arguments += ["--port", str(tunnel.port)] if tunnel else []
    profile = os.environ.get("AWS_PROFILE")
    plugin = {
        "apiVersion": EXEC_API,
        "command": sys.executable,
        "args": arguments,
        "env": [{"name": "AWS_PROFILE", "value": profile}] if profile else [],
        # A profile may ask for the code of an MFA device.
        "interactiveMode": "IfAvailable",
        "installHint": "Regrow was moved or removed. Install it, and run `regrow connect` again.",
    }
    return {"exec": plugin}


def _answer_kubectl(connection: Connection, port: int | None) -> None:
    from regrow.connecting.tunnel import Tunnel

    with connection.locked():
        credential = connection.credential(time.time())
        if port:
            connection.ensure_tunnel(Tunnel(connection.folder, port), credential)
    click.echo(credential.for_kubectl(time.time()))


def _close(account: Account, cluster: str | None, output: str) -> None:
    """This needs no login, and also works after the cluster is gone."""
    from regrow.connecting.connection import Connection

    closed = [one for one in Connection.all_kept(account) if cluster in (None, one.cluster)]
    for connection in closed:
        connection.forget()
    names = [connection.name for connection in closed]
    text = f"Closed: {', '.join(names)}." if names else "Nothing was open."
    click.echo(json.dumps({"closed": names}, indent=2) if output == "json" else text)
