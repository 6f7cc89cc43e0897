"""The WebSocket protocol: subscriptions, sequence numbers and the distribution of updates. Sans-I/O."""

import heapq
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from operator import attrgetter

import msgspec

from ordinal.api import public_messages as messages
from ordinal.api.errors import ApiError
from ordinal.exchange.market_data.state import FULL_DEPTH
from ordinal.exchange.market_data.updates import InstrumentUpdate
from ordinal.exchange.record_text import time_text
from ordinal.gateway.transport.eviction import site_of
from ordinal.runtime.reasons import reason_of
from ordinal.runtime.times import UtcNs
from ordinal.web.public_api.presenter import InstrumentPresenter, MarketPresenter

WEBSOCKET_UPDATE_WORK = 20_000
"""The work for one set of updates, in messages. Nothing interrupts it, so subscribers beyond it are disconnected."""
_DEPTH_WORK = 10
"""The messages that the encoding for one more depth counts as, besides one for each level that it has."""
_COMPARED_LEVELS = 4
"""The number of levels whose comparison counts as one message."""

_decode: Callable[[str], messages.ClientMessage] = msgspec.json.Decoder(messages.ClientMessage).decode
_EXAMPLE = '{"type": "subscribe", "symbol": "ALFA", "depth": 10} or {"type": "unsubscribe", "symbol": "ALFA"}'


def parse_message(text: str) -> messages.ClientMessage | messages.Reject:
    """Return a client's message, or the reject for a malformed one."""
    try:
        return _decode(text)
    except (msgspec.DecodeError, RecursionError) as error:
        return messages.Reject("invalid_request", f"{reason_of(error)}; allowed: {_EXAMPLE}", None)


@dataclass(slots=True)
class _BookSubscription:
    depth: int
    book_sequence: int
    """The book sequence number of the latest message sent."""


class WebSocketSubscriber:
    """The state of one connection. `send` queues an update or heartbeat, and must not block."""

    def __init__(self, send: Callable[[bytes], None], max_subscriptions: int, client: str = "") -> None:
        self.site = site_of(client)
        """The token holder or the address whose share of the work this uses."""
        self.demand = 0
        """Grows with the number and the depths of the subscriptions."""
        self._send = send
        self._max_subscriptions = max_subscriptions
        self._sequence = 0
        self.subscriptions: dict[str, _BookSubscription] = {}

    def handle(self, request: messages.ClientMessage | messages.Reject, market: MarketPresenter) -> Callable[[], bytes]:
        """Execute the result of `parse_message`, and return what encodes the reply. Queue it before the next update."""
        reply, sequence = self._execute(request, market), self._take_sequence()
        self.demand = sum(_DEPTH_WORK + each.depth for each in self.subscriptions.values())
        return lambda: _add_sequence(sequence, _encode_fields(reply))

    def send(self, fields: bytes) -> None:
        """Send the output of `_encode_fields` as the connection's next message."""
        self._send(_add_sequence(self._take_sequence(), fields))

    def clear(self) -> None:
        """End all subscriptions. `send` may call this."""
        self.subscriptions, self.demand = {}, 0

    def _take_sequence(self) -> int:
        self._sequence += 1
        return self._sequence

    def _execute(
        self, request: messages.ClientMessage | messages.Reject, market: MarketPresenter
    ) -> messages.ServerMessage:
        if isinstance(request, messages.Reject):
            return request
        try:
            if isinstance(request, messages.Subscribe):
                return self._subscribe(request.symbol, request.depth, market)
            if self.subscriptions.pop(request.symbol, None) is None:
                raise ApiError("unknown_subscription", f"this connection has no subscription to {request.symbol!r}")
            return messages.Unsubscribed(request.symbol)
        except ApiError as error:
            return messages.Reject(error.code, error.message, request.symbol)

    def _subscribe(self, symbol: str, depth: int, market: MarketPresenter) -> messages.Snapshot:
        presenter = market.get_presenter(symbol)
        if symbol in self.subscriptions:
            raise ApiError("duplicate_subscription", f"already subscribed to {symbol!r}; unsubscribe first")
        if len(self.subscriptions) >= self._max_subscriptions:
            message = f"a connection may have {self._max_subscriptions} subscriptions; unsubscribe, or open another"
            raise ApiError("too_many_subscriptions", message)
        snapshot = presenter.present_snapshot(depth)
        self.subscriptions[symbol] = _BookSubscription(depth, snapshot.book_sequence)
        return snapshot


