"""`python -m bench`: see tools.bench."""

import sys

from tools.bench.__main__ import main

sys.exit(main())
