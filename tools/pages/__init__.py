"""`python -m tools.pages` writes docs/reference/ from the code."""
