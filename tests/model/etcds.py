"""Small builders of etcd's observed state, so that a test states only what matters to it."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from functions.domain.etcd.members import ETCD, Etcd, EtcdMember, StaticPod
from tests.model.builders import machine


def address(number: int) -> str:
    """Return the address that `builders.instance` and `builders.node` use for this number."""
    return f"10.77.1.{number}"


def etcd_member(number: int, **changes: Any) -> EtcdMember:
    """Return a healthy voter on the machine of this number, with kubeadm's name and URLs."""
    whole = EtcdMember(
        id=f"{0x8E9E05C52164694D + number:x}",
        name=machine(number),
        peer_urls=(f"https://{address(number)}:2380",),
        client_urls=(f"https://{address(number)}:2379",),
        is_learner=False,
        is_leader=False,
        responds=True,
        raft_index=1000,
    )
    return replace(whole, **changes)


def unstarted(number: int, **changes: Any) -> EtcdMember:
    """Return a learner that was added and has never started."""
    nothing = {
        "name": "",
        "client_urls": (),
        "is_learner": True,
        "responds": False,
        "raft_index": 0,
    }
    return etcd_member(number, **nothing | changes)


def etcd_of(*members: EtcdMember, **changes: Any) -> Etcd:
    """Return etcd with these members. If none is the leader, the first voter that answers leads."""
    leading = next((one for one in members if one.voter and one.responds), None)
    if leading and not any(one.is_leader for one in members):
        members = tuple(replace(one, is_leader=one is leading) for one in members)
    return replace(
        Etcd(queried_instance=leading.name if leading else machine(1), members=members), **changes
    )


def etcd_pod(number: int, **changes: Any) -> StaticPod:
    url = f"https://{address(number)}:2379"
    whole = StaticPod(ETCD, machine(number), f"uid-of-etcd-{number}", client_url=url)
    return replace(whole, **changes)
