"""The templates of `regrow protect`, and that of the document `upkeep`, which all clusters have.

The documents and the machines' rights come from the template of Regrow's own clusters. Here, the
documents call the programs that the document `programs` has delivered, and accept fewer actions.
"""

from __future__ import annotations

import json
from typing import Any

from functions.domain.etcd.upkeep import Task
from functions.domain.policy.policy import Protection
from regrow.aws import names
from regrow.aws.template_files import CLUSTER, Template, with_long_names
from regrow.deploy.journal_resources import journals_document, journals_policy
from regrow.deploy.packaging import machine_programs

STAGE = "Stage"
"""The parameter that says whether the documents may change etcd's members: `save` or `heal`."""
MACHINE_POLICY = "MachinePolicy"
_IN_AN_IMAGE = "exec python3 /opt/regrow/node/etcd.py "
_TO_SAVE = ["snapshot", "back-up-authorities"]
_UPKEEP = ["status", *(task.value for task in Task)]
_ACTIONS: dict[str, Any] = {
    "EtcdMembersDocument": None,
    "InspectDocument": None,
    "ControlPlaneDocument": {"Fn::If": ["Heals", [*_TO_SAVE, "remove", "move-leader"], _TO_SAVE]},
    "RestoreDocument": None,
}
"""The documents by their logical names, each with the values of its parameter `action`."""


def policy_name(cluster: str) -> str:
    return names.resource(cluster, "control-planes")


def programs_name(cluster: str) -> str:
    return names.resource(cluster, "programs")


def control_planes_template(cluster: str, *, back_up_authorities: bool) -> str:
    """Return the documents, and the managed policy for the role of the control planes."""
    own = with_long_names(CLUSTER.read_text())
    resources = {name: _document(own, name) for name in _ACTIONS}
    allowed = {"Fn::If": ["Heals", _UPKEEP, ["status"]]}
    resources["UpkeepDocument"] = _upkeep_document(cluster, allowed)
    resources[MACHINE_POLICY] = machine_policy(back_up_authorities=back_up_authorities)
    save, heal = Protection.SAVE.value, Protection.HEAL.value
    stage = {"Type": "String", "Default": save, "AllowedValues": [save, heal]}
    template = {
        "Parameters": {"ClusterName": own["Parameters"]["ClusterName"], STAGE: stage},
        "Conditions": {"Heals": {"Fn::Equals": [{"Ref": STAGE}, heal]}},
        "Resources": resources,
    }
    return json.dumps(template)


def programs_template(cluster: str) -> str:
    """The document carries the programs, and nearly fills a template. So it has its own stack."""
    content = machine_programs.programs_document(cluster)
    document = _resource(cluster, programs_name(cluster), content)
    return json.dumps({"Resources": {"ProgramsDocument": document}})


def upkeep_template(cluster: str, *, saves_journals: bool) -> str:
    """Return the stack for a created cluster, whose own template has no room for the programs."""
    resources = {"UpkeepDocument": _upkeep_document(cluster, _UPKEEP)}
    if saves_journals:
        name = names.resource(cluster, "journals")
        resources["JournalsDocument"] = _resource(cluster, name, journals_document())
        resources["JournalsPolicy"] = journals_policy(cluster)
    return json.dumps({"Resources": resources})


def _upkeep_document(cluster: str, actions: object) -> dict[str, Any]:
    script = machine_programs.travelling("upkeep.tasks", "'{{ action }}' '{{ first }}'", cluster)
    inputs = {"timeoutSeconds": "60", "runCommand": [script]}
    content = {
        "schemaVersion": "2.2",
        "description": "Reads or renews a control plane's certificates, and frees space in etcd",
        "parameters": {
            "action": {"type": "String", "allowedValues": actions},
            "first": {"type": "String", "default": "0", "allowedPattern": "^[0-9]{1,11}$"},
        },
        "mainSteps": [{"action": "aws:runShellScript", "name": "upkeep", "inputs": inputs}],
    }
    return _resource(cluster, names.resource(cluster, "upkeep"), content)


def _resource(cluster: str, name: str, content: dict[str, Any]) -> dict[str, Any]:
    properties = {
        "Name": name,
        "DocumentType": "Command",
        "DocumentFormat": "JSON",
        "TargetType": "/AWS::EC2::Instance",
        "UpdateMethod": "NewVersion",
        "Content": content,
        "Tags": [{"Key": "regrow:cluster", "Value": cluster}],
    }
    return {"Type": "AWS::SSM::Document", "Properties": properties}


def _document(own: Template, name: str) -> dict[str, Any]:
    document: dict[str, Any] = own["Resources"][name]
    content = document["Properties"]["Content"]
    if actions := _ACTIONS[name]:
        content["parameters"]["action"]["allowedValues"] = actions
    (step,) = content["mainSteps"]
    (command,) = step["inputs"]["runCommand"]
    _, arguments = command.split(_IN_AN_IMAGE)
    step["inputs"]["runCommand"] = [machine_programs.command(arguments)]
    return document


def machine_policy(*, back_up_authorities: bool) -> dict[str, Any]:
    """Return the managed policy for the role of the control planes."""
    own = with_long_names(CLUSTER.read_text())
    role = own["Resources"]["ControlPlaneRole"]["Properties"]
    policies = [own["Resources"]["RunCommand"]["Properties"], *role["Policies"]]
    of = {policy["PolicyName"]: policy["PolicyDocument"]["Statement"] for policy in policies}
    statements = [
        *of["run-command"],
        *of["snapshots"],
        *(of["authorities"] if back_up_authorities else ()),
    ]
    properties = {
        "ManagedPolicyName": {"Fn::Sub": policy_name("${ClusterName}")},
        "Description": "Receive Regrow's commands, and store backups of etcd",
        "PolicyDocument": {"Version": "2012-10-17", "Statement": statements},
    }
    return {"Type": "AWS::IAM::ManagedPolicy", "Properties": properties}
