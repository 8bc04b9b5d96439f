"""The errors on a machine. Each says what to do."""

from __future__ import annotations


class NodeError(Exception):
    """The machine cannot take up its role. The text says why, and what helps."""


class UnfinishedError(NodeError):
    """A step has lacked room or time, or was killed. That says nothing about its input."""


class AwsError(NodeError):
    """An AWS API refused a call. `code` is AWS's own, such as ParameterNotFound."""

    def __init__(self, action: str, code: str, message: str) -> None:
        super().__init__(f"{action} was refused: {code}: {message}")
        self.code = code


class ProgramError(NodeError):
    """A program has itself reported a failure. It was neither missing nor killed."""

    def __init__(self, name: str, exit_code: int, output: str) -> None:
        super().__init__(f"{name} exited with status {exit_code}: {output[-2000:]}")
        self.exit_code = exit_code
        self.output = output
        lines = output.splitlines() or [""]
        causes = [line for line in lines if line.startswith(("Error:", "panic:", "fatal error:"))]
        self.cause = (causes or lines)[0][:300]
        """One line of the output. A program in Go names its error like this."""


class UnreachableError(NodeError):
    """There was no usable answer. Another attempt may succeed."""
