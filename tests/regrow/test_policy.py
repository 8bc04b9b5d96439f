"""`regrow policy` prints policies that fit AWS's own references and the commands' calls.

cfn-lint has the references: the resource provider schemas, and the Service Authorization Reference.
tests/integration/deploy/test_installer_policies.py runs the commands with these policies.
"""

from __future__ import annotations

import json
import re
from fnmatch import fnmatchcase
from functools import cache
from importlib.resources import files
from pathlib import Path
from string import Template

import pytest
from botocore import xform_name
from click.testing import CliRunner

from lab.cloud.access.access import Access, context_of
from lab.cloud.access.policies import Decision, Policy, decide, listed
from lab.paths import CHECKOUT
from regrow.cli import main
from regrow.policies.documents import permissions, types_in

pytestmark = pytest.mark.slow
ACCOUNT = "123456789012"
HERE, IAM = f"eu-west-1:{ACCOUNT}", f"arn:aws:iam::{ACCOUNT}"
BOUNDARY = f"{IAM}:policy/regrow-prod-boundary"
INSTALL = f"install -c prod --permissions-boundary {BOUNDARY}"
EVERYTHING = 'kubernetes = "1.36.3"\npod_identity = "on"\n'
LEAST = 'image = "ami-12345678"\n[network]\nsubnets = ["subnet-11111111", "subnet-22222222"]\n'
BY_STACK = {"aws:CalledVia": "cloudformation.amazonaws.com"}


def run(line, exit_code=0):
    variables = dict.fromkeys(("AWS_DEFAULT_REGION", "AWS_REGION", "REGROW_CLUSTER"))
    result = CliRunner().invoke(main, ["policy", *line.split()], env=variables)
    assert result.exit_code == exit_code, result.output
    return result


def documents(line):
    return [one["document"] for one in json.loads(run(f"{line} -o json").stdout)["policies"]]


def holder(line):
    """Return a function that says whether the printed policies allow an access."""
    printed = documents(f"{line} --account {ACCOUNT} --region eu-west-1")
    policies = [Policy.parse("printed", one) for one in printed]

    def may(action, resource="*", keys=None):
        return (
            decide(policies, Access(action, resource), context_of(keys or {})) is Decision.ALLOWED
        )

    return may


@pytest.fixture
def create(tmp_path):
    def line(fields=EVERYTHING, name="prod"):
        file = tmp_path / "cluster.toml"
        file.write_text(f'name = "{name}"\n{fields}[workers.a]\n')
        return f"create {file}"

    return line


@cache
def reference():
    return json.loads((files("cfnlint") / "data/AdditionalSpecs/Policies.json").read_text())


def actions_of(rows):
    return {action for row in rows for actions in row.values() for action in actions.split()}


def source_of(*paths):
    found = (file for path in paths for file in ([path] if path.is_file() else path.rglob("*.py")))
    return "\n".join(file.read_text() for file in found)


def test_each_policy_fits_into_iam_even_with_the_longest_names(create):
    name, path = "a" * 28, f"/{'p' * 510}/"
    rules = f'[account]\npermissions_boundary = "{BOUNDARY}"\nrole_path = "{path}"\n'
    for line in (
        f"install -c {name} --permissions-boundary {BOUNDARY} --role-path {path} --eks {'e' * 100}",
        create(EVERYTHING + rules, name),
    ):
        printed = documents(f"{line} --account {ACCOUNT} --region ap-southeast-2")
        # A role takes ten managed policies.
        assert 1 < len(printed) <= 5
        assert max(len("".join(json.dumps(one).split())) for one in printed) <= 6144


def test_files_and_standard_output_have_the_same_documents(tmp_path):
    commands = run(f"{INSTALL} --write {tmp_path}/new").stdout.splitlines()
    written = [Path(command.partition("file://")[2]).read_text() for command in commands]
    assert list(map(json.loads, written)) == documents(INSTALL)
    assert run(INSTALL).stdout == "".join(written)
    assert "arn:aws:sqs:*:*:regrow-prod-*" in "".join(written)
    assert "arn:aws-cn:sqs:cn-north-1:*:" in run(f"{INSTALL} --region cn-north-1").stdout


