"""Find Regrow's functions in an AWS account, and send requests to them."""

from __future__ import annotations

import json
import os
import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import cached_property
from threading import Lock, Thread
from typing import TYPE_CHECKING, Any

import click

from functions.domain.objects.printable import printable, printable_lines, quoted
from regrow.aws import names
from regrow.basics.errors import NO_REGION, DeploymentError
from regrow.basics.version import VERSION_VARIABLE, is_older, other_version
from regrow.errors import NotReadError, UserMustActError, aws_errors

if TYPE_CHECKING:
    from functions.admin.answers.machine import ExplainedMachine
    from functions.admin.answers.overview import OfInstallation

_FUNCTION = re.compile(r"regrow-(?P<cluster>.+)-(?P<name>[^-]+)")
_TAKE_REQUESTS = ("read", "drill")
_LONGEST_ANSWER_S = 60
_OTHER_LOGINS = (
    "AWS_DEFAULT_PROFILE",
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
)
# Threads may share a client of boto3, but must not make clients from one session at once.
_MAKING_A_CLIENT = Lock()
_NEWEST_REFUSED = "0.4.0"
_HOW_TO_READ = "`regrow status --context NAME` reads a cluster without an installation."


@dataclass(frozen=True)
class Account:
    """The AWS account and region of a command. Empty names leave the choice to boto3.

    With `login`, it uses the session of that account, so that a profile asks for its MFA code once.
    """

    region: str | None = None
    profile: str | None = None
    login: Account | None = None

    def client(self, service: str, *, attempts: int = 2) -> Any:
        """Return a boto3 client with timeouts. `attempts` counts the first call too."""
        from botocore.config import Config

        config = Config(
            connect_timeout=5,
            read_timeout=_LONGEST_ANSWER_S,
            retries={"mode": "standard", "total_max_attempts": attempts},
            max_pool_connections=50,
        )
        with _MAKING_A_CLIENT:
            return self._core.create_client(service, region_name=self.region, config=config)

    @cached_property
    def reader(self) -> Any:
        """One client of Lambda for all reads. Python ignores Ctrl-C while it cleans one up."""
        return self.client("lambda")

    @property
    def region_name(self) -> str:
        """Return the region that boto3 has chosen, where the command names none."""
        return str(self.reader.meta.region_name)

    def identify(self) -> str:
        """Return the account's id for a plan, with the profile that leads to it."""
        try:
            with aws_errors():
                account = str(self.client("sts").get_caller_identity()["Account"])
        except NotReadError as error:
            # A dry run needs no login.
            account = f"unknown: {error.message}"
        return f"{account} (profile {self.profile})" if self.profile else account

    @contextmanager
    def exported(self) -> Iterator[None]:
        """Let chalice and the kubeconfig's login program use the same account and region."""
        wanted: dict[str, str | None] = {}
        if self.profile:
            # These variables would win over the profile.
            wanted |= dict.fromkeys(_OTHER_LOGINS) | {"AWS_PROFILE": self.profile}
        if self.region:
            wanted["AWS_DEFAULT_REGION"] = self.region
        before = {name: os.environ.get(name) for name in wanted}
        _set_environment(wanted)
        try:
            yield
        finally:
            _set_environment(before)

    @cached_property
    def session(self) -> Any:
        """One session for all clients, so that a role is assumed only once."""
        import boto3

        return boto3.Session(botocore_session=self._core)

    @cached_property
    def _core(self) -> Any:
        """The session of botocore. Commands that only read need not wait for boto3's import."""
        import botocore.session

        from functions.clients.aws_models import QuickLoader

        if self.login:
            return self.login._core
        core = botocore.session.Session(profile=self.profile)
        if self.region:
            core.set_config_variable("region", self.region)
        if not core.get_config_variable("data_path"):
            core.register_component("data_loader", QuickLoader())
        return core

    def regional_session(self) -> Any:
        """Raise DeploymentError without a region, because the installer's exit code is 1 then."""
        if not self.session.region_name:
            raise DeploymentError(NO_REGION)
        return self.session


def _set_environment(values: Mapping[str, str | None]) -> None:
    for name, value in values.items():
        if value is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = value


