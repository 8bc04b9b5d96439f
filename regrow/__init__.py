"""The command `regrow`.

- `cli` lists all commands, and `commands` has their options and their help.
- `cluster` makes a cluster from a file, and `existing` works on one that people already have.
- `deploy` installs the functions for both.
- `installation` calls the functions in AWS, and `texts` turns their answers into text.

An installed package carries the project in `regrow/project`. In a checkout, the project is the
folder above. Lambda needs the packages `functions` and `infra` at the top level, so this process
finds them in the same way.
"""

import sys
from pathlib import Path

_HERE = Path(__file__).resolve().parent
_PACKAGED_PROJECT = _HERE / "project"
PROJECT = _PACKAGED_PROJECT if (_PACKAGED_PROJECT).is_dir() else _HERE.parent
if str(PROJECT) not in sys.path:
    sys.path.insert(0, str(PROJECT))
