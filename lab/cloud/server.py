"""Run moto's server with all extensions: the AWS endpoint of one local cluster or of one test."""

from __future__ import annotations

import json
import logging
import threading
from collections.abc import Callable
from typing import Any
from urllib.parse import parse_qsl

from moto.core.base_backend import BackendDict
from moto.moto_server.werkzeug_app import (
    DomainDispatcherApplication,
    MotoRequestHandler,
    create_backend_app,
)
from moto.sqs.models import sqs_backends
from werkzeug.serving import BaseWSGIServer, make_server

from lab.cloud import lag, lookups, loop_detection, quotas, secure_strings, tables, zonal_shifts
from lab.cloud.access import simulator
from lab.cloud.access.gate import Application, Gate
from lab.cloud.balancing import classic
from lab.cloud.commands import ssm_api
from lab.cloud.commands.agent_api import AgentApi
from lab.cloud.compute import ec2_api, experiments
from lab.cloud.compute.metadata import MetadataServer
from lab.cloud.delays import Delays
from lab.cloud.events.payloads import Publish
from lab.cloud.extension import ACCOUNT, REGION
from lab.cloud.formation import resources
from lab.cloud.groups import autoscaling_api
from lab.cloud.registry import Registry
from lab.cloud.services import Services
from lab.machines.hardware import Hardware
from lab.paths import WorldPaths

log = logging.getLogger(__name__)

POLL_S = 0.05
"""How often the listening thread checks whether it should stop."""

LAST_STEPS_S = 2.0
"""How long `stop` waits for steps that have already begun. Most of them take milliseconds, but the
boot of a machine takes longer.
"""


class QuietHandler(MotoRequestHandler):
    """Send small answers without delay, and write the log through `logging`."""

    disable_nagle_algorithm = True

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:  # noqa: ARG002
        log.debug("%s %s %s", self.address_string(), self.requestline, code)

    def log(self, type: str, message: str, *args: Any) -> None:  # noqa: A002 - werkzeug's name
        level = logging.ERROR if type == "error" else logging.INFO
        log.log(level, message, *args)


class Readiness:
    """Answer an unsigned GET / once the server is ready, and pass on every other request.

    The answer to GET / waits until then.
    """

    def __init__(self, inner: Application) -> None:
        self._inner = inner
        self.ready = threading.Event()

    def __call__(self, environ: dict[str, Any], start_response: Any) -> Any:
        unsigned = not environ.get("HTTP_AUTHORIZATION") and not environ.get("QUERY_STRING")
        is_read = environ["REQUEST_METHOD"] in ("GET", "HEAD")
        if unsigned and is_read and environ.get("PATH_INFO") == "/":
            self.ready.wait()
            start_response("200 OK", [("Content-Type", "text/plain"), ("Content-Length", "3")])
            return [b"ok\n"]
        return self._inner(environ, start_response)


def without_tunnels(inner: Application) -> Application:
    """Refuse to be an HTTPS proxy, with a reason that clients show."""

    def application(environ: dict[str, Any], start_response: Any) -> Any:
        if environ["REQUEST_METHOD"] != "CONNECT":
            return inner(environ, start_response)
        start_response("403 No call leaves Regrow's local world", [("Content-Length", "0")])
        return []

    return application


def without_prices_and_shield(inner: Application) -> Application:
    """Answer two kinds of call for which moto has only a 500."""

    def application(environ: dict[str, Any], start_response: Any) -> Any:
        target = environ.get("HTTP_X_AMZ_TARGET", "")
        headers = [("Content-Type", "application/x-amz-json-1.1")]
        if target == "AWSShield_20160616.GetSubscriptionState":
            start_response("200 OK", headers)
            return [b'{"SubscriptionState": "INACTIVE"}']
        if not target.startswith("AWSPriceListService."):
            return inner(environ, start_response)
        start_response("400 Bad Request", headers)
        return [b'{"__type": "NotFoundException", "message": "The local AWS has no prices."}']

    return application


