"""`regrow vsphere`: heal workers that are VMs of a vCenter. See docs/vsphere.md.

- `healer` runs the rounds and acts, and `status` only shows one round.
- `observer` reads the `facts` from Kubernetes and from `vcenter`.
- `decision`, `breakers` and `matching` are pure. `record` is what the Node's annotation keeps.
- `reports` writes the log, Node events and Slack messages.
"""
