"""No call from `regrow local shell` leaves the light world, which has no network of its own."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest


@pytest.fixture
def typed(cluster):
    variables = cluster.world.shell_environment()
    variables["PATH"] += f":{Path(sys.executable).parent}"
    variables["AWS_MAX_ATTEMPTS"] = "1"
    return lambda *words: subprocess.run(words, env=variables, capture_output=True, text=True)


def test_services_for_which_the_cli_has_its_own_address_are_local_too(cluster, typed):
    url = cluster.client("sqs").create_queue(QueueName="only-here")["QueueUrl"]
    assert url in typed("aws", "sqs", "list-queues").stdout
    assert "DBInstances" in typed("aws", "rds", "describe-db-instances").stdout
    assert "Clusters" in typed("aws", "emr", "list-clusters").stdout
    assert typed("kubectl", "get", "--raw", "/readyz").stdout == "ok"


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has all of 127.0.0.0/8")
def test_no_program_reaches_another_host(typed):
    with socket.create_server(("127.0.0.2", 0)) as elsewhere:
        address = f"127.0.0.2:{elsewhere.getsockname()[1]}"
        fetch = "import sys, urllib.request; urllib.request.urlopen(sys.argv[1], timeout=5)"
        assert "No call leaves" in typed(sys.executable, "-c", fetch, f"https://{address}").stderr
        for scheme in ("http", "https"):
            endpoint = ("--endpoint-url", f"{scheme}://{address}", "--cli-read-timeout", "5")
            typed("aws", "sqs", "list-queues", *endpoint)
        elsewhere.setblocking(False)
        with pytest.raises(BlockingIOError):
            elsewhere.accept()
