"""Applies the pod network and the add-ons through a control plane, by Run Command.

A manifest counts as applied if two records have its checksum. The parameter in AWS serves plans,
which send no command. The ConfigMap in the cluster shows what a restore has taken back.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cached_property
from typing import Any
from urllib.parse import urlencode

from botocore.exceptions import ClientError

from functions.domain.machine.known_lines import without_secrets
from functions.domain.objects.printable import excerpt, printable_lines
from infra.node.add_ons import FOLDER
from regrow.aws import names
from regrow.aws.groups import control_planes
from regrow.aws.run_command import failure_of, run
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.cluster.add_ons.manifests import Manifest, load
from regrow.cluster.add_ons.refusals import API_S, patience_s
from regrow.cluster.file.add_ons import NEW_ONLY, POD_ROLES, Source, field_at

COMMAND_S = 360
"""The document's own timeout, and the time for the delivery."""
LONGEST_PAUSE_S = 15.0
_BEGAN_WITH = str(POD_ROLES + 1)
"""The record has this key if the cluster gets the add-ons that are only for new clusters."""
Answer = dict[str, Any]
"""What `node.add_ons` prints."""


class NoAnswerError(DeploymentError):
    """No control plane has done the work, which says nothing about the manifest."""


def planned_changes(
    cluster: str, manifests: Sequence[Manifest], session: Any, *, new: bool
) -> dict[int, str]:
    """Return a plan's lines by position. Raise DeploymentError if no control plane can apply it."""
    record = {} if new else _read_record(cluster, session.client("ssm"))
    unless = ", unless the cluster begins from a backup" if new else ""
    lines = {
        one.source.position: f"applies {one.source}{unless if one.source.for_new_clusters else ''}"
        for one in manifests
        if new or not (_has(record, one) or _is_left_out(record, one.source))
    }
    last = manifests[-1].source.position if manifests else 0
    return lines | {int(at): _stays(at) for at in record if last < int(at) < POD_ROLES}


def record_new_cluster(cluster: str, sources: Sequence[Source], ssm: Any) -> None:
    """Store that a cluster begins empty, so that an interrupted creation still gets all add-ons."""
    if any(source.for_new_clusters for source in sources):
        _write_record(cluster, {_BEGAN_WITH: "yes"}, ssm)


