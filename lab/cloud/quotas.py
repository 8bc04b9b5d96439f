"""The account's settings that moto lacks. Lambda's quota is AWS's default, and not enforced."""

from __future__ import annotations

import json
from typing import Any

from moto.awslambda import urls
from moto.core.responses import ActionResult
from moto.ec2.responses.elastic_block_store import ElasticBlockStore
from moto.kms.models import kms_backends
from moto.servicequotas.resources.default_quotas.vpc import VPC_DEFAULT_QUOTAS

VPCS: dict[str, Any] = next(one for one in VPC_DEFAULT_QUOTAS if one["QuotaCode"] == "L-F678F1CE")
"""An account that many clusters share needs a higher `Value` than AWS's five."""


def _account_settings(*_: Any) -> tuple[int, dict[str, str], str]:
    limit = {"ConcurrentExecutions": 1000, "UnreservedConcurrentExecutions": 1000}
    return 200, {"Content-Type": "application/json"}, json.dumps({"AccountLimit": limit})


def _default_key(self: Any) -> ActionResult:
    """moto describes even the key of AWS as a customer's, so its alias stands for it."""
    key, aws_key = self.ec2_backend.default_kms_key_id, "alias/aws/ebs"
    kms = kms_backends[self.current_account][self.region]
    is_of_aws = not key or (kms.alias_exists(aws_key) and kms.describe_key(aws_key).arn == key)
    return ActionResult({"KmsKeyId": aws_key if is_of_aws else key})


def install() -> None:
    """Call this before the server is created."""
    urls.url_paths[r"{0}/2016-08-19/account-settings/?$"] = _account_settings
    ElasticBlockStore.get_ebs_default_kms_key_id = _default_key
