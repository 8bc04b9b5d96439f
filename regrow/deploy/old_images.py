"""Find machines whose image is too old for this version's functions."""

from __future__ import annotations

from typing import Any

from functions.domain.objects.printable import names
from functions.domain.objects.resources import CLUSTER_TAG
from regrow.aws.image_features import FROM_BACKUP, TAG, has_feature
from regrow.aws.living_machines import ALIVE
from regrow.aws.lookups import listed
from regrow.basics.errors import DeploymentError


def refuse_old_images(cluster: str, ec2: Any) -> None:
    """Raise DeploymentError if a machine's image lacks FROM_BACKUP, which came with 0.4.0."""
    search = {f"tag:{CLUSTER_TAG}": [cluster], "instance-state-name": ALIVE}
    machines = listed(ec2, "describe_instances", "Reservations[].Instances[]", search)
    if not machines:
        return
    # A filter, unlike a list of ids, accepts an image that was deregistered.
    by_id = [{"Name": "image-id", "Values": sorted({one["ImageId"] for one in machines})}]
    images = ec2.describe_images(Filters=by_id, IncludeDeprecated=True)["Images"]
    if old := {image["ImageId"] for image in images if not has_feature(image, FROM_BACKUP)}:
        its = sorted(one["InstanceId"] for one in machines if one["ImageId"] in old)
        raise DeploymentError(
            f"the image of {names(its)} is older than Regrow 0.4.0, because the tag {TAG} of "
            f"{names(sorted(old))} lacks {FROM_BACKUP}. Nothing was changed. With Regrow 0.4.0, "
            "run `regrow create FILE --new-image` and `regrow renew`, and then upgrade. For an "
            "image of your own, see `regrow runbook upgrade`"
        )
