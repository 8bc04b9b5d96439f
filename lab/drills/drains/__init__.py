"""Drills in which a worker is drained before AWS terminates or stops it."""
