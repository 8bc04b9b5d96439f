"""A cluster that Regrow makes from a file."""
