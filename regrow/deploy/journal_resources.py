"""The document with which machines save their journals, and their right to store them."""

from __future__ import annotations

import json
import shlex
from typing import Any

from functions.domain.machine.known_lines import CAUSES, REMOVED, SECRETS
from regrow.aws import names


def journals_script() -> str:
    causes = [(name, cause.pattern) for name, cause in CAUSES.items()]
    rules = json.dumps({"secrets": SECRETS, "removed": REMOVED, "causes": causes})
    return (
        "cd /opt/regrow && "
        f"exec python3 -m node.journals '{{{{ first }}}}' '{{{{ second }}}}' {shlex.quote(rules)}"
    )


def journals_document() -> dict[str, Any]:
    argument = {"type": "String", "allowedPattern": "^[A-Za-z0-9:/._-]{1,256}$"}
    inputs = {"timeoutSeconds": "30", "runCommand": [journals_script()]}
    return {
        "schemaVersion": "2.2",
        "description": "Stores the end of a machine's journals in S3, without secrets",
        "parameters": {
            "action": {"type": "String", "allowedValues": ["save-journals"]},
            "first": argument,
            "second": argument,
        },
        "mainSteps": [{"action": "aws:runShellScript", "name": "journals", "inputs": inputs}],
    }


def journals_policy(cluster: str) -> dict[str, Any]:
    """Each machine writes only below its own ARN, and reads nothing."""
    bucket = names.snapshot_bucket(cluster, "${AWS::AccountId}")
    own = f"arn:${{AWS::Partition}}:s3:::{bucket}/journals/${{!ec2:SourceInstanceARN}}/*"
    statement = {
        "Effect": "Allow",
        "Action": "s3:PutObject",
        "Resource": {"Fn::Sub": own},
        "Condition": {"StringEquals": {"aws:ResourceAccount": {"Ref": "AWS::AccountId"}}},
    }
    properties = {
        "ManagedPolicyName": names.resource(cluster, "journals"),
        "Description": "Store the own journals before a repair",
        "Roles": [names.resource(cluster, role) for role in ("worker", "control-plane")],
        "PolicyDocument": {"Version": "2012-10-17", "Statement": [statement]},
    }
    return {"Type": "AWS::IAM::ManagedPolicy", "Properties": properties}