@pytest.mark.parametrize(
    "wrong",
    ["-c prod*", "--account 1", "--region *", "--eks *", "--role-path a", "--write /dev/null/a"],
)
def test_a_wrong_value_prints_no_policy(wrong):
    result = CliRunner().invoke(main, ["policy", *INSTALL.split(), *wrong.split()])
    assert (result.exit_code != 0, result.stdout) == (True, "")
    assert "Error: " in result.stderr


def test_without_a_boundary_the_command_warns_of_administrator_access(create):
    for line in ("install -c prod", "install -c prod --permissions-boundary none", create()):
        result = run(f"{line} -o json")
        assert "amount to administrator access" in result.stderr
        assert json.loads(result.stdout)["has_boundary"] is False
        assert holder(line)("iam:CreateRole", f"{IAM}:role/regrow-prod-sweep")
    for line in (INSTALL, create(f'{EVERYTHING}[account]\npermissions_boundary = "{BOUNDARY}"\n')):
        assert run(f"{line} -o json").stderr == ""


def test_with_a_boundary_no_role_gets_permissions_without_it(create):
    bounded = create(f'{EVERYTHING}[account]\npermissions_boundary = "{BOUNDARY}"\n')
    role, key = f"{IAM}:role/regrow-prod-sweep", "iam:PermissionsBoundary"
    for may in map(holder, (INSTALL, bounded)):
        for name in (
            *("CreateRole", "PutRolePolicy", "AttachRolePolicy"),
            *("UpdateAssumeRolePolicy", "PutRolePermissionsBoundary"),
        ):
            assert may(f"iam:{name}", role, {key: BOUNDARY})
            assert not may(f"iam:{name}", role, BY_STACK)
            assert not may(f"iam:{name}", role, {key: f"{IAM}:policy/wider"})
            assert not may(f"iam:{name}", f"{IAM}:role/admin", {key: BOUNDARY})
        assert not may("iam:DeleteRolePermissionsBoundary", role, {key: BOUNDARY})
        for action in ("iam:CreatePolicy", "iam:CreatePolicyVersion", "iam:DeletePolicy"):
            assert may(action, f"{IAM}:policy/regrow-prod-read")
            assert not may(action, BOUNDARY)
            assert not may(action, f"{IAM}:policy/RegrowInstall-prod-1")


def test_only_own_roles_are_passed_and_only_to_the_services_that_use_them():
    may, role = holder(INSTALL), f"{IAM}:role/regrow-prod-sweep"
    assert may("iam:PassRole", role, {"iam:PassedToService": "lambda.amazonaws.com"})
    assert not may("iam:PassRole", role, {"iam:PassedToService": "cloudformation.amazonaws.com"})
    assert not may(
        "iam:PassRole", f"{IAM}:role/admin", {"iam:PassedToService": "lambda.amazonaws.com"}
    )


def test_install_changes_only_regrows_tags_and_none_of_another_cluster():
    may, instance = holder(INSTALL), f"arn:aws:ec2:{HERE}:instance/i-1"
    own = {"aws:TagKeys": "regrow:cluster", "aws:RequestTag/regrow:cluster": "prod"}
    assert may("ec2:CreateTags", instance, own)
    assert may("ec2:DeleteTags", instance, {"aws:TagKeys": "regrow:cluster"})
    assert not may("ec2:DeleteTags", instance)
    for change in (
        {"aws:TagKeys": "team"},
        {"aws:RequestTag/regrow:cluster": "test"},
        {"aws:ResourceTag/regrow:cluster": "test"},
    ):
        assert not may("ec2:CreateTags", instance, own | change)


def test_access_entries_need_the_name_of_the_eks_cluster():
    may, cluster = holder(f"{INSTALL} --eks shop"), f"arn:aws:eks:{HERE}:cluster/shop"
    entry = f"arn:aws:eks:{HERE}:access-entry/shop/role/{ACCOUNT}/regrow-prod-read/1"
    assert may("eks:CreateAccessEntry", cluster)
    assert may("eks:UpdateAccessEntry", entry)
    assert not may("eks:CreateAccessEntry", f"{cluster}2")
    assert not may("eks:DeleteAccessEntry", entry.replace("regrow-prod-read", "admin"))
    assert not holder(INSTALL)("eks:CreateAccessEntry", cluster)


