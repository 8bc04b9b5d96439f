"""The reason for each API call. The benchmark fails if a counted call has no reason here."""

from __future__ import annotations

from collections.abc import Mapping

from lab.bench.counting import Called

_EVERYWHERE: Mapping[str, str] = {
    "ssm:GetParameter": "read the function's credentials for Kubernetes",
}
_REASONS: Mapping[str, Mapping[str, str]] = {
    "intake": {
        "sqs:SendMessage": "order a pass for each machine that an event names",
        "lambda:Invoke": "let `remediate` cordon a machine before its pass",
        "sns:Publish": "pass on that an alarm has cleared",
    },
    "remediate": {
        "autoscaling:CompleteLifecycleAction": "let Auto Scaling continue with the machine",
        "autoscaling:DescribeAutoScalingGroups": "find the machine's group and its lifecycle state",
        "autoscaling:DescribeAutoScalingInstances": "check whether a lifecycle hook waits now",
        "autoscaling:DescribeLifecycleHooks": "find Regrow's own hooks",
        "autoscaling:RecordLifecycleActionHeartbeat": "extend the hook, every 20 s",
        "dynamodb:BatchGetItem": "read the records of all machines of a batch",
        "dynamodb:DeleteItem": "delete a record that is no longer needed",
        "dynamodb:GetItem": "read the machine's records, its case, and earlier Lease readings",
        "dynamodb:PutItem": "write the history, a Lease reading and what was reported",
        "dynamodb:Query": "read cases, pauses, joins, approvals and failed launches",
        "dynamodb:TransactWriteItems": "open or close a case together with its slot",
        "dynamodb:UpdateItem": "change the phase of a case",
        "autoscaling:DescribeInstanceRefreshes": "check for a running instance refresh",
        "autoscaling:StartInstanceRefresh": "let Auto Scaling replace outdated workers",
        "autoscaling:CancelInstanceRefresh": "stop or interrupt a renewal",
        "autoscaling:SetInstanceProtection": "keep current workers out of a refresh",
        "autoscaling:DescribeScalingActivities": "find a failed launch of a renewal",
        "ec2:DescribeLaunchTemplateVersions": "find out which machines are outdated",
        "ec2:DescribeImages": "check that the image of a renewal may join",
        "autoscaling:TerminateInstanceInAutoScalingGroup": "replace an unhealthy machine",
        "ec2:DescribeInstanceStatus": "read scheduled maintenance and status checks",
        "ec2:TerminateInstances": "end a dead host without waiting for its shutdown",
        "ec2:RebootInstances": "reboot an unhealthy machine",
        "ec2:DescribeInstances": "read the state of the instance, which proves that it is dead",
        "ec2:GetConsoleOutput": "find out why a machine did not join",
        "elasticloadbalancing:DeregisterTargets": "stop new requests to a machine that leaves",
        "elasticloadbalancing:DescribeTargetHealth": "check whether its requests still run",
        "elasticloadbalancing:DeregisterInstancesFromLoadBalancer": "stop new requests",
        "elasticloadbalancing:DescribeInstanceHealth": "check its requests",
        "elasticloadbalancing:DescribeLoadBalancers": "find classic load balancers in its VPC",
        "elasticloadbalancing:DescribeTargetGroups": "find target groups in its VPC",
        "lambda:InvokeFunction": "call `mint` or `approve`",
        "lambda:Invoke": "call `mint` or `approve`",
        "sns:Publish": "send an alert",
        "ec2:DescribeSpotInstanceRequests": "check whether EC2 interrupts a control plane",
        "ssm:SendCommand": "ask about etcd, change etcd, or restart a service",
        "ssm:GetCommandInvocation": "read the result of the command",
        "sqs:SendMessage": "order the next pass",
        "sqs:ChangeMessageVisibility": "limit how long a crash holds the messages of a batch",
        "sqs:DeleteMessage": "release the finished machines of a slow batch",
        "create pods/eviction": "evict each pod within its disruption budget",
        "create events": "show on the Node what Regrow did",
        "delete nodes": "delete the Node of a dead instance",
        "delete pods": "delete each pod of a dead machine",
        "get nodes": "read the machine's Node, again before each change",
        "get leases": "check when the kubelet last renewed its Lease",
        "list leases": "find silent kubelets, and check all before a repair",
        "get persistentvolumeclaims": "check whether a pod can move without its volume",
        "get poddisruptionbudgets": "find the budget that blocks a pod",
        "list nodes": "find Nodes by machine, and Nodes for pods",
        "list poddisruptionbudgets": "find pods that share a budget",
        "list pods": "read the pods on the Node",
        "list volumeattachments": "keep the Node until its volumes are detached",
        "patch nodes": "cordon or taint the Node, or undo that",
    },
    "sweep": {
        "sns:Publish": "send an alert",
        "arc-zonal-shift:ListManagedResources": "read the zonal shifts of groups that allow them",
        "autoscaling:DescribeAutoScalingGroups": "read all groups with their instances",
        "dynamodb:GetItem": "read earlier Lease readings, and what was reported",
        "dynamodb:PutItem": "write a Lease reading, its own time, and first records",
        "autoscaling:DescribeLifecycleHooks": "check how a group is set up",
        "elasticloadbalancing:DescribeTags": "check that Regrow may change its load balancers",
        "dynamodb:Query": "read cases, records, joins, repairs, circuit breakers and stored alerts",
        "ec2:DescribeInstanceStatus": "find maintenance without an event, and failed checks",
        "ec2:DescribeInstances": "read the states of all instances",
        "ec2:DescribeSpotInstanceRequests": "find interruptions without an event",
        "lambda:Invoke": "call `approve`, because renewals have no case",
        "lambda:InvokeFunction": "call `approve`, because renewals have no case",
        "sqs:SendMessage": "order the Lease checks, and a pass for each machine that needs one",
        "list leases": "check when each kubelet last renewed its Lease",
        "list nodes": "compare all Nodes with all machines",
        "list pods": "check etcd's pods, and count pending pods",
        "patch configmaps": "publish metrics for Prometheus",
    },
    "mint": {
        "autoscaling:DescribeAutoScalingGroups": "check the machine's group and its role",
        "dynamodb:PutItem": "write the join record before and after each change",
        "dynamodb:Query": "read the join records of the instance",
        "dynamodb:GetItem": "read until when the machine may join",
        "ec2:DescribeImages": "read the version of the image",
        "ec2:DescribeInstances": "read the instance",
        "ssm:DeleteParameter": "delete the bundle when the machine is in service",
        "ssm:ListTagsForResource": "find the bundle's token",
        "ssm:PutParameter": "write the bundle, which only this instance can read",
        "create secrets": "make the token",
        "create subjectaccessreviews": "check that the cluster approves no certificate by itself",
        "delete secrets": "delete the token when the machine is in service",
        "get /version/": "read the version that the image must have",
        "get configmaps": "check that no token signs `cluster-info`",
        "get nodes": "check that no other Node has the name",
    },
    "approve": {
        "autoscaling:DescribeAutoScalingGroups": "compare the machine's group with its record",
        "dynamodb:GetItem": "check that no other launch has used the client key",
        "dynamodb:PutItem": "write the approval and the key before the answer",
        "dynamodb:Query": "read join records and approvals",
        "dynamodb:DeleteItem": "delete a record that is no longer needed",
        "ec2:DescribeInstances": "read the instance",
        "get nodes": "read the Node that asks for a serving certificate",
        "get certificatesigningrequests": "read the issued certificate",
        "list certificatesigningrequests": "find pending requests",
        "update certificatesigningrequests/approval": "approve or deny exactly this request",
    },
}


def reason_of(called: Called) -> str | None:
    """Return why the function makes this call, or None if no reason is listed.

    A function's own reason wins over a reason that holds for all functions.
    """
    own_reasons = _REASONS.get(called.function, {})
    return own_reasons.get(called.action) or _EVERYWHERE.get(called.action)
