"""Read botocore's models of the AWS services, with less work than its loader does."""

from __future__ import annotations

import gzip
import json
from pathlib import Path
from typing import Any

from botocore.loaders import JSONFileLoader, Loader

# Only the package has this folder (regrow/deploy/packaging/small_models.py).
_SMALL_MODELS = Path(__file__).with_name("small_models")


class _PlainFiles(JSONFileLoader):  # type: ignore[misc]
    def load_file(self, file_path: str) -> Any:
        """Read a model into dicts. botocore builds OrderedDicts, which takes twice as long."""
        if (plain := Path(f"{file_path}.json")).is_file():
            return json.loads(plain.read_bytes())
        if (packed := Path(f"{file_path}.json.gz")).is_file():
            return json.loads(gzip.decompress(packed.read_bytes()))
        return super().load_file(file_path)


class QuickLoader(Loader):  # type: ignore[misc]
    def __init__(self) -> None:
        super().__init__([str(_SMALL_MODELS)], _PlainFiles())

    def list_available_services(self, type_name: str) -> list[str]:  # noqa: ARG002
        """Return the names of all services, whether they have a model of this type or not.

        botocore would search the folders of over 400 services for each type. A missing model still
        raises DataNotFoundError when it is loaded.
        """
        return [folder.name for folder in Path(self.BUILTIN_DATA_PATH).iterdir()]
