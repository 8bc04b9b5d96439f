"""What the account as a whole may not do: the Free plan, a service control policy (SCP), a quota.

POST /account takes JSON {"do": "free-plan"} or {"do": "scp"}, or one like {"do": "5-vcpus"}, for a
drill. Tests use `lab.cloud.access.company`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any

from moto.ec2.exceptions import EC2ClientError
from moto.ec2.models import ec2_backends
from moto.ec2.models.instance_types import INSTANCE_TYPES
from moto.moto_server.werkzeug_app import DomainDispatcherApplication

from lab.cloud.extension import ACCOUNT, REGION

PATH = "/account"
PROVIDERS = "iam:*Provider*"
"""AWS denies this in the accounts of its new sign-up (Account Management guide, "Managed policies
for your organization", DenyIAMRestrictedActions).
"""
_dispatch = DomainDispatcherApplication.__call__


@dataclass
class Restrictions:
    """`denied_actions` may have wildcards. `denies_spot` is a condition on ec2:InstanceMarketType.

    An SCP binds the caller, but no service-linked role (Organizations guide, "SCP effects on
    permissions"). So it refuses a group with a Spot template, and not the launches of a group.
    """

    is_free_plan: bool = False
    denied_actions: tuple[str, ...] = ()
    denies_spot: bool = False
    vcpus: int | None = None
    """The quota of On-Demand vCPUs that Service Quotas reports. Launches ignore it."""

    def denies(self, action: str) -> bool:
        return any(fnmatchcase(action, pattern) for pattern in self.denied_actions)

    def allows_type(self, instance_type: str) -> bool:
        is_eligible = INSTANCE_TYPES.get(instance_type, {}).get("FreeTierEligible", False)
        return bool(is_eligible or not self.is_free_plan)

    def require_type(self, instance_type: str) -> None:
        """Raise EC2's error for a launch that the plan forbids. A dry run does not get this far."""
        if not self.allows_type(instance_type):
            raise EC2ClientError(
                "InvalidParameterCombination",
                "The specified instance type is not eligible for Free Tier. For a list of Free "
                "Tier instance types, run 'describe-instance-types' with the filter "
                "'free-tier-eligible=true'.",
            )


def restrictions() -> Restrictions:
    found: Restrictions = ec2_backends[ACCOUNT][REGION].restrictions
    return found


def denial(action: str, resource: str) -> str:
    """Return the message with which AWS refuses an action because of an SCP."""
    return (
        f"User: arn:aws:iam::{ACCOUNT}:user/moto is not authorized to perform: {action} on "
        f"resource: {resource} with an explicit deny in a service control policy"
    )


def answer(request: Any, _url: str, _headers: Any) -> tuple[int, dict[str, str], str]:
    """Restrict the account as the request says. The status is 400 for an unknown request."""
    account, headers = restrictions(), {"Content-Type": "application/json"}
    match json.loads(request.get_data()):
        case {"do": "free-plan"}:
            account.is_free_plan = True
        case {"do": "scp"}:
            account.denied_actions, account.denies_spot = (PROVIDERS,), True
        case {"do": str(kind)} if quota := re.fullmatch("([0-9]+)-vcpus", kind):
            account.vcpus = int(quota[1])
        case _:
            return 400, headers, '{"error": "do must be free-plan or scp, or like 5-vcpus"}'
    return 200, headers, "{}"


def _with_plan_state(self: Any, environ: dict[str, Any], start_response: Any) -> Iterable[bytes]:
    if environ.get("HTTP_X_AMZ_TARGET") != "AWSFreeTierService.GetAccountPlanState":
        answered: Iterable[bytes] = _dispatch(self, environ, start_response)
        return answered
    plan = "FREE" if restrictions().is_free_plan else "PAID"
    state = {"accountId": ACCOUNT, "accountPlanType": plan, "accountPlanStatus": "ACTIVE"}
    start_response("200 OK", [("Content-Type", "application/x-amz-json-1.0")])
    return [json.dumps(state).encode()]


def install() -> None:
    """Answer GetAccountPlanState, whose service moto lacks."""
    DomainDispatcherApplication.__call__ = _with_plan_state
