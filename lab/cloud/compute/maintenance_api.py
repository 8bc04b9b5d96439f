"""Schedule and end maintenance, as the staff of AWS does.

AWS offers no such API to its customers. Requests are signed for EC2, with any key.

POST /scheduled-events takes JSON:

- {"do": "schedule", "instances": [...], "code": "instance-reboot", "notBefore": "..."} answers
  {"event": ARN}.
- {"do": "cancel" or "complete", "event": ARN} answers {}.
"""

from __future__ import annotations

import json
from datetime import datetime
from typing import Any, cast

from moto.ec2.exceptions import EC2ClientError
from moto.ec2.models import ec2_backends

from lab.cloud.compute.ec2 import MachinesBackend
from lab.cloud.compute.maintenance import UnknownScheduleError
from lab.cloud.extension import ACCOUNT, REGION

PATH = "/scheduled-events"
_OUTCOMES = {"cancel": "Canceled", "complete": "Completed"}
"""For each `do` that closes an event, the word that then begins the event's description."""


def answer(request: Any, _url: str, _headers: Any) -> tuple[int, dict[str, str], str]:
    """Return the status, headers and body of the answer.

    The status is 400, with the reason, if the request is invalid.
    """
    ec2 = cast(MachinesBackend, ec2_backends[ACCOUNT][REGION])
    maintenance = ec2.maintenance
    try:
        params = json.loads(request.get_data())
        result = {}
        if params["do"] == "schedule":
            not_before = datetime.fromisoformat(params["notBefore"])
            arn = maintenance.schedule(params["instances"], params["code"], not_before)
            result["event"] = arn
        else:
            event_arn = params["event"]
            outcome = _OUTCOMES[params["do"]]
            maintenance.close(event_arn, outcome)
    except (UnknownScheduleError, EC2ClientError, ValueError, KeyError, TypeError) as error:
        body = json.dumps({"error": str(error)})
        return 400, {"Content-Type": "application/json"}, body
    return 200, {"Content-Type": "application/json"}, json.dumps(result)
