"""Drills in which control planes fail while etcd keeps its quorum, or need maintenance."""
