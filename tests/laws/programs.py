"""Generates input partitions for the decoder laws, covering every kind of decoder state."""

import random
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple
from unittest.mock import patch

from msgspec import structs
from msgspec.structs import asdict

from exchange.decoding.decoder import Decoder
from exchange.ledger.risk import RiskDecoder
from exchange.ledger.transactor.transactor import Transactor
from exchange.market_data.decoder import MarketDataDecoder
from exchange.matching import cl_ord_ids
from exchange.matching.matcher import Matcher
from exchange.partitioners.clearing_partitioner import ClearingPartitioner
from exchange.partitioners.projection import Projection
from exchange.partitioners.user_partitioner import UserPartitioner
from exchange.records.codec import Payload, encode
from exchange.records.platform.epochs import EpochBegan
from exchange.records.platform.projection import ProjectionEntry
from exchange.records.positions import Outputs, Position, Record, StreamPosition
from exchange.records.registry import decode_record
from exchange.records.trading.moved_orders import ClOrdIdsMoved
from exchange.records.trading.news import NewsPublished
from exchange.records.trading.operator_commands import (
    CancelOnBehalf,
    InstrumentHalted,
    InstrumentResumed,
    KillScope,
)
from exchange.records.trading.order_entry import (
    NO_ORDER,
    DisconnectCompleted,
    GatewayAlive,
    MassScope,
    NewOrder,
    OrderAttributes,
    OrderOptions,
    OrderType,
    PossDupRequest,
    ReplaceOrder,
    Request,
    SelfTradeMode,
    SessionDisconnected,
    Side,
    TimeInForce,
)
from exchange.records.trading.phases import Schedule, TradingPhase, ZoneOffsets
from exchange.records.trading.reference_data import InstrumentDelisted, LimitSet, SafeModeSet
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.rules import LATEST_RULES, RULES, Rules
from exchange.runtime.times import DAY_NS
from tests.kit.clearing_partition import TRADES, funded
from tests.kit.records import (
    UNITS,
    amend,
    amend_trade,
    calendar_set,
    day_end_at,
    instrument_set,
    invalid_order,
    kill_switch_set,
    mass_cancel,
    mass_status_request,
    new_order,
    order_attributes,
    participant_set,
    phase_set,
    poss_dup_request,
    session_connected,
    session_set,
    status_request,
)
from tests.laws.clearing_programs import clearing_program
from tests.laws.contract_programs import close_out_program, contract_program
from tests.laws.credit_programs import credit_program
from tests.laws.function_programs import function_program
from tests.laws.limit_programs import limit_program
from tests.laws.partitions import FIVE_MINUTES, SequencedPartition, corrupt, request_on
from tests.laws.price_programs import defaults_program, price_program, retreat_program
from tests.laws.script_programs import script_program

_BETA_UNITS = (5, 1, 1, 0)


class Case(NamedTuple):
    """A decoder under test, and a generator of its input partition from a seed and an approximate length."""

    name: str
    make: Callable[[], Decoder]
    inputs: Callable[[int, int], list[Record]]


SESSIONS = ("ACME-1", "ACME-2", "BOLT-1", "CRUX-1", "NOBODY-1")
STREAMS = (
    "refdata", "clock", "epochs", "gateways/gateway-1", "tape", "operator", "streams", "elsewhere", "orders/ACME",
    "heartbeat", "credit", "market-data", "moved-orders", "script",
    *(f"orders/{session.split('-')[0]}/{session}" for session in SESSIONS),
)  # fmt: skip


_KILL_SWITCHES = (KillScope.PARTICIPANT, "ACME"), (KillScope.SESSION, "BOLT-1"), (KillScope.VENUE, "")


@contextmanager
def small_pages() -> Iterator[None]:
    """Shrink ClOrdID pages so that a short program completes some."""
    with patch.object(cl_ord_ids, "PAGE", 2):
        yield


