"""Run Command runs this file as root on any machine, to restart a service.

The command is `python3 /opt/regrow/node/services.py ACTION`. This file only makes its own folder
importable as a package, wherever the folder is. Then it runs `service_restarts`.
"""

import runpy
import sys
from pathlib import Path

if __name__ == "__main__":
    here = Path(__file__).resolve().parent
    sys.path[0] = str(here.parent)
    runpy.run_module(f"{here.name}.base.service_restarts", run_name="__main__", alter_sys=True)
