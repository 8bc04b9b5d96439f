"""Tests of the Kubernetes rights that the manifests give to functions and joining machines."""

from __future__ import annotations

import base64
from typing import Any

import pytest
import yaml

from functions.domain.objects.join_records import TOKEN_GROUPS
from functions.domain.objects.resources import Role
from functions.join.issued_certificate import LONGEST_LIFE
from infra.node.base.function_credentials import FUNCTION_GROUPS
from infra.node.joining.init_cluster import JOINING_GROUPS, MINTING_POLICY
from lab.paths import CHECKOUT

MANIFESTS = CHECKOUT / "infra" / "kubernetes"


def test_only_the_leases_of_nodes_are_readable() -> None:
    of_leases = [
        d for d in manifests() if any("leases" in rule["resources"] for rule in d.get("rules", []))
    ]
    assert of_leases
    for role in of_leases:
        assert (role["kind"], role["metadata"]["namespace"]) == ("Role", "kube-node-lease")


def manifests() -> list[dict[str, Any]]:
    return [
        d for path in sorted(MANIFESTS.glob("*.yaml")) for d in yaml.safe_load_all(path.read_text())
    ]


def test_cluster_roles_have_no_wildcards_and_read_no_secrets_but_encrypted_authorities() -> None:
    rules = [rule for document in manifests() for rule in document.get("rules", [])]
    assert rules
    for rule in rules:
        assert "*" not in [*rule["resources"], *rule["verbs"], *rule["apiGroups"]]
        if "secrets" in rule["resources"]:
            of_control_planes = rule["verbs"] == ["get"] and rule["resourceNames"] == [
                "kubeadm-certs"
            ]
            assert of_control_planes or rule["verbs"] == ["create", "delete"]


def rights(role: str) -> dict[str, set[str]]:
    """Return the verbs that a ClusterRole and the Roles of its name allow on each resource."""
    found: dict[str, set[str]] = {}
    for document in manifests():
        if document["metadata"]["name"].startswith(role):
            for rule in document.get("rules", []):
                for resource in rule["resources"]:
                    found.setdefault(resource, set()).update(rule["verbs"])
    return found


@pytest.mark.parametrize(
    ("role", "expected"),
    [
        (
            "regrow:remediate",
            {
                "nodes": {"get", "list", "patch", "delete"},
                "pods": {"list", "delete"},
                "pods/eviction": {"create"},
                "persistentvolumeclaims": {"get"},
                "persistentvolumes": {"list"},
                "volumeattachments": {"list"},
                "poddisruptionbudgets": {"list"},
                "leases": {"get", "list"},
                "events": {"create", "list"},
                "configmaps": {"patch"},
            },
        ),
        (
            "regrow:observe",
            {
                "nodes": {"get", "list"},
                "pods": {"list"},
                "persistentvolumes": {"list"},
                "poddisruptionbudgets": {"list"},
                "events": {"list"},
                "volumeattachments": {"list"},
                "leases": {"get", "list"},
            },
        ),
        (
            "regrow:mint",
            {
                "nodes": {"get"},
                "subjectaccessreviews": {"create"},
                "secrets": {"create", "delete"},
                "configmaps": {"get"},
            },
        ),
        (
            "regrow:approve",
            {
                "certificatesigningrequests": {"list"},
                "certificatesigningrequests/approval": {"update"},
                "signers": {"approve"},
                "nodes": {"get"},
            },
        ),
    ],
)
def test_an_identity_has_exactly_the_cluster_rights_that_its_client_needs(
    role: str, expected: dict[str, set[str]]
) -> None:
    assert rights(role) == expected


def test_no_joining_machine_is_approved_automatically() -> None:
    unseen = "system:certificates.k8s.io:certificatesigningrequests:nodeclient"
    assert unseen not in [
        document["roleRef"]["name"] for document in manifests() if "roleRef" in document
    ]


def test_every_identity_that_is_published_has_rights_and_no_two_share_them() -> None:
    bound: dict[str, set[str]] = {}
    for document in manifests():
        for subject in document.get("subjects", []):
            bound.setdefault(subject["name"], set()).add(document["roleRef"]["name"])
    groups = [bound[group] for group in FUNCTION_GROUPS.values()]
    assert all(groups)
    assert not set.intersection(*groups)


def policies() -> dict[str, dict[str, Any]]:
    found = {
        d["metadata"]["name"]: d for d in manifests() if d["kind"] == "ValidatingAdmissionPolicy"
    }
    bound = {
        d["spec"]["policyName"]
        for d in manifests()
        if d["kind"] == "ValidatingAdmissionPolicyBinding"
    }
    assert bound == set(found)
    return found


@pytest.mark.parametrize(
    ("policy", "identity"), [(f"regrow-{name}", name) for name in FUNCTION_GROUPS if name != "read"]
)
def test_a_policy_matches_its_identity_by_name_and_group_and_refuses_on_errors(
    policy: str, identity: str
) -> None:
    spec = policies()[policy]["spec"]
    assert spec["failurePolicy"] == "Fail"
    held = spec["matchConditions"][0]["expression"]
    assert f"'regrow:{identity}'" in held
    assert f"'{FUNCTION_GROUPS[identity]}'" in held


def variable(policy: str, name: str) -> str:
    """Return the expression of a policy's variable. YAML turns each line break into a space."""
    (found,) = [one for one in policies()[policy]["spec"]["variables"] if one["name"] == name]
    return str(found["expression"])


def test_the_approvers_policy_has_the_same_groups_and_longest_lifetime_as_the_function() -> None:
    said = " ".join(
        one["expression"] for one in policies()["regrow-approve"]["spec"]["validations"]
    )
    assert variable("regrow-approve", "ours") == str(list(TOKEN_GROUPS.values()))
    assert "variables.groups.exists_one(group, group in variables.ours)" in said
    assert f"<= {LONGEST_LIFE.total_seconds():.0f}" in said


def test_the_encoded_groups_in_the_policy_are_those_of_joining_machines() -> None:
    """CEL has no base64, so the policy holds the group names encoded as in a Secret's data."""
    encoded = [base64.b64encode(group.encode()).decode() for group in TOKEN_GROUPS.values()]
    assert variable("regrow-mint", "groups") == str(encoded)
    assert set(TOKEN_GROUPS) == set(Role)
    assert set(TOKEN_GROUPS.values()) < set(JOINING_GROUPS)
    assert "regrow-mint" in MINTING_POLICY


def test_a_control_planes_token_may_read_one_secret_and_a_workers_token_none() -> None:
    roles = {
        (one["kind"], one["metadata"]["name"]): one.get("rules")
        for one in manifests()
        if "rules" in one
    }
    bound: dict[str, list[Any]] = {}
    for binding in manifests():
        for subject in binding.get("subjects", []):
            reference = binding["roleRef"]
            found = (reference["kind"], binding["metadata"].get("namespace"), reference["name"])
            bound.setdefault(subject["name"], []).append(found)
    more = [
        one
        for one in bound[TOKEN_GROUPS[Role.CONTROL_PLANE]]
        if one not in bound[TOKEN_GROUPS[Role.WORKER]]
    ]
    assert more == [("Role", "kube-system", "regrow:join-control-plane")]
    assert set(bound[TOKEN_GROUPS[Role.WORKER]]) < set(bound[TOKEN_GROUPS[Role.CONTROL_PLANE]])
    assert roles["Role", "regrow:join-control-plane"] == [
        {
            "apiGroups": [""],
            "resources": ["secrets"],
            "resourceNames": ["kubeadm-certs"],
            "verbs": ["get"],
        }
    ]
