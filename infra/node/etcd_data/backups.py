"""What a new machine needs beside a snapshot: the cluster's authorities and its configuration.

The authorities are in Parameter Store, each pair under its fingerprint. The configuration has no
secret. It is stored beside each snapshot, and names the fingerprints that belong to it.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields
from pathlib import Path

from ..base.aws import Api
from ..base.failures import NodeError
from ..base.machine import ADMIN_KUBECONFIG, CLUSTER_CA, Machine, replace_file, run

PAIRS = {
    "ca": ("ca.crt", "ca.key"),
    "front-proxy-ca": ("front-proxy-ca.crt", "front-proxy-ca.key"),
    "etcd-ca": ("etcd/ca.crt", "etcd/ca.key"),
    "sa": ("sa.pub", "sa.key"),
}
"""The public and the private file of each pair, below kubeadm's `pki`."""
KUBECTL_S = 15.0


@dataclass(frozen=True)
class Authorities:
    pki: Path = CLUSTER_CA.parent

    def fingerprints(self) -> dict[str, str]:
        return {name: _fingerprint(self._pair(name)) for name in PAIRS}

    def back_up(self, machine: Machine, api: Api, kms_key: str) -> dict[str, str]:
        """Store each pair that is not stored yet, and return the fingerprints of all."""
        stored = {}
        for name in PAIRS:
            pair = self._pair(name)
            stored[name] = _fingerprint(pair)
            api.keep_secret(machine.authority_parameter(stored[name]), pair, kms_key)
        return stored

    def fetch(self, machine: Machine, api: Api, fingerprints: Mapping[str, str]) -> None:
        """Write the saved pairs to this machine."""
        for name, (public, private) in PAIRS.items():
            parameter = machine.authority_parameter(fingerprints[name])
            pair = api.parameter(parameter)
            if pair is None:
                raise NodeError(f"the authority {name} was never saved: there is no {parameter}")
            if _fingerprint(pair) != fingerprints[name]:
                raise NodeError(f"{parameter} does not hold the pair with this fingerprint")
            texts = json.loads(pair)
            replace_file(self.pki / public, texts["public"])
            replace_file(self.pki / private, texts["private"], 0o600)

    def _pair(self, name: str) -> str:
        public, private = ((self.pki / file).read_text() for file in PAIRS[name])
        return json.dumps({"public": public, "private": private})


def _fingerprint(pair: str) -> str:
    return hashlib.sha256(pair.encode()).hexdigest()


def shares_certificate(authority: bytes, other: bytes) -> bool:
    """Whether `other` contains a certificate of this file, which has two during a rotation."""
    certificates = authority.split(b"-----END CERTIFICATE-----")[:-1]
    return any(certificate.strip() in other for certificate in certificates)


@dataclass(frozen=True)
class Description:
    """The object KEY.json. `hash` and `revision` tie it to the snapshot KEY.

    The two configurations are YAML, as kubeadm keeps them in the cluster.
    """

    cluster: str
    hash: str
    revision: int
    versions: dict[str, str]
    authorities: dict[str, str]
    cluster_configuration: str
    kubelet_configuration: str

    def text(self) -> str:
        return json.dumps(asdict(self), indent=1)

    @classmethod
    def parse(cls, text: str) -> Description:
        """Read a description. A newer image may have added keys, which are left out."""
        try:
            stored = json.loads(text)
            return cls(**{one.name: stored[one.name] for one in fields(cls)})
        except (ValueError, KeyError, TypeError) as problem:
            raise NodeError(f"the snapshot's description is not valid: {problem!r}") from problem


def configurations(server: str, kubeconfig: Path = ADMIN_KUBECONFIG) -> tuple[str, str]:
    """Return the ClusterConfiguration and the KubeletConfiguration from this API server."""
    wanted = ["get", "configmap", "kubeadm-config", "kubelet-config", "--namespace=kube-system"]
    command = ["kubectl", *wanted, "-o", "json", f"--kubeconfig={kubeconfig}", f"--server={server}"]
    try:
        cluster, kubelet = json.loads(run(command, timeout_s=KUBECTL_S))["items"]
        return cluster["data"]["ClusterConfiguration"], kubelet["data"]["kubelet"]
    except (ValueError, KeyError) as problem:
        raise NodeError(f"kubeadm's ConfigMaps have an unexpected form: {problem!r}") from problem


def kubernetes_version(cluster_configuration: str) -> str:
    found = re.search(r"""^kubernetesVersion: *["']?v?([^\s"']+)""", cluster_configuration, re.M)
    if found is None:
        raise NodeError("kubeadm's ClusterConfiguration has no kubernetesVersion")
    return found[1]


def versions_of_the_image() -> dict[str, str]:
    kubeadm = run(["kubeadm", "version", "--output", "short"], timeout_s=KUBECTL_S)
    return {"kubernetes": kubeadm.strip().removeprefix("v"), "etcd": etcdutl_version()}


def etcdutl_version() -> str:
    first_line = run(["etcdutl", "version"], timeout_s=KUBECTL_S).partition("\n")[0]
    return first_line.rpartition(" ")[2]


def minor(version: str) -> tuple[int, ...]:
    """Return (3, 6) for 3.6.8."""
    return tuple(map(int, re.findall(r"[0-9]+", version)[:2]))
