"""Replace the SSM Agent: get commands from Systems Manager and run them as root.

It uses the credentials of the machine's role. As the real agent does, it uses the protocol of the
message delivery service (`ec2messages`). If the role does not allow that, the agent tries again
from time to time.

It runs a command only if the service confirms the acknowledgement. So late or repeated commands do
not run.
"""

from __future__ import annotations

import hashlib
import json
import os
import platform
import re
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.request
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit
from uuid import uuid4

if TYPE_CHECKING:
    from infra.node.base.failures import NodeError, UnreachableError
    from infra.node.base.metadata import Metadata
    from infra.node.base.signing import sign
else:
    # A stock image lacks Regrow's files, so its agent has a copy of these modules.
    sys.path[:0] = [str(Path(__file__).resolve().parents[1]), "/opt/amazon/ssm"]
    import node

    # A released image has these modules one folder higher.
    node.__path__.append(f"{node.__path__[0]}/base")
    from node.failures import NodeError, UnreachableError
    from node.metadata import Metadata
    from node.signing import sign

AGENT = {"AgentName": "amazon-ssm-agent", "AgentVersion": "3.3.0.0", "AgentStatus": "Active"}
STATE = Path("/var/lib/amazon/ssm")
"""Each running script has a temporary directory here, with its text and its output."""
HEARTBEAT_S = 300.0
"""The same as `HealthFrequencyMinutes` of the real agent."""
ANSWER_WITHIN_S = 35.0
"""The service may take some 20 seconds to answer a request for messages."""
AFTER_FAILURE_S = 1.0
"""The pause before the next attempt, if the service gave no usable answer."""
AFTER_REFUSAL_S, LONGEST_AFTER_REFUSAL_S = 30.0, 1800.0
"""The pauses after a refusal. The agent tries again, because the role may get the permission later.

Each refusal doubles the pause.
"""
VISIBILITY_S = 10
AT_ONCE = 5
"""How many commands can run at the same time (`CommandWorkersLimit`)."""
MOST_OUTPUT, MOST_ERROR = 24_000, 8_000
"""The number of characters that Systems Manager keeps."""
ENDED_BY_US = 137
"""The exit code that the real agent reports for a script that it has killed."""

_REFERENCE = re.compile(r"\{\{\s*(\w+)\s*\}\}")


class RefusedError(Exception):
    """The service refused a request. The text has the error code."""


def say(text: str) -> None:
    """Print a line with the time to the agent's log."""
    now = time.strftime("%H:%M:%S")
    print(f"{now} ssm-agent: {text}", flush=True)


class Service:
    """A client for the two services that an agent needs: `ssm` and `ec2messages`.

    It signs each request with the current credentials of the machine's role.
    """

    def __init__(self, metadata: Metadata) -> None:
        self._metadata = metadata
        self.identity = metadata.identity()

    def call(self, service: str, target: str, arguments: dict[str, Any]) -> dict[str, Any]:
        """Send a signed request, and return the answer.

        Raise RefusedError if the service refuses, OSError if there is no usable answer, and
        NodeError if there are no credentials.
        """
        region = self.identity.region
        regional_url = f"https://{service}.{region}.amazonaws.com"
        url = os.environ.get("AWS_ENDPOINT_URL") or regional_url
        body = json.dumps(arguments).encode()
        headers = {"Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": target}
        signed = sign(
            self._metadata.credentials(),
            service=service,
            region=region,
            host=urlsplit(url).netloc,
            headers=headers,
            body_sha256=hashlib.sha256(body).hexdigest(),
            now=time.gmtime(),
        )
        request = urllib.request.Request(  # noqa: S310
            url.rstrip("/") + "/", data=body, headers=signed, method="POST"
        )
        try:
            with urllib.request.urlopen(request, timeout=ANSWER_WITHIN_S) as answer:  # noqa: S310
                text = answer.read() or b"{}"
                content: dict[str, Any] = json.loads(text)
                return content
        except urllib.error.HTTPError as error:
            if error.code >= 500:
                raise
            refusal = error.read().decode(errors="replace")
            raise RefusedError(refusal) from error

    def message(self, operation: str, **arguments: Any) -> dict[str, Any]:
        """Call an operation of the message delivery service, such as `GetMessages`."""
        return self.call("ec2messages", f"EC2WindowsMessageDeliveryService.{operation}", arguments)

    def register(self) -> None:
        """Report this machine to Systems Manager. The agent repeats this as its heartbeat."""
        information = {
            **AGENT,
            "InstanceId": self.identity.instance_id,
            "PlatformType": "Linux",
            "PlatformName": platform.system(),
            "PlatformVersion": platform.release(),
            "IPAddress": self.identity.address,
            "ComputerName": socket.gethostname(),
        }
        self.call("ssm", "AmazonSSM.UpdateInstanceInformation", information)


