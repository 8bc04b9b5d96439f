"""Takes a cluster of `regrow create` to another version of Kubernetes."""
