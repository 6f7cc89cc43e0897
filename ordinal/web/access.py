"""Decides when the demo serves private data without a token. Sans-I/O."""

from collections.abc import Mapping

from exchange.hosting.process_config import MonitorEntry
from exchange.records.trading.entities import Token
from ordinal.api.addresses import is_loopback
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
    """Return whether a request may read private data without a token, because it is a local request to the demo.

    The demo's token is public, so asking for it would protect nothing.
    """
    # Only the demo qualifies. In a real venue, members may reach a loopback address through a tunnel.
    if hash_token(DEMO) not in (tokens or ()):
        return False
    if is_cross_origin(headers):  # another site's page must not get the data just because the browser is local
        return False
    # Refuse if the config suggests that the port is published. Behind a proxy on this machine, every client has a
    # loopback address, and the proxy may add no header that reveals it.
    is_proxied = any(name in headers for name in _PROXY_HEADERS)
    return not is_published(entry) and not is_proxied and is_loopback(parse_host(headers)) and is_loopback(peer)


def is_published(entry: MonitorEntry) -> bool:
    """Return whether the monitor's port may have clients on other machines, directly or through a proxy."""
    return bool(entry.http_hosts or entry.public_url or entry.trusted_proxies) or not is_loopback(entry.host)
