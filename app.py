"""The Chalice app. It connects each function to its events and to the clients that it needs.

It makes no decisions.
"""
# ruff: noqa: E402

from __future__ import annotations

import base64
import gc
import os
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from functools import cache
from typing import TYPE_CHECKING, Any

# An upgrade sends the code first, and then the runtime with the settings. Until then, this
# version's defaults would apply in place of what the user has chosen, such as `restore = "ask"`.
if sys.version_info < (3, 15):  # noqa: UP036
    raise RuntimeError(
        f"Regrow needs Python 3.15, not 3.{sys.version_info.minor}. In Lambda, this means that "
        "its upgrade is unfinished. If that command has ended, run it again."
    )

# A cold start makes objects that all stay, so searching them for garbage only costs time.
gc.set_threshold(100_000)

from chalice import Chalice, Rate
from chalice.app import CloudWatchEvent, SQSEvent

from functions.clients.autoscaling import AutoScalingClient, BatchAutoScalingClient
from functions.clients.aws import (
    CONFIG_OF_BUNDLES,
    CONFIG_OF_CALLS,
    CONFIG_OF_EARLY_CORDON,
    CONFIG_OF_PART_CHECKS,
    LazyClient,
)
from functions.clients.backups import BackupsClient
from functions.clients.ec2 import Ec2Client
from functions.clients.join_functions import JoinFunctionsClient
from functions.clients.kubernetes import KubernetesClient
from functions.clients.kubernetes_api import Credentials
from functions.clients.launch_templates import LaunchTemplatesClient
from functions.clients.load_balancing import LoadBalancingClient
from functions.clients.log import Log
from functions.clients.parameters import read_credentials
from functions.clients.queues import QueuesClient
from functions.clients.sns import AlertsClient
from functions.clients.ssm_commands import SsmCommandsClient
from functions.clients.table.state_store import StateStore
from functions.clients.zonal_shifts import ZonalShiftsClient
from functions.domain.alerts.urgency import MINIMAL_ALARMS
from functions.domain.objects.requests import (
    BATCH_SIZE,
    BATCHES_AT_ONCE,
    CORDON_FIELD,
    ReconcileRequest,
)
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.ports import Ports
from functions.settings import Settings

if TYPE_CHECKING:
    from functions.admin.ports import AdminPorts
    from functions.clients.dead_letters import DeadLettersClient
    from functions.join.approve_ports import ApprovePorts
    from functions.join.mint_ports import MintPorts

# One intake forwards ten messages in 0.1 s. Lambda accepts no maximum concurrency below 2.
INTAKES_AT_ONCE = 2
# The names of the queues contain the cluster's name, and Chalice needs them at deployment.
CLUSTER = os.environ.get("REGROW_CLUSTER", "")
if sys.argv[0].endswith("/chalice"):
    # Only a checkout has this package.
    from regrow.deploy.chalice_stage import check_chalice_command

    check_chalice_command(CLUSTER)

app = Chalice(app_name="regrow")


@app.on_sqs_message(
    queue=f"regrow-{CLUSTER}-inbox", batch_size=10, maximum_concurrency=INTAKES_AT_ONCE
)
def intake(event: SQSEvent) -> dict[str, object]:
    # Functions import what only they need, so that the cold starts of the others stay short.
    from functions.clients.remediate_function import RemediateFunctionClient
    from functions.events.cleared_alarms import split_cleared
    from functions.events.intake import bodies_of, enqueue_passes

    with _log("intake") as log:
        calls = _client("lambda", CONFIG_OF_EARLY_CORDON)
        remediator = RemediateFunctionClient(calls, function=f"regrow-{CLUSTER}-remediate")
        topic_arn = _settings().topic_arn
        cleared, bodies = split_cleared(bodies_of(event.to_dict()), topic_arn)
        taken = enqueue_passes(bodies, _queues(), log, remediator.cordon)
        alerts = AlertsClient(_client("sns"), topic_arn=topic_arn, cluster=CLUSTER)
        for subject, message in cleared:
            alerts.forward(subject, message)
        _create_ahead(calls)
        return taken.to_data() | {"cleared_alarms": [subject for subject, _ in cleared]}


@app.on_sqs_message(
    queue=f"regrow-{CLUSTER}-pass.fifo", batch_size=BATCH_SIZE, maximum_concurrency=BATCHES_AT_ONCE
)
def remediate(event: SQSEvent) -> None:
    from functions.batch import run_batch
    from functions.reconcile.early_cordon import cordon_early

    with _log("remediate") as log:
        if body := event.to_dict().get(CORDON_FIELD):
            cordon_early(ReconcileRequest.from_json(body), _ports(log), _settings(), _now)
            return
        messages = _queues().received((record.body, record.receipt_handle) for record in event)
        ports = replace(
            _ports(log),
            autoscaling=BatchAutoScalingClient(_client("autoscaling")),
            commands=_commands(delivers_programs=True),
        )
        failures = run_batch(messages.requests, messages, ports, _settings(), _now)
        _confirm_credentials(log)
        messages.raise_failures(failures)
        _create_ahead(_client("ec2"), _client("autoscaling"), _client("dynamodb"))


