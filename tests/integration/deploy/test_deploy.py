"""Test which resources `regrow deploy` creates, and that a second run is harmless."""

from __future__ import annotations

import json
import subprocess
import sys
from dataclasses import replace
from typing import Any

import pytest
from botocore.exceptions import ClientError
from click.testing import CliRunner

from lab.paths import CHECKOUT
from regrow.aws.account_rules import AccountRules
from regrow.aws.names import stack as stack_name
from regrow.aws.stack import describe, ensure_stack
from regrow.aws.template_files import ISSUER
from regrow.basics.errors import DeploymentError
from regrow.cli import main
from regrow.deploy import deploying as command
from regrow.deploy.alert_targets import AlertTargets
from regrow.deploy.chalice_run import CHALICE
from regrow.deploy.chalice_stage import prepare_stage
from regrow.deploy.deploying import table
from regrow.deploy.monitoring.limits import limits_with
from regrow.deploy.new_defaults import for_own_control_planes
from regrow.deploy.packaging.chalice_project import Network
from regrow.deploy.previous import Origin, read_previous
from tests.integration.deploy.conftest import Site, World

NAMES = ("intake", "remediate", "sweep", "drill", "read", "mint", "approve", "webhook")


def functions_of(site: Site, cluster: str) -> dict[str, Any]:
    found = site.client("lambda").list_functions()["Functions"]
    begin = f"regrow-{cluster}-"
    return {
        f["FunctionName"].removeprefix(begin): f
        for f in found
        if f["FunctionName"].startswith(begin)
    }


def mappings_of(site: Site, cluster: str) -> dict[str, str]:
    """Return the event source mapping id of each queue, by name. Fail if a queue has two."""
    found: dict[str, str] = {}
    for mapping in site.client("lambda").list_event_source_mappings()["EventSourceMappings"]:
        queue = mapping["EventSourceArn"].rpartition(":")[2]
        if queue.startswith(f"regrow-{cluster}-"):
            assert queue not in found, f"{queue} is read twice"
            found[queue] = mapping["UUID"]
    return found


def queues(cluster: str) -> set[str]:
    """Return the names of the queues that trigger functions."""
    return {f"regrow-{cluster}-{name}" for name in ("inbox", "pass.fifo")}


def test_each_function_has_its_own_role_and_its_own_triggers(
    site: Site,
) -> None:
    deployment = site.deploy("whole")
    found = functions_of(site, "whole")
    assert set(found) == set(NAMES)
    for name, function in found.items():
        assert function["Role"].endswith(f":role/regrow-whole-{name}")
        variables = function["Environment"]["Variables"]
        assert variables["REGROW_CLUSTER"] == "whole"
        assert variables["REGROW_PASS_QUEUE_URL"].endswith("/regrow-whole-pass.fifo")
        assert variables["REGROW_KUBECONFIG_PATH"] == "/regrow/whole/kubeconfig"
        loops = site.client("lambda").get_function_recursion_config(
            FunctionName=function["FunctionName"]
        )
        assert loops["RecursiveLoop"] == "Allow", (
            "passes follow each other for as long as a drain takes"
        )
    sweep = site.client("lambda").get_function_event_invoke_config(
        FunctionName="regrow-whole-sweep"
    )
    assert (sweep["MaximumRetryAttempts"], sweep["MaximumEventAgeInSeconds"]) == (0, 60)
    called = site.client("events").list_targets_by_rule(Rule="regrow-whole-daily")["Targets"]
    assert {one["Arn"]: json.loads(one["Input"]) for one in called} == {
        found["drill"]["FunctionArn"]: {"do": "report"},
        found["read"]["FunctionArn"]: {"do": "report"},
        found["mint"]["FunctionArn"]: {"machine": "i-00000000"},
        found["approve"]["FunctionArn"]: {"machine": "i-00000000"},
    }
    assert set(mappings_of(site, "whole")) == queues("whole")
    woken_by = {f.name.removeprefix("regrow-whole-"): f.wakes for f in deployment.functions}
    assert woken_by == {
        "intake": ("queue regrow-whole-inbox",),
        "remediate": ("queue regrow-whole-pass.fifo",),
        "sweep": ("rate(1 minute)",),
        "drill": ("by hand",),
        "read": ("by hand",),
        "mint": ("by hand",),
        "approve": ("by hand",),
        "webhook": ("by hand",),
    }


