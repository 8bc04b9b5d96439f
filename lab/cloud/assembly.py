"""Put the whole local AWS together, for real machines or for played ones."""

from __future__ import annotations

import gc
import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from ipaddress import IPv4Network
from pathlib import Path
from typing import Protocol

import boto3
from moto.ec2.models import ec2_backends

from lab.cloud.access import trail
from lab.cloud.account import make_image, make_network
from lab.cloud.balancing import balancer_api
from lab.cloud.balancing.balancer import Balancer
from lab.cloud.delays import Delays
from lab.cloud.events import rule_api, topic_api
from lab.cloud.events.bus import EventBus
from lab.cloud.events.payloads import Publish
from lab.cloud.events.schedules import Schedules
from lab.cloud.extension import ACCOUNT, REGION
from lab.cloud.functions import lambda_api
from lab.cloud.functions.environments import Functions
from lab.cloud.functions.pollers import Pollers
from lab.cloud.queues import fifo
from lab.cloud.server import Cloud
from lab.cloud.watching import alarm_api
from lab.cloud.watching.evaluator import Watch
from lab.paths import WorldPaths

log = logging.getLogger(__name__)


class Part(Protocol):
    """A part of AWS that runs in the background."""

    def start(self) -> None: ...

    def stop(self) -> None: ...


@contextmanager
def serving(
    paths: WorldPaths,
    delays: Delays,
    new_cloud: Callable[[Publish], Cloud],
    functions: Functions,
    *,
    vpc: IPv4Network,
    claim: Callable[[str], None],
    other_parts: Sequence[Part] = (),
) -> Iterator[None]:
    """Run AWS with all its extensions during the block.

    `claim` gives this host the address of a load balancer.
    """
    bus = EventBus(functions, delays, log=paths.log / "events.log")
    balancer = Balancer(
        claim=claim,
        registration_s=delays.registration_s,
        registers_at_once=paths.registers_at_once.exists,
    )
    cloud = new_cloud(bus.publish)
    cloud.install()
    fifo.install(delays=delays)
    lambda_api.install(functions, delays.mapping_settles_s, delays.mapping_deletes_s)
    topic_api.install(functions)
    rule_api.install(bus)
    balancer_api.install(
        balancer.health_of, balancer.second_s, delays.deregistration_s, delays.deregistration_lag_s
    )
    alarm_api.install()
    pollers = Pollers(functions, pickup_s=delays.poller_s)
    watch = Watch(bus.publish, delays.alarm_second_s)
    parts: list[Part] = [functions, bus, Schedules(bus), pollers, balancer, watch, *other_parts]
    started: list[Part] = []

    def prepare(endpoint: str) -> None:
        key = cloud.admin_key or "world"
        login = {"aws_access_key_id": key, "aws_secret_access_key": key}
        ec2 = boto3.client("ec2", region_name=REGION, endpoint_url=endpoint, **login)
        make_network(ec2, vpc)
        make_image(ec2)
        ec2_backends[ACCOUNT][REGION].images.publish_stock()
        for part in parts:
            part.start()
            started.append(part)

    try:
        cloud.start(prepare)
        # moto has loaded its catalogues. The garbage collector need not search them again.
        gc.freeze()
        log.info("AWS answers at %s", cloud.endpoint)
        yield
    finally:
        for part in reversed(started):
            part.stop()
        cloud.stop()


def log_to(file: Path) -> None:
    """Write this process's log to the file, and the trail of API calls to `trail.log` beside it."""
    file.parent.mkdir(parents=True, exist_ok=True)
    line_format = "%(asctime)s %(levelname)s %(name)s: %(message)s"
    logging.basicConfig(filename=file, level=logging.INFO, format=line_format)
    logging.getLogger("botocore").setLevel(logging.WARNING)
    trail.write_to(file.with_name("trail.log"))
