"""Chooses the connection that a full FIX or HTTP port closes, so that one address cannot keep the others out.

The port finds the address with the most evictable connections, and closes the oldest of them. If it refused the new
connection instead, idle sockets could lock out a member or a health probe that shares their address.
"""

import errno
import os
from collections.abc import Iterator
from ipaddress import IPv6Address

_SPARE_DESCRIPTORS = 8
"""The number of file descriptors to keep free for new connections, the status socket and reconnects to sequencers."""


def site_of(address: str) -> str | int:
    """Return the key under which per-address limits count an address.

    For IPv4 it is the address itself. For IPv6 it is the /64 prefix, because one host can use a whole /64.
    """
    # Return early for IPv4. Letting IPv6Address raise is slow, and this runs for every HTTP request.
    if ":" not in address:
        return address
    try:
        peer = IPv6Address(address)
    except ValueError:
        return address
    return address if peer.ipv4_mapped is not None else int(peer) >> 64


class ConnectionsByAddress[Connection]:
    """Connections that may be evicted, by source address (for IPv6, by /64), oldest first."""

    def __init__(self) -> None:
        self._by_site: dict[str | int, dict[Connection, None]] = {}
        self._sites: dict[Connection, str | int] = {}

    def __len__(self) -> int:
        return len(self._sites)

    def __iter__(self) -> Iterator[Connection]:
        return iter(self._sites)

    def add(self, connection: Connection, address: str) -> None:
        """Register a connection as the newest of its address."""
        site = self._sites[connection] = site_of(address)
        self._by_site.setdefault(site, {})[connection] = None

    def count(self, address: str) -> int:
        """Return the number of connections from an address."""
        return len(self._by_site.get(site_of(address), ()))

    def count_most(self) -> int:
        """Return the number of connections of the address that has the most."""
        return max(map(len, self._by_site.values()), default=0)

    def discard(self, connection: Connection) -> bool:
        """Remove a connection, and return whether it was registered."""
        site = self._sites.pop(connection, None)
        if site is None:
            return False
        del self._by_site[site][connection]
        if not self._by_site[site]:
            del self._by_site[site]
        return True

    def next_to_evict(self) -> Connection:
        """Return the oldest connection of the address that has the most. Raises ValueError if there is none."""
        return next(iter(max(self._by_site.values(), key=len)))

    def find_newest_of_most(self) -> Connection:
        """Return the newest connection of the address that has the most. Raises ValueError if there is none."""
        return next(reversed(max(self._by_site.values(), key=len)))


def lacks_descriptors() -> bool:
    """Return whether the process is about to run out of file descriptors.

    This has to be probed in advance: when accept(2) fails with EMFILE, libuv drops the connection and reports nothing.
    """
    opened: list[int] = []
    try:
        while len(opened) < _SPARE_DESCRIPTORS:
            opened.append(os.open(os.devnull, os.O_RDONLY))
    except OSError as error:
        return error.errno in (errno.EMFILE, errno.ENFILE)
    finally:
        for descriptor in opened:
            os.close(descriptor)
    return False
