"""Read the tables of docs/reference/rights.md from the templates and manifests."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import yaml

from lab.paths import CHECKOUT
from regrow.aws.template_files import resources

_INFRA = CHECKOUT / "infra"
_KUBERNETES = _INFRA / "kubernetes"
TEMPLATES = sorted(_INFRA.glob("*/template.yaml"))
"""The CloudFormation templates whose IAM roles and managed policies the page shows."""
MANIFESTS = sorted(_KUBERNETES.glob("*.yaml"))
"""The roles and bindings that the page's first table for the cluster shows."""
INSTALLED = sorted(_KUBERNETES.glob("installed/*.yaml"))
"""The additional rights on a cluster that Regrow did not make. They get a table of their own."""
_OF_ALL_ARNS = ("arn:${AWS::Partition}:", "${AWS::Region}:${AWS::AccountId}:")
"""The page leaves out these parts of ARNs, so that its tables stay narrow."""
_HEAD = """# Permissions

This reference lists every permission of Regrow in AWS and in the cluster.
`python -m tools.pages` writes it from `infra/*/template.yaml` and `infra/kubernetes/`.
[calls.md](calls.md) has the reason for each call.

The local AWS applies the same policies. So a missing permission fails a drill. A test fails if a
function has a permission in AWS that it never uses.

If a group has the tag `regrow:survive-zones`, `remediate` also gets the policy
`regrow-CLUSTER-zones`. It allows `StartZonalShift`, `UpdateZonalShift` and `CancelZonalShift` for
the ARNs of these groups, and of the API's load balancer. ARNs that do not fit go into
`regrow-CLUSTER-zones-2` to `-5`.
"""
_NARROWED = (
    "Admission policies narrow what minters and approvers may create and approve: "
    "`infra/kubernetes/mint.yaml`, `infra/kubernetes/approve.yaml`."
)

_INSTALLED = (
    "On a cluster that Regrow did not make, the functions are ServiceAccounts. `regrow heal` gives "
    "`remediate` the permissions of `regrow:remediators`. `regrow secure-joins` adds `mint` and "
    "`approve`. Each account has the permissions above, and these:"
)

Statement = dict[str, Any]
"""One statement of an IAM policy, as a template has it.

The page shows its `Effect`, its `Action` or `NotAction`, its `Resource` and any `Condition`.
"""
Manifest = dict[str, Any]
"""One Kubernetes object, such as a Role or a RoleBinding."""
RulesByRole = dict[tuple[str, str, str], Any]
"""The RBAC rules of each role.

A key has the role's kind, name and namespace. The namespace of a ClusterRole is an empty text.
"""


def page() -> str:
    """Return the whole page as Markdown.

    It has one table for each IAM role and managed policy, sorted by heading. Two tables for the
    cluster follow: for `infra/kubernetes`, and for its folder `installed`.
    """
    lines = [_HEAD, "## In AWS: a role for each function and each kind of machine", ""]
    for name, statements in sorted(of_roles()):
        lines += _policy_section(name, statements)
    lines += ["## In the cluster", "", _NARROWED, ""]
    lines += _cluster_table(MANIFESTS)
    lines += ["", _INSTALLED, ""]
    lines += _cluster_table(INSTALLED)
    return "\n".join(lines) + "\n"


def _policy_section(heading: str, statements: Iterable[Statement]) -> list[str]:
    """Return the lines for one IAM role or managed policy: a heading, a table and an empty line."""
    rows = [_row(statement) for statement in statements]
    table = ["| | actions | on | if |", "|---|---|---|---|", *rows]
    return [f"### {heading}", "", *(table if rows else ["This role has no permissions."]), ""]


def _cluster_table(manifests: Iterable[Path]) -> list[str]:
    """Return the lines of the table that shows who may do what, according to these files."""
    head = ["| who | may | what | where |", "|---|---|---|---|"]
    return [*head, *_cluster_rows(manifests)]


def of_roles(templates: Iterable[Path] = TEMPLATES) -> Iterator[tuple[str, list[Statement]]]:
    """Yield the heading and the statements of each role and each managed policy for people.

    The heading has the name in IAM, where CLUSTER stands for the cluster's name. The statements are
    those of the template's policy documents. Their references, such as `${AWS::Region}`, are not
    resolved.
    """
    for template in templates:
        stack = without_functions(resources(template))
        for logical_name, resource in stack.items():
            policy = resource.get("Properties", {})
            if resource["Type"] == "AWS::IAM::ManagedPolicy" and "Roles" not in policy:
                name = _of_any_cluster(policy["ManagedPolicyName"])
                yield f"`{name}`, a policy for people", _statements(policy)
            if resource["Type"] == "AWS::IAM::Role":
                name = _of_any_cluster(resource["Properties"]["RoleName"])
                statements = _role_statements(logical_name, stack)
                yield f"`{name}`", statements


