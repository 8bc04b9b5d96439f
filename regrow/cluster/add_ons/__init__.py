"""Reads, checks and applies the pod network and the add-ons."""
