"""Recovers a request's client and path when it comes through a reverse proxy. Sans-I/O.

A proxy connects from its own address, and appends the address of its peer to `X-Forwarded-For`. The client can put
anything before that. The header is therefore read from the right, and an entry is believed only if the machine that
wrote it is a trusted proxy. `Forwarded` and `X-Real-IP` are never read, because a proxy that does not set them passes
the client's own on.

Some proxies remove the path prefix of the public URL, and others keep it. The port serves both forms.
"""

import re
from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from urllib.parse import urlsplit

FORWARDED_FOR = "X-Forwarded-For"

_WITH_PORT = re.compile(r"\[(.+)\](?::[0-9]+)?|([0-9.]+):[0-9]+")
_FORWARDED_FOR_LINE = re.compile(rb"\r\nx-forwarded-for:([^\r\n]*)", re.IGNORECASE)
_MOST_PROXIES = 16
"""Bounds the work for one header. No real chain is as long."""


class Proxies:
    """The reverse proxies in front of a port. The config has validated and normalized both arguments."""

    def __init__(self, trusted: Iterable[str] = (), public_url: str = "") -> None:
        self._networks = [ip_network(each) for each in trusted]
        self.prefix = urlsplit(public_url).path
        """Such as `/class`, or empty."""
        self.are_expected = bool(self._networks or public_url)

    def is_trusted(self, address: str) -> bool:
        """Return whether an address is that of a trusted proxy."""
        parsed = _parse_address(address) if self._networks else None
        return parsed is not None and any(parsed in network for network in self._networks)

    def find_client(self, peer: str, forwarded_for: Iterable[str]) -> str:
        """Return the address of a request's client, given that of its connection and each line of the header.

        If a proxy has named no valid address, that proxy counts as the client.
        """
        client = peer
        for entry in reversed(",".join(forwarded_for).split(",")[-_MOST_PROXIES:]):
            if not self.is_trusted(client) or (address := _parse_address(entry.strip())) is None:
                break
            client = str(address)
        return client

    def peek_client(self, peer: str, waiting: bytes) -> str:
        """Return the client of a request that is not parsed yet, or `peer` unless all its headers have arrived."""
        head, end, _ = waiting.partition(b"\r\n\r\n")
        lines = _FORWARDED_FOR_LINE.findall(head) if end else []
        return self.find_client(peer, (line.decode("latin-1") for line in lines))

    def remove_prefix(self, path: str) -> str:
        """Return a request's path as the routes have it."""
        return path.removeprefix(self.prefix) if path.startswith(f"{self.prefix}/") else path


NO_PROXIES = Proxies()


def _parse_address(text: str) -> IPv4Address | IPv6Address | None:
    """Return an address without its port and its zone, and an IPv4 address as such even if it was mapped to IPv6."""
    if match := _WITH_PORT.fullmatch(text):
        text = match[1] or match[2]
    try:
        address = ip_address(text.partition("%")[0])
    except ValueError:
        return None
    return address.ipv4_mapped or address if isinstance(address, IPv6Address) else address
