"""A cluster file harms no workload, and shows no secret. The tests run in their order here."""

from __future__ import annotations

import tomllib
from concurrent.futures import ThreadPoolExecutor

import boto3
import pytest

from tests.integration.deploy.with_file import (
    FILE,
    HANDLER,
    OUTSIDE,
    TOP,
    add_hook,
    hooks_of,
    tags_of,
    user,
)
from tests.lab.cloud.machines.rig import eventually

__all__ = ["user"]
INSTALL = f"install {FILE} --yes"
GROUPS = '[workers.web]\nstage = "repair"\n[workers.gpu]\nstage = "heal"\n'
TAKEN_OVER = f'{TOP}remove_hooks = ["nth-drain", "nth-launch"]\n{OUTSIDE}{GROUPS}'


def described(group):
    answer = boto3.client("autoscaling").describe_auto_scaling_groups(AutoScalingGroupNames=[group])
    return answer["AutoScalingGroups"][0]


def states_of(group):
    return {one["InstanceId"]: one["LifecycleState"] for one in described(group)["Instances"]}


def create_group(name, subnet="", tag="aws-node-termination-handler/managed"):
    web = described("web")
    boto3.client("autoscaling").create_auto_scaling_group(
        AutoScalingGroupName=name,
        MinSize=0,
        MaxSize=1,
        VPCZoneIdentifier=subnet or web["VPCZoneIdentifier"],
        LaunchTemplate={"LaunchTemplateId": web["LaunchTemplate"]["LaunchTemplateId"]},
        Tags=[{"Key": tag, "Value": "owned"}],
    )


def resize(group, size):
    autoscaling = boto3.client("autoscaling")
    autoscaling.update_auto_scaling_group(AutoScalingGroupName=group, DesiredCapacity=size)


def put_launch_hook(timeout_s):
    events = boto3.client("events")
    events.put_rule(Name="nth", EventPattern='{"source": ["aws.autoscaling"]}')
    events.put_targets(Rule="nth", Targets=[{"Id": "1", "Arn": "arn:aws:sqs:us-east-1:1:nth"}])
    boto3.client("autoscaling").put_lifecycle_hook(
        AutoScalingGroupName="gpu",
        LifecycleHookName="nth-launch",
        LifecycleTransition="autoscaling:EC2_INSTANCE_LAUNCHING",
        HeartbeatTimeout=timeout_s,
        DefaultResult="ABANDON",
    )


def untag(*keys):
    of_web = {"ResourceId": "web", "ResourceType": "auto-scaling-group"}
    boto3.client("autoscaling").delete_tags(Tags=[{**of_web, "Key": key} for key in keys])


def test_texts_from_the_cluster_stay_inside_their_strings_and_comments(user) -> None:
    name, breaking = 'a.b"] # \\', "\n[workers.web.x]\r\u2028\x1b\x7f"
    create_group(name)
    settings = user.world.site.api.objects["/api/v1/namespaces/kube-system/configmaps/nth"]
    settings["data"] |= {breaking: "HIDDEN", "WEBHOOK_TEMPLATE": f"HIDDEN{breaking}"}
    text = user.writes_file()
    assert tomllib.loads(text)["workers"] == {
        one: {"stage": "heal"} for one in (name, "gpu", "web")
    }
    assert "HIDDEN" not in text
    assert all(map(str.isprintable, text.split("\n")))
    assert f"hook regrow-terminate of {name}" in user.computer.run(f"diff {FILE}", 1).stdout
    boto3.client("autoscaling").delete_auto_scaling_group(AutoScalingGroupName=name)


@pytest.mark.parametrize(("timeout_s", "holds"), [(300, True), (4000, False)])
def test_a_new_machine_gets_no_less_time_than_the_handlers_hook_gave(
    user, timeout_s, holds
) -> None:
    put_launch_hook(timeout_s)
    text = user.writes_file()
    assert "hold_launches = true" in text
    assert ("hold_launches" in tomllib.loads(text)["workers"]["gpu"]) is holds