@dataclass(frozen=True)
class Installation:
    """Regrow's functions for one cluster.

    `functions` has the short names of the functions that take requests: `drill` and `read`.
    Despite its name, `drill` takes every kind of request.

    `version` is empty if the deployed version did not record itself, and None if Lambda does not
    show the functions' variables. `topic_arn`, where alerts go, is then None too, and
    `variables` is empty. With `is_wiped`, chalice has removed them, so the functions cannot run.
    `has_mixed_versions` says that a deployment has reached only some of all functions.
    """

    account: Account
    cluster: str
    functions: frozenset[str]
    version: str | None = None
    topic_arn: str | None = None
    variables: Mapping[str, str] = field(default_factory=dict, repr=False, compare=False)
    is_wiped: bool = False
    has_mixed_versions: bool = False

    @property
    def incompleteness(self) -> OfInstallation:
        """The field `incomplete` of an overview. A removal deletes the function `drill` first."""
        if "drill" not in self.functions:
            return {"incomplete": "some of Regrow's functions are missing"}
        if self.has_mixed_versions:
            return {"incomplete": "Regrow's functions have different versions"}
        return {}

    def refuse_wiped(self) -> None:
        if self.is_wiped:
            raise UserMustActError(
                f"The functions for {self.cluster} have lost their configuration, so Regrow does "
                "nothing. `chalice deploy` of an older version can cause that. To mend them, run "
                "`regrow install`, `regrow create` or `regrow deploy` again, as you first did."
            )

    @property
    def of_any_version(self) -> Installation:
        """The same functions without the check of their version, for what stops Regrow."""
        return replace(self, version=None)

    def refuse_unfinished_upgrade(self) -> None:
        """Refuse a plan that promises guards which the functions that act may not have yet."""
        if self.has_mixed_versions:
            raise UserMustActError(
                f"The functions for {self.cluster} have different versions. Finish their upgrade "
                "first: run `regrow install`, `regrow create` or `regrow deploy` again."
            )
        self._refuse_older()

    def _refuse_older(self) -> None:
        """Refuse functions whose answers have other names."""
        version = self.version
        if version is None:
            return
        if version in ("", _NEWEST_REFUSED) or is_older(version, than=_NEWEST_REFUSED):
            raise UserMustActError(
                f"The functions for {self.cluster} are too old for this command. "
                f"{other_version(version)} Until you upgrade them, use the command of their "
                "version. To upgrade them: regrow runbook upgrade"
            )

    def read(self, request: Mapping[str, object]) -> Any:
        """Send a request that only reads, if possible to the function that can change nothing.

        `functions.admin.answers` has the type of each answer.

        `read` cannot answer before a control plane has published its identity in the cluster. Until
        then, the request goes to `drill`. If the user may not call `drill`, the error of `read` is
        raised.
        """
        if "read" not in self.functions:
            return self._invoke("drill", request)
        try:
            return self._invoke("read", request)
        except _NoIdentityError as no_identity:
            try:
                return self._invoke("drill", request)
            except UserMustActError:
                raise no_identity from None

    def begin_reading(self, request: Mapping[str, object]) -> Callable[[], Any]:
        """Send a request that only reads, and return a function that waits for its answer.

        The command can import its texts and make other calls while the function works.
        """
        from concurrent.futures import Future

        answer: Future[Any] = Future()

        def read() -> None:
            try:
                answer.set_result(self.read(request))
            except Exception as error:
                answer.set_exception(error)

        # Python would wait for the thread of a pool after Ctrl-C.
        Thread(target=read, daemon=True).start()
        return answer.result

    def act(self, request: Mapping[str, object]) -> Any:
        """Send a request that may change something.

        It is sent only once. If the answer is lost, a second request could be refused, because the
        first one has already done its work.
        """
        try:
            return self._invoke("drill", request, only_once=True)
        except UserMustActError, _NoIdentityError:
            raise
        except NotReadError as error:
            raise NotReadError(error.then("It may have been done all the same.")) from error

    def _invoke(self, name: str, request: Mapping[str, object], *, only_once: bool = False) -> Any:
        """Return the answer of the function with this short name, or raise its error.

        - ClickException: the function refused the request.
        - UserMustActError: AWS refused the user's login.
        - _NoIdentityError: the function cannot log in to the cluster yet.
        - NotReadError: AWS did not answer, or the function failed in another way.
        """
        self.refuse_wiped()
        # A pause is the emergency stop.
        if request["do"] not in ("pause", "resume"):
            self._refuse_older()
        function = names.function(self.cluster, name)
        with aws_errors():
            client = self.account.client("lambda", attempts=1) if only_once else self.account.reader
            payload = json.dumps(request).encode()
            response = client.invoke(FunctionName=function, Payload=payload)
            body = response["Payload"].read()
            answer = _printable(json.loads(body))
        if "FunctionError" not in response:
            return answer
        error = answer.get("errorType")
        message = answer.get("errorMessage") or "it gave no reason"
        if error in ("RefusedError", "PermanentError"):
            raise click.ClickException(message)
        failure = f"The function {function} failed: {message}"
        if error == "ConfigurationError":
            raise _NoIdentityError(failure)
        raise NotReadError(failure)


