"""Drills of `regrow renew`."""
