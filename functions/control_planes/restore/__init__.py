"""Bring etcd back after it has lost its quorum."""
