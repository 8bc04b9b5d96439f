"""Drills in which a worker dies, hangs or only seems to."""
