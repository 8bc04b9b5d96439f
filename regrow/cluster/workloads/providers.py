"""Whether a cluster has IAM's OIDC provider, and whether the account lets it have one."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError
from botocore.parsers import ResponseParserError

from functions.domain.objects.printable import excerpt
from regrow.aws import names
from regrow.aws.stack import deployed_template, standing
from regrow.basics.progress import Say
from regrow.cluster.workloads import roles

_CREATE = "iam:CreateOpenIDConnectProvider"


@dataclass(frozen=True)
class Denial:
    """IAM's policy simulator may differ from IAM, so what only it says is not `is_certain`."""

    reason: str
    is_certain: bool


def has_provider(cluster: str, formation: Any) -> bool:
    """Return whether the stack of the roles has the provider, or is creating it."""
    name = names.stack(cluster, roles.PART)
    status = (standing(name, formation) or {}).get("StackStatus", "")
    is_empty = not status or status.startswith(("ROLLBACK_", "CREATE_FAILED"))
    return not is_empty and roles.PROVIDER in deployed_template(formation, name)["Resources"]


def provider_denial(url: str, session: Any, say: Say) -> Denial | None:
    """Return why a service control policy (SCP) would refuse a provider for this issuer.

    CloudFormation also reads the provider, so a denied read decides it. Only the simulator shows an
    SCP that denies nothing but the creation.
    """
    iam, caller = session.client("iam"), session.client("sts").get_caller_identity()
    partition = caller["Arn"].split(":")[1]
    arn = f"arn:{partition}:iam::{caller['Account']}:oidc-provider/{url.removeprefix('https://')}"
    try:
        if _is_read_denied(iam, arn):
            return Denial("a service control policy denies IAM OIDC providers", is_certain=True)
        result = _simulated(iam, caller["Arn"], arn)
    except (ClientError, BotoCoreError, ResponseParserError) as error:
        say(f"not checked whether the account allows OIDC providers: {excerpt(str(error), 300)}")
        return None
    if result.get("OrganizationsDecisionDetail", {}).get("AllowedByOrganizations", True):
        return None
    reason = f"IAM's policy simulator says that a service control policy denies {_CREATE}"
    return Denial(reason, is_certain=False)


def _is_read_denied(iam: Any, provider: str) -> bool:
    try:
        iam.get_open_id_connect_provider(OpenIDConnectProviderArn=provider)
    except ClientError as error:
        return "service control policy" in str(error)
    return False


def _simulated(iam: Any, principal: str, provider: str) -> Any:
    if ":assumed-role/" in principal:
        # The simulator refuses the ARN of a session, and that ARN lacks the path of its role.
        principal = iam.get_role(RoleName=principal.split("/")[1])["Role"]["Arn"]
    region = {
        "ContextKeyName": "aws:RequestedRegion",
        "ContextKeyType": "string",
        # IAM's one endpoint is there, whatever the cluster's region is.
        "ContextKeyValues": ["us-east-1"],
    }
    return iam.simulate_principal_policy(
        PolicySourceArn=principal,
        ActionNames=[_CREATE],
        ResourceArns=[provider],
        ContextEntries=[region],
    )["EvaluationResults"][0]
