"""Let the package's copy of the `kubernetes` library import each part on its first use.

The library imports all its APIs and models at once, which are over 800 modules. The functions use
a few APIs and no model. Only imports are rewritten.
"""

from __future__ import annotations

import ast
from pathlib import Path

_PACKAGES = ("", "client", "client/api", "client/models", "utils")
_ON_FIRST_USE = """

def __getattr__(name):
    from importlib import import_module

    if name not in _ORIGINS:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    if _ORIGINS[name] is None:
        return import_module(f".{name}", __name__)
    return getattr(import_module(_ORIGINS[name]), name)
"""
# The library imports all of `requests` for this function, and calls it only if there is a proxy.
_PROXY_IMPORT = "from requests.utils import should_bypass_proxies\n"
_PROXY_FUNCTION = f"""
def should_bypass_proxies(*arguments, **options):
    {_PROXY_IMPORT}
    return should_bypass_proxies(*arguments, **options)
"""


def defer_imports(library: Path) -> None:
    """Rewrite the imports in this folder of the `kubernetes` library."""
    for package in _PACKAGES:
        file = library / package / "__init__.py"
        file.write_text(_deferred(file.read_text()))
    rest = library / "client" / "rest.py"
    rest.write_text(rest.read_text().replace(_PROXY_IMPORT, _PROXY_FUNCTION))


def _deferred(source: str) -> str:
    """Replace each `from … import …` by an entry for the module's `__getattr__` (PEP 562).

    The origin of a name is its module, or None after `from . import NAME`. Comments stay, because
    they have the licence.
    """
    lines = source.splitlines(keepends=True)
    origins: dict[str, str | None] = {}
    for statement in reversed(ast.parse(source).body):
        if isinstance(statement, ast.ImportFrom) and statement.module != "__future__":
            origins |= {alias.name: statement.module for alias in statement.names}
            del lines[statement.lineno - 1 : statement.end_lineno]
    notice = "# Changed by Regrow: these names are imported on first use."
    return f"{''.join(lines)}\n{notice}\n_ORIGINS = {origins!r}\n{_ON_FIRST_USE}"
