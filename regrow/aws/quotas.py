"""Whether the account's quotas have room. New accounts may have 5 vCPUs and 10 functions."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

from regrow.aws.lookups import listed
from regrow.aws.preflight import Check
from regrow.basics.advice import follow_up
from regrow.errors import NotReadError, aws_errors

_STANDARD = tuple("acdhimrtz")
"""The first letters of the instance types that share one quota."""
_OTHER_FAMILIES = ("dl", "hpc", "inf", "mac", "trn")
_EXECUTIONS = 20
_VCPUS = ("ec2", "L-1216C47A")


@dataclass(frozen=True)
class Needs:
    """What a command adds to the account. `vcpus` are those of standard On-Demand instances."""

    vcpus: int = 0
    elastic_ips: int = 0
    vpcs: int = 0


def is_standard(instance_type: str) -> bool:
    return instance_type.startswith(_STANDARD) and not instance_type.startswith(_OTHER_FAMILIES)


def quota_checks(needs: Needs, account: Any) -> Iterator[Check]:
    """Each quota must have room beside all that runs already. One that is unknown gets a note."""
    ec2 = account.client("ec2")
    quotas: list[tuple[str, str, str, int, Callable[[], int]]] = [
        ("vCPUs of On-Demand instances", *_VCPUS, needs.vcpus, partial(_vcpus, ec2)),
        ("Elastic IPs", "ec2", "L-0263D0A3", needs.elastic_ips, partial(_elastic_ips, ec2)),
        ("VPCs", "vpc", "L-F678F1CE", needs.vpcs, partial(_vpcs, account)),
    ]
    for what, service, code, needed, count in quotas:
        if not needed:
            continue
        try:
            with aws_errors():
                limit, used = _limit(account, service, code), count()
        except NotReadError as error:
            yield Check("note", f"the quota of {what} was not checked", error.message)
            continue
        left = limit - used
        text = f"{what}: the cluster needs {needed}, and the quota leaves {left}"
        yield (
            Check("ok", text)
            if needed <= left
            else Check("fail", text, _request(service, code, used + needed))
        )


def free_vcpus(account: Any) -> int | None:
    """Return the vCPUs that the quota leaves, or None. `quota_checks` says why it is unknown."""
    try:
        with aws_errors():
            return _limit(account, *_VCPUS) - _vcpus(account.client("ec2"))
    except NotReadError:
        return None


def concurrency_checks(functions: Any) -> Iterator[Check]:
    try:
        with aws_errors():
            limit = functions.get_account_settings()["AccountLimit"]
    except NotReadError:
        yield Check("note", "Lambda's quota of concurrent executions could not be checked")
        return
    free = limit["UnreservedConcurrentExecutions"]
    if free < _EXECUTIONS:
        yield Check(
            "note",
            f"Lambda runs only {free} functions at once here. Regrow may need {_EXECUTIONS}, and "
            "heals more slowly with fewer.",
            _request("lambda", "L-B99A9384", 1000),
        )


def _limit(account: Any, service: str, code: str) -> int:
    answer = account.client("service-quotas").get_service_quota(ServiceCode=service, QuotaCode=code)
    return int(answer["Quota"]["Value"])


def _request(service: str, code: str, value: int) -> str:
    options = ("--service-code", service, "--quota-code", code, "--desired-value", str(value))
    return follow_up("aws", "service-quotas", "request-service-quota-increase", *options)


def _vcpus(ec2: Any) -> int:
    search = {"instance-state-name": ["pending", "running"]}
    return sum(
        one["CpuOptions"]["CoreCount"] * one["CpuOptions"]["ThreadsPerCore"]
        for one in listed(ec2, "describe_instances", "Reservations[].Instances[]", search)
        if is_standard(one["InstanceType"]) and "InstanceLifecycle" not in one
        if "CpuOptions" in one
    )


def _elastic_ips(ec2: Any) -> int:
    """Those of services, such as a load balancer's, and those of an own pool do not count."""
    return sum(
        "ServiceManaged" not in one and one.get("PublicIpv4Pool", "amazon") == "amazon"
        for one in ec2.describe_addresses()["Addresses"]
    )


def _vpcs(account: Any) -> int:
    """Those that other accounts share do not count."""
    owners = listed(account.client("ec2"), "describe_vpcs", "Vpcs[].OwnerId", {})
    return owners.count(account.client("sts").get_caller_identity()["Account"])
