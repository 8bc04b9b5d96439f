"""Files that could be read in another way than they were meant, or that could never work."""

import tomllib

import pytest

from regrow.basics.errors import DeploymentError
from regrow.cluster.add_ons.manifest_syntax import documents
from regrow.cluster.add_ons.manifests import load
from regrow.cluster.add_ons.network_pods import unreachable_images
from regrow.cluster.create.checking import Checked
from regrow.cluster.create.warnings import warnings_about
from regrow.cluster.file.builder import BuilderSpec, ImageSpec
from regrow.cluster.file.cluster_spec import parse_spec
from regrow.cluster.file.doubts import doubts_about

FILE = 'name = "mine"\nkubernetes = "1.36"\n{top}\n[workers.worker]\n{end}\n'
POD = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: a}, spec: {template: {spec: %s}}}"


def read(end="", top=""):
    return parse_spec(tomllib.loads(FILE.format(top=top, end=end)))


def accepted(end):
    """Return the file if a new cluster may have it."""
    spec = read(end)
    for doubt in doubts_about(spec, {}, new=True):
        if doubt.is_refused:
            raise DeploymentError(doubt.text)
    return spec


def warnings(end):
    zones = ("a", "b", "c")
    return " ".join(
        warnings_about(read(end), Checked(True, {}, {}, zones=zones, subnet_zones=zones))
    )


@pytest.mark.parametrize(
    "table", ["control_planes.files", "control_planes.api_server", "settings", "tell", "[add_ons]"]
)
@pytest.mark.parametrize(
    "line",
    [
        'restore = "survivor"',
        'ecr = ["arn:aws:ecr:eu-west-1:123456789012:repository/shop"]',
        'pod_identity = "on"',
        "survive_zones = true",
    ],
)
def test_a_field_of_the_top_level_below_a_table_is_named(table, line):
    with pytest.raises(DeploymentError, match=f"{line.split()[0]} stands .* above the first table"):
        accepted(f"[{table}]\n{line}")
    assert read(top=line) != read()


def test_a_file_a_group_and_a_label_may_have_the_name_of_a_field():
    spec = accepted(
        'files = { restore = "#!/bin/sh" }\n[workers.ecr]\nlabels = { restore = "ask" }'
    )
    assert spec.options["workers.worker"].files == {"restore": "#!/bin/sh"}
    assert "belongs above the first table" in warnings('labels = { restore = "ask" }')
    assert warnings('labels = { restore = "daily" }') == ""


@pytest.mark.parametrize(
    ("system", "wrong", "right"),
    [
        ("ubuntu-24.04", "deb https://a.example/deb/ /", "https://a.example/deb/ /"),
        ("ubuntu-24.04", "https://a.example/deb/", "https://a.example/deb/ /"),
        ("ubuntu-22.04", "[trusted=yes] https://a.example", "[trusted=yes] https://a.example ./"),
        ("amazon-linux-2023", "https://a.example/rpm/ /", "https://a.example/rpm/"),
        ("ami-0123456789abcdef0", "deb https://a.example/ /", "https://a.example/rpm/"),
    ],
)
@pytest.mark.parametrize("field", ["kubernetes_source", "containerd_source"])
def test_a_mirror_must_fit_the_package_manager(system, wrong, right, field):
    with pytest.raises(DeploymentError, match=f"{field} is .*; it must be"):
        ImageSpec("1.36", builder=BuilderSpec(system, **{field: wrong}))
    ImageSpec("1.36", builder=BuilderSpec(system, **{field: right}))


@pytest.mark.parametrize(
    ("field", "wrong", "right"),
    [
        ("maxPods", "-1", "0"),
        ("podsPerCore", "-1", "10"),
        ("kubeReserved.memory", '"1GB"', '"1Gi"'),
        ("systemReserved.cpu", '"half"', '"0.5"'),
        ("containerLogMaxSize", '"10MB"', '"10Mi"'),
        ('evictionHard."memory.available"', '"500mb"', '"5%"'),
        ('evictionSoftGracePeriod."memory.available"', '"90"', '"90s"'),
    ],
)
def test_a_value_with_which_no_kubelet_starts_is_refused(field, wrong, right):
    with pytest.raises(DeploymentError, match="it must be"):
        accepted(f"kubelet.{field} = {wrong}")
    assert accepted(f"kubelet.{field} = {right}\nkubelet.podPidsLimit = -1").options


@pytest.mark.parametrize(
    "line",
    [
        'files.pod_cidr = "10.0.0.0/8"',
        'files.restore = "ask"',
        "labels.pod_identity = true",
        "[account.tags]\nsurvive_zones = true",
    ],
)
def test_an_existing_cluster_is_only_warned_of_a_harmless_misplaced_field(line):
    for new in (True, False):
        assert [one.is_refused for one in doubts_about(read(line), {}, new=new)] == [new]


@pytest.mark.parametrize(
    "line",
    [
        'kubelet.kubeReserved.memory = "1GB"',
        "kubelet.featureGates.survive_zones = true",
        '[control_planes.api_server]\nrestore = "ask"',
    ],
)
def test_an_option_that_stops_machines_is_only_a_warning_if_the_group_has_it(line):
    spec = read(line)
    assert [one.is_refused for one in doubts_about(spec, {}, new=False)] == [True]
    assert [one.is_refused for one in doubts_about(spec, spec.options, new=False)] == [False]


def test_one_threshold_gets_a_warning_about_the_others():
    one = 'kubelet.evictionHard."memory.available" = "5%"'
    assert "leaves out: nodefs.available, " in warnings(one)
    assert warnings(f"{one}\nkubelet.mergeDefaultEvictionSettings = true") == ""


def test_each_image_that_no_machine_can_get_is_named():
    def named(more):
        manifest = POD % "{containers: [{image: registry.k8s.io/metrics:1}]}"
        spec = read(f"[[add_ons]]\ntext = '{manifest}'\n{more}")
        return " ".join(unreachable_images(spec, [load(one, print) for one in spec.manifests]))

    closed = '[network]\nway_out = "endpoints"\n'
    assert "has registry.k8s.io/metrics:1:" in named(closed)
    assert named(f'{closed}[builder]\ncontainer_images = ["registry.k8s.io/metrics:1"]') == ""
    assert named("") == ""


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (b"kind: A\nmetadata:\n\tname: a\n", "line 3: it is indented with a tab"),
        (b"kind: A\n\x1b[36mmetadata\x1b[0m: {}\n", "line 2; .* without colour codes"),
        (b"kind: A\n\x07", "line 2; .* control characters"),
        (b"kind: \xe4\n", "line 1; save it as UTF-8"),
    ],
)
def test_the_error_about_a_manifest_names_its_cause(content, cause):
    with pytest.raises(DeploymentError, match=cause):
        documents(content)
    assert documents(b'kind: "A\tB"\n') == [(1, {"kind": "A\tB"})]
