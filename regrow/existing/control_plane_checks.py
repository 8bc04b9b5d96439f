"""The checks of `regrow protect`. They change nothing, and each problem names its fix."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

import yaml
from kubernetes import client

from functions.domain.etcd.ending import has_api_address
from functions.domain.objects.printable import printable
from functions.domain.objects.resources import Instance
from regrow.aws.preflight import Check
from regrow.basics.advice import follow_up
from regrow.errors import UserMustActError
from regrow.existing.cluster import ConnectedCluster
from regrow.existing.control_plane_programs import AGENT_FIX, WAKE_AGENT, online, running
from regrow.existing.control_plane_roles import MachineRole, roles_of
from regrow.existing.launch_templates import templates_of
from regrow.existing.stopping import machine_of
from regrow.existing.unsaved_files import UnsavedFiles, read_unsaved_files

_KOPS_LABEL = "kops.k8s.io/"
_NOT_FOUND = 404


def refuse_other_kinds(cluster: ConnectedCluster) -> None:
    """Raise an error with one sentence, unless kubeadm runs etcd on the control planes."""
    if reason := _other_kind(cluster):
        raise UserMustActError(
            f"Regrow cannot protect the control planes of {cluster.name}, because {reason}."
        )


def _other_kind(cluster: ConnectedCluster) -> str:
    if cluster.api.eks:
        return "on EKS, AWS runs them and their etcd"
    for suffix, name in (("+k3s", "k3s"), ("+rke2", "RKE2")):
        if suffix in cluster.kubernetes:
            return f"{name} manages its datastore and its snapshots itself"
    if any(label.startswith(_KOPS_LABEL) for node in cluster.nodes for label in node.labels):
        return "kOps manages etcd's members and backups with its own etcd-manager"
    configuration = _kubeadm_configuration(cluster.kubernetes_api)
    if configuration is None:
        return "kubeadm did not make them: there is no ConfigMap kube-system/kubeadm-config"
    if (configuration.get("etcd") or {}).get("external"):
        return "their etcd is external, and Regrow knows only members that run on control planes"
    return ""


def _kubeadm_configuration(api: Any) -> dict[str, Any] | None:
    try:
        found = client.CoreV1Api(api).read_namespaced_config_map("kubeadm-config", "kube-system")
    except client.ApiException as error:
        if error.status == _NOT_FOUND:
            return None
        raise
    try:
        return dict(yaml.safe_load((found.data or {}).get("ClusterConfiguration", "")))
    except (yaml.YAMLError, TypeError, ValueError) as error:
        raise UserMustActError(
            "The ConfigMap kube-system/kubeadm-config has no valid ClusterConfiguration, so Regrow "
            "cannot tell where etcd runs."
        ) from error


def profiles_of(cluster: ConnectedCluster) -> dict[str, set[str]]:
    """Return the instance profiles of each control plane, and of each group's new machines.

    An empty name stands for a machine without a profile.
    """
    autoscaling, ec2 = cluster.account.client("autoscaling"), cluster.account.client("ec2")
    profiles = {one.id: {_profile(one)} for one in cluster.control_plane_instances}
    return {
        group.name: {template.profile for template in templates_of(group.name, autoscaling, ec2)}
        for group in cluster.control_plane_groups
    } | profiles


def _profile(instance: Instance) -> str:
    return instance.profile.rpartition("/")[2]


def checks(
    cluster: ConnectedCluster, profiles: Mapping[str, set[str]], roles: Mapping[str, MachineRole]
) -> Iterator[Check]:
    """Check all that AWS and Kubernetes know. The machines say the rest when they get programs."""
    yield Check("ok", "kubeadm with stacked etcd")
    yield from api_address_checks(cluster)
    yield from _machines(cluster)
    yield from _groups(cluster, profiles, roles)
    yield from _agents(cluster, roles)
    yield from _roles(cluster, roles)
    yield from _files(_unsaved_files(cluster))


def api_address_checks(cluster: ConnectedCluster) -> Iterator[Check]:
    """Name the cause if the API's address would be lost with one control plane."""
    configuration = _kubeadm_configuration(cluster.kubernetes_api) or {}
    endpoint = str(configuration.get("controlPlaneEndpoint") or "")
    urls = [cluster.api.published_url, cluster.api.url]
    guide = follow_up("regrow", "runbook", "docs/protecting.md")
    fix = f"Put the API behind a load balancer. The steps: {guide}"
    if not endpoint:
        text = "kubeadm-config has no controlPlaneEndpoint, so kubeadm lets no control plane join"
        yield Check("note", text, fix)
    for instance in cluster.control_plane_instances:
        if url := has_api_address(instance, urls):
            is_cause = endpoint and has_api_address(instance, [f"https://{endpoint}"])
            cause = f"controlPlaneEndpoint is {endpoint}, so " if is_cause else ""
            yield Check(
                "note",
                printable(f"{cause}the API's address {url} belongs to {instance.id}"),
                "Regrow never chooses to terminate that machine, because the address would be "
                f"lost with it.\n{fix}",
            )


