"""Joins the cluster with the bundle that Regrow leaves for exactly this machine.

A control plane also waits for the key to the cluster's authorities. It may try again only while
etcd does not run on it. An etcd member that has started belongs to the cluster and may already
vote. If its machine stopped it, the cluster could lose its quorum. If it started again without its
data, etcd would refuse it. So the machine leaves the member as it is, and Regrow removes the member
and replaces the machine.

A member that was announced but never started blocks nothing. kubeadm finds it by the machine's
address and continues with it.
"""

from __future__ import annotations

import random
import re
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TypeVar

from ..base.aws import Api
from ..base.failures import AwsError, NodeError
from ..base.machine import (
    ETCD_MANIFEST,
    KUBELET_CLIENT,
    SECRETS_FOLDER,
    STATE_FOLDER,
    Machine,
    log,
    replace_file,
    run_loudly,
    write_secret,
)
from ..configuration import (
    Bundle,
    control_plane_join_configuration,
    discovery_kubeconfig,
    join_configuration,
)

FIRST_PAUSE_S = 0.5
SLOWER_FROM_S = 2.5
LONGEST_PAUSE_S = 30.0
"""From SLOWER_FROM_S on, a pause is a twentieth of the time that the machine has waited.

All machines of an account in a region share 40 reads of parameters a second (Systems Manager,
"Parameter Store throughput").
"""
QUICK_PAUSES = 20
"""The first pauses stay short, because a bundle usually comes within seconds of the launch."""
GIVE_UP_AFTER_S = 172_800.0
"""A launch hook holds a machine for at most this time, even in an outage.

After that, Regrow no longer lets this machine in.
"""
JOIN_S = 900.0
RESET_S = 300.0
CERTIFICATE_KEY = re.compile(r"[0-9a-f]{64}")
Value = TypeVar("Value")


@dataclass(frozen=True)
class Kubeadm:
    """Runs kubeadm, and knows the files that show its result.

    A kubelet has its kubeconfig before it has a certificate, and the machine may stop in between.
    So only the certificate proves that the machine has joined.
    """

    secrets: Path = SECRETS_FOLDER
    certificate: Path = KUBELET_CLIENT

    def has_joined(self) -> bool:
        return self.certificate.exists()

    def join(self, machine: Machine, bundle: Bundle) -> None:
        """Run `kubeadm join` once, as a worker. Raise NodeError if it fails."""
        self._join(bundle, lambda discovery: join_configuration(machine, bundle, discovery))

    def reset(self, machine: Machine) -> None:
        """Undo a failed join with `kubeadm reset`."""
        run_loudly(
            ["kubeadm", "reset", "--force", "--cri-socket", machine.image.cri_socket],
            timeout_s=RESET_S,
        )

    def _join(self, bundle: Bundle, configure: Callable[[str], str]) -> None:
        """Run `kubeadm join`. `configure` makes its configuration from the discovery file's path.

        Both files contain the token. So they are deleted afterwards, even if the join fails.
        """
        discovery = write_secret("discovery.json", discovery_kubeconfig(bundle), self.secrets)
        try:
            text = configure(str(discovery))
            configuration = write_secret("join.json", text, self.secrets)
            try:
                command = ["kubeadm", "join", "--config", str(configuration)]
                run_loudly(command, timeout_s=JOIN_S)
            finally:
                configuration.unlink()
        finally:
            discovery.unlink()


@dataclass(frozen=True)
class ControlPlaneKubeadm(Kubeadm):
    """Runs kubeadm for a control plane.

    Its kubelet has its files long before the join ends. So the file `joined` proves that the
    machine has joined.
    """

    joined: Path = STATE_FOLDER / "joined"
    etcd: Path = ETCD_MANIFEST

    def has_joined(self) -> bool:
        return self.joined.exists()

    def runs_etcd(self) -> bool:
        """Whether kubeadm has made the kubelet run etcd.

        Before that, the member of this machine cannot have started.
        """
        return self.etcd.exists()

    def join_with(self, machine: Machine, bundle: Bundle, key: str) -> None:
        """Run `kubeadm join` once, as a control plane, and record a success in the file `joined`.

        `key` decrypts the cluster's authorities. Raises NodeError if the join fails.
        """
        self._join(
            bundle,
            lambda discovery: control_plane_join_configuration(machine, bundle, discovery, key),
        )
        self.joined.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(self.joined, "")

    def reset(self, machine: Machine) -> None:
        """Undo a failed join. The machine does not change etcd's members."""
        command = ["kubeadm", "reset", "--force", "--skip-phases", "remove-etcd-member"]
        run_loudly([*command, "--cri-socket", machine.image.cri_socket], timeout_s=RESET_S)


