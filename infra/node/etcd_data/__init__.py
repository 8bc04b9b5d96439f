"""etcd's members and data: snapshots, restores and their rehearsal."""
