"""`regrow trial` makes a cluster, breaks it in each scene, writes a report and removes it all."""