@dataclass(frozen=True)
class Target:
    """Which cluster a command is about, and how its answer is shown.

    - `cluster` is None if the user names none. The account's only installation is then used.
    - `output` is table or json.
    - `context` is a context of the kubeconfig, or None for the current context.
    """

    account: Account
    cluster: str | None
    output: str
    context: str | None = None

    def installation(self) -> Installation:
        """Return Regrow's functions for the cluster, or say that there are none."""
        return require_installation(self.account, self.cluster)


def _printable(value: Any) -> Any:
    """Return an answer with escapes in place of control characters.

    An answer has texts from the cluster, and these must not control the user's terminal.
    """
    if isinstance(value, str):
        return printable(value)
    if isinstance(value, list):
        return [_printable(item) for item in value]
    if isinstance(value, dict):
        escaped = {printable(name): _printable(item) for name, item in value.items()}
        if value.keys() >= {"subject", "text"}:
            # An alert has lines of its own, so that each command can be copied.
            escaped["text"] = printable_lines(value["text"])
        return escaped
    return value


class _NoIdentityError(NotReadError):
    """The function has no identity for the cluster yet, so it cannot read it."""


def installed_clusters(account: Account) -> dict[str, Installation]:
    """Find the clusters that have Regrow in this account and region, by their functions' names.

    The result maps each cluster's name to its installation. For example, a function
    `regrow-prod-drill` shows that Regrow is installed for `prod`.
    """
    by_cluster: defaultdict[str, dict[str, Any]] = defaultdict(dict)
    with aws_errors(account.profile):
        for page in account.reader.get_paginator("list_functions").paginate():
            for function in page["Functions"]:
                if match := _FUNCTION.fullmatch(function["FunctionName"]):
                    by_cluster[match["cluster"]][match["name"]] = function
    return {
        cluster: _installation(account, cluster, functions)
        for cluster, functions in by_cluster.items()
        if functions.keys() & _TAKE_REQUESTS
    }


def _installation(account: Account, cluster: str, functions: Mapping[str, Any]) -> Installation:
    """Read an installation from Lambda's descriptions of its functions, by their short names."""
    variables = {
        name: function.get("Environment", {}).get("Variables", {})
        for name, function in functions.items()
    }
    names_found = [name for name in _TAKE_REQUESTS if name in functions]
    shown: Mapping[str, str] = next(filter(None, map(variables.get, names_found)), {})
    roles = [functions[name].get("Role", "") for name in names_found]
    role_of_chalice = f":role/{names.role_of_chalice(cluster)}"
    versions = {each[VERSION_VARIABLE] for each in variables.values() if VERSION_VARIABLE in each}
    return Installation(
        account,
        cluster,
        frozenset(names_found),
        version=printable(shown.get(VERSION_VARIABLE, "")) if shown else None,
        topic_arn=shown.get("REGROW_TOPIC_ARN"),
        variables=shown,
        is_wiped=not shown and any(role.endswith(role_of_chalice) for role in roles),
        has_mixed_versions=len(versions) > 1,
    )


def find_installation(account: Account, cluster: str | None) -> Installation | None:
    """Return the named cluster's functions, or those of the only cluster in the account.

    A named cluster must exist. Otherwise, a misspelt name would show another cluster.

    Without a name, the result is None if Regrow is not installed. Several installations then raise
    UsageError.
    """
    installations = installed_clusters(account)
    clusters = ", ".join(sorted(installations))
    if cluster and cluster not in installations:
        advice = f"It is installed for: {clusters}." if installations else _HOW_TO_READ
        raise UserMustActError(
            f"Regrow is not installed for a cluster {quoted(cluster)} in {account.region_name}. "
            f"{advice}"
        )
    if cluster is None and len(installations) > 1:
        raise click.UsageError(
            f"Regrow is installed for several clusters: {clusters}. Name one with --cluster."
        )
    if cluster:
        return installations[cluster]
    return next(iter(installations.values()), None)


def require_installation(account: Account, cluster: str | None) -> Installation:
    """Return the installation, or say that there is none."""
    if installation := find_installation(account, cluster):
        installation.refuse_wiped()
        return installation
    raise UserMustActError(
        f"Regrow is not installed in {account.region_name}. Name another --region, or first run "
        "`regrow install` with the same options."
    )


def refuse_unknown_machine(explained: ExplainedMachine) -> None:
    """Raise an error if the answer to `explain` is about an id that nothing knows.

    The function answers such a request, because programs rely on that.
    """
    if explained["verdict"] == "unmanaged" and explained["facts"]["instance"] == "absent":
        raise click.ClickException(
            f"Neither EC2 nor Regrow knows a machine {explained['machine']}. "
            "`regrow machines` lists them."
        )
