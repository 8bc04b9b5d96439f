"""Writes kubeadm's configuration, as pure functions of the machine.

The documents are JSON, because every JSON document is also YAML.
"""

from __future__ import annotations

import base64
import json
from dataclasses import asdict, dataclass, field
from typing import Any

from .base.failures import NodeError
from .base.machine import CREDENTIAL_PROVIDER, PATCHES, TOKEN, Machine
from .base.metadata import Identity

KUBEADM = "kubeadm.k8s.io/v1beta4"
KUBELET = "kubelet.config.k8s.io/v1beta1"
KUBE_PROXY = "kubeproxy.config.k8s.io/v1alpha1"
API_PORT = 6443
LOAD_BALANCER_WAIT = "10m0s"
# kubeadm tries a replaced token for all of this time. Only then does the machine fetch the new one.
DISCOVERY_WAIT = "30s"
# kubeadm's phase bootstrap-token would create a token in a group whose certificate requests are
# approved without a check. It would also sign cluster-info with the token, so that attackers could
# guess the token offline. infra/kubernetes/joining.yaml does everything else that this phase does.
SKIPPED_PHASES = ["bootstrap-token", "show-join-command"]
# A restore runs the first five of these on their own. The snapshot has the results of the others.
SKIPPED_AFTER_RESTORE = [
    *("preflight", "certs", "kubeconfig", "etcd", "kubelet-start"),
    *("upload-config", "addon"),
]


@dataclass(frozen=True)
class Bundle:
    """The data with which a machine joins.

    - `server` is the https URL of the Kubernetes API.
    - `ca_data` is the certificate of the cluster's authority, as PEM in base64.
    - `token` is the bootstrap token. It is left out of `repr`, because it is a secret.
    """

    server: str
    ca_data: str
    token: str = field(repr=False)

    @classmethod
    def for_machine(cls, machine: Machine, text: str) -> Bundle:
        """Read the bundle of this machine.

        A NodeError says what is wrong with the bundle, but never what is in it.
        """
        parameter = machine.bundle_parameter
        try:
            content = json.loads(text)
            cluster = content["cluster"]
            node_name = content["node_name"]
            bundle = cls(
                server=content["server"], ca_data=content["ca_data"], token=content["token"]
            )
            is_complete = bundle.is_complete()
        except (ValueError, KeyError, TypeError, AttributeError) as problem:
            error_type = type(problem).__name__
            raise NodeError(f"{parameter} is not a valid join bundle ({error_type})") from problem
        if not is_complete:
            raise NodeError(
                f"{parameter} lacks an https server, a certificate authority or a token"
            )
        if (cluster, node_name) != (machine.cluster, machine.node_name):
            raise NodeError(
                f"{parameter} is for {node_name} of {cluster}, this is {machine.node_name} of "
                f"{machine.cluster}"
            )
        return bundle

    def is_complete(self) -> bool:
        """Return whether all values have the right form. Raise ValueError for invalid base64."""
        if not self.server.startswith("https://"):
            return False
        if not TOKEN.fullmatch(self.token):
            return False
        authority = base64.b64decode(self.ca_data, validate=True)
        return authority.startswith(b"-----BEGIN CERTIFICATE-----")


def node_registration(machine: Machine) -> dict[str, Any]:
    """Return kubeadm's `nodeRegistration`: the Node's name, labels, taints and kubelet flags.

    If the machine has a label with the same key as one of `labels_of`, the machine's label wins.
    """
    labels = {**labels_of(machine.identity), **machine.labels}
    label_pairs = [f"{key}={value}" for key, value in labels.items()]
    arguments = {
        "provider-id": machine.provider_id,
        "node-ip": machine.identity.address,
        "node-labels": ",".join(label_pairs),
    }
    # This is a flag, because machines of all sizes share the cluster's KubeletConfiguration.
    if not {"kubeReserved", "systemReserved"} & {
        *machine.image.kubelet_config,
        *machine.options.kubelet,
    }:
        arguments["kube-reserved"] = f"memory={reserved_memory_mib(machine.memory_mib)}Mi"
    if machine.options.pulls_from_ecr:
        arguments["image-credential-provider-config"] = str(CREDENTIAL_PROVIDER)
        arguments["image-credential-provider-bin-dir"] = str(CREDENTIAL_PROVIDER.parent)
    kubelet_arguments = [{"name": name, "value": value} for name, value in arguments.items()]
    registration: dict[str, Any] = {
        "name": machine.node_name,
        "criSocket": machine.image.cri_socket,
        "kubeletExtraArgs": kubelet_arguments,
    }
    if machine.taints:
        registration["taints"] = [asdict(taint) for taint in machine.taints]
    if machine.image.image_pull_policy:
        registration["imagePullPolicy"] = machine.image.image_pull_policy
    if machine.image.ignore_preflight_errors:
        registration["ignorePreflightErrors"] = machine.image.ignore_preflight_errors
    return registration


