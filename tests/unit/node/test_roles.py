"""Tests of a machine's boot arguments, and of the state that it keeps for the next boot."""

from __future__ import annotations

from pathlib import Path

from infra.node.joining.roles import AS_UNIT, BOOT, go_on_at_next_start, parse

GIVEN = [
    "--cluster",
    "mine",
    "--role",
    "worker",
    "--endpoint",
    "Mine-ApiLo-1A2B.elb.us-east-1.amazonaws.com:6443",
]


def test_kubeadm_accepts_the_name_of_the_load_balancer() -> None:
    assert parse(GIVEN).endpoint == "mine-apilo-1a2b.elb.us-east-1.amazonaws.com:6443"


def test_an_interrupted_first_boot_is_repeated_at_the_next_start(tmp_path: Path) -> None:
    script = tmp_path / "per-boot" / "regrow-boot"
    go_on_at_next_start([*GIVEN, "--labels", "a=b c"], script)
    assert (
        script.read_text()
        == f"#!/bin/sh\nexec {' '.join(AS_UNIT)} python3 {BOOT} {' '.join(GIVEN)} --labels 'a=b "
        "c'\n"
    )
    assert script.stat().st_mode & 0o777 == 0o700
