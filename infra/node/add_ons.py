"""Applies manifests on a control plane: `python3 -m node.add_ons`, which `regrow create` sends.

It makes one attempt and prints one JSON object. The sender decides whether to try again.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from .base.failures import NodeError, ProgramError
from .base.machine import ADMIN_KUBECONFIG, SECRETS_FOLDER, run
from .base.this_machine import on_this_machine

FOLDER = "manifests"
"""A manifest waits in this folder of the snapshots' bucket, with its checksum as its name."""
RECORD = {"name": "regrow-manifests", "namespace": "kube-system"}
"""This ConfigMap has each manifest's checksum, so that a restore takes both back together."""
APPLY_S = 240.0
LONGEST_ERRORS = 3500
"""Run Command keeps 24,000 characters, and JSON may need six for one."""


class Kubectl:
    def __init__(self, folder: Path, kubeconfig: Path = ADMIN_KUBECONFIG) -> None:
        self._command = ["kubectl", "--kubeconfig", str(kubeconfig), "--cache-dir", str(folder)]

    def applied(self) -> dict[str, str]:
        """Return the checksum of the manifest at each position."""
        get = ["get", "configmap", RECORD["name"], "--namespace", RECORD["namespace"]]
        found = run([*self._command, *get, "--ignore-not-found", "-o", "json"], timeout_s=20)
        checksums: dict[str, str] = json.loads(found or "{}").get("data", {})
        return checksums

    def apply(self, position: str, file: Path, sha256: str) -> dict[str, Any]:
        """Return the number of `objects`, or what kubectl has `refused`.

        kubectl goes on after an object that fails. So an object that needs a later one, such as its
        CustomResourceDefinition, succeeds in the next attempt.
        """
        if hashlib.sha256(file.read_bytes()).hexdigest() != sha256:
            raise NodeError(f"the manifest that arrived does not have the checksum {sha256}")
        try:
            names = self._apply(str(file))
        except ProgramError as problem:
            lines = problem.output.replace(str(file), "the manifest").splitlines()
            errors = "\n".join(line for line in lines if not line.startswith("Warning:"))
            return {"refused": errors[:LONGEST_ERRORS]}
        record = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": RECORD}
        self._apply("-", json.dumps({**record, "data": {**self.applied(), position: sha256}}))
        return {"objects": len(names.splitlines())}

    def _apply(self, file: str, given: str | None = None) -> str:
        # Without --server-side, kubectl copies each object into an annotation of at most 256 KiB.
        apply = ["apply", "--server-side", "--force-conflicts", "--field-manager", "regrow"]
        command = [*self._command, *apply, "-o", "name", "-f", file]
        return run(command, given=given, timeout_s=APPLY_S)


def parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python3 -m node.add_ons",
        description="Apply one manifest. Without --sha256, print the checksums of those applied.",
    )
    parser.add_argument("--position", default="0", help="0 is the pod network; add-ons follow")
    parser.add_argument("--bucket", default="", help=f"has the manifest at {FOLDER}/SHA256")
    parser.add_argument("--sha256", default="")
    return parser.parse_args(arguments)


def answer(options: argparse.Namespace) -> dict[str, Any]:
    SECRETS_FOLDER.mkdir(mode=0o700, parents=True, exist_ok=True)
    # A manifest may have Secrets, so it stays in memory.
    with tempfile.TemporaryDirectory(dir=SECRETS_FOLDER) as folder:
        kubectl = Kubectl(Path(folder))
        if not options.sha256:
            return {"applied": kubectl.applied()}
        _, api = on_this_machine()
        file = Path(folder, "manifest")
        api.fetch(options.bucket, f"{FOLDER}/{options.sha256}", file, lambda _: None)
        return kubectl.apply(options.position, file, options.sha256)


def main(arguments: Sequence[str] | None = None) -> int:
    options = parse(arguments)
    try:
        print(json.dumps(answer(options)))
    except (NodeError, OSError) as problem:
        print(problem, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
