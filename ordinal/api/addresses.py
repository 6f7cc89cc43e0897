"""Tells which addresses are on this machine, so that a secret may travel to them without TLS."""

import ssl
from ipaddress import ip_address
from urllib.parse import urlsplit


def is_loopback(host: str) -> bool:
    """Return whether only this machine can reach a host name or address."""
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def check_scheme(url: str, tls: ssl.SSLContext | None) -> None:
    """Raise ValueError if a client has TLS settings, but its URL would send the token to another host without TLS."""
    if tls is not None and url.lower().startswith("http://") and not is_loopback(urlsplit(url).hostname or ""):
        raise ValueError(f"{url} would send the token in plain text, despite the TLS settings; use https://")
