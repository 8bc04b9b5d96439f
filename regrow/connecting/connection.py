"""What this computer keeps for one cluster: a valid certificate, and a tunnel if it needs one."""

from __future__ import annotations

import fcntl
import os
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING

from functions.domain.objects.printable import quoted
from regrow.aws import names
from regrow.connecting.credential import Credential
from regrow.connecting.tunnel import Tunnel
from regrow.errors import NotReadError, UserMustActError, aws_errors
from regrow.installation import Account

if TYPE_CHECKING:
    from regrow.connecting.control_planes import ControlPlanes

ANSWERS_WITHIN_S = 10.0
_NAME = re.compile(r"regrow-(?P<cluster>[a-z][a-z0-9-]*)-(?P<account>[0-9]{12})")


def _state_folder() -> Path:
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / "regrow"


@dataclass(frozen=True)
class Connection:
    """AWS is called only if the certificate is due or the tunnel does not answer."""

    account: Account
    account_id: str
    cluster: str

    def __post_init__(self) -> None:
        if not _NAME.fullmatch(self.name):
            raise UserMustActError(f"{quoted(self.name)} names no cluster and account.")

    @property
    def name(self) -> str:
        """The name in the kubeconfig. A cluster's name is unique in its account."""
        return f"regrow-{self.cluster}-{self.account_id}"

    @property
    def folder(self) -> Path:
        return _state_folder() / self.name

    @classmethod
    def all_kept(cls, account: Account) -> list[Connection]:
        names = sorted(folder.name for folder in _state_folder().glob("*"))
        matches = filter(None, map(_NAME.fullmatch, names))
        return [cls(account, match["account"], match["cluster"]) for match in matches]

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Several kubectl commands may start together, and must share one tunnel."""
        try:
            self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            with (self.folder / "lock").open("w") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)
                yield
        except OSError as error:
            raise UserMustActError(f"The connection to {self.cluster} failed: {error}") from error

    def credential(self, now_s: float) -> Credential:
        kept = Credential.load(self.folder / "credential.json")
        return kept if kept and not kept.is_due(now_s) else self.renew()

    def renew(self) -> Credential:
        from regrow.connecting.certificate import caller_of, issue

        caller = caller_of(self.account.client("sts", attempts=1))
        credential = issue(self._control_planes, self.account.client("ssm"), caller)
        credential.save(self.folder / "credential.json")
        return credential

    def ensure_tunnel(self, tunnel: Tunnel, credential: Credential) -> None:
        works = partial(credential.answers_at, tunnel.url, ANSWERS_WITHIN_S)
        if tunnel.is_running() and works():
            return None
        from botocore.exceptions import ClientError

        from regrow.connecting.certificate import refuse_for_all_machines

        failures = []
        with aws_errors():
            ssm = self.account.client("ssm")
            for machine in self._control_planes.machines:
                try:
                    return tunnel.open(ssm, names.resource(self.cluster, "tunnel"), machine, works)
                except UserMustActError:
                    raise
                except ClientError as error:
                    refuse_for_all_machines(error, self.cluster)
                    failures.append(f"{machine}: {error}")
                except NotReadError as error:
                    failures.append(f"{machine}: {error.message}")
        raise NotReadError("\n  ".join(["No tunnel to a control plane has opened:", *failures]))

    def forget(self) -> None:
        """Close the tunnels, and delete the key."""
        with self.locked():
            for tunnel in Tunnel.all_in(self.folder):
                tunnel.close()
            shutil.rmtree(self.folder)

    @cached_property
    def _control_planes(self) -> ControlPlanes:
        from regrow.connecting.control_planes import find_control_planes

        found = find_control_planes(self.account, self.cluster)
        if found.account_id != self.account_id:
            raise UserMustActError(
                f"This context is for {self.cluster} in the account {self.account_id}, but your "
                f"AWS credentials are for {found.account_id}."
            )
        return found
