"""The WebSocket protocol: subscriptions, sequence numbers and the distribution of updates. Sans-I/O."""

import heapq
import random
from collections import defaultdict
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from functools import cache, partial
from itertools import count
from operator import attrgetter
from typing import NamedTuple

import msgspec

from exchange.fairness.eviction import site_of
from exchange.market_data.backlog import TRADE_BYTES, TRADES_PER_MESSAGE, Backlog, SharedOutput
from exchange.market_data.conflating_queue import find_heavy_clients
from exchange.market_data.state import FULL_DEPTH
from exchange.market_data.updates import InstrumentUpdate
from exchange.record_text import time_text
from exchange.runtime.reasons import reason_of
from exchange.runtime.times import UtcNs
from ordinal.api import public_messages as messages
from ordinal.api.errors import ApiError
from ordinal.web.public_api.presenter import InstrumentPresenter, MarketPresenter

WEBSOCKET_UPDATE_WORK = 20_000
"""The most work for distributing one set of updates. The unit of work is one message to one subscriber.

The distribution blocks the event loop, so it stops at this limit. The subscribers that are left are disconnected.
"""
_DEPTH_WORK = 10
"""The fixed work for encoding an update at one more depth. Each price level in the message adds 1 to it."""
_COMPARED_LEVELS = 4
"""The number of price levels that can be compared for one unit of work."""
FRAGMENT_BYTES = 128 * 1024
"""The most bytes of a message that are copied for one connection at a time."""

_decode: Callable[[str], messages.ClientMessage] = msgspec.json.Decoder(messages.ClientMessage).decode
_PREVIOUS = b',"previous_book_sequence":%d'
_EXAMPLE = '{"type": "subscribe", "symbol": "ALFA", "depth": 10} or {"type": "unsubscribe", "symbol": "ALFA"}'


def parse_message(text: str) -> messages.ClientMessage | messages.Reject:
    """Return a client's message, or the reject for a malformed one."""
    try:
        return _decode(text)
    except (msgspec.DecodeError, RecursionError) as error:
        return messages.Reject("invalid_request", f"{reason_of(error)}; allowed: {_EXAMPLE}", None)


class Frame(NamedTuple):
    """A message or, unless it is both the first and the last, a fragment of one."""

    data: bytes
    is_first: bool = True
    is_last: bool = True


class Pace(Enum):
    """Where a subscription's updates come from.

    PROMPT updates come straight from the feed. The others come through a conflating queue: HEAVY for a client with a
    large share of all subscriptions, and SLOW for a subscription that has asked for `slow`.
    """

    PROMPT = auto()
    HEAVY = auto()
    SLOW = auto()


@dataclass(slots=True)
class _BookSubscription:
    depth: int
    book_sequence: int
    """The book sequence number of the latest message sent."""
    current_from: int | None
    """The backlog position that must be sent before the client's book is current. None while the feed is stale."""
    is_slow: bool


