"""botocore parses the local AWS's refusals as the errors that the real services return."""

from __future__ import annotations

import json

import pytest
from botocore.parsers import create_parser
from botocore.session import get_session

from lab.cloud.access.access import Access
from lab.cloud.access.policies import Decision
from lab.cloud.access.refusals import Kind, Refusal, denied, refusal

# Each row has the service's signing name, its botocore model, whether it uses JSON, and its error
# codes. The codes are in the order of `Kind`.
SERVICES = [
    (
        "ec2",
        "ec2",
        False,
        ["UnauthorizedOperation", "AuthFailure", "RequestExpired", "InternalError"],
    ),
    (
        "sns",
        "sns",
        False,
        ["AuthorizationError", "InvalidClientTokenId", "ExpiredToken", "InternalFailure"],
    ),
    (
        "sqs",
        "sqs",
        True,
        ["AccessDenied", "InvalidClientTokenId", "ExpiredToken", "InternalFailure"],
    ),
    (
        "autoscaling",
        "autoscaling",
        False,
        ["AccessDenied", "InvalidClientTokenId", "ExpiredToken", "InternalFailure"],
    ),
    (
        "elasticloadbalancing",
        "elbv2",
        False,
        ["AccessDenied", "InvalidClientTokenId", "ExpiredToken"],
    ),
    ("sts", "sts", False, ["AccessDenied", "InvalidClientTokenId", "ExpiredToken"]),
    (
        "ssm",
        "ssm",
        True,
        ["AccessDeniedException", "UnrecognizedClientException", "ExpiredTokenException"],
    ),
    (
        "dynamodb",
        "dynamodb",
        True,
        ["AccessDeniedException", "UnrecognizedClientException", "ExpiredTokenException"],
    ),
    (
        "lambda",
        "lambda",
        True,
        ["AccessDeniedException", "UnrecognizedClientException", "ExpiredTokenException"],
    ),
    (
        "logs",
        "logs",
        True,
        ["AccessDeniedException", "UnrecognizedClientException", "ExpiredTokenException"],
    ),
]
CASES = [
    (signed, model, json_form, kind, code)
    for signed, model, json_form, codes in SERVICES
    for kind, code in zip(Kind, codes, strict=False)
]


def read(model: str, json_form: bool, answer: Refusal) -> dict[str, str]:
    """Return the error that botocore parses from the answer, using the request's protocol."""
    service = get_session().get_service_model(model)
    protocol = service.metadata["protocol"]
    assert json_form == (protocol in ("json", "rest-json"))
    operation = service.operation_model(service.operation_names[0])
    response = {
        "status_code": int(answer.status.split()[0]),
        "headers": {name.lower(): value for name, value in answer.headers},
        "body": answer.body,
    }
    error: dict[str, str] = create_parser(protocol).parse(response, operation.output_shape)["Error"]
    return error


@pytest.mark.parametrize(("signed", "model", "json_form", "kind", "code"), CASES)
def test_a_refusal_has_the_error_code_of_its_service(
    signed: str, model: str, json_form: bool, kind: Kind, code: str
) -> None:
    error = read(model, json_form, refusal(kind, signed, json_form, "Because <I> say & mean so."))
    assert error["Code"] == code
    assert error["Message"] == "Because <I> say & mean so."


def test_a_denial_names_caller_action_and_reason_as_in_aws() -> None:
    access = Access("ssm:GetParameter", "arn:aws:ssm:us-east-1:123456789012:parameter/a")
    who = "arn:aws:sts::123456789012:assumed-role/worker/i-1"
    start = (
        f"User: {who} is not authorized to perform: ssm:GetParameter on resource: {access.resource}"
    )
    for decision, reason in [
        (
            Decision.NOT_ALLOWED,
            "because no identity-based policy allows the ssm:GetParameter action",
        ),
        (Decision.DENIED, "with an explicit deny in an identity-based policy"),
    ]:
        answer = denied(who, access, decision, "ssm", json_form=True)
        assert json.loads(answer.body)["message"] == f"{start} {reason}"
        assert answer.status == "400 Bad Request"


def test_ec2_denials_have_their_own_beginning() -> None:
    answer = denied(
        "arn:who", Access("ec2:TerminateInstances"), Decision.NOT_ALLOWED, "ec2", json_form=False
    )
    message = read("ec2", False, answer)["Message"]
    assert message.startswith(
        "You are not authorized to perform this operation. User: arn:who is not authorized"
    )


@pytest.mark.parametrize(
    ("signed", "json_form"), [("ec2", False), ("sqs", True), ("ssm", True), ("lambda", True)]
)
def test_an_undecidable_call_causes_a_server_error(signed: str, json_form: bool) -> None:
    assert refusal(Kind.INTERNAL, signed, json_form, "why").status.startswith("500 ")
