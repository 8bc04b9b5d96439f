"""`regrow demo`: install Regrow on a light cluster, play two scenes, and show its risks."""

from __future__ import annotations

import json
import re
import sys
import textwrap
import time
from collections.abc import Callable
from contextlib import ExitStack
from datetime import UTC, datetime
from html import escape
from pathlib import Path
from typing import Any

from lab.building import servers
from lab.drills.records import RECORDS
from lab.light.cluster import WORKERS, LightCluster, fetch_programs, light_cluster
from lab.light.scenes import HEALED_WITHIN_S, Stage, ready_pods
from lab.paths import CHECKOUT, WorldError, WorldPaths
from lab.progress import Progress
from regrow.checks.alerts import Subscriber
from regrow.checks.findings import AT_LEAST_READY, REPLICAS
from regrow.checks.page import drill_page
from regrow.checks.witness import Witness
from regrow.texts.page import document, sections

REAL = (
    f"etcd, and the API server, controller manager and scheduler of Kubernetes {servers.MINOR}. "
    "Regrow's commands, and its deployed Lambda functions with their own permissions."
)
PLAYED = (
    "AWS {speed}, Lambda's runtime, and the machines with their kubelets. "
    "No container runs, and new machines join without kubeadm."
)
_SPEEDS = {"instant": "without its delays", "aws": "with its usual delays"}
_TITLES = {"worker": "A worker dies", "scale-in": "A worker leaves, and is drained first"}
_MACHINES = 3
_PODS_OF_SHOP = 4
_READY_WITHIN_S = 300.0
_BEFORE_A_COMMAND = re.compile(r"(?:^ *|`|: +|&& )(?=(?:regrow|aws|kubectl) [a-z-])", re.MULTILINE)


def demo(place: WorldPaths, *, delays: str, keep: bool, observe: bool, regrow: str) -> bool:
    """Return whether the cluster has healed. `regrow` is how the user starts that command."""
    progress = Progress()
    played = PLAYED.format(speed=_SPEEDS[delays])
    print("Regrow heals a small cluster on this computer, without root and without AWS.\n")
    for label, text in (("  Real:       ", REAL), ("  Simulated:  ", played)):
        print(textwrap.fill(text, 96, initial_indent=label, subsequent_indent=" " * len(label)))
    _heading("1. A cluster starts")
    programs = fetch_programs(progress)
    with ExitStack() as stack:
        with progress.watching(lambda: "   starting Kubernetes and AWS"):
            cluster = stack.enter_context(light_cluster(place, programs, delays))
        witness = Witness(cluster.world.kubeconfig)
        try:
            records = _play(cluster, witness, progress, delays=delays, observe=observe)
        finally:
            witness.stop()
        healed = all(record["healed"] for record in records)
        page = _write(records, played, delays=delays, healed=healed)
        if healed:
            checks = sum(len(record["findings"]) for record in records)
            print(f"\nHealed: all {checks} checks have passed.\nEach step with its reason: {page}")
        else:
            print(what_failed(records[-1], HEALED_WITHIN_S[delays], observe=observe))
            print(f"Details: {page}\nLogs: {place.log}")
        if keep:
            cluster.world.keep()
            print(_how_to_go_on(regrow, records[0]["machine"]))
        elif healed:
            print(f"To look around in such a cluster yourself: {regrow} demo --keep")
    return healed


def _play(
    cluster: LightCluster, witness: Witness, progress: Progress, *, delays: str, observe: bool
) -> list[dict[str, Any]]:
    cluster.add_workers(_MACHINES)
    witness.start()
    with progress.watching(lambda: "   waiting for the workers"):
        _await(lambda: sum(node.ready for node in witness.nodes.values()) == _MACHINES)
        cluster.kubectl(
            "apply", "-f", str(CHECKOUT / "lab" / "drills" / "helpers" / "workload.yaml")
        )
    _say(f"An Auto Scaling group has {_MACHINES} workers, which run {REPLICAS} pods.")
    _say(f"A PodDisruptionBudget keeps {AT_LEAST_READY} of them Ready during a drain.")

    _heading("2. Regrow is installed, as in a real account")
    commands = {"install --yes": "deploys the functions, which only observe at first"}
    if not observe:
        commands[f"heal {WORKERS} --yes"] = "lets them act on this group"
    for command, effect in commands.items():
        _say(f"$ regrow {command + ' --local':<28} # {effect}")
        with progress.watching(lambda: "   deploying"):
            try:
                cluster.regrow(*command.split())
            except WorldError as error:
                raise WorldError(_in_local_shell(str(error))) from error
    _await(lambda: ready_pods(witness).total() == REPLICAS)
    _draw(cluster, witness)

    alerts = Subscriber(cluster.session, cluster.topic_arn(), region=cluster.session.region_name)
    stage = Stage(cluster, witness, alerts, delays, _say)
    _heading(f"3. {_TITLES['worker']}")
    records = [stage.terminate_a_worker()]
    _draw(cluster, witness)
    if records[0]["healed"]:
        _heading(f"4. {_TITLES['scale-in']}")
        records.append(stage.drain_a_worker())
        _draw(cluster, witness)
    alerts.end()
    if all(record["healed"] for record in records):
        _heading("5. What would the next loss do?")
        _show_risks(cluster, progress)
    return records


