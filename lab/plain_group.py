"""The control planes of a plain cluster, in an Auto Scaling group behind a load balancer.

Their image has none of Regrow's files. The first version of their launch template runs `kubeadm
init`. The second one has the join script, which waits until its instance is in service.
"""

from __future__ import annotations

import json
import re
import shutil
from base64 import b64decode, b64encode
from collections.abc import Mapping, Sequence
from typing import Any

from lab.cluster import API_ADDRESS, Cluster, wait_for
from lab.paths import PLAIN_TAG, WorldError

GROUP = "control-planes-asg"
"""Also the name of their role, their instance profile and their launch template."""
OWN_SETTINGS = {
    "certificateKey": "0123456789abcdef" * 4,
    "localAPIEndpoint": {"advertiseAddress": "$address"},
}
_BEGINNING = """#!/bin/sh
set -eu
imds=http://169.254.169.254/latest
meta() {
  token=$(curl -sSf -X PUT -H 'X-aws-ec2-metadata-token-ttl-seconds: 60' $imds/api/token)
  curl -sSf -H "X-aws-ec2-metadata-token: $token" "$imds/meta-data/$1"
}
address=$(meta local-ipv4)
"""
# kubeadm lets the uploaded certificates expire after two hours, with the token that owns them.
# The load balancer may not forward to this machine yet.
_INIT = """kubeadm init --config /tmp/kubeadm.json --upload-certs
kubectl --kubeconfig /etc/kubernetes/admin.conf --server "https://$address:6443" -n kube-system \\
  patch secret kubeadm-certs --type merge --patch '{"metadata": {"ownerReferences": null}}'
"""
# The machines have no AWS CLI, so curl signs the request.
_AWAIT_SERVICE = """keys=$(meta "iam/security-credentials/$(meta iam/security-credentials/)")
key() { echo "$keys" | python3 -ISc "import json, sys; print(json.load(sys.stdin)['$1'])"; }
login=$(key AccessKeyId):$(key SecretAccessKey) session=$(key Token) id=$(meta instance-id)
until curl -sSf --aws-sigv4 "aws:amz:$AWS_REGION:autoscaling" --user "$login" \\
  -H "X-Amz-Security-Token: $session" "$AWS_ENDPOINT_URL/" -d Version=2011-01-01 \\
  -d Action=DescribeAutoScalingInstances -d "InstanceIds.member.1=$id" | grep -q '>InService<'
do sleep 2; done
"""
_JOIN = f"{_AWAIT_SERVICE}exec kubeadm join --config /tmp/kubeadm.json\n"
_RIGHTS = [
    "autoscaling:DescribeAutoScalingInstances",
    "ssm:UpdateInstanceInformation",
    "ec2messages:*",
    "ssmmessages:*",
]
"""The join script needs the first one, and the SSM Agent the others."""
_ENDED = re.compile(r"user data ended with exit code (-?\d+)")


def require_curl() -> None:
    if not shutil.which("curl", path="/usr/local/bin:/usr/bin"):
        raise WorldError("The join script of these control planes needs curl: install it.")


def register_image(ec2: Any) -> str:
    image = ec2.register_image(Name="plain")["ImageId"]
    ec2.create_tags(Resources=[image], Tags=[{"Key": PLAIN_TAG, "Value": "yes"}])
    return str(image)


def scripts(init: str, registration: Mapping[str, Any], token: str) -> list[str]:
    """Return the user data of the first control plane, and that of all others."""
    discovery = {
        "apiServerEndpoint": f"{API_ADDRESS}:6443",
        "token": token,
        "unsafeSkipCAVerification": True,
    }
    join = {
        "apiVersion": "kubeadm.k8s.io/v1beta4",
        "kind": "JoinConfiguration",
        "discovery": {"bootstrapToken": discovery},
        "controlPlane": OWN_SETTINGS,
        "nodeRegistration": registration,
    }
    return [
        f"{_BEGINNING}cat > /tmp/kubeadm.json <<END\n{configuration}\nEND\n{commands}"
        for configuration, commands in ((init, _INIT), (json.dumps(join, indent=1), _JOIN))
    ]


def create(
    cluster: Cluster,
    launch: Mapping[str, Any],
    subnets: Sequence[Mapping[str, Any]],
    user_data: Sequence[str],
) -> None:
    """Create the group with its first machine. `launch` has the fields of a launch template."""
    ec2 = cluster.client("ec2")
    profile = {"IamInstanceProfile": {"Name": _create_profile(cluster.client("iam"))}}
    for_init, for_join = (
        {**launch, **profile, "UserData": b64encode(script.encode()).decode()}
        for script in user_data
    )
    ec2.create_launch_template(LaunchTemplateName=GROUP, LaunchTemplateData=for_init)
    ec2.create_launch_template_version(LaunchTemplateName=GROUP, LaunchTemplateData=for_join)
    cluster.client("autoscaling").create_auto_scaling_group(
        AutoScalingGroupName=GROUP,
        MinSize=1,
        MaxSize=7,
        DesiredCapacity=1,
        VPCZoneIdentifier=",".join(subnet["SubnetId"] for subnet in subnets),
        LaunchTemplate={"LaunchTemplateName": GROUP, "Version": "1"},
        TargetGroupARNs=[_create_load_balancer(cluster.client("elbv2"), subnets)],
    )


