"""The subscriptions of one session, and the messages to send for them. Sans-I/O.

Updates that cannot be sent at once wait in a backlog. If they wait for some seconds, they are *late*, and the client
gets a notice that its books are stale (decision 263). If the client keeps falling behind, the backlog is discarded, and
the client gets new snapshots instead (decision 58).
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from exchange.market_data.backlog import Backlog
from exchange.market_data.state import InstrumentState, MarketState
from exchange.market_data.updates import InstrumentUpdate
from exchange.records.trading.bands import Band
from exchange.records.trading.phases import TradingPhase
from exchange.runtime.times import UtcNs
from gateway.fix.codec.fields import Fields, encode_fields, printable_value
from gateway.fix.codec.messages import ApplicationMessage, Message, encode_reply_routing
from gateway.fix.dictionary.tags import (
    BUSINESS_MESSAGE_REJECT,
    MARKET_DATA_REQUEST,
    MARKET_DATA_REQUEST_REJECT,
    SECURITY_LIST_REQUEST,
    SECURITY_STATUS_REQUEST,
    TRADING_SESSION_STATUS_REQUEST,
    Tag,
)
from gateway.fix.reject_reasons import NO_REASON, Reason
from gateway.fix.session.writer import encode_business_reject, encode_text
from gateway.limits import GatewayLimits
from gateway.market_data.encoder import (
    Increments,
    ListResult,
    MarketDataEncoder,
    MessageSeries,
    TradingSessionStatus,
    affects_view,
    find_session_status,
    render_session_status,
    split_by_size,
)
from gateway.market_data.requests import (
    REQUEST_ID_TAGS,
    MarketDataRequest,
    RequestRejectedError,
    RequestType,
    parse_book_request,
    parse_request_type,
    parse_symbol,
    validate_instrument,
    validate_session_request,
)
from gateway.messages.news import band_news, news
from gateway.messages.rejects import GatewayRejectReason
from gateway.messages.value_texts import join_symbols

_ALL_SYMBOLS: Final = ""
"""The placeholder symbol of a request for the whole security list, or for the trading session's status."""
_CONFLATED_NEWS: Final = news(
    "MARKET_DATA_CONFLATED", ("the session fell behind, so updates and trades were skipped", "snapshots follow")
)
_GAP_FILLED_NEWS: Final = news("MARKET_DATA_GAP_FILLED", ("market data is not resent", "snapshots follow"))
_BUSINESS_REJECT_REASONS: Final[Mapping[object, int]] = {
    GatewayRejectReason.MD_UNKNOWN_REQUEST_ID: 1,
    GatewayRejectReason.MD_UNKNOWN_SYMBOL: 2,
}
MARKET_DATA_DEPTH = 100
"""Maximum MarketDepth(264), other than 0 for the full book. A larger one is rejected with 281=5."""
_BAND_STEPS = 10
"""The number of steps into which the width of a price band is divided, to decide whether a move is large.

A band that has moved by a step or more is sent at once. Smaller moves are sent at most once a second.
"""


@dataclass(slots=True)
class SharedMarket:
    """The market state that all subscribers of a gateway share.

    - `instruments` and `partitions` are the feed's state, by name.
    - `listed` has the partition of each symbol in the reference data. It can have symbols that the feed lacks so far.
    - `stale` has the partitions whose market data is not current.
    """

    instruments: Mapping[str, InstrumentState]
    partitions: Mapping[str, MarketState]
    listed: dict[str, str] = field(default_factory=dict)
    stale: list[str] = field(default_factory=list)

    @property
    def is_loaded(self) -> bool:
        """Whether the feed has every listed instrument."""
        return self.listed.keys() <= self.instruments.keys()