class Applier:
    def __init__(
        self,
        cluster: str,
        session: Any,
        say: Say,
        *,
        clock: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self._cluster = cluster
        self._session = session
        self._say = say
        self._clock = clock
        self._sleep = sleep
        self._ssm = session.client("ssm")
        self._record = _read_record(cluster, self._ssm)
        self._failed: list[str] = []
        """One entry for each time that a control plane gave no answer."""

    def apply(self, sources: Sequence[Source]) -> None:
        """Apply those that have changed, in order. Raise DeploymentError at the first refusal."""
        manifests = [load(source, self._say) for source in sources]
        is_any_recorded = any(_has(self._record, manifest) for manifest in manifests)
        in_cluster = self._record_in_cluster() if is_any_recorded else {}
        for manifest in manifests:
            if _is_left_out(self._record, manifest.source):
                self._say(
                    f"{manifest.source} is left out, because it is only for new clusters. To "
                    f"apply it, remove its field {NEW_ONLY}"
                )
                continue
            if _has(self._record, manifest) and _has(in_cluster, manifest):
                self._say(f"{manifest.source} is up to date")
                continue
            self._say(f"applying {manifest.source}")
            position = str(manifest.source.position)
            # After a failure, the cluster has neither the old manifest nor the new one.
            if self._record.pop(position, None):
                _write_record(self._cluster, self._record, self._ssm)
            objects = self._apply_patiently(manifest)
            self._record[position] = manifest.sha256
            _write_record(self._cluster, self._record, self._ssm)
            self._say(f"applied {field_at(manifest.source.position)}: {objects} object(s)")

    def has_applied(self, position: int) -> bool:
        return str(position) in self._record

    def forget_after(self, last: int) -> None:
        removed = [position for position in self._record if last < int(position) < POD_ROLES]
        for position in removed:
            del self._record[position]
            self._say(_stays(position))
        if removed:
            _write_record(self._cluster, self._record, self._ssm)

    def _record_in_cluster(self) -> Mapping[str, str]:
        """Ask only once, so that a cluster in trouble does not hold up the rest of `create`."""
        try:
            applied: dict[str, str] = self._ask(within_s=60)["applied"]
        except NoAnswerError as problem:
            self._say(f"not checked whether the cluster still has its manifests: {problem}")
            return dict(self._record)
        return applied

    def _apply_patiently(self, manifest: Manifest) -> int:
        """Return the number of objects."""
        since_s: dict[float, float] = {}
        shown = ""
        pause_s = 1.0
        while True:
            try:
                answer = self._ask(manifest, within_s=COMMAND_S)
            except NoAnswerError as problem:
                errors, patience, verdict = str(problem), API_S, "no control plane could apply"
            else:
                if "objects" in answer:
                    return int(answer["objects"])
                errors = printable_lines(without_secrets(answer["refused"]))
                patience, verdict = patience_s(answer["refused"]), "Kubernetes refuses"
            now_s = self._clock()
            # Each kind of trouble has its own time, so that a reboot uses up no other.
            if now_s - since_s.setdefault(patience, now_s) >= patience:
                after = f", also after {patience / 60:.0f} minutes" if patience else ""
                quote = "".join(f"\n  {line}" for line in errors.splitlines())
                raise DeploymentError(
                    f"{verdict} {manifest.source}{after}:{quote}\nSome of its objects may be "
                    "applied. Remove the cause, and run `regrow create` again"
                )
            reason = excerpt(errors.partition("\n")[0], 300)
            if reason != shown:
                self._say(f"waiting, for at most {patience / 60:.0f} minutes: {reason}")
                shown = reason
            self._sleep(pause_s)
            pause_s = min(2 * pause_s, LONGEST_PAUSE_S)

    def _ask(self, manifest: Manifest | None = None, *, within_s: int) -> Answer:
        """Ask the control planes in turn. Without a manifest, ask what is applied."""
        instances = control_planes(self._cluster, self._session.client("autoscaling"))
        problem = NoAnswerError("no control plane is in service")
        for instance in sorted(instances, key=self._failed.count):
            try:
                with self._handed_over(manifest, instance) as parameters:
                    return self._run(instance, parameters, within_s)
            except NoAnswerError as error:
                self._failed.append(instance)
                problem = error
        raise problem

    def _run(self, instance: str, parameters: Mapping[str, str], within_s: int) -> Answer:
        document = names.resource(self._cluster, "add-ons")
        try:
            invocation = run(self._ssm, document, instance, parameters, within_s)
        except ClientError as error:
            if error.response["Error"]["Code"] != "InvalidInstanceId":
                raise
            raise NoAnswerError(
                f"Systems Manager does not reach {instance}. If that lasts, its SSM Agent needs a "
                f"new start: aws ec2 reboot-instances --instance-ids {instance}"
            ) from error
        if invocation["Status"] == "Success":
            answer: Answer = json.loads(invocation["StandardOutputContent"])
            return answer
        raise NoAnswerError(failure_of(instance, invocation))

    @contextmanager
    def _handed_over(self, manifest: Manifest | None, instance: str) -> Iterator[dict[str, str]]:
        """Keep the manifest in S3 only for this attempt, because it may have Secrets.

        The tag lets this instance read it. Yields the parameters of the command.
        """
        if manifest is None:
            yield {}
            return
        _, partition, _, _, account, _ = self._caller_arn.split(":", 5)
        arn = f"arn:{partition}:ec2:{self._session.region_name}:{account}:instance/{instance}"
        bucket = names.snapshot_bucket(self._cluster, account)
        sha256 = manifest.sha256
        place = {"Bucket": bucket, "Key": f"{FOLDER}/{sha256}", "ExpectedBucketOwner": account}
        s3 = self._session.client("s3")
        tags = urlencode({"InstanceArn": arn})
        stored = s3.put_object(**place, Body=manifest.content, Tagging=tags)
        # In a bucket with versions, a delete without the id would only hide the manifest.
        version = {"VersionId": stored["VersionId"]} if "VersionId" in stored else {}
        try:
            yield {"position": str(manifest.source.position), "bucket": bucket, "sha256": sha256}
        finally:
            s3.delete_object(**place, **version)

    @cached_property
    def _caller_arn(self) -> str:
        return str(self._session.client("sts").get_caller_identity()["Arn"])


def _parameter(cluster: str) -> str:
    return names.parameter(cluster, "manifests")


def _read_record(cluster: str, ssm: Any) -> dict[str, str]:
    """Return the checksum of the applied manifest at each position."""
    found = ssm.get_parameters(Names=[_parameter(cluster)])["Parameters"]
    return dict(json.loads(found[0]["Value"])) if found else {}


def _write_record(cluster: str, record: Mapping[str, str], ssm: Any) -> None:
    value = json.dumps(record)
    ssm.put_parameter(Name=_parameter(cluster), Value=value, Type="String", Overwrite=True)


def _is_left_out(record: Mapping[str, str], source: Source) -> bool:
    return source.for_new_clusters and _BEGAN_WITH not in record


def _has(record: Mapping[str, str], manifest: Manifest) -> bool:
    return record.get(str(manifest.source.position)) == manifest.sha256


def _stays(position: str) -> str:
    return (
        f"the file no longer has {field_at(int(position))}. The objects of a removed manifest "
        "stay until you delete them with kubectl"
    )
