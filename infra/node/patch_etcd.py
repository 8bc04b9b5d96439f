"""Takes this control plane's etcd to a patch release from which it may go on to 3.7.

All members need 3.6.11 or later first (https://etcd.io/docs/v3.7/upgrades/upgrade_3_7/), but the
kubeadm of 1.36 installs 3.6.8. Only the manifest changes, because a tag in kubeadm's configuration
would also apply to replacements, whose machine image lacks it.

`regrow upgrade` sends this program along. It can be repeated at any point.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from .base.failures import NodeError
from .base.machine import ETCD_MANIFEST, STATE_FOLDER, replace_file, run
from .base.retrying import retry_until
from .base.upgrade_lock import upgrade_lock
from .etcd_data.etcd_members import Etcd
from .image.packages import INSTALL_S, pulled_images
from .image.requirements import COMMAND_S
from .upgrade_control_plane import OWN_API, end_api_server, prepare_etcd_restart, require_ready_api

PATCHED = "3.6.16"
PREVIOUS = STATE_FOLDER / "previous-etcd-image"
"""Has the manifest's old line with `image:`, from the change until its result is known."""


def etcd_version(image: str) -> tuple[int, ...]:
    """Return (3, 6, 8) for a text with registry.k8s.io/etcd:3.6.8-0, and () without such a tag."""
    found = re.search(r"etcd:v?([0-9]+)\.([0-9]+)\.([0-9]+)", image)
    return tuple(map(int, found.groups())) if found else ()


def needs_patch(version: tuple[int, ...]) -> bool:
    return (3, 6) <= version < (3, 6, 11)


@dataclass(frozen=True)
class Patch:
    end_api_server: Callable[[], None]
    etcd: Etcd = field(default_factory=Etcd)
    manifest: Path = ETCD_MANIFEST
    previous: Path = PREVIOUS
    within_s: float = 300.0

    def carry_out(self) -> None:
        with upgrade_lock(self.previous.parent):
            image = _image_in(self.manifest)
            patched = re.sub(r"etcd:[^/]*$", f"etcd:{PATCHED}-0", image)
            if needs_patch(etcd_version(image)):
                if patched not in pulled_images():
                    run(["crictl", "pull", patched], timeout_s=INSTALL_S)
                prepare_etcd_restart(self.etcd, self.end_api_server, self.within_s)
                replace_file(self.previous, f"image: {image}\n")
                self._restart_with(patched)
            if self.previous.exists() and _image_in(self.manifest) == patched:
                self._wait_or_undo(patched)
            self.previous.unlink(missing_ok=True)

    def _restart_with(self, image: str) -> None:
        print(f"restarting etcd with {image}", flush=True)
        text = self.manifest.read_text().replace(_image_in(self.manifest), image)
        replace_file(self.manifest, text, 0o600)

    def _wait_or_undo(self, image: str) -> None:
        """A member that runs is never taken back, because the quorum may need it by now."""
        try:
            name = retry_until(self._patched_member, self.within_s)
        except NodeError as problem:
            self._restart_with(_image_in(self.previous))
            self.previous.unlink()
            raise NodeError(f"{image} did not start, so the old one is back: {problem}") from None
        retry_until(lambda: _require_mirror_pod(name, image), self.within_s)
        # If etcd was away for long, the kubelet restarts the API server, which answers as it ends.
        retry_until(require_ready_api, self.within_s)
        retry_until(lambda: _require_ready_node(name), self.within_s)

    def _patched_member(self) -> str:
        """Return the name of this machine's member, or raise NodeError if it lacks the patch."""
        membership = self.etcd.members()
        own = membership.member(membership.own)
        if own is None or own.status.version != PATCHED:
            raise NodeError(f"this member does not report {PATCHED}")
        return own.name


def _require_mirror_pod(node: str, image: str) -> None:
    """kubeadm would take a late change of this pod for the success of its own upgrade."""
    get = ["get", "pod", f"etcd-{node}", "--output=jsonpath={.spec.containers[0].image}"]
    options = ["--namespace=kube-system", "--request-timeout=10s"]
    if run([*OWN_API, *get, *options], timeout_s=COMMAND_S).strip() != image:
        raise NodeError("the API server still shows the old pod of etcd")


def _require_ready_node(node: str) -> None:
    """The kubelet may have missed its Lease, and kubeadm needs each control plane Ready."""
    wait = ["wait", "--for=condition=Ready", f"node/{node}", "--timeout=10s"]
    run([*OWN_API, *wait], timeout_s=COMMAND_S)


def _image_in(file: Path) -> str:
    found = re.search(r"""^[ -]*image: *["']?([^\s"']+)""", file.read_text(), re.MULTILINE)
    if found is None:
        raise NodeError(f"{file} names no image")
    return found[1]


def main() -> int:
    try:
        Patch(end_api_server).carry_out()
    except (NodeError, OSError) as problem:
        print(f"failed: {problem}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