@app.schedule(Rate(1, unit=Rate.MINUTES))
def sweep(event: CloudWatchEvent) -> None:
    from functions.clients.parts import PartsClient
    from functions.reconcile.lease_check import request_lease_checks
    from functions.sweep.part_check import check_parts
    from functions.sweep.sweep import alert_if_slow, run_sweep

    with _log("sweep") as log:
        began = _now()
        try:
            _confirm_credentials(log)
            request_lease_checks(_ports(log), _settings(), _now)
            if not run_sweep(_ports(log), _settings(), now=_now()).stopped_reason:
                alert_if_slow(_ports(log), _settings(), began=began, now=_now())
            _renew_tokens(log, "remediate", ["remediate", "read"])
        finally:
            parts = PartsClient(lambda service: _client(service, CONFIG_OF_PART_CHECKS))
            check_parts(parts, _ports(log), _settings(), now=began)


@app.lambda_function()
def mint(event: Any, context: Any) -> dict[str, Any]:
    from functions.join.mint import handle

    with _log("mint") as log:
        answer = handle(event, _mint_ports(), _settings(), now=_now())
        log.info("minting", **answer)
        _renew_own_token(log, "mint")
        return answer


@app.lambda_function()
def approve(event: Any, context: Any) -> dict[str, Any]:
    from functions.join.approve import handle

    with _log("approve") as log:
        answer = handle(event, _approve_ports(log), cluster=_settings().cluster, now=_now())
        _renew_own_token(log, "approve")
        return answer


@app.lambda_function()
def drill(event: Any, context: Any) -> object:
    from functions.admin import commands

    with _log("drill") as log:
        _confirm_credentials(log)
        return commands.handle(event, _admin_ports(_ports(log)), _settings(), now=_now())


@app.lambda_function()
def read(event: Any, context: Any) -> object:
    from functions.admin import commands

    with _log("read") as log:
        # Without this identity, the answer would say that Kubernetes cannot be read. The command
        # `regrow` asks `drill` instead when it gets this error.
        _credentials("read")
        admin = _admin_ports(_ports(log, "read"))
        return commands.handle_reading(event, admin, _settings(), now=_now())


@app.lambda_function()
def webhook(event: Any, context: Any) -> None:
    from functions.clients.webhook import post, read_webhook_url
    from functions.events.slack import slack_messages

    with _log("webhook"):
        url = read_webhook_url(LazyClient("ssm"), CLUSTER)
        for message in slack_messages(event):
            post(url, message)


_WITH_INVALID_SETTINGS = ("drill", "read", "webhook")
"""The operator must still get alarms, see the cause, and be able to pause."""


def _now() -> datetime:
    return datetime.now(UTC)


_client = cache(LazyClient)


def _create_ahead(*clients: LazyClient) -> None:
    """Create the clients that a cordon needs now, so that its event does not wait for that."""
    for client in clients:
        _ = client.meta


@contextmanager
def _log(function: str) -> Iterator[Log]:
    if function not in _WITH_INVALID_SETTINGS:
        _require_valid_settings()
    log = _log_of(function)
    try:
        yield log
    finally:
        log.flush()


@cache
def _log_of(function: str) -> Log:
    only_metrics = MINIMAL_ALARMS if _settings().monitors_minimally else None
    return Log(cluster=_settings().cluster, function=function, only_metrics=only_metrics)


@cache
def _settings() -> Settings:
    return Settings.despite_errors(os.environ)


@cache
def _require_valid_settings() -> None:
    Settings.from_env(os.environ)


def _admin_ports(ports: Ports) -> AdminPorts:
    from functions.admin.ports import AdminPorts

    return AdminPorts(ports, _ec2(), _table(), _dead_letters())


@cache
def _mint_ports() -> MintPorts:
    from functions.clients.bootstrap_tokens import BootstrapTokensClient
    from functions.clients.join_bundles import JoinBundlesClient
    from functions.join.mint_ports import MintPorts

    settings = _settings()
    return MintPorts(
        ec2=_ec2(),
        autoscaling=_autoscaling(),
        kubernetes=BootstrapTokensClient(lambda: _credentials("mint")),
        bundles=JoinBundlesClient(
            LazyClient("ssm", CONFIG_OF_BUNDLES),
            cluster=settings.cluster,
            beside_arn=settings.topic_arn,
        ),
        table=_table(),
    )


