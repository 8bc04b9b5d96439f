"""Measure how the time of each function grows with the cluster. This needs no world."""
