"""Pretend that a cluster has thousands of machines, which are more than moto can simulate.

This server copies the answers of EC2 and Auto Scaling about one machine. It answers only Describe
calls. Functions that change something need the simulated AWS of the world.
"""

from __future__ import annotations

import re
import threading
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import IPv4Address
from typing import Any
from urllib.parse import parse_qs

from lab.cluster import Cluster

GROUP_SIZE = 500
_FIRST_ADDRESS = IPv4Address("10.78.0.1")


@dataclass(frozen=True)
class Sample:
    """The answers of EC2 and Auto Scaling about one machine and its group, as XML.

    `machine`, `address` and `group` are the texts that a copy replaces. `reservation` is the XML of
    the instance, and `group_text` is the XML of its group.
    """

    machine: str
    address: str
    group: str
    reservation: str
    group_text: str

    @classmethod
    def of(cls, cluster: Cluster, machine: str, address: str, group: str) -> Sample:
        """Ask the world's AWS about the machine and its group, and keep the raw answers.

        boto3 returns only parsed answers, so a handler takes the XML before it is parsed.
        """
        bodies: list[str] = []
        ec2 = cluster.client("ec2")
        autoscaling = cluster.client("autoscaling")
        for client in (ec2, autoscaling):
            client.meta.events.register(
                "before-parse", lambda response_dict, **_: bodies.append(_text(response_dict))
            )
        ec2.describe_instances(InstanceIds=[machine])
        autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[group])
        latest_bodies = bodies[-2:]
        # The white space between the tags is removed, so that plain texts can be replaced.
        instances, groups = (re.sub(r">\s+<", "><", body) for body in latest_bodies)
        return cls(
            machine,
            address,
            group,
            reservation=_inside(instances, "reservationSet"),
            group_text=_inside(groups, "AutoScalingGroups"),
        )


class ReplayedMachines:
    """`count` machines like the sample, in groups of at most 500. They include the sample.

    - `machines` maps the id of each machine to its address.
    - `ended` has the machines that EC2 reports as terminated. The caller adds them.
    - `calls` counts the requests to the server, by action.
    - `unanswered` has the actions that the server was asked for, and does not know.
    """

    def __init__(self, sample: Sample, count: int) -> None:
        self._sample = sample
        self.machines: dict[str, str] = {sample.machine: sample.address}
        for number in range(count - 1):
            machine = f"i-{number:017x}"
            self.machines[machine] = str(_FIRST_ADDRESS + number)
        self.ended: set[str] = set()
        self.calls: Counter[str] = Counter()
        self.unanswered: set[str] = set()

    def instances(self, wanted: Collection[str], page_size: int, token: str) -> str:
        """Return one page of the answer to DescribeInstances, as XML.

        `wanted` has ids or addresses. Without any, all machines are listed. `token` is the
        position of the page's first machine, or empty for the first page.
        """
        names = list(self.machines)
        if wanted:
            names = [name for name in names if name in wanted or self.machines[name] in wanted]
        first = int(token or 0)
        end = first + page_size
        has_next_page = end < len(names)
        next_token = f"<nextToken>{end}</nextToken>" if has_next_page else ""
        page = names[first:end]
        reservations = "".join(map(self._reservation, page))
        return (
            "<DescribeInstancesResponse "
            'xmlns="http://ec2.amazonaws.com/doc/2016-11-15/"><requestId>bench</requestId>'
            f"<reservationSet>{reservations}</reservationSet>{next_token}"
            "</DescribeInstancesResponse>"
        )

    def groups(self) -> str:
        """Return the answer to DescribeAutoScalingGroups, as XML. All groups are on one page."""
        names = list(self.machines)
        starts = range(0, len(names), GROUP_SIZE)
        groups = ""
        for number, start in enumerate(starts):
            members = names[start : start + GROUP_SIZE]
            groups += self._group(number, members)
        return (
            "<DescribeAutoScalingGroupsResponse "
            'xmlns="http://autoscaling.amazonaws.com/doc/2011-01-01/">'
            f"<DescribeAutoScalingGroupsResult><AutoScalingGroups>{groups}</AutoScalingGroups>"
            "</DescribeAutoScalingGroupsResult></DescribeAutoScalingGroupsResponse>"
        )

    def _reservation(self, machine: str) -> str:
        """Return the sample's reservation with this machine's id, address and state."""
        sample = self._sample
        text = sample.reservation.replace(sample.machine, machine)
        text = text.replace(sample.address, self.machines[machine])
        if machine in self.ended:
            text = text.replace(
                "<code>16</code><name>running</name>", "<code>48</code><name>terminated</name>"
            )
        return text

    def _group(self, number: int, members: Sequence[str]) -> str:
        """Return the sample's group with these members, and a desired capacity that fits them.

        Group 0 keeps the sample's name. The other groups have their number added to it.
        """
        sample = self._sample
        member = _inside(sample.group_text, "Instances")
        instances = "".join(member.replace(sample.machine, machine) for machine in members)
        text = sample.group_text.replace(member, instances)
        size = f"<DesiredCapacity>{len(members)}</DesiredCapacity>"
        text = re.sub(r"<DesiredCapacity>\d+</DesiredCapacity>", size, text)
        if number == 0:
            return text
        name = f"{sample.group}-{number}"
        return text.replace(sample.group, name)


