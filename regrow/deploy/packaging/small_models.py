"""Write botocore's models for the package, with only the operations that the functions name.

The model of EC2 has over 700 operations, and the functions use fewer than ten. A new client reads
all that its model has.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from botocore import xform_name
from botocore.loaders import Loader

SERVICES = ("autoscaling", "dynamodb", "ec2", "ssm")
"""Every pass needs these large models. All others are those of Lambda's runtime."""


def write_small_models(functions: Path) -> None:
    """Write the models into this copy of `functions`, where clients/aws_models.py looks first."""
    sources = " ".join(file.read_text() for file in functions.rglob("*.py"))
    words = set(re.findall(r"\w+", sources))
    # The default paths include the operator's own models in ~/.aws/models.
    loader = Loader([Loader.BUILTIN_DATA_PATH], include_default_search_paths=False)
    for service in SERVICES:
        model = _reduced(loader.load_service_model(service, "service-2"), words)
        folder = functions / "clients" / "small_models" / service / model["metadata"]["apiVersion"]
        folder.mkdir(parents=True)
        (folder / "service-2.json").write_text(json.dumps(model))


def _reduced(model: dict[str, Any], methods: set[str]) -> dict[str, Any]:
    operations = {
        name: operation
        for name, operation in model["operations"].items()
        # botocore itself may call the operation that discovers endpoints.
        if xform_name(name) in methods or operation.get("endpointoperation")
    }
    shapes: dict[str, Any] = {}
    needed = list(_shapes_in(operations))
    while needed:
        name = needed.pop()
        if name not in shapes:
            shapes[name] = model["shapes"][name]
            needed += _shapes_in(shapes[name])
    return {**model, "operations": operations, "shapes": shapes}


def _shapes_in(part: object) -> Iterator[str]:
    if isinstance(part, dict):
        if isinstance(name := part.get("shape"), str):
            yield name
        part = list(part.values())
    if isinstance(part, list):
        for inner in part:
            yield from _shapes_in(inner)
