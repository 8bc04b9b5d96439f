"""Read the user's kubeconfig as kubectl does, and connect with it."""
