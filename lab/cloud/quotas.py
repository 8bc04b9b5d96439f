"""The account's settings that moto lacks. Lambda's quota is AWS's default, and not enforced."""

from __future__ import annotations

import json
from typing import Any

from moto.awslambda import urls
from moto.core.responses import ActionResult
from moto.ec2.responses.elastic_block_store import ElasticBlockStore
from moto.kms.models import kms_backends
from moto.servicequotas.models import ServiceQuotasBackend
from moto.servicequotas.resources.default_quotas.vpc import VPC_DEFAULT_QUOTAS

from lab.cloud.access.restrictions import restrictions

VPCS: dict[str, Any] = next(one for one in VPC_DEFAULT_QUOTAS if one["QuotaCode"] == "L-F678F1CE")
"""An account that many clusters share needs a higher `Value` than AWS's five."""
_of_moto = ServiceQuotasBackend.get_service_quota


def _service_quota(self: Any, service_code: str, quota_code: str) -> dict[str, Any]:
    vcpus = restrictions().vcpus
    if vcpus is None or (service_code, quota_code) != ("ec2", "L-1216C47A"):
        return dict(_of_moto(self, service_code, quota_code))
    return {"ServiceCode": service_code, "QuotaCode": quota_code, "Value": float(vcpus)}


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
    ServiceQuotasBackend.get_service_quota = _service_quota
