"""Survive the loss of an Availability Zone. docs/how-it-works/zones.md explains how."""
