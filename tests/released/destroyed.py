"""Record which machines and pods a release destroys in each scene of `scenes.py`.

`make release` does this through `record.py`. After you have added or changed a scene, run
`python -m tests.released.destroyed`. It plays today's scenes with the code of each release.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tomllib
from contextlib import chdir
from pathlib import Path
from tempfile import TemporaryDirectory

from click.testing import CliRunner

from regrow.commands.init import init
from tests.released.kubernetes_api import Json
from tests.released.playing import Play
from tests.released.scenes import SCENES

FOLDER = Path(__file__).parent
DEFAULT: Json = {"variables": {}, "survives_zones": False}
RECORD = """
import json
from tests.released.destroyed import destroyed
print(json.dumps(destroyed(), indent=1, sort_keys=True))
"""


def of_init() -> Json:
    """Return the configuration of a cluster whose file `regrow init` has written."""
    with TemporaryDirectory() as folder, chdir(folder):
        CliRunner().invoke(init, ["drill"], catch_exceptions=False)
        file = tomllib.loads(Path("drill.toml").read_text())
    variables = {name: str(value) for name, value in file["settings"].items()}
    variables["REGROW_RESTORE"] = file["restore"]
    if file["back_up_authorities"]:
        variables["REGROW_AUTHORITIES_KEY"] = "alias/regrow-drill"
    return {"variables": variables, "survives_zones": file["survive_zones"]}


def played(scene: str, configuration: Json) -> Json:
    return dict(SCENES[scene](Play(**configuration)).destroyed())


def destroyed() -> Json:
    """Return both configurations of this checkout, and what it destroys with each."""
    configurations = {"default": DEFAULT, "init": of_init()}
    scenes = {
        scene: {name: played(scene, one) for name, one in configurations.items()}
        for scene in SCENES
    }
    return {"configurations": configurations, "scenes": scenes}


def destroyed_by(release: str) -> str:
    """Play today's scenes with the code and the fake world of a release, and return the record."""
    archive = subprocess.check_output(["git", "archive", release], cwd=FOLDER.parents[1])
    with TemporaryDirectory() as copy:
        subprocess.run(["tar", "-x", "-C", copy], input=archive, check=True)
        for name in ("destroyed.py", "playing.py", "scenes.py"):
            text = (FOLDER / name).read_text()
            if not Path(copy, "tests/faults/helpers").exists():
                text = text.replace("helpers.operator_actions", "operating")
                text = text.replace("from tests.faults.helpers.", "from tests.faults.")
            if not Path(copy, "tests/model").exists():
                text = text.replace("from tests.model.", "from tests.unit.functions.")
            Path(copy, "tests/released", name).write_text(text)
        return subprocess.check_output([sys.executable, "-c", RECORD], cwd=copy, text=True)


def records() -> dict[str, Json]:
    """Return the record of each release that has one. Those before 0.2.0 have none."""
    files = sorted(FOLDER.glob("*/destroyed.json"))
    return {file.parent.name: json.loads(file.read_text()) for file in files}


if __name__ == "__main__":
    for commit in records():
        (FOLDER / commit / "destroyed.json").write_text(destroyed_by(commit))
