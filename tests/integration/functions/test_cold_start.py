"""A new `remediate` loads only what its first pass needs, because the rest delays a cordon."""

from __future__ import annotations

import pytest

from lab.paths import CHECKOUT
from tools.bench.cold_start import first_pass, package_of


@pytest.fixture(scope="module")
def modules() -> list[str]:
    return first_pass(package_of(CHECKOUT)).modules


def below(package: str, modules: list[str]) -> list[str]:
    return [name for name in modules if name.startswith(f"{package}.")]


def test_a_pass_loads_only_the_apis_of_kubernetes_that_it_calls(modules: list[str]) -> None:
    assert "kubernetes.client.api.core_v1_api" in modules
    assert "kubernetes.client.api.apps_v1_api" not in modules
    assert below("kubernetes.client.models", modules) == []


@pytest.mark.parametrize(
    "library", ["boto3", "cryptography", "oauthlib", "requests", "websocket", "yaml", "zoneinfo"]
)
def test_a_pass_does_not_load_a_library_that_it_does_not_use(
    library: str, modules: list[str]
) -> None:
    assert library not in modules


def test_a_pass_does_not_load_the_code_of_other_functions(modules: list[str]) -> None:
    assert "functions.reconcile.instance_pass" in modules
    assert "functions.sweep.sweep" not in modules
    assert below("functions.admin", modules) == below("functions.join", modules) == []
