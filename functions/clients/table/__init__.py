"""Regrow's DynamoDB table. state_store.py lists its items."""
