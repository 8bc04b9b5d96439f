"""What all programs share: this machine, its static pods, and its calls to AWS."""
