"""Drills in which etcd loses its quorum and is restored."""