def test_create_gets_only_what_its_file_needs(create):
    everything, least = holder(create()), holder(create(LEAST))
    bucket = "regrow-prod-issuer-0123456789abcdef"
    builder = {"aws:ResourceTag/regrow:builder": "regrow-builder-0123456789abcdef"}
    for access in (
        ("ec2:CreateNatGateway", "*", BY_STACK),
        ("cloudformation:CreateStack", f"arn:aws:cloudformation:{HERE}:stack/regrow-builder-1/1"),
        ("ssm:SendCommand", f"arn:aws:ec2:{HERE}:instance/i-1", builder),
        ("iam:CreateOpenIDConnectProvider", f"{IAM}:oidc-provider/{bucket}.s3.amazonaws.com"),
        ("s3:PutObject", f"arn:aws:s3:::{bucket}/keys.json"),
    ):
        assert everything(*access)
        assert not least(*access)


def test_calls_that_need_real_machines_are_allowed_only_for_the_own_cluster(create):
    own, other = holder(create(LEAST)), holder(create(LEAST, "test"))
    instance, tag = f"arn:aws:ec2:{HERE}:instance/i-1", {"aws:ResourceTag/regrow:cluster": "prod"}
    manifest = f"arn:aws:s3:::regrow-prod-{ACCOUNT}-snapshots/manifests/1"
    for access in (
        ("lambda:InvokeFunction", f"arn:aws:lambda:{HERE}:function:regrow-prod-read"),
        ("sqs:SendMessage", f"arn:aws:sqs:{HERE}:regrow-prod-pass.fifo"),
        ("ssm:SendCommand", f"arn:aws:ssm:{HERE}:document/regrow-prod-add-ons"),
        ("ssm:SendCommand", instance, tag),
        ("ec2:GetConsoleOutput", instance, tag),
        ("s3:PutObjectTagging", manifest),
        ("s3:DeleteObjectVersion", manifest),
    ):
        assert own(*access)
        assert not other(*access)
    assert own("ssm:SendCommand", "arn:aws:ssm:eu-west-1::document/AWS-RunShellScript")
    assert not own("s3:GetObject", manifest.replace("manifests", "etcd"))


def test_the_table_has_exactly_the_resource_types_that_the_commands_deploy():
    templates = set((CHECKOUT / "infra").glob("*/template.yaml"))
    templates.remove(CHECKOUT / "infra/trial/template.yaml")
    # The template of `install --write` is deployed by the user's own tool.
    modules = {*(CHECKOUT / "regrow/deploy").rglob("*.py"), CHECKOUT / "regrow/cluster"}
    modules.remove(CHECKOUT / "regrow/deploy/whole_template.py")
    generated = set(re.findall(r'"(AWS::\w+::\w+)"', source_of(*modules)))
    assert permissions()["resource_types"].keys() == types_in(*templates) | generated


@pytest.fixture
def statements(create):
    """Return the statements for both commands, with all features."""
    place = f"--account {ACCOUNT} --region eu-west-1"
    printed = documents(f"{INSTALL} --eks shop {place}")
    printed += documents(f"{create()} --from-backup {place}")
    return [statement for document in printed for statement in document["Statement"]]


def test_each_row_of_the_tables_reaches_a_printed_policy(statements):
    printed = {action for statement in statements for action in statement["Action"]}
    tables = permissions()
    rows = [*tables["resource_types"].values(), *tables["commands"].values()]
    for action in actions_of(rows):
        assert any(fnmatchcase(action, one) for one in printed), action
    assert {scope for row in rows for scope in row} == tables["scopes"].keys()


def test_each_action_exists_and_takes_the_resources_of_its_statement(statements):
    wrong, values = [], {"Partition": "aws", "Region": "eu-west-1", "Account": ACCOUNT}
    for statement in statements:
        resources = listed(statement["Resource"])
        for action in statement["Action"]:
            prefix, name = action.lower().split(":")
            service = reference()[prefix]
            known = [one for key, one in service["Actions"].items() if fnmatchcase(key, name)]
            forms = [
                Template(form).safe_substitute(values).partition(".*")[0]
                for one in known
                for kind in one.get("Resources", ())
                for form in service["Resources"][kind.lower()]["ARNFormats"]
            ]
            fits = any(
                resource.startswith(form) or fnmatchcase(form, resource.partition("/")[0] + "*")
                for form in forms
                for resource in resources
            )
            if not known or not (fits or resources == ["*"]):
                wrong.append((statement["Sid"], action))
    assert wrong == []


