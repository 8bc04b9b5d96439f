"""What `actions` and `plain_actions` need to answer the functions."""
