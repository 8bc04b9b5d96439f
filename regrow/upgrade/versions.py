"""Decides from the control planes' versions whether an upgrade may run, and how far it is."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from infra.node.patch_etcd import needs_patch
from regrow.cluster.images.versions import Version

_MINOR_WITH_ETCD_37 = 37


@dataclass(frozen=True)
class ControlPlane:
    """What one control plane says about itself.

    - `api`: the version in its API server's manifest
    - `configured`: that in the ConfigMap kubeadm-config, from which new control planes take
      theirs. It is None if this machine's API server does not answer
    - `unfinished`: the version to which kubeadm has begun to take this machine
    - `etcd`: the version of its etcd, which is the old one until a patch is known to run
    """

    id: str
    api: Version
    configured: Version | None
    unfinished: Version | None = None
    etcd: tuple[int, ...] = ()


def refusal(target: Version, control_planes: Sequence[ControlPlane]) -> str | None:
    oldest = min(one.api for one in control_planes)
    newest = max(max(one.api, one.unfinished or one.api) for one in control_planes)
    if target < newest and not target.covers(newest):
        return (
            f"the file has Kubernetes {target}, but a control plane already has {newest}. An "
            f"upgrade never goes back: name {newest} or a newer version"
        )
    if target.minor > oldest.minor + 1:
        return (
            f"the file has Kubernetes {target}, but a control plane still has {oldest}. An upgrade "
            f"cannot skip a minor version: upgrade to 1.{oldest.minor + 1} first"
        )
    return None


def remaining(target: Version, control_planes: Sequence[ControlPlane]) -> list[ControlPlane]:
    """Return those that need kubeadm, in an order that is the same on every computer."""
    left = [
        one
        for one in control_planes
        if one.unfinished
        or not target.covers(one.api)
        or not target.covers(one.configured or one.api)
    ]
    return sorted(left, key=lambda one: (not one.unfinished, one.configured is not None, one.id))


def with_old_etcd(target: Version, control_planes: Sequence[ControlPlane]) -> list[ControlPlane]:
    """Return those whose etcd needs a patch first. Once kubeadm has begun, it must finish."""
    if target.minor < _MINOR_WITH_ETCD_37 or has_begun(target, control_planes):
        return []
    return sorted((one for one in control_planes if needs_patch(one.etcd)), key=lambda one: one.id)


def has_begun(target: Version, control_planes: Sequence[ControlPlane]) -> bool:
    return any(one.unfinished or target.covers(one.api) for one in control_planes)
