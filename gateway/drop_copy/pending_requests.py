"""Pending status requests of a drop-copy session that reads projections. Sans-I/O.

Projections contain no status responses. Those are in the participant's own streams, which are scanned from the time of
the request until all responses have arrived. Like replays, pending requests are dropped on disconnect.
"""

from collections.abc import Mapping, Sequence

from ordinal.exchange.records.trading.trade_tape import MassStatusReported, OrderListed, StatusReport, StatusUnknown
from ordinal.exchange.records.trading.user_feed import UserFeedPayload
from ordinal.gateway.drop_copy.encoder import DropCopyEncoder
from ordinal.gateway.fix.codec.messages import Message
from ordinal.gateway.sessions.delivery.mass_requests import MassRequests

_StatusResponse = StatusReport | StatusUnknown | MassStatusReported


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

    def on_records(self, name: str, first: int, records: Sequence[UserFeedPayload]) -> tuple[list[Message], int]:
        """Scan a stream's records from position `first`. Return the responses and how many requests completed."""
        stream, responses, before = DropCopyEncoder(name), list[Message](), len(self._pending)
        self.read[name.partition("/")[2]][name] = first + len(records)
        for record in records:
            if not isinstance(record, _StatusResponse) or record.session != self._session:
                continue
            request_key = record.sequence_index, record.msg_seq_num
            if request_key not in self._pending:
                continue
            if isinstance(record, MassStatusReported):
                last = self._mass_requests.on_record(stream.symbol_partition, record, 0)
                if last is None:
                    continue
                responses.append(last)
            else:
                responses.append(stream.report(record, self._session))
            if not isinstance(record, OrderListed):
                self._pending.remove(request_key)
        if not self._pending:
            self.read.clear()
        return responses, before - len(self._pending)