def _show_risks(cluster: LightCluster, progress: Progress) -> None:
    """Deploy a shop, and print the table of `regrow risks`.

    The shop is then deleted, because its local volume would hold up drills in a kept cluster.
    """
    _say(f"A shop with {_PODS_OF_SHOP} pods is deployed for a moment.")
    with progress.watching(lambda: "   waiting for its pods"):
        cluster.kubectl("apply", "-f", str(Path(__file__).with_name("shop.yaml")))
        listing = ("get", "pods", "--namespace", "shop")
        _await(lambda: cluster.kubectl(*listing).count("1/1") == _PODS_OF_SHOP)
    _say("$ regrow risks --lose nodes --local\n")
    answer = cluster.regrow("risks", "--lose", "nodes")
    header, *rows = answer[answer.index("IF LOST") :].partition("\n\n")[0].splitlines()
    # The last column goes below the others, so that the table fits the width of the story.
    why = header.index("WHY")
    _say(header[:why].rstrip())
    for row in rows:
        _say(f"{row[:why].rstrip()}\n       {row[why:]}")
    cluster.kubectl("delete", "namespace", "shop", "--wait=false")


def _await(is_there: Callable[[], bool]) -> None:
    deadline = time.monotonic() + _READY_WITHIN_S
    while not is_there():
        if time.monotonic() > deadline:
            raise WorldError(
                f"The workers and their pods are not Ready after {_READY_WITHIN_S:g} s."
            )
        time.sleep(0.1)


def _draw(cluster: LightCluster, witness: Witness) -> None:
    """Print each Node with a dot for each Ready pod."""
    zones = {one["InstanceId"]: one["AvailabilityZone"] for one in cluster.group()["Instances"]}
    pods = ready_pods(witness)
    dot = "●" if sys.stdout.encoding.lower() == "utf-8" else "o"
    print()
    for name, node in sorted(witness.nodes.items(), key=lambda item: zones.get(item[0], "")):
        state = "Ready" if node.ready else "NotReady"
        zone = zones.get(name, "terminated")
        _say(f"  {name}  {zone}  {state:<8}  {pods[name]:>2} pods  {dot * pods[name]}".rstrip())


def what_failed(record: dict[str, Any], within_s: float, *, observe: bool) -> str:
    """Return the verdict about a scene that has failed, with each check that it missed."""
    failed = [finding for finding in record["findings"] if not finding["kept"]]
    lines = [
        f"\nNOT healed: {len(failed)} of {len(record['findings'])} checks failed for "
        f"{record['machine']}. The demo waits {within_s:.0f} s at most.",
        *(f"   NO  {finding['promise']} ({finding['seen']})" for finding in failed),
    ]
    if observe:
        lines.append(
            "That is expected, because Regrow only observes. Kubernetes alone waits six minutes."
        )
    return "\n".join(lines)


def _write(records: list[dict[str, Any]], played: str, *, delays: str, healed: bool) -> Path:
    """Write the record and the page of the demo. Return the page."""
    RECORDS.mkdir(parents=True, exist_ok=True)
    at = datetime.now(UTC).isoformat(timespec="seconds")
    whole = {"drill": "demo", "at": at, "delays": delays, "healed": healed, "scenes": records}
    (RECORDS / "demo.json").write_text(json.dumps(whole, indent=2) + "\n")
    parts = [f"<p><b>Real:</b> {escape(REAL)}</p>", f"<p><b>Simulated:</b> {escape(played)}</p>"]
    for record in records:
        title = escape(f"{_TITLES[record['drill']]}: {record['machine']}")
        parts += [f"<h1>{title}</h1>", *sections(drill_page(with_local_commands(record)))]
    page = RECORDS / "demo.html"
    page.write_text(document("Regrow's demo", parts), encoding="utf-8")
    return page


def with_local_commands(record: dict[str, Any]) -> dict[str, Any]:
    """Return the record with commands for the demo's cluster in its alerts and its timeline."""

    def completed(entry: dict[str, Any]) -> dict[str, Any]:
        return {
            key: _in_local_shell(value) if isinstance(value, str) else value
            for key, value in entry.items()
        }

    return record | {key: list(map(completed, record[key])) for key in ("alerts", "timeline")}


def _in_local_shell(text: str) -> str:
    """Return the text with commands that cannot reach the user's real account."""
    return _BEFORE_A_COMMAND.sub(r"\g<0>regrow local shell -- ", text)


def _how_to_go_on(regrow: str, machine: str) -> str:
    return (
        "\nThe cluster keeps running. Try:\n"
        f"  {regrow} status --local\n"
        f"  {regrow} history {machine} --local\n"
        f"  {regrow} local shell -- kubectl get pods -o wide\n"
        f"To stop it: {regrow} local down"
    )


def _heading(text: str) -> None:
    print(f"\n{text}", flush=True)


def _say(text: str) -> None:
    print(f"   {text}", flush=True)
