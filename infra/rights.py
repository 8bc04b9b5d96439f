"""`python -m infra.rights` writes docs/rights.md, the tables of all permissions.

It reads them from the templates and manifests.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import yaml

from infra.deployment.template_files import resources

CHECKOUT = Path(__file__).resolve().parents[1]
PAGE = CHECKOUT / "docs" / "rights.md"
_INFRA = CHECKOUT / "infra"
_KUBERNETES = _INFRA / "kubernetes"
TEMPLATES = sorted(_INFRA.glob("*/template.yaml"))
MANIFESTS = sorted(_KUBERNETES.glob("*.yaml"))
INSTALLED = sorted(_KUBERNETES.glob("installed/*.yaml"))
_OF_ALL_ARNS = ("arn:${AWS::Partition}:", "${AWS::Region}:${AWS::AccountId}:")
"""The page leaves out these parts of ARNs, so that its tables stay narrow."""
_HEAD = """# Permissions

This page lists every permission of Regrow in AWS and in the cluster. `python -m infra.rights`
writes it from `infra/*/template.yaml` and `infra/kubernetes/`. These files say why each permission
is needed. [calls.md](calls.md) has the reason for each call.

The local AWS applies the same policies. So a missing permission fails a drill. A test fails if a
function has a permission in AWS that it never uses.
"""
_NARROWED = (
    "Admission policies narrow what minters and approvers may create and approve: "
    "`infra/kubernetes/mint.yaml`, `infra/kubernetes/approve.yaml`."
)

_INSTALLED = (
    "On a cluster that Regrow did not make, the functions are ServiceAccounts. `regrow heal` gives "
    "`remediate` the rights of `regrow:remediators`. `regrow secure-joins` adds `mint` and "
    "`approve`. Each account has the rights above, and these:"
)


def page() -> str:
    """Return the whole page as Markdown.

    It has one table for each IAM role and managed policy, sorted by heading. Two tables for the
    cluster follow: one for `infra/kubernetes`, and one for `infra/kubernetes/installed`.
    """
    lines = [_HEAD, "## In AWS: a role for each function and each kind of machine", ""]
    for name, statements in sorted(of_roles()):
        lines += [f"### {name}", "", "| | actions | on | if |", "|---|---|---|---|"]
        lines += map(_row, statements)
        lines.append("")
    lines += ["## In the cluster", "", _NARROWED, ""]
    table_head = ["| who | may | what | where |", "|---|---|---|---|"]
    lines += table_head
    lines += _cluster_rows(MANIFESTS)
    lines += ["", _INSTALLED, ""]
    lines += table_head
    lines += _cluster_rows(INSTALLED)
    return "\n".join(lines) + "\n"


def of_roles(templates: Iterable[Path] = TEMPLATES) -> Iterator[tuple[str, list[dict[str, Any]]]]:
    """Yield the heading and the statements of each role and each managed policy.

    The heading has the name in IAM, where CLUSTER stands for the cluster's name. The statements are
    those of the template's policy documents. Their references, such as `${AWS::Region}`, are not
    resolved.
    """
    for template in templates:
        stack = resources(template)
        for logical_name, resource in stack.items():
            if resource["Type"] == "AWS::IAM::ManagedPolicy":
                policy = resource["Properties"]
                name = _of_any_cluster(policy["ManagedPolicyName"])
                yield f"`{name}`, a policy for people", _statements(policy)
            if resource["Type"] == "AWS::IAM::Role":
                name = _of_any_cluster(resource["Properties"]["RoleName"])
                statements = _role_statements(logical_name, stack)
                yield f"`{name}`", statements


def _role_statements(role: str, stack: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the statements of the role's inline policies and of the policies that name the role.

    `stack` has the resources of one template by their logical names, and `role` is such a name.
    Managed policies that are attached to the role are not included.
    """
    statements = []
    properties = stack[role]["Properties"]
    inline_policies = properties.get("Policies", ())
    for policy in inline_policies:
        statements += _statements(policy)
    for resource in stack.values():
        is_policy = resource["Type"] == "AWS::IAM::Policy"
        if is_policy and role in resource["Properties"]["Roles"]:
            statements += _with_condition(resource)
    return statements


