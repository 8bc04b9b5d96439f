"""Elastic Load Balancing.

Network load balancers really check their targets, forward connections and drain. Classic load
balancers only list their instances.

`balancer_api` keeps the settings in moto, and `plan` reads them from there. `balancer` follows the
plan. It uses `probes` for health checks, and `forwarding` for connections.
"""