class WebSocketSubscriber:
    """The state of one connection. `on_queued` is called when `pop` has more to return, and must not block."""

    def __init__(
        self, output: SharedOutput, on_queued: Callable[[], None], max_subscriptions: int, client: str = ""
    ) -> None:
        self.backlog: Backlog[Frame] = Backlog(output, _measure)
        self.site = site_of(client)
        """The client to which this connection's work is attributed: its token holder, or else its address."""
        self.demand = 0
        """An estimate of the work for this connection. It grows with the number and the depths of its subscriptions."""
        self.on_queued = on_queued
        self._max_subscriptions = max_subscriptions
        self._sequences = count(1)
        """The next sequence numbers. A message is numbered only when it is sent, so that heartbeats can overtake it."""
        self._heartbeat: bytes | None = None
        self._is_between_messages = True
        self.subscriptions: dict[str, _BookSubscription] = {}
        self.slow_symbols: set[str] = set()
        self.prompt_symbols: set[str] = set()
        """The symbols that were requested without `slow`."""
        self.served: dict[Pace, set[str]] = {pace: set() for pace in Pace}
        """The symbols, by the pace at which they are served now."""

    def handle(self, request: messages.ClientMessage | messages.Reject, market: MarketPresenter) -> Callable[[], bytes]:
        """Execute the result of `parse_message`, and queue the reply.

        Return a function that encodes the reply and caches the result. Call it only once a snapshot has all its levels.
        """
        encode = cache(partial(_encode_fields, self._execute(request, market)))
        self._index_subscriptions()
        self.backlog.add(_frame_later(self._sequences, [encode], b""), 0)
        return encode

    def _index_subscriptions(self) -> None:
        self.demand = sum(_DEPTH_WORK + each.depth for each in self.subscriptions.values())
        self.slow_symbols = {symbol for symbol, each in self.subscriptions.items() if each.is_slow}
        self.prompt_symbols = self.subscriptions.keys() - self.slow_symbols
        for symbols in self.served.values():
            symbols.intersection_update(self.subscriptions)
        self.served[Pace.PROMPT] = self.subscriptions.keys() - self.served[Pace.HEAVY] - self.served[Pace.SLOW]

    def serve_in_queue(self, pace: Pace, symbols: set[str]) -> None:
        """Set the symbols whose updates come through the conflating queue of `pace`. That queue must be empty."""
        if symbols != self.served[pace]:
            self.served[pace] = set(symbols)
            self._index_subscriptions()

    def send(self, fields: bytes, own_fields: bytes = b"") -> None:
        """Queue the output of `_encode_fields` as the next message, without calling `on_queued`.

        `own_fields` has further JSON fields for this subscriber only. It begins with a comma.
        """
        self.backlog.add(_frame(self._sequences, fields, own_fields), len(fields))

    def send_later(self, encoders: Sequence[Callable[[], bytes]], own_fields: bytes) -> None:
        """Like `send`, but for an update's further messages of trades. They are encoded only when they are sent."""
        frames = _frame_later(self._sequences, encoders, own_fields)
        self.backlog.add(frames, len(encoders) * TRADES_PER_MESSAGE * TRADE_BYTES)

    def track_stale_symbols(self, stale_in_venue: Container[str]) -> list[str]:
        """Return the symbols that are current in the venue, but stale for this subscriber.

        All symbols are if the backlog is late. A symbol that was stale in the venue also stays stale here until the
        updates that brought it up to date have left the backlog.
        """
        symbols = []
        for symbol, subscription in self.subscriptions.items():
            if symbol in stale_in_venue:
                subscription.current_from = None
                continue
            if subscription.current_from is None:
                subscription.current_from = self.backlog.end
            if self.backlog.is_late or self.backlog.start < subscription.current_from:
                symbols.append(symbol)
        return symbols

    def send_heartbeat(self, fields: bytes) -> None:
        """Queue a heartbeat ahead of the backlog, in place of any that has not been sent."""
        self._heartbeat = fields
        self.on_queued()

    @property
    def has_pending(self) -> bool:
        """Whether `pop` may have a frame."""
        return self._heartbeat is not None or bool(self.backlog)

    def pop(self) -> Frame | None:
        """Remove and return the next frame, if there is one."""
        if self._heartbeat is not None and self._is_between_messages:
            fields, self._heartbeat = self._heartbeat, None
            return Frame(b'{"sequence":%d,%b}' % (next(self._sequences), fields))
        frame = self.backlog.pop()
        self._is_between_messages = frame is None or frame.is_last
        return frame

    def clear(self) -> None:
        """End all subscriptions, and discard the backlog. `on_queued` may call this."""
        self.subscriptions, self._heartbeat = {}, None
        self._index_subscriptions()
        self.backlog.clear()

    def _execute(
        self, request: messages.ClientMessage | messages.Reject, market: MarketPresenter
    ) -> messages.ServerMessage:
        if isinstance(request, messages.Reject):
            return request
        try:
            if isinstance(request, messages.Subscribe):
                return self._subscribe(request, market)
            if self.subscriptions.pop(request.symbol, None) is None:
                raise ApiError("unknown_subscription", f"this connection has no subscription to {request.symbol!r}")
            return messages.Unsubscribed(request.symbol)
        except ApiError as error:
            return messages.Reject(error.code, error.message, request.symbol)

    def _subscribe(self, request: messages.Subscribe, market: MarketPresenter) -> messages.Snapshot:
        symbol, depth = request.symbol, request.depth
        presenter = market.get_presenter(symbol)
        if symbol in self.subscriptions:
            raise ApiError("duplicate_subscription", f"already subscribed to {symbol!r}; unsubscribe first")
        if len(self.subscriptions) >= self._max_subscriptions:
            message = f"a connection may have {self._max_subscriptions} subscriptions; unsubscribe, or open another"
            raise ApiError("too_many_subscriptions", message)
        snapshot = presenter.present_snapshot(depth)
        current_from = None if snapshot.stale else 0
        self.subscriptions[symbol] = _BookSubscription(depth, snapshot.book_sequence, current_from, request.slow)
        return snapshot


