"""The pass over all control planes, which share one etcd."""
