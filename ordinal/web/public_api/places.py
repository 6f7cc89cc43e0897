"""Decides who keeps a market data WebSocket when all are taken. Sans-I/O.

Many members can share one address, so an address cannot be the unit of fairness for them. The first few connections of
each token holder are therefore *kept*: they take the place of any other connection, and only other kept ones can take
theirs. The remaining connections count for their token holder or, without a token, for their address.

Within each of the two kinds, a newcomer takes the place of whoever has the most, if that makes their shares more equal.
The newest connection goes. Otherwise a client could flood from a shared address, come back under another
name, and so drive out the viewers that were there before it.
"""

from typing import Generic, TypeVar

from gateway.transport.eviction import ConnectionsByAddress
from ordinal.api.errors import ApiError

KEPT_WEBSOCKETS = 8
"""Market data WebSockets of one token holder that no client without a token can evict or keep out."""

_Connection = TypeVar("_Connection")


class WebSocketPlaces(Generic[_Connection]):
    """The connections that have a place, of which there are `limit`."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._kept: ConnectionsByAddress[_Connection] = ConnectionsByAddress()
        self._others: ConnectionsByAddress[_Connection] = ConnectionsByAddress()

    def admit(self, connection: _Connection, address: str, holder: str | None) -> _Connection | None:
        """Give a connection a place, and return the one that has lost it, if any. Raise ApiError if it gets none."""
        is_kept = holder is not None and self._kept.count(holder) < KEPT_WEBSOCKETS
        kind, owner = self._kept if is_kept else self._others, holder or address
        if len(self._kept) + len(self._others) < self._limit:
            evicted = None
        elif is_kept and self._others:
            evicted = self._others.find_newest_of_most()
        elif kind.count_most() > kind.count(owner) + 1:  # equals that reconnect would evict each other forever
            evicted = kind.find_newest_of_most()
        else:
            remedy = "retry later, or ask the operator to raise limits.websocket_connections"
            remedy = remedy if holder else f"send a token, {remedy}"
            raise ApiError("overloaded", f"the limit of {self._limit} WebSocket connections is reached; {remedy}")
        if evicted is not None:
            self.discard(evicted)
        kind.add(connection, owner)
        return evicted

    def discard(self, connection: _Connection) -> None:
        """Free a connection's place, if it has one."""
        self._kept.discard(connection)
        self._others.discard(connection)
