"""EC2: instances that are real local machines, with their power, metadata and credentials.

`ec2_api` reads a request, and the backend in `ec2` validates it. `power` then starts or ends the
machine on a timer, so the API answers before the machine has changed.

To cause trouble for an instance, use `hosts_api` for a dead host or network. Use `maintenance_api`
for a scheduled event, and `experiments` for a Spot interruption.
"""