def test_a_daemon_set_drains_only_the_groups_in_which_it_runs(user) -> None:
    api = user.world.site.api
    deployment = api.objects.pop(HANDLER)
    container = {"name": "aws-node-termination-handler"}
    spec = {
        "selector": {"matchLabels": {"a": "b"}},
        "template": {"spec": {"containers": [container]}},
    }
    daemon_set, pod = (
        HANDLER.replace("deployments", "daemonsets"),
        "/api/v1/namespaces/kube-system/pods/nth",
    )
    api.put(daemon_set, {"spec": spec})
    stages = []
    for node in ("elsewhere", *list(states_of("web"))[:1]):
        api.put(pod, {"metadata": {"labels": {"a": "b"}}, "spec": {"nodeName": node}})
        stages.append(tomllib.loads(user.writes_file())["workers"]["web"]["stage"])
    del api.objects[daemon_set], api.objects[pod]
    api.objects[HANDLER] = deployment
    assert stages == ["observe", "heal"]


@pytest.mark.parametrize(("name", "cause"), [("theirs", "the cluster other"), ("far", "vpc-")])
def test_another_clusters_empty_group_is_not_taken_over(user, name, cause) -> None:
    if name == "far":
        ec2 = boto3.client("ec2")
        vpc = ec2.create_vpc(CidrBlock="10.9.0.0/16")["Vpc"]["VpcId"]
        create_group(
            name, ec2.create_subnet(VpcId=vpc, CidrBlock="10.9.0.0/24")["Subnet"]["SubnetId"]
        )
    user.file.write_text(f'{TAKEN_OVER}[workers.{name}]\nstage = "heal"')
    assert cause in user.computer.run(f"install {FILE} --dry-run", 1).stderr


def test_written_files_replace_no_readme_of_the_user(user) -> None:
    readme = user.file.parent / "code" / "README.md"
    readme.parent.mkdir()
    readme.write_text("# Our platform\n")
    user.file.write_text(f"{TOP}{OUTSIDE}{GROUPS}")
    assert "README.md" in user.computer.run(f"install {FILE} --write code", 3).stderr
    assert list(readme.parent.iterdir()) == [readme]
    readme.unlink()
    for _ in range(2):
        user.computer.run(f"install {FILE} --write code")


def test_written_files_have_no_deadline_that_outlasts_their_hook(user) -> None:
    user.file.write_text(f"{TOP}{OUTSIDE}{GROUPS}[settings]\nREGROW_DRAIN_DEADLINE_S = 29941")
    assert "29940 or less" in user.computer.run(f"install {FILE} --write out", 1).stderr


def test_after_each_interruption_somebody_drains_and_completes_every_hook(user) -> None:
    """Also, an instance that waits in the handler's launch hook goes into service."""
    resize("gpu", 1)
    (waiting,) = eventually(lambda: [k for k, v in states_of("gpu").items() if v == "Pending:Wait"])
    (reservation,) = boto3.client("ec2").describe_instances(InstanceIds=[waiting])["Reservations"]
    user.world.site.api.put_node(waiting, reservation["Instances"][0]["PrivateIpAddress"], "worker")
    user.file.write_text(TAKEN_OVER)
    runs, refused = 0, set()

    def is_new_change_of_a_group(call):
        change = (call.action, repr(call.params))
        is_new = change not in refused
        refused.add(change)
        return is_new and call.service == "autoscaling"

    with user.world.cloud.denying(is_new_change_of_a_group):
        while user.computer.run(INSTALL, None).exit_code:
            assert (runs := runs + 1) < 100
            for group in ("web", "gpu"):
                hooks, tags = hooks_of(group), tags_of(group)
                if "regrow-terminate" in hooks:
                    variables = user.world.functions()["remediate"]["Environment"]["Variables"]
                    assert (variables["REGROW_MODE"], tags["regrow:mode"]) == ("by-group", "heal")
                else:
                    assert "nth-drain" in hooks
                    assert "regrow:mode" not in tags or tags["regrow:repair-silent"] == "none"
    assert runs > 8
    user.computer.run(f"diff {FILE}")
    assert [hooks_of(one) for one in ("web", "gpu")] == [["regrow-terminate"]] * 2
    eventually(lambda: states_of("gpu") == {waiting: "InService"})


