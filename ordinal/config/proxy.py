"""The settings for a reverse proxy: the venue's public URL, and the proxies that it trusts."""

import re
import sys
from collections.abc import Callable, Sequence
from ipaddress import IPv6Address, IPv6Network, ip_network
from typing import NamedTuple
from urllib.parse import urlsplit

from exchange.records.tables import format_value
from exchange.runtime.reasons import reason_of
from ordinal.config.errors import ConfigErrors
from ordinal.errors import UsageError

_DEFAULT_PORTS = {"http": 80, "https": 443}
_HOST_NAME = re.compile(r"[a-z0-9_-]+(\.[a-z0-9_-]+)*")
_PREFIX = re.compile(r"(/[A-Za-z0-9_~-][A-Za-z0-9_.~-]*)*")
_OWN_PATHS = ("api", "client", "console", "health", "metrics", "play", "show", "static", "teach")
"""The first path segments that the venue itself serves. The path of `public_url` must not begin with one.

Otherwise the venue could not tell whether the proxy has stripped that prefix from a request.
"""
_URL_EXAMPLE = "allowed: such as https://venue.example.com or https://example.com:8443/class"


class ProxySettings(NamedTuple):
    """`venue.public_url` and `venue.trusted_proxies`, in their normal forms."""

    public_url: str = ""
    trusted_proxies: tuple[str, ...] = ()


def read_proxy_options(public_url: str | None, trusted_proxies: Sequence[str] | None) -> ProxySettings:
    """Return the values of --public-url and --trusted-proxy. Raises UsageError."""

    def read(option: str, normalize: Callable[[str], str], text: str) -> str:
        try:
            return normalize(text)
        except ValueError as error:
            raise UsageError(f"{option} {format_value(text)}: {reason_of(error)}") from None

    url = "" if public_url is None else read("--public-url", _normalize_url, public_url)
    return ProxySettings(url, tuple(read("--trusted-proxy", _normalize_network, it) for it in trusted_proxies or ()))


def read_proxy_keys(public_url: str, trusted_proxies: Sequence[str], errors: ConfigErrors) -> ProxySettings:
    """Return the values of the config's keys, and record an error for each invalid one."""

    def read(key: str, normalize: Callable[[str], str], text: str) -> str:
        try:
            return normalize(text)
        except ValueError as error:
            errors.add(f"venue.{key}", f"{format_value(text)}: {reason_of(error)}")
            return ""

    url = public_url and read("public_url", _normalize_url, public_url)
    return ProxySettings(url, tuple(read("trusted_proxies", _normalize_network, it) for it in trusted_proxies))


def warn_of_untrusted_proxy(public_url: str, trusted_proxies: Sequence[str]) -> None:
    """Warn on stderr if there is a public URL, but no proxy is trusted."""
    if public_url and not trusted_proxies:
        problem = "no proxy is trusted, so all clients behind a proxy share one address and its limits"
        remedy = "name the proxy's address with --trusted-proxy, which is 127.0.0.1 for one on this machine"
        print(f"warning: {public_url}: {problem}; {remedy}", file=sys.stderr)


def _normalize_url(text: str) -> str:
    """Return a URL with the origin that a browser would send, and without a final slash. Raises ValueError."""
    try:
        url = urlsplit(text)
        host, port = url.hostname or "", url.port
        is_ipv6 = url.netloc.startswith("[")
        host = f"[{IPv6Address(IPv6Address(host).packed)}]" if is_ipv6 else host
    except ValueError:
        raise ValueError(f"has an invalid address or port; {_URL_EXAMPLE}") from None
    if url.scheme not in _DEFAULT_PORTS or not host or port == 0:
        raise ValueError(f"not an HTTP URL; {_URL_EXAMPLE}")
    if any(character in text for character in "@?#"):
        raise ValueError(f"has a user, a query or a fragment; {_URL_EXAMPLE}")
    if not (is_ipv6 or _HOST_NAME.fullmatch(host)):
        raise ValueError("has an invalid host name; allowed: ASCII, with an international name in its xn-- form")
    prefix = url.path.removesuffix("/")
    if not _PREFIX.fullmatch(prefix):
        raise ValueError("has an invalid path; allowed: letters, digits and _ . ~ - between single slashes")
    if prefix and (first := prefix.split("/")[1]) in _OWN_PATHS:
        raise ValueError(f"its path begins with /{first}, which the venue itself serves; omit it, or choose another")
    authority = host if port in (None, _DEFAULT_PORTS[url.scheme]) else f"{host}:{port}"
    return f"{url.scheme}://{authority}{prefix}"


def _normalize_network(text: str) -> str:
    """Return an address or a network as a network. Raises ValueError."""
    try:
        network = ip_network(text)
    except ValueError:
        raise ValueError("not an IP address or a network; allowed: such as 127.0.0.1, ::1 or 10.0.0.0/24") from None
    if isinstance(network, IPv6Network) and (mapped := network.network_address.ipv4_mapped) is not None:
        network = ip_network((mapped, network.prefixlen - 96))
    if network.prefixlen == 0:
        raise ValueError("would let every client forge its address; name only the addresses of your proxies")
    return str(network)
