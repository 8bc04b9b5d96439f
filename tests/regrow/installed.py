"""An account in which Regrow is installed. Each test prepares the answers of the functions."""

from __future__ import annotations

from typing import IO, Any

from click.testing import CliRunner, Result

from functions.admin.commands import handle
from functions.settings import Settings
from regrow.cli import main
from tests.integration.functions.answering import Server, answer_json
from tests.unit.functions.builders import NOW, SETTINGS
from tests.unit.functions.fake_world import World
from tests.unit.functions.fakes import desk_of

FUNCTIONS = "/2015-03-31/functions"


def run(*arguments: str, input: str | IO[bytes] | None = None) -> Result:  # noqa: A002
    return CliRunner().invoke(main, [*arguments, "--region", "us-east-1"], input=input)


def answered(server: Server, world: World, settings: Settings = SETTINGS, **request: Any) -> None:
    server.answers[:] = [answer_json(handle(request, desk_of(world), settings, now=NOW))]


def invoked(server: Server) -> list[str]:
    """Return the names of the invoked functions, in order."""
    return [request.path.split("/")[-2] for request in server.requests if request.method == "POST"]