def assign_to_queue(subscribers: Collection[WebSocketSubscriber], pace: Pace) -> bool:
    """Assign subscriptions to the conflating queue of `pace`, which must be empty. Return whether it has any."""
    if pace is Pace.SLOW:
        for subscriber in subscribers:
            subscriber.serve_in_queue(pace, subscriber.slow_symbols)
    else:
        counts: dict[str | int, int] = defaultdict(int)
        for subscriber in subscribers:
            counts[subscriber.site] += len(subscriber.prompt_symbols)
        heavy = find_heavy_clients(counts)
        for subscriber in subscribers:
            subscriber.serve_in_queue(pace, subscriber.prompt_symbols if subscriber.site in heavy else set())
    return any(subscriber.served[pace] for subscriber in subscribers)


def send_updates(
    subscribers: Iterable[WebSocketSubscriber],
    updates: Mapping[str, InstrumentUpdate],
    market: MarketPresenter,
    output: SharedOutput,
    pace: Pace = Pace.PROMPT,
) -> list[WebSocketSubscriber]:
    """Queue updates for the subscriptions that are served at `pace`. Return the subscribers that were left out.

    Subscribers are left out once the work reaches WEBSOCKET_UPDATE_WORK. So that this hits the most costly ones, the
    client that has caused the least work so far is served next, with its least demanding connection first.

    The connections are then woken in random order, so that none is always the first to write.
    """
    waiting: dict[str | int, list[WebSocketSubscriber]] = defaultdict(list)
    affected = [each for each in subscribers if not each.served[pace].isdisjoint(updates)]
    for subscriber in sorted(affected, key=attrgetter("demand"), reverse=True):
        waiting[subscriber.site].append(subscriber)
    queues, distribution = list(waiting.values()), _Distribution(updates, market, output, pace)
    heap = [(0, queue[-1].demand, number) for number, queue in enumerate(queues)]
    heapq.heapify(heap)
    while heap and (before := distribution.work) < WEBSOCKET_UPDATE_WORK:
        work, _, number = heapq.heappop(heap)
        distribution.send_to(queues[number].pop())
        if queues[number]:
            heapq.heappush(heap, (work + distribution.work - before, queues[number][-1].demand, number))
    random.shuffle(affected)
    for subscriber in affected:
        if subscriber.has_pending:
            subscriber.on_queued()
    return [subscriber for queue in queues for subscriber in queue]


