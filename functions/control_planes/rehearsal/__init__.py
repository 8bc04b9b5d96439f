"""Prove that the cluster can be restored, while it still runs."""
