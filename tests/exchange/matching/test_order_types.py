"""The bounds, rejects and credit of the order types, self-trade prevention and participant limits."""

from typing import Any

import pytest

from exchange.records.trading.operator_commands import InstrumentResumed, KillScope
from exchange.records.trading.order_entry import (
    OrderOptions,
    SelfTradeMode,
)
from exchange.records.trading.reference_data import InstrumentDelisted
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.rules import Rules
from exchange.records.trading.trade_tape import CancelReason, OrderCanceled, OrderTriggered, Trade
from exchange.runtime.times import DAY_NS
from tests.kit.records import (
    UNITS,
    day_end_at,
    instrument_set,
    kill_switch_set,
    new_order,
    participant_set,
    records_lost,
    replace_order,
)
from tests.kit.symbol_partition import (
    BUY,
    DAY,
    FOK,
    GTC,
    IOC,
    LIMIT,
    MARKET,
    SELL,
    CreditPartition,
    SymbolPartition,
    outcomes,
    reject_of,
    shortfall,
    trades,
)

STOP, STOP_LIMIT, MARKET_TO_LIMIT = 3, 4, 20
OPENING, GTD, CLOSE = 2, 6, 7
TODAY = 2025_06_15
"""The date of `time_of`, which starts at 15:06:40 UTC."""


def send(
    market: SymbolPartition, name: str, side: int, quantity: int, price: int | None, order_type: int = LIMIT,
    time_in_force: int = DAY, **options: Any,
) -> list[Any]:  # fmt: skip
    """Send an order for ALFA. The first letter of its name selects the participant."""
    terms = OrderOptions(**options) if options else None
    order = new_order(
        name, side, quantity=quantity, price=price, order_type=order_type, time_in_force=time_in_force, options=terms
    )
    return market.put(stream_of(name), order)


def amend(
    market: SymbolPartition, name: str, side: int, quantity: int | None, order_type: int = LIMIT,
    time_in_force: int | None = None, **options: Any,
) -> list[Any]:  # fmt: skip
    """Replace the order whose name lacks the last character of `name`."""
    terms = OrderOptions(**options) if options else None
    request = replace_order(
        name,
        orig_cl_ord_id=name[:-1],
        side=side,
        quantity=quantity,
        order_type=order_type,
        time_in_force=time_in_force,
        options=terms,
    )
    return market.put(stream_of(name), request)


def stream_of(name: str) -> str:
    participant = {"A": "ACME", "B": "BOLT", "C": "CRUX", "D": "DUNE"}[name[0]]
    return f"orders/{participant}/{participant}-1"


def configure(market: SymbolPartition, **options: Any) -> None:
    market.put("refdata", instrument_set("ALFA", **options))


def trade_at(market: SymbolPartition, price: int) -> list[Any]:
    send(market, f"C{market.next_position}", SELL, 1, price)
    return send(market, f"C{market.next_position}", BUY, 1, price)


def displayed(records: list[Any]) -> list[int]:
    """Return the quantities that the records display for their order or, in a trade, for the maker."""
    displays = (record.maker_display if isinstance(record, Trade) else record.display for record in records)
    return [display[1] for display in displays if display is not None]