def worker(
    machine: Machine,
    api: Api,
    kubeadm: Kubeadm | None = None,
    *,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> None:
    """Join the cluster as a worker, with as many attempts as it takes.

    Each attempt fetches the bundle again, because its token may have been replaced. After a failed
    attempt, the machine is reset, unless its kubelet already has a certificate. Raises NodeError if
    there is no valid bundle once `GIVE_UP_AFTER_S` has passed.
    """
    kubeadm = kubeadm or Kubeadm()
    if kubeadm.has_joined():
        log("this machine has joined")
        return
    deadline = clock() + GIVE_UP_AFTER_S
    for attempt, pause_s in enumerate(pauses(), start=1):
        bundle = wait_for_bundle(machine, api, deadline=deadline, clock=clock, sleep=sleep)
        log(f"kubeadm join, try {attempt}, to {bundle.server}")
        try:
            kubeadm.join(machine, bundle)
        except NodeError as problem:
            if not kubeadm.has_joined():
                log(
                    f"not joined: {problem}; resetting the machine, and trying again in "
                    f"{pause_s:.1f} s with the newest bundle"
                )
                remove_bundle(machine, kubeadm)
                sleep(pause_s)
                continue
            log(f"the kubelet has its certificate, so the boot continues although {problem}")
        log(f"joined as {machine.node_name}")
        delete_join_files(machine.bundle_parameter, api)
        return


def control_plane(
    machine: Machine,
    api: Api,
    kubeadm: ControlPlaneKubeadm | None = None,
    *,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> None:
    """Join as a further control plane, with as many attempts as it takes.

    Each attempt fetches the key and the bundle again. After a success, both parameters are deleted.
    If etcd has started here and the join still fails, raise NodeError.
    """
    kubeadm = kubeadm or ControlPlaneKubeadm()
    if kubeadm.has_joined():
        log("this machine has joined")
        return
    deadline = clock() + GIVE_UP_AFTER_S
    for attempt, pause_s in enumerate(pauses(), start=1):
        if kubeadm.runs_etcd():
            raise NodeError(
                "etcd runs here, but the join did not finish; Regrow will remove its member"
            )
        key = wait_for_certificate_key(machine, api, deadline=deadline, clock=clock, sleep=sleep)
        bundle = wait_for_bundle(machine, api, deadline=deadline, clock=clock, sleep=sleep)
        log(f"kubeadm join as a control plane, try {attempt}, to {bundle.server}")
        try:
            kubeadm.join_with(machine, bundle, key)
        except NodeError as problem:
            log(f"not joined: {problem}")
            if not kubeadm.runs_etcd():
                log(
                    f"resetting the machine, and trying again in {pause_s:.1f} s with the newest "
                    "bundle"
                )
                remove_bundle(machine, kubeadm)
                sleep(pause_s)
        else:
            log(f"joined as {machine.node_name}")
            delete_join_files(machine.bundle_parameter, api)
            delete_join_files(machine.certificate_key_parameter(machine.node_name), api)
            return


def wait_for_bundle(
    machine: Machine,
    api: Api,
    *,
    deadline: float,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> Bundle:
    """Return this machine's bundle, as soon as it is there and valid."""
    name = machine.bundle_parameter
    read = partial(Bundle.for_machine, machine)
    return wait_for("a bundle", name, api, read, deadline=deadline, clock=clock, sleep=sleep)


def wait_for_certificate_key(
    machine: Machine,
    api: Api,
    *,
    deadline: float,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> str:
    """Return the key to the cluster's authorities, which a control plane left for this machine."""
    name = machine.certificate_key_parameter(machine.node_name)

    def read(text: str) -> str:
        if not CERTIFICATE_KEY.fullmatch(text):
            raise NodeError(f"{name} is not a valid key")
        return text

    return wait_for(
        "a certificate key", name, api, read, deadline=deadline, clock=clock, sleep=sleep
    )


def wait_for(
    what: str,
    name: str,
    api: Api,
    read: Callable[[str], Value],
    *,
    deadline: float,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> Value:
    """Return what `read` makes of a parameter, as soon as the parameter exists and is valid.

    `read` raises NodeError for an invalid value, and the wait then goes on. `what` names the value
    in the log. Raises NodeError once `clock` has reached the `deadline`.

    A parameter that does not exist has no tag. So a machine that may read only its own parameters
    gets the same answer as for a forbidden one.
    """
    log(f"waiting for {what} in {name}")
    logged: set[str] = set()
    for pause_s in pauses(quick=QUICK_PAUSES):
        try:
            value = api.parameter(name)
            if value is not None:
                return read(value)
            reason = "it is not there yet"
        except AwsError as refusal:
            reason = f"it is not there yet, or not for this machine: {refusal}"
        except NodeError as problem:
            reason = str(problem)
        if reason not in logged:
            log(f"waiting: {reason}")
            logged.add(reason)
        if clock() >= deadline:
            break
        sleep(pause_s)
    raise NodeError(
        f"Regrow did not let this machine in within {GIVE_UP_AFTER_S:.0f} s (last result: "
        f"{reason}); `regrow explain` says why"
    )


def remove_bundle(machine: Machine, kubeadm: Kubeadm) -> None:
    """Reset the machine after a failed join. A failure of the reset is only logged.

    The parameter with the bundle stays, because the next attempt reads it again.
    """
    try:
        kubeadm.reset(machine)
    except NodeError as problem:
        log(f"the reset is incomplete: {problem}")


def delete_join_files(name: str, api: Api) -> None:
    """Delete the parameter now, so that no program on this machine can read it again.

    A failure is only logged, because the machine has already joined.
    """
    try:
        api.delete_parameter(name)
    except NodeError as problem:
        log(f"{name} is left for Regrow to delete: {problem}")


def pauses(jitter: Callable[[], float] = random.random, *, quick: int = 0) -> Iterator[float]:
    """Yield pauses that grow after the first `quick` ones.

    Each pause is a random part of its step, at least half, so that machines do not call together.
    """
    step_s = FIRST_PAUSE_S
    while True:
        yield step_s * (0.5 + jitter() / 2)
        if quick > 0:
            quick -= 1
            continue
        factor = 1.6 if step_s < SLOWER_FROM_S else 1.05
        step_s = min(step_s * factor, LONGEST_PAUSE_S)
