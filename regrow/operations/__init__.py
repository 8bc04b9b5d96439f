"""What the commands do with an installation's functions."""
