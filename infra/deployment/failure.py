"""A name that released programs import. New code uses `errors`."""

from infra.deployment.errors import DeploymentError

__all__ = ["DeploymentError"]