def test_deploying_again_changes_nothing(site: Site, capsys: pytest.CaptureFixture[str]) -> None:
    first = site.deploy("again")
    functions, mappings = functions_of(site, "again"), mappings_of(site, "again")
    capsys.readouterr()
    second = site.deploy("again")
    said = capsys.readouterr().err
    assert "There is nothing to change." in said
    assert functions_of(site, "again") == functions
    assert mappings_of(site, "again") == mappings
    assert second.package == first.package
    assert second.outputs == first.outputs


def test_a_changed_source_reaches_every_function(site: Site) -> None:
    before = site.deploy("edited").package
    (site.checkout / "functions" / "answer.py").write_text("ANSWER = 2\n")
    after = site.deploy("edited").package
    assert after.sha256 != before.sha256
    digests = {function["CodeSha256"] for function in functions_of(site, "edited").values()}
    assert len(digests) == 1
    assert set(mappings_of(site, "edited")) == queues("edited")


def test_logs_expire_after_180_days_unless_the_operator_has_set_a_time(site):
    logs = site.client("logs")
    logs.create_log_group(logGroupName="/aws/lambda/regrow-logged-mint")
    logs.put_retention_policy(logGroupName="/aws/lambda/regrow-logged-mint", retentionInDays=7)
    site.deploy("logged")
    groups = logs.describe_log_groups(logGroupNamePrefix="/aws/lambda/regrow-logged-")["logGroups"]
    kept = {one["logGroupName"].rpartition("-")[2]: one["retentionInDays"] for one in groups}
    assert kept == dict.fromkeys(NAMES, 180) | {"mint": 7}


def test_the_next_deployment_completes_the_settings_of_an_interrupted_one(site):
    site.deploy("cut")
    functions, events, logs = site.client("lambda"), site.client("events"), site.client("logs")
    sweep, rule, group = "regrow-cut-sweep", "regrow-cut-daily", "/aws/lambda/regrow-cut-sweep"

    functions.delete_function_event_invoke_config(FunctionName=sweep)
    targets = events.list_targets_by_rule(Rule=rule)["Targets"]
    events.remove_targets(Rule=rule, Ids=[target["Id"] for target in targets])
    logs.delete_retention_policy(logGroupName=group)

    site.deploy("cut")
    retries = functions.get_function_event_invoke_config(FunctionName=sweep)
    assert retries["MaximumRetryAttempts"] == 0
    assert events.list_targets_by_rule(Rule=rule)["Targets"] == targets
    (found,) = logs.describe_log_groups(logGroupNamePrefix=group)["logGroups"]
    assert found["retentionInDays"] == 180


def test_a_setting_that_was_changed_by_hand_is_restored(site: Site) -> None:
    site.deploy("drifted")
    site.client("lambda").update_function_configuration(
        FunctionName="regrow-drifted-remediate", Timeout=3
    )
    site.deploy("drifted")
    assert functions_of(site, "drifted")["remediate"]["Timeout"] == 30


def test_a_setting_stays_until_a_deployment_with_other_settings(site: Site) -> None:
    site.deploy("tuned", {"REGROW_JOIN_DEADLINE_S": "60"})
    for function in functions_of(site, "tuned").values():
        assert function["Environment"]["Variables"]["REGROW_JOIN_DEADLINE_S"] == "60"
    site.deploy("tuned", {})
    for function in functions_of(site, "tuned").values():
        assert "REGROW_JOIN_DEADLINE_S" not in function["Environment"]["Variables"]


def test_minimal_monitoring_denies_the_machines_their_metrics_while_it_is_on(site: Site) -> None:
    iam, cluster = site.client("iam"), "small"
    machines: dict[str, Any] = {
        name: {"Type": "AWS::IAM::Role", "Properties": {"RoleName": f"regrow-{cluster}-{role}"}}
        for name, role in (("Worker", "worker"), ("ControlPlane", "control-plane"))
    }
    for role in machines.values():
        role["Properties"]["AssumeRolePolicyDocument"] = {"Statement": []}
    subnet = site.client("ec2").describe_subnets()["Subnets"][0]["SubnetId"]
    subnets = {"SubnetIds": {"Type": "String", "Default": subnet}}
    site.client("cloudformation").create_stack(
        StackName=f"regrow-{cluster}-cluster",
        TemplateBody=json.dumps({"Parameters": subnets, "Resources": machines}),
        Capabilities=["CAPABILITY_NAMED_IAM"],
    )

    def attached() -> list[str]:
        roles = (role["Properties"]["RoleName"] for role in machines.values())
        answers = (iam.list_attached_role_policies(RoleName=role) for role in roles)
        found = (one["PolicyName"] for answer in answers for one in answer["AttachedPolicies"])
        return [name for name in found if name.endswith("-no-metrics")]

    site.deploy(cluster, settings={"REGROW_MONITORING": "minimal"})
    assert attached() == [f"regrow-{cluster}-no-metrics"] * 2
    site.deploy(cluster, settings={})
    assert attached() == []