class _Distribution:
    """Sends one set of updates, and counts the work in messages. Each update is encoded once per depth."""

    def __init__(
        self, updates: Mapping[str, InstrumentUpdate], market: MarketPresenter, output: SharedOutput, pace: Pace
    ) -> None:
        self._pace = pace
        self.work = 0
        self._output = output
        self._updates = updates
        self._market = market
        self._presenters: dict[str, InstrumentPresenter] = {}
        self._encoded: dict[tuple[str, int], bytes | None] = {}
        self._continuations: dict[str, list[Callable[[], bytes]]] = {}
        """By symbol, the functions that encode an update's further messages of trades. All depths share them."""

    def send_to(self, subscriber: WebSocketSubscriber) -> None:
        for symbol, subscription in subscriber.subscriptions.items():
            if (update := self._updates.get(symbol)) is None or symbol not in subscriber.served[self._pace]:
                continue
            self.work += 1
            if (key := (symbol, subscription.depth)) not in self._encoded:
                self._encoded[key] = self._encode(update, *key)
            if (fields := self._encoded[key]) is not None:
                previous = b"" if update.is_new_instrument else _PREVIOUS % subscription.book_sequence
                subscriber.send(fields, previous)
                if continuations := self._continuations.get(symbol):
                    subscriber.send_later(continuations, _PREVIOUS % update.instrument.sequence)
                subscription.book_sequence = update.instrument.sequence

    def _encode(self, update: InstrumentUpdate, symbol: str, depth: int) -> bytes | None:
        if symbol not in self._presenters:
            self._presenters[symbol] = self._market.get_presenter(symbol)
        presenter, is_new = self._presenters[symbol], update.is_new_instrument
        message = presenter.present_snapshot(depth) if is_new else presenter.present_update(update, depth)
        # Encoding for the full depth is not counted as work, because clients cannot multiply it. If it counted, one
        # large trade could exceed the limit and disconnect everyone.
        if depth != FULL_DEPTH:
            levels = sum(min(depth, len(side.prices)) for side in (update.instrument.bids, update.instrument.asks))
            presented = levels if is_new else len(update.level_changes(depth))
            self.work += _DEPTH_WORK + levels // _COMPARED_LEVELS + presented
        if message is None:
            return None
        has_more = len(update.trades) + len(update.amendments) > TRADES_PER_MESSAGE
        if has_more and isinstance(message, messages.Update) and symbol not in self._continuations:
            later = presenter.list_continuations(update, message)
            self._continuations[symbol] = [cache(partial(_encode_result, present)) for present in later]
            self._output.end += len(later) * TRADES_PER_MESSAGE * TRADE_BYTES
        fields = _encode_fields(message)
        self._output.end += len(fields)
        return fields


def send_heartbeats(subscribers: Iterable[WebSocketSubscriber], market: MarketPresenter, now_ns: UtcNs) -> None:
    """Send every subscriber a heartbeat that lists the stale symbols. A late subscriber's own symbols are all stale."""
    time, stale = time_text(now_ns), market.list_stale_symbols()
    shared = _encode_fields(messages.Heartbeat(time, stale))
    stale_in_venue = set(stale)
    for subscriber in subscribers:
        own = subscriber.track_stale_symbols(stale_in_venue)
        subscriber.send_heartbeat(_encode_fields(messages.Heartbeat(time, stale + own)) if own else shared)


def _frame(sequences: Iterator[int], fields: bytes, own_fields: bytes) -> Iterator[Frame]:
    """Yield the frames of a message. A long message is fragmented, so that no connection copies all of it at once."""
    sequence = next(sequences)
    if len(fields) <= FRAGMENT_BYTES:
        yield Frame(b'{"sequence":%d,%b%b}' % (sequence, fields, own_fields))
        return
    yield Frame(b'{"sequence":%d,' % sequence, is_last=False)
    for start in range(0, len(fields), FRAGMENT_BYTES):
        yield Frame(fields[start : start + FRAGMENT_BYTES], is_first=False, is_last=False)
    yield Frame(own_fields + b"}", is_first=False)


def _frame_later(
    sequences: Iterator[int], encoders: Iterable[Callable[[], bytes]], own_fields: bytes
) -> Iterator[Frame]:
    for encode in encoders:
        yield from _frame(sequences, encode(), own_fields)


def _measure(frame: Frame) -> int:
    return len(frame.data)


def _encode_result(present: Callable[[], messages.ServerMessage]) -> bytes:
    return _encode_fields(present())


def _encode_fields(message: messages.ServerMessage) -> bytes:
    """Encode a JSON object without its braces, so that each recipient's sequence numbers can be added."""
    return msgspec.json.encode(message)[1:-1]
