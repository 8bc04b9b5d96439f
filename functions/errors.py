"""The errors of Regrow. Each class says what the caller can do.

    RegrowError
    ├── RetryableError       AWS or Kubernetes did not answer as it should: wait and try again
    │   └── ConflictError    the object has changed since it was read: read it again at once
    ├── PermanentError       no retry can help: the message goes to the dead letters
    ├── RefusedError         it is possible, but a guard or the holder of a lease forbids it now
    └── ConfigurationError   a setting is wrong: the message names the variable and the fix

An API error never means that a machine is dead. Clients translate the errors of their libraries
into these classes. So no other module knows the exceptions of botocore or the Kubernetes client.
"""

from enum import Enum


class FailureKind(Enum):
    """Why a call has failed, as far as Regrow acts on that or gives advice for it."""

    OTHER = "other"
    KUBERNETES_SILENT = "kubernetes-silent"
    KUBERNETES_DENIES = "kubernetes-denies"
    CREDENTIALS_REFUSED = "credentials-refused"
    # A function finds no usable credentials for Kubernetes in Parameter Store.
    NO_CREDENTIALS = "no-credentials"
    # The KMS key of Regrow's secrets cannot be used.
    KEY_UNUSABLE = "key-unusable"
    AWS_DENIES = "aws-denies"
    # A launch template or its version is gone.
    NO_TEMPLATE = "no-template"

    @property
    def is_refusal_of_kubernetes(self) -> bool:
        return self in (FailureKind.KUBERNETES_DENIES, FailureKind.CREDENTIALS_REFUSED)


class RegrowError(Exception):
    """Root of all errors that Regrow raises on purpose."""

    def __init__(self, *args: object, kind: FailureKind = FailureKind.OTHER) -> None:
        super().__init__(*args)
        self.kind = kind


class RetryableError(RegrowError):
    """A call to AWS or Kubernetes failed, and a retry may help.

    Examples are throttling, time-outs, 5xx answers and refused credentials.
    """


class ConflictError(RetryableError):
    """A precondition failed. The object has changed, or a new object has its name."""


class PermanentError(RegrowError):
    """The same input will fail in the same way each time."""


class RefusedError(RegrowError):
    """The action is possible but not allowed now. The message says what forbids it."""


class ConfigurationError(RegrowError):
    """A setting is missing or wrong. The message names the variable and a valid value."""
