"""ExecutionReport(8) encoders for part `codec`. Ours starts from records, the others from preformatted strings."""

import random
import time
from collections.abc import Callable
from itertools import cycle, islice

import quickfix
import simplefix
from fixcore.message.message import Message as FixcoreMessage

from exchange.records.trading.order_entry import OrderAttributes, OrderType, Side, TimeInForce
from exchange.records.trading.trade_tape import OrderAccepted
from exchange.records.trading.user_stream import Fill, Liquidity
from exchange.runtime.times import Instant
from gateway.fix.session.session import Session
from gateway.messages.execution_report import render
from gateway.messages.venue_session import create_session
from tests.kit.load.fix_text import HEARTBEAT_SECONDS, VENUE, frame, utc_timestamp

MEMBER = "ACME-1"
SYMBOL_PARTITION = "sym-1"
UNITS = (1, 2, 1, 0)
TRANSACT_TIME = 1_767_323_045_678_000_000
SEED = 1
ORDERS = 20_000
"""With 200 prices and 1,000 quantities, most orders miss the rendering cache on their first report."""
REPORTS_AT_ONCE = 32
"""The gateway encodes a session's reports from one block as a batch. The other engines have no batch API."""
HEADER_TAGS = (8, 9, 35, 34, 49, 52, 56)
Pairs = list[tuple[int, str]]


def field_pairs(message: bytes) -> Pairs:
    """Return a message's tags and values in order, without CheckSum."""
    pairs = [part.split(b"=", 1) for part in message.split(b"\x01")[:-2]]
    return [(int(tag), value.decode()) for tag, value in pairs]


def peers(pairs: Pairs) -> dict[str, Callable[[], bytes | str]]:
    """Return, for each other engine, a callable that builds and serialises the message with BodyLength and CheckSum."""

    def with_simplefix() -> bytes:
        message = simplefix.FixMessage()
        for tag, value in pairs:
            message.append_pair(tag, value)
        encoded: bytes = message.encode()
        return encoded

    def with_quickfix() -> str:
        message = quickfix.Message()
        header = message.getHeader()
        for tag, value in pairs:
            (header if tag in HEADER_TAGS else message).setField(tag, value)
        text: str = message.toString()
        return text

    def with_fixcore() -> bytes:
        message = FixcoreMessage()
        for tag, value in pairs:
            if tag in HEADER_TAGS:
                message.header.set(tag, value)
            else:
                message.set_field(tag, value)
        return message.encode()

    return {"simplefix": with_simplefix, "QuickFIX": with_quickfix, "fixcore-engine": with_fixcore}


def ordinal() -> Callable[[], bytes]:
    """Return a callable that renders, numbers and frames REPORTS_AT_ONCE alternating acknowledgements and fills."""
    session = _established_session()
    rng = random.Random(SEED)
    records = cycle([record for number in range(ORDERS) for record in _reports_of_order(number, rng)])
    now = Instant(time.monotonic_ns(), time.time_ns())
    positions = range(REPORTS_AT_ONCE)

    def encode() -> bytes:
        messages = [render(record, SYMBOL_PARTITION, MEMBER) for record in islice(records, REPORTS_AT_ONCE)]
        session.send_applications(0, positions, messages, now)
        return session.data_to_send()

    return encode


def encoders() -> dict[str, Callable[[], bytes | str]]:
    """Return all encoders. The other engines encode the fields of one of our fill reports."""
    ours = ordinal()
    return {"Ordinal": ours, **peers(field_pairs(_last_frame(ours())))}


def _last_frame(frames: bytes) -> bytes:
    return frames[frames.rindex(b"8=FIX") :]


def _established_session() -> Session:
    session = create_session(VENUE.encode(), MEMBER.encode(), frozenset((b"D", b"F")))
    now = Instant(time.monotonic_ns(), time.time_ns())
    session.start(now, HEARTBEAT_SECONDS, reset=True)
    answer = f"98=0\x01108={HEARTBEAT_SECONDS}\x01141=Y\x01"
    session.receive(frame("A", MEMBER, 1, utc_timestamp(), answer), now)
    session.data_to_send()
    if not session.established:
        raise ValueError(f"no FIX session: {session.close_reason}")
    return session


def _reports_of_order(number: int, rng: random.Random) -> tuple[OrderAccepted, Fill]:
    """Build the acknowledgement and fill records of one passive order."""
    position = 1_000_000 + number
    cl_ord_id = f"t3-{number:06}"
    price, quantity = rng.randint(9_900, 10_100), rng.randint(1, 1_000)
    attributes = OrderAttributes("HOUSE", "ALFA", Side.BUY, int(OrderType.LIMIT), int(TimeInForce.DAY), quantity, price)
    order = (TRANSACT_TIME, "ACME", MEMBER, b"", position, cl_ord_id, attributes, UNITS)
    accepted = OrderAccepted(position, 1, *order, 0, quantity, 0, 1, number + 2)
    fill = Fill(position + 40, 1, *order, quantity, 0, price * quantity, price, quantity, Liquidity.ADDED, 1)
    return accepted, fill
