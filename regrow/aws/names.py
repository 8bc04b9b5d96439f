"""The names of a cluster's resources in AWS. They are released, so they never change."""

APP_NAME = "regrow"


def function(cluster: str, short_name: str) -> str:
    """Return a name such as `regrow-mine-sweep`. The function's role has the same name."""
    return f"{APP_NAME}-{cluster}-{short_name}"


def stack(cluster: str, part: str = "remediator") -> str:
    """Return a name such as `regrow-mine-remediator`.

    The other parts are `monitoring`, `upkeep`, `zones`, `network`, `snapshots`, `cluster`,
    `workers-GROUP`, `issuer`, `pod-roles`, `worker-role`, `control-planes` and `programs`.
    """
    return f"{APP_NAME}-{cluster}-{part}"


def parameter(cluster: str, path: str) -> str:
    """Return the name of an SSM parameter, such as `/regrow/mine/kubeconfig/read`."""
    return f"/{APP_NAME}/{cluster}/{path}"
