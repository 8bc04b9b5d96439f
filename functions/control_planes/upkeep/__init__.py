"""Keep running control planes fit: renew their certificates, and free space in etcd."""