def test_a_changed_setting_does_not_turn_observing_into_healing(site):
    chosen = {
        "REGROW_MODE": "observe",
        "REGROW_API_SERVER": "https://api.example:6443",
        "REGROW_API_CA": "YQ==",
    }
    site.deploy("watched", {**chosen, "REGROW_ALERT_LEVEL": "all"})
    options = ["--cluster", "watched", "--setting", "REGROW_JOIN_DEADLINE_S=60"]
    places = ["--project-dir", str(site.checkout), "--build-dir", str(site.build / "watched")]
    assert CliRunner().invoke(main, ["deploy", *options, *places]).exit_code == 0
    variables = functions_of(site, "watched")["remediate"]["Environment"]["Variables"]
    assert chosen.items() <= variables.items()
    assert (variables["REGROW_JOIN_DEADLINE_S"], "REGROW_ALERT_LEVEL" in variables) == ("60", False)

    # The removal is refused, because the groups and the cluster would keep the changes of `regrow
    # install`.
    assert (
        CliRunner().invoke(main, ["deploy", "watched", "--remove", "--yes", *places]).exit_code == 1
    )
    assert functions_of(site, "watched")


def test_a_stack_that_was_deployed_from_files_is_not_changed(site):
    template = {
        "Parameters": {"ExistingCluster": {"Type": "String", "Default": "files"}},
        "Resources": {"Queue": {"Type": "AWS::SQS::Queue"}},
    }
    site.client("cloudformation").create_stack(
        StackName=stack_name("filed"), TemplateBody=json.dumps(template)
    )
    with pytest.raises(DeploymentError, match="regrow install --write"):
        site.deploy("filed")


def test_new_code_from_another_folder_keeps_the_queue_mappings(site: Site) -> None:
    site.deploy("forgetful")
    mappings = mappings_of(site, "forgetful")
    (site.checkout / "functions" / "answer.py").write_text("ANSWER = 2\n")
    replace(site, build=site.build / "of-a-colleague").deploy("forgetful")
    assert mappings_of(site, "forgetful") == mappings
    assert set(mappings) == queues("forgetful")


def test_missing_triggers_are_created_again_and_the_others_stay(site: Site) -> None:
    site.deploy("unwoken")
    before = mappings_of(site, "unwoken")
    site.client("lambda").delete_event_source_mapping(UUID=before.pop("regrow-unwoken-inbox"))
    site.client("events").disable_rule(Name="regrow-unwoken-sweep-event")
    woken = {function.name: function.wakes for function in site.deploy("unwoken").functions}
    assert woken["regrow-unwoken-sweep"] == ("rate(1 minute)",)
    assert mappings_of(site, "unwoken").keys() == queues("unwoken")
    assert before.items() <= mappings_of(site, "unwoken").items()


def test_an_interrupted_install_is_not_finished_by_a_deployment_that_heals_all_groups(site):
    existing = {"REGROW_MODE": "observe", "REGROW_API_SERVER": "https://api.example:6443"}
    site.deploy("halfway", existing)
    for name in NAMES:
        site.client("lambda").delete_function(FunctionName=f"regrow-halfway-{name}")
    assert read_previous("halfway", site.session).origin is Origin.INSTALL
    with pytest.raises(DeploymentError, match="run: regrow install --cluster halfway"):
        site.deploy("halfway")
    site.deploy("halfway", existing)
    assert set(functions_of(site, "halfway")) == set(NAMES)


def test_an_outdated_state_file_of_chalice_does_no_harm(site: Site) -> None:
    site.deploy("moved")
    memory = site.build / "moved" / ".chalice" / "deployed" / "moved.json"
    kept = memory.read_text()
    site.remove("moved")
    memory.write_text(kept)
    site.deploy("moved")
    assert set(functions_of(site, "moved")) == set(NAMES)