@dataclass(slots=True, eq=False)
class _Subscription:
    """An accepted request. Unless `has_updates` is set, it ends once its snapshots have been sent.

    - `route` has the encoded reply routing fields.
    - `book` has the terms of a MarketDataRequest, and is None for other requests.
    - `sequences` has the last book sequence number sent for each symbol, or None if that symbol needs a snapshot.
      Status and list subscriptions have no sequence numbers, and store 0.
    - `session_status` is the last status sent for a TradingSessionStatusRequest.
    - `band` is the last price band sent for a SecurityStatusRequest, and `has_had_band` is whether any was sent.
    """

    msg_type: bytes
    request_id: bytes
    route: bytes
    has_updates: bool
    book: MarketDataRequest | None
    sequences: dict[str, int | None]
    session_status: TradingSessionStatus | None = None
    band: Band | None = None
    has_had_band: bool = False
    is_canceled: bool = False


@dataclass(slots=True)
class _Continuation:
    """The unsent part of a snapshot. `prefix` starts each of its messages."""

    snapshot: MessageSeries
    prefix: bytes
    index: int = 1


class FixSubscriber:
    """One session's subscriptions. After any call, send the result of `pop_pending` while `has_pending` is true."""

    def __init__(self, market: SharedMarket, encoder: MarketDataEncoder, limits: GatewayLimits) -> None:
        self.notice: Message | None = None
        """The unsent News that tells the client why it will get snapshots that it did not request; otherwise None."""
        self.backlog: Backlog[Message] = Backlog(encoder.output, _measure)
        self._waiting: dict[tuple[_Subscription, str], None] = {}
        """The (subscription, symbol) pairs that have had an update in the backlog since it was last empty.

        They need new snapshots if the backlog is discarded.
        """
        self._market = market
        self._encoder = encoder
        self._limits = limits
        self._active: dict[tuple[bytes, bytes], _Subscription] = {}
        """The active subscriptions, by MsgType and request ID."""
        self._pending: dict[tuple[_Subscription, str], int] = {}
        """The (subscription, symbol) pairs that need a snapshot, in order.

        Each value is the end of the backlog when the snapshot was scheduled. The updates up to there are sent first.
        """
        self.changed_views: dict[tuple[_Subscription, str], None] = {}
        """The (subscription, symbol) pairs that are due a full refresh.

        Their subscriptions are not incremental, and their data has changed since the last `schedule_refreshes`.
        """
        self.queued_views: set[tuple[_Subscription, str]] = set()
        """The (subscription, symbol) pairs that get their updates through the ConflatingQueue of heavy clients."""
        self._staleness_after: int | None = None
        """The backlog position up to which updates must be sent before the next staleness notice about a partition.

        It is None if no such notice is waiting.
        """
        self._late: set[str] = set()
        """The symbols whose updates reach this client late."""
        self._late_changes: set[str] = set()
        """The symbols that need a notice because they have entered or left `_late`."""
        self._ever_late: set[str] = set()
        self._moving_bands: dict[_Subscription, str] = {}
        """The status subscriptions that were sent a band change in the current second, each with its symbol."""
        self._continuation: _Continuation | None = None
        self._announced_stale: dict[str, bool | None] = {}
        """By partition: whether the last notice to the client said that the partition is stale.

        The value is None after a gap fill, because the client may have missed that notice.
        """

    @property
    def subscription_count(self) -> int:
        """The number of subscriptions and unanswered snapshot requests. Each symbol of a request counts as one."""
        return sum(len(subscription.sequences) for subscription in self._active.values())

    # --- requests

    def clear(self) -> None:
        """End all subscriptions, and forget which partitions were reported as stale."""
        self._active.clear()
        self._pending.clear()
        self.queued_views.clear()
        self.changed_views.clear()
        self._announced_stale.clear()
        self._waiting.clear()
        # Replace the backlog, because its byte counts belong to the old socket.
        self.backlog = Backlog(self._encoder.output, _measure)
        self._late.clear()
        self._late_changes.clear()
        self._ever_late.clear()
        self._moving_bands.clear()
        self.notice = self._continuation = self._staleness_after = None

    def on_request(self, message: ApplicationMessage, now_ns: UtcNs) -> list[Message]:
        """Start or end a subscription, and return any immediate reply. Raises RequestRejectedError."""
        msg_type, fields = message.msg_type, message.fields
        id_tag = REQUEST_ID_TAGS[msg_type]
        key, detail = (msg_type, fields[id_tag]), printable_value(fields, id_tag) or ""
        request_type = parse_request_type(msg_type, fields)
        if request_type is RequestType.UNSUBSCRIBE:
            if key not in self._active:
                raise RequestRejectedError(GatewayRejectReason.MD_UNKNOWN_REQUEST_ID.format(detail=detail))
            subscription = self._active[key]
            subscription.is_canceled = True
            self._remove(subscription, list(subscription.sequences))
            return []
        if key in self._active:
            raise RequestRejectedError(GatewayRejectReason.MD_DUPLICATE_REQUEST_ID.format(detail=detail))
        is_session_request = msg_type == TRADING_SESSION_STATUS_REQUEST
        (validate_session_request if is_session_request else validate_instrument)(fields)
        listed, book, route = self._market.listed, None, encode_reply_routing(fields)
        if msg_type == MARKET_DATA_REQUEST:
            book = parse_book_request(fields, listed, self._encoder.entry_types, MARKET_DATA_DEPTH)
            symbols = book.symbols
        elif is_session_request:
            symbols = (_ALL_SYMBOLS,)
        elif msg_type != SECURITY_LIST_REQUEST:
            symbols = (parse_symbol(fields, listed),)
        elif (result := self._validate_list_request(fields)) is not ListResult.VALID:
            return _add_route(route, self._encoder.render_list(key[1], (), result, now_ns))
        else:
            symbols = (
                parse_symbol(fields, listed) if fields[Tag.SECURITY_LIST_REQUEST_TYPE] == b"0" else _ALL_SYMBOLS,
            )
        if self.subscription_count + len(symbols) > (limit := self._limits.market_data_subscriptions):
            raise RequestRejectedError(GatewayRejectReason.MD_TOO_MANY_SUBSCRIPTIONS.format(limit))
        subscription = _Subscription(*key, route, request_type is RequestType.SUBSCRIBE, book, dict.fromkeys(symbols))
        self._active[key] = subscription
        for symbol in symbols:
            self._schedule_snapshot(subscription, symbol)
        return []

    def _validate_list_request(self, fields: Fields) -> ListResult:
        listed = self._market.listed
        if fields.get(Tag.SECURITY_LIST_REQUEST_TYPE) == b"0":
            is_listed = fields.get(Tag.SYMBOL, b"").decode("latin-1") in listed
            return ListResult.VALID if is_listed else ListResult.NO_INSTRUMENTS
        if fields.get(Tag.SECURITY_LIST_REQUEST_TYPE) != b"4":
            return ListResult.UNSUPPORTED
        return ListResult.VALID if self._market.is_loaded else ListResult.UNAVAILABLE

    def _remove(self, subscription: _Subscription, symbols: Iterable[str]) -> None:
        for symbol in symbols:
            del subscription.sequences[symbol]
            self._pending.pop((subscription, symbol), None)
            self._waiting.pop((subscription, symbol), None)
            self.changed_views.pop((subscription, symbol), None)
        if not subscription.sequences:
            del self._active[subscription.msg_type, subscription.request_id]

    # --- updates

    def assign_to_queue(self, is_heavy: bool) -> None:
        """Move the incremental subscriptions to the conflating queue if `is_heavy`, and otherwise back to the feed.

        A symbol that waits for its snapshot stays on the feed.

        Call this only while the conflating queue is empty. A subscription would otherwise miss or repeat updates.
        """
        subscriptions = self._active.values() if is_heavy else ()
        self.queued_views = {
            (subscription, symbol)
            for subscription in subscriptions
            if subscription.book is not None and subscription.book.is_incremental
            for symbol, sequence in subscription.sequences.items()
            if sequence is not None
        }

    def on_updates(
        self, updates: Mapping[str, InstrumentUpdate], room_bytes: int, now_ns: UtcNs, is_from_queue: bool = False
    ) -> list[Message]:
        """Render the feed's updates, and return the messages that can be sent now.

        Messages that do not fit in `room_bytes` go to the backlog. All messages go there if earlier updates are
        waiting, or if a snapshot is partly sent.

        Full refreshes are not rendered here, but wait for `schedule_refreshes`. Rendering a deep book is slow, and
        would delay the updates of other sessions.
        """
        messages: list[Message] = []
        for subscription in self._active.values():
            for symbol, sequence in subscription.sequences.items():
                if symbol not in updates and symbol != _ALL_SYMBOLS:
                    continue
                if ((subscription, symbol) in self.queued_views) != is_from_queue:
                    continue
                # Without a sequence number, this symbol needs a snapshot, not an update. Schedule the snapshot again:
                # the last attempt was dropped if the feed did not have the instrument yet.
                if sequence is None:
                    self._schedule_snapshot(subscription, symbol)
                elif not self._is_affected(subscription, symbol, updates):
                    continue
                elif subscription.book is not None and updates[symbol].is_new_instrument:
                    self._schedule_snapshot(subscription, symbol)
                elif subscription.book is not None and not subscription.book.is_incremental:
                    self.changed_views[subscription, symbol] = None
                else:
                    rendered = self._render_update(subscription, symbol, updates, now_ns)
                    completed = self._prepare_update(subscription, symbol, rendered)
                    room_bytes -= rendered.size
                    if room_bytes < 0 or self.backlog or self._continuation is not None:
                        self.backlog.add(completed, rendered.size)
                        self._waiting[subscription, symbol] = None
                    else:
                        messages += completed
        return messages

    def schedule_refreshes(self) -> None:
        """Schedule a snapshot of each view in `changed_views`."""
        for subscription, symbol in self.changed_views:
            self._schedule_snapshot(subscription, symbol)
        self.changed_views.clear()

    def conflate(self) -> None:
        """Discard the backlog, and schedule snapshots in its place."""
        for subscription, symbol in self._waiting:
            self._invalidate(subscription, symbol, _CONFLATED_NEWS)
        self._clear_backlog()

    def _clear_backlog(self) -> None:
        self.backlog.clear()
        self._waiting.clear()

    def _is_affected(self, subscription: _Subscription, symbol: str, updates: Mapping[str, InstrumentUpdate]) -> bool:
        if subscription.msg_type == SECURITY_LIST_REQUEST:
            return bool(_select_definitions(symbol, updates))
        if subscription.msg_type == TRADING_SESSION_STATUS_REQUEST:
            return (
                any(update.is_new_phase or update.is_new_instrument for update in updates.values())
                and find_session_status(self._market.instruments.values()) is not subscription.session_status
            )
        update = updates[symbol]
        if update.is_new_instrument:
            return True
        if subscription.book is None:
            return self._is_new_status(update) or self._is_band_due(subscription, update)
        return affects_view(update, subscription.book.view)

    def _is_new_status(self, update: InstrumentUpdate) -> bool:
        is_redefined = update.is_new_terms and self._encoder.has_terms_in_status
        is_new_auction = update.is_new_indication or update.is_new_auction_end
        return update.is_new_instrument or update.is_new_phase or is_new_auction or is_redefined

    def _is_band_due(self, subscription: _Subscription, update: InstrumentUpdate) -> bool:
        """Return whether to send the price band now.

        If a change of the band was already sent in this second, a small move waits for `send_bands`.
        """
        if not (update.is_new_band or update.trades):
            return False
        band, sent = update.instrument.band, subscription.band
        if band is None or sent is None or update.is_new_band or subscription not in self._moving_bands:
            return band != sent
        return band != sent and abs(band.lowest - sent.lowest) * _BAND_STEPS >= sent.highest - sent.lowest

    def _render_band(self, subscription: _Subscription, symbol: str, is_snapshot: bool = False) -> list[Message]:
        """Return a News with the price band if the band has changed.

        A snapshot repeats an unchanged band too, in case the client has missed the earlier News.
        """
        band = self._market.instruments[symbol].band
        if band == subscription.band and not (is_snapshot and subscription.has_had_band):
            return []
        subscription.band, subscription.has_had_band = band, True
        if not is_snapshot:
            self._moving_bands[subscription] = symbol
        return [band_news(symbol, band)]

    def send_bands(self) -> None:
        """Queue the price bands that trades have moved since they were last sent. Call this every second."""
        moving, self._moving_bands = self._moving_bands, {}
        for subscription, symbol in moving.items():
            if subscription.sequences.get(symbol) is not None and (messages := self._render_band(subscription, symbol)):
                size = sum(map(_measure, messages))
                self._encoder.output.end += size
                self.backlog.add(self._prepare_update(subscription, symbol, Increments(messages, size)), size)
                self._waiting[subscription, symbol] = None

    def _render_session_status(self, subscription: _Subscription, is_unsolicited: bool) -> list[Message]:
        subscription.session_status = status = find_session_status(self._market.instruments.values())
        return [render_session_status(subscription.request_id, status, is_unsolicited)]

    def _render_update(
        self, subscription: _Subscription, symbol: str, updates: Mapping[str, InstrumentUpdate], now_ns: UtcNs
    ) -> Increments:
        encoder, book = self._encoder, subscription.book
        if book is not None:
            return encoder.render_increments(updates[symbol], book.view)
        if subscription.msg_type == SECURITY_LIST_REQUEST:
            changed = _select_definitions(symbol, updates)
            messages = encoder.render_list(subscription.request_id, changed, ListResult.VALID, now_ns)
        elif subscription.msg_type == TRADING_SESSION_STATUS_REQUEST:
            messages = self._render_session_status(subscription, is_unsolicited=True)
        else:
            update, messages = updates[symbol], []
            if self._is_new_status(update):
                messages = encoder.render_status(subscription.request_id, update.instrument, is_unsolicited=True)
            messages += self._render_band(subscription, symbol)
        size = sum(map(_measure, messages))
        encoder.output.end += size
        return Increments(messages, size)

    def _prepare_update(self, subscription: _Subscription, symbol: str, rendered: Increments) -> Iterator[Message]:
        """Record that an update is sent, and return its messages.

        Other subscriptions may share `rendered`. This adds the subscription's own fields to the start of each message.
        """
        first = later = subscription.route
        if subscription.book is not None:
            instrument, format_prefix = self._market.instruments[symbol], self._encoder.format_prefix
            first += format_prefix(subscription.request_id, instrument, subscription.sequences[symbol])
            if rendered.trades is not None or len(rendered.messages) > 1:
                later += format_prefix(subscription.request_id, instrument, instrument.sequence)
            if rendered.messages:
                subscription.sequences[symbol] = instrument.sequence
        return _add_prefixes(subscription, rendered.render(), first, later)

    def _prepare_snapshot(self, subscription: _Subscription, symbol: str, rendered: list[Message]) -> list[Message]:
        """Record that a snapshot is sent, and return its messages with the subscription's own fields prepended."""
        if subscription.book is None:
            subscription.sequences[symbol] = 0
            return _add_route(subscription.route, rendered)
        instrument = self._market.instruments[symbol]
        subscription.sequences[symbol] = instrument.sequence
        prefix = self._encoder.format_prefix(subscription.request_id, instrument, None)
        return _add_route(subscription.route + prefix, rendered)

    def on_gap_fill(self) -> None:
        """Schedule new snapshots and notices, because the client may have missed any message."""
        self._announced_stale = dict.fromkeys(self._announced_stale)
        # The client may have missed the notice that a late book is current again. So mark each book that was ever late
        # as late. The client then gets that notice once more, after the book's new snapshot.
        self._late |= self._ever_late
        self._late_changes |= self._late
        self._clear_backlog()
        for subscription in self._active.values():
            for symbol, sequence in subscription.sequences.items():
                if sequence is not None:
                    self._invalidate(subscription, symbol, _GAP_FILLED_NEWS)

    def _invalidate(self, subscription: _Subscription, symbol: str, notice: Message) -> None:
        self._schedule_snapshot(subscription, symbol)
        self.notice = notice

    # --- snapshots and notices

    def _schedule_snapshot(self, subscription: _Subscription, symbol: str) -> None:
        subscription.sequences[symbol] = None
        self.queued_views.discard((subscription, symbol))
        self._pending.setdefault((subscription, symbol), self.backlog.end)

    def check_lateness(self) -> None:
        """Update which books are late, and schedule the notices. Call this after `backlog.count_second`.

        If a late book needs a new snapshot, it counts as late until the snapshot has been sent.
        """
        if self.backlog.is_late:
            subscribed = {symbol for it in self._active.values() if it.has_updates for symbol in it.sequences}
            late = self._late | (subscribed - {_ALL_SYMBOLS})
        elif self._late and self._continuation is None:
            late = self._late & {symbol for _, symbol in self._pending}
        else:
            return
        self._late_changes |= late ^ self._late
        self._ever_late |= late
        self._late = late

    @property
    def has_pending(self) -> bool:
        """Whether an update, a snapshot or a notice is waiting to be sent."""
        has_notice = self.notice or self._late_changes or self._find_staleness_changes()
        return bool(self._continuation or self.backlog or self._pending or has_notice)

    @property
    def is_update_next(self) -> bool:
        """Whether the next message is an update from the backlog, and not a snapshot.

        A snapshot waits only for the updates that were in the backlog when it was scheduled.
        """
        snapshot_positions = iter(self._pending.values())  # backlog positions, oldest first
        next_snapshot_at = next(snapshot_positions, self.backlog.end)
        return self._continuation is None and self.backlog.start < next_snapshot_at

    def pop_pending(self, now_ns: UtcNs) -> list[Message]:
        """Return the next messages to send: due notices, the next part of a snapshot, or an update from the backlog.

        Call this only while `has_pending` is true. The result may still be empty, for example if the feed does not have
        a snapshot's instrument yet.
        """
        if self._late_changes:
            return self._announce_lateness()
        if self._continuation is not None:
            return self._continue_snapshot(self._continuation)
        if self.notice is not None:
            notice, self.notice = self.notice, None
            return [notice]
        if partitions := self._take_due_staleness_changes():
            return [message for partition in partitions for message in self._announce_staleness(partition)]
        if self.is_update_next:
            update = self.backlog.pop()
            if not self.backlog:
                self._clear_backlog()
            return [] if update is None else [update]
        subscription, symbol = key = next(iter(self._pending))
        del self._pending[key]
        if symbol != _ALL_SYMBOLS and symbol not in self._market.instruments:
            return []  # The feed lacks the instrument so far. Its first update schedules the snapshot again.
        if subscription.msg_type == TRADING_SESSION_STATUS_REQUEST and not self._market.is_loaded:
            return []  # The status depends on all instruments. The feed's next update schedules the snapshot again.
        messages = self._prepare_snapshot(subscription, symbol, self._render_snapshot(subscription, symbol, now_ns))
        if not subscription.has_updates:
            self._remove(subscription, (symbol,))
        return messages

    def _continue_snapshot(self, continuation: _Continuation) -> list[Message]:
        (msg_type, body), is_continued = continuation.snapshot.render(continuation.index)
        continuation.index += 1
        if not is_continued:
            self._continuation = None
        return [(msg_type, continuation.prefix + body)]

    def _render_snapshot(self, subscription: _Subscription, symbol: str, now_ns: UtcNs) -> list[Message]:
        """Return a snapshot's messages. For a book, return only the first, and leave the rest in `_continuation`."""
        instruments, encoder = self._market.instruments, self._encoder
        if subscription.book is not None:
            instrument = instruments[symbol]
            # A book that has never changed has no time, so use the time that the feed has reached in its partition. Do
            # not use the gateway's clock: the book's first order may be on its way to the feed. The snapshot would then
            # show an empty book at a time when that order already existed.
            book_time = instrument.time or self._market.partitions[instrument.partition].time
            snapshot = encoder.render_snapshot(instrument, subscription.book.view, book_time)
            message, is_continued = snapshot.render(0)
            if is_continued:
                prefix = encoder.format_prefix(subscription.request_id, instrument, instrument.sequence)
                self._continuation = _Continuation(snapshot, subscription.route + prefix)
            return [message]
        if subscription.msg_type == TRADING_SESSION_STATUS_REQUEST:
            return self._render_session_status(subscription, is_unsolicited=False)
        if subscription.msg_type == SECURITY_STATUS_REQUEST:
            status = encoder.render_status(subscription.request_id, instruments[symbol], is_unsolicited=False)
            return status + self._render_band(subscription, symbol, is_snapshot=True)
        symbols = [symbol]
        if symbol == _ALL_SYMBOLS:
            symbols = sorted(name for name, it in instruments.items() if it.phase is not TradingPhase.DELISTED)
        return encoder.render_list(
            subscription.request_id, [instruments[it] for it in symbols], ListResult.VALID, now_ns
        )

    def _find_staleness_changes(self) -> list[str]:
        """Return the partitions for which the client needs a MARKET_DATA_STALE or MARKET_DATA_CURRENT notice."""
        stale, announced = self._market.stale, self._announced_stale
        if not stale and not announced:
            return []
        return sorted(name for name in {*stale, *announced} if announced.get(name, False) != (name in stale))

    def _take_due_staleness_changes(self) -> list[str]:
        """Return the partitions that need a staleness notice, or an empty list while earlier updates are unsent.

        The notice must wait for those updates, because MARKET_DATA_CURRENT tells the client that it has all updates.
        """
        if partitions := self._find_staleness_changes():
            if self._staleness_after is None:
                self._staleness_after = self.backlog.end
            if self.backlog.start < self._staleness_after:
                return []
        self._staleness_after = None
        return partitions

    def _announce_staleness(self, partition: str) -> list[Message]:
        self._announced_stale[partition] = partition in self._market.stale
        return self._render_staleness(symbol for symbol, name in self._market.listed.items() if name == partition)

    def _announce_lateness(self) -> list[Message]:
        symbols, self._late_changes = self._late_changes, set()
        return self._render_staleness(sorted(symbols))

    def _render_staleness(self, symbols: Iterable[str]) -> list[Message]:
        """Return the notices for some symbols. A symbol is stale if its partition is stale or its updates are late."""
        stale_partitions = {name for name, is_stale in self._announced_stale.items() if is_stale is not False}
        texts: dict[str, list[str]] = defaultdict(list)
        for symbol in symbols:
            is_stale = symbol in self._late or self._market.listed.get(symbol) in stale_partitions
            texts["MARKET_DATA_STALE" if is_stale else "MARKET_DATA_CURRENT"].append(f"{join_symbols([symbol])} ")
        return [
            news(headline, ("".join(part).rstrip(),))
            for headline, words in texts.items()
            for part in split_by_size(words, self._encoder.entries_bytes)
        ]


