"""Pending status requests of a drop-copy session that reads projections. Sans-I/O.

Projections contain no status responses. Those are in the participant's own streams, which are scanned from the time of
the request until all responses have arrived. Like replays, pending requests are dropped on disconnect.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from exchange.records.kinds import Kind
from gateway.drop_copy.encoder import DropCopyEncoder
from gateway.fix.codec.messages import Message
from gateway.sessions.mass_requests import MassRequests

_SESSION = 5
_REQUEST_KEY = slice(6, 8)
_MASS_STATUS_REPORTED = int(Kind.MASS_STATUS_REPORTED)
_ORDER_LISTED = int(Kind.ORDER_LISTED)
_KINDS = (int(Kind.ORDER_STATUS), int(Kind.STATUS_UNKNOWN), _ORDER_LISTED, _MASS_STATUS_REPORTED)


class PendingStatusRequests:
    """One session's pending requests, keyed by sequence index and MsgSeqNum.

    `mass_requests` combines the partitions' responses to a mass status request.
    """

    def __init__(self, session: str, mass_requests: MassRequests) -> None:
        self.read: dict[str, dict[str, int]] = {}
        """The read position in each stream, for each participant with a pending request."""
        self._session = session
        self._mass_requests = mass_requests
        self._pending: set[tuple[int, int]] = set()

    def add(self, request_key: tuple[int, int], participant: str, ends: Mapping[str, int]) -> None:
        """Add a request that was just published. `ends` are the participant's stream ends, before any response."""
        self._pending.add(request_key)
        self.read.setdefault(participant, dict(ends))

    def on_records(self, name: str, first: int, records: Sequence[tuple[Any, ...]]) -> tuple[list[Message], int]:
        """Scan a stream's records from position `first`. Return the responses and how many requests completed."""
        stream, responses, before = DropCopyEncoder(name), list[Message](), len(self._pending)
        self.read[name.partition("/")[2]][name] = first + len(records)
        for fields in records:
            if (
                fields[0] not in _KINDS
                or fields[_SESSION] != self._session
                or fields[_REQUEST_KEY] not in self._pending
            ):
                continue
            if fields[0] == _MASS_STATUS_REPORTED:
                last = self._mass_requests.on_record(stream.symbol_partition, fields, 0)
                if last is None:
                    continue
                responses.append(last)
            else:
                responses.append(stream.report(fields, self._session))
            if fields[0] != _ORDER_LISTED:
                self._pending.remove(fields[_REQUEST_KEY])
        if not self._pending:
            self.read.clear()
        return responses, before - len(self._pending)