def serve(machines: ReplayedMachines) -> ThreadingHTTPServer:
    """Start the server on a free port of 127.0.0.1. The caller must shut it down."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            """Answer one call of the AWS API, with status 501 if its action is not replayed."""
            length = int(self.headers["Content-Length"])
            content = self.rfile.read(length).decode()
            fields = parse_qs(content)
            request = {name: values[0] for name, values in fields.items()}
            action = request["Action"]
            machines.calls[action] += 1
            answer = _answer(machines, request)
            if not answer:
                machines.unanswered.add(action)
            self.send_response(200 if answer else 501)
            body = (answer or f"{action} is not answered here").encode()
            self.send_header("Content-Type", "text/xml")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        # The library has chosen the name `format`.
        def log_message(self, format: str, *arguments: Any) -> None:  # noqa: A002
            """Write nothing."""

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    thread = threading.Thread(target=server.serve_forever, daemon=True)
    thread.start()
    return server


def _answer(machines: ReplayedMachines, request: Mapping[str, str]) -> str | None:
    """Return the XML for a request's action, or None if the action is not replayed.

    Only instances and groups have content. The other Describe calls get empty lists.
    """
    action = request["Action"]
    match action:
        case "DescribeInstances":
            # All machines have the cluster's tag. The other filters have ids or addresses.
            by_tag = request.get("Filter.1.Name", "").startswith("tag:")
            fields = ("InstanceId.",) if by_tag else ("InstanceId.", "Filter.1.Value.")
            wanted = {value for name, value in request.items() if name.startswith(fields)}
            page_size = int(request.get("MaxResults", "1000"))
            token = request.get("NextToken", "")
            return machines.instances(wanted, page_size, token)
        case "DescribeAutoScalingGroups":
            return machines.groups()
        case "DescribeInstanceStatus":
            return (
                '<DescribeInstanceStatusResponse xmlns="http://ec2.amazonaws.com/doc/2016-11-15/">'
                "<requestId>bench</requestId><instanceStatusSet/></DescribeInstanceStatusResponse>"
            )
        case "DescribeSpotInstanceRequests":
            return (
                "<DescribeSpotInstanceRequestsResponse "
                'xmlns="http://ec2.amazonaws.com/doc/2016-11-15/">'
                "<requestId>bench</requestId><spotInstanceRequestSet/>"
                "</DescribeSpotInstanceRequestsResponse>"
            )
        case (
            "DescribeAutoScalingInstances" | "DescribeInstanceRefreshes" | "DescribeLifecycleHooks"
        ):
            return (
                f'<{action}Response xmlns="http://autoscaling.amazonaws.com/doc/2011-01-01/">'
                f"<{action}Result><{action.removeprefix('Describe')}/></{action}Result>"
                f"</{action}Response>"
            )
    return None


def _text(response: Mapping[str, Any]) -> str:
    """Return the body of a raw answer of botocore."""
    body: bytes = response["body"]
    return body.decode()


def _inside(text: str, element: str) -> str:
    """Return the text between the first opening and the last closing tag of an element."""
    opening = f"<{element}>"
    start = text.index(opening) + len(opening)
    end = text.rindex(f"</{element}>")
    return text[start:end]
