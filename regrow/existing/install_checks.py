"""The checks of `regrow install`. They change nothing, and each problem names its fix."""

from __future__ import annotations

import sys
from collections.abc import Callable, Container, Iterator
from ipaddress import ip_address
from typing import Any
from urllib.parse import urlsplit

from kubernetes import client

from functions.control_planes.api_outage import api_address_warnings
from functions.domain.objects.printable import command_line
from functions.domain.objects.resources import CLUSTER_TAG
from functions.domain.policy.size_limit import size_warnings
from regrow.aws.global_names import GlobalNames
from regrow.aws.groups import groups_with
from regrow.aws.lookups import if_allowed
from regrow.aws.preflight import Check
from regrow.aws.private_subnet import private_subnet_advice
from regrow.aws.quotas import concurrency_checks
from regrow.aws.template_files import REMEDIATOR, SNAPSHOTS, with_long_names
from regrow.aws.way_out import endpoint_warnings, refuse_closed_subnets
from regrow.basics.advice import follow_up
from regrow.basics.errors import DeploymentError
from regrow.basics.version import numbers_of
from regrow.cluster.file.existing_spec import OUTSIDE_VPC
from regrow.deploy.deploying import reject_ended_runtime
from regrow.deploy.packaging.chalice_project import Network
from regrow.deploy.previous import Origin, PreviousDeployment
from regrow.errors import NotReadError, aws_errors
from regrow.existing import termination_handler
from regrow.existing.api_server import doubt_about_name
from regrow.existing.aws_rights import denied_actions
from regrow.existing.cluster import ConnectedCluster, ExistingCluster
from regrow.existing.eks import CONFIG_MAP_ONLY, EksCluster
from regrow.existing.group_tags import other_hook_notes
from regrow.existing.kubelet_port import PORT, missing_rules
from regrow.existing.owners import limits
from regrow.installation import Account

_OLDEST_KUBERNETES = (1, 30)
"""Admission policies, which limit the functions, are stable since this version."""
_SIGNS_OF_CODE = ("aws:cloudformation:stack-name", "terraform", "opentofu", "pulumi")
_OTHER_HEALERS = (termination_handler.NAME, "karpenter", "descheduler")


def checks(
    cluster: ConnectedCluster, api: Any, account: Account, removed_hooks: Container[str] = ()
) -> Iterator[Check]:
    """Check what can be checked before anything is changed.

    All checks run even if an earlier check fails, so that the user sees all problems at once.
    """
    yield _version(cluster.kubernetes)
    yield from _name(cluster.previous)
    yield from _groups(cluster)
    autoscaling = account.client("autoscaling")
    yield from _empty_groups(cluster, autoscaling)
    yield from _other_hooks(cluster, autoscaling, removed_hooks)
    yield _rights(api)
    sts = account.client("sts")
    iam = account.client("iam")
    yield _aws_rights(sts, iam)
    yield from concurrency_checks(account.client("lambda"))
    python_version = sys.version_info[:2]
    yield from _python(account.session, python_version)
    yield from _access(cluster.api.eks)
    yield from _api_address(cluster)
    yield from _api_name(cluster.api.url)
    ec2 = account.client("ec2")
    yield from _outgoing_network(cluster.network, cluster.api.url, ec2)
    yield _kubelet_port(cluster, ec2)
    yield from _other_healers(api)


def _version(version: str) -> Check:
    """Check that the API server, with a version such as v1.31.2, is new enough."""
    if numbers_of(version) < _OLDEST_KUBERNETES:
        return Check("fail", f"Kubernetes {version}", "Regrow needs Kubernetes 1.30 or newer.")
    return Check("ok", f"Kubernetes {version}")


def _name(previous: PreviousDeployment) -> Iterator[Check]:
    """Check that no other region has the name of a new installation.

    Only `regrow protect` needs the bucket, so its name gets a note.
    """
    if previous.origin is not Origin.NONE:
        return
    unchecked: list[str] = []
    lookup = GlobalNames(previous.cluster, previous.session, unchecked.append)
    rename = "Use another name: " + follow_up("regrow", "install", "--cluster", lookup.other_name)
    if conflict := lookup.first_conflict(with_long_names(REMEDIATOR.read_text())):
        yield Check("fail", conflict, rename)
    elif conflict := lookup.first_conflict(with_long_names(SNAPSHOTS.read_text())):
        yield Check("note", f"Regrow cannot protect the control planes later: {conflict}", rename)
    yield from (Check("note", text) for text in unchecked[:1])


