"""Fits a trial to its account: its instance type, its size, and which scenes it leaves out."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from functions.domain.objects.printable import quoted
from regrow.aws import names
from regrow.aws.account_rules import AccountRules
from regrow.aws.free_plan import forbidden_types
from regrow.aws.instance_types import denies_spot
from regrow.aws.lookups import listed
from regrow.aws.quotas import free_vcpus
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.cluster.file.builder import BuilderSpec, ImageSpec
from regrow.cluster.file.first_file import INSTANCE_TYPE, KUBERNETES
from regrow.cluster.images.building import plan_image
from regrow.cluster.workloads.issuer import refuse_blocked_buckets
from regrow.cluster.workloads.providers import provider_denial
from regrow.errors import NotReadError
from regrow.trial.cluster_file import render_driver, write_file
from regrow.trial.scripts import SCRIPTS
from regrow.trial.sizes import FULL, Size, choose_size, least_vcpus


@dataclass(frozen=True)
class Fit:
    """`skipped` says why scenes cannot be tried, by their names."""

    instance_type: str
    skipped: Mapping[str, str]
    size: Size = FULL


def write_fitting_file(
    file: Path,
    rules: AccountRules,
    session: Any,
    say: Say,
    *,
    scenes: Collection[str],
    system: str,
    given_type: str | None,
) -> Fit:
    """Write the cluster file. Raise DeploymentError if `given_type` cannot be used."""
    instance_type = _instance_type(given_type, session, say)
    has_identity, skipped = _allows_public_bucket(session, say), {}
    if "volume" in scenes and not has_identity:
        skipped["volume"] = "the account blocks the public bucket for pods' roles"
    elif "volume" in scenes and (obstacle := _prepare_volume(file, session, say)):
        skipped["volume"] = obstacle
    if "spot" in scenes:
        stock = plan_image(ImageSpec(KUBERNETES, builder=BuilderSpec(system)), session).stock
        if denies_spot(stock["ImageId"], instance_type, session.client("ec2")):
            skipped["spot"] = "a policy of the account denies Spot instances"
    possible = [one for one in SCRIPTS if one.name in scenes and one.name not in skipped]
    size, fitting = choose_size(possible, free := free_vcpus(session))
    for one in possible:
        if one not in fitting:
            needed = size.vcpus([one]) if size.suits(one) else least_vcpus(one)
            skipped[one.name] = (
                f"it needs {needed} vCPUs, and the quota leaves {free}"
                if needed > (free or 0)
                else "it needs a larger cluster, in which fewer scenes fit the quota of vCPUs"
            )
    played = set(scenes).difference(skipped)
    write_file(
        file,
        rules,
        system,
        has_identity=has_identity,
        has_volumes="volume" in played,
        has_spot="spot" in played,
        instance_type=instance_type,
        size=size,
    )
    return Fit(instance_type, skipped, size)


def _allows_public_bucket(session: Any, say: Say) -> bool:
    try:
        refuse_blocked_buckets(session, say)
    except DeploymentError:
        return False
    return True


def _instance_type(given: str | None, session: Any, say: Say) -> str:
    if given:
        _refuse_other_size(given, session.client("ec2"))
    wanted = given or INSTANCE_TYPE
    forbidden = forbidden_types([wanted], session, say).get(wanted)
    if forbidden is None:
        return wanted
    if given or not forbidden.substitute:
        raise forbidden.refusal("--instance-type")
    say(f"This account is on AWS's Free plan, so the trial uses {forbidden.substitute}.")
    return forbidden.substitute


def _refuse_other_size(name: str, ec2: Any) -> None:
    """Refuse a type for which the trial's quotas and its estimate of the cost do not hold."""
    for one in listed(ec2, "describe_instance_types", "InstanceTypes[]", {"instance-type": [name]}):
        if (
            one["InstanceType"] == name
            and "x86_64" in one["ProcessorInfo"]["SupportedArchitectures"]
            and one["VCpuInfo"]["DefaultVCpus"] == 2
            and 4096 <= one["MemoryInfo"]["SizeInMiB"] <= 8192
        ):
            return
    raise DeploymentError(
        f"--instance-type is {quoted(name)}; it must be an x86_64 type of this region with 2 vCPUs "
        "and 4 to 8 GiB, such as c7i-flex.large"
    )


def _prepare_volume(file: Path, session: Any, say: Say) -> str | None:
    """Fetch the EBS driver. Return why the scene `volume` cannot be tried, if so."""
    # The bucket's name is not chosen yet, and this one only resembles it.
    url = f"https://{names.resource(file.stem, 'issuer')}.s3.amazonaws.com"
    if denial := provider_denial(url, session, say):
        return denial.reason
    say("Fetching the manifest of the EBS driver.")
    try:
        render_driver(file.parent)
    except NotReadError as error:
        return error.message
    return None
