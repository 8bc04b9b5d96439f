"""Record which machines and pods the newest release destroys in each scene of `scenes.py`.

`make release` does this through `record.py`. After you have added or changed a scene, run
`python -m tests.released.destroyed`. It plays today's scenes with the code of that release.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import tomllib
from contextlib import chdir
from pathlib import Path
from tempfile import TemporaryDirectory

from click.testing import CliRunner

from lab.releases import RELEASED
from regrow.commands.init import init
from tests.released.kubernetes_api import Json
from tests.released.playing import Play
from tests.released.scenes import SCENES

FOLDER = Path(__file__).parent
FILE = FOLDER / "destroyed.json"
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
    variables = {name: str(value) for name, value in file.get("settings", {}).items()}
    variables["REGROW_RESTORE"] = file["restore"]
    if file.get("back_up_authorities", True):
        variables["REGROW_AUTHORITIES_KEY"] = "alias/regrow-drill"
    return {"variables": variables, "survives_zones": file.get("survive_zones", True)}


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
        for name in ("playing.py", "scenes.py"):
            shutil.copy(FOLDER / name, Path(copy, "tests/released"))
        return subprocess.check_output([sys.executable, "-c", RECORD], cwd=copy, text=True)


if __name__ == "__main__":
    FILE.write_text(destroyed_by(RELEASED))
