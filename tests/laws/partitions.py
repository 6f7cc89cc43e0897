"""What the generators of symbol partitions share."""

import random

from exchange.matching.matcher import Matcher
from exchange.records.codec import Payload, encode
from exchange.records.positions import Position, Record, StreamPosition
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.rules import LATEST_RULES, Rules
from exchange.records.trading.trade_tape import OrderAccepted, Trade, decode_tape
from exchange.runtime.times import LogTimeNs
from tests.kit.records import cancel_order, invalid_cancel, invalid_replace, replace_order, rules_set, status_request

FIVE_MINUTES = 300_000_000_000
"""The interval between records, long enough for trading days to end within a program."""


class SequencedPartition:
    """An in-memory symbol partition. Like a runner, it appends the matcher's output after each input."""

    def __init__(self, rules: Rules = LATEST_RULES) -> None:
        self.records: list[Record] = []
        self.accepted: list[OrderAccepted] = []
        """Orders that later requests can refer to."""
        self.trades: list[Trade] = []
        self.skipped_ns = 0
        """Added to the time of each further record."""
        self._stream_ends: dict[str, int] = {}
        self._matcher = Matcher("sym-1")
        if rules > Rules.RELEASE_1_0:  # which has no such record
            self.put("refdata", encode(rules_set(rules)))

    @property
    def rules(self) -> Rules:
        """The rules that apply now."""
        return self._matcher._market.rules

    def put(self, stream: str, payload: bytes) -> None:
        """Sequence one payload and its outputs."""
        record = self._append(stream, payload)
        if self._matcher.reads(stream):
            for (_, to_stream), output in self._matcher.apply(*record):
                self._append(to_stream, output)
                report = decode_tape(output) if to_stream == "tape" else None
                if isinstance(report, OrderAccepted):
                    self.accepted.append(report)
                elif isinstance(report, Trade):
                    self.trades.append(report)

    def _append(self, stream: str, payload: bytes) -> Record:
        position = len(self.records)
        stream_position = self._stream_ends.get(stream, 0)
        self._stream_ends[stream] = stream_position + 1
        now = LogTimeNs(1_750_000_000_000_000_000 + position * FIVE_MINUTES + self.skipped_ns)
        record = Record(Position(position), stream, StreamPosition(stream_position), now, now, payload)
        self.records.append(record)
        return record


def corrupt(choice: random.Random, payload: bytes) -> bytes:
    """Return the payload with one byte changed or removed."""
    at = choice.randrange(len(payload))
    return payload[:at] + bytes([choice.randrange(256)]) * choice.randrange(2) + payload[at + 1 :]


def request_on(choice: random.Random, position: int, cl_ord_id: str, accepted: OrderAccepted) -> Payload:
    order = accepted.attributes
    by_position = choice.choice((None, accepted.order_position))
    draw = choice.random()
    if draw < 0.3:
        return cancel_order(
            cl_ord_id,
            orig_cl_ord_id=accepted.cl_ord_id,
            order_position=by_position,
            symbol=order.symbol,
            side=order.side,
            msg_seq_num=position,
        )
    if draw < 0.7:
        time_in_force = choice.choice((None, 0, 1))
        return replace_order(
            cl_ord_id,
            orig_cl_ord_id=accepted.cl_ord_id,
            order_position=by_position,
            symbol=order.symbol,
            side=order.side,
            quantity=choice.choice((None, choice.randrange(1, 55))),
            price=choice.choice((None, order.price, choice.randrange(95, 106))),
            time_in_force=time_in_force,
            account=order.account,
            units=accepted.units,
            msg_seq_num=position,
        )
    if draw < 0.9:
        request_id = choice.choice((None, "Q"))
        return status_request(
            accepted.cl_ord_id,
            request_id=request_id,
            order_position=by_position,
            symbol=order.symbol,
            side=order.side,
            msg_seq_num=position,
        )
    if draw < 0.95:
        return invalid_cancel(
            cl_ord_id,
            RejectReason.UNKNOWN_SYMBOL,
            orig_cl_ord_id=accepted.cl_ord_id,
            detail="Symbol(55) ?",
            order_position=by_position,
            symbol="?",
            msg_seq_num=position,
        )
    return invalid_replace(
        cl_ord_id,
        RejectReason.UNKNOWN_SYMBOL,
        orig_cl_ord_id=accepted.cl_ord_id,
        detail="Symbol(55) ?",
        order_position=by_position,
        symbol="?",
        msg_seq_num=position,
    )