def without_functions(value: Any) -> Any:
    """Replace each of CloudFormation's functions by its argument: `{"Ref": "X"}` becomes `X`."""
    if isinstance(value, list):
        return [without_functions(one) for one in value]
    if not isinstance(value, dict):
        return value
    plain = {key: without_functions(one) for key, one in value.items()}
    for key, argument in plain.items():
        if key == "Ref" or key.startswith("Fn::"):
            return ".".join(argument) if key == "Fn::GetAtt" else argument
    return plain


def _role_statements(role: str, stack: Mapping[str, Any]) -> list[Statement]:
    """Return the statements of the role's inline policies and of the policies that name the role.

    `stack` has the resources of one template by their logical names, and `role` is such a name.
    The policies in the role's `ManagedPolicyArns` are not included.
    """
    statements = []
    properties = stack[role]["Properties"]
    inline_policies = properties.get("Policies", ())
    for policy in inline_policies:
        statements += _statements(policy)
    for resource in stack.values():
        is_policy = resource["Type"] in ("AWS::IAM::Policy", "AWS::IAM::ManagedPolicy")
        if is_policy and role in resource["Properties"].get("Roles", ()):
            statements += _with_condition(resource)
    return statements


def _statements(policy: Mapping[str, Any]) -> list[Statement]:
    """Return the statements of a policy. `policy` is the mapping that has `PolicyDocument`."""
    statements: list[Statement] = policy["PolicyDocument"]["Statement"]
    return statements


def _with_condition(policy: Mapping[str, Any]) -> list[Statement]:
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
    conditions = _conditions(statement)
    actions = _actions(statement)
    effect = "may" if statement["Effect"] == "Allow" else "**never**"
    targets = _listing(statement["Resource"])
    cells = (effect, actions, targets, conditions)
    # In Markdown, a vertical bar would end the cell.
    safe_cells = [cell.replace("|", "/") for cell in cells]
    row = " | ".join(safe_cells)
    return f"| {row} |"


def _conditions(statement: Mapping[str, Any]) -> str:
    """Return the statement's conditions with semicolons between them, or an empty text.

    Each condition reads as its operator, its key and its values, in this order.
    """
    conditions = []
    by_operator = statement.get("Condition", {})
    for operator, pairs in by_operator.items():
        for key, value in pairs.items():
            values = _listing(value)
            conditions.append(f"{operator} {key} {values}")
    return "; ".join(conditions)


def _actions(statement: Mapping[str, Any]) -> str:
    """Return the statement's actions. A `NotAction` reads "all but", followed by its actions."""
    if "Action" in statement:
        return ", ".join(_texts(statement["Action"]))
    exceptions = ", ".join(_texts(statement["NotAction"]))
    return f"all but {exceptions}"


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
    objects = _read_objects(manifests)
    rules = _rules_by_role(objects)
    for manifest in objects:
        if manifest["kind"].endswith("RoleBinding"):
            yield from _binding_rows(manifest, rules)


def _read_objects(files: Iterable[Path]) -> list[Manifest]:
    """Return the Kubernetes objects of these YAML files in order, without empty documents."""
    objects: list[Manifest] = []
    for file in files:
        documents = yaml.safe_load_all(file.read_text())
        objects += filter(None, documents)
    return objects


def _rules_by_role(objects: Iterable[Manifest]) -> RulesByRole:
    """Return the rules of the roles among these objects. Any object with `rules` is a role."""
    rules = {}
    for definition in objects:
        if "rules" in definition:
            kind = definition["kind"]
            name = definition["metadata"]["name"]
            role = (kind, name, _namespace(definition))
            rules[role] = definition["rules"]
    return rules


def _binding_rows(binding: Manifest, rules: RulesByRole) -> Iterator[str]:
    """Yield the rows of one binding, as `_cluster_rows` describes them.

    A Role is looked up in the binding's namespace. A binding without a namespace applies
    "everywhere".
    """
    subject_names = [subject["name"] for subject in binding["subjects"]]
    subjects = ", ".join(f"`{subject}`" for subject in subject_names)
    namespace = _namespace(binding)
    where = namespace or "everywhere"
    kind = binding["roleRef"]["kind"]
    name = binding["roleRef"]["name"]
    role_namespace = namespace if kind == "Role" else ""
    role = (kind, name, role_namespace)
    if role not in rules:
        # The rows of Regrow's own role are in the table of the manifest that defines it.
        if not name.startswith("regrow:"):
            yield f"| {subjects} | what Kubernetes' own `{name}` may | | {where} |"
        return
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
