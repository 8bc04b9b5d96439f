"""Remember the results of look-ups that moto repeats for each request.

moto lists its own directory to find a service, and inspects a class to find an action. The listing
holds a lock, so that all other requests wait for it. It also converts the names of all attributes
of a queue for each message. A deployment sends the same zip for each function, and moto decodes and
keeps each one, after it has tried to read it as a form.
"""

from __future__ import annotations

from functools import cache, lru_cache
from urllib.parse import parse_qsl

from moto import backends
from moto.awslambda import models as lambda_models
from moto.core import responses, utils
from moto.sqs import models as sqs_models

from lab.cloud.extension import replace

_LARGEST_FORM = 2**22
_decode_zip = lambda_models._zipfile_content


def install() -> None:
    """Replace these look-ups in moto by versions that remember their results."""
    services = tuple(backends.list_of_moto_modules())
    replace(backends, "list_of_moto_modules", lambda: services)
    replace(responses, "method_names_from_class", cache(utils.method_names_from_class))
    replace(sqs_models, "camelcase_to_underscores", cache(utils.camelcase_to_underscores))
    replace(lambda_models, "_zipfile_content", lru_cache(maxsize=1)(_decode_zip))
    replace(responses, "parse_qsl", _fields)


def _fields(body: str, *, keep_blank_values: bool) -> list[tuple[str, str]]:
    return [] if len(body) > _LARGEST_FORM else parse_qsl(body, keep_blank_values)