def with_queue_counts(inner: Application) -> Application:
    """Count some messages of each queue, because SQS never shows a delayed message."""

    def application(environ: dict[str, Any], start_response: Any) -> Any:
        if environ.get("PATH_INFO") != "/_local/queued":
            return inner(environ, start_response)
        query = dict(parse_qsl(environ.get("QUERY_STRING", "")))
        text, most_s = query.get("without"), float(query.get("most_delay_s", "inf"))

        def counts_for(message: Any) -> bool:
            delay_s = (message.delayed_until - message.sent_timestamp) / 1000
            return delay_s <= most_s and not (text and text in message.body)

        counts = {
            name: sum(map(counts_for, list(queue._messages)))
            for name, queue in list(sqs_backends[ACCOUNT][REGION].queues.items())
        }
        start_response("200 OK", [("Content-Type", "application/json")])
        return [json.dumps(counts).encode()]

    return application


class Cloud:
    """One AWS: its API, its timers and the metadata service of its instances.

    moto keeps its state in module globals, so a process can have only one AWS at a time. `install`
    starts with an empty state. Install other extensions of moto between `install` and `start`.
    """

    def __init__(
        self,
        hardware: Hardware,
        delays: Delays,
        publish: Publish,
        *,
        host: str = "127.0.0.1",
        port: int = 0,
        metadata_host: str = "127.0.0.1",
        metadata_port: int = 0,
        world: WorldPaths | None = None,
        admin_key: str = "",
    ) -> None:
        self.admin_key = admin_key
        self.services = Services(hardware, delays, publish, world)
        self._address = (host, port)
        self._metadata_address = (metadata_host, metadata_port)
        self._server: BaseWSGIServer | None = None
        self._metadata: MetadataServer | None = None

    @property
    def endpoint(self) -> str:
        """Return the value for AWS_ENDPOINT_URL."""
        if self._server is None:
            raise RuntimeError("The cloud has no endpoint before start().")
        host, _ = self._address
        return f"http://{host}:{self._server.port}"

    @property
    def metadata_endpoint(self) -> str:
        """Return the URL where instances find their metadata."""
        if self._metadata is None:
            raise RuntimeError("The cloud has no metadata service before start().")
        return self._metadata.endpoint

    def install(self) -> None:
        """Delete the whole state of moto, and install the extensions."""
        # Do not use BackendDict.reset() here, because some backends create others during their
        # reset.
        used: list[BackendDict[Any]] = BackendDict._instances
        for backends in used:
            backends.clear()
        used.clear()
        ec2_api.install(self.services)
        experiments.install()
        classic.install()
        autoscaling_api.install(self.services)
        ssm_api.install(self.services)
        resources.install()
        tables.install()
        lookups.install()
        loop_detection.install()
        quotas.install()
        secure_strings.install()
        simulator.install()
        zonal_shifts.install()

    def start(self, prepare: Callable[[str], None] = lambda _: None) -> None:
        """Start to serve requests.

        `prepare` receives the endpoint and may use it. GET / is answered only after `prepare`
        returns.
        """
        delays = self.services.delays
        moto_app = lag.with_lag(DomainDispatcherApplication(create_backend_app), delays)
        served = AgentApi(zonal_shifts.with_zonal_shifts(without_prices_and_shield(moto_app)))
        registry = Registry(self.services.world.storage if self.services.world else None)
        gate = Gate(registry.with_logins(served), delays.refill_second_s, self.admin_key)
        app = Readiness(registry.with_pulls(with_queue_counts(gate)))
        self._server = make_server(
            *self._address, without_tunnels(app), threaded=True, request_handler=QuietHandler
        )
        serve = self._server.serve_forever
        threading.Thread(target=serve, args=(POLL_S,), name="aws", daemon=True).start()
        self._metadata = MetadataServer(*self._metadata_address)
        self._metadata.start()
        prepare(self.endpoint)
        app.ready.set()

    def stop(self) -> None:
        """Stop all timers and free the ports. Machines stay as they are."""
        # moto's state belongs to the process. A step that continued would change the next AWS in
        # this process.
        self.services.timers.stop(LAST_STEPS_S)
        if self._server is not None:
            self._server.shutdown()
            self._server.server_close()
            self._server = None
        if self._metadata is not None:
            self._metadata.stop()
            self._metadata = None
