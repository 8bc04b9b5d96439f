"""CloudFormation's templates of AWS FIS, which moto lacks."""

# ruff: noqa: ARG003 - moto fixes the arguments
from __future__ import annotations

from typing import Any

from moto.core.common_models import CloudFormationModel
from moto.fis.models import fis_backends

from lab.cloud.formation.typed import Typed


class ExperimentResource(Typed, CloudFormationModel):
    TYPE = "AWS::FIS::ExperimentTemplate"

    def __init__(self, template_id: str) -> None:
        self.physical_resource_id = template_id

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> ExperimentResource:
        given = cloudformation_json["Properties"]
        template = fis_backends[account_id][region_name].create_experiment_template(
            client_token=resource_name,
            description=given["Description"],
            stop_conditions=[_as_in_api(one) for one in given["StopConditions"]],
            targets={name: _as_in_api(one) for name, one in given["Targets"].items()},
            actions={name: _as_in_api(one) for name, one in given["Actions"].items()},
            role_arn=given["RoleArn"],
            tags=given.get("Tags"),
        )
        return cls(template["id"])

    def delete(self, account_id: str, region_name: str) -> None:
        fis_backends[account_id][region_name].delete_experiment_template(self.physical_resource_id)


def _as_in_api(part: dict[str, Any]) -> dict[str, Any]:
    """The API begins its names with a small letter. The keys of maps stay as they are."""
    return {
        name[0].lower() + name[1:]: list(map(_as_in_api, value)) if name == "Filters" else value
        for name, value in part.items()
    }


RESOURCES = (ExperimentResource,)
