"""A name that released programs import. New code uses `alert_targets`."""

from infra.deployment.alert_targets import AlertTargets

Listeners = AlertTargets
