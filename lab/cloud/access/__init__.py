"""IAM: decide about each request to the local AWS before the request is carried out.

A request of a role's session passes these modules in order:

1. `gate` receives the request, and `sessions` finds the caller.
2. `calls` reads the operation and its parameters.
3. `services` lists the actions and resources that the call needs.
4. `authority` decides about each of them, by the role's `policies`.
5. `refusals` answers a denied call. `trail` logs an allowed call, which then goes to moto.
"""
