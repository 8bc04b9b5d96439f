"""A Node gets a serving certificate only for the names and addresses of its EC2 instance."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from functions.domain.machine.facts import InstanceRecord
from functions.domain.objects.resources import JOINS_TAG, InstanceId, InstanceState, Node, Role
from functions.errors import ConfigurationError, RetryableError
from lab.drills.helpers.csrs import (
    a_key,
    dns,
    ip,
    serving_csr,
)
from tests.model.builders import NOW, ONE, TWO, WORKERS, group, member, node
from tests.unit.functions.join.approve.cluster import (
    ADDRESS,
    LAUNCHED_AT,
    Call,
    Cluster,
    a_machine,
    an_approval,
    client_request,
    cluster,
    lists,
    serving_request,
)
from tests.unit.functions.join.approve.serving_requests import (
    CLAIMS,
    EVIL,
    GOOD,
    MACHINES,
    OF_IPV6,
    SIX,
    STRANGE_FORMS,
    STRANGE_NAMES,
    asks_for,
    let_in,
)

LARGE = a_machine(
    private_addresses=(ADDRESS, "10.77.1.50", "10.77.2.9"),
    ipv6_addresses=("2600:1f18::7",),
    public_address="198.51.100.7",
    public_dns_name="ec2-198-51-100-7.compute-1.amazonaws.com",
)

APPROVED = {
    "s00 names and address": GOOD,
    "s13 the primary address": (ip(ADDRESS),),
    "the node's name": (dns(ONE),),
    "s14 secondary addresses": (ip(ADDRESS), ip("10.77.1.50"), ip("10.77.2.9")),
    "what is public": (
        dns(ONE),
        dns("ec2-198-51-100-7.compute-1.amazonaws.com"),
        ip("198.51.100.7"),
    ),
    "an IPv6 address": (dns(ONE), ip("2600:1f18::7")),
}


@pytest.mark.parametrize("names", APPROVED.values(), ids=APPROVED)
def test_s00_s13_s14_names_and_addresses_that_ec2_confirms_are_approved(
    names: tuple[bytes, ...],
) -> None:
    request = asks_for(*names)
    world = let_in(request, instances={ONE: LARGE})
    answer = world.approve(ONE)
    assert world.decided == {
        request.name: (
            "Approved",
            f"{ONE} in group drill-worker, launched at {LAUNCHED_AT:%F %T} UTC",
        )
    }
    assert answer["did"] == "approved"
    (approval,) = world.approvals.values()
    assert (approval.serving_uid, approval.serving_approved_at) == (request.uid, NOW)
    assert (approval.client_uid, approval.client_approved_at) == (
        an_approval().client_uid,
        an_approval().client_approved_at,
    )


def test_requests_of_machines_that_join_without_regrow_are_ignored():
    own = group(member(ONE), tags={JOINS_TAG: "by-itself"})
    strange = asks_for(EVIL)
    world = let_in(asks_for(*GOOD), strange, groups=(own,))
    assert world.approve()["did"] == "nothing"
    assert world.decided == {}


@pytest.mark.parametrize("name", STRANGE_NAMES.values(), ids=STRANGE_NAMES)
@pytest.mark.parametrize("first", [True, False])
def test_s01_to_s15_one_name_of_another_machine_is_enough_to_deny(name: bytes, first: bool) -> None:
    request = asks_for(*((name, *GOOD) if first else (*GOOD, name)))
    world = let_in(request)
    world.approve()
    assert world.word_on(request) == "Denied"
    assert world.convicted == set()


@pytest.mark.parametrize("csr", STRANGE_FORMS.values(), ids=STRANGE_FORMS)
def test_s11_to_s17_a_request_in_any_other_form_is_denied(csr: str) -> None:
    request = serving_request(csr)
    world = let_in(request)
    world.approve()
    assert world.word_on(request) == "Denied"
    assert world.convicted == set()


@pytest.mark.parametrize(
    ("changes", "word"),
    CLAIMS,
    ids=str,
)
def test_only_the_node_itself_may_ask_and_only_for_a_serving_certificate(
    changes: dict[str, Any], word: str
) -> None:
    request = serving_request(**changes)
    world = let_in(request)
    world.approve()
    assert world.word_on(request) == word


def test_s22_a_token_cannot_ask_for_a_serving_certificate() -> None:
    csr = serving_csr(ONE, *GOOD)
    request = client_request(
        csr, signer=serving_request().signer, usages=("digital signature", "server auth")
    )
    world = let_in(request)
    world.approve()
    assert world.word_on(request) == "Denied"


@pytest.mark.parametrize(
    "username",
    [
        "system:serviceaccount:kube-system:evil",
        "system:node:ip-10-77-1-1",
        "admin",
        f"system:node:{ONE}x",
        "system:node:",
    ],
)
def test_s22_requests_of_users_that_are_not_machines_of_the_cluster_are_ignored(
    username: str,
) -> None:
    world = let_in(serving_request(username=username))
    assert (world.approve()["did"], world.decided) == ("nothing", {})


@pytest.mark.parametrize(
    "name",
    ["ip-10-77-1-1.ec2.internal", f"{ONE}.ec2.internal", "ip-10-77-1-1.us-east-1.compute.internal"],
)
def test_s19_a_request_waits_for_a_private_name_that_ec2_has_not_assigned_yet(name: str) -> None:
    request = asks_for(dns(ONE), dns(name), ip(ADDRESS))
    world = let_in(request, instances={ONE: a_machine(private_dns_name=None)})
    assert world.approve()["did"] == "held"
    assert world.word_on(request) == "Pending"
    world.instances[ONE] = a_machine(private_dns_name=name)
    world.approve()
    assert world.word_on(request) == "Approved"


def test_s19_a_request_waits_for_a_private_name_in_a_local_zone():
    request = asks_for(dns(ONE), dns("ip-10-77-1-1.us-west-2.compute.internal"), ip(ADDRESS))
    world = let_in(
        request, instances={ONE: a_machine(private_dns_name=None, zone="us-west-2-lax-1a")}
    )
    assert world.approve()["did"] == "held"


@pytest.mark.parametrize(
    "name", ["ip-10-77-1-2.ec2.internal", "ip-10-77-1-1.evil.internal", "kubernetes"]
)
def test_s19_a_request_with_names_that_can_never_be_the_machines_does_not_wait(name: str) -> None:
    request = asks_for(dns(ONE), dns(name))
    world = let_in(request, instances={ONE: a_machine(private_dns_name=None)})
    world.approve()
    assert world.word_on(request) == "Denied"


@pytest.mark.parametrize("case", OF_IPV6)
def test_addresses_of_both_families_are_compared_byte_by_byte(case: str) -> None:
    machine, names, word = OF_IPV6[case]
    request = asks_for(*names)
    world = let_in(request, instances={ONE: machine})
    world.approve()
    assert world.word_on(request) == word


def test_an_ipv6_address_matches_however_ec2_writes_it() -> None:
    request = asks_for(dns(ONE), ip(SIX))
    world = let_in(
        request, instances={ONE: a_machine(ipv6_addresses=("2600:1F18:024D:EA00:0:0:0:7",))}
    )
    world.approve()
    assert world.word_on(request) == "Approved"


# --- Machines that joined before Regrow was installed

BEFORE = "ip-10-77-1-1.ec2.internal"


def written_down(node_name: str = ONE, of: InstanceId = ONE, **changes: Any) -> InstanceRecord:
    whole = InstanceRecord(of, WORKERS, Role.WORKER, node_name, "uid", NOW - timedelta(days=30))
    return replace(whole, **changes)


def a_node(name: str = ONE, **changes: Any) -> Node:
    return node(**({"name": name, "addresses": (ADDRESS, name)} | changes))


def there_before(*requests: Any, name: str = BEFORE, **changes: Any) -> Cluster:
    """Return a cluster whose machine has a Node and a record from the sweep, but no join record."""
    whole: dict[str, Any] = {
        "joins": (),
        "groups": lists(member(ONE)),
        "records": (written_down(name),),
        "nodes": {name: a_node(name)},
    }
    return cluster(*requests, **(whole | changes))


def asks_as(name: str, *names: bytes, **changes: Any) -> Any:
    csr = serving_csr(name, *(names or (dns(name), ip(ADDRESS))))
    return serving_request(csr, **({"username": f"system:node:{name}"} | changes))


@pytest.mark.parametrize("name", [ONE, BEFORE, "ip-10-77-1-1", "worker-1.example.com"])
def test_a_machine_that_joined_before_regrow_gets_a_serving_certificate_for_its_name(
    name: str,
) -> None:
    request = asks_as(name)
    world = there_before(request, name=name)
    assert world.approve()["did"] == "approved"
    assert world.word_on(request) == "Approved"
    assert [approval.instance for approval in world.approvals.values()] == [ONE]


def test_a_pass_decides_the_requests_of_a_machine_that_joined_before_regrow() -> None:
    request = asks_as(BEFORE)
    world = there_before(request)
    assert world.approve(TWO)["did"] == "nothing"
    assert world.approve(ONE)["did"] == "approved"


OTHERWISE: dict[str, tuple[dict[str, Any], str]] = {
    "has no record that it was there": ({"records": ()}, "Pending"),
    "written down under another name": ({"records": (written_down("ip-10-77-1-9"),)}, "Pending"),
    "no Node of its name": ({"nodes": {}}, "Pending"),
    "its Node says that it is another machine": (
        {"nodes": {BEFORE: a_node(BEFORE, provider_id=f"aws:///us-east-1a/{TWO}")}},
        "Pending",
    ),
    "its Node says nothing of its machine": (
        {"nodes": {BEFORE: a_node(BEFORE, provider_id="")}},
        "Pending",
    ),
    "its Node names an address that EC2 does not": (
        {"nodes": {BEFORE: a_node(BEFORE, addresses=(ADDRESS, "10.77.1.2"))}},
        "Pending",
    ),
    "its Node names no address": (
        {"nodes": {BEFORE: a_node(BEFORE, addresses=(BEFORE,))}},
        "Pending",
    ),
    "in no group of the cluster": ({"groups": lists(member(TWO))}, "Pending"),
    "terminated": (
        {"instances": {ONE: a_machine(state=InstanceState.TERMINATED, address=None)}},
        "Pending",
    ),
    "unknown to ec2": ({"instances": {}}, "Pending"),
    "convicted": (
        {"approvals": {an_approval().launch: an_approval(denial_reason="it asked for another's")}},
        "Denied",
    ),
}


@pytest.mark.parametrize("case", OTHERWISE)
def test_for_a_machine_that_joined_before_regrow_all_known_facts_must_agree(case: str) -> None:
    changes, word = OTHERWISE[case]
    request = asks_as(BEFORE)
    world = there_before(request, **changes)
    world.approve()
    assert world.word_on(request) == word


STRANGE_OF_BEFORE = {
    "another machine's address": (dns(BEFORE), ip("10.77.1.2")),
    "another node": (dns(BEFORE), dns("ip-10-77-1-2.ec2.internal")),
    "the api server": (dns(BEFORE), dns("kubernetes")),
    "no main name": (dns("ec2-198-51-100-7.compute-1.amazonaws.com"),),
}


@pytest.mark.parametrize("names", STRANGE_OF_BEFORE.values(), ids=STRANGE_OF_BEFORE)
def test_a_machine_that_joined_before_regrow_gets_no_name_of_others(
    names: tuple[bytes, ...],
) -> None:
    request = asks_as(BEFORE, *names)
    world = there_before(request, instances={ONE: LARGE})
    world.approve()
    assert world.word_on(request) == "Denied"


@pytest.mark.parametrize(
    "name",
    [
        "kubernetes",
        "kubernetes.default",
        "localhost",
        "web.default.svc",
        "web.default.svc.cluster.local",
    ],
)
def test_a_node_with_the_name_of_a_service_gets_no_certificate(name: str) -> None:
    request = asks_as(name)
    world = there_before(request, name=name)
    world.approve()
    assert world.word_on(request) == "Denied"


def test_a_reused_node_name_belongs_to_the_later_machine() -> None:
    request = asks_as(BEFORE)
    later = written_down(BEFORE, TWO, first_seen=NOW - timedelta(days=1))
    two = a_machine(TWO, address=ADDRESS, private_addresses=(ADDRESS,), private_dns_name=BEFORE)
    world = there_before(
        request,
        records=(later, written_down(BEFORE)),
        instances={ONE: a_machine(state=InstanceState.TERMINATED, address=None), TWO: two},
        groups=lists(member(TWO)),
        nodes={BEFORE: a_node(BEFORE, provider_id=f"aws:///us-east-1a/{TWO}")},
    )
    said = world.approve()
    assert [entry["machine"] for entry in said["approved"]] == [TWO]


REUSED: dict[str, tuple[dict[str, Any], tuple[bytes, ...], str]] = {
    "its group joins by itself": ({"tags": {JOINS_TAG: "by-itself"}}, (dns(BEFORE),), "Pending"),
    "it is what it says": ({}, (dns(BEFORE), ip(ADDRESS)), "Approved"),
    "it asks for another name": ({}, (dns(BEFORE), EVIL), "Denied"),
}


@pytest.mark.parametrize("case", REUSED)
def test_a_machine_that_reuses_an_address_is_decided_once_it_is_recorded(
    case: str,
) -> None:
    of_group, names, word = REUSED[case]
    request = asks_as(BEFORE, *names)
    new = a_machine(TWO, address=ADDRESS, private_addresses=(ADDRESS,), private_dns_name=BEFORE)
    world = there_before(
        request,
        instances={ONE: a_machine(state=InstanceState.TERMINATED, address=None), TWO: new},
        groups=lists(member(TWO), **of_group),
        nodes={BEFORE: a_node(BEFORE, provider_id=f"aws:///us-east-1a/{TWO}")},
    )
    assert (world.approve()["did"], world.decided) == ("held", {})
    world.records = (*world.records, written_down(BEFORE, TWO, first_seen=NOW))
    world.approve()
    assert world.word_on(request) == word


def test_a_machine_that_regrow_admitted_must_use_its_certificate_even_if_it_is_recorded() -> None:
    request = serving_request(
        extra={"authentication.kubernetes.io/credential-id": ("X509SHA256=" + "1" * 64,)}
    )
    world = let_in(request, records=(written_down(),), nodes={ONE: a_node()})
    world.approve()
    assert world.word_on(request) == "Denied"


def test_an_admitted_machine_without_a_stored_certificate_is_treated_like_an_old_one() -> None:
    request = serving_request()
    bare = an_approval(certificates=(), certified_at=None, certified_until=None)
    world = cluster(request, approvals={bare.launch: bare}, groups=lists(member(ONE)))
    assert world.approve()["did"] == "held"
    world.records, world.nodes = (written_down(),), {ONE: a_node()}
    world.approve()
    assert world.word_on(request) == "Approved"


@pytest.mark.parametrize(("changes", "word"), MACHINES.values(), ids=MACHINES)
def test_s20_s21_the_machine_must_run_and_was_admitted_or_is_the_first_control_plane(
    changes: dict[str, Any], word: str
) -> None:
    request = serving_request()
    world = let_in(request, **changes)
    world.approve()
    assert world.word_on(request) == word


@pytest.mark.parametrize("error", [RetryableError, ConfigurationError])
@pytest.mark.parametrize(
    "method", ["approvals_of", "instance", "groups", "initialised_by", "write_approval", "Approved"]
)
def test_a_failed_read_or_write_leaves_the_request_undecided(
    method: str, error: type[Exception]
) -> None:
    def fail(call: Call) -> None:
        if call.method == method:
            raise error(f"{method} does not work")

    world = cluster(serving_request(), joins=(), founder=ONE, before=fail)
    answer = world.approve()
    assert (answer["did"], world.decided) == ("held", {})
    assert f"{method} does not work" in answer["reason"]


def test_s20_a_renewal_is_approved_and_replaces_the_stored_certificate() -> None:
    world = let_in(serving_request())
    world.approve()
    a_year_later = NOW + timedelta(days=330)
    renewal = replace(
        serving_request(serving_csr(ONE, *GOOD, key=a_key(7))),
        name="csr-renewal",
        uid="new",
        created_at=a_year_later,
    )
    world.requests[renewal.name] = renewal
    assert world.approve(now=a_year_later)["did"] == "approved"
    (approval,) = world.approvals.values()
    assert (approval.serving_uid, approval.serving_approved_at) == ("new", a_year_later)


def test_a_request_for_the_private_name_waits_while_ec2_reports_neither_name_nor_zone() -> None:
    unnamed = a_machine(private_dns_name=None, zone="")
    (pending,) = let_in(asks_for(*GOOD), instances={ONE: unnamed}).approve()["held"]
    assert pending["reason"] == "EC2 does not say the private DNS name of the machine yet"


def test_a_request_that_is_approved_again_keeps_the_time_of_its_first_approval():
    request = asks_for(*GOOD)
    world = let_in(request)
    world.approve()
    # The approval was recorded, but it has not reached Kubernetes.
    world.decided.clear()
    assert world.approve(now=NOW + timedelta(seconds=10))["did"] == "approved"
    (approval,) = world.approvals.values()
    assert approval.serving_approved_at == NOW


@pytest.mark.parametrize(
    "strange",
    [
        serving_request(groups=("strange",)),
        serving_request(extra={"strange": ("a",)}),
        asks_for(*GOOD, dns("strange")),
    ],
)
def test_a_denial_names_the_strange_group_field_or_name(strange):
    world = let_in(strange)
    world.approve()
    decision, reason = world.decided[strange.name]
    assert (decision, "strange" in reason) == ("Denied", True)
