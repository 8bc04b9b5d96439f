"""The rights for zonal shifts. A condition key names the resource of a shift."""

from __future__ import annotations

from collections.abc import Iterable

from lab.cloud import zonal_shifts
from lab.cloud.access.access import Access, context_of
from lab.cloud.access.calls import Call, without_resource


def _on_resource(call: Call) -> Iterable[Access]:
    named = call.params.get("resourceIdentifier")
    arn = named or zonal_shifts.resource_of(call.params["zonalShiftId"])
    yield Access(call.action, arn, context_of({"arc-zonal-shift:ResourceIdentifier": arn}))


OPERATIONS = {
    "ListManagedResources": without_resource,
    **dict.fromkeys(("StartZonalShift", "UpdateZonalShift", "CancelZonalShift"), _on_resource),
}
