"""An upgrade stops before any change if a machine has an image from before 0.4.0."""

import pytest

from functions.domain.objects.resources import CLUSTER_TAG
from regrow.aws import image_features
from regrow.basics.errors import DeploymentError
from regrow.basics.version import VERSION_VARIABLE, version_of
from regrow.cluster.create.removing import worker_stacks
from regrow.deploy.previous import read_previous
from tests.integration.deploy.created import described, made, tag_as_new

OF_0_3_0 = "add-ons options"


def launch(site, cluster, features):
    ec2 = site.client("ec2")
    image = ec2.register_image(Name=f"{cluster} {features}")["ImageId"]
    if features:
        ec2.create_tags(Resources=[image], Tags=[{"Key": image_features.TAG, "Value": features}])
    tags = [{"ResourceType": "instance", "Tags": [{"Key": CLUSTER_TAG, "Value": cluster}]}]
    launched = ec2.run_instances(ImageId=image, MinCount=1, MaxCount=1, TagSpecifications=tags)
    return launched["Instances"][0]["InstanceId"]


def claim_version(site, cluster, version):
    functions, name = site.client("lambda"), f"regrow-{cluster}-remediate"
    environment = functions.get_function_configuration(FunctionName=name)["Environment"]
    variables = environment["Variables"] | {VERSION_VARIABLE: version}
    functions.update_function_configuration(FunctionName=name, Environment={"Variables": variables})


def test_deploy_upgrades_only_after_the_old_machines_are_renewed(site):
    site.deploy("aged")
    old = [launch(site, "aged", features) for features in (OF_0_3_0, "")]
    current = launch(site, "aged", image_features.TAGS[image_features.TAG])
    launch(site, "another", OF_0_3_0)
    claim_version(site, "aged", "0.3.0")
    with pytest.raises(DeploymentError, match=r"With Regrow 0\.4\.0, run") as refusal:
        site.deploy("aged")
    assert [one for one in (*old, current) if one in str(refusal.value)] == old
    assert read_previous("aged", site.session).version == "0.3.0"
    site.client("ec2").terminate_instances(InstanceIds=old)
    site.deploy("aged")
    assert read_previous("aged", site.session).version == version_of(site.checkout)


def test_create_refuses_an_upgrade_before_it_changes_a_stack_but_not_the_same_version(world):
    site = world.site
    tag_as_new(site)
    made(site, described(site, "worn"))
    old = launch(site, "worn", OF_0_3_0)
    claim_version(site, "worn", "0.3.0")
    changed = described(site, "worn", workers={"worker": {}, "third": {}})
    with pytest.raises(DeploymentError, match=old):
        made(site, changed)
    assert "regrow-worn-workers-third" not in worker_stacks("worn", site.client("cloudformation"))
    claim_version(site, "worn", version_of(site.checkout))
    assert "regrow-worn-third" in made(site, changed).groups
