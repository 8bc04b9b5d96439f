"""`python -m infra.rights`: see lab.pages.rights."""

import sys

from lab.pages.rights import main

if __name__ == "__main__":
    sys.exit(main())