@pytest.mark.parametrize("remembers", [True, False])
def test_a_removal_deletes_everything_but_nothing_of_a_cluster_with_a_similar_name(
    site: Site, remembers: bool
) -> None:
    cluster = f"gone-{remembers}".lower()
    neighbour = f"{cluster}-too"
    site.deploy(cluster)
    site.deploy(neighbour)
    if not remembers:
        (site.build / cluster / ".chalice" / "deployed" / f"{cluster}.json").unlink()
    site.remove(cluster)
    assert set(functions_of(site, cluster)) == {f"too-{name}" for name in NAMES}
    assert set(mappings_of(site, cluster)) == set(mappings_of(site, neighbour))
    rules = {
        rule["Name"]
        for rule in site.client("events").list_rules(NamePrefix=f"regrow-{cluster}-")["Rules"]
    }
    assert rules == {f"regrow-{neighbour}-{of}" for of in ("events", "sweep-event", "daily")}
    pages = site.client("cloudformation").get_paginator("describe_stacks").paginate()
    stacks = set(pages.search("Stacks[].StackName"))
    assert stacks.isdisjoint({stack_name(cluster), stack_name(cluster, "monitoring")})
    assert stack_name(neighbour) in stacks


def test_roles_stay_until_lambda_has_deleted_its_network_interfaces(site):
    """Lambda needs the functions' roles to delete the interfaces. Otherwise they stay forever."""
    ec2, cloudformation = site.client("ec2"), site.client("cloudformation")
    subnet = ec2.describe_subnets()["Subnets"][0]
    group = ec2.create_security_group(
        GroupName="inside", Description="of Regrow", VpcId=subnet["VpcId"]
    )["GroupId"]
    build = site.build / "inside"
    network = Network((subnet["SubnetId"],), (group,))
    command.deploy(
        "inside", session=site.session, source=site.checkout, build=build, network=network
    )
    interface = ec2.create_network_interface(
        SubnetId=subnet["SubnetId"],
        Groups=[group],
        Description="AWS Lambda VPC ENI-regrow-inside-mint-1",
    )["NetworkInterface"]["NetworkInterfaceId"]
    waited_beside: list[bool] = []

    class InterruptedOnce(command.Progress):
        """Interrupts the first run, and deletes the interface in the second run as Lambda would."""

        def say(self, text: str) -> None:
            if "network interfaces" in text:
                waited_beside.append(describe(cloudformation, stack_name("inside")) is not None)
                if len(waited_beside) == 1:
                    raise KeyboardInterrupt
                ec2.delete_network_interface(NetworkInterfaceId=interface)

    progress = InterruptedOnce()
    with pytest.raises(KeyboardInterrupt):
        command.remove("inside", session=site.session, build=build, progress=progress)
    command.remove("inside", session=site.session, build=build, progress=progress)
    assert waited_beside == [True, True]
    assert describe(cloudformation, stack_name("inside")) is None


def test_the_next_deployment_enables_rules_and_creates_lost_parts_again(site: Site) -> None:
    outputs = site.deploy("deaf").outputs
    events, sns = site.client("events"), site.client("sns")
    functions, webhook = site.client("lambda"), "regrow-deaf-webhook"
    rules = ("regrow-deaf-events", "regrow-deaf-sweep-event")
    for rule in rules:
        events.disable_rule(Name=rule)
    site.client("dynamodb").delete_table(TableName="regrow-deaf")
    site.client("ssm").put_parameter(Name="/regrow/deaf/slack-webhook", Value="x", Type="String")
    sns.delete_topic(TopicArn=outputs["TopicArn"])
    issuer = {"ClusterName": "deaf", "BucketName": "regrow-deaf-issuer-0123456789abcdef"}
    formation = site.client("cloudformation")
    ensure_stack(formation, "regrow-deaf-issuer", ISSUER.read_text(), issuer, print)

    site.deploy("deaf")
    assert [events.describe_rule(Name=rule)["State"] for rule in rules] == ["ENABLED"] * 2
    assert "regrow-deaf" in site.client("dynamodb").list_tables()["TableNames"]
    (receiver,) = sns.list_subscriptions_by_topic(TopicArn=outputs["TopicArn"])["Subscriptions"]
    assert receiver["Endpoint"].endswith(webhook)
    sweep = functions.get_function_configuration(FunctionName="regrow-deaf-sweep")
    assert sweep["Environment"]["Variables"]["REGROW_ISSUER_BUCKET"] == issuer["BucketName"]


def test_removing_a_cluster_that_never_existed_succeeds(site: Site) -> None:
    site.remove("never")


