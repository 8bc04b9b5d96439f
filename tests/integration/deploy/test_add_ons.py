"""What a pod network changes in the stacks, and what is refused before anything is made."""

from __future__ import annotations

import base64
import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from regrow.basics.errors import DeploymentError
from regrow.cli import main
from regrow.cluster.create.checking import check
from regrow.cluster.create.creating import make_stacks
from regrow.cluster.create.warnings import ebs_key_warnings
from tests.integration.deploy.comparing import compared
from tests.integration.deploy.conftest import Site, World
from tests.integration.deploy.created import MANIFEST, described, stacks, tag_as_new, with_network
from tests.unit.deploy.manifests import OF_FLANNEL, workload

STOCK_IMAGE = "ami-12c6146b"
"""One of the images that moto has in every region."""


def boot_options(site: Site, cluster: str) -> list[str]:
    (version,) = site.client("ec2").describe_launch_template_versions(
        LaunchTemplateName=f"regrow-{cluster}-control-plane"
    )["LaunchTemplateVersions"]
    return base64.b64decode(version["LaunchTemplateData"]["UserData"]).decode().split()


def test_the_file_of_init_passes_the_check(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(site.checkout)
    CliRunner().invoke(main, ["init", "fresh"])
    file = Path("fresh.toml")
    Path("network.yaml").write_text(MANIFEST)
    # No test contacts flannel's URL, and moto has no public parameter with Ubuntu's image.
    text = re.sub("url = .*\nsha256 = .*", 'path = "network.yaml"', file.read_text())
    file.write_text(f'{text}[builder]\nsystem = "{STOCK_IMAGE}"\n')
    done = CliRunner().invoke(main, ["check", "fresh.toml"], catch_exceptions=False)
    assert (done.exit_code, done.stdout) == (0, "fresh can be created.\n")

    Path("network.yaml").write_text(workload(f"tolerations: [{OF_FLANNEL}]"))
    file.write_text(f'{file.read_text()}[workers.gpu]\ntaints = ["a=b:NoExecute"]\n')
    done = CliRunner().invoke(main, ["check", "fresh.toml"], catch_exceptions=False)
    assert (done.exit_code, "workers.gpu.taints has a=b:NoExecute" in done.stderr) == (1, True)


CILIUM = """{apiVersion: v1, kind: ConfigMap, metadata: {name: cilium-config},
  data: {ipam: %s, cluster-pool-ipv4-cidr: %s}}"""
CALICO = """{apiVersion: operator.tigera.io/v1, kind: Installation, metadata: {name: default},
  spec: {calicoNetwork: {ipPools: [{cidr: "fd00::/48"}, {cidr: %s}]}}}"""


@pytest.mark.parametrize(
    ("wrong", "right", "cause"),
    [
        (
            CILIUM % ("cluster-pool", "10.0.0.0/8"),
            [CILIUM % ("kubernetes", "10.0.0.0/8"), CILIUM % ("cluster-pool", "172.20.0.0/16")],
            "Cilium the pool 10.0.0.0/8, which overlaps the VPC",
        ),
        (CALICO % "192.168.0.0/16", [CALICO % "10.244.0.0/17"], "Calico the pool 192.168.0.0/16"),
    ],
    ids=["Cilium", "Calico"],
)
def test_the_pool_of_a_new_clusters_network_must_fit(
    world: World, wrong: str, right: list[str], cause: str
) -> None:
    site = world.site
    tag_as_new(site)
    for text in right:
        check(with_network(site, "pool", add_ons=[{"text": text}]), site.session, print)
    with pytest.raises(DeploymentError, match=cause):
        check(with_network(site, "pool", add_ons=[{"text": wrong}]), site.session, print)


def test_create_shows_the_warnings_of_check(site: Site, tmp_path: Path) -> None:
    file = tmp_path / "risky.toml"

    def warnings(zones: int, *command: str) -> list[str]:
        lines = ['name = "risky"', f'image = "{site.image()}"', f"network.zones = {zones}"]
        file.write_text("\n".join([*lines, "[workers.worker]"]))
        done = CliRunner().invoke(main, [*command, str(file)], catch_exceptions=False)
        assert done.exit_code == 0, done.output
        return [line for line in done.output.splitlines() if "One zone holds" in line]

    assert warnings(2, "create", "--dry-run") == warnings(2, "check") != []
    assert warnings(3, "create", "--dry-run") == []


def test_the_image_must_know_add_ons_and_have_the_named_version(world: World) -> None:
    site = world.site
    with pytest.raises(DeploymentError, match="too old for pod_network and add_ons"):
        make_stacks(with_network(site, "aged"), site.session, print)
    assert stacks(site, "aged") == {}
    tag_as_new(site)
    for version in ("1.36", "1.36.3"):
        check(with_network(site, "aged", kubernetes=version), site.session, print)
    for version in ("1.37", "1.36.30"):
        with pytest.raises(DeploymentError, match=rf"is {version}, but image .* has v1\.36\.3"):
            check(with_network(site, "aged", kubernetes=version), site.session, print)


@pytest.mark.before_release
def test_a_cluster_gets_its_pod_subnet_only_at_its_creation(world: World) -> None:
    site = world.site
    plain = described(site, "plain", workers={"worker": {}})
    make_stacks(plain, site.session, print)
    assert boot_options(site, "plain")[-2:] == ["--group", "regrow-plain-control-plane"]
    tag_as_new(site)
    with pytest.raises(DeploymentError, match="cannot get a pod subnet later"):
        check(with_network(site, "plain"), site.session, print)

    spec = with_network(site, "pods")
    make_stacks(spec, site.session, print)
    assert boot_options(site, "pods")[-2:] == ["--pod-subnet", "10.244.0.0/16"]
    *_, manifests = compared(spec, site.session)
    assert (manifests.action, manifests.changes) == ("update", [f"applies {spec.manifests[0]}"])
    for changed in (with_network(site, "pods", "10.245.0.0/16"), described(site, "pods")):
        with pytest.raises(DeploymentError, match=r"10\.244\.0\.0/16 in the existing cluster"):
            check(changed, site.session, print)


def test_a_default_key_of_ones_own_gets_a_warning_without_encryption_by_default(world):
    ec2, kms = world.site.client("ec2"), world.site.client("kms")
    key = kms.create_key()["KeyMetadata"]["Arn"]
    assert ebs_key_warnings(ec2, kms) == []
    ec2.modify_ebs_default_kms_key_id(KmsKeyId=key)
    (warning,) = ebs_key_warnings(ec2, kms)
    assert key in warning
