"""The quick loader gives the same models as botocore's own."""

from __future__ import annotations

import pytest
from botocore.exceptions import DataNotFoundError
from botocore.loaders import Loader

from functions.clients.aws_models import QuickLoader


@pytest.mark.parametrize("kind", ["service-2", "paginators-1", "endpoint-rule-set-1"])
@pytest.mark.parametrize("service", ["autoscaling", "dynamodb", "ec2"])
def test_a_model_is_the_same_as_from_botocore(service: str, kind: str) -> None:
    expected = Loader().load_service_model(service, kind)
    assert QuickLoader().load_service_model(service, kind) == expected


@pytest.mark.parametrize(("service", "kind"), [("ec3", "service-2"), ("sqs", "waiters-2")])
def test_a_missing_model_is_not_found(service: str, kind: str) -> None:
    with pytest.raises(DataNotFoundError):
        QuickLoader().load_service_model(service, kind)
