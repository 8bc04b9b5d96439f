"""SSM Parameter Store: a join bundle for each machine, which only that machine can read.

The tag InstanceArn names the machine that may read the parameter, because a parameter's name cannot
hold an ARN. IAM compares the tag with the ARN that AWS puts into an instance's credentials
(`ec2:SourceInstanceARN`).

One call creates the parameter with its tag. Systems Manager allows that only for new parameters. So
no other machine can read the parameter at any time.
"""

from __future__ import annotations

from typing import Any

from botocore.exceptions import ClientError

from functions.clients.aws import error_code, instance_arn, translate_errors
from functions.clients.parameters import key_argument
from functions.domain.objects.resources import CLUSTER_TAG, InstanceId
from functions.errors import ConflictError
from functions.join.bundle import JoinBundle

# The value of this tag is the id of the bootstrap token in the bundle. The id is not secret.
ID_TAG = "regrow:token"


class JoinBundlesClient:
    """`client` is a boto3 SSM client.

    `beside_arn` is any ARN in the same partition, region and account as the machines.
    """

    def __init__(self, client: Any, *, cluster: str, beside_arn: str) -> None:
        self._client = client
        self._cluster = cluster
        self._instances_arn = instance_arn(beside_arn)

    def put(self, bundle: JoinBundle, key: str = "") -> None:
        """Store the bundle under this KMS key, so that only its machine can read it.

        Raises ConflictError if the machine has a bundle already. That bundle stays as it is.
        """
        machine = bundle.token.machine
        arn = f"{self._instances_arn}{machine}"
        tags = {"InstanceArn": arn, CLUSTER_TAG: self._cluster, ID_TAG: bundle.token.id}
        name = self._name(machine)
        with translate_errors("SSM", f"PutParameter {name}"):
            try:
                self._client.put_parameter(
                    Name=name,
                    Type="SecureString",
                    # Do not use the account's default tier, because the function may encrypt only
                    # parameters of the standard tier.
                    Tier="Standard",
                    Value=bundle.to_json(),
                    Overwrite=False,
                    Tags=[{"Key": tag, "Value": value} for tag, value in tags.items()],
                    **key_argument(key),
                )
            except ClientError as error:
                if error_code(error) == "ParameterAlreadyExists":
                    raise ConflictError(f"there is a parameter {name} already") from error
                raise

    def exists(self, machine: InstanceId, token_id: str) -> bool:
        """Return whether the machine's bundle has this token.

        The tags answer this, because the function may not read the parameter itself.
        """
        name = self._name(machine)
        with translate_errors("SSM", f"ListTagsForResource {name}"):
            try:
                tags = self._client.list_tags_for_resource(
                    ResourceType="Parameter", ResourceId=name
                )["TagList"]
            except ClientError as error:
                if error_code(error) == "InvalidResourceId":
                    return False
                raise
        return {"Key": ID_TAG, "Value": token_id} in tags

    def delete(self, machine: InstanceId) -> bool:
        """Delete the machine's bundle. Return whether it existed."""
        name = self._name(machine)
        with translate_errors("SSM", f"DeleteParameter {name}"):
            try:
                self._client.delete_parameter(Name=name)
            except ClientError as error:
                if error_code(error) == "ParameterNotFound":
                    return False
                raise
        return True

    def _name(self, machine: InstanceId) -> str:
        """Return the name of the parameter that holds the machine's bundle."""
        return f"/regrow/{self._cluster}/join/{machine}"
