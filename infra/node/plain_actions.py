"""The actions on a control plane that plain kubeadm has made. They answer as those of `actions`."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path

from .base.plain_pods import STATE, use_own_tools
from .base.this_machine import on_this_machine
from .calls import action_calls
from .calls.action_calls import Action, Result, common_actions
from .calls.plain_control_plane import PlainControlPlane
from .etcd_data.backups import Authorities, configurations
from .etcd_data.snapshots import Snapshots


def snapshot(plane: PlainControlPlane, bucket: str, key: str) -> Result:
    etcd, pods = plane.running_etcd(), plane.pods
    plane.tools.require_etcdutl()
    machine, api = on_this_machine(plane.cluster)
    snapshots = Snapshots(etcd, api, plane.root / STATE)
    taken = snapshots.take(bucket, key)
    described = snapshots.describe(
        taken, machine, Authorities(pods.pki), lambda: configurations(pods.api_url, pods.kubeconfig)
    )
    return {**taken, **described}


def back_up_authorities(plane: PlainControlPlane, kms_key: str) -> Result:
    machine, api = on_this_machine(plane.cluster)
    return {"authorities": Authorities(plane.pods.pki).back_up(machine, api, kms_key)}


def check(plane: PlainControlPlane) -> Result:
    joined = plane.restore().replacement.has_joined()
    return {"installed": plane.programs.name, "joined": joined, "lacks": plane.lacks()}


def main(programs: Path, given: Sequence[str]) -> int:
    plane = PlainControlPlane(programs)
    use_own_tools(programs)
    offered = common_actions(
        plane.running_etcd,
        plane.restore,
        partial(snapshot, plane),
        partial(back_up_authorities, plane),
    )
    offered["check"] = Action("what this machine lacks", partial(check, plane))
    return action_calls.main(offered, given)
