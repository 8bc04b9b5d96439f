"""Drills that create, configure and upgrade a cluster, or upgrade Regrow."""
