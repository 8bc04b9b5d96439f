"""Reads a cluster's file."""
