"""Tests on a cluster wait until its queues are calm, and must not wait for what never ends."""

import json
from urllib.request import urlopen

import boto3

from lab.cloud.extension import REGION, restore
from lab.cloud.server import Cloud
from tests.lab.cloud.machines.rig import QUICK, ListedMachines


def test_a_count_leaves_out_messages_with_a_text_or_a_long_delay():
    cloud = Cloud(ListedMachines(), QUICK, lambda _: None)
    cloud.install()
    cloud.start()

    def count(query):
        with urlopen(f"{cloud.endpoint}/_local/queued?{query}") as answer:  # noqa: S310
            return json.load(answer)["inbox"]

    try:
        sqs = boto3.Session("test", "test").client("sqs", REGION, endpoint_url=cloud.endpoint)
        url = sqs.create_queue(QueueName="inbox")["QueueUrl"]
        for body, delay_s in (("leases", 10), ("machine", 0), ("machine", 60), ("snapshot", 180)):
            sqs.send_message(QueueUrl=url, MessageBody=body, DelaySeconds=delay_s)
        sqs.receive_message(QueueUrl=url)
        assert [count(one) for one in ("", "without=leases", "most_delay_s=90")] == [4, 3, 3]
        assert count("without=leases&most_delay_s=90") == 2
    finally:
        cloud.stop()
        restore()