def test_an_interrupted_removal_can_be_repeated(
    site: Site,
) -> None:
    site.deploy("twice")
    memory = site.build / "twice" / ".chalice" / "deployed" / "twice.json"
    kept = memory.read_text()
    site.remove("twice")
    memory.write_text(kept)
    site.remove("twice")
    assert not memory.exists()
    assert functions_of(site, "twice") == {}


def test_a_cluster_with_an_unfinished_creation_can_be_removed(site: Site) -> None:
    """The stack of an unfinished creation has no outputs."""
    empty = '{"Resources": {"Queue": {"Type": "AWS::SQS::Queue"}}}'
    site.client("cloudformation").create_stack(
        StackName=stack_name("half", "cluster"), TemplateBody=empty
    )
    site.remove("half")


def test_an_app_without_an_entry_point_is_refused_with_its_name(site: Site) -> None:
    (site.checkout / "app.py").write_text(
        "from chalice import Chalice\n\napp = Chalice(app_name='regrow')\n"
    )
    with pytest.raises(DeploymentError, match="no function intake"):
        site.deploy("empty")


def test_an_app_that_cannot_be_imported_is_refused_with_the_error(site: Site) -> None:
    (site.checkout / "functions" / "answer.py").write_text("ANSWERS = 1\n")
    with pytest.raises(DeploymentError, match="cannot import name 'ANSWER'"):
        site.deploy("broken")


def test_a_folder_that_is_not_a_checkout_is_refused(site: Site) -> None:
    (site.checkout / "app.py").unlink()
    with pytest.raises(DeploymentError, match="--project-dir"):
        site.deploy("nothing")


