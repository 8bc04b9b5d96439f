"""What passes the reading of a file, but does not fit the account or its images."""

import io
import json
from dataclasses import replace
from uuid import uuid4

import pytest

from functions.domain.objects.resources import VERSION_TAG
from lab.cloud.server import Cloud
from regrow.aws import image_features
from regrow.aws.quotas import Needs, quota_checks
from regrow.aws.stack import tag_list
from regrow.basics.errors import DeploymentError
from regrow.cluster.create.checking import check
from regrow.cluster.create.creating import make_stacks
from regrow.cluster.create.differences import of_stacks
from regrow.cluster.create.previewing import Preview
from regrow.cluster.create.room import refuse_full_subnets, refuse_zones_without_type
from regrow.deploy.deploying import deploy
from tests.integration.deploy.conftest import site_at
from tests.integration.deploy.created import Told, described, tag_as_new, with_network
from tests.lab.cloud.machines.rig import QUICK, ListedMachines


def test_own_subnets_need_free_addresses(world):
    ec2 = world.site.client("ec2")
    vpc = ec2.create_vpc(CidrBlock="10.7.0.0/16")["Vpc"]["VpcId"]
    small, large = (
        ec2.create_subnet(VpcId=vpc, CidrBlock=block)["Subnet"]["SubnetId"]
        for block in ("10.7.0.0/28", "10.7.1.0/24")
    )

    def spec(*subnets):
        return described(world.site, "tight", network={"subnets": list(subnets)})

    with pytest.raises(DeploymentError, match=f"{small} with 11 free addresses, .* needs 14"):
        refuse_full_subnets(spec(small), ec2, is_new=True)
    refuse_full_subnets(spec(small), ec2, is_new=False)
    refuse_full_subnets(spec(large), ec2, is_new=True)


def test_each_zone_of_a_group_must_offer_one_of_its_types(world):
    ec2, zones = world.site.client("ec2"), ("us-east-1a", "us-east-1e")
    spec = described(world.site, "zoned", control_planes={"instance_type": "t2.medium"})
    with pytest.raises(DeploymentError, match=r"workers\.worker has t3\.medium, .* in us-east-1e"):
        refuse_zones_without_type(spec, zones, {}, ec2)
    refuse_zones_without_type(spec, zones, dict.fromkeys(spec.workers, zones[:1]), ec2)


def test_a_new_cluster_needs_room_in_the_quotas_and_a_running_one_does_not(world):
    site, ec2 = world.site, world.site.client("ec2")
    make_stacks(running := described(site, "running"), site.session, print)
    check(described(site, "next"), site.session, print)
    while len(ec2.describe_vpcs()["Vpcs"]) < 5:
        ec2.create_vpc(CidrBlock="10.9.0.0/16")
    with pytest.raises(DeploymentError, match=r"VPCs: the cluster needs 1, .* L-F678F1CE"):
        check(described(site, "next"), site.session, print)
    check(running, site.session, print)


def test_a_new_account_has_too_few_vcpus_for_on_demand_machines(world):
    site, quota = world.site, {"Quota": {"Value": 5.0}}
    answer = type("Answer", (), {"status_code": 200})
    site.session.events.register("before-call.service-quotas", lambda **_: (answer, quota))
    with pytest.raises(DeploymentError, match="vCPUs of On-Demand instances: the cluster needs 10"):
        check(described(site, "big"), site.session, print)
    small = {"control_planes": {"count": 1}, "workers": {"spot": {"on_demand_percent": 0}}}
    check(described(site, "small", **small), site.session, print)


def test_workers_of_another_minor_version_are_refused_unless_they_exist(world):
    site, ec2 = world.site, world.site.client("ec2")
    same = site.image()
    other = ec2.register_image(Name="other")["ImageId"]

    def spec(version):
        ec2.create_tags(Resources=[other], Tags=tag_list({VERSION_TAG: version}))
        return described(site, "mixed", image=same, workers={"old": {"image": other}})

    with pytest.raises(DeploymentError, match=r"workers\.old has an image of Kubernetes 1\.35\.1"):
        check(spec("v1.35.1"), site.session, print)
    make_stacks(spec("v1.36.0"), site.session, print)
    assert "None of its machines" in " ".join(check(spec("v1.35.1"), site.session, print).warnings)


def test_a_node_of_flannel_has_no_addresses_for_400_pods(world):
    site = world.site
    tag_as_new(site)
    site.client("ec2").create_tags(Resources=[site.image()], Tags=tag_list(image_features.TAGS))

    def spec(pods):
        calico = with_network(site, "dense", control_planes={"kubelet": {"maxPods": pods}})
        assert calico.pod_network
        return replace(calico, pod_network=replace(calico.pod_network, name="flannel"))

    with pytest.raises(DeploymentError, match="maxPods is 400, but flannel has 253"):
        check(spec(400), site.session, print)
    check(spec(250), site.session, print)


class NewAccount(Cloud):
    most_mb = 512

    def limit_memory(self):
        assert self._server
        inner = self._server.app

        def limited(environ, start_response):
            body = environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
            environ["wsgi.input"] = io.BytesIO(body)
            if (
                "/functions" in environ["PATH_INFO"]
                and b'"MemorySize"' in body
                and json.loads(body)["MemorySize"] > self.most_mb
            ):
                message = (
                    "'MemorySize' value failed to satisfy constraint: Member must have value less "
                    f"than or equal to {self.most_mb}"
                )
                start_response("400 Bad Request", [("x-amzn-ErrorType", "ValidationException")])
                return [json.dumps({"message": message}).encode()]
            return inner(environ, start_response)

        self._server.app = limited


