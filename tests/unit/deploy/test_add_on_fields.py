"""The fields `kubernetes`, `pod_network` and `add_ons` of a cluster's file."""

from __future__ import annotations

import re
import tomllib
from dataclasses import replace
from typing import Any

import pytest

from regrow.aws.template_files import CLUSTER
from regrow.basics.errors import DeploymentError
from regrow.cluster.create.checking import Checked
from regrow.cluster.create.warnings import warnings_about
from regrow.cluster.file.cluster_spec import ClusterSpec, parse_spec, read_spec

SMALLEST: dict[str, Any] = {"name": "mine", "kubernetes": "1.36", "workers": {"worker": {}}}
FLANNEL = {"name": "flannel", "path": "flannel.yaml"}
BY_URL = {"url": "https://example.org/a.yaml", "sha256": "A" * 64}


def with_network(**fields: Any) -> ClusterSpec:
    return parse_spec(SMALLEST | {"pod_network": FLANNEL | fields})


def test_paths_begin_at_the_file_and_the_network_comes_first(tmp_path):
    file = tmp_path / "mine.toml"
    file.write_text(
        'name = "mine"\nkubernetes = 1.40\n[workers.a]\n[[add_ons]]\npath = "b/c.yaml"\n'
        '[pod_network]\nname = "calico"\npath = "a.yaml"\n'
    )
    spec = read_spec(file)
    assert [one.path for one in spec.manifests] == [tmp_path / "a.yaml", tmp_path / "b/c.yaml"]
    assert spec.kubernetes == "1.40"


def test_only_an_add_on_can_be_for_new_clusters_and_only_by_true_or_false():
    entries = [BY_URL | {"new_clusters_only": True}, BY_URL | {"new_clusters_only": False}, BY_URL]
    add_ons = parse_spec(SMALLEST | {"add_ons": entries}).add_ons
    assert [one.for_new_clusters for one in add_ons] == [True, False, False]
    with pytest.raises(
        DeploymentError, match="new_clusters_only is 'no'; it must be true or false"
    ):
        parse_spec(SMALLEST | {"add_ons": [BY_URL | {"new_clusters_only": "no"}]})
    with pytest.raises(DeploymentError, match="new_clusters_only is not a known field"):
        with_network(new_clusters_only=True)


def test_only_a_network_that_may_route_its_pods_gets_a_rule_for_their_addresses():
    assert with_network().cluster == {"ClusterName": "mine", "PodSubnet": "10.244.0.0/16"}
    assert with_network(name="other", cidr="10.8.0.0/14").cluster["PodCidr"] == "10.8.0.0/14"


@pytest.mark.parametrize(
    ("wrong", "right", "message"),
    [
        ({"cidr": "10.60.0.0/18"}, {"cidr": "10.61.0.0/18"}, "outside 10.60.0.0/16"),
        ({"cidr": "10.111.0.0/16"}, {"cidr": "10.112.0.0/16"}, "outside 10.96.0.0/12"),
        ({"cidr": "11.0.0.0/16"}, {"cidr": "10.0.0.0/16"}, "a private network"),
        ({"cidr": "10.244.0.0/23"}, {"cidr": "10.244.0.0/22"}, "from /8 to /22"),
        ({"cidr": "240.0.0.0/7"}, {"cidr": "240.0.0.0/8"}, "from /8 to /22"),
        ({"cidr": "10.244.0.1/16"}, {}, "a network such as"),
        ({"name": "weave"}, {"name": "other"}, "one of flannel, calico, cilium, other"),
        ({"subnet": "10.244.0.0/16"}, {}, "subnet is not a known field"),
    ],
)
def test_a_wrong_network_is_refused(wrong, right, message):
    with_network(**right)
    with pytest.raises(DeploymentError, match=rf"^pod_network\..*{message}"):
        with_network(**wrong)


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        ({"kubernetes": "latest"}, "kubernetes is 'latest'; it must be a version"),
        ({"kubernetes": "1"}, "it must be a version"),
        ({"pod_cidr": "10.245.0.0/16"}, "it must be 10.244.0.0/16, as pod_network.cidr is"),
        ({"pod_network": "flannel"}, "it must be a table with name"),
        ({"add_ons": BY_URL}, "in two brackets"),
        ({"add_ons": [BY_URL] * 51}, "it may have 50"),
        ({"add_ons": [BY_URL, {}]}, r"add_ons\[2\] must name its manifest once"),
        ({"add_ons": [BY_URL | {"path": "a"}]}, "must name its manifest once"),
        ({"add_ons": [{"url": BY_URL["url"]}]}, "sha256 is missing"),
        ({"add_ons": [{"path": BY_URL["url"]}]}, "path is a URL"),
        ({"add_ons": [{"path": "a\0"}]}, "one line of text"),
        ({"add_ons": [BY_URL | {"sha256": "a" * 63}]}, "64 hexadecimal digits"),
        ({"add_ons": [BY_URL | {"url": "example.org/a"}]}, "must be an https://"),
        ({"add_ons": [BY_URL | {"url": "https://me:word@example.org"}]}, "must be an https://"),
        ({"builder": {"system": "plan9"}}, "builder.system is 'plan9'"),
    ],
)
def test_a_wrong_field_is_refused(wrong, message):
    right = SMALLEST | {"pod_network": FLANNEL, "pod_cidr": "10.244.0.0/16"}
    right |= {"kubernetes": "v1.36.3", "add_ons": [BY_URL] * 50}
    parse_spec(right)
    with pytest.raises(DeploymentError, match=message):
        parse_spec(right | wrong)


def test_a_subnet_that_the_groups_can_outgrow_gets_a_warning():
    checked = Checked(True, {}, {}, zones=("a", "b", "c"), subnet_zones=("a", "b", "c"))
    assert warnings_about(with_network(cidr="10.244.0.0/19"), checked) == []
    (warning,) = warnings_about(with_network(cidr="10.244.0.0/20"), checked)
    assert "for 16 Nodes, but the groups may grow to 23 machines" in warning


@pytest.mark.parametrize(("way_out", "warnings"), [("nat", 0), ("endpoints", 1)])
def test_a_network_whose_images_cannot_be_pulled_gets_a_warning(way_out, warnings):
    spec = parse_spec(SMALLEST | {"pod_network": FLANNEL, "network": {"way_out": way_out}})
    checked = Checked(True, {}, {}, zones=("a", "b", "c"), subnet_zones=("a", "b", "c"))
    assert warnings_about(spec, checked) == []
    assert len(warnings_about(replace(spec, cluster={"ImageId": "ami-1"}), checked)) == warnings


def test_the_example_file_is_valid_with_all_its_examples_switched_on(tmp_path):
    (tmp_path / "tune.sh").write_text("true")
    example = CLUSTER.with_name("example.toml").read_text()
    spec = parse_spec(
        tomllib.loads(re.sub("^# (?=[a-z_]+ = )", "", example, flags=re.MULTILINE)), folder=tmp_path
    )
    assert (spec.kubernetes, len(spec.manifests)) == ("1.36.3", 2)
