"""Brings back a control plane whose certificates have expired. `regrow certificates` sends this.

No check of health can pass after the expiry, and the old files are useless. So unlike a renewal,
this asks no quorum and never undoes. It does not touch etcd's data.
"""

from __future__ import annotations

import base64
import sys
from collections.abc import Sequence
from datetime import datetime, timedelta, timezone
from pathlib import Path

from ..base import function_credentials, service_restarts
from ..base.certificate_files import common_name, read_validity
from ..base.failures import NodeError
from ..base.function_credentials import Issuer
from ..base.machine import KUBELET_CLIENT, log, move, replace_file
from ..base.plain_pods import LOCKS, use_own_tools
from ..base.retrying import retry_until
from ..base.static_pods import CLIENTS, ETCD
from ..base.this_machine import on_this_machine
from .tasks import MachineUpkeep

UP_WITHIN_S = 420.0


def issue(upkeep: MachineUpkeep) -> None:
    renewal = upkeep.renewal
    renewal.require_own_authorities()
    with upkeep.working(), renewal.unfrozen():
        renewal.forget_old_files()
        upkeep.close("renew-certificates")
        _issue_for_kubelet(upkeep)
        renewal.issue()
        log("restarting the static pods")
        renewal.end([*CLIENTS, ETCD])
    # The kubelet forgets its back-off, which delays a pod that has crashed by up to five minutes.
    restarts = service_restarts.RestartLog(upkeep.path(LOCKS) / "restarts.json")
    service_restarts.restart(service_restarts.KUBELET, ledger=restarts)


def finish(upkeep: MachineUpkeep) -> None:
    """Tokens for Regrow's functions need the API, so this waits for the other control planes."""
    retry_until(upkeep.renewal.require_serving, UP_WITHIN_S)
    log("the API server is ready")
    if upkeep.is_created:
        machine, api = on_this_machine()
        lines = retry_until(
            lambda: function_credentials.renew(machine, api, now=datetime.now(timezone.utc)),
            UP_WITHIN_S,
        )
        for line in lines:
            log(line)


def _issue_for_kubelet(upkeep: MachineUpkeep) -> None:
    """kubeadm leaves this one out, and a kubelet cannot request one without a valid one."""
    current, now = upkeep.path(KUBELET_CLIENT), datetime.now(timezone.utc)
    valid = read_validity(current)
    if valid is None or valid[1] > now + timedelta(days=1):
        return
    log("issuing the kubelet's certificate")
    machine, _ = on_this_machine((upkeep.programs.parent / "cluster").read_text())
    issuer = Issuer(upkeep.pods.pki, secrets=upkeep.path(LOCKS))
    user = common_name(current.read_text())
    pair = issuer.sign(machine, user, "system:nodes", timedelta(days=365))
    file = current.with_name(f"kubelet-client-{now:%Y-%m-%d-%H-%M-%S}.pem")
    replace_file(file, b"".join(map(base64.b64decode, pair.values())), 0o600)
    # The kubelet rotates its certificate only if the current one is a link.
    link = file.with_suffix(".link")
    link.symlink_to(file)
    move(link, current)


def main(programs: Path, given: Sequence[str]) -> int:
    use_own_tools(programs)
    try:
        {"issue": issue, "finish": finish}[given[0]](MachineUpkeep(programs))
    except (NodeError, OSError) as problem:
        print(f"failed: {problem}", file=sys.stderr)
        return 1
    return 0
