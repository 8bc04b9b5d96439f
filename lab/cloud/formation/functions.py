"""CloudFormation's Lambda functions, with the properties that moto ignores.

These are the settings for loops and for asynchronous invocations.
"""

# ruff: noqa: ARG003 - moto fixes the arguments
from __future__ import annotations

from typing import Any

from moto.awslambda.models import LambdaBackend, LambdaFunction, lambda_backends
from moto.core.common_models import CloudFormationModel

from lab.cloud.formation.typed import Typed


class FunctionResource(Typed, CloudFormationModel):
    """`AWS::Lambda::Function`. moto creates the function, and this class adds `RecursiveLoop`."""

    TYPE = "AWS::Lambda::Function"
    NAMED_BY = "FunctionName"

    @classmethod
    def has_cfn_attr(cls, attr: str) -> bool:
        return bool(LambdaFunction.has_cfn_attr(attr))

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> LambdaFunction:
        function = LambdaFunction.create_from_cloudformation_json(
            resource_name, cloudformation_json, account_id, region_name
        )
        return _with_loops(function, cloudformation_json)

    @classmethod
    def update_from_cloudformation_json(
        cls,
        original_resource: Any,
        new_resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
    ) -> LambdaFunction:
        function = LambdaFunction.update_from_cloudformation_json(
            original_resource, new_resource_name, cloudformation_json, account_id, region_name
        )
        return _with_loops(function, cloudformation_json)

    @classmethod
    def delete_from_cloudformation_json(
        cls, resource_name: str, cloudformation_json: Any, account_id: str, region_name: str
    ) -> None:
        _backend(account_id, region_name).delete_function(resource_name)


class AsynchronousCalls(Typed, CloudFormationModel):
    """`AWS::Lambda::EventInvokeConfig`. Its physical id is `<function>|$LATEST`."""

    TYPE = "AWS::Lambda::EventInvokeConfig"

    def __init__(self, function: str) -> None:
        self.physical_resource_id = f"{function}|$LATEST"

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> AsynchronousCalls:
        properties = dict(cloudformation_json["Properties"])
        function = properties.pop("FunctionName")
        _backend(account_id, region_name).put_function_event_invoke_config(function, properties)
        return cls(function)

    @classmethod
    def delete_from_cloudformation_json(
        cls, resource_name: str, cloudformation_json: Any, account_id: str, region_name: str
    ) -> None:
        function = resource_name.partition("|")[0]
        backend = _backend(account_id, region_name)
        # moto deletes resources in any order, and these settings end with their function.
        if any(each.function_name == function for each in backend.list_functions()):
            backend.delete_function_event_invoke_config(function)


def _with_loops(function: Any, resource: Any) -> LambdaFunction:
    """Store the function's setting for loops. By default, Lambda stops them."""
    function.recursive_loop = resource["Properties"].get("RecursiveLoop", "Terminate")
    return function


def _backend(account_id: str, region_name: str) -> LambdaBackend:
    return lambda_backends[account_id][region_name]


RESOURCES = (FunctionResource, AsynchronousCalls)