@pytest.mark.parametrize(
    ("price", "order_type", "time_in_force", "options", "reason"),
    [
        (None, STOP, OPENING, {"stop_price": 200}, "UNSUPPORTED_TIME_IN_FORCE"),
        (None, MARKET_TO_LIMIT, CLOSE, {}, "UNSUPPORTED_TIME_IN_FORCE"),
        (None, STOP_LIMIT, DAY, {"stop_price": 200}, "PRICE_MISSING"),
        (90, LIMIT, IOC, {"post_only": True}, "UNSUPPORTED_TERM"),
        (90, STOP_LIMIT, DAY, {"post_only": True, "stop_price": 200}, "UNSUPPORTED_TERM"),
        (None, MARKET, CLOSE, {"min_qty": 1}, "UNSUPPORTED_TERM"),
        (90, LIMIT, DAY, {"min_qty": 1}, "UNSUPPORTED_TERM"),
        (None, MARKET_TO_LIMIT, GTC, {"min_qty": 1}, "UNSUPPORTED_TERM"),
        (90, LIMIT, IOC, {"min_qty": 11}, "UNSUPPORTED_TERM"),
        (90, LIMIT, GTD, {}, "INVALID_EXPIRY"),
        (90, LIMIT, GTC, {"expire_date": TODAY}, "INVALID_EXPIRY"),
        (90, LIMIT, GTD, {"expire_date": TODAY - 1}, "INVALID_EXPIRY"),
        (90, LIMIT, GTD, {"expire_time": 1}, "INVALID_EXPIRY"),
        (90, LIMIT, GTD, {"expire_time": 2**62, "expire_date": TODAY}, "INVALID_EXPIRY"),
        (None, STOP, DAY, {}, "INVALID_STOP_PRICE"),
        (90, LIMIT, DAY, {"stop_price": 200}, "INVALID_STOP_PRICE"),
        (90, LIMIT, DAY, {"max_floor": 11}, "INVALID_MAX_FLOOR"),
        (90, LIMIT, FOK, {"max_floor": 1}, "INVALID_MAX_FLOOR"),
        (None, MARKET, DAY, {"max_floor": 1}, "INVALID_MAX_FLOOR"),
        (90, LIMIT, OPENING, {}, "WRONG_PHASE"),
        (None, STOP, DAY, {"stop_price": 100}, "STOP_PRICE_REACHED"),
        (None, MARKET_TO_LIMIT, DAY, {}, "NO_OPPOSITE_ORDERS"),
    ],
)
def test_invalid_orders_are_rejected(
    price: int | None, order_type: int, time_in_force: int, options: dict[str, Any], reason: str
) -> None:
    market = SymbolPartition()
    trade_at(market, 100)
    market.restart()
    (reject,) = send(market, "A", BUY, 10, price, order_type, time_in_force, **options)
    assert reject.reject_reason.name == reason


def test_post_only_is_rejected_only_if_it_would_trade() -> None:
    market = SymbolPartition()
    send(market, "A", SELL, 1, 100)
    assert send(market, "B1", BUY, 5, 100, post_only=True)[0].reject_reason is RejectReason.POST_ONLY_WOULD_TRADE
    assert displayed(send(market, "B2", BUY, 5, 99, post_only=True)) == [5]
    assert market.replace("BOLT-1", "B3", "B2", BUY, 5, 100)[0].reject_reason is RejectReason.POST_ONLY_WOULD_TRADE


def test_one_record_executes_at_most_1000_stops() -> None:
    market = SymbolPartition()
    for number in range(2_003):
        send(market, f"A{number}", BUY, 1, 50, STOP_LIMIT, stop_price=100)
    assert outcomes(trade_at(market, 100)).count("OrderTriggered") == 1_000
    market.restart()
    assert outcomes(market.cancel("ACME-1", "X", "A2001", BUY)) == ["OrderCanceled"]
    assert outcomes(market.tick()).count("OrderTriggered") == 1_000
    market.halt()
    assert market.tick() == []
    rest = [*market.put("operator", InstrumentResumed("ALFA", "jane", "news")), *market.tick()]
    assert [record.cl_ord_id for record in rest if isinstance(record, OrderTriggered)] == ["A2000", "A2002"]


def test_stop_that_may_check_10000_orders_counts_as_20() -> None:
    market = SymbolPartition()
    for number in range(26):
        send(market, f"A{number}", BUY, 1, None, STOP, FOK, stop_price=100, self_trade_id="desk")
        send(market, f"B{number}", BUY, 1, None, STOP, IOC, stop_price=100, self_trade_id="desk", min_qty=1)
    assert outcomes(trade_at(market, 100)).count("OrderTriggered") == 50
    assert outcomes(market.tick()).count("OrderTriggered") == 2


