"""The plans for a control plane and its etcd member. Pure."""
