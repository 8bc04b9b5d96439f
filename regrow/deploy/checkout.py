"""Makes `chalice deploy --stage NAME` and `chalice invoke` work in the checkout.

chalice reads the stages of a project from `.chalice/config.json`. It records in `.chalice/deployed`
what it has made. Regrow deploys from a copy of the project. So the copy and the checkout share
both. Git ignores them.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from regrow.basics.errors import DeploymentError
from regrow.deploy.packaging.chalice_project import APP_NAME, Project


def share_stage(project: Project, checkout: Path) -> None:
    """Write the stage's configuration into the checkout, and share the checkout's records.

    The project must be configured already. The stages of other clusters stay as they are. A folder
    that has the app but is no chalice project stays as it is too.
    """
    if not is_chalice_project(checkout):
        return
    write_stage(project.stage, project.configured(), checkout)
    shared_records = checkout / ".chalice" / "deployed"
    _share_records(project.state_file.parent, shared_records)


def is_chalice_project(folder: Path) -> bool:
    return _file(folder).parent.is_dir()


def read_stage(name: str, checkout: Path) -> dict[str, Any]:
    """Return the configuration of a stage, which is empty if the checkout has none."""
    return dict(_read(checkout).get("stages", {}).get(name, {}))


def write_stage(name: str, stage: Mapping[str, Any], checkout: Path) -> None:
    configuration = _read(checkout)
    configuration.setdefault("stages", {})[name] = stage
    _write(checkout, configuration)


def change_shared_variables(
    checkout: Path, topic_arn: str, change: Callable[[Mapping[str, str]], Mapping[str, str]]
) -> None:
    """Repeat a change of the functions' variables, so that `chalice deploy` does not undo it.

    The topic identifies the stage, because another account may have a cluster of the same name.
    """
    configuration = _read(checkout)
    for stage in configuration.get("stages", {}).values():
        variables = stage.get("environment_variables", {})
        if variables.get("REGROW_TOPIC_ARN") == topic_arn:
            stage["environment_variables"] = change(variables)
            _write(checkout, configuration)


def forget_stage(stage: str, checkout: Path) -> None:
    """Remove the stage from the checkout's configuration, once its functions are deleted."""
    configuration = _read(checkout)
    removed = configuration.get("stages", {}).pop(stage, None)
    if removed:
        _write(checkout, configuration)


def _share_records(own: Path, shared: Path) -> None:
    """Replace the copy's folder of records, `own`, by a link to the checkout's folder, `shared`.

    Records that an earlier version left in `own` move to `shared`. If both folders have a file of
    the same name, the file in `shared` stays.
    """
    if own.is_symlink():
        return
    shared.mkdir(parents=True, exist_ok=True)
    if own.exists():
        for file in own.iterdir():
            if not (shared / file.name).exists():
                shutil.move(file, shared)
        shutil.rmtree(own)
    own.symlink_to(shared, target_is_directory=True)


def _read(checkout: Path) -> dict[str, Any]:
    """Return the checkout's chalice configuration. Raise DeploymentError if it is not JSON."""
    file = _file(checkout)
    if not file.exists():
        return {"version": "2.0", "app_name": APP_NAME, "stages": {}}
    try:
        found: dict[str, Any] = json.loads(file.read_text())
    except ValueError as error:
        raise DeploymentError(f"{file} is not valid JSON: {error}") from error
    return found


def _write(checkout: Path, configuration: dict[str, Any]) -> None:
    text = json.dumps(configuration, indent=2) + "\n"
    _file(checkout).write_text(text)


def _file(checkout: Path) -> Path:
    return checkout / ".chalice" / "config.json"
