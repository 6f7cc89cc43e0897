"""Tracks connections that have not authenticated yet, and chooses which one to evict. Sans-I/O."""

from collections.abc import Iterator
from ipaddress import IPv6Address
from typing import Generic, TypeVar

_Connection = TypeVar("_Connection")


def site_of(address: str) -> str | int:
    """Return the key for per-address limits: the IPv4 address, or the IPv6 /64, which one host can control."""
    try:
        peer = IPv6Address(address)
    except ValueError:
        return address
    return address if peer.ipv4_mapped is not None else int(peer) >> 64


class PendingConnections(Generic[_Connection]):
    """The unauthenticated connections of one port, by source address (for IPv6, by /64), oldest first."""

    def __init__(self) -> None:
        self._by_site: dict[str | int, list[_Connection]] = {}
        self._sites: dict[_Connection, str | int] = {}

    def __len__(self) -> int:
        return len(self._sites)

    def __iter__(self) -> Iterator[_Connection]:
        return iter(self._sites)

    def add(self, connection: _Connection, address: str) -> int:
        """Register a connection. Return the number now pending from its address."""
        site = self._sites[connection] = site_of(address)
        self._by_site.setdefault(site, []).append(connection)
        return len(self._by_site[site])

    def discard(self, connection: _Connection) -> None:
        """Remove a connection that has authenticated or closed, if it is registered."""
        site = self._sites.pop(connection, None)
        if site is not None:
            self._by_site[site].remove(connection)
            if not self._by_site[site]:
                del self._by_site[site]

    def next_to_evict(self) -> _Connection:
        """Return the oldest connection of the address that has the most. Raises ValueError if there is none."""
        return max(self._by_site.values(), key=len)[0]
