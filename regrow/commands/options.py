"""The options that every command about a cluster takes."""

from __future__ import annotations

import functools
import os
import re
import sys
from collections.abc import Callable, Iterable, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, TextIO

import click

from functions.domain.objects.printable import quoted
from regrow.basics.advice import LOCAL_VARIABLE, remember_options, with_options
from regrow.commands.local import run_lab
from regrow.installation import (
    Account,
    Target,
)

_MINUTES_PER_UNIT = {"": 1, "m": 1, "h": 60, "d": 1440}
_CLEARING = ("subnet_ids", "security_group_ids", "alarm_email", "slack", "webhook")
"""In `regrow deploy`, an empty value of these options removes the deployed value."""
_WEEK_MINUTES = 10_080
"""A pause lasts a week at most, and the functions list the machines that ended in the last week."""


def _run_in_local_cluster(_: click.Context, __: click.Parameter, wanted: bool) -> None:
    """Run the same command inside the local cluster's network, and do not return."""
    if wanted:
        arguments = [argument for argument in sys.argv[1:] if argument != "--local"]
        command = [sys.executable, "-P", "-m", "regrow", *arguments]
        run_lab(["shell", "--", "env", f"{LOCAL_VARIABLE}=1", *command])


class _Completing:
    """A stream that passes each text through `complete`."""

    def __init__(self, stream: TextIO, complete: Callable[[str], str]) -> None:
        self._stream = stream
        self._complete = complete

    def write(self, text: str) -> int:
        self._stream.write(self._complete(text))
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


def _complete_printed_commands() -> None:
    """Let each command that is printed from now on reach the cluster of the running command.

    The streams stay replaced, because click prints an error after the command has ended. JSON
    stays as it is.
    """
    running = click.get_current_context()
    options = remember_options(running, is_local=LOCAL_VARIABLE in os.environ)
    root = running.find_root().command
    if options and isinstance(root, click.Group):
        complete = functools.partial(with_options, options=options, regrow=root)
        sys.stderr = _Completing(sys.stderr, complete)
        if running.params.get("output") != "json":
            sys.stdout = _Completing(sys.stdout, complete)


_local = click.option(
    "--local",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_run_in_local_cluster,
    help="Use the local cluster, which `regrow demo --keep` or `regrow local up` starts.",
)
# boto3 reads only AWS_DEFAULT_REGION. So it wins over AWS_REGION if a script sets both.
_region_option = functools.partial(
    click.option, "--region", envvar=["AWS_DEFAULT_REGION", "AWS_REGION"], help="The AWS region."
)
# boto3 reads AWS_PROFILE itself. As with the AWS CLI, keys in the environment then win over it.
_profile_option = functools.partial(click.option, "--profile", help="The AWS profile.")


