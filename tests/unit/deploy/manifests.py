"""Small manifests of a pod network."""

from __future__ import annotations

OF_FLANNEL = "{operator: Exists, effect: NoSchedule}"


def workload(pod: str, kind: str = "DaemonSet") -> str:
    top = f"apiVersion: apps/v1, kind: {kind}, metadata: {{name: a}}"
    return f"{{{top}, spec: {{template: {{spec: {{{pod}}}}}}}}}"