@pytest.mark.parametrize(
    ("listing", "time_in_force", "options", "triggered"),
    [
        ({}, IOC, {"self_trade_id": "desk"}, 51),
        ({}, FOK, {}, 51),
        ({"price_band_bps": 500, "volatility_auction_s": 60}, IOC, {"self_trade_id": "desk"}, 51),
        ({}, FOK, {"self_trade_id": "desk"}, 50),
    ],
)
def test_stop_counts_as_20_only_if_prevention_can_check_ahead(
    listing: dict[str, int], time_in_force: int, options: dict[str, str], triggered: int
) -> None:
    market = SymbolPartition()
    configure(market, **listing)
    for number in range(51):
        send(market, f"A{number}", BUY, 1, None, STOP, time_in_force, stop_price=100, **options)
    assert outcomes(trade_at(market, 100)).count("OrderTriggered") == triggered


def test_trade_of_a_replace_triggers_stops_at_once() -> None:
    market = SymbolPartition()
    send(market, "A", SELL, 1, 100)
    send(market, "B", BUY, 1, 90)
    send(market, "C", BUY, 1, 50, STOP_LIMIT, stop_price=100)
    assert outcomes(market.replace("BOLT-1", "B1", "B", BUY, 1, 100)) == ["OrderReplaced", "Trade", "OrderTriggered"]


def test_replace_of_a_stop_ignores_a_price_and_displays_no_iceberg() -> None:
    market = SymbolPartition()
    send(market, "A", BUY, 5, None, STOP, stop_price=100)
    send(market, "B", BUY, 5, 100, STOP_LIMIT, stop_price=100, max_floor=2)
    records = market.replace("ACME-1", "A1", "A", BUY, 4, 0, order_type=STOP) + amend(market, "B1", BUY, 4, STOP_LIMIT)
    assert (outcomes(records), displayed(records)) == (["OrderReplaced"] * 2, [])


def test_replace_with_empty_options_leaves_a_plain_order() -> None:
    market = SymbolPartition()
    send(market, "A", BUY, 5, 100)
    assert amend(market, "A1", BUY, 4, post_only=False)[0].attributes.options is None


def test_band_and_price_protection_reach_the_lowest_price() -> None:
    market = SymbolPartition()
    configure(market, price_band_bps=500, protection_ticks=10)
    send(market, "A1", BUY, 2, 1, max_floor=1)
    assert trades(send(market, "B1", SELL, 1, None, MARKET)) == [("A1", "B1", 1, 1)]
    assert trades(send(market, "B2", SELL, 1, 1)) == [("A1", "B2", 1, 1)]


@pytest.mark.parametrize(("max_floor", "keeps_priority"), [(0, True), (1, False), (3, True)])
def test_replace_loses_priority_only_if_it_displays_more(max_floor: int, keeps_priority: bool) -> None:
    market = SymbolPartition()
    send(market, "A", BUY, 5, 100, max_floor=max_floor, self_trade_id="desk")
    send(market, "B", BUY, 5, 100)
    amend(market, "A1", BUY, 5, max_floor=2)
    assert [name for name, _, _ in market.book()[0]] == (["A1", "B"] if keeps_priority else ["B", "A1"])


def test_order_of_the_largest_size_of_one_lot_can_be_replaced() -> None:
    market = SymbolPartition(max_order_qty=1)
    send(market, "A", BUY, 1, 100)
    assert outcomes(market.replace("ACME-1", "A1", "A", BUY, 1, 101)) == ["OrderReplaced"]


def test_triggered_stops_share_the_100_refills_of_their_input_record() -> None:
    market = SymbolPartition()
    send(market, "A", SELL, 1_000, 100, max_floor=1)
    for number in range(3):
        send(market, f"A{number}", BUY, 70, None, STOP, stop_price=100)
    assert [lots for *_, lots in trades(send(market, "B1", BUY, 1, 100))] == [1] * 100 + [41, 70]
    assert [lots for *_, lots in trades(send(market, "B2", BUY, 2, 100))] == [1, 1]


