"""Read the file of an existing cluster from a text."""

from __future__ import annotations

from pathlib import Path

from regrow.cluster.file.existing_spec import ExistingSpec, read_existing

TOP = 'name = "prod"\nexisting = true\n'


def read(folder: Path, text: str) -> ExistingSpec:
    (folder / "prod.toml").write_text(text)
    return read_existing(folder / "prod.toml")
