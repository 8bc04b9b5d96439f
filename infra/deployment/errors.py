"""The error that stops a deployment. Its message is one sentence and names the remedy."""


class DeploymentError(Exception):
    """The account stays as the last finished step left it. The next deployment continues there."""
