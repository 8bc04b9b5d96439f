"""`regrow risks` says what the loss of each Node and of each zone would do, and changes nothing."""

import json
import re
from html.parser import HTMLParser

import pytest
from click.testing import CliRunner

from regrow.cli import main
from tests.regrow.empty_account import account as account
from tests.regrow.empty_account import join_all
from tests.regrow.kubernetes_server import Objects, kubernetes_server
from tests.regrow.workload_objects import (
    HOST,
    REQUIRED,
    ZONE,
    apart,
    budget,
    node,
    pod,
    replicas,
    spread,
    static_pod,
    volume,
)

PODS, VOLUMES = "/api/v1/pods", "/api/v1/persistentvolumes"
BUDGETS = "/apis/policy/v1/poddisruptionbudgets"
SERVER = {"node-role.kubernetes.io/control-plane": ""}


class Cluster(Objects):
    def has(self, pods, *, nodes="a1 a2 b1 c1", volumes=(), budgets=()):
        self.nodes = list(map(node, nodes.split())) if isinstance(nodes, str) else nodes
        for path, items in ((PODS, pods), (VOLUMES, volumes), (BUDGETS, budgets)):
            self.replaced[path] = {"metadata": {}, "items": list(items)}

    def run(self, *options, status=0):
        result = CliRunner().invoke(main, ["risks", *options], catch_exceptions=False)
        assert result.exit_code == status, result.output
        return result

    def answer_of(self, *options):
        return json.loads(self.run(*options, "-o", "json").stdout)

    def rows(self, *options):
        """Return the cells of each row of both tables."""
        lines = self.run(*options).stdout.splitlines()
        rows = (tuple(re.split(r"  +", line)) for line in lines if not line.startswith(" "))
        return [row for row in rows if len(row) > 2 and row[1] != "WORKLOAD"]


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "config"))
    objects = Cluster()
    with kubernetes_server(objects, tmp_path / "config"):
        yield objects
    assert objects.writes == []


def test_replicas_in_several_zones_daemons_and_static_pods_are_no_news(cluster):
    daemons = replicas("agent", "a1 b1", kind="DaemonSet", claim="logs")
    pods = [*replicas("web", "a1 b1"), *daemons, static_pod("haproxy", "c1")]
    cluster.has(pods, volumes=[volume("logs", HOST, "a1")])
    assert cluster.rows() == []
    said = cluster.run("--fail-on", "job-restarted", "--fail-on", "blocked-drain").stdout
    assert "Nodes that you could lose, one at a time: 4 of 4" in said


def test_the_worst_comes_first(cluster):
    pods = [
        pod("report", "a2", kind="Job"),
        pod("admin", "a2"),
        *(pod("pg", on, kind="StatefulSet", claim=f"pg-{on}") for on in ("a1", "b1")),
        pod("debug", "a2", kind="Pod"),
        pod("billing", "c1", cpu="1950m"),
        pod("cache", "a1", kind="StatefulSet", claim="data-cache-0"),
    ]
    volumes = [volume("pg-a1", ZONE, "a"), volume("pg-b1", ZONE, "b")]
    cluster.has(pods, volumes=[*volumes, volume("data-cache-0", HOST, "a1")])
    lack = "1 replica; needs 1.95 CPUs; the most free is 1.9 on b1"
    assert [row[:3] for row in cluster.rows()] == [
        ("a1", "shop/cache", "data lost"),
        ("c1", "shop/billing", "down until replaced"),
        ("a2", "shop/debug", "gone for good"),
        ("b1", "shop/pg", "1 of 2 stays Pending"),
        ("a or b", "shop/pg", "1 of 2 stays Pending"),
        ("a2", "shop/admin", "down until rescheduled"),
        ("a2", "shop/report", "starts again"),
    ]
    reasons = [row[3] for row in cluster.rows()]
    assert reasons[:2] == ["the only copy of the local volume data-cache-0", lack]
    assert reasons[4] == "its volume is in this zone"
    assert "shop/admin: Run a second replica" in cluster.run().stdout