def test_stop_limit_outside_the_band_is_canceled_when_triggered() -> None:
    market = SymbolPartition(price_band=1_000)
    trade_at(market, 100)
    assert outcomes(send(market, "A", BUY, 1, 200, STOP_LIMIT, stop_price=105)) == ["OrderAccepted"]
    *_, triggered, canceled = trade_at(market, 105)
    assert (triggered.attributes.order_type, canceled.reason) == (LIMIT, CancelReason.STOP_OUTSIDE_BAND)


def test_icebergs_trade_hidden_quantity_after_100_refills() -> None:
    market = SymbolPartition()
    send(market, "A1", SELL, 1_000, 100, max_floor=1)
    send(market, "A2", SELL, 1_000, 100, max_floor=1)
    records = send(market, "B", BUY, 1_500, 100)
    assert [lots for *_, lots in trades(records)] == [1] * 100 + [950, 450]
    assert displayed(records) == [1] * 101
    assert market.book() == ([], [("A2", 100, 500)])


def test_replacing_an_iceberg_never_displays_more_in_place() -> None:
    market = SymbolPartition()
    send(market, "A", SELL, 100, 100, max_floor=10)
    send(market, "B", BUY, 3, 100)
    market.restart()
    changes = [
        amend(market, "A1", SELL, 50),
        amend(market, "A12", SELL, None, max_floor=5),
        amend(market, "A123", SELL, None, max_floor=20),
    ]
    assert [(each[0].keeps_priority, *displayed(each)) for each in changes] == [(True, 7), (True, 5), (False, 20)]


def test_replace_keeps_the_order_type_and_moves_the_stop_price() -> None:
    market = SymbolPartition()
    send(market, "A", BUY, 5, None, STOP, stop_price=100)
    assert amend(market, "Ax", BUY, 5, LIMIT)[0].reject_reason is RejectReason.UNSUPPORTED_ORDER_TYPE
    assert amend(market, "Ay", BUY, 5, STOP, CLOSE)[0].reject_reason is RejectReason.UNSUPPORTED_TIME_IN_FORCE
    assert not amend(market, "A1", BUY, None, STOP, stop_price=110)[0].keeps_priority
    assert amend(market, "A12", BUY, 4, STOP)[0].keeps_priority
    assert outcomes(trade_at(market, 109))[2:] == []
    assert outcomes(trade_at(market, 110))[2:] == ["OrderTriggered", "OrderCanceled"]


@pytest.mark.parametrize(
    ("mode", "most"),
    [(SelfTradeMode.CANCEL_NEWEST, 12), (SelfTradeMode.DECREMENT, 12), (SelfTradeMode.CANCEL_OLDEST, 25)],
)
def test_fok_counts_only_what_self_trade_prevention_lets_it_trade(mode: SelfTradeMode, most: int) -> None:
    market = SymbolPartition()
    send(market, "B1", SELL, 10, 100, max_floor=2)
    send(market, "B2", SELL, 10, 101, max_floor=2)
    send(market, "A1", SELL, 7, 101)
    send(market, "B3", SELL, 5, 101)
    killed = send(market, "A2", BUY, most + 1, 101, LIMIT, FOK, self_trade_mode=mode)
    assert [(record.cl_ord_id, record.reason) for record in killed[1:]] == [("A2", CancelReason.FILL_OR_KILL)]
    assert (
        sum(lots for *_, lots in trades(send(market, "A3", BUY, most, 101, LIMIT, FOK, self_trade_mode=mode))) == most
    )


@pytest.mark.parametrize(
    ("options", "canceled"),
    [
        ({}, ["A1"]),
        ({"self_trade_id": "other"}, ["A1"]),
        ({"self_trade_id": "other", "self_trade_mode": SelfTradeMode.CANCEL_BOTH}, ["A1", "A2"]),
        ({"self_trade_mode": SelfTradeMode.CANCEL_NEWEST}, ["A2"]),
    ],
)
def test_an_order_can_change_its_participants_mode_but_not_escape_it(options: Any, canceled: list[str]) -> None:
    market = SymbolPartition()
    market.put("refdata", participant_set("ACME", self_trade_prevention="cancel_oldest"))
    send(market, "A1", SELL, 5, 100, self_trade_id="one")
    market.restart()
    records = send(market, "A2", BUY, 5, 100, **options)
    assert trades(records) == []
    assert [record.cl_ord_id for record in records if isinstance(record, OrderCanceled)] == canceled