@dataclass
class Run:
    """One script that was received. It can be cancelled before it starts.

    `process` is None until the script starts. The lock keeps the start and a cancellation apart, so
    that a cancelled script is never started.
    """

    message_id: str
    process: subprocess.Popen[bytes] | None = None
    cancelled: bool = False
    lock: threading.Lock = field(default_factory=threading.Lock)

    def cancel(self) -> None:
        """Kill the script, or keep it from starting."""
        with self.lock:
            self.cancelled = True
            if self.process is not None:
                end(self.process)


class Agent:
    """Receives commands, runs each in its own thread, and replies with the results.

    At most `AT_ONCE` scripts run at the same time. Further scripts wait in their threads.
    """

    def __init__(self, service: Service) -> None:
        self._service = service
        self._runs: dict[str, Run] = {}
        self._free = threading.Semaphore(AT_ONCE)

    def work(self) -> None:
        """Register the agent and handle messages, without end.

        The agent registers again after each `HEARTBEAT_S`. After a refusal, a network failure or a
        lack of credentials, it pauses and tries again.
        """
        registered_s = -HEARTBEAT_S
        refusals = 0
        while True:
            try:
                if time.monotonic() - registered_s >= HEARTBEAT_S:
                    self._service.register()
                    registered_s = time.monotonic()
                    say("registered")
                self._receive()
                refusals = 0
            except RefusedError as error:
                pause_s = min(AFTER_REFUSAL_S * 2**refusals, LONGEST_AFTER_REFUSAL_S)
                refusals += 1
                say(f"refused, again in {pause_s:.0f} s: {error}")
                time.sleep(pause_s)
            except (OSError, ValueError, UnreachableError) as error:
                say(f"no usable answer: {error}")
                time.sleep(AFTER_FAILURE_S)
            except NodeError as error:
                say(f"no credentials: {error}")
                time.sleep(AFTER_REFUSAL_S)

    def _receive(self) -> None:
        """Fetch the waiting messages once. Start or cancel a script for each.

        Each message is acknowledged first. If the service refuses that, the message is skipped.
        """
        answer = self._service.message(
            "GetMessages",
            Destination=self._service.identity.instance_id,
            MessagesRequestId=str(uuid4()),
            VisibilityTimeoutInSeconds=VISIBILITY_S,
        )
        for message in answer["Messages"]:
            message_id = message["MessageId"]
            payload = json.loads(message["Payload"])
            try:
                self._service.message("AcknowledgeMessage", MessageId=message_id)
            except RefusedError as error:
                say(f"{message_id} is not run: {error}")
                continue
            if message["Topic"].startswith("aws.ssm.cancelCommand"):
                if run := self._runs.get(payload["CancelMessageId"]):
                    run.cancel()
                continue
            run = Run(message_id)
            self._runs[message_id] = run
            thread = threading.Thread(target=self._perform, args=(run, payload), daemon=True)
            thread.start()

    def _perform(self, run: Run, payload: dict[str, Any]) -> None:
        """Run the first step of the command's document, and reply with the result.

        This runs in the command's own thread, and first waits until fewer than `AT_ONCE` scripts
        run. If the script cannot be run, the reply has the status Failed and the error.
        """
        say(f"{run.message_id} begins: {payload['DocumentName']}")
        step = payload["DocumentContent"]["mainSteps"][0]
        instance_id = self._service.identity.instance_id
        with self._free:
            try:
                outcome = execute(run, step["inputs"], payload["Parameters"], instance_id)
            except Exception as error:
                # Report every error, because the service waits for a result.
                outcome = {
                    "status": "Failed",
                    "code": 1,
                    "standardOutput": "",
                    "standardError": repr(error),
                }
        status = outcome["status"]
        code = outcome["code"]
        say(f"{run.message_id} ended: {status}, exit code {code}")
        reply = {"documentStatus": status, "runtimeStatus": {step["name"]: outcome}}
        self._reply(run.message_id, json.dumps(reply))
        del self._runs[run.message_id]

    def _reply(self, message_id: str, payload: str) -> None:
        """Send the result of a command. Try again until the service accepts or refuses it."""
        reply_id = str(uuid4())
        while True:
            try:
                self._service.message(
                    "SendReply", MessageId=message_id, Payload=payload, ReplyId=reply_id
                )
            except RefusedError as error:
                say(f"the service refused the reply to {message_id}: {error}")
                return
            except (OSError, ValueError, NodeError) as error:
                say(f"the reply to {message_id} is not delivered yet: {error}")
                time.sleep(AFTER_FAILURE_S)
            else:
                return


