"""Drills of a zone outage."""