def test_a_participants_mode_applies_at_once_to_its_earlier_stops_and_orders() -> None:
    market = SymbolPartition()
    send(market, "A1", SELL, 5, 101)
    send(market, "A2", BUY, 1, None, STOP, stop_price=100)
    send(market, "A3", BUY, 1, 90)
    market.put("refdata", participant_set("ACME", self_trade_prevention="cancel_newest"))
    send(market, "B1", SELL, 1, 100)
    triggered = send(market, "C1", BUY, 1, 100)
    assert (triggered[-1].cl_ord_id, triggered[-1].reason) == ("A2", CancelReason.SELF_TRADE)
    reprice = replace_order("A4", orig_cl_ord_id="A3", price=101)
    assert market.put("orders/ACME/ACME-2", reprice)[-1].reason is CancelReason.SELF_TRADE
    market.put("refdata", participant_set("ACME"))
    assert trades(send(market, "A5", BUY, 1, 101)) == [("A1", "A5", 101, 1)]


def test_fok_with_self_trade_prevention_checks_at_most_10000_orders() -> None:
    market = SymbolPartition()
    for number in range(10_001):
        send(market, f"B{number}", SELL, 1, 100)
    assert send(market, "A1", BUY, 10_001, 100, LIMIT, FOK, self_trade_id="x")[1].reason is CancelReason.FILL_OR_KILL
    assert len(trades(send(market, "A2", BUY, 10_000, 100, LIMIT, FOK, self_trade_id="x"))) == 10_000


