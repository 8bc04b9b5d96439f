"""The Application Recovery Controller: zonal shifts of groups and load balancers."""

from __future__ import annotations

from collections.abc import Collection
from datetime import timedelta
from functools import cached_property
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.aws import error_code, read_pages, translate_errors
from functions.domain.disruption.zones import ShiftKind, ZonalShift

_SERVICE = "Application Recovery Controller"
# Regrow knows its own shifts by their comments.
_COMMENTS = {
    ShiftKind.IMPAIRMENT: "Regrow: the zone is impaired",
    ShiftKind.FAILED_LAUNCHES: "Regrow: launches fail in the zone",
}
_OWN_KINDS = {comment: kind for kind, comment in _COMMENTS.items()}
# An experiment of the Fault Injection Service stands for an autoshift.
_KINDS = {
    "PRACTICE_RUN": ShiftKind.PRACTICE_RUN,
    "ZONAL_AUTOSHIFT": ShiftKind.AUTOSHIFT,
    "FIS_EXPERIMENT": ShiftKind.AUTOSHIFT,
}


class ZonalShiftsClient:
    """`client` is a boto3 client of arc-zonal-shift. It names zones by ids, which `ec2` knows."""

    def __init__(self, client: Any, ec2: Any) -> None:
        self._client = client
        self._ec2 = ec2

    def of(self, resources: Collection[str]) -> tuple[ZonalShift, ...]:
        return tuple(
            self._shift(resource["arn"], raw, kind)
            for resource in read_pages(self._client, _SERVICE, "list_managed_resources", "items")
            if resource.get("arn") in resources
            for field, kind in (("zonalShifts", None), ("autoshifts", ShiftKind.AUTOSHIFT))
            for raw in resource.get(field, ())
        )

    def start(self, shift: ZonalShift, *, lasting: timedelta) -> None:
        zone_id = {name: id_ for id_, name in self._zone_names.items()}[shift.zone]
        with translate_errors(_SERVICE, "StartZonalShift"):
            self._client.start_zonal_shift(
                resourceIdentifier=shift.resource,
                awayFrom=zone_id,
                expiresIn=_minutes(lasting),
                comment=_COMMENTS[shift.kind],
            )

    def extend(self, shift: ZonalShift, *, lasting: timedelta) -> None:
        with translate_errors(_SERVICE, "UpdateZonalShift"):
            self._client.update_zonal_shift(zonalShiftId=shift.id, expiresIn=_minutes(lasting))

    def cancel(self, shift: ZonalShift) -> None:
        with translate_errors(_SERVICE, "CancelZonalShift"):
            try:
                self._client.cancel_zonal_shift(zonalShiftId=shift.id)
            except ClientError as error:
                # The shift is no longer active.
                if error_code(error) != "ConflictException":
                    raise

    def _shift(self, resource: str, raw: dict[str, Any], kind: ShiftKind | None) -> ZonalShift:
        by_comment = _OWN_KINDS.get(raw.get("comment", ""), ShiftKind.OPERATOR)
        return ZonalShift(
            resource,
            self._zone_names.get(raw["awayFrom"], raw["awayFrom"]),
            kind or _KINDS.get(raw.get("shiftType", ""), by_comment),
            is_applied=raw["appliedStatus"] == "APPLIED",
            id=raw.get("zonalShiftId", ""),
            until=raw.get("expiryTime"),
        )

    @cached_property
    def _zone_names(self) -> dict[str, str]:
        with translate_errors("EC2", "DescribeAvailabilityZones"):
            zones = self._ec2.describe_availability_zones()["AvailabilityZones"]
        return {zone["ZoneId"]: zone["ZoneName"] for zone in zones}


def _minutes(duration: timedelta) -> str:
    return f"{duration // timedelta(minutes=1)}m"