def reserved_memory_mib(total_mib: int) -> int:
    """Return the memory that pods must leave to the system, the kubelet and containerd.

    GKE on-prem also reserves 280 MiB and 5 % ("Resources available for Pods"). The two limits
    keep the smallest instance types usable, and waste little on the largest.
    """
    return min(280 + total_mib // 20, total_mib // 4, 4096)


def labels_of(identity: Identity) -> dict[str, str]:
    """Return the labels by which Kubernetes spreads pods and places volumes.

    With a cloud controller manager, Kubernetes sets them itself ("Well-Known Labels").
    """
    labels = {
        "topology.kubernetes.io/region": identity.region,
        "topology.kubernetes.io/zone": identity.zone,
        "node.kubernetes.io/instance-type": identity.instance_type,
    }
    return {name: value for name, value in labels.items() if value}


def local_endpoint(machine: Machine) -> dict[str, Any]:
    """Return kubeadm's `localAPIEndpoint`, the address of this machine's own API server."""
    return {"advertiseAddress": machine.identity.address, "bindPort": API_PORT}


def init_configuration(machine: Machine) -> str:
    """Return the configuration for the first control plane.

    It has documents for `kubeadm init` itself, the cluster, the kubelets and perhaps kube-proxy.
    Without a pod subnet, the network for pods must assign their addresses itself.
    """
    host = machine.endpoint.rpartition(":")[0]
    names = sorted({host, machine.identity.address, machine.node_name})
    cluster: dict[str, Any] = {
        "apiVersion": KUBEADM,
        "kind": "ClusterConfiguration",
        "clusterName": machine.cluster,
        "controlPlaneEndpoint": machine.endpoint,
        "apiServer": {"certSANs": names},
    }
    if machine.pod_subnet:
        cluster["networking"] = {"podSubnet": machine.pod_subnet}
    if machine.image.kubernetes_version:
        cluster["kubernetesVersion"] = machine.image.kubernetes_version
    # Each kubelet requests a serving certificate, which Regrow approves. Otherwise each kubelet
    # would sign its own.
    kubelet = {
        **machine.image.kubelet_config,
        "apiVersion": KUBELET,
        "kind": "KubeletConfiguration",
        "serverTLSBootstrap": True,
    }
    documents = [_init(machine, machine.image.skip_phases), cluster, kubelet]
    if proxy := machine.image.kube_proxy_config:
        documents.append({**proxy, "apiVersion": KUBE_PROXY, "kind": "KubeProxyConfiguration"})
    return _documents(*documents)


def restored_configuration(machine: Machine, cluster: str, kubelet: str) -> str:
    """Return the configuration for the first control plane of a restored cluster.

    `cluster` and `kubelet` are the saved configurations, in YAML.
    """
    init = _init(machine, [*SKIPPED_AFTER_RESTORE, *machine.image.skip_phases])
    return "\n---\n".join([json.dumps(init, indent=2), cluster, kubelet])


def _init(machine: Machine, skipped: list[str]) -> dict[str, Any]:
    return {
        "apiVersion": KUBEADM,
        "kind": "InitConfiguration",
        "localAPIEndpoint": local_endpoint(machine),
        "nodeRegistration": node_registration(machine),
        **_patches(machine),
        "skipPhases": [*SKIPPED_PHASES, *skipped],
        # Some phases go through the load balancer, which sends requests here only after its health
        # checks succeed. Versions 1.34.0 and 1.34.1 also check the API server's health through it
        # (kubernetes/kubeadm#3294).
        "timeouts": {
            "kubernetesAPICall": LOAD_BALANCER_WAIT,
            "controlPlaneComponentHealthCheck": LOAD_BALANCER_WAIT,
        },
    }


def _patches(machine: Machine) -> dict[str, Any]:
    """Unlike kubeadm's ConfigMaps, patches belong to one group, and no restore takes them back."""
    return {"patches": {"directory": str(PATCHES)}} if machine.options.has_patches else {}


def join_configuration(machine: Machine, bundle: Bundle, discovery_file: str) -> str:
    """Return the configuration with which a worker joins.

    `discovery_file` is the path of a file with the text of `discovery_kubeconfig`. The result
    contains the token, so it is a secret.
    """
    return _documents(
        {
            "apiVersion": KUBEADM,
            "kind": "JoinConfiguration",
            "discovery": {
                "file": {"kubeConfigPath": discovery_file},
                "tlsBootstrapToken": bundle.token,
            },
            "nodeRegistration": node_registration(machine),
            **_patches(machine),
            "timeouts": {"discovery": DISCOVERY_WAIT},
        }
    )


def control_plane_join_configuration(
    machine: Machine, bundle: Bundle, discovery_file: str, certificate_key: str
) -> str:
    """Return the configuration for every control plane but the first.

    kubeadm fetches the cluster's authorities and decrypts them with the key.
    """
    document = json.loads(join_configuration(machine, bundle, discovery_file))
    control_plane = {"localAPIEndpoint": local_endpoint(machine), "certificateKey": certificate_key}
    return _documents({**document, "controlPlane": control_plane})


def upload_configuration(machine: Machine, certificate_key: str, cluster_configuration: str) -> str:
    """Return the configuration for uploading the cluster's authorities.

    `cluster_configuration` is YAML, as kubeadm keeps it in the cluster. It says where the
    authorities are. It also has the version, so that kubeadm does not look it up on the internet.
    """
    init = {
        "apiVersion": KUBEADM,
        "kind": "InitConfiguration",
        "localAPIEndpoint": local_endpoint(machine),
        "nodeRegistration": {"name": machine.node_name, "criSocket": machine.image.cri_socket},
        "certificateKey": certificate_key,
    }
    return f"{_documents(init)}---\n{cluster_configuration}"


def discovery_kubeconfig(bundle: Bundle) -> str:
    """Return a kubeconfig with exactly the server and the authority of the bundle.

    The token is its user, so the cluster need not allow anonymous requests.
    """
    name = "bootstrap"
    return _documents(
        {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": name,
            "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
            "clusters": [
                {
                    "name": name,
                    "cluster": {
                        "server": bundle.server,
                        "certificate-authority-data": bundle.ca_data,
                    },
                }
            ],
            "users": [{"name": name, "user": {"token": bundle.token}}],
        }
    )


def signing_configuration(machine: Machine, certificates: str, kubernetes_version: str) -> str:
    """Return the configuration for signing with the authorities in the folder `certificates`.

    It is complete, so that kubeadm looks nothing up.
    """
    init = {
        "apiVersion": KUBEADM,
        "kind": "InitConfiguration",
        "localAPIEndpoint": local_endpoint(machine),
        "nodeRegistration": {"name": machine.node_name, "criSocket": machine.image.cri_socket},
    }
    cluster = {
        "apiVersion": KUBEADM,
        "kind": "ClusterConfiguration",
        "clusterName": machine.cluster,
        "controlPlaneEndpoint": machine.endpoint,
        "certificatesDir": certificates,
        "kubernetesVersion": kubernetes_version,
        # With RSA keys, an identity would be too large for an SSM parameter.
        "encryptionAlgorithm": "ECDSA-P256",
    }
    return _documents(init, cluster)


def _documents(*documents: dict[str, Any]) -> str:
    """Return the documents as one YAML file, separated by `---`."""
    texts = [json.dumps(document, indent=2) for document in documents]
    return "\n---\n".join(texts) + "\n"