@cache
def _approve_ports(log: Log) -> ApprovePorts:
    from functions.clients.certificate_requests import CertificateRequestsClient
    from functions.clients.certificates import key_problem, read_certificate
    from functions.clients.parameters import read_first_control_plane
    from functions.join.approve_ports import ApprovePorts

    return ApprovePorts(
        ec2=_ec2(),
        autoscaling=_autoscaling(),
        table=_table(),
        kubernetes=CertificateRequestsClient(lambda: _credentials("approve")),
        initialised_by=lambda: read_first_control_plane(LazyClient("ssm"), _settings().cluster),
        wrong_with_key=key_problem,
        read_certificate=read_certificate,
        journal=log,
    )


def _credentials(identity: str) -> Credentials:
    settings = _settings()
    if settings.eks_cluster:
        from functions.clients.eks_identity import identity_of_function

        authority = base64.b64decode(settings.api_ca)
        # A refused client asks again, and must then get a new token. The API server remembers
        # the groups of the old one for minutes.
        new_token = identity_of_function(settings.eks_cluster).token
        return Credentials(settings.api_server, authority, b"", b"", new_token=new_token)
    return read_credentials(
        LazyClient("ssm"),
        settings.kubeconfig_parameter(identity),
        server=settings.api_server,
        ca_data=settings.api_ca,
    )


def _confirm_credentials(log: Log) -> None:
    """Let a warm function notice that the KMS key of its credentials was disabled."""
    if not _settings().secrets_key:
        return
    try:
        _kubernetes("remediate").confirm_credentials()
    except (ConfigurationError, RetryableError) as error:
        log.info("credentials_unconfirmed", reason=str(error))


def _renew_tokens(log: Log, identity: str, accounts: Iterable[str]) -> None:
    """Renew the Kubernetes tokens of these service accounts, if it is time.

    Only clusters that Regrow did not create have such tokens. EKS needs none.
    """
    settings = _settings()
    if not settings.api_server or settings.eks_cluster:
        return
    from functions.clients.kubernetes_api import KubernetesApi
    from functions.clients.own_tokens import renew_tokens

    api = KubernetesApi(lambda: _credentials(identity))
    if renew_tokens(api, LazyClient("ssm"), settings, accounts, now=_now()):
        log.info("tokens_renewed")


def _renew_own_token(log: Log, account: str) -> None:
    """Renew this function's own token. Log the reason if that fails.

    The token does not exist before the operator runs `regrow secure-joins`.
    """
    try:
        _renew_tokens(log, account, [account])
    except (ConfigurationError, RetryableError) as error:
        log.info("token_not_renewed", reason=str(error))


@cache
def _queues() -> QueuesClient:
    settings = _settings()
    return QueuesClient(
        LazyClient("sqs"),
        pass_queue_url=settings.pass_queue_url,
        inbox_queue_url=settings.inbox_queue_url,
    )


@cache
def _dead_letters() -> DeadLettersClient:
    from functions.clients.dead_letters import DeadLettersClient

    settings = _settings()
    return DeadLettersClient(
        LazyClient("sqs"),
        pass_dead_url=settings.pass_dead_queue_url,
        inbox_dead_url=settings.inbox_dead_queue_url,
        inbox_url=settings.inbox_queue_url,
    )


@cache
def _ec2() -> Ec2Client:
    return Ec2Client(_client("ec2"))


@cache
def _autoscaling() -> AutoScalingClient:
    return AutoScalingClient(_client("autoscaling"))


@cache
def _table() -> StateStore:
    return StateStore(_client("dynamodb"), table=_settings().table)


@cache
def _commands(*, delivers_programs: bool) -> SsmCommandsClient:
    return SsmCommandsClient(
        LazyClient("ssm"),
        cluster=_settings().cluster,
        beside_arn=_settings().topic_arn,
        delivers_programs=delivers_programs,
    )


@cache
def _kubernetes(identity: str) -> KubernetesClient:
    return KubernetesClient(lambda: _credentials(identity))


@cache
def _ports(log: Log, identity: str = "remediate") -> Ports:
    settings = _settings()
    return Ports(
        ec2=_ec2(),
        autoscaling=_autoscaling(),
        load_balancing=LoadBalancingClient(LazyClient("elbv2"), LazyClient("elb")),
        kubernetes=_kubernetes(identity),
        joining=JoinFunctionsClient(
            LazyClient("lambda", CONFIG_OF_CALLS),
            mint=settings.mint_function,
            approve=settings.approve_function,
        ),
        store=_table(),
        commands=_commands(delivers_programs=False),
        queues=_queues(),
        alerts=AlertsClient(
            LazyClient("sns"), topic_arn=settings.topic_arn, cluster=settings.cluster
        ),
        log=log,
        launch_templates=LaunchTemplatesClient(_client("ec2")),
        zonal_shifts=ZonalShiftsClient(LazyClient("arc-zonal-shift"), _client("ec2")),
        backups=BackupsClient(
            LazyClient("ssm"),
            LazyClient("s3"),
            LazyClient("kms", CONFIG_OF_PART_CHECKS),
            cluster=settings.cluster,
            bucket=settings.snapshot_bucket,
            beside_arn=settings.topic_arn,
        ),
    )
