"""Send the requests of the `kubernetes` library as kubectl would send them.

The library's own transport knows no impersonation and no SOCKS, chooses another proxy than kubectl,
and has no timeouts.
"""

from __future__ import annotations

import os
import ssl
import time
from collections.abc import Callable
from threading import Lock
from typing import Any
from urllib.parse import unquote, urlsplit

import certifi
import urllib3
from urllib3.contrib.socks import SOCKSProxyManager

from functions.clients.kubernetes_api import PARALLEL, tls_context
from regrow.kubeconfig.files import Fields, KubeconfigError, field_content
from regrow.kubeconfig.login import Login, impersonation, log_in
from regrow.kubeconfig.proxies import proxy_variable

_TIMEOUT = urllib3.Timeout(connect=5, read=60)
_RETRIES = urllib3.Retry(total=None, connect=1, read=False, status=0, other=0)


class Transport:
    """Stands in for the library's PoolManager. It logs in again when the login ends or is refused.

    It follows no redirect, so that the answer comes from the server that a plan shows.
    """

    def __init__(self, server: str, cluster: Fields, user: Callable[[], Fields]) -> None:
        self._server = server
        self._cluster = cluster
        self._user = user
        self._impersonation = impersonation(user())
        self._proxy = _proxy(server, cluster)
        self._lock = Lock()
        self._was_refused = False
        self._log_in()

    def request(self, method: str, url: str, *, headers: Any, timeout: Any, **options: Any) -> Any:
        with self._lock:
            if self._was_refused or time.time() > self._login.ends_s:
                self._log_in()
            pools, authorization = self._pools, self._login.authorization
        sent = urllib3.HTTPHeaderDict(headers)
        sent.extend(self._impersonation)
        if authorization:
            sent["Authorization"] = authorization
        answer = pools.request(
            method, url, headers=sent, timeout=timeout or _TIMEOUT, redirect=False, **options
        )
        if answer.status == 401:
            self._was_refused = True
        return answer

    def clear(self) -> None:
        self._pools.clear()

    def _log_in(self) -> None:
        options: dict[str, Any] = {"maxsize": PARALLEL, "retries": _RETRIES}
        # kubectl sends no credentials over plain HTTP, which is how `kubectl proxy` is used.
        self._login = Login()
        if self._server.startswith("https:"):
            self._login = log_in(self._user(), self._cluster)
            options["ssl_context"] = _tls(self._cluster, self._login)
            options["server_hostname"] = self._cluster["tls-server-name"] or None
        self._pools = _pools(self._proxy, options)
        self._was_refused = False


def _tls(cluster: Fields, login: Login) -> ssl.SSLContext:
    authority = field_content(cluster, "certificate-authority")
    names_authority = authority or cluster["certificate-authority"]
    if names_authority and cluster["insecure-skip-tls-verify"]:
        raise KubeconfigError("it has both a certificate-authority and insecure-skip-tls-verify")
    try:
        has_authority = tls_context(authority).cert_store_stats()["x509"] > 0
    except ssl.SSLError:
        has_authority = False
    if names_authority and not has_authority:
        raise KubeconfigError("certificate-authority has no certificate in PEM")
    try:
        context = tls_context(authority, login.certificate, login.key)
    except ssl.SSLError as error:
        raise KubeconfigError(
            "client-certificate and client-key are not a pair in PEM without a password"
        ) from error
    if cluster["insecure-skip-tls-verify"]:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        urllib3.disable_warnings(urllib3.exceptions.InsecureRequestWarning)
    elif not authority:
        context.load_default_certs()
        paths = ssl.get_default_verify_paths()
        if not paths.cafile and not paths.capath:
            # Python on macOS does not see the system's authorities.
            context.load_verify_locations(certifi.where())
    return context


def _proxy(server: str, cluster: Fields) -> str:
    """Return the proxy's URL, or an empty text. `proxy-url` wins over NO_PROXY too."""
    source, url = "proxy-url", cluster["proxy-url"]
    schemes = ["http", "https", "socks5"]
    if not url:
        variable = proxy_variable(server, os.environ)
        if not variable:
            return ""
        source, url = variable, os.environ[variable]
        url = url if "://" in url else f"http://{url}"
        schemes.append("socks5h")
    try:
        parts = urllib3.util.parse_url(url)
    except ValueError:
        raise KubeconfigError(f"{source} is not a URL") from None
    if parts.scheme not in schemes or not parts.host:
        raise KubeconfigError(f"{source} must be a URL with http, https or socks5")
    return parts.url


def _pools(proxy: str, options: dict[str, Any]) -> urllib3.PoolManager:
    if not proxy:
        return urllib3.PoolManager(**options)
    url = urlsplit(proxy)
    address = url.netloc.rpartition("@")[2]
    name, password = unquote(url.username or ""), unquote(url.password or "")
    if url.scheme.startswith("socks5"):
        # Go lets the proxy resolve names, which urllib3 calls socks5h.
        return SOCKSProxyManager(f"socks5h://{address}", name or None, password or None, **options)
    return urllib3.ProxyManager(
        f"{url.scheme}://{address}",
        proxy_headers=urllib3.make_headers(proxy_basic_auth=f"{name}:{password}") if name else None,
        # Go checks a proxy's certificate with the cluster's authority.
        proxy_ssl_context=options.get("ssl_context"),
        **options,
    )
