"""Find the files that a control plane needs, but that are in no snapshot and not from kubeadm."""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from kubernetes import client

_COMPONENTS = ("apiServer", "controllerManager", "scheduler")
_STATIC_PODS = "tier=control-plane,component!=etcd"
_ENCRYPTION = "encryption-provider-config"
_NAMES_A_FILE = re.compile(r"(?!log-file$).*(file|config|certificate|key)")
# kubeadm makes these again from the authorities (Kubernetes, "PKI certificates and requirements").
_KUBEADMS_PAIRS = (
    "ca",
    "sa",
    "etcd/ca",
    "front-proxy-ca",
    "front-proxy-client",
    "apiserver",
    "apiserver-etcd-client",
    "apiserver-kubelet-client",
)
_KUBEADMS_KUBECONFIGS = (
    "/etc/kubernetes/controller-manager.conf",
    "/etc/kubernetes/scheduler.conf",
)
_FORBIDDEN = 403


@dataclass(frozen=True, order=True)
class UnsavedFile:
    """`is_configured` is False if kubeadm's configuration lacks this flag of a static pod."""

    flag: str
    path: str
    is_configured: bool


@dataclass(frozen=True)
class UnsavedFiles:
    """`is_complete` is False if the user may not read the static pods."""

    files: tuple[UnsavedFile, ...]
    is_complete: bool

    @property
    def has_encryption_key(self) -> bool:
        return any(file.flag == _ENCRYPTION for file in self.files)


def read_unsaved_files(configuration: Mapping[str, Any], api: Any) -> UnsavedFiles:
    """`configuration` is kubeadm's ClusterConfiguration."""
    pods = _static_pods(api)
    configured = set(_extra_args(configuration))
    running = {flag for pod in pods or () for flag in _flags(pod)}
    folder = configuration.get("certificatesDir") or "/etc/kubernetes/pki"
    kubeadms = {
        posixpath.join(folder, f"{pair}.{kind}")
        for pair in _KUBEADMS_PAIRS
        for kind in ("crt", "key", "pub")
    }.union(_KUBEADMS_KUBECONFIGS)
    files = [
        UnsavedFile(flag, path, is_configured=(flag, path) in configured)
        for flag, path in configured | running
        if path and path not in kubeadms and _NAMES_A_FILE.fullmatch(flag)
    ]
    return UnsavedFiles(tuple(sorted(files)), is_complete=pods is not None)


def _extra_args(configuration: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """`extraArgs` is a map in v1beta3, and a list of names and values in v1beta4."""
    for component in _COMPONENTS:
        arguments = (configuration.get(component) or {}).get("extraArgs") or []
        if isinstance(arguments, Mapping):
            arguments = [{"name": name, "value": value} for name, value in arguments.items()]
        for argument in arguments:
            yield str(argument.get("name")), str(argument.get("value") or "")


def _static_pods(api: Any) -> list[dict[str, Any]] | None:
    """Return their mirror pods, or None if the user may not list them."""
    try:
        answer = client.CoreV1Api(api).list_namespaced_pod(
            "kube-system", label_selector=_STATIC_PODS, _preload_content=False
        )
    except client.ApiException as error:
        if error.status == _FORBIDDEN:
            return None
        raise
    return list(json.loads(answer.data)["items"])


def _flags(pod: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """A flag is written as `--name=value`, or as `--name` and `value`."""
    for container in pod["spec"].get("containers", ()):
        words = [*container.get("command", ()), *container.get("args", ())]
        for word, following in zip(words, [*words[1:], ""], strict=False):
            if word.startswith("--"):
                name, equals, value = word.removeprefix("--").partition("=")
                yield name, value if equals else following
