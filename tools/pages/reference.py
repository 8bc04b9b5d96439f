"""The pages of docs/reference/. Most are a template of this folder, filled with facts of the code.

All links in the templates and in those facts are relative to docs/reference/.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

from jinja2 import Environment, FileSystemLoader, StrictUndefined

from functions import catalogue, setting_defaults, stored_names
from functions.domain.alerts import urgency
from lab.paths import CHECKOUT
from regrow import errors
from regrow.aws.template_files import resources
from regrow.deploy.monitoring.limits import read_limits
from regrow.deploy.monitoring.metrics import source_of
from regrow.texts.runbook_text import alerts
from tools.bench import month
from tools.bench.stored import load
from tools.pages import cluster_files, commands, json_fields, rights

FOLDER = CHECKOUT / "docs/reference"
_TEMPLATES = Environment(  # noqa: S701 (The pages are Markdown, and have no text of users.)
    loader=FileSystemLoader(Path(__file__).with_name("templates")),
    undefined=StrictUndefined,
    trim_blocks=True,
    lstrip_blocks=True,
)


def _filled(name: str, **facts: object) -> str:
    text = _TEMPLATES.get_template(f"{name}.jinja").render(facts).rstrip()
    return f"{text}\n\n<!-- `python -m tools.pages` writes this page. Do not edit it. -->\n"


_FACTS: dict[str, dict[str, object]] = {
    "commands.md": {"commands": commands, "errors": errors},
    "json.md": {"json": json_fields},
    "files.md": {"files": cluster_files},
    "settings.md": {
        "rows": setting_defaults,
        "catalogue": catalogue,
        "names_of": stored_names.names_of,
    },
    "alerts.md": {"alerts": alerts, "urgency": urgency},
    "alarms.md": {"read_limits": read_limits, "source_of": source_of, "urgency": urgency},
    "resources.md": {"templates": rights.TEMPLATES, "resources": resources},
}
PAGES: dict[str, Callable[[], str]] = {
    **{name: partial(_filled, name, **facts) for name, facts in _FACTS.items()},
    "rights.md": rights.page,
    "calls.md": lambda: "".join(f"{line}\n" for line in month.page(load())),
}
"""For each file, the function that returns its text."""
