"""Regrow's list of the kubelet's fields against Kubernetes' source. Run this file to rewrite it."""

import json
import re

from lab.building import modules
from lab.progress import Progress
from lab.versions import UPGRADED_TO
from regrow.cluster.file.kubelet_fields import TYPES_FILE

FILES = {
    "k8s.io/kubelet": ["config/v1beta1/types.go"],
    "k8s.io/component-base": ["logs/api/v1/types.go", "tracing/api/v1/types.go"],
}
KNOWN = {
    **{name: name for name in ("bool", "int32", "int64", "float64", "string")},
    "uint32": "int32",
    "Duration": "duration",
    "TimeOrMetaDuration": "duration",
    "QuantityValue": "string",
    "ResourceList": {"*": "string"},
    "Taint": {"*": "string"},
}


def type_of(go, source):
    go = go.lstrip("*")
    if go.startswith("[]"):
        return [type_of(go[2:], source)]
    if go.startswith("map["):
        return {"*": type_of(go.partition("]")[2], source)}
    name = go.rpartition(".")[2]
    if name in KNOWN:
        return KNOWN[name]
    ((body, alias),) = re.findall(rf"(?ms)^type {name} (?:struct \{{(.*?)^\}}|(\S+))", source)
    if alias:
        return type_of(alias, source)
    fields: dict[str, object] = {}
    for kind, key in re.findall(r'(?m)^\t(?:\w+ +)?(\S+) +`[^`]*json:"(\w*)', body):
        if kind != "metav1.TypeMeta":
            fields |= {key: type_of(kind, source)} if key else type_of(kind, source)
    return fields


def of_kubernetes():
    target = modules.kubernetes_target(UPGRADED_TO)
    source = "".join(
        (modules.source_of(target, module, Progress()) / file).read_text()
        for module, files in FILES.items()
        for file in files
    )
    return type_of("KubeletConfiguration", source)


def test_regrow_knows_each_field_of_the_newest_kubelet_with_its_type():
    assert json.loads(TYPES_FILE.read_text()) == of_kubernetes()


if __name__ == "__main__":
    rows = [f' "{name}": {json.dumps(kind)}' for name, kind in sorted(of_kubernetes().items())]
    TYPES_FILE.write_text("{\n" + ",\n".join(rows) + "\n}\n")