def grow(cluster: Cluster, count: int) -> None:
    """Add one machine after the other, because two joins at once can cost etcd its quorum."""
    for size in range(1, count + 1):
        wait_for(f"kubeadm on control plane {size}", lambda: _have_joined(cluster), every_s=1)
        cluster.client("autoscaling").update_auto_scaling_group(
            AutoScalingGroupName=GROUP,
            DesiredCapacity=min(size + 1, count),
            LaunchTemplate={"LaunchTemplateName": GROUP, "Version": "$Latest"},
        )


def join_at_boot(cluster: Cluster) -> None:
    """Give new machines a join script that does not wait until their instance is in service."""
    change_script(cluster, _AWAIT_SERVICE, "")


def change_script(cluster: Cluster, old: str, new: str) -> None:
    """Replace a text in the join script, in a new version of the launch template."""
    ec2 = cluster.client("ec2")
    (latest,) = ec2.describe_launch_template_versions(
        LaunchTemplateName=GROUP, Versions=["$Latest"]
    )["LaunchTemplateVersions"]
    launch = latest["LaunchTemplateData"]
    script = b64decode(launch["UserData"]).decode().replace(old, new)
    ec2.create_launch_template_version(
        LaunchTemplateName=GROUP,
        LaunchTemplateData=launch | {"UserData": b64encode(script.encode()).decode()},
    )


def _have_joined(cluster: Cluster) -> bool:
    members, desired = cluster.members(GROUP)
    codes = {machine: exit_code(cluster, machine) for machine in members}
    for machine, code in codes.items():
        if code:
            raise WorldError(f"The user data of {machine} has failed:\n{console(cluster, machine)}")
    return list(codes.values()) == [0] * desired


def exit_code(cluster: Cluster, machine: str) -> int | None:
    """Return the exit code of the machine's user data, or None if that has not ended."""
    ended = _ENDED.search(console(cluster, machine))
    return int(ended[1]) if ended else None


def console(cluster: Cluster, machine: str) -> str:
    """Return the last lines of the machine's console."""
    log = cluster.world.place.machine(machine).console
    lines = log.read_text(errors="replace").splitlines() if log.exists() else []
    return "\n".join(lines[-30:])


def _create_profile(iam: Any) -> str:
    def policy(**statement: Any) -> str:
        statements = [{"Effect": "Allow", **statement}]
        return json.dumps({"Version": "2012-10-17", "Statement": statements})

    of_ec2 = policy(Principal={"Service": "ec2.amazonaws.com"}, Action="sts:AssumeRole")
    iam.create_role(RoleName=GROUP, AssumeRolePolicyDocument=of_ec2)
    rights = policy(Action=_RIGHTS, Resource="*")
    iam.put_role_policy(RoleName=GROUP, PolicyName="own", PolicyDocument=rights)
    iam.create_instance_profile(InstanceProfileName=GROUP)
    iam.add_role_to_instance_profile(InstanceProfileName=GROUP, RoleName=GROUP)
    return GROUP


def _create_load_balancer(elbv2: Any, subnets: Sequence[Mapping[str, Any]]) -> str:
    """Return the ARN of its target group."""
    first, *others = ({"SubnetId": subnet["SubnetId"]} for subnet in subnets)
    (balancer,) = elbv2.create_load_balancer(
        Name="api",
        Type="network",
        Scheme="internal",
        SubnetMappings=[first | {"PrivateIPv4Address": API_ADDRESS}, *others],
    )["LoadBalancers"]
    (targets,) = elbv2.create_target_group(
        Name="api",
        VpcId=subnets[0]["VpcId"],
        Protocol="TCP",
        Port=6443,
        TargetType="instance",
        HealthCheckProtocol="HTTPS",
        HealthCheckPath="/readyz",
        HealthCheckIntervalSeconds=5,
        HealthCheckTimeoutSeconds=4,
        HealthyThresholdCount=2,
        UnhealthyThresholdCount=2,
        Matcher={"HttpCode": "200"},
    )["TargetGroups"]
    arn = str(targets["TargetGroupArn"])
    # Otherwise a machine cannot reach itself, and `kubeadm init` loses its connections.
    switched_off = ("preserve_client_ip", "target_health_state.unhealthy.connection_termination")
    attributes = {f"{name}.enabled": "false" for name in switched_off}
    # With AWS's default, each scale-in waits five minutes.
    attributes["deregistration_delay.timeout_seconds"] = "10"
    elbv2.modify_target_group_attributes(
        TargetGroupArn=arn,
        Attributes=[{"Key": key, "Value": value} for key, value in attributes.items()],
    )
    elbv2.create_listener(
        LoadBalancerArn=balancer["LoadBalancerArn"],
        Protocol="TCP",
        Port=6443,
        DefaultActions=[{"Type": "forward", "TargetGroupArn": arn}],
    )
    return arn
