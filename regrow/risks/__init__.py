"""`regrow risks`: what the loss of each Node and of each zone would do to the workloads."""
