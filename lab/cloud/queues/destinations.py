"""Send the messages of AWS's own services to queues and topics, which are named by their ARN."""

from __future__ import annotations

from moto.sns.models import sns_backends
from moto.sqs.models import sqs_backends

from lab.cloud.extension import ACCOUNT, REGION


class UnsupportedTargetError(Exception):
    """The local AWS cannot deliver to this kind of target."""


def service_of(arn: str) -> str:
    """Return the service of an ARN, such as `sqs`, or "" if the text is not an ARN."""
    parts = arn.split(":", 5)
    return parts[2] if len(parts) == 6 else ""


def send(
    arn: str,
    body: str,
    group_id: str | None = None,
    attributes: dict[str, str] | None = None,
    subject: str | None = None,
) -> None:
    """Send `body` to a queue, or publish it to a topic.

    `group_id` is the message group. `attributes` become message attributes of the type String. Only
    a topic uses `subject`.

    Raise UnsupportedTargetError for any other ARN. moto raises its own exceptions if the target
    does not exist or refuses.
    """
    texts = (attributes or {}).items()
    match service_of(arn):
        case "sqs":
            queue_name = arn.rsplit(":", 1)[-1]
            sqs_attributes = {
                name: {"DataType": "String", "StringValue": text} for name, text in texts
            }
            sqs = sqs_backends[ACCOUNT][REGION]
            sqs.send_message(queue_name, body, message_attributes=sqs_attributes, group_id=group_id)
        case "sns":
            sns_attributes = {name: {"Type": "String", "Value": text} for name, text in texts}
            topic = sns_backends[ACCOUNT][REGION].get_topic(arn)
            topic.publish(
                body, subject=subject, message_attributes=sns_attributes, group_id=group_id
            )
        case _:
            raise UnsupportedTargetError(
                f"Nothing can be delivered to {arn}: only functions, queues and topics are known "
                "here."
            )
