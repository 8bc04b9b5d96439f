"""Observe the cluster during a drill, independently of Regrow.

The witness watches Nodes, pods, certificate requests and volume attachments, with the admin's
kubeconfig. So it also sees states that last only a tenth of a second. It records the time of each
change. The findings of a drill are based on these records.
"""

from __future__ import annotations

import base64
import binascii
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.x509.oid import NameOID
from kubernetes import client, config, watch
from urllib3.exceptions import HTTPError, ReadTimeoutError

OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"
EXCLUDED = "node.kubernetes.io/exclude-from-external-load-balancers"
MARK = "regrow.dev/"
"""The prefix of the annotations with which Regrow records its changes to a Node."""

DRAINING = f"{MARK}draining-since"
NOTICE = f"{MARK}notice"
EVICTED_BY = "EvictionByEvictionAPI"
"""The reason in a pod's DisruptionTarget condition after an eviction (Kubernetes, pod disruption
conditions).
"""

NODE_USER = "system:node:"
_WATCH_S = 3600
_SILENT_S = 10
"""Start a watch again after this time without an event.

A control plane that has died does not close its connections.
"""
_ANSWERS_WITHIN = (3, _SILENT_S)
_AGAIN_AFTER_S = 0.5
_AS_IT_IS_SENT = "object"
"""The type of the objects that a watch returns: plain dictionaries.

The client's own models would take 5 ms for each event. Many changes at once would be seen late.
"""


@dataclass(frozen=True)
class SeenNode:
    """The last known state of a Node. `marks` are Regrow's annotations."""

    name: str
    uid: str
    ready: bool
    out_of_service: bool
    unschedulable: bool
    excluded: bool = False
    marks: Mapping[str, str] = field(default_factory=dict, hash=False)

    @property
    def draining(self) -> bool:
        return DRAINING in self.marks

    @property
    def untouched(self) -> bool:
        """Whether the Node gets pods and requests as normal, and has no annotations of Regrow."""
        return not (self.unschedulable or self.out_of_service or self.excluded or self.marks)


@dataclass(frozen=True)
class SeenPod:
    """The last known state of a pod. `evicted` says that an eviction ended it, not a deletion."""

    name: str
    uid: str
    node: str | None
    ready: bool
    app: str = "web"
    evicted: bool = False
    ending: bool = False
    finished: bool = False
    """Whether all of its containers have ended for good. Its object may stay longer."""


@dataclass(frozen=True)
class SeenRequest:
    """The last known state of a certificate request.

    `node` is the Node in its subject, or None. `approved_because` is the reason in its approval.
    """

    name: str
    uid: str
    user: str
    signer: str
    node: str | None
    approved_because: str | None = None
    denied: bool = False

    @property
    def pending(self) -> bool:
        return self.approved_because is None and not self.denied

    @property
    def serving(self) -> bool:
        return self.signer == "kubernetes.io/kubelet-serving"


@dataclass(frozen=True)
class SeenAttachment:
    """The last known state of a VolumeAttachment.

    `attached` says that the driver has attached the volume.
    """

    name: str
    volume: str
    node: str
    attached: bool


Seen = SeenNode | SeenPod | SeenRequest | SeenAttachment


@dataclass(frozen=True)
class Change:
    """A change of an object.

    `before` is None for a new object, and `after` is None for a deleted one. `of` is always one of
    the two states. `revision` is the resource version, which gives one order for all kinds of
    objects. It is None if the witness found the change in a list.
    """

    at: datetime
    of: Seen
    before: Seen | None
    after: Seen | None
    revision: int | None = None


