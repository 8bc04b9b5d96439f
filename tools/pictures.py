"""Make the pictures of the README and the manual from real runs.

The picture of `status` needs root for a local cluster. The screenshot of a drill needs Chromium.
"""

from __future__ import annotations

import argparse
import os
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
from lab import versions
from lab.cluster import Cluster
from lab.drills.helpers.restore_setup import await_regular_snapshot
from lab.drills.records import RECORDS
from lab.paths import CHECKOUT, WorldError
from lab.progress import Progress
from regrow.checks.alerts import Subscriber
from tools.recording import recording

PICTURES = CHECKOUT / "docs" / "pictures"
_WORLD = "example"
_WIDTH = 110
_HEALTHY_WITHIN_S = 300.0


def main() -> int:
    pictures = {"demo": _record_demo, "status": _draw_status, "drill": _screenshot_drill}
    parser = argparse.ArgumentParser(prog="python -m tools.pictures", description=__doc__)
    parser.add_argument("--only", choices=pictures, help="make only this picture")
    only = parser.parse_args().only
    for name in [only] if only else pictures:
        pictures[name]()
    Progress().say(f"written: {PICTURES}")
    return 0


def _record_demo() -> None:
    """Record `regrow demo` up to its verdict. The lines after that name files of this computer."""
    lines, began = [(0.0, "$ regrow demo")], time.monotonic()
    command = [sys.executable, "-u", "-m", "regrow", "demo"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, encoding="utf-8") as demo:
        lines += [(time.monotonic() - began, line.rstrip()) for line in demo.stdout or ()]
    if demo.returncode:
        raise WorldError("The demo has failed. Run `regrow demo` to see why.")
    verdict = next(index for index, (_, line) in enumerate(lines) if line.startswith("Healed"))
    (PICTURES / "demo.svg").write_text(recording("regrow demo", lines[: verdict + 1]))


def _draw_status() -> None:
    """Draw `regrow status` for a cluster with a supported version, backups and alert receiver."""
    os.environ[versions.VARIABLE] = versions.OFFERED[-1].minor
    cluster = local_cluster.up(_WORLD, delays="instant", workers=3, progress=Progress())
    try:
        file = local_cluster.description_file(cluster).read_text()
        local_cluster.create(cluster, f"back_up_authorities = true\n{file}", Progress())
        await_regular_snapshot(cluster)
        Subscriber(cluster.session, cluster.topic_arn(), region=cluster.session.region_name)
        wait = [sys.executable, "-m", "regrow", "status", "--wait"]
        subprocess.run(wait, env=cluster.environment, check=True, timeout=_HEALTHY_WITHIN_S)
        status = _run_regrow(cluster, "status")
    finally:
        cluster.world.down()
    _draw("regrow status", status, PICTURES / "status.svg")


def _screenshot_drill() -> None:
    _take_screenshot(RECORDS / "worker.html", PICTURES / "drill.png")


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
