"""Serves subscriptions to trades: a snapshot, and then each new trade, bust and correction. Sans-I/O.

When a request arrives, the current end of each user stream is noted. The trades before those ends form the snapshot,
which a trade replay sends. The later trades are sent as updates. For these, the subscription keeps its own position in
each stream, which starts at the noted end and passes each record once. Every trade is therefore sent exactly once, even
if new trades arrive during the snapshot.

Updates are normally built from the records that were just read for the session's drop copies. While the snapshot is
incomplete or the client is slow, the subscription does not buffer those records. Its positions stay behind, and it
reads the records again later. It never reads further than the drop copies have, so it respects the session's commit
level too.

A subscription ends at the session's next Logon (docs/drop-copy/drop-copy.md, live trade capture). The journal stores
only its ID. That is enough for any gateway to tell the client that the subscription has ended.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from exchange.records.positions import StreamEnd, StreamPosition
from exchange.records.trading.user_stream import Fill, FillAmended, UserStreamPayload, decode_user_stream
from exchange.reference.drop_copy_scope import ScopeHistory
from gateway.drop_copy.encoder import DropCopyEncoder
from gateway.drop_copy.trade_replay import NO_INDEXES, Amendments, ReadRequest, TradeReplay
from gateway.fix.codec.fields import Fields
from gateway.fix.codec.messages import Message
from gateway.messages.trade_capture import (
    FOREVER,
    SNAPSHOT,
    UNSUBSCRIBE,
    TradeRejectReason,
    TradeRequest,
    build_request_reject,
    build_unsubscribe_ack,
    identify_request,
    parse_trade_request,
    period_ended_news,
    subscription_ended_news,
    trade_capture_update,
)
from gateway.messages.value_texts import TradeDates

MAX_SUBSCRIPTIONS: Final = 10
"""The most subscriptions per session.

