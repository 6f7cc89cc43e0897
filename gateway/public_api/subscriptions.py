"""The WebSocket protocol: subscriptions, sequence numbers and the distribution of updates. Sans-I/O."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

import msgspec

from ordinal.exchange.market_data.updates import InstrumentUpdate
from ordinal.exchange.record_text import time_text
from ordinal.exchange.telemetry.reasons import reason_of
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.public_api import messages
from ordinal.gateway.public_api.presenter import MarketPresenter
from ordinal.times import UtcNs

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

    def __init__(self, send: Callable[[bytes], None], max_subscriptions: int) -> None:
        self._send = send
        self._max_subscriptions = max_subscriptions
        self._sequence = 0
        self.subscriptions: dict[str, _BookSubscription] = {}

    def handle(self, request: messages.ClientMessage | messages.Reject, market: MarketPresenter) -> Callable[[], bytes]:
        """Execute the result of `parse_message`, and return what encodes the reply. Queue it before the next update."""
        reply, sequence = self._execute(request, market), self._take_sequence()
        return lambda: _add_sequence(sequence, _encode_fields(reply))

    def send(self, fields: bytes) -> None:
        """Send the output of `_encode_fields` as the connection's next message."""
        self._send(_add_sequence(self._take_sequence(), fields))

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
) -> None:
    """Send the feed's updates. Each is encoded once per depth, however many subscribers it has."""
    encoded: dict[tuple[str, int], bytes | None] = {}
    for subscriber in subscribers:
        for symbol, subscription in subscriber.subscriptions.items():
            if (update := updates.get(symbol)) is None:
                continue
            if (key := (symbol, subscription.depth)) not in encoded:
                presenter, depth = market.get_presenter(symbol), subscription.depth
                is_new = update.is_new_instrument
                message = presenter.present_snapshot(depth) if is_new else presenter.present_update(update, depth)
                encoded[key] = None if message is None else _encode_fields(message)
            if (fields := encoded[key]) is not None:
                if not update.is_new_instrument:
                    fields = b'%b,"previous_book_sequence":%d' % (fields, subscription.book_sequence)
                subscriber.send(fields)
                subscription.book_sequence = update.instrument.sequence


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