def test_chalice_deploys_from_the_checkout_once_the_cluster_has_been_deployed(site: Site) -> None:
    command.deploy("own", session=site.session, source=site.checkout)
    before, mappings = functions_of(site, "own"), mappings_of(site, "own")
    (site.checkout / "functions" / "answer.py").write_text("ANSWER = 2\n")
    chalice = [*CHALICE, "deploy", "--stage", "own"]
    done = subprocess.run(chalice, cwd=site.checkout, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    after = functions_of(site, "own")
    assert all(after[name]["CodeSha256"] != before[name]["CodeSha256"] for name in NAMES)
    assert mappings_of(site, "own") == mappings
    command.remove("own", session=site.session, source=site.checkout)
    assert functions_of(site, "own") == {}
    assert "own" not in (site.checkout / ".chalice" / "config.json").read_text()


def test_a_stage_from_the_account_equals_the_one_of_the_deployment(site, tmp_path):
    network, rules = Network(("subnet-1",), ("sg-1",)), AccountRules(tags={"team": "a"})
    command.deploy("same", session=site.session, source=site.checkout, network=network, rules=rules)
    clone = tmp_path / "clone"
    with pytest.raises(DeploymentError, match="no checkout of Regrow"):
        prepare_stage("same", site.session, clone)
    (clone / ".chalice").mkdir(parents=True)
    prepare_stage("same", site.session, clone)
    for name in ("config.json", "deployed/same.json"):
        first, second = (one / ".chalice" / name for one in (site.checkout, clone))
        assert json.loads(first.read_text()) == json.loads(second.read_text())


def test_the_command_prints_its_result_as_json(site: Site) -> None:
    command = [sys.executable, "-m", "regrow", "deploy", "spoken"]
    places = ["--project-dir", str(site.checkout), "--build-dir", str(site.build / "spoken")]
    done = subprocess.run(
        [*command, "--output", "json", "--setting", "REGROW_JOIN_DEADLINE_S=60", *places],
        cwd=CHECKOUT,
        capture_output=True,
        text=True,
        check=True,
    )
    result = json.loads(done.stdout)
    assert result["outputs"]["TableName"] == "regrow-spoken"
    assert len(result["functions"]) == len(NAMES)
    assert "verified" in done.stderr
    variables = functions_of(site, "spoken")["approve"]["Environment"]["Variables"]
    assert variables["REGROW_JOIN_DEADLINE_S"] == "60"


@pytest.mark.usefixtures("site")
def test_an_invalid_cluster_name_ends_the_command_with_one_sentence() -> None:
    done = subprocess.run(
        [sys.executable, "-m", "regrow", "deploy", "No_Such"],
        cwd=CHECKOUT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1
    assert done.stderr.startswith("Error: 'No_Such' is not a valid cluster name")
    assert "Traceback" not in done.stderr


def test_a_deployment_without_options_keeps_receivers_network_settings_and_limits(
    site: Site,
) -> None:
    ec2 = site.client("ec2")
    subnet = ec2.describe_subnets()["Subnets"][0]
    group = ec2.create_security_group(
        GroupName="functions", Description="of Regrow", VpcId=subnet["VpcId"]
    )["GroupId"]
    chosen = {
        "listeners": AlertTargets(email="ops@example.org", slack="T012AB/C012AB"),
        "network": Network((subnet["SubnetId"],), (group,)),
        "settings": {"REGROW_DRAIN_DEADLINE_S": "900"},
        "limits": limits_with({"machine": {"DiskUsedPercent": None}}),
    }

    def deployed(**options: Any) -> dict[str, Any]:
        command.deploy(
            "kept", session=site.session, source=site.checkout, build=site.build / "kept", **options
        )
        previous = read_previous("kept", site.session)
        return {name: getattr(previous, name) for name in chosen}

    def changed_limits() -> str | None:
        variables = functions_of(site, "kept")["sweep"]["Environment"]["Variables"]
        return dict[str, str](variables).get("REGROW_LIMITS_CHANGED")

    # No `regrow create` has made these control planes, so the deployment adds careful values.
    careful = for_own_control_planes({}, lambda _: None)
    expected = chosen | {"settings": chosen["settings"] | careful}
    assert deployed(**chosen) == expected
    assert deployed() == expected
    assert changed_limits() == "DiskUsedPercent"
    cleared = {"settings": {}, "limits": limits_with({}), "network": Network()}
    assert deployed(**cleared) == chosen | cleared | {"settings": careful}
    assert changed_limits() is None


def test_a_webhook_is_stored_as_a_secret_and_receives_alerts(site: Site) -> None:
    url = "https://hooks.slack.com/services/T0/B0/secret"

    def deployed(slack: str | None) -> list[str]:
        """Deploy, and return the subscribers of the alert topic."""
        deployment = command.deploy(
            "chat",
            session=site.session,
            source=site.checkout,
            build=site.build / "chat",
            listeners=None if slack is None else AlertTargets(slack=slack),
        )
        topic = deployment.outputs["TopicArn"]
        assert "secret" not in deployment.to_json()
        assert ("alerts have no receiver" in deployment.untold) is (slack == "")
        listed = site.client("sns").list_subscriptions_by_topic(TopicArn=topic)["Subscriptions"]
        return [each["Endpoint"].rpartition(":")[2] for each in listed]

    parameter = {"Name": "/regrow/chat/slack-webhook", "WithDecryption": True}
    assert deployed(url) == ["regrow-chat-webhook"]
    stored = site.client("ssm").get_parameter(**parameter)["Parameter"]
    assert (stored["Type"], stored["Value"]) == ("SecureString", url)
    assert deployed(None) == ["regrow-chat-webhook"], "who says nothing changes nothing"
    assert deployed("") == []
    with pytest.raises(ClientError, match="ParameterNotFound"):
        site.client("ssm").get_parameter(**parameter)


def test_replaced_receivers_of_alerts_are_named_without_secrets(world: World) -> None:
    site = world.site  # Plain moto cannot update a stack that loses a subscription.
    places = ["--project-dir", str(site.checkout), "--build-dir", str(site.build / "told")]

    def deployed(*receiver: str) -> str:
        """Deploy, and return what the command prints to stderr."""
        result = CliRunner().invoke(main, ["deploy", "told", *places, *receiver])
        assert result.exit_code == 0
        return result.stderr

    assert "no longer" not in deployed("--alarm-email", "ops@example.org")
    said = deployed("--slack", "https://hooks.slack.com/services/T0/B0/secret")
    assert "Alerts no longer go to ops@example.org.\n" in said
    assert "secret" not in said
    assert "deleting alerts to Slack's incoming webhook" in deployed("--slack", "T012AB/C012AB")


def test_a_deployment_reports_missing_subscribers_until_somebody_has_subscribed(
    site: Site,
) -> None:
    mute = site.deploy("mute")
    said = table(mute).splitlines()[-1]
    assert said.startswith(
        "alerts have no receiver. To subscribe: aws sns subscribe --topic-arn arn:"
    )
    topic = mute.outputs["TopicArn"]
    site.client("sns").subscribe(TopicArn=topic, Protocol="email", Endpoint="ops@example.org")
    heard = site.deploy("mute")
    assert heard.untold == ""
    assert table(heard).splitlines()[-1].startswith("package ")