@pytest.mark.parametrize(("nodes", "lost"), [("a1 a1", ["a1"]), ("a1 a2", ["a"]), ("a1 b1", [])])
def test_replicas_that_run_together_are_lost_together(cluster, nodes, lost):
    cluster.has(replicas("web", nodes))
    assert [row[0] for row in cluster.rows()] == lost


def test_a_replica_that_is_not_ready_is_no_spare(cluster):
    cluster.has([pod("web", "a1"), pod("web", "b1", ready=False), pod("old", "c1", ready=False)])
    why = "only 1 of 2 pods is Ready"
    assert cluster.rows() == [("a1", "shop/web", "down until rescheduled", why)]


@pytest.mark.parametrize(
    ("other", "effect"),
    [
        ({}, "interrupted"),
        ({"ready": False}, "down"),
        ({"unschedulable": True}, "down"),
        ({"taints": [{"key": "gpu", "effect": "NoSchedule"}]}, "down"),
    ],
)
def test_only_a_node_that_accepts_pods_has_room(cluster, other, effect):
    cluster.has([pod("web", "a1")], nodes=[node("a1"), node("a2", **other)])
    assert [one["effect"] for one in cluster.answer_of("--lose", "nodes")["risks"]] == [effect]


def test_pods_on_a_node_that_is_not_ready_are_lost_already(cluster):
    nodes = [node("a1"), node("b1", ready=False), node("c1")]
    cluster.has(replicas("web", "a1 b1"), nodes=nodes)
    assert [row[:3] for row in cluster.rows()] == [("a1", "shop/web", "down until rescheduled")]
    assert "NotReady Nodes need: b1" in cluster.run().stdout


@pytest.mark.parametrize(("cpu", "least"), [("1", 0), ("900m", 1)])
def test_pods_that_compete_for_one_place_may_each_stay_down(cluster, cpu, least):
    nodes = [node("a1"), node("a2", cpu=cpu)]
    cluster.has([pod("one", "a1", cpu="1"), pod("two", "a1", cpu="1")], nodes=nodes)
    risks = cluster.answer_of("--lose", "nodes")["risks"]
    assert [(one["pending_at_least"], one["pending_at_most"]) for one in risks] == [(least, 1)] * 2
    assert ("may stay down" in cluster.run().stdout) == (least == 0)


@pytest.mark.slow
def test_a_large_cluster_with_much_room_still_shows_the_pods_that_compete(cluster):
    names = [f"{zone}{number}" for zone in "abc" for number in range(44)]
    pods = [one for app in range(20) for one in replicas(f"app{app}", " ".join(names), cpu="10m")]
    pods += replicas("web", "a1 b1 c1", **spread("web", minDomains=3))
    pods += [pod(name, "b2", cpu="1", nodeSelector={"pool": "x"}) for name in ("one", "two")]
    nodes = [node(one, labels={"pool": "x"} if one in ("b2", "b3") else {}) for one in names]
    cluster.has(pods, nodes=nodes)
    assert [row[:3] for row in cluster.rows()] == [
        ("b2", "shop/one", "may stay down"),
        ("b2", "shop/two", "may stay down"),
        ("b", "shop/one", "down until replaced"),
        ("b", "shop/two", "down until replaced"),
        ("any zone", "shop/web", "1 of 3 stays Pending"),
    ]


def test_a_higher_priority_gets_the_room_and_preemption_is_named_as_not_judged(cluster):
    pods = [pod("low", "a1", cpu="1"), pod("high", "a1", cpu="1", priority=9)]
    cluster.has(pods, nodes=[node("a1"), node("a2", cpu="1")])
    effects = [row[1:3] for row in cluster.rows("--lose", "nodes")]
    assert effects == [("shop/low", "down until replaced"), ("shop/high", "down until rescheduled")]
    assert "preempted" not in cluster.run().stdout
    cluster.has([*pods, pod("other", "a2", cpu="1")], nodes=[node("a1"), node("a2", cpu="1")])
    assert ("shop/high", "may stay down") in [row[1:3] for row in cluster.rows()]
    assert "preempted for these: shop/high" in cluster.run().stdout