def _groups(cluster: ExistingCluster) -> Iterator[Check]:
    """Check that there is a group to manage. Note groups that are made by code or left out.

    A group seems to be made by code if a key or a value of its tags names a tool such as Terraform.
    """
    if not cluster.groups:
        yield Check(
            "fail",
            "no worker belongs to an Auto Scaling group",
            "Regrow replaces machines through their groups.",
        )
    for group in cluster.groups:
        pairs = [f"{key}={value}" for key, value in group.tags.items()]
        tags = " ".join(pairs).lower()
        seems_made_by_code = any(sign in tags for sign in _SIGNS_OF_CODE)
        if owned := limits(group):
            yield Check("note", owned)
        elif seems_made_by_code:
            yield Check(
                "note",
                f"{group.name} seems to be made by code. Put the tags below into that code, too.",
            )
    yield from (Check("note", reason) for reason in cluster.left_out)
    yield from (Check("note", text) for text in size_warnings(len(cluster.nodes)))


def _empty_groups(cluster: ExistingCluster, autoscaling: Any) -> Iterator[Check]:
    """Regrow finds a group by its Nodes. An empty one in the same subnets may belong here too."""
    own = {group.name for group in (*cluster.groups, *cluster.control_plane_groups)}
    found = {one["AutoScalingGroupName"]: one for one in groups_with({}, autoscaling)}
    subnets = {
        name: set(one.get("VPCZoneIdentifier", "").split(",")) for name, one in found.items()
    }
    used = {subnet for name in own & found.keys() for subnet in subnets[name]} - {""}
    for name, group in sorted(found.items()):
        is_known = name in own or any(tag["Key"] == CLUSTER_TAG for tag in group["Tags"])
        if not is_known and not group["Instances"] and subnets[name] & used:
            yield Check(
                "note",
                f"{name} has no machine, so Regrow leaves it out.",
                "If it belongs to this cluster, run this command again while it has a Node.",
            )


def _rights(api: Any) -> Check:
    """Ask the API server whether the user may do what the installation does.

    It asks only about creating ClusterRoleBindings, and takes that answer for all objects.
    """
    request = {
        "verb": "create",
        "group": "rbac.authorization.k8s.io",
        "resource": "clusterrolebindings",
    }
    review = {"spec": {"resourceAttributes": request}}
    authorization = client.AuthorizationV1Api(api)
    answer = authorization.create_self_subject_access_review(review)
    if answer.status.allowed:
        return Check("ok", "you may create ClusterRoles and ServiceAccounts")
    return Check(
        "fail",
        "you may not create ClusterRoleBindings",
        "Ask an administrator of the cluster to run this command.",
    )


def _aws_rights(sts: Any, iam: Any) -> Check:
    """Check the user's rights in AWS.

    A denial is only a note. The simulator also denies actions that a policy allows for some
    resources, or under conditions.
    """
    try:
        with aws_errors():
            denied = denied_actions(sts, iam)
    except NotReadError:
        return Check(
            "note", "your AWS permissions could not be checked. AWS will name a missing one."
        )
    if denied:
        text = f"your AWS identity seems to lack {', '.join(denied)}"
        advice = (
            "Use another --profile, or let others install: --write DIR\n"
            "Ignore this if you have the policies of `regrow policy install`."
        )
        return Check("note", text, advice)
    return Check("ok", "you may create CloudFormation stacks, IAM roles and Lambda functions")


def _python(session: Any, version: tuple[int, int]) -> Iterator[Check]:
    """Check that Lambda offers this Python, because the functions get the same version."""
    try:
        reject_ended_runtime(session, version)
    except DeploymentError as error:
        yield Check("fail", "the functions cannot use this version of Python", str(error))


def _other_hooks(
    cluster: ExistingCluster, autoscaling: Any, removed: Container[str] = ()
) -> Iterator[Check]:
    """Note each lifecycle hook that is not Regrow's, because machines keep waiting for it."""
    for note in other_hook_notes(cluster.groups, autoscaling, removed):
        yield Check("note", note)


def _access(eks: EksCluster | None) -> Iterator[Check]:
    """Check that the cluster uses access entries, because the functions' roles need them.

    AWS does not allow a change back to CONFIG_MAP.
    """
    if eks and eks.authentication == CONFIG_MAP_ONLY:
        access = ("--access-config", "authenticationMode=API_AND_CONFIG_MAP")
        command = follow_up("aws", "eks", "update-cluster-config", "--name", eks.name, *access)
        yield Check(
            "fail",
            f"the EKS cluster {eks.name} does not use access entries",
            f"{command}  (cannot be undone)",
        )
    elif eks:
        yield Check("ok", f"EKS cluster {eks.name}: the functions log in with their own roles")


def _api_address(cluster: ExistingCluster) -> Iterator[Check]:
    with_address = follow_up("regrow", "install", "--api", "HOST:PORT")
    for warning in api_address_warnings(cluster.api.url, cluster.nodes):
        yield Check("note", warning, f"Name a load balancer: {with_address}")


