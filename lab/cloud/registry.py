"""A registry for pulls from ECR. A login has the rights of the session that has fetched it.

Each repository is an OCI archive with one image, at NAME.tar in the registry's folder.
Sources: ECR user guide, "Private registry authentication"; OCI distribution specification, "Pull".
"""

from __future__ import annotations

import base64
import json
import re
import secrets
import tarfile
import time
from pathlib import Path
from typing import Any

from werkzeug import Request, Response

from lab.cloud.access import calls
from lab.cloud.access.access import Access
from lab.cloud.access.authority import Authority
from lab.cloud.access.gate import Application
from lab.cloud.access.policies import Decision
from lab.cloud.access.sessions import Principal, principal
from lab.cloud.extension import ACCOUNT, REGION

HOST = f"{ACCOUNT}.dkr.ecr.{REGION}.amazonaws.com"
FOLDER = "ecr"
"""The registry's folder, in the storage of a world."""
_PULL = re.compile(r"/v2/([a-z0-9][a-z0-9/_-]*)/(manifests|blobs)/([\w.:-]+)")
_ACTIONS = {"manifests": "ecr:BatchGetImage", "blobs": "ecr:GetDownloadUrlForLayer"}


class Registry:
    def __init__(self, storage: Path | None) -> None:
        self._storage = storage
        self._logins: dict[str, Principal | None] = {}
        self._authority = Authority()

    def with_logins(self, inner: Application) -> Application:
        """This belongs behind the gate, because GetAuthorizationToken is a signed call."""

        def application(environ: dict[str, Any], start_response: Any) -> Any:
            asks = environ.get("HTTP_X_AMZ_TARGET", "").endswith("V20150921.GetAuthorizationToken")
            if not (asks and (signed := calls.signature(environ))):
                return inner(environ, start_response)
            Request(environ).get_data()
            token = base64.b64encode(f"AWS:{secrets.token_hex()}".encode()).decode()
            self._logins[f"Basic {token}"] = principal(signed.access_key)
            login = {"authorizationToken": token, "expiresAt": time.time() + 12 * 3600}
            return Response(json.dumps({"authorizationData": [login]}))(environ, start_response)

        return application

    def with_pulls(self, inner: Application) -> Application:
        def application(environ: dict[str, Any], start_response: Any) -> Any:
            pull = _PULL.fullmatch(environ.get("PATH_INFO", ""))
            login = environ.get("HTTP_AUTHORIZATION", "")
            return (self._answer(login, *pull.groups()) if pull else inner)(environ, start_response)

        return application

    def _answer(self, login: str, name: str, kind: str, reference: str) -> Response:
        if login not in self._logins:
            return Response(status=401, headers={"WWW-Authenticate": f'Basic realm="{HOST}"'})
        access = Access(_ACTIONS[kind], f"arn:aws:ecr:{REGION}:{ACCOUNT}:repository/{name}")
        if caller := self._logins[login]:
            decision = self._authority.decision(caller.arn, caller.role_arn, access, caller.context)
            if decision is not Decision.ALLOWED:
                return Response(status=403)
        if not self._storage or not (file := self._storage / FOLDER / f"{name}.tar").exists():
            return Response(status=404)
        with tarfile.open(file) as archive:
            parts = {one.name: part.read() for one in archive if (part := archive.extractfile(one))}
        image = json.loads(parts["index.json"])["manifests"][0]
        digest = image["digest"] if kind == "manifests" else reference
        content = parts[f"blobs/{digest.replace(':', '/')}"]
        return Response(content, 200, {"Docker-Content-Digest": digest}, image["mediaType"])