@pytest.mark.parametrize(
    ("rule", "cause", "nodes", "zones"),
    [
        (apart("web", HOST), "anti-affinity", [], ["a"]),
        (apart("web", ZONE), "anti-affinity", ["b1", "c1"], ["a", "b", "c"]),
        ({"ports": [80]}, "host-port", [], ["a"]),
        # The NotReady Nodes of a zone still count as a domain, and a deleted Node does not.
        (spread("web"), "spread", [], ["a", "b", "c"]),
        (spread("web", minDomains=3), "spread", ["b1", "c1"], ["a", "b", "c"]),
        (spread("web", nodeTaintsPolicy="Honor"), None, [], []),
        (spread("web", maxSkew=2), None, [], []),
        (spread("web", labelSelector={}), None, [], []),
        (spread("web", whenUnsatisfiable="ScheduleAnyway"), None, [], []),
    ],
)
def test_rules_between_pods_keep_replicas_pending(cluster, rule, cause, nodes, zones):
    cluster.has(replicas("web", "a1 b1 c1", **rule))
    risks = cluster.answer_of()["risks"]
    assert {(one["cause"], one["pending_at_most"]) for one in risks} == {(cause, 1)} - {(None, 1)}
    assert [name for one in risks for name in one["nodes"]] == nodes
    assert [name for one in risks for name in one["zones"]] == zones


@pytest.mark.parametrize(
    ("near", "cache", "down"), [("cache", "a2", []), ("cache", "c2", ["c1"]), ("web", "c2", [])]
)
def test_a_pod_needs_room_near_the_pods_of_its_affinity(cluster, near, cache, down):
    """The Node of the cache is full. A pod that asks for its own kind may start anywhere."""
    term = {"topologyKey": ZONE, "labelSelector": {"matchLabels": {"app": near}}}
    web = pod("web", "c1", affinity={"podAffinity": {REQUIRED: [term]}})
    cluster.has([web, pod("cache", cache, cpu="2")], nodes="a1 a2 c1 c2")
    risks = cluster.answer_of("--lose", "nodes")["risks"]
    assert [name for one in risks if one["cause"] == "affinity" for name in one["nodes"]] == down


def test_a_pod_follows_the_pod_of_its_affinity_that_is_lost_with_it(cluster):
    term = {"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": "cache"}}}
    cluster.has(
        [pod("web", "a1", affinity={"podAffinity": {REQUIRED: [term]}}), pod("cache", "a1")]
    )
    assert [one["effect"] for one in cluster.answer_of()["risks"]] == ["interrupted"] * 2


def test_a_row_about_each_zone_is_folded(cluster):
    cluster.has(replicas("web", "a1 b1 c1", **spread("web")))
    assert [row[:3] for row in cluster.rows()] == [("any zone", "shop/web", "1 of 3 stays Pending")]


@pytest.mark.parametrize(
    ("copies", "lost"), [(["a1"], ["a1"]), (["a1", "a2"], ["a"]), (["a1", "b1"], [])]
)
def test_data_is_lost_with_its_last_copy_even_if_no_pod_uses_it(cluster, copies, lost):
    cluster.has([], volumes=[volume("archive", HOST, *copies)])
    assert [row[:3] for row in cluster.rows()] == [
        (one, "shop/archive", "data lost") for one in lost
    ]


def test_a_cluster_in_one_zone_gets_one_row_for_it(cluster):
    cluster.has([*replicas("web", "a1 a2"), *replicas("api", "a1 a2")], nodes="a1 a2")
    why = "all Ready workers are in this zone"
    assert cluster.rows() == [("a", "all", "down until replaced", why)]
    cluster.run("--fail-on", "down", status=1)
    cluster.run("--fail-on", "down", "--lose", "nodes")


