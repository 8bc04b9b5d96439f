"""Read botocore's models of the AWS services and large answers, with less work than it does."""

from __future__ import annotations

import gzip
import json
import os
import re
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from functools import cache, partial
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

from botocore.loaders import JSONFileLoader, Loader
from botocore.utils import parse_timestamp

# Only the package has this folder (regrow/deploy/packaging/small_models.py).
_SMALL_MODELS = Path(__file__).with_name("small_models")
_USED_STRUCTURES = frozenset({
    "IamInstanceProfile", "Ipv6Addresses", "MetadataOptions", "NetworkInterfaces", "Placement",
    "PrivateIpAddresses", "State", "StateReason", "Tags",
})  # fmt: skip
# These are the longest of the other structures. XML escapes `<` in values, so no tag can fake one.
_UNUSED_XML = re.compile(
    rb"<(blockDeviceMapping|groupSet|attachment|capacityReservationSpecification"
    rb"|privateDnsNameOptions|maintenanceOptions|cpuOptions)>.*?</\1>",
    re.DOTALL,
)
_Converter = Callable[[ElementTree.Element], Any]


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
        # A new client asks three times, and pathlib would make an object for each name.
        return os.listdir(self.BUILTIN_DATA_PATH)  # noqa: PTH208


def parse_quickly(session: Any) -> None:
    """botocore would spend most of a large cluster's sweep on times and on the table's items."""
    session.get_component("response_parser_factory").set_parser_defaults(timestamp_parser=_time)
    session.register("before-parse.dynamodb.Query", _take_items)


def _time(value: Any) -> datetime:
    is_utc = isinstance(value, str) and value.endswith("Z")
    return datetime.fromisoformat(value) if is_utc else parse_timestamp(value)


def _take_items(
    response_dict: dict[str, Any], customized_response_dict: dict[str, Any], **_: Any
) -> None:
    """The table has no binary values, so its items need no conversion."""
    # botocore itself deals with errors and with broken answers.
    with suppress(ValueError, KeyError):
        answer = json.loads(response_dict["body"])
        customized_response_dict["Items"] = answer.pop("Items")
        response_dict["body"] = json.dumps(answer).encode()


def skip_unused_fields(ec2: Any) -> None:
    """Let a client of EC2 parse only the structures of an instance that clients/ec2.py reads."""
    answer = ec2.meta.service_model.operation_model("DescribeInstances").output_shape
    instance = answer.members["Reservations"].member.members["Instances"].member
    for shape in (instance, instance.members["NetworkInterfaces"].member):
        for name, member in list(shape.members.items()):
            if member.type_name in ("structure", "list") and name not in _USED_STRUCTURES:
                del shape.members[name]
    converter = cache(partial(_converter, answer))
    ec2.meta.events.register("before-parse.ec2.DescribeInstances", partial(_take_xml, converter))


def _take_xml(
    converter: Callable[[str], _Converter],
    response_dict: dict[str, Any],
    customized_response_dict: dict[str, Any],
    **_: Any,
) -> None:
    """Convert a list of instances. botocore would look each field up in its model again."""
    if response_dict["status_code"] != 200:
        return
    # botocore itself deals with broken answers.
    with suppress(ElementTree.ParseError, ValueError):
        body = _UNUSED_XML.sub(b"", response_dict["body"])
        root = ElementTree.fromstring(body)  # noqa: S314 - botocore uses the same parser
        namespace = root.tag[: root.tag.find("}") + 1]
        customized_response_dict |= converter(namespace)(root)
        response_dict["body"] = b"<Converted/>"


def _converter(shape: Any, namespace: str) -> _Converter:
    """Return a function that converts an element of EC2's XML, as botocore does for this shape."""
    if shape.type_name == "list":
        of_item = _converter(shape.member, namespace)
        return lambda element: [of_item(item) for item in element]
    if shape.type_name == "structure":
        fields = {
            namespace + member.serialization.get("name", name): (
                name,
                _converter(member, namespace),
            )
            for name, member in shape.members.items()
        }
        return lambda element: {
            field[0]: field[1](child) for child in element if (field := fields.get(child.tag))
        }
    if shape.type_name == "string":
        return lambda element: element.text or ""
    of_text: dict[str, Callable[[str], object]] = {
        "boolean": "true".__eq__,
        "timestamp": _time,
        **dict.fromkeys(("integer", "long"), int),
    }
    convert = of_text.get(shape.type_name, str)
    return lambda element: convert(element.text or "")