def secrets_note(cluster: ConnectedCluster) -> str:
    """Return what the plan says about the Secrets in a snapshot."""
    unsaved = _unsaved_files(cluster)
    if unsaved.has_encryption_key:
        return "Snapshots contain the encrypted Secrets, but not their key. Keep a copy of it."
    if unsaved.is_complete:
        return "Snapshots contain all Secrets."
    return "Snapshots contain all Secrets. If the API server encrypts them, their key is not saved."


def _unsaved_files(cluster: ConnectedCluster) -> UnsavedFiles:
    api = cluster.kubernetes_api
    return read_unsaved_files(_kubeadm_configuration(api) or {}, api)


def _files(unsaved: UnsavedFiles) -> Iterator[Check]:
    if not unsaved.is_complete:
        yield Check(
            "note",
            "you may not list the pods of kube-system, so the flags of static pods are not checked",
            "If the API server has --encryption-provider-config, keep a copy of its key.",
        )
    if not unsaved.files:
        return
    text, lines = "the control planes need files that Regrow does not save", []
    if unsaved.has_encryption_key:
        text = "the API server encrypts Secrets, and Regrow does not save their key"
        lines += [
            "Without that key, nobody can read the Secrets in a snapshot. It is in the file of",
            "--encryption-provider-config. With a KMS plugin, keep the plugin's key and its setup.",
            "After a rotation, keep the old key for as long as the snapshots that need it.",
        ]
    lines += [
        "A restore on a new machine needs these files, and the files that they name.",
        "Keep a copy outside the cluster:",
    ]
    for file in unsaved.files:
        only_in_pod = "" if file.is_configured else " (kubeadm-config lacks this flag: add it)"
        lines.append(f"  {printable(f'--{file.flag}={file.path}')}{only_in_pod}")
    yield Check("note", text, "\n".join(lines))


def _machines(cluster: ConnectedCluster) -> Iterator[Check]:
    instances = cluster.control_plane_instances
    alive = running(instances)
    if not alive:
        yield Check("fail", f"EC2 runs none of them in {cluster.account.region_name}")
    for node in cluster.nodes:
        machine = machine_of(node, instances)
        if node.control_plane and (machine is None or machine.id not in alive):
            yield Check("note", f"the Node {node.name} has no running EC2 instance")
    for instance in instances:
        if not instance.group:
            yield Check("note", f"{instance.id} is in no group, so Regrow never terminates it")


def _groups(
    cluster: ConnectedCluster, profiles: Mapping[str, set[str]], roles: Mapping[str, MachineRole]
) -> Iterator[Check]:
    of_workers = {group.name for group in cluster.groups}
    for group in cluster.control_plane_groups:
        if group.name in of_workers:
            text = f"{group.name} has both workers and control planes"
            yield Check("fail", text, "Give the control planes a group of their own.")
        if profiles[group.name] - roles.keys():
            text = f"new machines of {group.name} get no IAM role"
            yield Check("fail", text, "Name an instance profile in its launch template.")


def _agents(cluster: ConnectedCluster, roles: Mapping[str, MachineRole]) -> Iterator[Check]:
    alive = running(cluster.control_plane_instances)
    reached = online(alive, cluster.account.client("ssm"))
    for instance in cluster.control_plane_instances:
        if instance.id not in alive:
            continue
        role = roles.get(_profile(instance))
        silent = f"Systems Manager does not reach {instance.id}"
        if role is None:
            yield Check("fail", f"{instance.id} has no IAM role", _role_fix(instance))
        elif instance.id in reached:
            yield Check("ok", f"{instance.id} has the SSM Agent and the role {role.name}")
        elif role.has_policy:
            yield Check("fail", silent, AGENT_FIX)
        else:
            fix = f"The plan gives its role the permissions for that, and then waits.\n{WAKE_AGENT}"
            yield Check("note", silent, fix)


def _role_fix(instance: Instance) -> str:
    if instance.profile:
        options = ("--instance-profile-name", _profile(instance), "--role-name", "ROLE")
        return follow_up("aws", "iam", "add-role-to-instance-profile", *options)
    options = ("--instance-id", instance.id, "--iam-instance-profile", "Name=PROFILE")
    return follow_up("aws", "ec2", "associate-iam-instance-profile", *options)


def _roles(cluster: ConnectedCluster, roles: Mapping[str, MachineRole]) -> Iterator[Check]:
    iam = cluster.account.client("iam")
    of_workers = roles_of(map(_profile, cluster.instances), cluster.name, iam).values()
    for role in dict.fromkeys(roles.values()):
        if not role.has_policy:
            yield Check(
                "note",
                f"the role {role.name} lacks Regrow's policy for Run Command and backups",
                "The plan attaches it. If code such as Terraform makes the role, attach it there, "
                f"too:\n{role.policy}",
            )
        if role in of_workers:
            yield Check(
                "note",
                f"workers have the role {role.name} too, so they could overwrite snapshots",
                "To prevent that, give the control planes a role of their own.",
            )