They are limited because each can add one message per fill, and the journal stores those messages in full.
"""


class TradeSubscription:
    """One subscription. The trades before `ends` in the user streams are its snapshot, and later ones its updates."""

    def __init__(
        self,
        request: TradeRequest,
        scope: ScopeHistory,
        ends: Mapping[str, StreamEnd],
        dialect: str,
        dates: TradeDates,
        amendments: Amendments,
    ) -> None:
        self.request = request
        self.snapshot = TradeReplay(request, scope, ends, dialect, dates, amendments)
        self._dialect = dialect
        self._dates = dates
        self._positions: dict[str, int] = {stream: end for stream, end in ends.items() if end}
        """By user stream: the position of the next record to process. A stream without an entry starts at 0."""
        self._has_announced_period_end = False

    def start_at(self, stream: str, first: int) -> None:
        """Set the position in a stream, unless it has one."""
        self._positions.setdefault(stream, first)

    def find_missed(self, ends: Mapping[str, StreamEnd], max_records: int) -> ReadRequest | None:
        """Return the read that catches up on unprocessed records below `ends`, or None if there are none."""
        for stream, end in ends.items():
            position = self._positions.get(stream, 0)
            if position < end:
                return ReadRequest(stream, StreamPosition(position), min(end - position, max_records))
        return None

    def on_records(
        self, stream: str, first: int, records: Sequence[UserStreamPayload], scope: ScopeHistory
    ) -> list[Message]:
        """Return the updates for a stream's records from position `first`.

        The records are ignored if the snapshot is incomplete, or if earlier records of the stream have not been
        processed. The subscription's position then stays behind, so `find_missed` returns a read for them later.
        """
        start = self._positions.get(stream, 0)
        if self.snapshot.next_read is not None or start < first:
            return []
        self._positions[stream] = max(start, first + len(records))
        updates = (
            self._build_update(stream, position, record, session)
            for position, record in enumerate(records[start - first :], start)
            if isinstance(record, Fill | FillAmended) and (session := scope.reporting_session(record))
        )
        return [update for update in updates if update is not None]

    def _build_update(self, stream: str, position: int, fill: Fill | FillAmended, session: str) -> Message | None:
        request, encoder = self.request, DropCopyEncoder(stream, self._dialect)
        if request.symbol_partition not in (None, encoder.symbol_partition):
            return None
        if request.matches(fill):
            update = trade_capture_update(fill, encoder.symbol_partition, request, self._dates)
            return encoder.wrap(position, session, update)
        # Tell the client once if a trade falls after the requested period. The subscription stays active, because
        # another stream may still deliver trades from within the period.
        if not self._has_announced_period_end and request._replace(until=FOREVER).matches(fill):
            self._has_announced_period_end = True
            return period_ended_news(request.request_id)
        return None


class TradeSubscriptions:
    """The subscriptions of one drop-copy session. `earlier_ids` are those that its previous connection had."""

    def __init__(self, earlier_ids: Iterable[bytes], dialect: str, dates: TradeDates) -> None:
        self.active: dict[bytes, TradeSubscription] = {}
        """By TradeRequestID(568), oldest first."""
        self._earlier_ids = tuple(earlier_ids)
        self._dialect = dialect
        self._dates = dates

    def list_ids(self) -> tuple[bytes, ...]:
        """Return the IDs of the active subscriptions, and of the ended ones for which the client is owed a notice."""
        return (*self._earlier_ids, *self.active)

    def end_all(self) -> list[Message]:
        """End every subscription, and return a notice for each."""
        notices = [subscription_ended_news(request_id) for request_id in self.list_ids()]
        self._earlier_ids = ()
        self.active.clear()
        return notices

    def is_addressed(self, fields: Fields) -> bool:
        """Return whether a TradeCaptureReportRequest(AD) is for `on_request` to handle.

        It is if it starts or ends a subscription, or if it has the ID of an active subscription.
        """
        request = identify_request(fields)
        return request.subscription_type != SNAPSHOT or request.request_id in self.active

    def on_request(
        self, fields: Fields, scope: ScopeHistory, ends: Mapping[str, StreamEnd], amendments: Amendments = NO_INDEXES
    ) -> list[Message]:
        """Process a request for which `is_addressed` is true. Return the part of the response that needs no reads."""
        identity = identify_request(fields)
        if identity.subscription_type == UNSUBSCRIBE:
            if self.active.pop(identity.request_id, None) is None:
                return [build_request_reject(identity, TradeRejectReason.UNKNOWN_TRADE_REQUEST_ID)]
            return [build_unsubscribe_ack(identity)]
        if identity.request_id in self.active:
            return [build_request_reject(identity, TradeRejectReason.DUPLICATE_TRADE_REQUEST_ID)]
        request = parse_trade_request(fields, self._dates)
        if isinstance(request, TradeRejectReason):
            return [build_request_reject(identity, request)]
        if len(self.active) >= MAX_SUBSCRIPTIONS:
            return [build_request_reject(identity, TradeRejectReason.TOO_MANY_SUBSCRIPTIONS)]
        subscription = TradeSubscription(request, scope, ends, self._dialect, self._dates, amendments)
        self.active[request.request_id] = subscription
        return subscription.snapshot.start()

    def start_at(self, stream: str, first: int) -> None:
        """Start all subscriptions at position `first` of a stream that is new to the session.

        The session's drop copies start there too, because no earlier record is in scope.
        """
        for subscription in self.active.values():
            subscription.start_at(stream, first)

    def find_read(
        self, ends: Mapping[str, StreamEnd], max_records: int
    ) -> tuple[TradeSubscription, ReadRequest] | None:
        """Return the oldest subscription that needs records, and its next read. Updates are read up to `ends`."""
        for subscription in self.active.values():
            if read := subscription.snapshot.next_read or subscription.find_missed(ends, max_records):
                return subscription, read
        return None

    def on_read(
        self, subscription: TradeSubscription, read: ReadRequest, payloads: Sequence[bytes] | None, scope: ScopeHistory
    ) -> list[Message]:
        """Process the result of a read from `find_read`. `payloads` is None if the records were removed."""
        request, snapshot = subscription.request, subscription.snapshot
        if self.active.get(request.request_id) is not subscription:  # the subscription ended during the read
            return []
        if snapshot.next_read is not None:
            messages = snapshot.on_records(payloads)
            if snapshot.is_rejected:
                del self.active[request.request_id]
            return messages
        if payloads is None:
            del self.active[request.request_id]
            return [build_request_reject(request, TradeRejectReason.HISTORY_REMOVED)]
        return subscription.on_records(read.stream, read.first, [*map(decode_user_stream, payloads)], scope)
