"""The actions that Regrow may request on a control plane. Each argument has an exact form.

The output is one JSON object: the result, or {"error": ...} with exit code 1. A removal that is
refused because of the quorum is a result, and has exit code 0. Regrow reads these objects in
functions/clients/command_answers.py.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from ..base.failures import NodeError
from ..etcd_data.etcd_members import Etcd
from ..etcd_data.rehearsal import Rehearsal
from ..etcd_data.restore import Restore
from ..etcd_data.restore_record import FREEZING, RESTORING, STARTING, THAWING, Request

LONGEST_ANSWER = 20_000
"""In characters. Systems Manager keeps 24,000 of a command's output (GetCommandInvocation)."""

Result = dict[str, Any]
"""The JSON object that an action prints."""

MEMBER_ID = r"[0-9a-f]{1,16}"
PEER_URL = r"https?://(?:[0-9]{1,3}(?:\.[0-9]{1,3}){3}|\[[0-9a-f:]{2,39}\]):[0-9]{1,5}"
BUCKET = r"[a-z0-9][a-z0-9-]{1,61}[a-z0-9]"
KEY = r"(?!.{257})[A-Za-z0-9][A-Za-z0-9._-]*(?:/[A-Za-z0-9][A-Za-z0-9._-]*)*"
INSTANCE_ARN = r"arn:aws[a-z-]{0,12}:ec2:[a-z0-9-]{1,32}:[0-9]{12}:instance/i-[0-9a-f]{8,17}"
KMS_KEY = r"(?:arn:aws[a-z-]{0,12}:kms:[a-z0-9-]{1,32}:[0-9]{12}:)?(?:key|alias)/[\w/-]{1,250}"
NUMBER = ("NUMBER", r"[1-9][0-9]{0,5}")


@dataclass(frozen=True)
class Action:
    """An action that Regrow may request.

    `arguments` has the name of each argument, and a regular expression that the whole value must
    match. `run` gets the values in this order, and returns the JSON object to print.
    """

    description: str
    run: Callable[..., Result]
    arguments: tuple[tuple[str, str], ...] = ()


def request(restore: Callable[[], Restore], phase: str, number: str, *snapshot: str) -> Result:
    """Ask for a phase of a restore, and return the machine's state. A refusal is a result."""
    return restore().request(Request(phase, int(number), "/".join(snapshot)))


def common_actions(
    etcd: Callable[[], Etcd],
    restore: Callable[[], Restore],
    snapshot: Callable[[str, str], Result],
    back_up_authorities: Callable[[str], Result],
) -> dict[str, Action]:
    """Return the actions that work with and without Regrow's image."""

    def continue_restore() -> Result:
        restore().work()
        return restore().state()

    def rehearse(number: str, *snapshot: str, authorities: bool) -> Result:
        return Rehearsal(restore()).request(
            int(number), "/".join(snapshot), authorities=authorities
        )

    return {
        "members": Action(
            "etcd's members, each with its own status, and the alarms",
            lambda: etcd().members().document(),
        ),
        "remove": Action(
            "remove a member, unless that would risk the quorum",
            lambda member_id, peer_url: etcd().remove(member_id, peer_url),
            (("MEMBER_ID", MEMBER_ID), ("PEER_URL", PEER_URL)),
        ),
        "move-leader": Action(
            "let this member lead",
            lambda member_id: etcd().move_leader(member_id),
            (("MEMBER_ID", MEMBER_ID),),
        ),
        "snapshot": Action(
            "store a verified snapshot", snapshot, (("BUCKET", BUCKET), ("KEY", KEY))
        ),
        "back-up-authorities": Action(
            "store the cluster's authorities, encrypted with this key",
            back_up_authorities,
            (("KMS_KEY", KMS_KEY),),
        ),
        "inspect": Action(
            "whether this machine has data, and how far a restore is", lambda: restore().state()
        ),
        "freeze": Action(
            "stop the control plane and examine its database",
            partial(request, restore, FREEZING),
            (NUMBER,),
        ),
        "restore": Action(
            "start a new etcd alone, from this machine's database",
            partial(request, restore, RESTORING),
            (NUMBER,),
        ),
        "restore-snapshot": Action(
            "start a new etcd alone, from a snapshot",
            partial(request, restore, RESTORING),
            (NUMBER, ("BUCKET", BUCKET), ("KEY", KEY)),
        ),
        "start": Action(
            "start the control plane on the new etcd; there is no way back",
            partial(request, restore, STARTING),
            (NUMBER,),
        ),
        "thaw": Action(
            "put everything back as it was before the freeze",
            partial(request, restore, THAWING),
            (NUMBER,),
        ),
        "continue-restore": Action(
            "do the recorded step of a restore and print its log; a request runs this as a unit",
            continue_restore,
        ),
        "rehearse": Action(
            "open the saved authorities, and restore a snapshot in a scratch folder",
            partial(rehearse, authorities=True),
            (NUMBER, ("BUCKET", BUCKET), ("KEY", KEY)),
        ),
        "rehearse-snapshot": Action(
            "the same without the authorities",
            partial(rehearse, authorities=False),
            (NUMBER, ("BUCKET", BUCKET), ("KEY", KEY)),
        ),
        "stop-rehearsal": Action(
            "end it, and remove its folder",
            lambda number: Rehearsal(restore()).stop(int(number)),
            (NUMBER,),
        ),
        "continue-rehearsal": Action(
            "do the recorded rehearsal; a request runs this as a unit",
            lambda: Rehearsal(restore()).work(),
        ),
    }


