"""The error that stops a deployment. Its message is one sentence and names the remedy."""

from importlib.util import find_spec

NO_REGION = "No AWS region is set. Name one with --region, AWS_DEFAULT_REGION or the profile."


class DeploymentError(Exception):
    """The account stays as the last finished step left it. The next deployment continues there."""


def refuse_windows() -> None:
    """A deployment locks its folder with fcntl."""
    if find_spec("fcntl") is None:
        raise DeploymentError("This command does not work on Windows, so run it in WSL.")
