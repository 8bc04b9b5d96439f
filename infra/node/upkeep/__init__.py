"""The work on a control plane's certificates and database."""