def _statements(policy: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the statements of a policy. `policy` is the mapping that has `PolicyDocument`."""
    statements: list[dict[str, Any]] = policy["PolicyDocument"]["Statement"]
    return statements


def _with_condition(policy: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the statements, with the stack's condition under which the policy exists.

    `policy` is a whole resource of a template. Its condition is added to each statement in the form
    of an IAM condition. The row then reads "only if the stack", followed by the condition's name.
    """
    statements = _statements(policy["Properties"])
    if "Condition" not in policy:
        return statements
    stack_condition = {"only if": {"the stack": policy["Condition"]}}
    conditional = []
    for statement in statements:
        conditions = {**statement.get("Condition", {}), **stack_condition}
        conditional.append(statement | {"Condition": conditions})
    return conditional


def _of_any_cluster(name: str) -> str:
    """Replace the template's reference to the cluster's name by the word CLUSTER."""
    return name.replace("${ClusterName}", "CLUSTER")


def _row(statement: Mapping[str, Any]) -> str:
    """Return an IAM statement as a row with four cells: effect, actions, resources, conditions."""
    conditions = []
    by_operator = statement.get("Condition", {})
    for operator, pairs in by_operator.items():
        for key, value in pairs.items():
            values = _listing(value)
            conditions.append(f"{operator} {key} {values}")
    if "Action" in statement:
        actions = ", ".join(_texts(statement["Action"]))
    else:
        exceptions = ", ".join(_texts(statement["NotAction"]))
        actions = f"all but {exceptions}"
    effect = "may" if statement["Effect"] == "Allow" else "**never**"
    targets = _listing(statement["Resource"])
    cells = (effect, actions, targets, "; ".join(conditions))
    # In Markdown, a vertical bar would end the cell.
    safe_cells = [cell.replace("|", "/") for cell in cells]
    return f"| {' | '.join(safe_cells)} |"


def _texts(value: object) -> list[str]:
    """Return a list of texts for a field of a statement, which may be one value or a list."""
    if isinstance(value, list):
        return [str(text) for text in value]
    return [str(value)]


def _listing(value: object) -> str:
    """Return the values as a list, without the parts that are the same in all ARNs.

    For example, `arn:${AWS::Partition}:sns:${AWS::Region}:${AWS::AccountId}:${ClusterName}` becomes
    `sns:CLUSTER`.
    """
    texts = _texts(value)
    for part in _OF_ALL_ARNS:
        texts = [text.replace(part, "") for text in texts]
    quoted = [f"`{_of_any_cluster(text)}`" for text in texts]
    return ", ".join(quoted)


def _cluster_rows(manifests: Iterable[Path]) -> Iterator[str]:
    """Yield a row for each rule of each RoleBinding and ClusterRoleBinding in these files.

    The cells are subjects, verbs, resources and namespace. A binding may name a role that these
    files do not define:

    - If the role's name begins with `regrow:`, the binding gets no row.
    - Any other role counts as built into Kubernetes, and gets one row with its name.
    """
    objects: list[dict[str, Any]] = []
    for manifest in manifests:
        documents = yaml.safe_load_all(manifest.read_text())
        objects += filter(None, documents)
    rules = {}
    for definition in objects:
        if "rules" in definition:
            kind = definition["kind"]
            name = definition["metadata"]["name"]
            role = (kind, name, _namespace(definition))
            rules[role] = definition["rules"]
    for binding in objects:
        if not binding["kind"].endswith("RoleBinding"):
            continue
        subject_names = [subject["name"] for subject in binding["subjects"]]
        subjects = ", ".join(f"`{subject}`" for subject in subject_names)
        namespace = _namespace(binding)
        where = namespace or "everywhere"
        kind = binding["roleRef"]["kind"]
        name = binding["roleRef"]["name"]
        role_namespace = namespace if kind == "Role" else ""
        role = (kind, name, role_namespace)
        # The rows of such a role are in the table of the manifest that defines it.
        if role not in rules and name.startswith("regrow:"):
            continue
        if role not in rules:
            yield f"| {subjects} | what Kubernetes' own `{name}` may | | {where} |"
            continue
        for rule in rules[role]:
            verbs = ", ".join(rule["verbs"])
            targets = _resources(rule)
            yield f"| {subjects} | {verbs} | {targets} | {where} |"


def _resources(rule: Mapping[str, Any]) -> str:
    """Return what an RBAC rule applies to: its resources or URLs, and any resource names."""
    urls = rule.get("nonResourceURLs", ())
    resources = ", ".join(rule.get("resources", urls))
    if "resourceNames" in rule:
        names = ", ".join(rule["resourceNames"])
        return f"{resources} named {names}"
    return resources


def _namespace(manifest: Mapping[str, Any]) -> str:
    """Return the namespace of a Kubernetes object, or an empty text if it has none."""
    return str(manifest["metadata"].get("namespace", ""))


def main() -> int:
    """Overwrite docs/rights.md, and return the exit code."""
    PAGE.write_text(page())
    print(f"written: {PAGE}", file=sys.stderr)
    return 0


if __name__ == "__main__":
    sys.exit(main())