@pytest.mark.parametrize(
    ("members", "down", "fatal", "said"),
    [
        ("a1 b1 c1", "", [], "It keeps its quorum if any one Node or zone is lost."),
        ("a1 a2 b1", "", ["a"], "The loss of one zone can cost its quorum."),
        ("a1 b1 c1", "c1", ["a1 or b1"], "etcd has 2 of 3 members Ready."),
        ("a1", "", ["a1"], "The loss of one Node or one zone can cost its quorum."),
        ("", "", [], "etcd's quorum, because no Node runs etcd as a static pod"),
    ],
)
def test_it_says_whether_etcd_keeps_its_quorum(cluster, members, down, fatal, said):
    pods = [static_pod("etcd", on, ready=on != down) for on in members.split()]
    nodes = [node(name, labels=SERVER) for name in members.split()]
    cluster.has(pods, nodes=[*nodes, node("a9"), node("b9")])
    assert [row[0] for row in cluster.rows() if row[2] == "quorum lost"] == fatal
    assert said in cluster.run().stdout


def test_it_names_what_would_block_a_drain(cluster):
    apps = ("twice", "strict", "closed", "open")
    pods = [one for app in apps for one in replicas(app, "a1 b1")]
    pods += replicas("kept", "a1 b1", annotations={"regrow.dev/do-not-evict": "true"})
    budgets = [
        budget("one", "twice"),
        budget("two", "twice"),
        budget("all", "strict", wanted=2, allowed=0),
        budget("now", "closed", allowed=0),
        budget("fine", "open"),
    ]
    opted_out = node("c1", annotations={"regrow.dev/do-not-evict": "true"})
    cluster.has(pods, nodes=[node("a1"), node("b1"), opted_out], budgets=budgets)
    assert [row[1:] for row in cluster.rows()] == [
        ("shop/twice", "Kubernetes never evicts a pod with several PDBs: one, two"),
        ("shop/strict", "the PDB all allows no eviction, even if all its pods are Ready"),
        ("shop/closed", "the PDB now allows no eviction now"),
        ("the Node itself", "it has the annotation regrow.dev/do-not-evict=true"),
        ("shop/kept", "it has the annotation regrow.dev/do-not-evict=true"),
    ]
    cluster.run("--fail-on", "blocked-drain", status=1)
    cluster.run("--fail-on", "job-restarted")


def test_it_names_the_workloads_whose_rules_it_does_not_judge(cluster):
    near = {"podAffinity": {REQUIRED: [{"topologyKey": HOST}, {"topologyKey": ZONE}]}}
    pods = [
        pod("near", "a1", affinity=near),
        pod("gang", "a1", schedulerName="volcano"),
        pod("files", "a1", volumes=[{"name": "v", "hostPath": {"path": "/data"}}]),
        pod("spare", "a1", priority=-1),
        pod("plain", "a1", **spread("plain")),
    ]
    cluster.has(pods)
    assert {one["topic"]: one["workloads"] for one in cluster.answer_of()["not_judged"]} == {
        "etcd": [],
        "pod-affinity": ["shop/near"],
        "other-scheduler": ["shop/gang"],
        "host-path": ["shop/files"],
        "negative-priority": ["shop/spare"],
    }


@pytest.mark.parametrize(("path", "topic"), [(VOLUMES, "volumes"), (BUDGETS, "pdbs")])
def test_a_denied_list_gives_no_all_clear(cluster, path, topic):
    cluster.has(replicas("web", "a1 b1"))
    assert "could lose" in cluster.run("--fail-on", "down").stdout
    cluster.replaced[path] = 403
    said = cluster.run("--fail-on", "down", status=3).stdout
    assert "could lose" not in said
    assert "Kubernetes refuses to list" in said
    answer = cluster.answer_of()
    assert (answer["complete"], answer["not_judged"][0]["topic"]) == (False, topic)


def test_without_its_volume_a_pod_may_stay_down(cluster):
    cluster.has([pod("pg", "a1", claim="data")])
    cluster.replaced[VOLUMES] = 403
    assert [row[1:3] for row in cluster.rows()] == [("shop/pg", "may stay down")]


