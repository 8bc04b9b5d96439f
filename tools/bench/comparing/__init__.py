"""`python -m bench --peer`: compare Regrow with a commit and aws-node-termination-handler."""
