"""A name that released programs import. New code uses `chalice_project`."""

from infra.deployment.chalice_project import Network

__all__ = ["Network"]