def _select_definitions(symbol: str, updates: Mapping[str, InstrumentUpdate]) -> list[InstrumentState]:
    """Return the instruments that `updates` list, change or delist, for a security list subscription.

    `symbol` is the subscribed symbol, or _ALL_SYMBOLS.
    """
    symbols = updates if symbol == _ALL_SYMBOLS else (symbol,)
    selected = (updates[each] for each in symbols if each in updates)
    return [update.instrument for update in selected if update.is_new_instrument or update.is_new_definition]


def _measure(message: Message) -> int:
    return len(message[1])


def _add_prefixes(
    subscription: _Subscription, messages: Iterable[Message], prefix: bytes, later_prefix: bytes
) -> Iterator[Message]:
    for msg_type, body in messages:
        if subscription.is_canceled:
            return
        yield msg_type, prefix + body
        prefix = later_prefix


def _add_route(route: bytes, messages: list[Message]) -> list[Message]:
    return [(msg_type, route + body) for msg_type, body in messages]


def render_reject(message: ApplicationMessage, reason: Reason) -> Message:
    """Return a MarketDataRequestReject(Y), or a BusinessMessageReject(j) for the requests that have no reject type."""
    request_id, code = message.fields[REQUEST_ID_TAGS[message.msg_type]], reason.code
    route = encode_reply_routing(message.fields)
    if message.msg_type == MARKET_DATA_REQUEST:
        body = encode_fields(
            (Tag.MD_REQ_ID, request_id), (Tag.MD_REQ_REJ_REASON, None if code.reason == NO_REASON else code.reason)
        )
        return MARKET_DATA_REQUEST_REJECT, route + body + encode_text(reason)
    body = encode_business_reject(message.msg_seq_num, message.fields, _BUSINESS_REJECT_REASONS.get(code, 0))
    return BUSINESS_MESSAGE_REJECT, route + body + encode_text(reason)