OF_UNUSED_PROPERTIES = re.compile(
    r"managed-fleets:|vpce:|vpc-lattice:|chatbot:Disassociate|ec2:\w+Vpn|iam:\w+(User|Group)Policy"
)
NOT_IN_SCHEMAS = {
    "AWS::EC2::VPCEndpoint": {"route53:AssociateVPCWithHostedZone"},
    "AWS::AutoScaling::AutoScalingGroup": {"ec2:CreateTags"},
    "AWS::ElasticLoadBalancingV2::LoadBalancer": {"iam:CreateServiceLinkedRole"},
}
"""The services themselves demand these: for private DNS, a template's tags, and the first use."""


@pytest.mark.parametrize("kind", permissions()["resource_types"])
def test_a_resource_type_follows_its_provider_schema(kind):
    from cfnlint.schema import PROVIDER_SCHEMA_MANAGER

    handlers = PROVIDER_SCHEMA_MANAGER.get_resource_schema("us-east-1", kind).schema["handlers"]
    of_aws = {name: set(handler["permissions"]) for name, handler in handlers.items()}
    own = actions_of([permissions()["resource_types"][kind]])
    invented = {
        action
        for action in own
        if not any(fnmatchcase(one, action) for each in of_aws.values() for one in each)
    }
    assert invented == NOT_IN_SCHEMAS.get(kind, set())
    # Reading and deleting hardly depend on a resource's properties.
    lacking = {
        action
        for action in of_aws.get("read", set()) | of_aws["delete"]
        if not any(fnmatchcase(action, one) for one in own)
        and not OF_UNUSED_PROPERTIES.match(action)
    }
    assert lacking == ({"iam:PassRole"} if kind == "AWS::Events::Rule" else set())


CALLED_AS = {
    "cloudformation:ListStacks": "describe_stacks",
    "cloudformation:TagResource": "create_stack",
    "cloudformation:UntagResource": "update_stack",
    "ec2:DeleteSnapshot": "deregister_image",
    "ec2:GetSecurityGroupsForVpc": "create_function",
    "iam:PassRole": "create_function",
    "kms:Decrypt": "get_parameter",
    "kms:Encrypt": "put_parameter",
    "s3:GetReplicationConfiguration": "get_bucket_replication",
    "kms:GenerateDataKey": "put_parameter",
    "lambda:GetFunction": "create_function",
    "lambda:InvokeFunction": "invoke",
    "s3:DeleteObjectVersion": "delete_object",
    "s3:GetAccountPublicAccessBlock": "get_public_access_block",
    "s3:ListBucket": "head_bucket",
    "s3:PutBucketPublicAccessBlock": "put_public_access_block",
    "s3:PutEncryptionConfiguration": "put_bucket_encryption",
    "s3:PutLifecycleConfiguration": "put_bucket_lifecycle_configuration",
}
"""Actions without an operation of their name, each with an operation that needs it."""
COVERED = [
    CHECKOUT / "regrow" / name
    for name in ("aws", "cluster", "deploy", "existing", "secret_readers.py", "snapshot_check.py")
]


def calls_in(*paths):
    return set(re.findall(r'[."]([a-z]+(?:_\w+)?)[(",]', source_of(*paths)))


def test_each_action_of_a_command_has_a_call_in_the_code():
    chalice = Path(str(files("chalice") / "awsclient.py"))
    others = (CHECKOUT / "regrow/installation.py", CHECKOUT / "functions/clients", chalice)
    calls = calls_in(*COVERED, *others)
    rows = (row for name, row in permissions()["commands"].items() if "boundary" not in name)
    unused = {
        action
        for action in actions_of(rows)
        if CALLED_AS.get(action, xform_name(action.partition(":")[2])) not in calls
    }
    assert unused == set()


def test_each_call_in_the_code_of_the_commands_has_an_action():
    tables = permissions()
    actions = actions_of([*tables["resource_types"].values(), *tables["commands"].values()])
    allowed = {CALLED_AS[action] for action in actions & CALLED_AS.keys()}
    operations = set()
    for prefix in {action.partition(":")[0] for action in actions}:
        for name in reference()[prefix]["Actions"]:
            operations.add(name)
            if any(fnmatchcase(f"{prefix}:{name}", one.lower()) for one in actions):
                allowed.add(name)
    calls = {call for call in calls_in(*COVERED) if "_" in call} - allowed
    assert {call.replace("_", "") for call in calls} & operations - allowed == set()
