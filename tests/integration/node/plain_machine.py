"""A control plane of plain kubeadm in a folder. Tests reach it only by the documents' scripts."""

from __future__ import annotations

import io
import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from infra.node.base.aws import Api
from infra.node.base.failures import NodeError
from infra.node.base.retrying import retry_until
from infra.node.etcd_data.etcd_35 import Etcd35
from infra.node.etcd_data.restore_record import WHEN_DONE
from lab.building import build, etcd_35, modules
from lab.progress import Progress
from regrow.deploy.packaging.machine_programs import command, programs_document, removal_script
from tests.integration.node.etcd_members import write_pki
from tests.integration.node.restoring import Plane

CONFIG_MAPS = {
    "items": [
        {"data": {"ClusterConfiguration": "kubernetesVersion: v1.33.1"}},
        {"data": {"kubelet": ""}},
    ]
}
HOST_PROGRAMS = {
    "systemd-run": 'while [ "${1#--}" != "$1" ]; do shift; done\n'
    'setsid "$@" >> "$ROOT/worker.log" 2>&1 &',
    "systemctl": 'touch "$ROOT/wake-kubelet"',
    "kubectl": f"touch \"$ROOT/wake-kubelet\"; echo '{json.dumps(CONFIG_MAPS)}'",
    "python3": f'exec {sys.executable} "$@"',
}


def etcd_image(folder: Path, minor: str, *, etcdutl: bool) -> Path:
    """Write the files of an image, and return its folder of programs."""
    quiet = Progress(io.StringIO())
    if minor == "3.5":
        if not shutil.which("apt-get"):
            pytest.skip("etcd 3.5 comes from Debian, and there is no apt here")
        source = etcd_35.programs(quiet)
    else:
        source = modules.compiled(modules.OTHER_ETCD.get(minor, modules.MACHINE), quiet)
    programs = folder / "usr/local/bin"
    programs.mkdir(parents=True)
    for name in ("etcd", "etcdctl", *["etcdutl"] * etcdutl):
        shutil.copy2(source / name, programs)
    return programs


def programs_of_the_lab() -> Path:
    return build.build(Progress(io.StringIO()))


class PlainMachine(Plane):
    """Its PATH has none of etcd's programs. Every service that it could call is a test's own."""

    def __init__(self, root: Path, pki: Path, api: Api) -> None:
        super().__init__(root, pki, api)
        for folder in ("bin", "opt", "run", "var/lib"):
            (root / folder).mkdir(parents=True)
        for name, line in HOST_PROGRAMS.items():
            self.add_program(name, line)
        for name in ("grep", "rm", "rmdir", "setsid", "touch", "unshare"):
            (root / "bin" / name).symlink_to(shutil.which(name) or name)
        for name in ("admin.conf", "kubelet.conf"):
            (self.pods.folder / name).touch()
        self.variables = {
            "PATH": f"{root}/bin",
            "ROOT": str(root),
            "AWS_ENDPOINT_URL": api.url("s3"),
            "AWS_EC2_METADATA_SERVICE_ENDPOINT": api.url("s3"),
            "CONTAINERD_ADDRESS": f"{root}/run/containerd/containerd.sock",
            "ETCDCTL_ENDPOINTS": self.client_url,
        }

    def add_program(self, name: str, line: str) -> None:
        (self.root / "bin" / name).write_text(f"#!/bin/sh\n{line}\n")
        (self.root / "bin" / name).chmod(0o755)

    def shell(self, script: str) -> Any:
        done = subprocess.run(
            ["/bin/sh", "-c", script], env=self.variables, capture_output=True, check=False
        )
        assert not done.stderr, done.stderr.decode()
        answer = json.loads(done.stdout)
        assert done.returncode == (answer.keys() == {"error"})
        return answer

    @property
    def install_script(self) -> str:
        (step,) = programs_document("own", str(self.root))["mainSteps"]
        return "\n".join(step["inputs"]["runCommand"])

    def deliver(self) -> Any:
        return self.shell(self.install_script)

    def uninstall(self) -> Any:
        return self.shell(removal_script(str(self.root)))

    def act(self, *words: str) -> Any:
        return self.shell(command(" ".join(f"'{word}'" for word in words), str(self.root)))

    def step(self, action: str, *arguments: str) -> Any:
        """Ask for a step of restore 1, and be the kubelet until it has ended or failed."""

        def ended() -> None:
            record = json.loads((self.root / "var/lib/regrow-etcd/restore.json").read_text())
            if (self.root / "wake-kubelet").exists():
                (self.root / "wake-kubelet").unlink()
                self.run_pods()
            if record["phase"] in WHEN_DONE and not record["error"]:
                raise NodeError(f"it is {record['phase']}")

        answer = self.act(action, "1", *arguments)
        assert not {"error", "refused"} & set(answer), answer
        retry_until(ended, 300)
        return self.act("inspect")["restore"]

    def files(self) -> set[str]:
        """Leave out what etcd and the test's own kubelet write."""
        found = (self.root.glob(f"{top}/**/*") for top in ("etc", "opt", "run", "var"))
        paths = {str(path.relative_to(self.root)) for paths in found for path in paths}
        return {path for path in paths if not path.startswith("var/lib/etcd/member/")}


@contextmanager
def plain_cluster(folder: Path, image: Path, api: Api, size: int) -> Iterator[list[PlainMachine]]:
    pki = write_pki(folder / "pki")
    machines = [PlainMachine(folder / f"ip-10-0-0-{one}", pki, api) for one in range(size)]
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", f"{image}:/usr/bin:/bin")
        try:
            for machine in machines:
                # This client lists members with every version of etcdctl.
                machine.etcd = Etcd35(machine.client_url, pki)
                machine.install([*machines])
            machines[0].fill()
            yield machines
        finally:
            for machine in machines:
                machine.power_off()
