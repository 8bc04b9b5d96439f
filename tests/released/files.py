"""Read the stack templates and cluster rights that users copy, import or subscribe to."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from importlib import import_module
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import yaml

from tests.released.account import load_app
from tests.released.kubernetes_api import Json

TOPIC = "arn:aws:sns:us-east-1:123456789012:regrow-drill"
OPENED = (
    "infra/cluster/example.toml",
    "infra/*/template.yaml",
    "infra/kubernetes/**/*.yaml",
    "events/*.json",
    "docs/runbooks/*",
    "docs/promises.md",
)
OF_PARAMETERS = ("Type", "Default", "AllowedValues")


class Loader(yaml.CSafeLoader):
    """Reads templates. A short form such as `!Ref X` becomes `{"!Ref": "X"}`."""


def short_form(loader: Loader, tag: str, node: yaml.Node) -> Json:
    if isinstance(node, yaml.ScalarNode):
        return {f"!{tag}": loader.construct_scalar(node)}
    if isinstance(node, yaml.SequenceNode):
        return {f"!{tag}": loader.construct_sequence(node, deep=True)}
    assert isinstance(node, yaml.MappingNode)
    return {f"!{tag}": loader.construct_mapping(node, deep=True)}


Loader.add_multi_constructor("!", short_form)


@cache
def templates() -> Json:
    """Return the interface of each template by path, and those of the alarms and functions."""
    found = {
        str(path): interface_of(yaml.load(path.read_text(), Loader))  # noqa: S506 - a safe one
        for path in sorted(Path("infra").glob("*/template.yaml"))
    }
    found["Terraform module"] = terraform()
    return found | {"alarms and dashboard": interface_of(monitoring()), "functions": functions()}


def terraform() -> Json:
    text = "".join(file.read_text() for file in sorted(Path("infra", "terraform").glob("*.tf")))
    variables = dict(re.findall(r'(?ms)^variable "(\w+)" \{(.*?)^\}', text))
    return {
        "variables": list(variables),
        "required": [name for name, block in variables.items() if "\n  default " not in block],
        "outputs": re.findall(r'(?m)^output "(\w+)"', text),
    }


def monitoring() -> Json:
    """Return the template of alarms and dashboard, which the deployment makes from the limits."""
    home = "regrow.deploy" if Path("regrow/deploy").is_dir() else "infra"
    limits = import_module(f"{home}.monitoring.limits").read_limits()
    template = import_module(f"{home}.monitoring.template").template
    return dict(json.loads(template(limits, cluster="drill", topic_arn=TOPIC)))


def interface_of(template: Json) -> Json:
    """Return parameters, outputs and the names of resources."""
    parameters = template.get("Parameters", {}).items()
    return {
        "parameters": {
            name: {key: texts(declared[key]) for key in OF_PARAMETERS if key in declared}
            for name, declared in parameters
        },
        "required": [name for name, declared in parameters if "Default" not in declared],
        "outputs": {
            name: {key: output[key] for key in ("Value", "Export") if key in output}
            for name, output in template.get("Outputs", {}).items()
        },
        "resources": {
            name: {"type": resource["Type"], **dict(names_in(resource.get("Properties", {})))}
            for name, resource in template["Resources"].items()
        },
    }


def functions() -> Json:
    """Return the parts of the names of functions, roles and logs, and each function's trigger."""
    app = load_app().app
    queues = {source.name: getattr(source, "queue", "") for source in app.event_sources}
    return {
        "app": app.app_name,
        **{function.name: "" for function in app.pure_lambda_functions},
        **queues,
    }


def texts(value: Any) -> Any:
    """Convert the items of a list to strings, because CloudFormation treats them as strings."""
    return [str(item) for item in value] if isinstance(value, list) else value


def names_in(properties: Json) -> Iterator[tuple[str, Any]]:
    """Yield the physical names in a resource, its tags, and what an alarm watches."""
    for key, value in properties.items():
        match key:
            case "Tags":
                # Users cannot rely on a tag that has a condition.
                yield key, {str(tag["Key"]): tag["Value"] for tag in value if "!If" not in tag}
            case "Dimensions":
                yield key, {dimension["Name"]: dimension["Value"] for dimension in value}
            case "Metrics":
                yield key, [metric["Expression"] for metric in value]
            case "LifecycleHookSpecificationList":
                yield key, [hook["LifecycleHookName"] for hook in value]
            case "Content":
                yield "parameters of the document", sorted(value.get("parameters", {}))
            case _ if key.endswith("Name"):
                yield key, value


def cluster_file() -> Json:
    """Return the example cluster file with all its fields, and the stacks that result from it."""
    example = Path("infra", "cluster", "example.toml").read_text()
    text = re.sub("^# (?=[a-z_]+ = )", "", example, flags=re.MULTILINE)
    return {"text": text, "gives": stacks_of(text)}


def stacks_of(text: str) -> Json:
    """Return the parameters and settings that `make create` takes from a cluster file."""
    from infra.create import read_spec

    with TemporaryDirectory() as folder:
        file = Path(folder, "cluster.toml")
        file.write_text(text)
        Path(folder, "tune.sh").write_text("true\n")
        read = read_spec(file)
    names = ("name", "cluster", "workers", "network", "settings")
    limits = {limit.name: f"{limit.bound:g} in {limit.minutes} min" for limit in read.limits}
    told = read.listeners.parameters()
    return {**{name: getattr(read, name) for name in names}, "limits": limits, "tell": told}


def paths() -> Json:
    """Return the files that users run, copy or open."""
    return {pattern: sorted(map(str, Path().glob(pattern))) for pattern in OPENED}


def rights() -> Json:
    """Return the objects of each manifest, the subjects of each role, and each role's rights."""
    found: Json = {}
    for path in sorted(Path("infra", "kubernetes").rglob("*.yaml")):
        for thing in yaml.safe_load_all(path.read_text()):
            if thing:
                kept = {key: thing[key] for key in ("roleRef", "subjects") if key in thing}
                allowed = sorted(set(allowed_by(thing.get("rules", ()))))
                found[identity_of(path, thing)] = kept | ({"allows": allowed} if allowed else {})
    return found


def allowed_by(rules: Iterable[Json]) -> Iterator[str]:
    """Yield each request that the rules of a role allow, such as `get nodes`."""
    for rule in rules:
        names = rule.get("resourceNames", [""])
        groups, resources = rule.get("apiGroups", [""]), rule.get("resources", ())
        for verb, group, resource, name in product(rule["verbs"], groups, resources, names):
            yield f"{verb} {resource}{group and f'.{group}'} {name}".rstrip()


def identity_of(path: Path, thing: Mapping[str, Any]) -> str:
    """Return file, kind, namespace and name of an object."""
    metadata = thing["metadata"]
    return f"{path}: {thing['kind']} {metadata.get('namespace', '')}/{metadata['name']}"
