"""Runs scripts as root on an instance, through Run Command.

A command may have 97 KB. It returns the first 24,000 characters of its output, and only when it
has ended. So a long job travels in parts and runs in the background, and short commands fetch what
it has written.
"""

from __future__ import annotations

import base64
import gzip
import hashlib
import io
import json
import tarfile
import time
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from functions.domain.machine.known_lines import without_secrets
from functions.domain.objects.printable import printable
from regrow.aws import run_command
from regrow.aws.template_files import INFRA
from regrow.aws.waiting import wait_for
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say

COMMAND_S = 120
"""How long a command may take to reach the agent, and then to run."""
JOB_S = 2700.0
_ATTEMPTS = 3
_SAY_EVERY_S = 60.0
_PART_CHARACTERS = 60_000

_START = """set -e
cd {folder}
if mkdir started 2>/dev/null; then
    : > output
    systemd-run --no-block --collect --unit=regrow-job-$$ sh {folder}/start.sh ||
        {{ rmdir started; exit 1; }}
fi"""
_UNPACK_AND_RUN = """cd {folder}
{{ cat part-* | base64 -d | tar xzm --no-same-owner && sh job.sh; }} > output 2>&1
echo $? > ending
mv ending ended"""
# The exit code is read first, so that no output can follow it. 16,000 bytes become 21,336
# characters.
_READ = """set -e
cd {folder}
for _ in $(seq 20); do
    if [ -e ended ] || [ "$(wc -c < output)" -gt {offset} ]; then break; fi
    sleep 1
done
cat ended 2>/dev/null || echo running
tail -c +$(({offset} + 1)) output | head -c 16000 | base64"""


class ScriptError(DeploymentError):
    """A job has ended with an exit code other than 0."""

    def __init__(self, message: str, output: str) -> None:
        super().__init__(message)
        self.output = output


@dataclass(frozen=True)
class Job:
    """A shell script, and files by their paths in the folder in which it runs."""

    script: str
    files: Mapping[str, bytes]

    @classmethod
    def with_own_files(cls, script: str) -> Job:
        """The script finds this version of Regrow's files in `node` and `kubernetes`."""
        paths = (path for folder in ("node", "kubernetes") for path in (INFRA / folder).rglob("*"))
        files = {
            path.relative_to(INFRA).as_posix(): path.read_bytes()
            for path in paths
            if path.is_file() and path.parent.name != "__pycache__" and path.name[0] != "."
        }
        return cls(script, files)

    @property
    def digest(self) -> str:
        files = {name: hashlib.sha256(data).hexdigest() for name, data in self.files.items()}
        return hashlib.sha256(json.dumps([self.script, files], sort_keys=True).encode()).hexdigest()

    def packed(self) -> str:
        """Return the job as a compressed tar archive in Base64."""
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w") as members:
            for name, data in sorted({**self.files, "job.sh": self.script.encode()}.items()):
                member = tarfile.TarInfo(name)
                member.size = len(data)
                members.addfile(member, io.BytesIO(data))
        return base64.b64encode(gzip.compress(archive.getvalue(), mtime=0)).decode()


@dataclass(frozen=True)
class Shell:
    """A command is sent again if its answer is lost, so each script must be safe to repeat."""

    ssm: Any
    instance_id: str
    say: Say

    def send(self, script: str) -> str:
        """Start a script, and return the command's id."""
        values = {"commands": script, "executionTimeout": str(COMMAND_S)}
        return run_command.send(self.ssm, run_command.SHELL, self.instance_id, values, COMMAND_S)

    def run(self, script: str) -> str:
        """Run a short script, and return its output. Raise DeploymentError if it fails."""
        event = f"a command on {self.instance_id}"
        for _ in range(_ATTEMPTS):
            command_id = wait_for(event, partial(self.send, script), self.say, 5 * COMMAND_S)
            ended = run_command.result(
                self.ssm, command_id, self.instance_id, 5 * COMMAND_S, self.say
            )
            # An agent that restarts, as after its own update, loses a command.
            if ended["StatusDetails"] in ("Success", "Failed", "Cancelled"):
                break
            self.say(f"{event} ended as {ended['StatusDetails']}")
        if ended["Status"] != "Success":
            reason = run_command.errors_of(ended)
            message = f"{event} ended as {ended['StatusDetails']}: {reason}"
            raise DeploymentError(message.removesuffix(": "))
        return str(ended["StandardOutputContent"])

    def run_job(self, job: Job, name: str) -> str:
        """Run a job, show each line of its output as it comes, and return all of it.

        The job goes on if this process ends. Until the instance reboots, a call with the same job
        follows that run. Only a job whose failure was reported runs again.

        Raises ScriptError if the job fails. `name` stands for the job in messages.
        """
        folder = f"/run/regrow-job-{job.digest[:16]}"
        if self.run(f"[ ! -d {folder}/started ] || echo started").strip():
            self.say(f"{name} has started earlier on {self.instance_id}: following it")
        else:
            self.say(f"sending {name} to {self.instance_id}")
            self._start(job, folder)
        exit_code, output = self._follow(folder, name)
        if exit_code != "0":
            self.run(f"rm -rf {folder}")
            lines = without_secrets(output).splitlines()
            last_lines = "".join(f"\n  {printable(line)}" for line in lines[-8:])
            failure = f"{name} exited with status {printable(exit_code)} on {self.instance_id}"
            raise ScriptError(f"{failure}:{last_lines}", output)
        return output

    def _start(self, job: Job, folder: str) -> None:
        packed = job.packed()
        for begin in range(0, len(packed), _PART_CHARACTERS):
            part = packed[begin : begin + _PART_CHARACTERS]
            self.run(f"mkdir -p {folder} && echo {part} > {folder}/part-{begin:09}")
        start = f"cat > {folder}/start.sh <<'END'\n{_UNPACK_AND_RUN}\nEND\n{_START}"
        self.run(start.format(folder=folder))

    def _follow(self, folder: str, name: str) -> tuple[str, str]:
        """Return the job's exit code and its output."""
        deadline = time.monotonic() + JOB_S
        output, shown, said = b"", 0, time.monotonic()
        while time.monotonic() < deadline:
            answer = self.run(_READ.format(folder=folder, offset=len(output)))
            status, _, encoded = answer.partition("\n")
            output += base64.b64decode(encoded)
            has_ended = status != "running" and not encoded.strip()
            complete = len(output) if has_ended else output.rfind(b"\n") + 1
            new = output[shown:complete].decode(errors="replace")
            for line in without_secrets(new).splitlines():
                self.say(f"  {printable(line)}")
                said = time.monotonic()
            shown = complete
            if has_ended:
                return status, output.decode(errors="replace")
            if time.monotonic() - said > _SAY_EVERY_S:
                self.say(f"{name} still runs")
                said = time.monotonic()
        raise DeploymentError(
            f"{name} has not ended after {JOB_S / 60:.0f} minutes on {self.instance_id}"
        )
