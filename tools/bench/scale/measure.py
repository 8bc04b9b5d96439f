"""Run each scene at each size, against one server that stands in for AWS and Kubernetes.

Each call has a fixed latency; see waiting.py. The server has no TLS and no throttling.
"""

from __future__ import annotations

import gzip
import json
import os
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl

from lab.paths import WorldError
from regrow import PROJECT
from regrow.deploy.packaging.chalice_project import FUNCTIONS
from tools.bench import Figures, Say
from tools.bench.scale import aws, commands
from tools.bench.scale.handlers import RESULT
from tools.bench.scale.kubernetes import ApiServer
from tools.bench.scale.scenes import CONTROL_PLANES, SCENES, SIZES, machine
from tools.bench.scale.waiting import LATENCY_HEADER

# Lambda gives a function one full processor with this much memory.
_FULL_PROCESSOR_MIB = 1769
_LATENCY_S = {"AWS": 0.03, "Kubernetes": 0.02}
_STATUS = {"not found": 404, "refused": 400}
_MOVING = ("check-silent", "move")
# Processor time on a shared host varies by so much.
_NOISE = 1.3


class _StandIn(ThreadingHTTPServer):
    request_queue_size = 1024

    def begin(self, scene: str, size: int) -> None:
        self.scene, self.size, self.lock = scene, size, threading.Lock()
        self.table, self.api = aws.Table(scene, size), ApiServer(scene, size)
        self.received: Counter[str] = Counter()
        self.calls: Counter[str] = Counter()
        self.traffic: Counter[str] = Counter()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.server_port}"

    def answer(self, method: str, path: str, target: str, content: str) -> tuple[str, str]:
        action = target.partition(".")[2]
        if action == "GetParameter":
            identity = {"server": self.url, "ca_data": "", "token": "none"}
            is_first = json.loads(content)["Name"].endswith("/initialised-by")
            value = machine(CONTROL_PLANES[0]) if is_first else json.dumps(identity)
            return action, json.dumps({"Parameter": {"Value": value}})
        if action == "SendCommand" and SCENES[self.scene].control_planes:
            return commands.send(json.loads(content))
        if action == "GetCommandInvocation":
            return action, commands.invocation(self.scene, json.loads(content))
        if action == "SendCommand":
            return "not found", '{"__type": "InvalidInstanceId"}'
        if action:
            return self.table.answer(action, json.loads(content))
        if path.endswith("/invocations"):
            return "Invoke", '{"did": "nothing", "reason": "a stand-in"}'
        if path == "/":
            form = dict(parse_qsl(content))
            return form["Action"], aws.query_answer(self.scene, self.size, form)
        if path.startswith("/big"):
            return "S3", "<Empty/>"
        return self.api.answer(method, path)


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: _StandIn

    def do_GET(self) -> None:
        content = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        target = self.headers.get("X-Amz-Target", "")
        with self.server.lock:
            call, text = self.server.answer(self.command, self.path, target, content)
            self.server.received[call] += len(text)
            self.server.calls[call] += 1
        body = text.encode()
        self.send_response(_STATUS.get(call, 200))
        # The API server compresses answers of more than 128 KiB.
        if self.headers.get("Accept-Encoding") == "gzip" and len(body) > 128 * 1024:
            body = gzip.compress(body, 1)
            self.send_header("Content-Encoding", "gzip")
        with self.server.lock:
            service = "Kubernetes" if self.path.startswith(("/api", "/version")) else "AWS"
            self.server.traffic[service] += len(str(self.headers)) + len(content) + len(body)
        self.send_header(LATENCY_HEADER, str(_LATENCY_S[service]))
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_PUT = do_PATCH = do_DELETE = do_GET  # noqa: N815 - the names of http.server

    def log_message(self, *_: object) -> None:
        pass


def measure(say: Say, sizes: Sequence[int] = SIZES, scenes: Collection[str] = SCENES) -> Figures:
    """Return the figures of each scene, by the number of Nodes as a text."""
    figures: Figures = {name: {} for name in scenes}
    with _running() as (server, process):
        for name in scenes:
            for size in sizes:
                figures[name][str(size)] = found = _one(name, size, server, process)
                say(f"{name}, {size} Nodes: {found['seconds']} s, {found['of_timeout']:.0%}")
    return {"scenes": figures}