def test_the_functions_get_the_memory_that_a_new_account_allows(tmp_path, monkeypatch):
    cloud = NewAccount(ListedMachines(), QUICK, lambda _: None)
    cloud.install()
    cloud.start()
    cloud.limit_memory()
    site = site_at(cloud.endpoint, tmp_path, monkeypatch)

    def deployed():
        told = Told()
        made = deploy("new", session=site.session, source=site.checkout, progress=told)
        return max(one.memory_mib for one in made.functions), " ".join(told.lines)

    try:
        (first_mib, first), (second_mib, second) = deployed(), deployed()
        cloud.most_mb = 3008
        (site.checkout / "functions" / "answer.py").write_text("ANSWER = 2\n")
        assert (first_mib, second_mib, deployed()[0]) == (512, 512, 1769)
    finally:
        cloud.stop()
    assert "allows a function only 512 MB" in first
    assert "There is nothing to change." in second


def test_the_addresses_of_load_balancers_and_shared_vpcs_leave_room(world):
    session, answer = world.site.session, type("Answer", (), {"status_code": 200})
    addresses = [{"ServiceManaged": "alb"}, {"PublicIpv4Pool": "ipv4pool-ec2-1"}, {}, {}]
    for call, given in (
        ("service-quotas", {"Quota": {"Value": 5.0}}),
        ("ec2.DescribeAddresses", {"Addresses": addresses}),
        ("ec2.DescribeVpcs", {"Vpcs": [{"OwnerId": "999999999999"}] * 5}),
    ):
        session.events.register(f"before-call.{call}", lambda given=given, **_: (answer, given))

    def results():
        return [one.result for one in quota_checks(Needs(elastic_ips=3, vpcs=1), session)]

    assert results() == ["ok", "ok"]
    addresses.append({"PublicIpv4Pool": "amazon"})
    assert results() == ["fail", "ok"]


def test_a_second_run_keeps_the_parameters_of_a_cluster_that_the_first_has_begun(world):
    site, ssm = world.site, world.site.client("ssm")
    spec = described(site, "raced", health_check_interval_s=20)
    late = of_stacks(spec, check(spec, site.session, print), site.session)
    make_stacks(described(site, "raced"), site.session, print)
    ssm.put_parameter(Name="/regrow/raced/initialised-by", Value="i-1", Type="String")
    (update,) = (change for change in late if change.changes_something)
    update.carry_out(print)
    assert update.subject == "stack regrow-raced-cluster"
    assert ssm.get_parameters(Names=["/regrow/raced/initialised-by"])["Parameters"]


def deny(session, call):
    answer = type("Answer", (), {"status_code": 403})

    def denial(**_):
        code = f" Encoded authorization failure message: {uuid4()}" if "ec2" in call else ""
        return answer, {"Error": {"Code": "AccessDenied", "Message": f"not for you.{code}"}}

    session.events.register(f"before-call.{call}", denial)


@pytest.mark.slow
def test_quotas_that_one_cause_hides_get_one_note(world):
    site, told = world.site, Told()
    deny(site.session, "service-quotas")
    check(described(site, "blind"), site.session, told.say)
    (note,) = (line for line in told.lines if "quota" in line)
    assert all(quota in note for quota in ("vCPUs", "Elastic IPs", "VPCs"))


@pytest.mark.slow
def test_a_call_that_several_checks_need_gets_one_warning(world, capsys):
    site, ec2 = world.site, world.site.client("ec2")
    vpc = ec2.create_vpc(CidrBlock="10.7.0.0/16")["Vpc"]["VpcId"]
    ec2.modify_vpc_attribute(VpcId=vpc, EnableDnsHostnames={"Value": True})
    subnets = [
        ec2.create_subnet(VpcId=vpc, CidrBlock=block, AvailabilityZone=zone)["Subnet"]["SubnetId"]
        for block, zone in (("10.7.0.0/24", "us-east-1a"), ("10.7.1.0/24", "us-east-1b"))
    ]
    settings = {"REGROW_FREQUENT_SNAPSHOT_S": 60}
    spec = described(site, "blind", network={"subnets": subnets}, settings=settings)
    deny(site.session, "ec2.DescribeRouteTables")
    assert sum("not for you" in line for line in Preview(spec, site.session).warnings()) == 1
    assert "not for you" not in capsys.readouterr().err


def test_fields_that_an_earlier_version_has_read_only_stop_a_new_cluster(world):
    site = world.site
    tag_as_new(site)
    group = {"files": {"pod_cidr": "a", "api_address": "b"}, "labels": {"pod_identity": True}}
    doubtful = described(site, "mine", workers={"worker": group})
    with pytest.raises(DeploymentError, match="There are 3 problems"):
        check(doubtful, site.session, print)
    make_stacks(described(site, "mine", workers={"worker": {}}), site.session, print)
    said = check(doubtful, site.session, print).warnings
    assert sum("belongs above the first table" in line for line in said) == 3
    make_stacks(doubtful, site.session, print)
