"""The package's copy of `kubernetes` offers all that the library offers."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import kubernetes
import pytest

from regrow.deploy.packaging.lazy_imports import defer_imports


@pytest.fixture(scope="module")
def task(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("task")
    library = Path(kubernetes.__file__).parent
    shutil.copytree(library, folder / "kubernetes", ignore=shutil.ignore_patterns("__pycache__"))
    defer_imports(folder / "kubernetes")
    return folder


def printed(code: str, folder: Path) -> str:
    command = [sys.executable, "-B", "-c", f"import sys, kubernetes\n{code}"]
    return subprocess.check_output(command, cwd=folder, text=True).strip()


def test_every_class_of_the_library_is_still_there(task: Path) -> None:
    classes = {name: it for name, it in vars(kubernetes.client).items() if isinstance(it, type)}
    code = f"for name in {list(classes)}: print(getattr(kubernetes.client, name).__module__)"
    assert printed(code, task).split() == [it.__module__ for it in classes.values()]


def test_a_model_is_loaded_on_first_use_and_an_unknown_name_is_missing(task: Path) -> None:
    code = """
from kubernetes import client
client.CoreV1Api(client.ApiClient())
print("kubernetes.client.models.v1_pod" in sys.modules)
print(client.models.V1Pod is client.V1Pod, hasattr(client, "V1Pot"))
"""
    assert printed(code, task).split() == ["False", "True", "False"]


@pytest.mark.parametrize(
    ("no_proxy", "manager"), [("other.example", "ProxyManager"), ("api.example", "PoolManager")]
)
def test_the_exceptions_of_a_proxy_still_count(no_proxy: str, manager: str, task: Path) -> None:
    code = f"""
settings = kubernetes.client.Configuration()
settings.host = "https://api.example"
settings.proxy, settings.no_proxy = "http://proxy.example", {no_proxy!r}
print(type(kubernetes.client.ApiClient(settings).rest_client.pool_manager).__name__)
"""
    assert printed(code, task) == manager
