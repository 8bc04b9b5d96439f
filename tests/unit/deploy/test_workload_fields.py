"""Options, roles and repositories in a cluster's file: what is read, and what is refused."""

import base64
import json
import random
import re
import zlib

import pytest
from joserfc import jwk

from infra.node.base.machine import Options
from infra.node.joining.options import pack, unpack
from lab.drills.installing.recipes import blocks
from regrow.aws.account_rules import AccountRules
from regrow.basics.errors import DeploymentError
from regrow.cluster.file import first_file
from regrow.cluster.file.cluster_spec import read_spec
from regrow.cluster.file.workloads import PodRole, Workloads
from regrow.cluster.workloads import issuer, roles, user_data

KUBELET, API, FILES = "workers.a.kubelet.", "control_planes.api_server.", "control_planes.files"
ROLE = 'pod_identity = "on"\n[[pod_roles]]\nservice_account = "a/b"\npolicies = ["good.json"]\n'
ECR = 'ecr = "arn:aws:ecr:eu-west-1:123456789012:repository/a"'
URL = "https://example.org"


@pytest.fixture
def read(tmp_path):
    (tmp_path / "good.json").write_text('{"Statement": [{"Resource": "${aws:userid}"}]}')
    (tmp_path / "secret.json").write_text('{"Statement": [{"Sid": "{{resolve:ssm:a}}"}]}')
    (tmp_path / "empty.json").write_text("{}")
    (tmp_path / "tune.sh").write_bytes("#!/bin/sh\r\necho ü\r\n".encode("utf-16"))

    def read(lines):
        file = tmp_path / "mine.toml"
        file.write_text(f'name = "mine"\nkubernetes = "1.36"\nworkers.a.count = 1\n{lines}')
        return read_spec(file)

    return read


@pytest.mark.parametrize(
    ("good", "old", "new", "words"),
    [
        (KUBELET + "maxPods = 60", "maxPods", "max-pods", "did you mean maxPods?"),
        (KUBELET + "maxPods = 60", "60", '"60"', "whole number"),
        (KUBELET + "maxPods = 60", "60", "true", "whole number"),
        (KUBELET + "maxPods = 60", "maxPods", "port", "Regrow depends on it"),
        (KUBELET + "logging.verbosity = 2", "verbosity", "verbose", "did you mean verbosity?"),
        (KUBELET + 'syncFrequency = "1m30s"', "1m30s", "1d", "a duration"),
        (KUBELET + "memoryThrottlingFactor = 0.90", "0.90", "nan", "a number"),
        (KUBELET + 'clusterDNS = ["a"]', '["a"]', '"a"', "must be a list"),
        (KUBELET + 'evictionHard."a.b" = "1Gi"', '"a.b"', "a.b", "needs quotation marks"),
        (API + "v = 2", "v =", "etcd-servers =", "Regrow depends on it"),
        (API + "v = 2", "v =", "--authorization-mode =", "Regrow depends on it"),
        (API + "v = 2", "v =", "etcd_servers =", "the name of a flag"),
        (API + "v = 2", "v =", "encryption-provider-config =", "every Secret"),
        (API + "v = 2", "2", '"2\\n--etcd-servers=a"', "one line of text"),
        (API + "v = 2", "2", "2026-01-01", "one line of text"),
        (API + "v = 2", "control_planes", "workers.a", "not a known field"),
        (f'{API}f = "/etc/regrow/files/a"\n{FILES}.a = ""', "files/a", "files/b", "files lacks"),
        (FILES + '."a.yaml" = ""', '"a.yaml"', "a.yaml", "needs quotation marks"),
        (FILES + '."a.yaml" = ""', "a.yaml", "../a", "has the name"),
        (FILES + ' = ["tune.sh"]', "]", ', "./tune.sh"]', "twice"),
        ('workers.a.before_join = "tune.sh"', "tune", "none", "cannot be read"),
        (ROLE, '"on"', "true", "pod_identity is"),
        (ROLE, '"on"', '"prepare"', 'needs pod_identity = "on"'),
        (ROLE, "a/b", "a/*", "NAMESPACE/NAME"),
        (ROLE, "policies", "policy", "must have service_account and policies"),
        (ROLE, "[[pod_roles]]", "[pod_roles]", "must be a list"),
        (ROLE, "good.json", "arn:aws:iam::aws:role/a", "not the ARN of an IAM policy"),
        (ROLE, "good", "empty", "no Statement"),
        (ROLE, "good", "secret", "CloudFormation would evaluate"),
        (f'pod_issuer_url = "{URL}"\n{ROLE}', "https", "http", "https:// address"),
        (ECR, "/a", "/a,*", "must be an ARN"),
    ],
)
def test_a_mistake_is_named_and_its_correction_passes(read, good, old, new, words):
    for options in read(good).options.values():
        assert unpack(pack(options)) == options
    with pytest.raises(DeploymentError, match=re.escape(words)):
        read(good.replace(old, new))


