"""The real kubeadm turns a group's options into the API server's manifest."""

import subprocess

import pytest
import yaml

from infra.node.base.machine import PATCHES, Options
from infra.node.joining.options import FILES, apply
from lab.building.build import build
from lab.progress import Progress
from lab.versions import chosen


@pytest.mark.parametrize(("signs", "place"), [(True, 0), (False, 1)])
def test_flags_arrive_as_data_and_only_the_first_issuer_signs(tmp_path, signs, place):
    flag = '--oidc-username-prefix=a: "b" #\\ 🌱 --- $(HOME)'
    apply(Options({}, [flag], {"a": ""}, issuer="https://a", signs_as_issuer=signs), tmp_path)
    command = [
        *(str(build(Progress()) / "kubeadm"), "init", "phase", "control-plane", "apiserver"),
        *("--dry-run", f"--patches={tmp_path}{PATCHES}", "--apiserver-advertise-address=10.0.0.1"),
        f"--kubernetes-version={chosen().version}",
    ]
    subprocess.run(command, env={"KUBEADM_INIT_DRYRUN_DIR": str(tmp_path)}, check=True)
    (manifest,) = tmp_path.rglob("kube-apiserver.yaml")
    (container,) = yaml.safe_load(manifest.read_text())["spec"]["containers"]
    issuers = [word for word in container["command"] if "account-issuer" in word]
    assert (len(issuers), issuers.index("--service-account-issuer=https://a")) == (2, place)
    assert flag.replace("$", "$$") in container["command"]
    assert str(FILES) in [mount["mountPath"] for mount in container["volumeMounts"]]
