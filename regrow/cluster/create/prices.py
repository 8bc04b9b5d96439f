"""Read On-Demand prices from AWS's Price List Query API."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from botocore.config import Config

from functions.domain.objects.printable import excerpt
from regrow.errors import NotReadError, aws_errors

_API_REGION = "us-east-1"
"""The API has only a few endpoints, and each knows the prices of all regions."""


@dataclass(frozen=True)
class Product:
    """`usage` is the usage type without its prefix for the region, such as `NatGateway-Hours`."""

    service: str
    usage: str
    attributes: tuple[tuple[str, str], ...]


def _of_family(service: str, family: str, usage: str) -> Product:
    return Product(service, usage, (("productFamily", family),))


def instance(instance_type: str) -> Product:
    attributes = {
        "instanceType": instance_type,
        "operatingSystem": "Linux",
        "tenancy": "Shared",
        "preInstalledSw": "NA",
        "licenseModel": "No License required",
        "capacitystatus": "Used",
    }
    return Product("AmazonEC2", f"BoxUsage:{instance_type}", tuple(attributes.items()))


DISK = Product("AmazonEC2", "EBS:VolumeUsage.gp3", (("volumeApiName", "gp3"),))
NAT_GATEWAY = _of_family("AmazonEC2", "NAT Gateway", "NatGateway-Hours")
ADDRESS = Product("AmazonVPC", "PublicIPv4:InUseAddress", (("group", "VPCPublicIPv4Address"),))
ENDPOINT = _of_family("AmazonVPC", "VpcEndpoint", "VpcEndpoint-Hours")
LOAD_BALANCER = _of_family("AWSELB", "Load Balancer-Network", "LoadBalancerUsage")
KEY = _of_family("awskms", "Encryption Key", "KMS-Keys")


class PriceList:
    """After the first error, `problem` has its text and AWS is not asked again."""

    def __init__(self, session: Any) -> None:
        self.region = str(session.region_name)
        self.problem = ""
        self._known: dict[Product, float | None] = {}
        quick = Config(connect_timeout=3, read_timeout=10, retries={"total_max_attempts": 2})
        self._client = session.client("pricing", region_name=_API_REGION, config=quick)
        if self.region.startswith(("cn-", "us-gov-", "us-iso", "eu-iso", "eusc-")):
            self.problem = f"credentials for {self.region} are not valid in {_API_REGION}"

    def usd(self, product: Product) -> float | None:
        """Return the price of one unit, or None unless the list has exactly one."""
        if product not in self._known and not self.problem:
            try:
                with aws_errors():
                    found = self._read(product)
                self._known[product] = found.pop() if len(found) == 1 else None
            except NotReadError as error:
                self.problem = excerpt(" ".join(error.message.split()), 400)
        return self._known.get(product)

    def _read(self, product: Product) -> set[float]:
        wanted = (*product.attributes, ("regionCode", self.region))
        filters = [{"Type": "TERM_MATCH", "Field": key, "Value": value} for key, value in wanted]
        pages = self._client.get_paginator("get_products").paginate(
            ServiceCode=product.service, Filters=filters
        )
        usage = re.compile(rf"({self.region}-|[A-Z0-9]+-)?{re.escape(product.usage)}")
        try:
            entries = [json.loads(text) for page in pages for text in page.get("PriceList", ())]
            return {usd for entry in entries for usd in _first_tier(entry, usage)}
        except (ValueError, KeyError, TypeError) as error:
            raise NotReadError(f"its answer has an unknown form: {error!r}") from error


def _first_tier(entry: Mapping[str, Any], usage: re.Pattern[str]) -> list[float]:
    attributes = entry["product"]["attributes"]
    is_outpost = "Outposts" in attributes.get("locationType", "")
    if is_outpost or not usage.fullmatch(attributes.get("usagetype", "")):
        return []
    return [
        float(dimension["pricePerUnit"]["USD"])
        for term in entry["terms"].get("OnDemand", {}).values()
        for dimension in term["priceDimensions"].values()
        if dimension.get("beginRange", "0") == "0"
    ]
