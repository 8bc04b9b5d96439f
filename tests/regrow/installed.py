"""An account in which Regrow is installed. Each test prepares the answers of the functions."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import IO, Any

from click.testing import CliRunner, Result

from functions.admin.commands import handle, handle_reading
from functions.errors import RegrowError
from functions.settings import Settings
from regrow.cli import main
from tests.integration.functions.answering import Answer, Request, Server, answer_json
from tests.model.builders import NOW, SETTINGS
from tests.model.fakes import desk_of
from tests.model.world import World

FUNCTIONS = "/2015-03-31/functions"


def run(*arguments: str, input: str | IO[bytes] | None = None) -> Result:  # noqa: A002
    return CliRunner().invoke(main, [*arguments, "--region", "us-east-1"], input=input)


def answered(server: Server, world: World, settings: Settings = SETTINGS, **request: Any) -> None:
    server.answers[:] = [answer_json(handle(request, desk_of(world), settings, now=NOW))]


def serve(
    server: Server,
    world: World,
    settings: Settings = SETTINGS,
    before: Callable[[dict[str, Any]], None] = lambda _: None,
) -> None:
    """Let the real functions answer each request. `before` may change the world first."""

    def compute(request: Request) -> Answer:
        payload = request.body if isinstance(request.body, dict) else json.loads(request.body)
        before(payload)
        function = handle_reading if "-read/" in request.path else handle
        try:
            return answer_json(function(payload, desk_of(world), settings, now=world.now))
        except RegrowError as error:
            return failure(type(error).__name__, str(error))

    server.computes = compute


def failure(kind: str, message: str) -> Answer:
    body = json.dumps({"errorType": kind, "errorMessage": message}).encode()
    return Answer(200, body, headers={"X-Amz-Function-Error": "Unhandled"})


def invoked(server: Server) -> list[str]:
    """Return the names of the invoked functions, in order."""
    return [request.path.split("/")[-2] for request in server.requests if request.method == "POST"]
