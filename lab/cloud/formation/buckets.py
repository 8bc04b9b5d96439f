"""CloudFormation's buckets with encryption, access blocks and lifecycle rules, and bucket policies.

The gate in front of all services applies a bucket's policy. moto must not, because it ignores
conditions. It would read "deny requests without TLS" as "deny all requests".
"""

# ruff: noqa: ARG003 - moto fixes the arguments
from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from moto.cloudformation.exceptions import ValidationError
from moto.core.common_models import CloudFormationModel
from moto.iam.access_control import PermissionResult
from moto.s3 import models as s3_models
from moto.s3.exceptions import S3ClientError
from moto.s3.models import FakeBucket, S3Backend, s3_backends

from lab.cloud.formation.typed import Typed

_KNOWN = frozenset(
    (
        "BucketEncryption",
        "BucketName",
        "LifecycleConfiguration",
        "OwnershipControls",
        "PublicAccessBlockConfiguration",
        "Tags",
        "VersioningConfiguration",
    )
)
_RULE_PROPERTIES = {
    "AbortIncompleteMultipartUpload": "AbortIncompleteMultipartUpload",
    "Id": "ID",
    "NoncurrentVersionExpiration": "NoncurrentVersionExpiration",
    "Status": "Status",
}
"""The properties of a lifecycle rule, and their names in the S3 API."""
_RESTRUCTURED_PROPERTIES = frozenset({"ExpirationInDays", "Prefix"})
"""Properties of a lifecycle rule that have another structure in the S3 API."""


class Bucket(FakeBucket):
    """A bucket whose policy moto does not apply."""

    def get_permission(self, action: str, resource: str) -> Any:  # noqa: ARG002 - moto's arguments
        return PermissionResult.NEUTRAL


class BucketResource(Typed, CloudFormationModel):
    TYPE = "AWS::S3::Bucket"
    NAMED_BY = "BucketName"

    @classmethod
    def has_cfn_attr(cls, attr: str) -> bool:
        return bool(FakeBucket.has_cfn_attr(attr))

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> FakeBucket:
        properties = cloudformation_json.get("Properties", {})
        _require_known("AWS::S3::Bucket", properties, _KNOWN)
        bucket = FakeBucket.create_from_cloudformation_json(
            resource_name, cloudformation_json, account_id, region_name, **kwargs
        )
        _configure(_backend(account_id), bucket, properties)
        return bucket

    @classmethod
    def update_from_cloudformation_json(
        cls,
        original_resource: Any,
        new_resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
    ) -> FakeBucket:
        properties = {"BucketName": original_resource.name, **cloudformation_json["Properties"]}
        _require_known("AWS::S3::Bucket", properties, _KNOWN)
        bucket = FakeBucket.update_from_cloudformation_json(
            original_resource,
            new_resource_name,
            {**cloudformation_json, "Properties": properties},
            account_id,
            region_name,
        )
        _configure(_backend(account_id), bucket, properties)
        return bucket

    @classmethod
    def delete_from_cloudformation_json(
        cls, resource_name: str, cloudformation_json: Any, account_id: str, region_name: str
    ) -> None:
        """Delete the bucket, or raise an error if it is not empty, as in AWS.

        moto would silently skip such a bucket.
        """
        if _backend(account_id).get_bucket(resource_name).keys:
            raise S3ClientError("BucketNotEmpty", "The bucket you tried to delete is not empty")
        FakeBucket.delete_from_cloudformation_json(
            resource_name, cloudformation_json, account_id, region_name
        )


class BucketPolicyResource(Typed, CloudFormationModel):
    TYPE = "AWS::S3::BucketPolicy"

    def __init__(self, bucket: str) -> None:
        self.bucket = bucket

    @property
    def physical_resource_id(self) -> str:
        return self.bucket

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> BucketPolicyResource:
        properties = cloudformation_json["Properties"]
        policy = json.dumps(properties["PolicyDocument"]).encode()
        _backend(account_id).put_bucket_policy(properties["Bucket"], policy)
        return cls(properties["Bucket"])

    @classmethod
    def update_from_cloudformation_json(
        cls,
        original_resource: Any,
        new_resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
    ) -> BucketPolicyResource:
        if original_resource.bucket != cloudformation_json["Properties"]["Bucket"]:
            original_resource.delete(account_id, region_name)
        return cls.create_from_cloudformation_json(
            new_resource_name, cloudformation_json, account_id, region_name
        )

    def delete(self, account_id: str, region_name: str) -> None:  # noqa: ARG002 - moto's arguments
        backend = _backend(account_id)
        if self.bucket in backend.buckets:
            backend.delete_bucket_policy(self.bucket)


def _configure(backend: S3Backend, bucket: FakeBucket, properties: Mapping[str, Any]) -> None:
    """Apply the properties that moto's CloudFormation ignores.

    Remove settings that the template no longer has.
    """
    if "BucketEncryption" not in properties:
        backend.delete_bucket_encryption(bucket.name)
    if access_block := properties.get("PublicAccessBlockConfiguration"):
        settings = {name: str(value).lower() for name, value in access_block.items()}
        backend.put_public_access_block(bucket.name, settings)
    else:
        backend.delete_public_access_block(bucket.name)
    given_rules = properties.get("LifecycleConfiguration", {}).get("Rules", [])
    lifecycle_rules = [_rule(rule) for rule in given_rules]
    backend.put_bucket_lifecycle_configuration(bucket.name, lifecycle_rules)
    ownership_rules = properties.get("OwnershipControls", {}).get("Rules")
    bucket.ownership_rule = ownership_rules[0]["ObjectOwnership"] if ownership_rules else None
    if versioning := properties.get("VersioningConfiguration"):
        backend.put_bucket_versioning(bucket.name, versioning["Status"])


def _rule(given: Mapping[str, Any]) -> dict[str, Any]:
    """Convert a lifecycle rule from its form in a template to its form in the S3 API."""
    _require_known("a lifecycle rule", given, _RULE_PROPERTIES.keys() | _RESTRUCTURED_PROPERTIES)
    rule: dict[str, Any] = {"Filter": {"Prefix": given.get("Prefix", "")}}
    for name, api_name in _RULE_PROPERTIES.items():
        if name in given:
            rule[api_name] = given[name]
    if "ExpirationInDays" in given:
        rule["Expiration"] = {"Days": given["ExpirationInDays"]}
    return rule


def _require_known(owner: str, given: Mapping[str, Any], known: frozenset[str] | set[str]) -> None:
    """Raise ValidationError if `given` has an unknown property. `owner` appears in the error."""
    if unknown := given.keys() - known:
        raise ValidationError(message=f"The local AWS does not know {sorted(unknown)} of {owner}.")


def _backend(account_id: str) -> S3Backend:
    return s3_backends[account_id]["aws"]


def install() -> None:
    """Make moto use this class for every new bucket.

    This also frees the names of all earlier buckets.
    """
    s3_models.FakeBucket = Bucket
    s3_backends.bucket_accounts.clear()


RESOURCES = (BucketResource, BucketPolicyResource)
