"""A machine's text loses its secrets, keeps to a size, and names a cause only from the list."""

import json
import time

import pytest

from functions.clients.command_answers import read_cause
from functions.clients.table.records import from_json, to_json
from functions.domain.machine.facts import Unknown
from functions.domain.machine.known_lines import likely_cause, without_secrets
from functions.domain.machine.machine_evidence import (
    MOST_CHARACTERS,
    Lines,
    MachineEvidence,
    Occasion,
    evidence_from,
)
from tests.model.builders import NOW

KEY_LINE = "MIIEvQIBADANBgkqhkiG9w0BAQEFAASCBKcwggSjAgEAAoIBAQC7VJTUt9Us8cKj"
PREFIX = "[   31.415926] cloud-init[1234]: "


@pytest.mark.parametrize(
    ("text", "secret"),
    [
        ("kubeadm join --discovery-file x {}", "abcdef.0123456789abcdef"),
        ("kubeadm join --certificate-key {} --control-plane", "0f" * 32),
        ("Authorization: Bearer {}", "opaque-value"),
        ('"Authorization":["Basic {}"]', "dXNlcjpwYXNz"),
        ("Authorization: Digest username=ada, response={}", "6629fae49393a0"),
        ("Authorization: {}", "opaque"),
        ("sent Bearer {} twice", "opaque"),
        ("sent Bearer {}", "token-of-ada"),
        ("sent Basic {} twice", "dXNlcjpwYXNz"),
        ("with basic auth {}", "ada:hunter"),
        ("with bearer token {}", "hunter2"),
        ("with bearer token: {}", "hunter"),
        ("got {} from the pod", "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJ4In0.c2ln"),
        ("id {}", "AKIAIOSFODNN7EXAMPLE"),
        ("with {}.", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"),
        ("DB_PASSWORD={} next", "hunter2"),
        ('{{"password": "{}"}}', "two words"),
        ('msg="env {{\\"token\\":\\"{}\\"}}"', "hunter2"),
        ("EnvVar{{Name:DSN,Value:{},ValueFrom:nil,}}", "hunter2"),
        ('{{"name":"DSN","value":"{}"}}', "hunter2"),
        ('["--password","{}"]', "hunter2"),
        ("DB_PASS:  '{}'", "my hunter2"),
        ("Authorization: token {}", "hunter2"),
        ("Using certificate key:\n{}", "0f" * 32),
        ("\x1b[32m{}", "abcdef.0123456789abcdef"),
        ("postgres://ada:{}@db", "hun/te@r2"),
        ("pull https://ada:{}@example.org/x", "hunter2"),
        ("-----BEGIN EC PRIVATE KEY-----\n{}\n-----END EC PRIVATE KEY-----", "c2hvcnQ="),
        ("-----BEGIN PRIVATE KEY-----\n{}", "c2hvcnQ="),
        ("{}\n-----END PRIVATE KEY-----", KEY_LINE),
        (f"{PREFIX}[upload-certs] Using certificate key:\r\n{PREFIX}{{}}\r\n", "0f" * 32),
        (f"Using certificate key:\n[ 31.5] eth0: link up\n{PREFIX}{{}}\nnext", "0f" * 32),
        ("{}", "0f" * 32),
        ("its certificate-key {} is new", "hunter2"),
        (f"-----BEGIN PRIVATE KEY-----\r\n{PREFIX}{KEY_LINE}\r\n{PREFIX}{{}}\r\n", "c2hvcnQ="),
        (r"-----BEGIN PRIVATE KEY-----\n{}\n", "c2hvcnQ="),
        ("-----BEGIN PRIVATE KEY----- {}", "c2hvcnQ="),
        ("as {}:kim", "AROA1234EXAMPLE5"),
        ("got {}", "eyJhbGciOiJub"),
        ("password: {} is wrong", "nothing"),
        ("token: {}: invalid", "HunterTwo"),
        ("bootstrap-token-{}", "abcdef.0123456789abcdef"),
        ("join with {}", "abcdef.17a8b9c0d1e2f3a4"),
        ("\x1b[32m{}", "abcdef.17a8b9c0d1e2f3a4"),
    ],
)
def test_a_secret_is_removed(text, secret):
    assert not set(secret.split()) & set(without_secrets(text.format(secret)).split())
    assert secret not in without_secrets(text.format(secret))
    read: dict[str, Lines] = {
        "console": [text.format(secret)],
        "events": Unknown(text.format(secret)),
    }
    assert secret not in to_json(evidence_from(read, Occasion.DEATH, NOW))


def test_an_ordinary_line_stays():
    line = f'E0101 kubelet.go:12] "Failed" pod="shop/web-1" containerID="{"0f" * 32}" i-0123abcd'
    assert without_secrets(line) == line
    assert without_secrets(f"-----BEGIN PRIVATE KEY-----\nc2hvcnQ=\n{line}") == f"[removed]\n{line}"


@pytest.mark.parametrize(
    "line",
    [
        "write /var/lib/kubelet/pods/1/token: no space left on device",
        "failed to fetch token: open /var/run/token: permission denied",
        "cannot get credentials: NoCredentialProviders: no valid providers in chain",
        "Warning FailedToRetrieveImagePullSecret: Unable to retrieve some image pull secrets",
        "pull access denied, repository does not exist or may require authorization: "
        "authorization failed: no basic auth credentials",
        "may require authorization: server message: insufficient_scope: authorization failed",
        "failed to authorize: failed to fetch oauth token: unexpected status: 401 Unauthorized",
        'failed to fetch anonymous token: Get "https://ghcr.io/token": dial tcp: i/o timeout',
        "invalid bearer token, service account token has expired",
        'WWW-Authenticate: Basic realm="registry"',
        "Reached target \x1b[0;1;39mBasic System\x1b[0m.",
        "PutObject was refused: ExpiredToken: The provided token has expired.",
        'events "ip-10-0-1-23.ec2.internal.17a8b9c0d1e2f3a4" is forbidden',
        'event="i-0123456789abcdef0.188f3c2d4e5a6b7c"',
        'event="db-worker.188f3c2d4e5a6b7c"',
    ],
)
def test_the_cause_of_an_error_and_the_name_of_an_event_stay(line):
    assert without_secrets(line) == line


@pytest.mark.parametrize("header", ["Authorization: Bearer", "Bearer", "Basic"])
def test_the_cause_after_a_header_stays_also_if_the_text_is_redacted_twice(header):
    once = without_secrets(f"{header} dXNlcjpwYXNz was refused: connection reset")
    assert once.endswith(" [removed] was refused: connection reset")
    assert without_secrets(once) == once


def test_a_full_disk_is_found_in_an_error_about_a_token():
    read = {"events": ["Warning FailedMount: write /run/token: no space left on device"]}
    assert evidence_from(read, Occasion.REBOOT, NOW).cause == "disk-full"


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("Out of memory: Killed process 812 (java)", "oom-kill"),
        ("Memory cgroup out of memory: Killed process 812 (java)", None),
        ("write /var/lib/containerd/x: no space left on device", "disk-full"),
        ("inotify_add_watch /sys/fs/cgroup: no space left on device", None),
        ("NVRM: Xid (PCI:0000:00:1e): 79", "gpu-xid"),
    ],
)
def test_a_line_names_its_cause(line, cause):
    assert likely_cause([line]) == (cause and (cause, line))