@pytest.mark.parametrize("paused", ["", "web"])
def test_the_handlers_hook_stays_while_regrow_is_paused(user, paused) -> None:
    add_hook("web")
    user.computer.run(f"pause {paused} --reason maintenance")
    refusal = user.computer.run(INSTALL, None)
    hooks = hooks_of("web")
    user.computer.run(f"resume {paused}")
    assert (refusal.exit_code, hooks) == (3, ["nth-drain", "regrow-terminate"])
    assert "paused" in refusal.stderr


def test_the_handlers_hook_stays_while_regrow_would_not_drain_a_machine(user) -> None:
    add_hook("web")
    machine = min(states_of("web"))
    spec = user.world.site.api.objects[f"/api/v1/nodes/{machine}"]["spec"]
    usual, spec["providerID"] = spec["providerID"], "metal://rack-7"
    refusal = user.computer.run(INSTALL, None)
    spec["providerID"] = usual
    assert (refusal.exit_code, hooks_of("web")) == (3, ["nth-drain", "regrow-terminate"])
    assert f"{machine}: " in refusal.stderr


def test_the_handlers_hook_stays_while_no_pass_can_run(user) -> None:
    add_hook("web")
    functions = boto3.client("lambda")
    arn = user.world.functions()["remediate"]["FunctionArn"]
    listed = functions.list_event_source_mappings(FunctionName=arn)
    (mapping,) = listed["EventSourceMappings"]
    functions.update_event_source_mapping(UUID=mapping["UUID"], Enabled=False)
    refusal = user.computer.run(INSTALL, None)
    functions.update_event_source_mapping(UUID=mapping["UUID"], Enabled=True)
    assert (refusal.exit_code, hooks_of("web")) == (3, ["nth-drain", "regrow-terminate"])
    assert "disabled" in refusal.stderr


def test_the_handlers_hook_goes_only_after_the_drain_that_it_holds(user) -> None:
    add_hook("gpu")
    (machine,) = states_of("gpu")
    resize("gpu", 0)
    eventually(lambda: states_of("gpu") == {machine: "Terminating:Wait"})
    user.computer.run(f"pause {min(states_of('web'))} --reason 'one machine does not count'")
    add_hook("web")
    with ThreadPoolExecutor() as pool:
        installing = pool.submit(user.computer.run, INSTALL)
        with pytest.raises(TimeoutError):
            installing.result(timeout=20)
        hooks = hooks_of("gpu")
        for name in hooks:
            boto3.client("autoscaling").complete_lifecycle_action(
                AutoScalingGroupName="gpu",
                LifecycleHookName=name,
                InstanceId=machine,
                LifecycleActionResult="CONTINUE",
            )
        installing.result()
    del user.world.site.api.objects[f"/api/v1/nodes/{machine}"]
    assert hooks == ["nth-drain", "regrow-terminate"]
    assert [hooks_of(one) for one in ("web", "gpu")] == [["regrow-terminate"]] * 2


def test_the_plan_warns_of_a_healed_group_that_the_file_omits(user) -> None:
    user.file.write_text(f'{TOP}{OUTSIDE}[workers.web]\nstage = "repair"')
    assert "no table matches gpu" in user.computer.plan(f"install {FILE}")["plan"]


