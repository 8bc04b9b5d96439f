"""The command `regrow`.

`cli` lists all commands. They are in these modules:

- `reading` has the commands that change nothing, such as `status` and `history`.
- `acting` has those that send a request to the functions, such as `pause` and `drill`.
- `installing`, `healing`, `secure_joins` and `uninstalling` work on an existing cluster.
- `clusters` creates and removes whole clusters, and deploys new versions of the functions.
- `local` starts the local cluster.

`installation` calls the functions in AWS. The modules named `*_text` turn their answers into text.

An installed package carries the project in `regrow/project`. In a checkout, the project is the
folder above. Lambda needs the packages `functions` and `infra` at the top level, so this process
finds them in the same way.
"""

import sys
from pathlib import Path

__version__ = "0.1.0"

_HERE = Path(__file__).resolve().parent
_PACKAGED_PROJECT = _HERE / "project"
PROJECT = _PACKAGED_PROJECT if (_PACKAGED_PROJECT).is_dir() else _HERE.parent
if str(PROJECT) not in sys.path:
    sys.path.insert(0, str(PROJECT))
