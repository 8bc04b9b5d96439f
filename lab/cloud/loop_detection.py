"""Detect loops as Lambda does, and stop a function that invokes itself again and again.

In AWS, every invocation has a trace header. The function's AWS clients send this header with their
requests, and SQS stores it with a message. The setting RecursiveLoop may allow such a loop.

moto has no loop detection, and the runtime emulator sets no trace header. Therefore this module
recognises an invocation by its access key.

Source: Lambda developer guide, "Use Lambda recursive loop detection".
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from typing import Any
from urllib.parse import unquote

from flask import has_request_context, request
from moto.awslambda import urls
from moto.awslambda.models import LambdaFunction, lambda_backends

from lab.cloud.access.calls import signature
from lab.cloud.extension import ACCOUNT, REGION

# Lambda stops a loop after "approximately" 16 invocations.
MOST_RUNS = 16
ATTRIBUTE = "AWSTraceHeader"
_RUNS = re.compile(r"([\w-]+):(\d+)")
_TERMINATE = "Terminate"
_ALLOW = "Allow"
# Maps the access key of an execution environment to the trace of its current invocation.
_traces: dict[str, str] = {}


def continued(traces: Iterable[str], function: str) -> tuple[str, int]:
    """Return the trace of the function's next invocation, and the number of its earlier runs.

    `traces` belong to the requests that caused this invocation. A trace counts the runs of each
    function in one chain of requests.

    Example: `["Lineage=a:2,b:1"]` and the function `a` give `("Lineage=a:3,b:1", 2)`.
    """
    runs: dict[str, int] = {}
    for trace in traces:
        for name, times in _RUNS.findall(trace):
            runs[name] = max(runs.get(name, 0), int(times))
    before = runs.get(function, 0)
    runs[function] = before + 1
    lineage = ",".join(f"{name}:{times}" for name, times in runs.items())
    return f"Lineage={lineage}", before


def begin(access_key: str, trace: str) -> None:
    """Give this trace to all requests with this access key, until its next invocation begins."""
    _traces[access_key] = trace


def trace_of_request() -> str:
    """Return the trace of the current request, or "" if no function sent the request."""
    signed = signature(request.environ) if has_request_context() else None
    return _traces.get(signed.access_key, "") if signed else ""


def may_go_on(function: str) -> bool:
    """Return whether the function's configuration allows loops."""
    backend = lambda_backends[ACCOUNT][REGION]
    return _setting(backend.get_function(function)) == _ALLOW


def _setting(function: LambdaFunction) -> str:
    """Return the function's setting RecursiveLoop. The default is `Terminate`."""
    return str(getattr(function, "recursive_loop", _TERMINATE))


def _answer(http_request: Any, url: str, _headers: Any) -> tuple[int, dict[str, str], str]:
    """Answer GetFunctionRecursionConfig and PutFunctionRecursionConfig."""
    path_from_name = url.rpartition("/functions/")[2]
    name = unquote(path_from_name.partition("/")[0])
    function = lambda_backends[ACCOUNT][REGION].get_function(name)
    if http_request.method == "PUT":
        function.recursive_loop = json.loads(http_request.get_data())["RecursiveLoop"]
    answer = json.dumps({"RecursiveLoop": _setting(function)})
    return 200, {"Content-Type": "application/json"}, answer


def install() -> None:
    """Add the API for loop settings to moto. Call this before the server is created."""
    url_pattern = r"{0}/2024-08-31/functions/(?P<function_name>[\w_:%-]+)/recursion-config$"
    urls.url_paths[url_pattern] = _answer
