"""etcd's quorum, members, snapshots and restores."""
