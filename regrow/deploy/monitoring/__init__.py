"""Alarms, limits and the dashboard, made from infra/node/limits.json."""