def execute(
    run: Run, inputs: dict[str, Any], parameters: dict[str, Any], instance_id: str
) -> dict[str, Any]:
    """Run the script of a command and return its result. Kill the script if it takes too long.

    `inputs` belongs to the document's step, and has `runCommand` and perhaps `timeoutSeconds`. The
    result has the exit `code`, the beginning of both outputs, and a `status`. The status is
    Success, Failed, TimedOut or Cancelled.
    """
    timeout = str(inputs.get("timeoutSeconds", 3600))
    within_s = float(filled(timeout, parameters))
    STATE.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=STATE) as directory:
        script = Path(directory) / "_script.sh"
        output = Path(directory) / "stdout"
        error = Path(directory) / "stderr"
        lines = script_lines(inputs["runCommand"], parameters)
        script.write_text("\n".join(lines) + "\n")
        with output.open("wb") as out, error.open("wb") as err, run.lock:
            if not run.cancelled:
                run.process = subprocess.Popen(
                    ["sh", str(script)],
                    cwd=directory,
                    stdin=subprocess.DEVNULL,
                    stdout=out,
                    stderr=err,
                    env={**os.environ, "AWS_SSM_INSTANCE_ID": instance_id},
                    start_new_session=True,
                )
        timed_out = False
        code = ENDED_BY_US
        if run.process is not None:
            try:
                code = run.process.wait(within_s)
            except subprocess.TimeoutExpired:
                timed_out = True
                end(run.process)
                run.process.wait()
        status = "Success" if code == 0 else "Failed"
        if timed_out:
            status = "TimedOut"
        if run.cancelled:
            status = "Cancelled"
            code = ENDED_BY_US
        return {
            "status": status,
            "code": code,
            "standardOutput": beginning(output, MOST_OUTPUT),
            "standardError": beginning(error, MOST_ERROR),
        }


def script_lines(run_command: list[str] | str, parameters: dict[str, Any]) -> list[str]:
    """Return the lines of the script, with the values of the parameters.

    `run_command` is a list of lines, or one reference to a parameter that has all lines.
    """
    if isinstance(run_command, list):
        return [filled(line, parameters) for line in run_command]
    reference = _REFERENCE.fullmatch(run_command.strip())
    if reference:
        value = parameters.get(reference[1])
        if isinstance(value, list):
            return value
    return [filled(run_command, parameters)]


def filled(text: str, parameters: dict[str, Any]) -> str:
    """Replace each reference, such as `{{ name }}`, by the value of the parameter.

    A list is written as JSON. A reference to an unknown parameter stays as it is. References inside
    a value are not replaced.
    """

    def value_of(reference: re.Match[str]) -> str:
        value = parameters.get(reference[1], reference[0])
        if isinstance(value, list):
            return json.dumps(value)
        return str(value)

    return _REFERENCE.sub(value_of, text)


def beginning(file: Path, characters: int) -> str:
    """Return the first characters of a file.

    Read only as many bytes as they can have. A character has at most four bytes.
    """
    if not file.exists():
        return ""
    with file.open("rb") as content:
        first_bytes = content.read(4 * characters)
        return first_bytes.decode(errors="replace")[:characters]


def end(process: subprocess.Popen[bytes]) -> None:
    """Kill the script and all its child processes, unless these have their own process group."""
    if process.poll() is not None:
        return
    try:
        os.killpg(process.pid, signal.SIGKILL)
    except ProcessLookupError:
        return


def main() -> None:
    """Wait until the metadata service identifies this machine, then work without end."""
    while True:
        try:
            service = Service(Metadata())
        except NodeError as error:
            say(f"cannot read this machine's identity: {error}")
            time.sleep(AFTER_REFUSAL_S)
        else:
            Agent(service).work()


if __name__ == "__main__":
    main()