def test_a_pattern_leaves_other_clusters_alone_and_a_later_group_is_drift(user) -> None:
    create_group("later")
    user.file.write_text(f'{TAKEN_OVER}[workers."*"]\nstage = "heal"')
    user.computer.run(f"diff {FILE}")
    resize("later", 1)
    (machine,) = eventually(lambda: states_of("later"))
    user.computer.run(f"diff {FILE}")
    user.world.site.api.put_node(machine, "10.0.0.99", "worker")
    drift = user.computer.run(f"diff {FILE}", 1).stdout
    del user.world.site.api.objects[f"/api/v1/nodes/{machine}"]
    assert ("hook regrow-terminate of later" in drift, "theirs" in drift) == (True, False)


def test_a_group_whose_machines_join_through_regrow_stays_healed(user) -> None:
    user.world.tag_group("regrow:joins", "by-regrow")
    user.file.write_text(f"{TOP}{OUTSIDE}{GROUPS}")
    healed = user.computer.plan(f"install {FILE}")["plan"]
    user.file.write_text(f'{TOP}{OUTSIDE}[workers.gpu]\nstage = "heal"')
    refusals = [user.computer.run(f"{INSTALL} {more}", None) for more in ("", "--write out")]
    user.world.tag_group("regrow:joins", "by-itself")
    assert "regrow:joins" not in healed
    assert [one.exit_code for one in refusals] == [3, 3]
    assert all("no new machine could join" in one.stderr for one in refusals)


def test_the_older_names_of_repair_tags_keep_their_values(user) -> None:
    untag("regrow:repair-silent", "regrow:repair-impaired")
    older = {"regrow:ladder-silent": "reboot=900", "regrow:ladder-impaired": "none"}
    for key, value in older.items():
        user.world.tag_group(key, value)
    user.applies(user.writes_file())
    tags = tags_of("web")
    assert [tags[key.replace("ladder", "repair")] for key in older] == list(older.values())
    assert tags.keys().isdisjoint(older)


def test_no_output_shows_the_url_of_a_receiver(user) -> None:
    tell = '[tell]\nslack = "$SLACK_URL"\nwebhook = "$WEBHOOK_URL"\npager = "$WEBHOOK_URL"\n'
    user.file.write_text(f"{TOP}{OUTSIDE}{GROUPS}{tell}")
    lines = (f"diff {FILE} -o json", f"install {FILE} --dry-run -o json", f"{INSTALL} --write out")
    results = [user.computer.run(line, None) for line in lines]
    assert "pager's subscription" in results[0].stdout
    user.file.write_text(user.file.read_text().replace('slack = "$SLACK_URL"', ""))
    results.append(user.computer.run(f"{INSTALL} --write out"))
    files = [one for one in (user.file.parent / "out").rglob("*") if one.is_file()]
    assert "HIDDEN" not in repr(results)
    assert [one for one in files if b"HIDDEN" in one.read_bytes()] == []


def test_a_file_changes_nothing_that_terraform_owns(user) -> None:
    formation, name = boto3.client("cloudformation"), {"StackName": "regrow-released-remediator"}
    parameters = formation.describe_stacks(**name)["Stacks"][0]["Parameters"]
    for one in parameters:
        if one["ParameterKey"] == "ExistingCluster":
            one["ParameterValue"] = "files"
    formation.update_stack(
        **name,
        UsePreviousTemplate=True,
        Parameters=parameters,
        Capabilities=["CAPABILITY_NAMED_IAM"],
    )
    user.world.tag_group("regrow:terraform-tags", "mode")
    user.file.unlink()
    user.world.changed()
    advice = user.computer.run("init --from-cluster").stdout
    for line in (INSTALL, f"diff {FILE}"):
        assert "comes from files" in user.computer.run(line, 1).stderr
    assert user.world.changed() == set()
    assert f"install {FILE} --write" in advice
    text = user.file.read_text()
    assert ("Your own tool deploys" in text, "terraform-tags" in text) == (True, False)
