"""How the programs and etcd's tools reach a control plane of plain kubeadm, and leave it."""

from __future__ import annotations

import ast
import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from infra.node.base.aws import Api
from infra.node.base.failures import NodeError
from infra.node.base.machine import run
from infra.node.base.plain_pods import PlainPods
from infra.node.base.retrying import retry_until
from lab.building.image import write_image
from lab.machines.files import containerd_settings
from lab.versions import chosen
from regrow.deploy.packaging import machine_programs
from regrow.deploy.packaging.machine_programs import programs_document, programs_hash
from tests.integration.node.etcd_members import write_pki
from tests.integration.node.plain_machine import (
    PlainMachine,
    etcd_image,
    plain_cluster,
    programs_of_the_lab,
)
from tests.unit.node.interpreters import interpreter

IMAGE = "registry.k8s.io/etcd:1"
UNUSED_PLUGINS = ("grpc.v1.cri", "cri.v1.runtime", "internal.v1.opt")


@pytest.fixture(scope="module")
def image(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return etcd_image(tmp_path_factory.mktemp("image"), "3.6", etcdutl=True)


@pytest.fixture
def new(tmp_path: Path, api: Api) -> PlainMachine:
    """A replacement that has not joined."""
    return PlainMachine(tmp_path / "new", write_pki(tmp_path / "new-pki"), api)


@pytest.fixture
def machine(tmp_path: Path, image: Path, api: Api) -> Iterator[PlainMachine]:
    with plain_cluster(tmp_path, image, api, 1) as (only,):
        yield only


def test_the_document_leaves_room_in_the_body_of_a_template() -> None:
    """CloudFormation accepts 51,200 bytes, and Systems Manager reads `{{` as a parameter."""
    document = json.dumps(programs_document("own"))
    assert len(document) < 46_000
    assert "{{" not in document


def test_the_shortened_programs_are_the_same_code_on_the_same_lines() -> None:
    def code(text: str) -> tuple[str, list[int]]:
        tree = ast.parse(text)
        for node in ast.walk(tree):
            if isinstance(node, ast.arg):
                node.annotation = None
            elif isinstance(node, ast.FunctionDef):
                node.returns = None
            elif isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
                node.value.value = ""
        return ast.dump(tree), [one.lineno for one in ast.walk(tree) if isinstance(one, ast.stmt)]

    for file in machine_programs._NODE.rglob("*.py"):
        assert code(machine_programs._without_prose(file)) == code(file.read_text()), file


def test_a_machine_that_has_not_joined_gets_the_programs_and_loses_them_again(
    new: PlainMachine,
) -> None:
    before = new.files()
    assert new.act("inspect")["error"].startswith("programs missing: ")
    with ThreadPoolExecutor() as pool:
        answers = [pool.submit(new.deliver) for _ in range(2)]
    installed = {"installed": programs_hash(), "joined": False, "lacks": []}
    assert [answer.result() for answer in answers] == [installed, installed]

    state = new.act("inspect")
    assert "error" in state.pop("data")
    assert state == {
        "reads_zstd": False,
        **dict.fromkeys(("has_data", "joined", "etcd_runs"), False),
        **dict.fromkeys(("versions", "restore")),
    }
    assert "no etcd runs on this machine" in new.act("members")["error"]
    assert new.act("upload-certificates")["error"].startswith("no such action")
    assert (new.step("freeze")["database"], new.step("thaw")["phase"]) == (None, "thawed")
    assert [new.uninstall(), new.uninstall()] == [{"removed": True}] * 2
    assert new.files() == before


def test_programs_with_another_hash_are_not_installed(new: PlainMachine) -> None:
    before = new.files()
    answer = new.shell(new.install_script.replace(programs_hash(), "0" * 64))
    assert "their SHA-256 is not 000" in answer["error"]
    assert new.files() == before


def test_a_second_delivery_repairs_files_and_the_link_to_python(new: PlainMachine) -> None:
    first = new.deliver()
    folder = new.root / "opt/regrow-etcd" / programs_hash()
    (folder / "node/etcd_data/restore.py").write_text("cut off (")
    (folder / "python").unlink()
    (folder / "python").symlink_to("python3.8")
    assert new.act("inspect")["error"].startswith("programs missing: ")
    assert new.deliver() == first


def test_an_old_python_is_named_and_a_newer_one_beside_it_is_found(new: PlainMachine) -> None:
    python = interpreter("3.9")
    if python is None:
        pytest.skip("there is no Python 3.9 here")
    new.add_program("python3", "exit 1")
    assert "Python 3.9 or newer is missing" in new.deliver()["error"]
    (new.root / "bin/python3.9").symlink_to(python)
    assert new.deliver()["lacks"] == []
    assert new.act("inspect")["joined"] is False


@pytest.mark.before_release
def test_what_a_machine_lacks_is_named_and_stops_a_freeze_before_it_begins(
    machine: PlainMachine,
) -> None:
    assert machine.deliver() == {"installed": programs_hash(), "joined": True, "lacks": []}
    (machine.root / "bin/systemctl").unlink()
    (machine.pods.folder / "admin.conf").unlink()
    with (machine.pods.folder / "manifests/etcd.yaml").open("a") as manifest:
        manifest.write("    - --wal-dir=/mnt/wal\n")
    lacks = machine.deliver()["lacks"]
    assert [text.split()[0].rpartition("/")[2] for text in lacks] == [
        "systemctl", "admin.conf", "etcd",
    ]  # fmt: skip
    assert "--wal-dir" in machine.step("freeze")["error"]
    assert machine.act("members")["linearizable"]


@pytest.mark.before_release
def test_an_image_without_etcdutl_needs_the_machines_own(
    tmp_path: Path, image: Path, api: Api
) -> None:
    without = etcd_image(tmp_path / "image", "3.6", etcdutl=False)
    with plain_cluster(tmp_path, without, api, 1) as (machine,):
        machine.add_program("etcdutl", "echo etcdutl version: 3.5.21")
        (lack,) = machine.deliver()["lacks"]
        assert "is 3.5.21; put the etcdutl of etcd 3.6." in lack
        assert machine.act("snapshot", "snapshots", "etcd/1.db") == {"error": lack}
        assert machine.act("members")["linearizable"]
        shutil.copy(image / "etcdutl", machine.root / "bin")
        assert machine.deliver()["lacks"] == []


def test_another_etcd_on_the_machine_is_no_source_of_programs(machine: PlainMachine) -> None:
    machine.deliver()
    machine.power_off()
    workload = machine.root / "workload.yaml"
    manifest = (machine.pods.folder / "manifests/etcd.yaml").read_text()
    workload.write_text(manifest.replace("/var/lib/etcd", "/workload"))
    machine.run_pod(workload)
    retry_until(machine.etcd.confirmed, 120)
    assert "no etcd runs on this machine" in machine.act("members")["error"]


def test_the_copy_serves_while_etcd_and_the_runtime_are_down_and_a_thaw_leaves_no_trace(
    machine: PlainMachine,
) -> None:
    before = machine.files()
    machine.deliver()
    machine.power_off()
    assert machine.step("freeze")["database"]["intact"]
    assert machine.step("thaw")["phase"] == "thawed"
    assert machine.read() == "before"
    (machine.pods.data / "before-restore-1").mkdir()
    machine.uninstall()
    assert machine.files() == before


@pytest.mark.parametrize("name", [IMAGE, f"{IMAGE}@sha256:abc"])
@pytest.mark.before_release
def test_while_etcd_is_down_the_tools_come_from_the_layers_of_cri_o(
    machine: PlainMachine, image: Path, name: str
) -> None:
    machine.power_off()
    manifest = machine.pods.folder / "manifests/etcd.yaml"
    manifest.write_text(manifest.read_text().replace(IMAGE, name))
    (lack,) = machine.deliver()["lacks"]
    assert f"etcd does not run, and {name} is unusable" in lack

    storage = machine.root / "var/lib/containers/storage"
    index = {
        "images": [
            {"names": ["workload"], "digest": "sha256:def", "layer": "other"},
            {"names": [IMAGE], "big-data-digests": {"manifest": "sha256:abc"}, "layer": "top"},
        ],
        "layers": [{"id": "other"}, {"id": "base"}, {"id": "top", "parent": "base"}],
    }
    for kind, entries in index.items():
        (storage / f"overlay-{kind}").mkdir(parents=True)
        (storage / f"overlay-{kind}/{kind}.json").write_text(json.dumps(entries))
    (storage / "overlay/base").mkdir(parents=True)
    (storage / "overlay/base/diff").symlink_to(image.parents[2])
    assert machine.deliver()["lacks"] == []


@pytest.mark.before_release
@pytest.mark.skipif(os.geteuid() != 0, reason="only root may mount an image")
def test_while_etcd_is_down_the_tools_come_from_containerds_image(
    machine: PlainMachine, image: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    machine.power_off()
    programs, state = programs_of_the_lab(), tmp_path_factory.mktemp("c")
    (machine.root / "bin/ctr").symlink_to(programs / "ctr")
    machine.variables["CONTAINERD_ADDRESS"] = f"{state}/containerd.sock"
    settings = containerd_settings(may_raise_limits=True, root=f"{state}/store", run=str(state))
    unused = "".join(f'"io.containerd.{name}", ' for name in UNUSED_PLUGINS)
    (state / "config.toml").write_text(settings.replace("plugins = [", f"plugins = [{unused}"))
    files = {f"usr/local/bin/{name}": image / name for name in ("etcdctl", "etcdutl")}
    write_image(state / "image.tar", files, [IMAGE])

    def ctr(*words: str) -> str:
        command = [str(programs / "ctr"), "--namespace=k8s.io", *words]
        return run(command, timeout_s=120, variables=machine.variables)

    def require_no_mount_of_containerd() -> None:
        """containerd mounts the image for ctr, and its garbage collection unmounts it."""
        if f" {state}/" in Path("/proc/mounts").read_text():
            raise NodeError("containerd still has a mount")

    with subprocess.Popen([programs / "containerd", f"--config={state}/config.toml"]) as daemon:
        try:
            retry_until(lambda: ctr("images", "import", f"{state}/image.tar"), 120)
            assert machine.deliver()["lacks"] == []
            assert str(machine.root) not in Path("/proc/mounts").read_text()
            assert str(machine.root) not in ctr("snapshots", "list") + ctr("leases", "list")
            retry_until(require_no_mount_of_containerd, 60)
        finally:
            daemon.terminate()
    assert machine.step("freeze")["database"]["intact"]


def test_kubeadms_own_manifests_are_understood(tmp_path: Path) -> None:
    configuration: list[dict[str, object]] = [
        {
            "kind": "InitConfiguration",
            "localAPIEndpoint": {"advertiseAddress": "10.0.0.7", "bindPort": 8443},
            "nodeRegistration": {"name": "ip-10-0-0-7", "criSocket": f"unix://{tmp_path}/none"},
        },
        {"kind": "ClusterConfiguration", "kubernetesVersion": chosen().version},
    ]
    documents = (
        json.dumps({"apiVersion": "kubeadm.k8s.io/v1beta4", **one}) for one in configuration
    )
    (tmp_path / "init.yaml").write_text("\n---\n".join(documents))
    kubeadm = [str(programs_of_the_lab() / "kubeadm"), "init", "phase"]
    for phase in (["etcd", "local"], ["control-plane", "apiserver"]):
        command = [*kubeadm, *phase, "--dry-run", f"--config={tmp_path}/init.yaml"]
        run(command, timeout_s=120, variables={"KUBEADM_INIT_DRYRUN_DIR": f"{tmp_path}/manifests"})

    pods = PlainPods(tmp_path)
    assert pods.etcd_image.startswith("registry.k8s.io/etcd:3.")
    assert (pods.etcd_url, pods.api_url) == ("https://127.0.0.1:2379", "https://10.0.0.7:8443")
    assert pods.data == Path("/var/lib/etcd")
    assert pods.etcd_flag("peer-key-file") == "/etc/kubernetes/pki/etcd/peer.key"
    manifest = tmp_path / "manifests/etcd.yaml"
    manifest.write_text(manifest.read_text().replace(" path: /var/lib/etcd", " path: /restored"))
    assert pods.data == Path("/restored")
