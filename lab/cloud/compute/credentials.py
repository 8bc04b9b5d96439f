"""The credentials that an instance gets for the role of its instance profile.

moto knows them as a session of that role.
"""

from __future__ import annotations

import threading
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from moto.core.utils import utcnow
from moto.iam.models import iam_backends
from moto.sts.models import AssumedRole

from lab.cloud.access import sessions
from lab.cloud.compute.instances import MachineInstance

LIFETIME_S = 6 * 3600
RENEW_BEFORE_S = 15 * 60
"""New credentials are ready this long before the old ones expire. The SDKs ask for them then. AWS
promises at least five minutes.
"""


@dataclass(frozen=True)
class Profile:
    """An instance profile and its role. A profile without a role gives no credentials."""

    arn: str
    profile_id: str
    role_name: str | None
    role_arn: str | None


class Credentials:
    """The current credentials of each instance, renewed before they expire."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._sessions: dict[tuple[str, str], AssumedRole] = {}
        """The current session of each instance and role ARN."""

    def profile(self, instance: MachineInstance) -> Profile | None:
        """Return the profile that the instance was launched with, or None."""
        if not instance.iam_instance_profile:
            return None
        arn = instance.iam_instance_profile["Arn"]
        iam = iam_backends[instance.owner_id]["aws"]
        for profile in list(iam.instance_profiles.values()):
            if profile.arn == arn:
                if not profile.roles:
                    return Profile(arn, profile.id, role_name=None, role_arn=None)
                role = profile.roles[0]
                return Profile(arn, profile.id, role.name, role.arn)
        return None

    def of(self, instance: MachineInstance, role_name: str) -> dict[str, Any] | None:
        """Return the metadata service's answer for this role.

        The answer stays the same until `RENEW_BEFORE_S` before the credentials expire. Return None
        if the instance does not have this role.
        """
        profile = self.profile(instance)
        if profile is None or profile.role_arn is None:
            return None
        if profile.role_name != role_name:
            return None
        with self._lock:
            key = (instance.id, profile.role_arn)
            session = self._sessions.get(key)
            renew_before = timedelta(seconds=RENEW_BEFORE_S)
            if session is None or session.expiration - utcnow() < renew_before:
                session = sessions.of_instance(instance, profile.role_arn, LIFETIME_S)
                self._sessions[key] = session
        issued = session.expiration - timedelta(seconds=LIFETIME_S)
        return {
            "Code": "Success",
            "LastUpdated": issued.strftime("%Y-%m-%dT%H:%M:%SZ"),
            "Type": "AWS-HMAC",
            "AccessKeyId": session.access_key_id,
            "SecretAccessKey": session.secret_access_key,
            "Token": session.session_token,
            "Expiration": session.expiration.strftime("%Y-%m-%dT%H:%M:%SZ"),
        }
