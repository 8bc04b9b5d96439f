"""Remember the results of look-ups that moto repeats for each request.

moto lists its own directory to find a service, and inspects a class to find an action. The listing
holds a lock, so that all other requests wait for it. It also converts the names of all attributes
of a queue for each message.
"""

from __future__ import annotations

from functools import cache

from moto import backends
from moto.core import responses, utils
from moto.sqs import models as sqs_models

from lab.cloud.extension import replace


def install() -> None:
    """Replace these look-ups in moto by versions that remember their results."""
    services = tuple(backends.list_of_moto_modules())
    replace(backends, "list_of_moto_modules", lambda: services)
    replace(responses, "method_names_from_class", cache(utils.method_names_from_class))
    replace(sqs_models, "camelcase_to_underscores", cache(utils.camelcase_to_underscores))
