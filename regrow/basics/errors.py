"""The error that stops a deployment. Its message is one sentence and names the remedy."""

from importlib.util import find_spec


class DeploymentError(Exception):
    """The account stays as the last finished step left it. The next deployment continues there."""


def refuse_windows() -> None:
    """A deployment locks its folder with fcntl."""
    if find_spec("fcntl") is None:
        raise DeploymentError("This command does not work on Windows, so run it in WSL.")
