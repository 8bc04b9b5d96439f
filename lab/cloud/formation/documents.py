"""CloudFormation's command documents.

moto accepts only text as content, and replaces a document at every update.
"""

# ruff: noqa: ARG003 - moto fixes the arguments
from __future__ import annotations

import json
from typing import Any

from moto.core.common_models import CloudFormationModel
from moto.ssm.models import Document, SimpleSystemManagerBackend, ssm_backends

from lab.cloud.formation.typed import Typed


class DocumentResource(Typed, CloudFormationModel):
    """`AWS::SSM::Document`. Its content may be a mapping, and both update methods work."""

    TYPE = "AWS::SSM::Document"
    NAMED_BY = "Name"

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> Document:
        properties = cloudformation_json["Properties"]
        documents = _backend(account_id, region_name).create_document(
            content=_text(properties["Content"]),
            requires=properties.get("Requires"),
            attachments=properties.get("Attachments"),
            name=properties.get("Name", resource_name),
            version_name=properties.get("VersionName"),
            document_type=properties.get("DocumentType", "Command"),
            document_format=properties.get("DocumentFormat", "JSON"),
            target_type=properties.get("TargetType"),
            tags=properties.get("Tags"),
        )
        return documents.get_default_version()

    @classmethod
    def update_from_cloudformation_json(
        cls,
        original_resource: Any,
        new_resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
    ) -> Document:
        """Create a new default version if `UpdateMethod` is `NewVersion`.

        Otherwise, or with a new name, replace the document.
        """
        properties = cloudformation_json["Properties"]
        backend = _backend(account_id, region_name)
        name = original_resource.name
        new_name = properties.get("Name", name)
        if properties.get("UpdateMethod") != "NewVersion" or new_name != name:
            backend.delete_document(name, "", "", force=True)
            return cls.create_from_cloudformation_json(
                new_name, cloudformation_json, account_id, region_name
            )
        documents = backend._get_documents(name)
        content = _text(properties["Content"])
        if content != documents.get_default_version().content:
            # moto refuses the content of any version. AWS refuses only that of the latest, as
            # Terraform's provider assumes (hashicorp/terraform#13491).
            earlier = {
                number: documents.versions.pop(number)
                for number in list(documents.versions)
                if number not in (documents.default_version, documents.latest_version)
            }
            updated = backend.update_document(
                content=content,
                attachments=properties.get("Attachments"),
                name=name,
                version_name=properties.get("VersionName"),
                document_version="$LATEST",
                document_format=properties.get("DocumentFormat", "JSON"),
                target_type=properties.get("TargetType"),
            )
            documents.versions.update(earlier)
            backend.update_document_default_version(name, updated["DocumentVersion"])
        return documents.get_default_version()

    @classmethod
    def delete_from_cloudformation_json(
        cls, resource_name: str, cloudformation_json: Any, account_id: str, region_name: str
    ) -> None:
        _backend(account_id, region_name).delete_document(resource_name, "", "", force=True)


def _backend(account_id: str, region_name: str) -> SimpleSystemManagerBackend:
    return ssm_backends[account_id][region_name]


def _text(content: Any) -> str:
    """Return a document's content as text. Content that is not yet text becomes JSON."""
    return content if isinstance(content, str) else json.dumps(content)


RESOURCES = (DocumentResource,)
