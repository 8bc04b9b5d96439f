"""The file of a trial's cluster: that of `regrow init`, with a workload and a group for Spot."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

from functions.domain.objects.printable import excerpt
from regrow.aws.account_rules import AccountRules
from regrow.aws.trial_names import TAG
from regrow.cluster.file.first_file import INSTANCE_TYPE, KUBERNETES, first_file
from regrow.errors import NotReadError
from regrow.trial.sizes import FULL, Size

EBS_DRIVER = (
    "github.com/kubernetes-sigs/aws-ebs-csi-driver/deploy/kubernetes/overlays/stable?ref=v1.63.0"
)
"""The same as in the recipe of docs/workloads.md."""

_SPOT = """
# The scene `spot` launches its worker.
[workers.spot]
count = 0
on_demand_percent = 0
instance_types = ["{instance_type}"]
"""
_VOLUMES = """
[[pod_roles]]
service_account = "kube-system/ebs-csi-controller-sa"
policies = ["arn:aws:iam::aws:policy/AmazonEBSCSIDriverPolicyV2"]

[[pod_roles]]
service_account = "default/ledger"
policies = []

[[add_ons]]
path = "ebs.yaml"

[[add_ons]]
text = '''
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {{name: ebs}}
provisioner: ebs.csi.aws.com
volumeBindingMode: WaitForFirstConsumer
parameters: {{type: gp3, encrypted: "true", tagSpecification_1: "{tag}={name}"}}
'''
"""


def write_file(
    file: Path,
    rules: AccountRules,
    system: str,
    *,
    has_identity: bool,
    has_volumes: bool,
    has_spot: bool = True,
    instance_type: str = INSTANCE_TYPE,
    size: Size = FULL,
) -> None:
    name, manifests = file.stem, Path(__file__).with_name("manifests.yaml")
    identity = "on" if has_identity else "off"
    of_init = first_file(
        name,
        KUBERNETES,
        str(size.control_planes),
        pod_identity=identity,
        instance_type=instance_type,
    )
    before, table, workers = of_init.partition("[workers.worker]\n")
    parts = [
        before + table + workers.replace("count = 3", f"count = {size.workers}", 1),
        _SPOT.format(instance_type=instance_type) if has_spot else "",
        f"[[add_ons]]\npath = {_quoted(str(manifests))}",
        _VOLUMES.format(tag=TAG, name=name) if has_volumes else "",
        f"[builder]\nsystem = {_quoted(system)}",
        *_account(rules),
    ]
    file.write_text("\n".join(parts), encoding="utf-8")


def render_driver(folder: Path) -> None:
    """Raise NotReadError if the user's computer cannot do this step of the recipe."""
    if not shutil.which("kubectl"):
        raise NotReadError("kubectl, which fetches the EBS driver's manifest, is not in PATH")
    try:
        done = subprocess.run(
            ["kubectl", "kustomize", EBS_DRIVER],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=180,
            check=True,
        )
    except subprocess.SubprocessError as error:
        said = (getattr(error, "stderr", None) or b"no answer").decode(errors="replace")
        raise NotReadError(
            f"kubectl cannot fetch the EBS driver's manifest: {excerpt(said.strip(), 300)}"
        ) from error
    (folder / "ebs.yaml").write_bytes(done.stdout)


def _account(rules: AccountRules) -> Iterator[str]:
    yield "[account]"
    if rules.boundary:
        yield f"permissions_boundary = {_quoted(rules.boundary)}"
    if rules.role_path:
        yield f"role_path = {_quoted(rules.role_path)}"
    yield "[account.tags]"
    yield from (f"{_quoted(key)} = {_quoted(value)}" for key, value in rules.present_tags.items())


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)
