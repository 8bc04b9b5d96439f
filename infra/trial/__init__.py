"""What `regrow trial` has in AWS beside its cluster, above all the function that removes it."""