@pytest.mark.parametrize(
    ("path", "code"), [(PODS, 403), ("/api/v1/nodes", 403), (VOLUMES, 500), (BUDGETS, 500)]
)
def test_any_other_failed_list_gives_no_answer(cluster, path, code):
    cluster.has([pod("web", "a1")])
    cluster.replaced[path] = code
    result = cluster.run(status=3)
    assert (result.stdout, str(code) in result.stderr) == ("", True)


def test_a_namespace_filters_the_rows_but_the_others_still_take_room(cluster):
    cluster.has([pod("web", "a1", cpu="1"), pod("data/big", "a2", cpu="2")], nodes="a1 a2")
    rows = cluster.rows("-n", "shop", "--lose", "nodes")
    assert [row[1:3] for row in rows] == [("shop/web", "down until replaced")]
    assert "No pod runs in 'shopp'" in cluster.run("-n", "shopp", status=2).stderr


@pytest.mark.parametrize(("effect", "status"), [("down", 0), ("pending", 1), ("interrupted", 1)])
def test_fail_on_includes_worse_effects(cluster, effect, status):
    cluster.has(replicas("web", "a1 b1 c1", **apart("web", ZONE)))
    assert "\nb1 or c1 or a " in cluster.run("--fail-on", effect, status=status).stdout


def test_the_terminal_cuts_a_long_list_and_the_page_does_not(cluster, tmp_path):
    cluster.has([pod(f"app{number}", "a1", cpu="1m") for number in range(23)])
    assert len(cluster.rows()) == 20
    assert "and 3 more." in cluster.run("--html", str(tmp_path / "page.html")).stdout
    assert (tmp_path / "page.html").read_text().count("<td>1 replica</td>") == 23


def test_names_from_the_cluster_stay_text(cluster, tmp_path):
    """The API server checks few of these names, such as that of an owner or of a claim."""
    name = "\"'><script>x<b>[red]x\x1b[2J\u202e\n{x}"
    nodes = [node(name, labels={ZONE: name}), *(node(f"{name}{n}") for n in range(3)), node("b1")]
    pods = [
        pod(name, name, nodeSelector={HOST: name}, schedulerName=name),
        *(pod(f"{name}s", f"{name}{n}", ports=[80], cpu="2") for n in range(3)),
    ]
    budgets = [budget(name, f"{name}s", allowed=0)]
    cluster.has(pods, nodes=nodes, volumes=[volume(name, HOST, "b1")], budgets=budgets)
    said = cluster.run("--html", str(tmp_path / "page.html")).stdout
    shown = "\"'><script>x<b>[red]x\\x1b[2J\\u202e\\n{x}"
    assert f"shop/{shown} " in said
    assert said.count("<script>") == said.count(shown)
    as_json = cluster.run("-o", "json").stdout
    assert f"shop/{name}" in {risk["workload"] for risk in json.loads(as_json)["risks"]}
    page = (tmp_path / "page.html").read_text()
    assert (said + as_json + page).replace("\n", "").isprintable()
    elements = []
    parser = HTMLParser()
    parser.handle_starttag = lambda tag, attributes: elements.extend([tag, *dict(attributes)])
    parser.feed(page)
    assert "&lt;script&gt;" in page
    assert {"script", "b"}.isdisjoint(elements)
    assert all(re.fullmatch(r"[a-z0-9]+", one) for one in elements)


@pytest.mark.slow
def test_ec2_gives_the_zones_of_nodes_without_a_cloud_provider(account):
    join_all(account)
    for one in account.objects.nodes:
        del one["spec"]["providerID"]
    zones = {one["Placement"]["AvailabilityZone"] for one in account.instances.values()}
    answer = json.loads(account.run("risks", "-o", "json").stdout)
    assert ({one["zone"] for one in answer["nodes"]}, answer["complete"]) == (zones, True)
    elsewhere = account.run("risks", "--fail-on", "data-lost", region="eu-west-1")
    assert elsewhere.exit_code == 3
    assert "EC2 knows no such machine in eu-west-1" in elsewhere.stdout


