"""Benchmarks, and the tools that write pages and pictures. They are not in the wheel."""
