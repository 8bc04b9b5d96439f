"""Builds the machine images (AMIs) of a cluster, and finds and checks those that exist."""
