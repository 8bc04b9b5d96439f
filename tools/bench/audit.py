"""The API server's audit log, which shows the requests of Regrow's identities.

New clusters have no audit log, so `AuditLog` enables it.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

import yaml

from lab.cluster import Cluster, wait_for

IDENTITY_PREFIX = "regrow:"
IDENTITIES = ("remediate", "mint", "approve")
"""Regrow's users at the API server, without their prefix. The sweep also uses `remediate`."""
_FOLDER = "/etc/kubernetes/audit"
"""The folder of the policy and the log. It has this path on the machine and in the static pod."""
_LOG = f"{_FOLDER}/audit.log"
_POLICY = f"{_FOLDER}/policy.json"
_MANIFEST = "/etc/kubernetes/manifests/kube-apiserver.yaml"
_USERS = [f"{IDENTITY_PREFIX}{identity}" for identity in IDENTITIES]
_RULES = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitStages": ["RequestReceived"],
    "rules": [{"level": "Metadata", "users": _USERS}, {"level": "None"}],
}
"""The audit policy. It logs the metadata of Regrow's requests, and ignores all other users."""
_RESTARTED_WITHIN_S = 120.0

Manifest = dict[str, Any]
"""The API server's static pod, as parsed from its YAML file."""


@dataclass(frozen=True)
class Asked:
    """One request to the API server.

    `action` is written as in RBAC: `list nodes`, `create pods/eviction` or `get /version`.
    """

    identity: str
    action: str


class AuditLog:
    """The audit log of a cluster with one control plane.

    Creating this object enables the log if necessary. That restarts the API server.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        (self._machine,) = cluster.world.control_planes()
        self._lines_read = 0
        manifest_text = self._in_machine(["cat", _MANIFEST])
        manifest = yaml.safe_load(manifest_text)
        if not _audits(manifest):
            self._enable(manifest)

    def _enable(self, manifest: Manifest) -> None:
        """Write the policy and the changed manifest, and wait for the restarted API server."""
        self._in_machine(["mkdir", "-p", _FOLDER])
        policy_text = json.dumps(_RULES)
        self._in_machine(["tee", _POLICY], stdin=policy_text)
        # Write the manifest to another folder first, then move it. The kubelet reads the folder of
        # static pods at any time and could read an incomplete file there.
        draft = f"{_FOLDER}/manifest"
        audited_text = yaml.safe_dump(with_audit(manifest))
        self._in_machine(["tee", draft], stdin=audited_text)
        self._in_machine(["mv", draft, _MANIFEST])
        wait_for(
            "an API server that writes an audit log",
            self._is_on,
            within_s=_RESTARTED_WITHIN_S,
            every_s=1.0,
        )

    def since_last(self) -> list[Asked]:
        """Return the requests since the last call of this function.

        The first call returns all requests in the log. The list is empty while the log does not
        exist.
        """
        first_new_line = self._lines_read + 1
        command = f"test ! -e {_LOG} || tail -n +{first_new_line} {_LOG}"
        output = self._in_machine(["sh", "-c", command])
        lines = output.splitlines()
        self._lines_read += len(lines)
        return list(read(lines))

    def _is_on(self) -> bool:
        """Return whether the restarted API server runs and answers through the load balancer.

        The load balancer must also know that the API server is back. Five requests check that.
        """
        search = f"pgrep -f '^kube-apiserver.*{_POLICY}' || true"
        process_ids = self._in_machine(["sh", "-c", search])
        if not process_ids:
            return False
        for _ in range(5):
            readiness = self._cluster.kubectl("get", "--raw", "/readyz", check=False)
            if readiness != "ok":
                return False
        return True

    def _in_machine(self, argv: list[str], *, stdin: str = "") -> str:
        """Run a command on the control plane, and return its standard output.

        Raises CalledProcessError if the command fails.
        """
        command = self._cluster.world.machine_command(self._machine, argv)
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=True)
        return done.stdout


def _audits(manifest: Manifest) -> bool:
    """Return whether the API server's manifest already enables an audit log."""
    container = manifest["spec"]["containers"][0]
    flags = container["command"]
    return any("--audit-log-path" in flag for flag in flags)


def with_audit(manifest: Manifest) -> Manifest:
    """Return the static pod's manifest with the flags and the volume that an audit log needs.

    The volume mounts the machine's audit folder, so that the log can be read from the machine.
    The given manifest stays unchanged. It must have exactly one container.
    """
    spec = manifest["spec"]
    (container,) = spec["containers"]
    flags = [f"--audit-policy-file={_POLICY}", f"--audit-log-path={_LOG}"]
    mount = {"name": "audit", "mountPath": _FOLDER}
    host_path = {"path": _FOLDER, "type": "DirectoryOrCreate"}
    volume = {"name": "audit", "hostPath": host_path}
    command = [*container["command"], *flags]
    mounts = [*container["volumeMounts"], mount]
    audited = {**container, "command": command, "volumeMounts": mounts}
    volumes = [*spec["volumes"], volume]
    audited_spec = {**spec, "containers": [audited], "volumes": volumes}
    return {**manifest, "spec": audited_spec}


def read(lines: Iterable[str]) -> Iterator[Asked]:
    """Yield the completed requests in an audit log's lines.

    Other events belong to watches, which end much later. Regrow does not use watches. A request
    without a resource, such as `get /version`, is named by its URI.
    """
    for line in lines:
        event = json.loads(line)
        if event["stage"] != "ResponseComplete":
            continue
        user = event["user"]["username"]
        identity = user.removeprefix(IDENTITY_PREFIX)
        verb = event["verb"]
        target = _target(event)
        yield Asked(identity, f"{verb} {target}")


def _target(event: dict[str, Any]) -> str:
    """Return what an audit event's request was for: `nodes`, `pods/eviction` or a URI."""
    reference = event.get("objectRef", {})
    names = [reference[key] for key in ("resource", "subresource") if key in reference]
    return "/".join(names) or event["requestURI"]