def test_gtd_orders_expire_by_their_latest_expiry() -> None:
    market = SymbolPartition()
    market.put("refdata", day_end_at(17 * 3_600))
    soon = market.now + 10**9
    send(market, "A", BUY, 1, 90, LIMIT, GTD, expire_time=soon)
    send(market, "B", BUY, 1, 91, LIMIT, GTD, expire_time=soon)
    send(market, "C", BUY, 1, None, STOP, GTD, stop_price=200, expire_date=TODAY + 1)
    amend(market, "B1", BUY, None, expire_date=TODAY)
    reports = []
    for offset in (0, 10**9, DAY_NS // 2, DAY_NS * 3 // 2):
        market.time_offset = offset
        reports.append([(type(record).__name__, record.cl_ord_id) for record in market.tick()])
        market.restart()
    assert reports == [
        [], [("OrderExpired", "A")], [("OrderExpired", "B1"), ("OrderRestated", "C")], [("OrderExpired", "C")],
    ]  # fmt: skip


def test_canceled_gtd_orders_do_not_accumulate() -> None:
    market = SymbolPartition()
    send(market, "B", BUY, 1, 90, LIMIT, GTD, expire_date=TODAY)
    for number in range(1_100):
        send(market, f"A{number}", BUY, 1, 90, LIMIT, GTD, expire_date=TODAY)
        market.cancel("ACME-1", f"X{number}", f"A{number}", BUY)
    assert len(market.matcher._market.expire_dates) == 78
    market.time_offset = DAY_NS
    assert [record.cl_ord_id for record in market.tick()] == ["B"]


@pytest.mark.parametrize(
    ("stream", "record"),
    [
        ("operator", kill_switch_set(KillScope.PARTICIPANT, "DUNE", why="test")),
        ("operator", records_lost(why="test")),
        ("refdata", instrument_set("ALFA", (5, 2, 1, 0), 100)),
        ("refdata", InstrumentDelisted("ALFA", moved_to="sym-2")),
    ],
)
def test_orders_outside_the_book_are_canceled_after_it_and_free_their_credit(stream: str, record: Any) -> None:
    market = CreditPartition()
    configure(market, protection_ticks=10)
    send(market, "D1", BUY, 1, None, STOP, stop_price=300)
    send(market, "D2", BUY, 1, 50, LIMIT, CLOSE)
    send(market, "D3", BUY, 1, 205, STOP_LIMIT, stop_price=200)
    send(market, "D4", BUY, 10, 90, max_floor=1)
    assert market.budget() == (10_000, 310 + 50 + 205 + 900)
    canceled = [each.cl_ord_id for each in market.put(stream, record) if isinstance(each, OrderCanceled)]
    assert (canceled, market.budget()) == (["D4", "D1", "D2", "D3"], (10_000, 0))


def test_a_credit_checked_stop_keeps_the_bound_that_it_reserved() -> None:
    market = CreditPartition()
    configure(market, protection_ticks=10)
    assert send(market, "D3", BUY, 91, None, STOP, stop_price=100) == []
    assert shortfall(market.refuse()) == "required 100.10 USD, available 100.00 USD"
    send(market, "D4", BUY, 3, None, STOP, stop_price=100)
    configure(market, protection_ticks=500)
    amend(market, "D41", BUY, 2, STOP)
    assert market.budget() == (10_000, 220)
    send(market, "A1", SELL, 1, 110)
    send(market, "A2", SELL, 1, 111)
    assert trades(trade_at(market, 100))[1:] == [("A1", "D41", 110, 1)]
    assert market.budget() == (9_890, 0)


def test_price_protection_bounds_a_market_order() -> None:
    market = CreditPartition()
    configure(market, protection_ticks=10)
    for price in (100, 90, 89):
        send(market, f"A{price}", BUY, 1, price)
    records = send(market, "D", SELL, 3, None, MARKET)
    assert ([price for _, _, price, _ in trades(records)], records[-1].reason.name) == ([100, 90], "MARKET_REMAINDER")


def test_a_decrement_frees_credit() -> None:
    market = CreditPartition()
    send(market, "D1", BUY, 10, 100, max_floor=8)
    records = send(market, "D2", SELL, 4, 100, self_trade_mode=SelfTradeMode.DECREMENT)
    assert outcomes(records) == ["OrderAccepted", "OrderReduced", "OrderCanceled"]
    assert (displayed(records), market.budget(), market.budget("ALFA")) == ([6], (10_000, 600), (10, 0))


def test_maximum_notional_applies_to_orders_and_replaces_that_lose_priority() -> None:
    market = SymbolPartition()
    send(market, "A", BUY, 30, 100)
    send(market, "B", SELL, 1, 200)
    market.put("refdata", participant_set("ACME", max_notional="10"))
    market.restart()
    assert outcomes(send(market, "Aa", BUY, 10, 100)) == ["OrderAccepted"]
    rejects = [
        *send(market, "Ab", BUY, 7, 143),
        *send(market, "Ac", BUY, 6, None, MARKET),
        *send(market, "Ad", BUY, 4, None, STOP, stop_price=300),
        *amend(market, "Ae", BUY, 31),
    ]
    assert [reject_of(each) for each in rejects] == [
        (RejectReason.NOTIONAL_TOO_LARGE, f"value {value} USD, limit 10 USD")
        for value in ("10.01", "12.00", "12.00", "31.00")
    ]
    assert outcomes(amend(market, "A1", BUY, 29)) == ["OrderReplaced"]


def test_min_notional_applies_to_every_order_type() -> None:
    market = SymbolPartition()
    configure(market, min_notional="10.0")
    market.restart()
    assert outcomes(send(market, "A0", BUY, 1, None, MARKET)) == ["OrderAccepted", "OrderCanceled"]  # it has no value
    assert outcomes(send(market, "B", SELL, 10, 100)) == ["OrderAccepted"]
    rejects = [
        *send(market, "A1", BUY, 10, 99),
        *send(market, "A2", BUY, 9, None, MARKET),
        *send(market, "A3", BUY, 1, 5000),
        *send(market, "A4", BUY, 9, None, STOP, stop_price=110),
        *send(market, "A5", BUY, 9, None, MARKET_TO_LIMIT),
        amend(market, "B1", SELL, 9)[0],
    ]
    assert [reject_of(each) for each in rejects] == [
        (RejectReason.NOTIONAL_TOO_SMALL, f"value {value} USD, limit 10.0 USD")
        for value in ("9.90", "9.00", "1.00", "9.90", "9.00", "9.00")
    ]


def test_min_notional_applies_to_the_peak_of_an_iceberg() -> None:
    market = SymbolPartition()
    configure(market, min_notional=10)
    assert outcomes(send(market, "B", SELL, 50, 100, max_floor=10)) == ["OrderAccepted"]
    rejects = *send(market, "C", SELL, 50, 100, max_floor=9), *amend(market, "B1", SELL, 50, max_floor=9)
    expected = RejectReason.NOTIONAL_TOO_SMALL, "MaxFloor value 9.00 USD, limit 10 USD"
    assert [reject_of(each) for each in rejects] == [expected] * 2


def test_min_notional_does_not_trap_a_resting_order() -> None:
    market = SymbolPartition()
    send(market, "B", SELL, 5, 100)
    send(market, "A", BUY, 2, 100)
    configure(market, min_notional=10)
    assert outcomes(amend(market, "B1", SELL, 5)) == ["OrderReplaced"]
    assert outcomes(amend(market, "B12", SELL, 2)) == ["OrderReplaced"]


def test_sell_is_valued_at_a_higher_bid() -> None:
    market = SymbolPartition()
    send(market, "B", BUY, 30, 100)
    market.put("refdata", participant_set("ACME", max_notional="10"))
    (reject,) = send(market, "A", SELL, 11, 1)
    assert reject_of(reject) == (RejectReason.NOTIONAL_TOO_LARGE, "value 11.00 USD, limit 10 USD")


def test_replace_of_a_triggered_stop_may_repeat_its_stop_price() -> None:
    market = SymbolPartition()
    send(market, "A", BUY, 30, 90, STOP_LIMIT, stop_price=100)
    assert "OrderTriggered" in outcomes(trade_at(market, 100))
    assert reject_of(amend(market, "Aa", BUY, 20, stop_price=101)[0])[0] is RejectReason.INVALID_STOP_PRICE
    assert outcomes(amend(market, "Ab", BUY, 20, stop_price=100)) == ["OrderReplaced"]


def test_replace_may_repeat_or_reduce_a_quantity_above_a_lowered_largest_order() -> None:
    market = SymbolPartition()
    market.order("ACME-1", "A", BUY, 30, 90)
    market.put("refdata", instrument_set("ALFA", UNITS, 10))
    assert outcomes(market.replace("ACME-1", "B", "A", BUY, 30, 91)) == ["OrderReplaced"]
    assert outcomes(market.replace("ACME-1", "C", "B", BUY, 29, 91)) == ["OrderReplaced"]
    assert reject_of(market.replace("ACME-1", "D", "C", BUY, 30, 91)[0])[0] is RejectReason.QUANTITY_TOO_LARGE
    market.set_rules(Rules.RELEASE_1_3)
    assert reject_of(market.replace("ACME-1", "E", "C", BUY, 28, 91)[0])[0] is RejectReason.QUANTITY_TOO_LARGE


def test_maximum_open_orders_exempts_orders_that_cannot_rest() -> None:
    market = SymbolPartition()
    market.put("refdata", participant_set("ACME", max_open_orders=2))
    market.order("ACME-1", "A1", BUY, 1, 100, symbol="BETA")
    send(market, "A2", BUY, 1, None, STOP, stop_price=300)
    assert reject_of(send(market, "A3", BUY, 1, 100)[0]) == (RejectReason.TOO_MANY_OPEN_ORDERS, "open 2, limit 2")
    assert outcomes(send(market, "A4", BUY, 1, None, STOP, IOC, stop_price=300)) == ["OrderRejected"]
    assert outcomes(send(market, "A5", BUY, 1, 100, LIMIT, IOC))[0] == "OrderAccepted"
    assert outcomes(send(market, "A6", BUY, 1, None, MARKET))[0] == "OrderAccepted"
    market.put("refdata", participant_set("ACME"))
    assert outcomes(send(market, "A7", BUY, 1, 100)) == ["OrderAccepted"]
