"""Subscribe the URL of `--webhook` to the topic of alerts.

The URL may have a password, and stack parameters are widely readable. So only the subscription
stores it. Users also subscribe by hand, so a parameter has a digest by which Regrow finds its own.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import partial
from hashlib import sha256
from urllib.parse import urlsplit

from regrow.aws import names
from regrow.aws.stack import describe, ensure_stack, outputs
from regrow.basics.changes import Action, Change
from regrow.basics.progress import Say
from regrow.deploy.alert_targets import host_of
from regrow.deploy.pager import is_confirmed, subscribe, subscriptions
from regrow.deploy.previous import PreviousDeployment

_SUBJECT = "webhook's subscription"
_IN_OLD_TEMPLATE = re.compile(r"\n +WebhookSubscription:\n( +)(?=Type:)")
# CloudFormation may see no update in a new DeletionPolicy alone.
_RETAINED = r"\g<0>DeletionPolicy: Retain\n\1Metadata: {Retained: true}\n\1"


def release_from_stack(previous: PreviousDeployment) -> Iterator[Change]:
    """Yield what keeps the subscription of a stack of 0.4.0 when the next update drops it.

    A new subscription would have to be confirmed again.
    """
    if url := previous.listeners.webhook:
        details = [f"the URL at {host_of(url)} leaves the stack's parameters, and stays subscribed"]
        yield Change(Action.UPDATE, _SUBJECT, partial(_retain, previous, url), details)


def webhook_changes(previous: PreviousDeployment, url: str | None) -> Iterator[Change]:
    """Yield what subscribes this URL instead of the present one. An empty URL only removes that.

    None keeps it. These changes follow those of the stack.
    """
    if url is None:
        return
    ssm, sns = previous.session.client("ssm"), previous.session.client("sns")
    name = _record_of(previous.cluster)
    found = ssm.get_parameters(Names=[name])["Parameters"]
    recorded = found[0]["Value"] if found else _digest(previous.listeners.webhook)
    if not url and not recorded:
        return
    topic = previous.outputs.get("TopicArn")
    listed = subscriptions(topic, sns, also_pending=True) if topic else []
    own = [
        one for one in listed if one["Protocol"] == "https" and _digest(one["Endpoint"]) == recorded
    ]

    def make(_: Say) -> None:
        new = ""
        if url:
            # The topic may be newer than `previous`.
            formation = previous.session.client("cloudformation")
            stack = describe(formation, names.stack(previous.cluster))
            new = subscribe(outputs(stack or {})["TopicArn"], url, sns)
        # SNS cannot delete a pending subscription, and drops it after two days.
        for arn in {one["SubscriptionArn"] for one in own if is_confirmed(one)} - {new}:
            sns.unsubscribe(SubscriptionArn=arn)
        if url:
            _record(previous, url)
        else:
            ssm.delete_parameter(Name=name)

    old = [f"alerts no longer go to the URL at {host_of(one['Endpoint'])}" for one in own]
    if not url:
        yield Change(Action.DELETE, _SUBJECT, make, old)
    elif not own or _digest(url) != recorded:
        new = f"alerts go to the URL at {host_of(url)}, once it has confirmed that"
        yield Change(Action.UPDATE if own else Action.CREATE, _SUBJECT, make, [*old, new])
    elif [one["Endpoint"] for one in own] != [url]:
        details = ["SNS may hide its password, so the URL is subscribed again"]
        yield Change(Action.CHECK, _SUBJECT, make, details)


def has_webhook(previous: PreviousDeployment) -> bool:
    found = previous.session.client("ssm").get_parameters(Names=[_record_of(previous.cluster)])
    return bool(found["Parameters"] or previous.listeners.webhook)


def _retain(previous: PreviousDeployment, url: str, say: Say) -> None:
    _record(previous, url)
    formation, name = previous.session.client("cloudformation"), names.stack(previous.cluster)
    # As JSON, the template would be too large.
    text = formation.get_template(StackName=name, TemplateStage="Original")["TemplateBody"]
    retained = _IN_OLD_TEMPLATE.sub(_RETAINED, text)
    ensure_stack(formation, name, retained, previous.parameters, say, session=previous.session)


def _record_of(cluster: str) -> str:
    return names.parameter(cluster, "webhook-digest")


def _record(previous: PreviousDeployment, url: str) -> None:
    name = _record_of(previous.cluster)
    ssm = previous.session.client("ssm")
    ssm.put_parameter(Name=name, Value=_digest(url), Type="String", Overwrite=True)


def _digest(url: str) -> str:
    """Leave out the user and the password, because SNS may mask them in its lists."""
    parts = urlsplit(url)
    public = parts._replace(netloc=parts.netloc.rpartition("@")[2]).geturl()
    return sha256(public.encode()).hexdigest() if url else ""