@dataclass
class Witness:
    """Watches the cluster from `start()` to `stop()`, and passes each change to `tell`.

    The thread that calls `start()` must be in the network of the world.
    """

    kubeconfig: Path
    namespace: str = "default"
    tell: Callable[[Change], None] = lambda _: None
    _nodes: dict[str, SeenNode] = field(default_factory=dict)
    _pods: dict[str, SeenPod] = field(default_factory=dict)
    _requests: dict[str, SeenRequest] = field(default_factory=dict)
    _requests_ever: dict[str, SeenRequest] = field(default_factory=dict)
    _attachments: dict[str, SeenAttachment] = field(default_factory=dict)
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _stop: threading.Event = field(default_factory=threading.Event)

    def start(self) -> None:
        """Start a thread for each kind of object. It lists all objects and then watches changes."""
        self._api = config.new_client_from_config(str(self.kubeconfig))
        self._core = client.CoreV1Api(self._api)
        self._certificates = client.CertificatesV1Api(self._api)
        self._storage = client.StorageV1Api(self._api)
        for watch_objects in (
            self._watch_nodes,
            self._watch_pods,
            self._watch_requests,
            self._watch_attachments,
        ):
            threading.Thread(target=self._repeat, args=(watch_objects,), daemon=True).start()

    def stop(self) -> None:
        """Report nothing more. The watches themselves end at their next event."""
        self._stop.set()

    @property
    def nodes(self) -> Mapping[str, SeenNode]:
        """The Nodes by name."""
        with self._lock:
            return dict(self._nodes)

    @property
    def pods(self) -> Mapping[str, SeenPod]:
        """The pods by uid."""
        with self._lock:
            return dict(self._pods)

    @property
    def requests(self) -> Mapping[str, SeenRequest]:
        """The existing certificate requests by uid."""
        with self._lock:
            return dict(self._requests)

    @property
    def requests_ever(self) -> Mapping[str, SeenRequest]:
        """All certificate requests since the start. Deleted requests have their last state."""
        with self._lock:
            return dict(self._requests_ever)

    @property
    def attachments(self) -> Mapping[str, SeenAttachment]:
        """The volume attachments by name."""
        with self._lock:
            return dict(self._attachments)

    def _repeat(self, watch_objects: Callable[[], None]) -> None:
        while not self._stop.is_set():
            try:
                watch_objects()
            except (HTTPError, client.ApiException, OSError):
                # The API server does not answer, or the resource version is too old. Begin again
                # with a list, which shows the changes that were missed.
                self._stop.wait(_AGAIN_AFTER_S)

    def _watch_nodes(self) -> None:
        self._watch(self._core.list_node, (), self._nodes, _node, lambda node: node.name)

    def _watch_pods(self) -> None:
        list_pods = self._core.list_namespaced_pod
        self._watch(list_pods, (self.namespace,), self._pods, _pod, lambda pod: pod.uid)

    def _watch_requests(self) -> None:
        list_requests = self._certificates.list_certificate_signing_request
        self._watch(list_requests, (), self._requests, _request, lambda request: request.uid)

    def _watch_attachments(self) -> None:
        list_attachments = self._storage.list_volume_attachment
        self._watch(
            list_attachments,
            (),
            self._attachments,
            _attachment,
            lambda attachment: attachment.name,
        )

    def _watch(
        self,
        list_objects: Callable[..., Any],
        arguments: tuple[str, ...],
        known: dict[str, Any],
        read: Callable[[Any], Any],
        key: Callable[[Any], str],
    ) -> None:
        """List all objects, and then watch their changes. `known` has the states by their keys."""
        listed = list_objects(*arguments, _request_timeout=_ANSWERS_WITHIN)
        states = [read(raw) for raw in self._api.sanitize_for_serialization(listed.items)]
        self._replace(known, {key(state): state for state in states})
        version = listed.metadata.resource_version
        while not self._stop.is_set():
            events = watch.Watch(_AS_IT_IS_SENT).stream(
                list_objects,
                *arguments,
                resource_version=version,
                timeout_seconds=_WATCH_S,
                _request_timeout=_ANSWERS_WITHIN,
            )
            try:
                for event in events:
                    if self._stop.is_set():
                        return
                    raw = event["object"]
                    state = read(raw)
                    version = raw["metadata"]["resourceVersion"]
                    after = None if event["type"] == "DELETED" else state
                    self._put(known, key(state), after, int(version))
            except ReadTimeoutError:
                # Continue from the last resource version, so that no change is missed.
                continue
            except HTTPError:
                # Wait, and then also continue from the last resource version.
                self._stop.wait(_AGAIN_AFTER_S)

    def _replace(self, known: dict[str, Any], listed: dict[str, Any]) -> None:
        for key in set(known) | set(listed):
            self._put(known, key, listed.get(key))

    def _put(
        self, known: dict[str, Any], key: str, after: Any, revision: int | None = None
    ) -> None:
        with self._lock:
            before = known.pop(key, None)
            if after is not None:
                known[key] = after
                if isinstance(after, SeenRequest):
                    self._requests_ever[key] = after
        if before != after:
            self.tell(Change(datetime.now(UTC), after or before, before, after, revision))


