"""The light world: a cluster that needs no root, no namespaces and no compiler.

etcd, Kubernetes' servers and the deployed functions are real, and run on loopback. Machines with
their kubelets and volumes are played. `regrow demo` runs here, and so do tests that need a real
scheduler.

- `world` starts and stops it, and `first_process` is what then runs.
- `cluster` is what the demo and tests use.
"""