def test_a_script_from_windows_and_flags_of_each_type_are_read_as_meant(read):
    lines = f'control_planes.before_join = "tune.sh"\n{API}a = [1.10, "b"]\n{API}--c = false'
    options = read(lines).options["control_planes"]
    assert options.before_join == "#!/bin/sh\necho ü\n"
    assert sorted(options.api_server) == ["--a=1.10", "--a=b", "--c=false"]


def test_the_recipes_fit_together_and_init_has_that_of_metrics_server(read, tmp_path):
    (tmp_path / "good.json").rename(tmp_path / "balancers.json")
    spec = read("\n".join(['pod_identity = "on"', *blocks("toml")]))
    assert len(spec.workloads.roles) == 2
    assert (spec.add_ons[-1].url, spec.add_ons[-1].sha256) == (
        first_file.METRICS_URL,
        first_file.METRICS_SHA256,
    )


def test_the_recipe_of_the_autoscaler_gives_its_role_to_the_charts_service_account(read, tmp_path):
    of_group, at_the_end = blocks("toml", "The Cluster Autoscaler")
    (policy,), (command,) = (blocks(kind, "The Cluster Autoscaler") for kind in ("json", "sh"))
    (tmp_path / "autoscaler.json").write_text(policy)
    spec = read("\n".join(['pod_identity = "on"', "[workers.b]", of_group, at_the_end]))
    namespace, name = spec.workloads.roles[0].service_account.split("/")
    assert {namespace, f"rbac.serviceAccount.name={name}"} < set(command.split())
    assert f"image.tag=v{first_file.KUBERNETES}." in command
    assert spec.autoscaled == {"b"}


def test_another_compression_of_the_same_options_outdates_no_machine():
    deployed = {"Options": base64.b64encode(zlib.compress(b'{"before_join": "a"}', 0)).decode()}
    assert user_data.parameter("g", Options(before_join="a"), deployed) == deployed
    assert user_data.parameter("g", Options(before_join="b"), deployed) != deployed


def test_options_must_fit_into_a_parameter():
    noise = random.Random(1).randbytes(3000).hex()  # noqa: S311
    assert user_data.parameter("g", Options(before_join=noise[:5000]), {})
    with pytest.raises(DeploymentError, match="accepts 4096"):
        user_data.parameter("g", Options(before_join=noise), {})


def test_each_step_towards_pod_roles_waits_for_the_last_control_plane():
    machines = [Options(), Options(issuer=URL), Options(issuer=URL, signs_as_issuer=True)]
    steps = [Workloads("prepare"), Workloads("on"), Workloads("on", roles=(PodRole("a/b"),))]
    for reached, last in enumerate(machines):
        running = {"i-1": machines[-1], "i-2": last}
        allowed = [step for step in steps if not issuer.refusal(step, URL, URL, running)]
        assert allowed == steps[: reached + 1]


def test_roles_follow_the_account_and_keep_apart_despite_long_names():
    rules = AccountRules("arn:aws:iam::123456789012:policy/limit", "/team/")
    wanted = [PodRole(f"a/{'b' * 200}{end}") for end in "12"]
    resources = json.loads(roles.template("c" * 28, URL, wanted, rules))["Resources"].values()
    made = [one["Properties"] for one in resources if one["Type"] == "AWS::IAM::Role"]
    assert [len(name) for name in {one["RoleName"] for one in made}] == [64, 64]
    assert {(one["PermissionsBoundary"], one["Path"]) for one in made} == {
        (rules.boundary, "/team/")
    }


def test_an_issuer_of_the_user_must_serve_the_clusters_own_key(tmp_path, monkeypatch):
    monkeypatch.setenv("REGROW_CACHE", str(tmp_path))
    served = tmp_path / "served"
    own, other = (jwk.RSAKey.generate_key(2048).as_pem(private=False) for _ in "ab")
    with pytest.raises(DeploymentError, match="Serve the two files"):
        issuer.publish("mine", served.as_uri(), own, None)
    (tmp_path / "issuers/mine").rename(served)
    issuer.publish("mine", served.as_uri(), own, None)
    with pytest.raises(DeploymentError, match="has another content"):
        issuer.publish("mine", served.as_uri(), other, None)