def test_without_a_login_to_aws_it_still_judges_the_nodes(cluster, monkeypatch, tmp_path):
    for name in ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "REGION", "DEFAULT_REGION", "PROFILE"):
        monkeypatch.delenv(f"AWS_{name}", raising=False)
    for name in ("AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE"):
        monkeypatch.setenv(name, str(tmp_path / "none"))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    cluster.has([pod("web", "a1")])
    assert cluster.answer_of()["complete"]

    del cluster.nodes[1]["metadata"]["labels"][ZONE]
    cluster.nodes[1]["spec"]["providerID"] = "aws:////i-0123456789abcdef0"
    for options, lacks in (((), "region"), (("--region", "eu-west-1"), "credentials")):
        said = cluster.run("--fail-on", "down", *options, status=3).stdout
        assert lacks in said
        assert ("shop/web" in said, "could lose" in said) == (True, False)


def test_the_only_zone_loses_the_data_of_its_local_volumes(cluster):
    pods = [pod("cache", "a1", kind="StatefulSet", claim="data")]
    cluster.has(pods, nodes="a1 a2", volumes=[volume("data", HOST, "a1")])
    assert [row[1:3] for row in cluster.rows("--lose", "zones")] == [
        ("shop/cache", "data lost"),
        ("all", "down until replaced"),
    ]


@pytest.mark.parametrize("is_tainted", [False, True])
def test_control_planes_without_a_taint_count_as_workers(cluster, is_tainted):
    taints = [{"key": next(iter(SERVER)), "effect": "NoSchedule"}] * is_tainted
    servers = [node(name, labels=SERVER, taints=taints) for name in ("a1", "b1", "c1")]
    cluster.has(replicas("web", "a2 b1"), nodes=[*servers, node("a2")])
    assert ("one-zone" in {one["cause"] for one in cluster.answer_of()["risks"]}) == is_tainted


@pytest.mark.parametrize(
    ("servers", "labels", "fatal"),
    [
        ("a1", SERVER, ["a1"]),
        ("a1 b1", SERVER, []),
        ("a1 b1", SERVER | {"node-role.kubernetes.io/etcd": "true"}, ["a1", "b1"]),
    ],
)
def test_a_control_plane_without_static_pods_is_known_by_its_labels(
    cluster, servers, labels, fatal
):
    cluster.has([], nodes=[*(node(one, labels=labels) for one in servers.split()), node("c1")])
    assert [one["name"] for one in cluster.answer_of()["nodes"] if one["worst"]] == fatal


def test_a_bare_pod_is_gone_even_if_it_controls_other_pods(cluster):
    executors = replicas("driver", "a1 b1", kind="Job")
    for one in executors:
        one["metadata"]["ownerReferences"][0]["kind"] = "Pod"
    cluster.has([*executors, pod("driver", "a1", kind="Pod")])
    assert [row[:3] for row in cluster.rows()] == [("a1", "shop/driver", "gone for good")]


@pytest.mark.parametrize(("policy", "effects"), [("Never", ["job-restarted"]), ("Always", [])])
def test_an_operators_pod_that_runs_to_completion_loses_its_work(cluster, policy, effects):
    cluster.has(replicas("etl", "a1 b1", kind="Workflow", restartPolicy=policy))
    assert [one["effect"] for one in cluster.answer_of()["risks"]] == effects


@pytest.mark.parametrize(
    ("source", "is_named"),
    [
        ({"csi": {"driver": "ebs.csi.aws.com"}}, True),
        ({"hostPath": {"path": "/data"}}, True),
        ({"csi": {"driver": "efs.csi.aws.com"}}, False),
        ({"nfs": {"server": "files"}}, False),
    ],
)
def test_a_volume_that_does_not_say_where_it_is_is_not_judged(cluster, source, is_named):
    loose = volume("data", ZONE, "a")
    loose["spec"] = {"claimRef": loose["spec"]["claimRef"], **source}
    cluster.has([pod("pg", "a1", claim="data"), pod("pg", "b1")], volumes=[loose])
    named = [one["workloads"] for one in cluster.answer_of()["not_judged"] if one["workloads"]]
    assert named == [["shop/pg"]] * is_named
