"""The name under which regrow/operations/following.py imports `incidents`."""

from functions.domain.incidents.incidents import incidents as incidents