def _node(raw: dict[str, Any]) -> SeenNode:
    metadata = raw["metadata"]
    spec = raw.get("spec", {})
    annotations = metadata.get("annotations", {}).items()
    return SeenNode(
        name=metadata["name"],
        uid=metadata["uid"],
        ready=_is_ready(raw),
        out_of_service=OUT_OF_SERVICE in [taint["key"] for taint in spec.get("taints", ())],
        unschedulable=spec.get("unschedulable", False),
        excluded=EXCLUDED in metadata.get("labels", {}),
        marks={name: text for name, text in annotations if name.startswith(MARK)},
    )


def _pod(raw: dict[str, Any]) -> SeenPod:
    metadata = raw["metadata"]
    ending = "deletionTimestamp" in metadata
    disruption = _conditions(raw).get("DisruptionTarget", {})
    return SeenPod(
        name=metadata["name"],
        uid=metadata["uid"],
        node=raw["spec"].get("nodeName"),
        ready=_is_ready(raw) and not ending,
        app=metadata.get("labels", {}).get("app", ""),
        evicted=disruption.get("reason") == EVICTED_BY,
        ending=ending,
        finished=raw.get("status", {}).get("phase") in ("Succeeded", "Failed"),
    )


def _request(raw: dict[str, Any]) -> SeenRequest:
    spec = raw["spec"]
    conditions = _conditions(raw)
    approved = conditions.get("Approved")
    return SeenRequest(
        name=raw["metadata"]["name"],
        uid=raw["metadata"]["uid"],
        user=spec.get("username", ""),
        signer=spec["signerName"],
        node=node_in_subject(spec["request"]),
        approved_because=approved.get("reason", "") if approved else None,
        denied="Denied" in conditions,
    )


def _attachment(raw: dict[str, Any]) -> SeenAttachment:
    spec = raw["spec"]
    return SeenAttachment(
        name=raw["metadata"]["name"],
        volume=spec["source"].get("persistentVolumeName", ""),
        node=spec["nodeName"],
        attached=raw.get("status", {}).get("attached", False),
    )


def _conditions(raw: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Return the conditions of an object by their types, which are unique."""
    conditions = raw.get("status", {}).get("conditions", [])
    return {condition["type"]: condition for condition in conditions}


def _is_ready(raw: dict[str, Any]) -> bool:
    return _conditions(raw).get("Ready", {}).get("status") == "True"


def node_in_subject(request: str) -> str | None:
    """Return the Node in the subject of a certificate request, or None.

    The request is PEM in base64, as in the API object.
    """
    try:
        subject = x509.load_pem_x509_csr(base64.b64decode(request)).subject
    except (ValueError, binascii.Error, x509.InvalidVersion):
        return None
    attributes = subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    names = [str(attribute.value) for attribute in attributes]
    if len(names) != 1 or not names[0].startswith(NODE_USER):
        return None
    return names[0].removeprefix(NODE_USER)
