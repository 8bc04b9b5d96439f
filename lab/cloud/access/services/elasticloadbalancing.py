"""The rights for calls to Elastic Load Balancing. Describe calls have no resource."""

from __future__ import annotations

from collections.abc import Iterable

from moto.elb.models import elb_backends
from moto.elbv2.models import elbv2_backends

from lab.cloud.access.access import Access, context_of, request_tags, tags_of, tags_under
from lab.cloud.access.calls import Call

_TAG_PREFIXES = ("aws:ResourceTag", "elasticloadbalancing:ResourceTag")
"""Each tag of a resource becomes one condition key under each of these prefixes."""


def _on_resource(call: Call) -> Iterable[Access]:
    """Check the one resource that the call names. Targets are not checked."""
    given = call.params
    yield _access(
        call, given.get("ListenerArn") or given.get("LoadBalancerArn") or given["TargetGroupArn"]
    )


def _creation(call: Call) -> Iterable[Access]:
    balancer = "loadbalancer/net" if call.params.get("Type") == "network" else "loadbalancer/app"
    kind = "targetgroup" if call.operation == "CreateTargetGroup" else balancer
    new = call.arn(f"{kind}/{call.params['Name']}/*")
    tags = request_tags(tags_of(call.params.get("Tags", [])))
    yield Access(call.action, new, context_of(tags))
    if tags:
        context = context_of(tags, {"elasticloadbalancing:CreateAction": call.operation})
        yield Access("elasticloadbalancing:AddTags", new, context)


def _tags(call: Call) -> Iterable[Access]:
    """Check each resource. The tags to add, or the keys to remove, become condition keys."""
    added_tags = tags_of(call.params.get("Tags", []))
    requested = request_tags(added_tags)
    if removed_keys := call.params.get("TagKeys"):
        requested = {"aws:TagKeys": removed_keys}
    for arn in call.params["ResourceArns"]:
        yield _access(call, arn).with_context(requested)


def _on_classic(call: Call) -> Iterable[Access]:
    """Check a classic load balancer. Its ARN has its name."""
    name = call.params["LoadBalancerName"]
    backend = elb_backends[call.account][call.region]
    balancer = backend.load_balancers.get(name)
    tags = {}
    if balancer is not None:
        tags = dict(balancer.tags)
    arn = call.arn(f"loadbalancer/{name}")
    context = context_of(tags_under(_TAG_PREFIXES, tags))
    yield Access(call.action, arn, context)


def _access(call: Call, arn: str) -> Access:
    """Return the access to a resource of the ELBv2 API, with its tags as condition keys."""
    backend = elbv2_backends[call.account][call.region]
    tags = backend.tagging_service.get_tag_dict_for_resource(arn)
    context = context_of(tags_under(_TAG_PREFIXES, tags))
    return Access(call.action, arn, context)


OPERATIONS = {
    **dict.fromkeys(
        (
            *("CreateListener", "ModifyListener", "ModifyListenerAttributes", "DeleteListener"),
            *("ModifyLoadBalancerAttributes", "DeleteLoadBalancer", "DeleteTargetGroup"),
            "DeregisterTargets",
            "ModifyTargetGroup",
            "ModifyTargetGroupAttributes",
            "RegisterTargets",
        ),
        _on_resource,
    ),
    **dict.fromkeys(("CreateLoadBalancer", "CreateTargetGroup"), _creation),
    **dict.fromkeys(
        ("DeregisterInstancesFromLoadBalancer", "RegisterInstancesWithLoadBalancer"), _on_classic
    ),
    **dict.fromkeys(("AddTags", "RemoveTags"), _tags),
}
