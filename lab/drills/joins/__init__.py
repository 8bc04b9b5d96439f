"""Drills in which a machine fails to join, or must not join."""
