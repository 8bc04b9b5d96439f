"""Run this file as root to prepare a stock machine as a Node.

The command is `python3 infra/node/prepare.py --kubernetes 1.36.3`. This file only makes its own
folder importable as a package, wherever the folder is. Then it runs `prepare_image`.
"""

import runpy
import sys
from pathlib import Path

if __name__ == "__main__":
    here = Path(__file__).resolve().parent
    sys.path[0] = str(here.parent)
    runpy.run_module(f"{here.name}.image.prepare_image", run_name="__main__", alter_sys=True)
