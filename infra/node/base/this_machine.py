"""Gives programs that run after the boot this machine and its access to AWS."""

from __future__ import annotations

from .aws import Api, endpoint_override
from .machine import Machine, cluster_of_this_machine, read_image, stored_options, total_memory_mib
from .metadata import Metadata

METADATA_WAIT_S = 5.0


def on_this_machine(cluster: str = "") -> tuple[Machine, Api]:
    """Return this machine, and a client for AWS with the machine's role.

    Without `cluster`, the cluster's data comes from the file that the boot wrote. Raises NodeError
    if that file is missing, or if the metadata service does not answer.
    """
    image = read_image()
    metadata = Metadata(wait_s=METADATA_WAIT_S)
    identity = metadata.identity()
    endpoint_url = endpoint_override(image.aws_endpoint_url)
    api = Api(identity.region, metadata.credentials, endpoint_url)
    cluster, endpoint, group = (cluster, "", "") if cluster else cluster_of_this_machine()
    machine = Machine(
        identity=identity,
        image=image,
        cluster=cluster,
        endpoint=endpoint,
        group=group,
        memory_mib=total_memory_mib(),
        options=stored_options(),
    )
    return machine, api
