"""Applies the options of this machine's group: its files, kubeadm's patches, and its script."""

from __future__ import annotations

import base64
import json
import shlex
import zlib
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path
from typing import Any

from .. import ecr
from ..base.failures import NodeError
from ..base.machine import (
    CREDENTIAL_PROVIDER,
    PATCHES,
    STATE_FOLDER,
    Options,
    log,
    replace_file,
    run_loudly,
)

FILES = Path("/etc/regrow/files")
SCRIPT = Path("/etc/regrow/before-join")
APPLIED = STATE_FOLDER / "options-applied"
SCRIPT_S = 300.0
_CONTAINER = "/spec/containers/0"


def pack(options: Options) -> str:
    """Return a text that needs no escaping in a shell. It leaves out what is not set."""
    given = {name: value for name, value in asdict(options).items() if value}
    return base64.b64encode(zlib.compress(json.dumps(given, sort_keys=True).encode(), 9)).decode()


def unpack(text: str) -> Options:
    try:
        return Options(**json.loads(zlib.decompress(base64.b64decode(text)))) if text else Options()
    except (ValueError, TypeError, zlib.error) as problem:
        raise NodeError(f"this version of Regrow cannot read the options: {problem}") from problem


def apply(options: Options, root: Path = Path("/")) -> None:
    """A restore may stop the boot at any point, so it calls this too. It works only once."""
    applied, script = (root / path.relative_to("/") for path in (APPLIED, SCRIPT))
    if options == Options() or applied.exists():
        return
    for path, text, mode in _files(options):
        replace_file(root / path.relative_to("/"), text, mode)
    if options.before_join:
        log("running before_join")
        run_loudly([str(script)], timeout_s=SCRIPT_S)
    replace_file(applied, "")


def _files(options: Options) -> Iterator[tuple[Path, str, int]]:
    for name, text in options.files.items():
        yield FILES / name, text, 0o644
    if script := options.before_join:
        yield SCRIPT, script if script.startswith("#!") else f"#!/bin/sh -e\n{script}", 0o700
    # kubeadm reads patches as YAML, which has no escapes with surrogate pairs.
    if options.kubelet:
        patch = json.dumps(options.kubelet, ensure_ascii=False)
        yield PATCHES / "kubeletconfiguration+merge.json", patch, 0o644
    if added := [{"op": "add", "path": at, "value": one} for at, one in _of_api_server(options)]:
        yield PATCHES / "kube-apiserver+json.json", json.dumps(added, ensure_ascii=False), 0o644
    if options.pulls_from_ecr:
        folder = shlex.quote(str(Path(__file__).resolve().parents[2]))
        program = f"#!/bin/sh\ncd {folder} && exec python3 -m node.ecr\n"
        yield CREDENTIAL_PROVIDER.with_name(ecr.NAME), program, 0o700
        yield CREDENTIAL_PROVIDER, json.dumps(ecr.CONFIGURATION), 0o644


def _of_api_server(options: Options) -> Iterator[tuple[str, Any]]:
    for flag in options.api_server:
        # The kubelet would expand $(NAME) in a command.
        yield f"{_CONTAINER}/command/-", flag.replace("$", "$$")
    if options.issuer:
        # The API server signs with its first issuer, and accepts all.
        place = "1" if options.signs_as_issuer else "-"
        yield f"{_CONTAINER}/command/{place}", f"--service-account-issuer={options.issuer}"
    if options.api_server and options.files:
        name, folder = "regrow-files", str(FILES)
        yield "/spec/volumes/-", {"name": name, "hostPath": {"path": folder, "type": "Directory"}}
        yield f"{_CONTAINER}/volumeMounts/-", {"name": name, "mountPath": folder, "readOnly": True}
