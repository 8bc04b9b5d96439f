"""The rights for calls to S3.

An operation and its action may have different names (Service Authorization Reference).
"""

from __future__ import annotations

from collections.abc import Iterable

from lab.cloud.access.access import Access, context_of
from lab.cloud.access.calls import Call

_ON_OBJECTS = {
    "AbortMultipartUpload": "AbortMultipartUpload",
    "CompleteMultipartUpload": "PutObject",
    "CreateMultipartUpload": "PutObject",
    "DeleteObject": "DeleteObject",
    "GetObject": "GetObject",
    "HeadObject": "GetObject",
    "ListParts": "ListMultipartUploadParts",
    "PutObject": "PutObject",
    "UploadPart": "PutObject",
}
"""The action in a policy for each operation on an object."""
_WITH_OBJECTS = {"ACL": "PutObjectAcl", "Tagging": "PutObjectTagging"}
"""Parameters of a write request that need a further action."""
_ON_BUCKETS = {
    "GetBucketLocation": "GetBucketLocation",
    "HeadBucket": "ListBucket",
    "ListMultipartUploads": "ListBucketMultipartUploads",
    "ListObjects": "ListBucket",
    "ListObjectsV2": "ListBucket",
}
"""The action in a policy for each operation on a bucket."""


def _on_object(call: Call) -> Iterable[Access]:
    """Check an object. A request with an ACL or with tags needs a further action for each."""
    bucket = call.params["Bucket"]
    key = call.params["Key"]
    arn = f"arn:aws:s3:::{bucket}/{key}"
    context = context_of(
        {
            "s3:x-amz-acl": call.params.get("ACL"),
            "s3:x-amz-server-side-encryption": call.params.get("ServerSideEncryption"),
            "s3:x-amz-server-side-encryption-aws-kms-key-id": call.params.get("SSEKMSKeyId"),
        }
    )
    main_action = _ON_OBJECTS[call.operation]
    yield Access(f"s3:{main_action}", arn, context)
    for param, action in _WITH_OBJECTS.items():
        if call.params.get(param):
            yield Access(f"s3:{action}", arn, context)


def _on_bucket(call: Call) -> Iterable[Access]:
    """Check a bucket. The options of a listing become condition keys."""
    max_keys = call.params.get("MaxKeys")
    max_keys_text = None if max_keys is None else str(max_keys)
    context = context_of(
        {
            "s3:delimiter": call.params.get("Delimiter"),
            "s3:max-keys": max_keys_text,
            "s3:prefix": call.params.get("Prefix"),
        }
    )
    bucket = call.params["Bucket"]
    arn = f"arn:aws:s3:::{bucket}"
    action = _ON_BUCKETS[call.operation]
    yield Access(f"s3:{action}", arn, context)


OPERATIONS = {
    **dict.fromkeys(_ON_OBJECTS, _on_object),
    **dict.fromkeys(_ON_BUCKETS, _on_bucket),
}
