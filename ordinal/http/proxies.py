"""Recovers a request's client address and path when it comes through a reverse proxy. Sans-I/O.

A proxy connects from its own address, and appends the address of its peer to `X-Forwarded-For`. The client can forge
the entries before that. The header is therefore read from the right, and an entry is believed only if a trusted proxy
wrote it. `Forwarded` and `X-Real-IP` are never read, because a proxy that does not set them passes on the client's
values.

Some proxies remove the path prefix of the public URL, and others keep it. The port serves both forms.

A misconfigured proxy seldom fails outright: the pages load, but all clients share one address, or no prices arrive.
Such mistakes can be recognized in a request, so `find_mistakes` reports them for the log.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from enum import Enum
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from urllib.parse import urlsplit

FORWARDED_FOR = "X-Forwarded-For"

_WITH_PORT = re.compile(r"\[(.+)\](?::[0-9]+)?|([0-9.]+):[0-9]+")
_FORWARDED_FOR_LINE = re.compile(rb"\r\nx-forwarded-for:([^\r\n]*)", re.IGNORECASE)
_MOST_PROXIES = 16
"""The most entries of `X-Forwarded-For` that are examined. No real chain of proxies is this long."""


class Mistake(Enum):
    """An error in the setup of a proxy, with its log event and its remedy."""

    UNTRUSTED = (
        "X-Forwarded-For ignored",
        "if this peer is your proxy, name it with --trusted-proxy or in venue.trusted_proxies",
    )
    NO_CLIENT = (
        "X-Forwarded-For missing",
        "all clients count as one, or can choose their address; have the proxy set the header"
        " (nginx: proxy_set_header X-Forwarded-For $remote_addr)",
    )
    NO_UPGRADE = (
        "WebSocket not passed on",
        "no browser gets prices; have the proxy use HTTP/1.1, and pass on the headers Upgrade and Connection",
    )

    def __init__(self, event: str, remedy: str) -> None:
        self.event, self.remedy = event, remedy


class Proxies:
    """The reverse proxies in front of a port. The config has validated and normalized both arguments."""

    def __init__(self, trusted: Iterable[str] = (), public_url: str = "") -> None:
        self._networks = [ip_network(each) for each in trusted]
        self._url = urlsplit(public_url)
        self.public_url = public_url
        self.prefix = self._url.path
        """The path of the public URL, such as `/class`, or an empty string."""
        self.are_expected = bool(self._networks or public_url)

    def is_trusted(self, address: str) -> bool:
        """Return whether an address is that of a trusted proxy."""
        parsed = _parse_address(address) if self._networks else None
        return parsed is not None and any(parsed in network for network in self._networks)

    def find_client(self, peer: str, forwarded_for: Iterable[str]) -> str:
        """Return the client's address, given the connection's address and the lines of `X-Forwarded-For`.

        If a trusted proxy has added no valid address, that proxy counts as the client.
        """
        client = peer
        for entry in reversed(",".join(forwarded_for).split(",")[-_MOST_PROXIES:]):
            if not self.is_trusted(client) or (address := _parse_address(entry.strip())) is None:
                break
            client = str(address)
        return client

    def peek_client(self, peer: str, waiting: bytes) -> str:
        """Return the client's address from an unparsed request. Return `peer` if the headers are still incomplete."""
        head, end, _ = waiting.partition(b"\r\n\r\n")
        lines = _FORWARDED_FOR_LINE.findall(head) if end else []
        return self.find_client(peer, (line.decode("latin-1") for line in lines))

    def remove_prefix(self, path: str) -> str:
        """Return a request's path without the prefix of the public URL."""
        return path.removeprefix(self.prefix) if path.startswith(f"{self.prefix}/") else path

    def remove_prefix_from_request(self, waiting: bytes) -> bytes:
        """Return an unparsed request without the prefix of the public URL in its path."""
        method, _, rest = waiting.decode("latin-1").partition(" ")
        return f"{method} {self.remove_prefix(rest)}".encode("latin-1")

    def is_forwarded(self, path: str, headers: Mapping[str, str]) -> bool:
        """Return whether a request seems to have come through a proxy. `path` still has any prefix.

        The peer's address is no evidence, because a proxy on this machine has the same address as a local program.
        """
        if FORWARDED_FOR in headers or self.remove_prefix(path) != path:
            return True
        origin = f"{self._url.scheme}://{self._url.netloc}"
        default_port = ":443" if self._url.scheme == "https" else ":80"
        host = headers.get("Host", "").lower().removesuffix(default_port)
        return bool(self.public_url) and (host == self._url.netloc or headers.get("Origin") == origin)

    def find_mistakes(self, peer: str, path: str, headers: Mapping[str, str]) -> Iterator[Mistake]:
        """Yield the mistakes that a request reveals in the proxy's setup, or in the venue's settings for the proxy."""
        if FORWARDED_FOR in headers:
            if not self.is_trusted(peer):
                yield Mistake.UNTRUSTED
        elif self.is_forwarded(path, headers) and self.is_trusted(peer):
            yield Mistake.NO_CLIENT
        if "Sec-WebSocket-Key" in headers and "Upgrade" not in headers:
            yield Mistake.NO_UPGRADE


NO_PROXIES = Proxies()


def _parse_address(text: str) -> IPv4Address | IPv6Address | None:
    """Parse an IP address, or return None. Any port or zone is dropped, and an IPv4-mapped address becomes IPv4."""
    if match := _WITH_PORT.fullmatch(text):
        text = match[1] or match[2]
    try:
        address = ip_address(text.partition("%")[0])
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address
