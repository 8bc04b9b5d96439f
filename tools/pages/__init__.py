"""Writes the pages of the manual that follow from templates and limits."""
