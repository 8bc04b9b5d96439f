"""The steps of `regrow certificates --recover`. They need only EC2 and Systems Manager.

Nothing is stored: each run asks the machines again.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.command_answers import read_error, read_report
from functions.domain.etcd.upkeep import Report
from functions.domain.objects.printable import printable
from functions.domain.objects.resources import CLUSTER_TAG, ROLE_TAG, Role
from infra.node.base.certificate_files import validity
from infra.node.base.machine import KUBELET_CLIENT
from regrow.aws.shell import Job, Shell
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.deploy.packaging.machine_programs import travelling

# The file also has the kubelet's key, which must not reach Systems Manager.
_READ_KUBELET = f"sed -n '/BEGIN CERTIFICATE/,/END CERTIFICATE/p' {KUBELET_CLIENT.as_posix()}"


@dataclass(frozen=True)
class Found:
    """`workers` have an expired certificate. `unreached` says why a machine has not answered."""

    at: datetime
    control_planes: Mapping[str, Report]
    workers: tuple[str, ...]
    unreached: Mapping[str, str]

    @property
    def to_renew(self) -> list[str]:
        """Return the expired control planes, and then those that would follow soon."""
        expired, soon = [], []
        for machine, report in sorted(self.control_planes.items()):
            if any(
                one and one.not_after <= self.at for one in (report.certificate, report.kubelet)
            ):
                expired.append(machine)
            elif report.certificate and report.certificate.warn_at <= self.at:
                soon.append(machine)
        return [*expired, *soon] if expired else []

    @property
    def refusal(self) -> str | None:
        if not self.control_planes:
            reasons = "".join(f"\n  {one}: {why}" for one, why in self.unreached.items())
            return f"no running control plane with Regrow's tags has certificates{reasons}"
        for machine, report in self.control_planes.items():
            if report.works_on:
                return f"{machine} works on {report.works_on.value}. Try again in some minutes"
            if report.authority and report.authority.not_after <= self.at:
                return (
                    f"the CA {printable(report.authority.file)} has expired, so new "
                    "certificates would not help. See: regrow runbook certificates"
                )
        return None


@dataclass(frozen=True)
class Recovery:
    cluster: str
    ec2: Any
    ssm: Any
    say: Say

    def find(self, now: datetime) -> Found:
        """Raises DeploymentError if there is no way to recover."""
        planes, workers = self._running(Role.CONTROL_PLANE), self._running(Role.WORKER)
        self.say(f"asking {len(planes) + len(workers)} machines for their certificates")
        with ThreadPoolExecutor(8) as pool:
            reports = {one: pool.submit(self._report, one) for one in planes}
            ends = {one: pool.submit(self._kubelet_end, one) for one in workers}
        unreached = {}
        for machine, error in [
            *((one, answer.exception()) for one, answer in reports.items()),
            *((one, answer.exception()) for one, answer in ends.items()),
        ]:
            if isinstance(error, ClientError | DeploymentError | ValueError):
                unreached[machine] = printable(str(error))
        answers = {one: reports[one].result() for one in planes if one not in unreached}
        joined = {one: its for one, its in answers.items() if its.certificate or its.works_on}
        expired = tuple(
            one for one in workers if one not in unreached and ends[one].result() <= now
        )
        found = Found(now, joined, expired, unreached)
        if found.refusal:
            raise DeploymentError(found.refusal)
        return found

    def carry_out(self, found: Found) -> None:
        """One machine's failure does not stop the others, because they may form a quorum."""
        failures = {}
        steps = (
            ("issue", "the renewal", found.to_renew),
            ("finish", "the check of the API", sorted(found.control_planes)),
        )
        for step, name, machines in steps:
            # With the time, the machine does not take this for a job that it has done before.
            script = (
                f"# {found.at}\n{travelling('upkeep.certificate_recovery', step, self.cluster)}"
            )
            for machine in [one for one in machines if one not in failures]:
                try:
                    self._shell(machine).run_job(Job(script, {}), name)
                except (ClientError, DeploymentError) as error:
                    failures[machine] = str(error)
        if failures:
            raise DeploymentError("\n".join(failures.values()))

    def _running(self, role: Role) -> list[str]:
        wanted = {f"tag:{CLUSTER_TAG}": self.cluster, f"tag:{ROLE_TAG}": role.value}
        wanted["instance-state-name"] = "running"
        filters = [{"Name": name, "Values": [value]} for name, value in wanted.items()]
        pages = self.ec2.get_paginator("describe_instances").paginate(Filters=filters)
        return sorted(pages.search("Reservations[].Instances[].InstanceId"))

    def _report(self, machine: str) -> Report:
        # The program prints its error to standard output, which a failed command would lose.
        script = f"(\n{travelling('upkeep.tasks', 'status', self.cluster)}\n) || true"
        answer = json.loads(self._shell(machine).run(script))
        if "error" in answer:
            raise ValueError(read_error(answer))
        return read_report(answer)

    def _kubelet_end(self, machine: str) -> datetime:
        return validity(self._shell(machine).run(_READ_KUBELET))[1]

    def _shell(self, machine: str) -> Shell:
        return Shell(self.ssm, machine, self.say)