def traffic(say: Say) -> Figures:
    """Return the bytes of a quiet sweep and a quiet check, by the number of Nodes and by service.

    Both directions count, as they are sent.
    """
    figures: Figures = {str(size): {} for size in SIZES}
    with _running() as (server, process):
        for size in SIZES:
            for name in ("sweep", "check"):
                _one(name, size, server, process)
                figures[str(size)][name] = dict(server.traffic)
                say(f"{name}, {size} Nodes: {server.traffic.total() / 1e6:.2f} MB")
    return {"bytes": figures}


@contextmanager
def _running() -> Iterator[tuple[_StandIn, subprocess.Popen[str]]]:
    with _StandIn(("127.0.0.1", 0), _Handler) as server, _handlers(server.url) as process:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server, process
        finally:
            server.shutdown()


def _handlers(url: str) -> subprocess.Popen[str]:
    own = {name: value for name, value in os.environ.items() if name.startswith(("PYTHON", "PATH"))}
    environment = own | {
        "AWS_ENDPOINT_URL": url,
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_DEFAULT_REGION": "us-east-1",
        **dict.fromkeys(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), "none"),
        **dict.fromkeys(("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"), os.devnull),
        **dict.fromkeys(("REGROW_CLUSTER", "REGROW_TABLE", "REGROW_SNAPSHOT_BUCKET"), "big"),
        "REGROW_PASS_QUEUE_URL": f"{url}/pass.fifo",
        "REGROW_INBOX_QUEUE_URL": f"{url}/inbox",
        "REGROW_KUBECONFIG_PATH": "/regrow/big",
        "REGROW_TOPIC_ARN": "arn:aws:sns:us-east-1:123456789012:alerts",
        "REGROW_WORKER_PROFILES": "regrow-big-worker",
        "REGROW_CONTROL_PLANE_PROFILES": "regrow-big-worker",
    }
    command, pipe = [sys.executable, "-m", "tools.bench.scale.handlers"], subprocess.PIPE
    return subprocess.Popen(
        command, cwd=PROJECT, env=environment, stdin=pipe, stdout=pipe, text=True
    )


def _one(name: str, size: int, server: _StandIn, process: subprocess.Popen[str]) -> Figures:
    server.begin(name, size)
    print(json.dumps([name, size]), file=process.stdin, flush=True)
    log, result = "", {"error": "the process has ended"}
    for line in process.stdout or ():
        if line.startswith(RESULT):
            result = json.loads(line.removeprefix(RESULT))
            break
        log += line
    scene = SCENES[name]
    missing = Counter(scene.proof) - server.calls
    if "error" in result or missing:
        error = result.get("error", f"these calls are missing: {dict(missing)}")
        raise WorldError(f"{name} with {size} Nodes has failed: {error}\n{log[-2000:]}")
    function = next(one for one in FUNCTIONS if one.name == scene.function)
    cpu_s, waited_s = float(result["cpu_s"]), float(result["waited_s"])
    # A thread may compute while another one waits, so this sum is an upper bound.
    seconds = cpu_s / min(1, function.memory_mib / _FULL_PROCESSOR_MIB) + waited_s
    return {
        "cpu_s": round(cpu_s, 2),
        "waited_s": round(waited_s, 2),
        "calls": server.calls.total(),
        "seconds": round(seconds, 1),
        "of_timeout": round(seconds / function.timeout_s, 2),
        "memory_mib": round(float(result["memory_mib"])),
        "answer_mb": round(float(result["answer_mb"]), 1),
        "read_mb": round(server.received.total() / 1e6, 1),
    }


def misses(figures: Figures) -> Iterator[str]:
    small, middle, large = map(str, SIZES)
    for name, by_size in figures["scenes"].items():
        share, limit = (
            max(one["of_timeout"] for one in by_size.values()),
            SCENES[name].most_of_timeout,
        )
        if share > limit:
            yield f"{name} needs {share:.0%} of its timeout, and its limit is {limit:.0%}"
        growth = by_size[large]["cpu_s"] / by_size[middle]["cpu_s"]
        if growth > _NOISE * SIZES[2] / SIZES[1]:
            yield f"{name} needs {growth:.1f} times as long with {large} Nodes as with {middle}"
    moving_s = {
        size: sum(figures["scenes"][name][size]["seconds"] for name in _MOVING)
        for size in (small, large)
    }
    if moving_s[large] > 2 * moving_s[small]:
        yield f"the pods of a silent host move after {moving_s[large]:.1f} s with {large} Nodes"
