"""`python -m infra.monitoring`: see lab.pages.limits."""

from lab.pages.limits import main

if __name__ == "__main__":
    main()
