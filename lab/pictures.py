"""`python -m lab.pictures`: make the pictures of the README.

A local cluster loses a worker for them. Regrow is paused, so that the commands still show the
trouble while the pictures are made. The picture of the drill's page needs Chromium.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import time
from io import StringIO
from pathlib import Path

from rich.console import Console
from rich.text import Text

from lab import cluster as local_cluster
from lab.cluster import Cluster
from lab.drills.records import RECORDS
from lab.paths import CHECKOUT, WorldError
from lab.progress import Progress

PICTURES = CHECKOUT / "docs" / "pictures"
_WORLD = "pictures"
_WIDTH = 110
_TROUBLE_WITHIN_S = 60.0


def main() -> int:
    """Start a cluster, terminate a worker, and write the three pictures to `PICTURES`."""
    progress = Progress()
    PICTURES.mkdir(exist_ok=True)
    cluster = local_cluster.up(_WORLD, delays="instant", workers=3, progress=progress)
    try:
        pause = ["pause", "--for", "1h", "--reason", "network maintenance", "--yes"]
        subprocess.run(
            [sys.executable, "-m", "regrow", *pause], env=cluster.environment, check=True
        )
        workers = cluster.workers()["Instances"]
        victim = workers[0]["InstanceId"]
        cluster.client("ec2").terminate_instances(InstanceIds=[victim])
        deadline = time.monotonic() + _TROUBLE_WITHIN_S
        while "1 dead" not in (status := _run_regrow(cluster, "status")):
            if time.monotonic() > deadline:
                raise WorldError(f"`regrow status` did not show the terminated worker {victim}.")
        explanation = _run_regrow(cluster, "explain", victim)
    finally:
        cluster.world.down()
    _draw("regrow status", status, PICTURES / "status.svg")
    _draw(f"regrow explain {victim}", explanation, PICTURES / "explain.svg")
    _take_screenshot(RECORDS / "worker.html", PICTURES / "drill.png")
    progress.say(f"written: {PICTURES}")
    return 0


def _run_regrow(cluster: Cluster, *arguments: str) -> str:
    """Return the output of `regrow` in a terminal, with its colours."""
    command = " ".join([sys.executable, "-m", "regrow", *arguments])
    in_terminal = ["script", "--quiet", "--return", "--command", command, "/dev/null"]
    environment = cluster.environment | {"COLUMNS": str(_WIDTH), "TERM": "xterm-256color"}
    done = subprocess.run(in_terminal, env=environment, capture_output=True, text=True, check=False)
    return done.stdout.replace("\r", "")


def _draw(title: str, text: str, file: Path) -> None:
    """Write terminal output with its colours to an SVG file, without its `@font-face` rules."""
    console = Console(record=True, width=_WIDTH, file=StringIO())
    console.print(Text.from_ansi(text.rstrip()))
    picture = console.export_svg(title=title, unique_id=file.stem)
    without_fonts = re.sub(r"@font-face \{.*?\}\s*", "", picture, flags=re.DOTALL)
    file.write_text(without_fonts)


def _take_screenshot(page: Path, file: Path) -> None:
    """Write a picture of an HTML page. Raise WorldError if Chromium or the page is missing."""
    browser = shutil.which("chromium")
    if browser is None or not page.exists():
        raise WorldError("This needs Chromium, and a drill: `make drill` writes its page.")
    options = ["--headless=new", "--no-sandbox", "--hide-scrollbars", "--window-size=900,560"]
    command = [browser, *options, f"--screenshot={file}", page.as_uri()]
    subprocess.run(command, check=True, capture_output=True)


if __name__ == "__main__":
    sys.exit(main())
