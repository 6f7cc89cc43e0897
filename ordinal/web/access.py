"""Decides which requests the monitor's HTTP port serves (decision 59). Sans-I/O."""

import re
import reprlib
from collections.abc import Mapping
from ipaddress import IPv4Address, IPv6Address, ip_address

from ordinal.config.checks import is_loopback
from ordinal.exchange.hosting.process_config import MonitorEntry
from ordinal.exchange.records.trading.entities import Token
from ordinal.gateway.http.cors import check_origin
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.http.tokens import DEMO, Tokens, authenticate, check_account, hash_token

ANY_HOST = "*"
"""In `http_hosts` of a sandbox that listens beyond loopback. A config cannot have this value."""

_AUTHORITY = re.compile(r"(?:\[([0-9a-f:.]+)\]|([a-z0-9_.-]+))(?::[0-9]{1,5})?")
_PROXY_HEADERS = ("Forwarded", "X-Forwarded-For", "X-Real-IP")
_LOCAL_CONSOLE = Token(name="local console", role="viewer")


def identify_viewer(entry: MonitorEntry, tokens: Tokens | None, headers: Mapping[str, str], peer: str) -> Token:
    """Return the token of a console's query, or raise ApiError. `peer` is the client's IP address."""
    # Browsers send no Origin with the request for an image or a script.
    if headers.get("Sec-Fetch-Site") in ("cross-site", "same-site") and not _is_cross_origin(headers):
        raise ApiError("forbidden_origin", "another site may not request operator data; open the console itself")
    if "Authorization" not in headers and _is_local_demo(entry, tokens, headers, peer):
        return _LOCAL_CONSOLE
    return authenticate(tokens, headers.get("Authorization", ""))


def check_site(entry: MonitorEntry, headers: Mapping[str, str]) -> None:
    """Raise ApiError if a request names a host, or comes from a web page, that is not allowed."""
    _check_host(entry, headers.get("Host", "").lower())
    if _is_cross_origin(headers):
        check_origin(entry.cors_origins, headers["Origin"])


def _is_cross_origin(headers: Mapping[str, str]) -> bool:
    authority, origin = headers.get("Host", "").lower(), headers.get("Origin")
    return origin is not None and origin.lower() not in (f"http://{authority}", f"https://{authority}")


def may_read_session_metrics(entry: MonitorEntry, tokens: Tokens | None, headers: Mapping[str, str], peer: str) -> bool:
    """Return whether a scrape gets the series that name sessions. Raise ApiError if its token is invalid."""
    if _is_local_demo(entry, tokens, headers, peer):
        return True
    if "Authorization" not in headers:
        return False
    _check_token(tokens, headers)
    return True


def _is_local_demo(entry: MonitorEntry, tokens: Tokens | None, headers: Mapping[str, str], peer: str) -> bool:
    """Return whether private data needs no token. Everyone knows the demo's, so asking for it protects nothing."""
    if hash_token(DEMO) not in (tokens or ()):  # loopback alone proves nothing: members may come through a tunnel
        return False
    if _is_cross_origin(headers):  # a browser on this machine can show the page of any allowed origin
        return False
    # Behind a reverse proxy on the same machine, every peer is a loopback address.
    is_proxied = bool(entry.http_hosts) or any(name in headers for name in _PROXY_HEADERS)
    return not is_proxied and all(map(is_loopback, (entry.host, _parse_host(headers.get("Host", "").lower()), peer)))


def _check_token(tokens: Tokens | None, headers: Mapping[str, str]) -> None:
    token = authenticate(tokens, headers.get("Authorization", ""))
    check_account(token, None)  # a token for some accounts belongs to a member


def _parse_host(authority: str) -> str:
    match = _AUTHORITY.fullmatch(authority)
    return match[1] or match[2] if match else ""


def _check_host(entry: MonitorEntry, authority: str) -> None:
    """Check a Host header. DNS rebinding needs a name, so every IP address is allowed."""
    host = _parse_host(authority)
    names = ("localhost", entry.host.lower(), (entry.public_host or entry.host).lower(), *entry.http_hosts)
    if _parse_address(host) is None and host not in names and ANY_HOST not in names:
        remedy = "use an IP address, or add the name to venue.http_hosts"
        raise ApiError("forbidden_host", f"Host {reprlib.repr(authority)} is not allowed; {remedy}")


def _parse_address(host: str) -> IPv4Address | IPv6Address | None:
    try:
        return ip_address(host)
    except ValueError:
        return None
