"""A large listing asks for smaller pages after a timeout."""

from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Event, Thread
from urllib.parse import parse_qsl

import botocore.session
import pytest
from botocore.config import Config

from functions.clients.autoscaling import AutoScalingClient
from functions.clients.aws import CONFIG
from functions.clients.ec2 import Ec2Client
from functions.clients.page_sizes import SMALLER_FOR_S, shrink_pages_after_timeouts
from functions.errors import RetryableError
from tests.model.builders import NOW
from tools.bench.scale.aws import query_answer

pytestmark = pytest.mark.slow


@dataclass
class Service:
    """It never answers a request for a page of more than `most` items."""

    url: str = ""
    most: int = 1000
    now_s: float = 0
    sizes: list[int] = field(default_factory=list)

    def client(self, name):
        client = botocore.session.get_session().create_client(
            name,
            "us-east-1",
            endpoint_url=self.url,
            aws_access_key_id="none",
            aws_secret_access_key="none",
            config=CONFIG.merge(Config(read_timeout=2)),
        )
        shrink_pages_after_timeouts(client, lambda: self.now_s)
        return client


@pytest.fixture
def service():
    service, ended = Service(), Event()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
            service.sizes.append(size := int(form.get("MaxResults") or form["MaxRecords"]))
            if size > service.most:
                ended.wait()
                return
            body = query_answer("sweep", 300, form).encode()
            self.send_response(200)
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        service.url = f"http://127.0.0.1:{server.server_port}"
        Thread(target=server.serve_forever, daemon=True).start()
        yield service
        ended.set()
        server.shutdown()


def test_the_retry_asks_for_less_and_full_pages_return_later(service):
    ec2, service.most = Ec2Client(service.client("ec2")), 250
    assert len({one.id for one in ec2.instances("big")}) == 300
    assert service.sizes == [1000, 250, 250]
    ec2.instances("big")
    service.now_s, service.most = SMALLER_FOR_S, 1000
    ec2.instances("big")
    assert service.sizes[3:] == [250, 250, 1000]


def test_an_outage_does_not_leave_tiny_pages_behind(service):
    ec2, service.most = Ec2Client(service.client("ec2")), 0
    with pytest.raises(RetryableError, match="timeout"):
        ec2.instances("big")
    service.most = 1000
    assert len(ec2.instances("big")) == 300
    assert service.sizes == [1000, 250, 250, 250]


@pytest.mark.parametrize(
    ("name", "read", "sizes"),
    [
        ("ec2", lambda client: Ec2Client(client).all_scheduled_events(), [1000, 250]),
        ("ec2", lambda client: Ec2Client(client).spot_interruptions(now=NOW), [1000, 250]),
        ("autoscaling", lambda client: AutoScalingClient(client).groups("big"), [100, 25]),
    ],
)
def test_the_other_large_listings_do_the_same(service, name, read, sizes):
    service.most = sizes[-1]
    read(service.client(name))
    assert service.sizes == sizes
