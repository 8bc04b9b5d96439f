"""Checks, plans, creates and removes a whole cluster."""