def send_updates(
    subscribers: Iterable[WebSocketSubscriber], updates: Mapping[str, InstrumentUpdate], market: MarketPresenter
) -> list[WebSocketSubscriber]:
    """Send the feed's updates, and return the subscribers that have missed theirs because of WEBSOCKET_UPDATE_WORK.

    The client that has caused the least work goes next, with the subscriber that asks for the least.
    """
    waiting: dict[str | int, list[WebSocketSubscriber]] = defaultdict(list)
    affected = (each for each in subscribers if not each.subscriptions.keys().isdisjoint(updates.keys()))
    for subscriber in sorted(affected, key=attrgetter("demand"), reverse=True):
        waiting[subscriber.site].append(subscriber)
    queues, distribution = list(waiting.values()), _Distribution(updates, market)
    heap = [(0, queue[-1].demand, number) for number, queue in enumerate(queues)]
    heapq.heapify(heap)
    while heap and (before := distribution.work) < WEBSOCKET_UPDATE_WORK:
        work, _, number = heapq.heappop(heap)
        distribution.send_to(queues[number].pop())
        if queues[number]:
            heapq.heappush(heap, (work + distribution.work - before, queues[number][-1].demand, number))
    return [subscriber for queue in queues for subscriber in queue]


class _Distribution:
    """Sends one set of updates, and counts the work in messages. Each update is encoded once per depth."""

    def __init__(self, updates: Mapping[str, InstrumentUpdate], market: MarketPresenter) -> None:
        self.work = 0
        self._updates = updates
        self._market = market
        self._presenters: dict[str, InstrumentPresenter] = {}
        self._encoded: dict[tuple[str, int], bytes | None] = {}

    def send_to(self, subscriber: WebSocketSubscriber) -> None:
        for symbol, subscription in subscriber.subscriptions.items():
            if (update := self._updates.get(symbol)) is None:
                continue
            self.work += 1
            if (key := (symbol, subscription.depth)) not in self._encoded:
                self._encoded[key] = self._encode(update, *key)
            if (fields := self._encoded[key]) is not None:
                if not update.is_new_instrument:
                    fields = b'%b,"previous_book_sequence":%d' % (fields, subscription.book_sequence)
                subscriber.send(fields)
                subscription.book_sequence = update.instrument.sequence

    def _encode(self, update: InstrumentUpdate, symbol: str, depth: int) -> bytes | None:
        if symbol not in self._presenters:
            self._presenters[symbol] = self._market.get_presenter(symbol)
        presenter, is_new = self._presenters[symbol], update.is_new_instrument
        message = presenter.present_snapshot(depth) if is_new else presenter.present_update(update, depth)
        # A whole book has only one encoding. If that counted, a large trade could disconnect everyone.
        if depth != FULL_DEPTH:
            levels = sum(min(depth, len(side.prices)) for side in (update.instrument.bids, update.instrument.asks))
            presented = levels if is_new else len(update.level_changes(depth))
            self.work += _DEPTH_WORK + levels // _COMPARED_LEVELS + presented
        return None if message is None else _encode_fields(message)


def send_heartbeats(subscribers: Iterable[WebSocketSubscriber], market: MarketPresenter, now_ns: UtcNs) -> None:
    """Send a heartbeat to every subscriber."""
    fields = _encode_fields(messages.Heartbeat(time_text(now_ns), market.list_stale_symbols()))
    for subscriber in subscribers:
        subscriber.send(fields)


def _add_sequence(sequence: int, fields: bytes) -> bytes:
    return b'{"sequence":%d,%b}' % (sequence, fields)


def _encode_fields(message: messages.ServerMessage) -> bytes:
    """Encode a JSON object without its braces, so that each recipient's sequence numbers can be added."""
    return msgspec.json.encode(message)[1:-1]
