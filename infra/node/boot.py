"""User data runs this file as root to make the machine a Node.

The command is `python3 /opt/regrow/node/boot.py --cluster NAME --role worker ...`. This file only
makes its own folder importable as a package, wherever the folder is. Then it runs `roles`.
"""

import runpy
import sys
from pathlib import Path

if __name__ == "__main__":
    here = Path(__file__).resolve().parent
    sys.path[0] = str(here.parent)
    runpy.run_module(f"{here.name}.joining.roles", run_name="__main__", alter_sys=True)
