"""Decides when the demo serves private data without a token. Sans-I/O."""

from collections.abc import Mapping

from exchange.hosting.process_config import MonitorEntry
from exchange.records.trading.entities import Token
from ordinal.config.checks import is_loopback
from ordinal.http.sites import is_cross_origin, parse_host
from ordinal.http.tokens import DEMO, Tokens, authenticate, hash_token

_PROXY_HEADERS = ("Forwarded", "X-Forwarded-For", "X-Real-IP")
_LOCAL_CONSOLE = Token(name="local console", role="viewer")


def identify_viewer(entry: MonitorEntry, tokens: Tokens | None, headers: Mapping[str, str], peer: str) -> Token:
    """Return the token of a console's query, or raise ApiError. `peer` is the client's IP address."""
    if "Authorization" not in headers and is_local_demo(entry, tokens, headers, peer):
        return _LOCAL_CONSOLE
    return authenticate(tokens, headers.get("Authorization", ""))


def is_local_demo(entry: MonitorEntry, tokens: Tokens | None, headers: Mapping[str, str], peer: str) -> bool:
    """Return whether private data needs no token. Everyone knows the demo's, so asking for it protects nothing."""
    if hash_token(DEMO) not in (tokens or ()):  # loopback alone proves nothing: members may come through a tunnel
        return False
    if is_cross_origin(headers):  # a browser on this machine can show the page of any allowed origin
        return False
    # Behind a proxy on the same machine, every peer is a loopback address, and the proxy need not add a header.
    is_published = entry.http_hosts or entry.public_url or entry.trusted_proxies or not is_loopback(entry.host)
    is_proxied = any(name in headers for name in _PROXY_HEADERS)
    return not is_published and not is_proxied and is_loopback(parse_host(headers)) and is_loopback(peer)