def usage(offered: Mapping[str, Action]) -> str:
    """Return the text for --help, with one line for each action."""
    lines = [
        "usage: etcd.py ACTION [ARGUMENT ...], as root on a control plane; prints one JSON object",
        "",
    ]
    for name, action in offered.items():
        argument_names = [argument for argument, _ in action.arguments]
        call = " ".join([name, *argument_names])
        lines.append(f"  {call:<36} {action.description}")
    return "\n".join(lines)


def parse(offered: Mapping[str, Action], given: Sequence[str]) -> tuple[Action, list[str]]:
    """Return the action and its arguments.

    Empty arguments at the end do not count, because an SSM document always passes all its
    parameters. Raises NodeError for an unknown action, and for arguments of the wrong number or
    form.
    """
    words = list(given)
    while words and not words[-1]:
        words.pop()
    if not words or words[0] not in offered:
        raise NodeError(f"no such action; there are {', '.join(offered)}")
    name, *arguments = words
    action = offered[name]
    _check_arguments(name, action, arguments)
    return action, arguments


def _check_arguments(name: str, action: Action, arguments: Sequence[str]) -> None:
    """Raise NodeError unless the arguments have the number and the form that the action needs.

    The message names the expected form. It does not repeat the refused value.
    """
    if len(arguments) != len(action.arguments):
        argument_names = [argument for argument, _ in action.arguments]
        expected = " ".join(argument_names) or "no argument"
        raise NodeError(f"{name} takes {expected}, not {len(arguments)} arguments")
    for value, (argument, form) in zip(arguments, action.arguments):
        if not re.fullmatch(form, value, re.ASCII):
            raise NodeError(f"{name}: that is not a valid {argument}, which has the form {form}")


def main(offered: Mapping[str, Action], given: Sequence[str]) -> int:
    """Run one action, print its result as JSON, and return the exit code.

    A result that is too long for Run Command is reported as an error, although the action has run.
    """
    words = list(given)
    if words in (["--help"], ["-h"]):
        print(usage(offered))
        return 0
    try:
        action, arguments = parse(offered, words)
        answer = action.run(*arguments)
        result = json.dumps(answer)
        if len(result) > LONGEST_ANSWER:
            raise NodeError(f"the answer has {len(result)} characters, more than Run Command keeps")
    except (NodeError, OSError) as problem:
        end_of_message = str(problem)[-2000:]
        print(json.dumps({"error": end_of_message}))
        return 1
    print(result)
    return 0
