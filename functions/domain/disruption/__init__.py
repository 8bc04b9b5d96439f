"""Whether a running machine may be drained, rebooted or terminated."""
