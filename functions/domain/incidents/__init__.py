"""Incidents: what happened to a machine, why, and what that did to workloads."""
