"""Deploys Regrow's functions into an account."""
