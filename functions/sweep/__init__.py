"""The check of the whole cluster each minute, and what it reports."""