def program(seed: int, length: int, rules: Rules = LATEST_RULES) -> list[Record]:
    """Generate a seeded partition with late reference data, requests, rejects, commands, expiry and corrupt bytes."""
    choice = random.Random(seed)
    sequence = SequencedPartition(rules)
    sequence.put("refdata", encode(instrument_set("ALFA", (1, 2, 1, 0), 50, price_band_bps=500)))
    sequence.put("refdata", encode(participant_set("ACME")))
    sequence.put("refdata", encode(LimitSet("remembered_orders", choice.choice((3, 10, 1000)))))
    late = [
        day_end_at(60_000),
        instrument_set("BETA", _BETA_UNITS, 1000),
        participant_set("BOLT", "user-2"),
        participant_set("CRUX"),
        participant_set("ACME", "user-9"),
        LimitSet("remembered_orders", 4),
        LimitSet("max_open_orders", 12),
        LimitSet("records_per_s", choice.choice((5, 5_000))),
        session_set("ACME-3", "hash"),
        calendar_set(61_200, ZoneOffsets("Zone", -5 * 3600, ((1_750_100_000, -4 * 3600),))),
    ]
    for number in range(length):
        if number % 9 == 4 and late:
            sequence.put("refdata", encode(late.pop(0)))
        elif number % 11 == 7:
            sequence.put("clock", b"")
        elif number % 40 in (20, 24):
            sequence.put("operator", encode((InstrumentHalted, InstrumentResumed)[number % 40 == 24]("ALFA", "", "")))
        elif number % 40 == 30:
            sequence.put("operator", encode(CancelOnBehalf(choice.randrange(len(sequence.records)), "jane", "")))
        elif number % 200 in (192, 198):
            scope, name = _KILL_SWITCHES[number // 200 % 3]
            sequence.put("operator", encode(kill_switch_set(scope, name, active=number % 200 == 192)))
        elif number % 40 == 34:
            sequence.put(*_epoch_or_heartbeat(choice))
        else:
            session = choice.choice(SESSIONS)
            position = len(sequence.records)
            cl_ord_id = f"X{choice.randrange(60)}" if choice.random() < 0.1 else f"N{position}"
            own = [order for order in sequence.accepted[-30:] if session.startswith(order.participant)]
            if own and choice.random() < 0.45:
                request = request_on(choice, position, cl_ord_id, choice.choice(own))
            elif choice.random() < 0.2:
                request = _connection_or_mass_request(choice, position, cl_ord_id)
            else:
                request = _order(choice, position, cl_ord_id)
            if choice.random() < 0.2:
                request = _with_route(request, b"57=DESK-%d\x01" % choice.randrange(3))
            payload = encode(request)
            if choice.random() < 0.04:
                payload = corrupt(choice, payload)
            sequence.put(f"orders/{session.split('-')[0]}/{session}", payload)
    return sequence.records


def listing_program(seed: int, length: int, rules: Rules = LATEST_RULES) -> list[Record]:
    """Generate a seeded partition in which ALFA is changed, delisted and listed again, and a gateway sometimes lags."""
    choice = random.Random(seed)
    sequence = SequencedPartition(rules)
    all_units = ((1, 2, 1, 0), (5, 2, 1, 0), (2, 3, 25, 2))
    units = all_units[0]
    sequence.put("refdata", encode(instrument_set("ALFA", units, 50)))
    sequence.put("refdata", encode(participant_set("ACME")))
    sequence.put("refdata", encode(LimitSet("remembered_orders", 10)))
    for number in range(length):
        position, phase = len(sequence.records), number % 40
        if phase in (15, 33):
            units, options = choice.choice(all_units), {"price_band_bps": choice.choice((None, 500))}
            sequence.put(
                "refdata", encode(instrument_set("ALFA", units, choice.choice((40, 50)), halted=phase == 33, **options))
            )
        elif phase in (17, 35):
            sequence.put("operator", encode(InstrumentResumed("ALFA", "", "")))
        elif phase == 30:
            sequence.put("refdata", encode(InstrumentDelisted("ALFA", moved_to=choice.choice((None, "sym-2")))))
        elif phase == 32:
            orders, others = (f"N{number + 4}", f"N{number - 9}"), (f"N{number + 5}",)
            sequence.put(
                "moved-orders",
                encode(ClOrdIdsMoved("ALFA", source="sym-2", participant="ACME", orders=orders, others=others)),
            )
        else:
            if sequence.accepted and choice.random() < 0.25:
                request = request_on(choice, position, f"N{number}", choice.choice(sequence.accepted[-12:]))
            else:
                request = new_order(
                    f"N{number}",
                    choice.choice((1, 2)),
                    quantity=choice.randrange(1, 45),
                    price=choice.randrange(98, 103),
                    time_in_force=TimeInForce.GOOD_TILL_CANCEL,
                    msg_seq_num=position,
                )
            if isinstance(request, NewOrder | ReplaceOrder) and choice.random() < 0.9:
                request = amend(request, units=units)
            sequence.put("orders/ACME/ACME-1", encode(request))
    return sequence.records


def aging_program(seed: int, length: int) -> list[Record]:
    """Generate orders and lookups over many days, so that ClOrdIDs are forgotten both by number and by age."""
    choice = random.Random(seed)
    sequence = SequencedPartition()
    limits = LimitSet("remembered_orders", 9), LimitSet("remembered_order_days", 1)
    for record in (instrument_set("ALFA", (1, 2, 1, 0), 50), participant_set("ACME"), *limits):
        sequence.put("refdata", encode(record))
    for number in range(1, length + 1):
        name = f"C{choice.randrange(30)}"
        order = new_order(
            name,
            choice.choice((1, 2)),
            quantity=1,
            price=100,
            time_in_force=TimeInForce.GOOD_TILL_CANCEL,
            msg_seq_num=number,
        )
        lookup = status_request(name, order_position=NO_ORDER, symbol="*", msg_seq_num=number)
        sequence.put("orders/ACME/ACME-1", encode(choice.choice((order, order, lookup))))
        if choice.randrange(6) == 0:
            sequence.skipped_ns += DAY_NS
            sequence.put("clock", b"")
    return sequence.records


def rulebook_program(seed: int, length: int, rules: Rules = LATEST_RULES) -> list[Record]:
    """Generate a seeded partition with every order type, prevention, limits, phases, busts and corrections."""
    choice = random.Random(seed)
    sequence = SequencedPartition(rules)
    options = {"price_band_bps": 310, "protection_ticks": 2, "reference_ticks": 100, "volatility_auction_s": 600}
    sequence.put("refdata", encode(instrument_set("ALFA", (1, 2, 1, 0), 50, **options)))
    for participant in ("ACME", "BOLT"):
        sequence.put("refdata", encode(participant_set(participant)))
    sequence.put("refdata", encode(participant_set("BOLT", max_notional="8.5", max_open_orders=12)))
    sequence.put("refdata", encode(LimitSet("remembered_orders", 10)))
    sequence.put("refdata", encode(LimitSet("remembered_trades", 6)))
    sequence.put("refdata", encode(day_end_at(86_000)))
    phases = {0: TradingPhase.OPENING_AUCTION, 10: TradingPhase.CONTINUOUS, 42: TradingPhase.CLOSING_AUCTION}
    for number in range(length):
        position, step = len(sequence.records), number % 50
        if step in phases:
            sequence.put("operator", encode(phase_set(phases[step], symbol=None, duration_s=3000 * (step == 42))))
        elif number % 100 == 53:
            schedule = Schedule(
                opening_auction=600,
                continuous=3600,
                closing_auction=80_000,
                close=86_000,
                zone=ZoneOffsets("UTC"),
                weekdays=tuple(range(7)),
            )
            sequence.put("refdata", encode(calendar_set(86_000, schedule=schedule if number % 200 == 53 else None)))
        elif number % 150 in (145, 22) and number > 22:  # from an auction that ends meanwhile, until after the next
            sequence.put("refdata", encode(SafeModeSet(number % 150 == 145)))
        elif step % 8 == 1:
            sequence.put("clock", b"")
        elif step % 8 == 7 and sequence.trades:
            trade = choice.choice(sequence.trades[-7:])
            price, quantity = choice.choice(((None, "0"), ("0.9", None), ("1", "1")))
            sequence.put(
                "operator", encode(amend_trade(trade.cause, trade_number=trade.number, price=price, quantity=quantity))
            )
        elif sequence.accepted and choice.random() < 0.1:
            order = choice.choice(sequence.accepted[-8:])
            request = request_on(choice, position, f"N{number}", order)
            sequence.put(f"orders/{order.participant}/{order.session}", encode(request))
        else:
            attributes = _special_attributes(choice, sequence.records[-1].sequencing_time, step < 10)
            stream = choice.choice(("orders/ACME/ACME-1", "orders/BOLT/BOLT-1"))
            sequence.put(stream, encode(new_order(f"N{number}", **asdict(attributes), msg_seq_num=position)))
    return sequence.records


def amendment_program(seed: int, length: int) -> list[Record]:
    """Return a clearing partition that books the trades, busts and corrections of `rulebook_program`."""
    partition = funded(ACME=50_000, BOLT=50_000)
    partition.set_limit("remembered_trades", 5)
    for outputs in apply_all(ClearingPartitioner("sym-1"), rulebook_program(seed, length)):
        for (_, stream), payload in outputs:
            if stream == TRADES:
                partition.put(stream, decode_record(payload))
    return partition.records


def _special_attributes(choice: random.Random, now: int, is_opening: bool) -> OrderAttributes:
    side, price, mode = choice.choice((1, 2)), choice.randrange(98, 103), choice.choice(list(SelfTradeMode))
    stop = OrderOptions(stop_price=100 + choice.randrange(3) * (1 if side == 1 else -1))
    expiries = OrderOptions(expire_time=now + 20 * FIVE_MINUTES), OrderOptions(expire_date=20250616)
    order_type, time_in_force, limit, options = choice.choice(
        (
            (2, 0, price, None),
            (2, 1, price, OrderOptions(max_floor=2)),
            (2, 0, price, OrderOptions(post_only=True)),
            (2, choice.choice((0, 4)), price, OrderOptions(self_trade_mode=mode)),
            (2, 0, 102 if side == 1 else 98, OrderOptions(self_trade_mode=SelfTradeMode.DECREMENT)),
            (2, 6, price, choice.choice(expiries)),
            (2, 2 if is_opening else 7, price, None),
            (1, choice.choice((0, 7)), None, None),
            (3, 0, None, stop),
            (4, 1, price, stop),
            (20, 0, None, None),
        )
    )
    return order_attributes(
        side,
        quantity=choice.randrange(2, 10),
        price=limit,
        order_type=order_type,
        time_in_force=time_in_force,
        options=options,
    )


def news_program(seed: int, length: int) -> list[Record]:
    """Generate news and halts with reasons, some of them corrupt, before and after an upgrade from release 1.0."""
    choice, sequence = random.Random(seed), SequencedPartition(Rules.RELEASE_1_0)
    late = [
        instrument_set("ALFA"),
        participant_set("ACME"),
        LimitSet(RULES, LATEST_RULES),
        participant_set("BOLT", "user-2"),
    ]
    for number in range(min(length, 80)):
        if number % 5 == 0 and late:
            sequence.put("refdata", encode(late.pop(0)))
        recipients = choice.choice((None, ("ACME",), ("ACME", "BOLT", "NONE")))
        stream, record = choice.choice(
            (
                (
                    "emergency/operator/news",
                    NewsPublished(
                        id=f"{number:x}",
                        headline="雨",
                        text="a\nb",
                        participants=recipients,
                        public_partition="user-1",
                        who="jane",
                        key="",
                    ),
                ),
                ("emergency/operator", InstrumentHalted("ALFA", "jane", f"reason {number} (by ann)")),
                ("operator", InstrumentResumed("ALFA", "jane", "")),
            )
        )
        sequence.put(stream, corrupt(choice, encode(record)) if choice.random() < 0.1 else encode(record))
    return sequence.records


def user_program(seed: int, length: int, partition: str = "sym-1") -> list[Record]:
    """Return the user streams derived from `program`, as a single user partition."""
    partitioner = UserPartitioner(partition)
    user_records: list[Record] = []
    ends: Counter[str] = Counter()
    for record in program(seed, length):
        if partitioner.reads(record.stream):
            for (_, stream), payload in partitioner.apply(*record):
                location = Position(len(user_records)), stream, StreamPosition(ends[stream])
                user_records.append(Record(*location, record.event_time, record.sequencing_time, payload))
                ends[stream] += 1
    return user_records


def _with_route(record: Payload, route: bytes) -> Payload:
    if isinstance(record, PossDupRequest):
        return structs.replace(record, request=_with_route(record.request, route))
    return structs.replace(record, route=route) if isinstance(record, Request) else record


def _order(choice: random.Random, position: int, cl_ord_id: str) -> Payload:
    order = _new_order(choice, position, cl_ord_id)
    if choice.random() < 0.9:
        return order
    now = 1_750_000_000_000_000_000 + position * FIVE_MINUTES
    orig_sending_time = choice.choice((None, now, now - 3 * FIVE_MINUTES, now - 9 * FIVE_MINUTES))
    return poss_dup_request(
        order,
        orig_sending_time=orig_sending_time,
        sending_time=now,
        stale_after=5 * FIVE_MINUTES,
        poss_resend=choice.random() < 0.5,
    )


def _new_order(choice: random.Random, position: int, cl_ord_id: str) -> Payload:
    symbol = choice.choice(("ALFA", "ALFA", "ALFA", "BETA", "NONE"))
    side = choice.choice((1, 1, 1, 2, 5, 6))
    units = _BETA_UNITS if symbol == "BETA" else UNITS
    draw = choice.random()
    if symbol == "BETA" and draw < 0.6:  # notionals above 64 bits
        return new_order(
            cl_ord_id,
            side,
            quantity=choice.randrange(1, 55),
            price=2**63 - 1,
            symbol=symbol,
            time_in_force=TimeInForce.GOOD_TILL_CANCEL,
            units=units,
            msg_seq_num=position,
        )
    if draw < 0.85:
        account, time_in_force = choice.choice((None, "HOUSE")), choice.choice((0, 0, 1, 1, 3, 4))
        return new_order(
            cl_ord_id,
            side,
            quantity=choice.randrange(0, 55),
            price=choice.choice((None, *range(95, 106))),
            symbol=symbol,
            time_in_force=time_in_force,
            account=account,
            units=units,
            msg_seq_num=position,
        )
    if draw < 0.95:
        quantity = choice.randrange(1, 40)
        options = OrderOptions(min_qty=quantity // 2) if quantity > 20 else None
        return new_order(
            cl_ord_id,
            side,
            quantity=quantity,
            symbol=symbol,
            order_type=OrderType.MARKET,
            time_in_force=TimeInForce.IMMEDIATE_OR_CANCEL,
            options=options,
            units=units,
            msg_seq_num=position,
        )
    return invalid_order(
        cl_ord_id, RejectReason.PRICE_OFF_TICK, detail="Price(44) 0.001", symbol="?", side=side, msg_seq_num=position
    )


def _epoch_or_heartbeat(choice: random.Random) -> tuple[str, bytes]:
    if choice.random() < 0.3:
        return "epochs", encode(EpochBegan("sym-1", 2, 0, ()))
    return "gateways/gateway-1", encode(GatewayAlive(choice.randrange(1, 4)))


def _connection_or_mass_request(choice: random.Random, position: int, cl_ord_id: str) -> Payload:
    """Generate a connection record or a mass request."""
    draw = choice.random()
    if draw < 0.5:
        symbol, side = choice.choice(((None, None), ("ALFA", None), ("ALFA", Side.BUY), ("NONE", None)))
        build = choice.choice((mass_cancel, mass_status_request, mass_status_request))
        return build(
            cl_ord_id,
            scope=MassScope.ALL if symbol is None else MassScope.SYMBOL,
            symbol=symbol,
            side=side,
            whole_participant=choice.random() < 0.5,
            targets=("sym-1", "sym-2"),
            msg_seq_num=position,
        )
    if draw < 0.8:
        return session_connected(
            fencing_token=position,
            instance_id=choice.randrange(1, 4),
            cancels=True,
            grace_ticks=2,
            good_till_cancel=draw < 0.6,
            msg_seq_num=position,
        )
    if draw < 0.9:
        return SessionDisconnected(1, position, choice.randrange(position), draw < 0.85)
    return DisconnectCompleted(1, position, choice.randrange(position), draw < 0.95)


def apply_all(decoder: Decoder, records: Sequence[Record]) -> list[Outputs]:
    """Return the outputs of each record that the decoder reads."""
    return [list(decoder.apply(*record)) for record in records if decoder.reads(record.stream)]


CASES = (
    Case("matcher", lambda: Matcher("sym-1"), program),
    Case("partitioner", lambda: UserPartitioner("sym-1"), program),
    Case("transactor", lambda: Transactor("clearing"), clearing_program),
    Case("matcher", lambda: Matcher("sym-1"), partial(credit_program, "sym-1")),
    Case("risk", RiskDecoder, partial(credit_program, "clearing")),
    Case("transactor", lambda: Transactor("clearing"), partial(credit_program, "clearing")),
    Case("transactor", lambda: Transactor("clearing"), function_program),
    Case("clearer", lambda: ClearingPartitioner("sym-1"), program),
    Case("marketdata", lambda: MarketDataDecoder("sym-1"), program),
    Case("matcher", lambda: Matcher("sym-1"), listing_program),
    Case("clearer", lambda: ClearingPartitioner("sym-1"), listing_program),
    Case("marketdata", lambda: MarketDataDecoder("sym-1"), listing_program),
    Case("matcher", lambda: Matcher("sym-1"), rulebook_program),
    Case("partitioner", lambda: UserPartitioner("sym-1"), rulebook_program),
    Case("clearer", lambda: ClearingPartitioner("sym-1"), rulebook_program),
    Case("marketdata", lambda: MarketDataDecoder("sym-1"), rulebook_program),
    Case("transactor", lambda: Transactor("clearing"), amendment_program),
    Case("matcher", lambda: Matcher("sym-1"), partial(contract_program, "sym-1")),
    Case("marketdata", lambda: MarketDataDecoder("sym-1"), partial(contract_program, "sym-1")),
    Case("clearer", lambda: ClearingPartitioner("sym-1"), partial(contract_program, "sym-1")),
    Case("transactor", lambda: Transactor("clearing"), partial(contract_program, "clearing")),
    Case("matcher", lambda: Matcher("sym-1"), close_out_program),
    Case("matcher", lambda: Matcher("sym-1"), script_program),
    Case("partitioner", lambda: UserPartitioner("sym-1"), script_program),
    Case("marketdata", lambda: MarketDataDecoder("sym-1"), script_program),
    Case("partitioner", lambda: UserPartitioner("sym-1"), news_program),
    Case("marketdata", lambda: MarketDataDecoder("sym-1"), news_program),
    Case(
        "projection.alfa",
        lambda: Projection("alfa", ProjectionEntry("sym-1", "user-1", "instrument", "ALFA")),
        program,
    ),
    Case(
        "projection.moves",
        lambda: Projection("moves", ProjectionEntry("sym-1", "sym-1", "instrument", "ALFA")),
        listing_program,
    ),
    Case(
        "projection.acme",
        lambda: Projection("acme", ProjectionEntry("user-1", "user-1", "fills_of", "ACME")),
        user_program,
    ),
    Case("matcher", lambda: Matcher("sym-1"), aging_program),
    Case("matcher", lambda: Matcher("sym-1"), limit_program),
    Case("matcher", lambda: Matcher("sym-1"), price_program),
    Case("marketdata", lambda: MarketDataDecoder("sym-1"), price_program),
    Case("matcher", lambda: Matcher("sym-1"), retreat_program),
    Case("matcher", lambda: Matcher("sym-1"), defaults_program),
    # The log of an upgraded venue starts under the first rules.
    Case("matcher", lambda: Matcher("sym-1"), partial(rulebook_program, rules=Rules.RELEASE_1_0)),
    Case("marketdata", lambda: MarketDataDecoder("sym-1"), partial(rulebook_program, rules=Rules.RELEASE_1_0)),
)
"""Every decoder must be listed here."""