def test_the_gravest_cause_of_all_parts_counts():
    read = {"console": ["Kernel panic - not syncing"], "journals": ["oom-kill"]}
    assert evidence_from(read, Occasion.REBOOT, NOW).cause == "kernel-panic"
    assert evidence_from(read | {"console": []}, Occasion.REBOOT, NOW).cause_in == "journals"
    answers = [read_cause({"cause": one}) for one in ("oom-kill", "<!channel>", ["oom-kill"])]
    assert answers == ["oom-kill", "", ""]


@pytest.mark.parametrize(
    "piece", ["a", "key", "eyJ-", "--", "://", 'key="', "\x1b😀\n", "\\\n", "basic "]
)
def test_hostile_text_is_cut_quickly_and_stays_plain(piece):
    read = {name: [piece * 60_000] for name in MOST_CHARACTERS} | {"journals": Unknown(piece * 999)}
    began_s = time.process_time()
    evidence = evidence_from(read, Occasion.DEATH, NOW)
    assert time.process_time() - began_s < 20
    lines = [line for part in evidence.parts.values() for line in part]
    assert lines and all(line.isascii() and line.isprintable() for line in lines)
    assert sum(map(len, lines)) <= sum(MOST_CHARACTERS.values()) == 28_000
    assert len(json.dumps(to_json(evidence))) < 200_000
    assert from_json(MachineEvidence, to_json(evidence)) == evidence
