"""Choose the proxy for an API server from the environment, as Go's package `httpproxy` does."""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import IPv4Network, IPv6Network, ip_network
from urllib.parse import urlsplit


def proxy_variable(server: str, environment: Mapping[str, str]) -> str | None:
    """Return the name of the variable whose proxy leads to this URL, or None for no proxy."""
    url = urlsplit(server)
    host = url.hostname or ""
    port = url.port or (443 if url.scheme == "https" else 80)
    address = _network(host)
    if host == "localhost" or (address and address.is_loopback):
        return None
    exceptions = environment.get("NO_PROXY") or environment.get("no_proxy", "")
    if any(_matches(rule.strip(), host, port) for rule in exceptions.lower().split(",")):
        return None
    name = f"{url.scheme}_proxy"
    return next(filter(environment.get, (name.upper(), name)), None)


def _matches(rule: str, host: str, port: int) -> bool:
    """`example.com` matches itself and its subdomains, and `.example.com` only the subdomains."""
    if rule == "*":
        return True
    rule = rule.removesuffix(f":{port}") if not _network(rule) else rule
    if address := _network(host):
        network = _network(rule.strip("[]"))
        return network is not None and address.network_address in network
    if rule.startswith(("*.", ".")):
        return host.endswith(rule.removeprefix("*"))
    return bool(rule) and f".{host}".endswith(f".{rule}")


def _network(text: str) -> IPv4Network | IPv6Network | None:
    try:
        return ip_network(text, strict=False)
    except ValueError:
        return None
