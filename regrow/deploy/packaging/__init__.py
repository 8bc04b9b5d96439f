"""Builds the zip of the functions, and the programs that travel to control planes."""