def in_an_account(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options of an AWS account. The command gets an `Account`, also in its environment."""

    @functools.wraps(command)
    def with_account(region: str | None, profile: str | None, **others: Any) -> None:
        values = {"region": region, "profile": profile, **others}
        _refuse_empty({name: value for name, value in values.items() if name not in _CLEARING})
        _complete_printed_commands()
        account = Account(region, profile)
        with account.exported():
            command(account, **others)

    return _region_option()(_profile_option()(_local(with_account)))


def of_a_cluster(command: Callable[..., None], *, repeats: bool = False) -> Callable[..., None]:
    """Add the options that choose a cluster, and hand them to the command as one `Target`.

    A command that also has `with_context` gets that option in the same `Target`. With `repeats`,
    it also gets all `regions` and `profiles`, and the `Target` has the last of each.
    """

    @functools.wraps(command)
    def with_target(
        cluster: str | None,
        region: Any,
        profile: Any,
        output: str,
        context: str | None = None,
        **others: Any,
    ) -> None:
        if repeats:
            others |= {"regions": region, "profiles": profile}
            region, profile = (given[-1] if given else None for given in (region, profile))
            # Advice repeats these options of the running command.
            click.get_current_context().params |= {"region": region, "profile": profile}
        account_options = {"region": region, "profile": profile}
        _refuse_empty({"cluster": cluster, "context": context, **account_options, **others})
        _complete_printed_commands()
        account = Account(region, profile)
        with account.exported():
            command(Target(account, cluster, output, context), **others)

    options = (
        _local,
        with_output,
        _profile_option(multiple=repeats),
        _region_option(multiple=repeats),
        click.option(
            "-c",
            "--cluster",
            envvar="REGROW_CLUSTER",
            help="The cluster's name. Not needed if the account has only one with Regrow.",
        ),
    )
    return functools.reduce(lambda function, option: option(function), options, with_target)


with_context = click.option(
    "--context", help="Reach the cluster through this context of your kubeconfig."
)


def completing(names: Callable[[], Iterable[str]]) -> Callable[..., list[str]]:
    """Return a `shell_complete`. `names` runs only then, so it may import what takes long."""
    return lambda _, __, typed: [name for name in names() if name.startswith(typed)]


def with_its_folder(_: click.Context, __: click.Parameter, file: Path | None) -> Path | None:
    """Make the folder of the file now, and raise an error if the user may not write there.

    The page is written only at the end of a long command. A wrong path must show before that
    command begins.
    """
    if file:
        folder = file.parent
        try:
            folder.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise click.BadParameter(str(error)) from error
        is_new = not file.exists()
        if is_new and not os.access(folder, os.W_OK):
            raise click.BadParameter(f"You may not write to {folder}.")
    return file


with_html = click.option(
    "--html",
    type=click.Path(dir_okay=False, writable=True, path_type=Path),
    callback=with_its_folder,
    help="Write a page about the machine to this file.",
)

with_file = click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
"""Adds the argument FILE, the description of a cluster, to a command."""
with_output = click.option(
    "-o",
    "--output",
    type=click.Choice(["table", "json"]),
    default="table",
    help="Print text for people, or JSON.",
)
"""Adds the option --output to a command that has no `Target`."""
with_build_dir = click.option(
    "--build-dir",
    type=click.Path(file_okay=False, path_type=Path),
    help="Where to build the functions.",
)
without_waiting = click.option(
    "--now", is_flag=True, help="Do not wait until Regrow has cleaned up after dead machines."
)
allow_downgrade = click.option(
    "--allow-downgrade", is_flag=True, help="Also replace a newer version of Regrow."
)


def account_rules(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that `AccountRules.of_options` reads."""
    options = (
        click.option(
            "--permissions-boundary",
            "boundary",
            metavar="ARN",
            help="The permissions boundary of Regrow's roles. `none` removes it.",
        ),
        click.option("--role-path", metavar="/PATH/", help="The path of new roles. Default: /"),
        click.option(
            "--tag",
            "tags",
            multiple=True,
            metavar="KEY=VALUE",
            help="A tag for Regrow's resources. Other tags stay, and KEY= removes one.",
        ),
    )
    for option in reversed(options):
        command = option(command)
    return command


def backup_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that `BackupChoices.of_options` reads."""
    authorities = click.option(
        "--back-up-authorities/--no-back-up-authorities",
        default=None,
        help="With the snapshots of etcd, save the keys of the certificate authorities under a KMS "
        "key. Default: as you chose before, and at first yes.",
    )
    readers = click.option(
        "--snapshot-readers",
        metavar="ARN,...|none",
        help="The IAM roles that may read the snapshots of etcd, such as that of a copy job. "
        "Default: as before, and at first none.",
    )
    return authorities(readers(command))


def time_of(typed: str) -> datetime:
    """Read the value of --at. Without an offset, it is in UTC."""
    try:
        at = datetime.fromisoformat(typed.upper().strip().removesuffix("UTC").strip())
    except ValueError as error:
        raise click.BadParameter(
            f"{quoted(typed)} is not a time such as '2027-03-01 14:30'."
        ) from error
    return at.replace(tzinfo=at.tzinfo or UTC)


def _as_field(
    _context: click.Context, _option: click.Parameter, typed: str | None
) -> dict[str, str]:
    """Return the field `at` of a request, if the user names a time."""
    return {} if typed is None else {"at": time_of(typed).isoformat()}


with_snapshot_time = click.option(
    "--at",
    metavar="TIME",
    callback=_as_field,
    help="Use no snapshot after this time, such as '2027-03-01 14:30'. Without an offset: UTC.",
)


def minutes_of(duration: str) -> int:
    """Return the minutes of a duration such as 90, 30m, 2h or 1d.

    A number without a unit means minutes. Raises BadParameter for any other form, and outside the
    range from one minute to one week.
    """
    match = re.fullmatch(r"(\d{1,9})([mhd]?)", duration)
    minutes = 0
    if match:
        number, unit = match.groups()
        minutes = int(number) * _MINUTES_PER_UNIT[unit]
    if not 1 <= minutes <= _WEEK_MINUTES:
        raise click.BadParameter(
            f"{quoted(duration)} is not a duration from 1m to 7d, such as 30m, 2h or 1d."
        )
    return minutes


def _refuse_empty(values: Mapping[str, object]) -> None:
    """Raise an error for an empty value, which mostly comes from an unset shell variable.

    Without this, `regrow drill "$MACHINE"` could terminate any worker.
    """
    for name, value in values.items():
        if value == "":
            raise click.UsageError(f"The value of {name.upper()} is empty.")
