"""Decides which market data WebSocket is evicted when the connection limit is reached. Sans-I/O.

A connection's *owner* is its token holder or, without a token, its address. Addresses alone would be unfair, because
many members can share one.

There are two kinds of connections. The first few of each token holder are *kept*, and all others are ordinary. A new
kept connection evicts an ordinary one, if there is any. An ordinary connection never evicts a kept one.

Within one kind, a new connection evicts one from the owner that has the most, if that makes their numbers more equal.
That owner loses its newest connection. If it lost its oldest, an attacker could flood from a shared address, come back
under another name, and so drive out the viewers that were at that address first.
"""

from exchange.fairness.eviction import ConnectionsByAddress
from ordinal.api.errors import ApiError

KEPT_WEBSOCKETS = 8
"""The number of kept WebSockets of one token holder. Clients without a token can neither evict nor block these."""


class WebSocketPlaces[Connection]:
    """The admitted connections. There are at most `limit` of them."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._kept: ConnectionsByAddress[Connection] = ConnectionsByAddress()
        self._others: ConnectionsByAddress[Connection] = ConnectionsByAddress()

    def admit(self, connection: Connection, address: str, holder: str | None) -> Connection | None:
        """Admit a connection, and return the connection to evict for it, if any. Raise ApiError if there is no room."""
        is_kept = holder is not None and self._kept.count(holder) < KEPT_WEBSOCKETS
        kind, owner = self._kept if is_kept else self._others, holder or address
        if len(self._kept) + len(self._others) < self._limit:
            evicted = None
        elif is_kept and self._others:
            evicted = self._others.find_newest_of_most()
        elif kind.count_most() > kind.count(owner) + 1:
            # Require a lead of two. Otherwise owners with almost equal numbers would evict each other forever.
            evicted = kind.find_newest_of_most()
        else:
            remedy = "retry later, or ask the operator to raise limits.websocket_connections"
            remedy = remedy if holder else f"send a token, {remedy}"
            raise ApiError("overloaded", f"the limit of {self._limit} WebSocket connections is reached; {remedy}")
        if evicted is not None:
            self.discard(evicted)
        kind.add(connection, owner)
        return evicted

    def discard(self, connection: Connection) -> None:
        """Free a connection's place, if it has one."""
        self._kept.discard(connection)
        self._others.discard(connection)
