"""Reviewers use the page of rights to approve Regrow for an account, so it must be accurate."""

from __future__ import annotations

from tests.templates import plain_resources
from tools.pages import rights


def test_every_role_and_every_binding_is_on_the_page() -> None:
    page = rights.page()
    roles = [
        resource["Properties"]["RoleName"].replace("${ClusterName}", "CLUSTER")
        for template in rights.TEMPLATES
        for resource in plain_resources(template).values()
        if resource["Type"] == "AWS::IAM::Role"
    ]
    assert len(roles) > 6
    assert [role for role in roles if f"### `{role}`\n" not in page] == []
    assert "| `regrow:minters` | create, delete | secrets | kube-system |" in page
