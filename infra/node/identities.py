"""`python3 -m node.identities` is the command that users know. See `function_credentials.py`."""

import sys

from .base.function_credentials import main

if __name__ == "__main__":
    sys.exit(main())