def _api_name(url: str, doubt: Callable[[str], str | None] = doubt_about_name) -> Iterator[Check]:
    """Note a name of the API that may exist only in the machines' /etc/hosts."""
    if reason := doubt(url):
        host = urlsplit(url).hostname or ""
        yield Check(
            "note",
            f"the functions need the name {host} in DNS, but {reason}",
            "Ignore this if the VPC resolves the name, for example with a private hosted zone.\n"
            f"To be sure, run this on a worker: {command_line('grep', '-F', host, '/etc/hosts')}\n"
            "If only that file has the name, use an address that is in the API server's "
            f"certificate: {follow_up('regrow', 'install', '--api', 'HOST:PORT')}",
        )


def _outgoing_network(network: Network | None, api_url: str, ec2: Any) -> Iterator[Check]:
    """Check that the functions can reach AWS from their subnets.

    Functions in a VPC have no public address, so they do not work in public subnets. Outside of a
    VPC, they only reach a public API.
    """
    other_subnets = "Name other subnets: " + follow_up(
        "regrow", "install", "--subnet-ids", "A,B", "--security-group-ids", "SG"
    )
    if not network or not network.subnet_ids:
        if _is_private(api_url):
            text = f"the functions would run outside of a VPC, and not reach the API at {api_url}"
            yield Check("fail", text, other_subnets)
            return
        yield Check("note", "the functions run outside of a VPC, so the API must be public")
        return
    subnet_ids = ", ".join(network.subnet_ids)
    security_group_ids = ", ".join(network.security_group_ids)
    answer = ec2.describe_subnets(SubnetIds=list(network.subnet_ids))
    subnets = answer["Subnets"]
    try:
        vpc = subnets[0]["VpcId"]
        refuse_closed_subnets(network.subnet_ids, vpc, ec2)
    except DeploymentError as error:
        problem = str(error).removeprefix("network.subnets has ")
        fix = f"{problem}.\n{other_subnets}"
        if not _is_private(api_url):
            fix += (
                f"\nIf everybody may reach the API at {api_url}, the functions can also run "
                f"outside of a VPC: {follow_up('regrow', 'install', '--subnet-ids', OUTSIDE_VPC)}"
            )
        with if_allowed(lambda _: None):
            if commands := private_subnet_advice(subnets, network.security_group_ids, ec2):
                fix += f"\n{commands}"
        text = f"the functions would run in {subnet_ids} with {security_group_ids}"
        yield Check("fail", text, fix)
        return
    yield Check("ok", f"the functions run in {subnet_ids} with {security_group_ids}")
    notes: list[str] = []
    with if_allowed(notes.append):
        notes += endpoint_warnings(network.subnet_ids, vpc, ec2)
    yield from (Check("note", text) for text in notes)


def _kubelet_port(cluster: ExistingCluster, ec2: Any) -> Check:
    """Check that the functions can probe a silent host. Regrow heals without that, but later."""
    port = f"TCP port {PORT} of the workers"
    consequence = "so pods would leave a dead host only after minutes"
    if not cluster.network or not cluster.network.subnet_ids:
        return Check("note", f"functions outside of a VPC cannot reach {port}, {consequence}")
    try:
        with aws_errors():
            missing = missing_rules(cluster.network, [one.id for one in cluster.instances], ec2)
    except NotReadError as error:
        return Check("note", f"the security groups could not be checked for {port}", error.message)
    if not missing:
        return Check("ok", f"the security groups let the functions reach {port}")
    commands = "\n".join(follow_up(*rule.command) for rule in missing)
    return Check("note", f"security groups keep the functions from {port}, {consequence}", commands)


def _is_private(url: str) -> bool:
    """Return whether the URL's host is an IP address that the internet cannot reach.

    A host name is not resolved, and counts as public.
    """
    try:
        host = urlsplit(url).hostname or ""
        return not ip_address(host).is_global
    except ValueError:
        return False


def _other_healers(api: Any) -> Iterator[Check]:
    """Note other programs that drain Nodes, by the names of DaemonSets and Deployments."""
    apps = client.AppsV1Api(api)
    running = [
        *apps.list_daemon_set_for_all_namespaces().items,
        *apps.list_deployment_for_all_namespaces().items,
    ]
    names = {workload.metadata.name for workload in running}
    for healer in _OTHER_HEALERS:
        is_running = any(healer in name for name in names)
        if is_running:
            text, fix = f"{healer} runs here too. Both may evict the pods of a Node.", ""
            if healer == termination_handler.NAME:
                text += " If it uses a lifecycle hook, that slows the replacement of a dead host."
                fix = "To take over from it: regrow runbook docs/from-nth.md"
            yield Check("note", text, fix)
