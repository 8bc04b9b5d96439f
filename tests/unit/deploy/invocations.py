"""Results of Run Command on two control planes."""

from __future__ import annotations

ONE, TWO = "i-00000000000000001", "i-00000000000000002"
DONE = {
    "Status": "Success",
    "StatusDetails": "Success",
    "ResponseCode": 0,
    "StandardOutputContent": "role/a created\nrole/b unchanged\nrole/c unchanged\n",
    "StandardErrorContent": "",
}
FAILED = DONE | {
    "Status": "Failed",
    "StatusDetails": "Failed",
    "ResponseCode": 1,
    "StandardErrorContent": "no API",
}
NOT_DELIVERED = FAILED | {
    "Status": "TimedOut",
    "StatusDetails": "DeliveryTimedOut",
    "ResponseCode": -1,
}
