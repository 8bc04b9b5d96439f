"""The MutatingAdmissionPolicy that gives pods a token for AWS, their role and their region."""

from __future__ import annotations

import json
from collections.abc import Mapping

from regrow.cluster.workloads.roles import AUDIENCE

SINCE = (1, 36)
FOLDER = "/var/run/secrets/regrow/aws"
_NAME = "regrow-pod-roles"
_ACCOUNT = 'request.namespace + "/" + object.spec.?serviceAccountName.orValue("")'
# A token lasts a day, so that pods keep their roles while the API is away. ApplyConfiguration
# cannot write this volume, because its sources are an atomic list.
_VOLUME = f"""{{"name": dyn("{_NAME}"), "projected": dyn({{"sources": [{{"serviceAccountToken":
  {{"audience": dyn("{AUDIENCE}"), "path": dyn("token"),
   "expirationSeconds": dyn(86400)}}}}]}})}}"""
_ADD_VOLUME = f"""!has(object.spec.volumes)
  ? [JSONPatch{{op: "add", path: "/spec/volumes", value: [{_VOLUME}]}}]
  : [JSONPatch{{op: "add", path: "/spec/volumes/-", value: {_VOLUME}}}]
      .filter(patch, !object.spec.volumes.exists(volume, volume.name == "{_NAME}"))"""


def policy(arns: Mapping[str, str], region: str) -> str:
    """`arns` has the role of each NAMESPACE/NAME."""
    roles = f"dyn({json.dumps(arns, sort_keys=True)})"
    # Each entry has a name, a value, and a second name. A container that sets either keeps its own.
    variables = f"""[
      ["AWS_ROLE_ARN", string({roles}[{_ACCOUNT}]), ""],
      ["AWS_WEB_IDENTITY_TOKEN_FILE", "{FOLDER}/token", ""],
      ["AWS_STS_REGIONAL_ENDPOINTS", "regional", ""],
      ["AWS_REGION", {json.dumps(region)}, "AWS_DEFAULT_REGION"],
      ["AWS_DEFAULT_REGION", {json.dumps(region)}, "AWS_REGION"]]"""
    containers = ", ".join(map(_equipped, ("initContainers", "containers")))
    pods = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}
    spec = {
        "failurePolicy": "Fail",
        "reinvocationPolicy": "IfNeeded",
        "matchConstraints": {"resourceRules": [{**pods, "operations": ["CREATE"]}]},
        "matchConditions": [{"name": "has-a-role", "expression": f"{_ACCOUNT} in {roles}"}],
        "variables": [{"name": "env", "expression": variables}],
        "mutations": [
            {"patchType": "JSONPatch", "jsonPatch": {"expression": _ADD_VOLUME}},
            {
                "patchType": "ApplyConfiguration",
                "applyConfiguration": {
                    "expression": f"Object{{spec: Object.spec{{{containers}}}}}"
                },
            },
        ],
    }
    head = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": _NAME}}
    items = [
        {**head, "kind": "MutatingAdmissionPolicy", "spec": spec},
        {**head, "kind": "MutatingAdmissionPolicyBinding", "spec": {"policyName": _NAME}},
    ]
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


def _equipped(field: str) -> str:
    kind = f"Object.spec.{field}"
    return f"""{field}: object.spec.?{field}.orValue([]).map(container, {kind}{{
      name: container.name,
      env: variables.env
        .filter(one, !container.?env.orValue([]).exists(own, own.name in [one[0], one[2]]))
        .map(one, {kind}.env{{name: one[0], value: one[1]}}),
      volumeMounts: [{kind}.volumeMounts{{name: "{_NAME}", mountPath: "{FOLDER}", readOnly: true}}]
    }})"""
