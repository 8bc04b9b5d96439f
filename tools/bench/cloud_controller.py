"""Run AWS's cloud controller beside Regrow, as clusters on EC2 commonly do.

It deletes the Node of an instance that EC2 has terminated, once the Node is no longer Ready.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from lab.building.modules import CLOUD_CONTROLLER, compiled
from lab.cluster import Cluster, wait_for
from lab.progress import Progress

_STARTED = 'Started "cloud-node-lifecycle-controller"'
_DELETES = "deleting node since it is no longer present in cloud provider: "


@dataclass(frozen=True)
class CloudController:
    """A running cloud controller. `log` is the file that it writes to."""

    log: Path

    def deleted(self) -> tuple[str, ...]:
        """Return the names of the Nodes that it has deleted, or has begun to delete.

        It repeats its request for as long as a finalizer keeps the Node.
        """
        lines = self.log.read_text().splitlines()
        deletions = [line for line in lines if _DELETES in line]
        return tuple(dict.fromkeys(line.partition(_DELETES)[2] for line in deletions))


@contextmanager
def cloud_controller(cluster: Cluster, progress: Progress) -> Iterator[CloudController]:
    """Run the controller while the block runs. Only its part that deletes Nodes is on."""
    program = compiled(CLOUD_CONTROLLER, progress) / "aws-cloud-controller-manager"
    config = cluster.world.place.directory / "cloud-controller.conf"
    config.write_text(_config(cluster))
    controller = CloudController(cluster.world.place.log / "cloud-controller.log")
    command = [
        str(program),
        "--cloud-provider=aws",
        f"--cloud-config={config}",
        f"--kubeconfig={cluster.kubeconfig}",
        "--controllers=cloud-node-lifecycle-controller",
        "--leader-elect=false",
        "--secure-port=0",
        "--v=2",
    ]
    # The settings in `config` replace the metadata service, which only an instance has.
    environment = {**cluster.environment, "AWS_EC2_METADATA_DISABLED": "true"}
    with controller.log.open("wb") as log:
        process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
    try:
        wait_for(
            f"the cloud controller's start ({controller.log})",
            lambda: _STARTED in controller.log.read_text(),
            within_s=60,
        )
        yield controller
    finally:
        process.terminate()
        process.wait()


def _config(cluster: Cluster) -> str:
    """Return the controller's configuration file, which points it to the world's simulated EC2.

    It names the region, a VPC and a subnet, because the controller runs on no instance here.
    """
    region = cluster.session.region_name
    subnets = cluster.client("ec2").describe_subnets()["Subnets"]
    subnet = subnets[0]
    return "\n".join(
        [
            "[Global]",
            f"Region = {region}",
            f"VPC = {subnet['VpcId']}",
            f"SubnetID = {subnet['SubnetId']}",
            f"KubernetesClusterID = {cluster.name}",
            '[ServiceOverride "ec2"]',
            "Service = ec2",
            f"Region = {region}",
            f"URL = {os.environ['AWS_ENDPOINT_URL']}",
            f"SigningRegion = {region}",
            "",
        ]
    )
