"""Matching rules, checked against literal tape records."""

import msgspec
import pytest
from msgspec import structs

from exchange.matching.matcher import Matcher
from exchange.records.codec import encode
from exchange.records.trading.operator_commands import SessionReset
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import LimitSet
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.rules import Rules
from exchange.records.trading.trade_tape import (
    CancelReason,
    CancelRejected,
    CommandRejected,
    InputRejected,
    InstrumentStateChanged,
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderRejected,
    OrderReplaced,
    OrderRestated,
    OrderStatus,
    ReplaceRejected,
    Requester,
    StatusUnknown,
    Trade,
    TradeHalf,
    decode_tape,
)
from tests.kit.decoders import encode_snapshot
from tests.kit.records import (
    UNITS,
    account_set,
    cancel_order,
    day_end_at,
    invalid_cancel,
    invalid_order,
    new_order,
    order_attributes,
    participant_set,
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
    SEQ_INDEX,
    SymbolPartition,
    outcomes,
    reject_of,
    time_of,
    trades,
)


def test_resting_order_produces_only_an_acceptance() -> None:
    partition = SymbolPartition()
    assert partition.order("ACME-1", "A1", BUY, 10, 990, time_in_force=GTC, account="HOUSE") == [
        OrderAccepted(
            cause=5,
            ordinal=0,
            transact_time=time_of(5),
            participant="ACME",
            session="ACME-1",
            route=b"",
            order_position=5,
            cl_ord_id="A1",
            attributes=order_attributes(BUY, quantity=10, price=990, time_in_force=GTC, account="HOUSE"),
            units=UNITS,
            cum_qty=0,
            leaves_qty=10,
            notional=0,
            sequence_index=SEQ_INDEX,
            msg_seq_num=5,
            display=(990, 10),
            ends_event=True,
        )
    ]
    assert partition.book() == ([("A1", 990, 10)], [])


def test_ioc_is_accepted_then_trades_at_maker_prices_then_is_canceled() -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", SELL, 4, 1000, account="HOUSE")
    partition.order("BOLT-1", "B1", SELL, 3, 1002, time_in_force=GTC)
    a1 = TradeHalf(
        "ACME",
        session="ACME-1",
        route=b"",
        order_position=5,
        cl_ord_id="A1",
        attributes=order_attributes(SELL, quantity=4, price=1000, account="HOUSE"),
        cum_qty=4,
        leaves_qty=0,
        notional=4000,
    )
    b1 = TradeHalf(
        "BOLT",
        session="BOLT-1",
        route=b"",
        order_position=6,
        cl_ord_id="B1",
        attributes=order_attributes(SELL, quantity=3, price=1002, time_in_force=GTC),
        cum_qty=3,
        leaves_qty=0,
        notional=3006,
    )
    c1 = TradeHalf(
        "CRUX",
        session="CRUX-2",
        route=b"",
        order_position=7,
        cl_ord_id="C1",
        attributes=order_attributes(BUY, quantity=10, price=1005, time_in_force=IOC),
        cum_qty=4,
        leaves_qty=6,
        notional=4000,
    )
    assert partition.order("CRUX-2", "C1", BUY, 10, 1005, time_in_force=IOC) == [
        OrderAccepted(
            cause=7,
            ordinal=0,
            transact_time=time_of(7),
            participant="CRUX",
            session="CRUX-2",
            route=b"",
            order_position=7,
            cl_ord_id="C1",
            attributes=order_attributes(BUY, quantity=10, price=1005, time_in_force=IOC),
            units=UNITS,
            cum_qty=0,
            leaves_qty=10,
            notional=0,
            sequence_index=SEQ_INDEX,
            msg_seq_num=7,
        ),
        Trade(
            cause=7,
            ordinal=1,
            transact_time=time_of(7),
            number=1,
            units=UNITS,
            price=1000,
            quantity=4,
            maker=a1,
            taker=c1,
        ),
        Trade(
            cause=7,
            ordinal=3,
            transact_time=time_of(7),
            number=2,
            units=UNITS,
            price=1002,
            quantity=3,
            maker=b1,
            taker=structs.replace(c1, cum_qty=7, leaves_qty=3, notional=7006),
        ),
        OrderCanceled(
            cause=7,
            ordinal=5,
            transact_time=time_of(7),
            participant="CRUX",
            session="CRUX-2",
            route=b"",
            order_position=7,
            cl_ord_id="C1",
            attributes=order_attributes(BUY, quantity=10, price=1005, time_in_force=IOC),
            units=UNITS,
            cum_qty=7,
            leaves_qty=0,
            notional=7006,
            requester=None,
            reason=CancelReason.IMMEDIATE_REMAINDER,
            ends_event=True,
        ),
    ]
    assert partition.book() == ([], [])


def test_a_market_order_has_no_price_and_never_rests() -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 4, 1)
    for time_in_force in (DAY, GTC, IOC):
        name = f"M{time_in_force}"
        position = partition.next_position
        outputs = partition.order("BOLT-1", name, SELL, 6, 5000, order_type=MARKET, time_in_force=time_in_force)
        assert outputs[0].attributes.price is None
        traded = 4 if time_in_force == DAY else 0
        assert trades(outputs) == ([("A1", name, 1, 4)] if traded else [])
        assert outputs[-1] == OrderCanceled(
            cause=position,
            ordinal=1 + 2 * (traded > 0),
            transact_time=time_of(position),
            participant="BOLT",
            session="BOLT-1",
            route=b"",
            order_position=position,
            cl_ord_id=name,
            attributes=order_attributes(SELL, quantity=6, order_type=MARKET, time_in_force=time_in_force),
            units=UNITS,
            cum_qty=traded,
            leaves_qty=0,
            notional=traded,
            requester=None,
            reason=CancelReason.MARKET_REMAINDER,
            ends_event=True,
        )
    assert partition.book() == ([], [])


def test_filled_ioc_or_market_order_is_not_canceled() -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", SELL, 10, 1000)
    for name, order_type, price in (("I1", LIMIT, 1000), ("M1", MARKET, None)):
        outputs = partition.order("BOLT-1", name, BUY, 5, price, order_type=order_type, time_in_force=IOC)
        assert outcomes(outputs) == ["OrderAccepted", "Trade"]


@pytest.mark.parametrize(("side", "worst"), [(BUY, 2001), (SELL, 1001)])
def test_fok_order_sweeps_at_most_1000_levels(side: int, worst: int) -> None:
    partition = SymbolPartition()
    for price in range(1001, 2002):
        partition.order("ACME-1", f"A{price}", BUY + SELL - side, 1, price)
    assert partition.order("BOLT-1", "B1", side, 1001, worst, time_in_force=FOK) == [
        OrderAccepted(
            cause=1006,
            ordinal=0,
            transact_time=time_of(1006),
            participant="BOLT",
            session="BOLT-1",
            route=b"",
            order_position=1006,
            cl_ord_id="B1",
            attributes=order_attributes(side, quantity=1001, price=worst, time_in_force=FOK),
            units=UNITS,
            cum_qty=0,
            leaves_qty=1001,
            notional=0,
            sequence_index=SEQ_INDEX,
            msg_seq_num=1006,
        ),
        OrderCanceled(
            cause=1006,
            ordinal=1,
            transact_time=time_of(1006),
            participant="BOLT",
            session="BOLT-1",
            route=b"",
            order_position=1006,
            cl_ord_id="B1",
            attributes=order_attributes(side, quantity=1001, price=worst, time_in_force=FOK),
            units=UNITS,
            cum_qty=0,
            leaves_qty=0,
            notional=0,
            requester=None,
            reason=CancelReason.FILL_OR_KILL,
            ends_event=True,
        ),
    ]
    filled = partition.order("BOLT-1", "B2", side, 1000, worst, time_in_force=FOK)
    assert outcomes(filled) == ["OrderAccepted"] + ["Trade"] * 1000
    left = [(f"A{worst}", worst, 1)]
    assert partition.book() == (([], left) if side == BUY else (left, []))


def test_remainder_rests_at_its_limit_price() -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", SELL, 4, 1000)
    outputs = partition.order("BOLT-1", "B1", BUY, 10, 1001)
    assert outcomes(outputs) == ["OrderAccepted", "Trade"]
    assert partition.book() == ([("B1", 1001, 6)], [])
    half = partition.order("CRUX-1", "C1", SELL, 1, 900)[1].maker
    assert (half.cum_qty, half.leaves_qty, half.notional) == (5, 5, 4 * 1000 + 1001)


def test_orders_for_different_instruments_do_not_match() -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", SELL, 4, 1000)
    assert outcomes(partition.order("BOLT-1", "B1", BUY, 4, 1000, symbol="BETA")) == ["OrderAccepted"]


def test_cancel_report_identifies_order_and_request() -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 10, 990, account="HOUSE")
    partition.order("BOLT-1", "B1", SELL, 4, 990)
    assert partition.cancel("ACME-2", "K1", "A1", BUY) == [
        OrderCanceled(
            cause=7,
            ordinal=0,
            transact_time=time_of(7),
            participant="ACME",
            session="ACME-1",
            route=b"",
            order_position=5,
            cl_ord_id="A1",
            attributes=order_attributes(BUY, quantity=10, price=990, account="HOUSE"),
            units=UNITS,
            cum_qty=4,
            leaves_qty=0,
            notional=3960,
            requester=Requester("ACME-2", SEQ_INDEX, 7, "K1"),
            reason=CancelReason.REQUESTED,
            ends_event=True,
        )
    ]
    assert partition.book() == ([], [])


def test_replace_report_has_new_attributes_requester_and_priority() -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 10, 990, account="HOUSE")
    partition.order("BOLT-1", "B1", SELL, 4, 990)
    assert partition.replace("ACME-2", "A2", "A1", BUY, 8, 990, time_in_force=GTC, account="HOUSE") == [
        OrderReplaced(
            cause=7,
            ordinal=0,
            transact_time=time_of(7),
            participant="ACME",
            session="ACME-1",
            route=b"",
            order_position=5,
            cl_ord_id="A2",
            attributes=order_attributes(BUY, quantity=8, price=990, time_in_force=GTC, account="HOUSE"),
            units=UNITS,
            cum_qty=4,
            leaves_qty=4,
            notional=3960,
            requester=Requester("ACME-2", SEQ_INDEX, 7, "A2"),
            orig_cl_ord_id="A1",
            keeps_priority=True,
            display=(990, 4),
            ends_event=True,
        )
    ]
    partition.order("BOLT-1", "B2", SELL, 3, 1000)
    b2 = TradeHalf(
        "BOLT",
        session="BOLT-1",
        route=b"",
        order_position=8,
        cl_ord_id="B2",
        attributes=order_attributes(SELL, quantity=3, price=1000),
        cum_qty=3,
        leaves_qty=0,
        notional=3000,
    )
    a3 = TradeHalf(
        "ACME",
        session="ACME-1",
        route=b"",
        order_position=5,
        cl_ord_id="A3",
        attributes=order_attributes(BUY, quantity=9, price=1001, time_in_force=GTC, account="HOUSE"),
        cum_qty=7,
        leaves_qty=2,
        notional=6960,
    )
    assert partition.replace("ACME-1", "A3", "wrong", BUY, 9, 1001, order_position=5) == [
        OrderReplaced(
            cause=9,
            ordinal=0,
            transact_time=time_of(9),
            participant="ACME",
            session="ACME-1",
            route=b"",
            order_position=5,
            cl_ord_id="A3",
            attributes=order_attributes(BUY, quantity=9, price=1001, time_in_force=GTC, account="HOUSE"),
            units=UNITS,
            cum_qty=4,
            leaves_qty=5,
            notional=3960,
            requester=Requester("ACME-1", SEQ_INDEX, 9, "A3"),
            orig_cl_ord_id="A2",
            keeps_priority=False,
        ),
        Trade(
            cause=9,
            ordinal=1,
            transact_time=time_of(9),
            number=1,
            units=UNITS,
            price=1000,
            quantity=3,
            maker=b2,
            taker=a3,
            taker_display=(1001, 2),
            ends_event=True,
        ),
    ]
    assert partition.book() == ([("A3", 1001, 2)], [])


def test_replace_reject_identifies_the_order_and_its_status() -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 10, 990)
    assert partition.replace("ACME-2", "A2", "A1", BUY, 10, 0) == [
        ReplaceRejected(
            cause=6,
            ordinal=0,
            transact_time=time_of(6),
            participant="ACME",
            session="ACME-2",
            route=b"",
            sequence_index=SEQ_INDEX,
            msg_seq_num=6,
            cl_ord_id="A2",
            orig_cl_ord_id="A1",
            order_position=5,
            ord_status=0,
            account=None,
            reject_reason=RejectReason.PRICE_MALFORMED,
            detail="",
        )
    ]


def test_status_reports_the_full_order_to_the_requester() -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 10, 990, account="HOUSE")
    partition.order("BOLT-1", "B1", SELL, 4, 990)
    partition.replace("ACME-1", "A2", "A1", BUY, 8, 990)
    for name in ("A1", "A2"):
        position = partition.next_position
        assert partition.status("ACME-2", name, BUY) == OrderStatus(
            cause=position,
            ordinal=0,
            transact_time=time_of(position),
            participant="ACME",
            session="ACME-2",
            route=b"",
            order_position=5,
            cl_ord_id="A2",
            attributes=order_attributes(BUY, quantity=8, price=990, account="HOUSE"),
            units=UNITS,
            cum_qty=4,
            leaves_qty=4,
            notional=3960,
            sequence_index=SEQ_INDEX,
            msg_seq_num=position,
            request_id="Q",
            ord_status=1,
        )
    for name, side, reject_reason in (
        ("A1", SELL, RejectReason.ORDER_MISMATCH),
        ("A9", BUY, RejectReason.UNKNOWN_ORDER),
    ):
        position = partition.next_position
        assert partition.status("ACME-2", name, side) == StatusUnknown(
            cause=position,
            ordinal=0,
            transact_time=time_of(position),
            participant="ACME",
            session="ACME-2",
            route=b"",
            sequence_index=SEQ_INDEX,
            msg_seq_num=position,
            request_id="Q",
            cl_ord_id=name,
            symbol="ALFA",
            side=side,
            reject_reason=reject_reason,
        )


def test_day_orders_expire_in_priority_order_at_the_first_tick_from_day_end() -> None:
    partition = SymbolPartition()
    until = 55_800 * 1_000_000_000 - time_of(0) % 86_400_000_000_000
    partition.put("refdata", day_end_at(55_800))
    for symbol, name, side, price, time_in_force in (
        ("BETA", "E", BUY, 990, DAY), ("ALFA", "D", SELL, 1001, DAY), ("ALFA", "C", SELL, 1000, DAY),
        ("ALFA", "B", BUY, 990, DAY), ("ALFA", "A", BUY, 991, DAY),
    ):  # fmt: skip
        partition.order("ACME-1", name, side, 10, price, symbol=symbol, time_in_force=time_in_force, account="HOUSE")
    partition.order("BOLT-1", "S", SELL, 4, 991)
    partition.time_offset = until - 1_000 * partition.next_position - 1
    assert partition.tick() == []
    partition.time_offset = until - 1_000 * partition.next_position
    now, position = time_of(0) + until, partition.next_position
    expired = partition.tick()
    assert [record.cl_ord_id for record in expired] == ["A", "B", "C", "D", "E"]
    assert expired[0] == OrderExpired(
        cause=position,
        ordinal=0,
        transact_time=now,
        participant="ACME",
        session="ACME-1",
        route=b"",
        order_position=10,
        cl_ord_id="A",
        attributes=order_attributes(BUY, quantity=10, price=991, account="HOUSE"),
        units=UNITS,
        cum_qty=4,
        leaves_qty=0,
        notional=3964,
    )
    assert [record.ordinal for record in expired] == [0, 1, 2, 3, 4]
    partition.order("ACME-1", "NEXT", BUY, 1, 990)
    assert partition.tick() == []
    partition.time_offset += 5 * 86_400 * 1_000_000_000
    assert [record.cl_ord_id for record in partition.tick()] == ["NEXT"]
    partition.order("ACME-1", "LATER", BUY, 1, 980)
    assert partition.tick() == [], "one tick covers all missed days"
    assert partition.book() == ([("LATER", 980, 1)], [])


def test_gtc_orders_are_restated_after_expiries() -> None:
    partition = SymbolPartition()
    partition.put("refdata", day_end_at(55_800))
    for symbol, name, side, price, time_in_force in (
        ("BETA", "E", BUY, 990, GTC), ("ALFA", "D", SELL, 1001, GTC), ("ALFA", "C", SELL, 1000, GTC),
        ("ALFA", "B", BUY, 990, GTC), ("ALFA", "A", BUY, 991, GTC), ("BETA", "DAY", SELL, 1000, DAY),
    ):  # fmt: skip
        partition.order("ACME-1", name, side, 10, price, symbol=symbol, time_in_force=time_in_force, account="HOUSE")
    partition.order("BOLT-1", "S", SELL, 4, 991)
    partition.replace("ACME-2", "A2", "A", BUY, 9, 991)
    partition.time_offset += 3_600 * 1_000_000_000
    now, position, book = partition.now, partition.next_position, partition.book()
    expired, *restated = partition.tick()
    assert (expired.cl_ord_id, expired.ordinal) == ("DAY", 0)
    assert [(record.cl_ord_id, record.ordinal) for record in restated] == [
        ("A2", 1), ("B", 2), ("C", 3), ("D", 4), ("E", 5)
    ]  # fmt: skip
    assert restated[0] == OrderRestated(
        cause=position,
        ordinal=1,
        transact_time=now,
        participant="ACME",
        session="ACME-1",
        route=b"",
        order_position=10,
        cl_ord_id="A2",
        attributes=order_attributes(BUY, quantity=9, price=991, time_in_force=GTC, account="HOUSE"),
        units=UNITS,
        cum_qty=4,
        leaves_qty=5,
        notional=3964,
    )
    assert partition.book() == book
    assert partition.tick() == []
    partition.time_offset += 86_400 * 1_000_000_000
    assert outcomes(partition.tick()) == ["OrderRestated"] * 5, "every day"


def test_changing_day_end_applies_a_pending_expiry_first() -> None:
    partition = SymbolPartition()
    partition.put("refdata", day_end_at(55_800))
    partition.order("ACME-1", "A1", BUY, 10, 990)
    partition.time_offset += 3_600 * 1_000_000_000
    assert outcomes(partition.put("refdata", day_end_at(86_399))) == ["OrderExpired"]


def test_operator_command_outcomes_are_written_to_the_tape() -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 10, 990)
    state = InstrumentStateChanged(
        cause=6, ordinal=0, transact_time=time_of(6), symbol="ALFA", phase=TradingPhase.HALTED
    )
    rejected = CommandRejected(
        cause=7,
        ordinal=0,
        transact_time=time_of(7),
        reject_reason=RejectReason.NOTHING_TO_DO,
        detail="ALFA is halted already",
    )
    assert partition.halt() == state
    partition.restart()
    assert partition.halt() == rejected
    assert partition.cancel_on_behalf(5) == OrderCanceled(
        cause=8,
        ordinal=0,
        transact_time=time_of(8),
        participant="ACME",
        session="ACME-1",
        route=b"",
        order_position=5,
        cl_ord_id="A1",
        attributes=order_attributes(BUY, quantity=10, price=990),
        units=UNITS,
        cum_qty=0,
        leaves_qty=0,
        notional=0,
        requester=None,
        reason=CancelReason.OPERATOR,
        ends_event=True,
    )
    assert partition.book() == ([], [])
    assert partition.cancel_on_behalf(5) == structs.replace(
        rejected, cause=9, transact_time=time_of(9), reject_reason=RejectReason.ORDER_ENDED, detail="5"
    )
    assert partition.cancel_on_behalf(6).reject_reason == RejectReason.UNKNOWN_ORDER, "no order at this position"
    assert partition.resume() == structs.replace(
        state, cause=11, transact_time=time_of(11), phase=TradingPhase.CONTINUOUS
    )
    assert reject_of(partition.resume()) == (RejectReason.NOTHING_TO_DO, "ALFA is not halted")
    assert partition.halt("NONE").reject_reason == RejectReason.UNKNOWN_SYMBOL
    assert partition.put("operator", SessionReset("ACME-1", "jane", "")) == []
    assert outcomes(partition.put("operator", (99, "x"))) == ["InputRejected"]


def test_price_band_follows_the_last_trade_and_rounds_down() -> None:
    """1.5 % of 1,050 ticks is 15.75: 15 ticks."""
    partition = SymbolPartition(price_band=150)
    partition.order("ACME-1", "FAR", BUY, 1, 5)
    partition.order("ACME-1", "A1", BUY, 1, 1050)
    partition.order("BOLT-1", "B1", SELL, 1, 1050)
    for side, outside, inside in ((BUY, 1034, 1035), (SELL, 1066, 1065)):
        assert (
            partition.order("ACME-1", f"O{side}", side, 1, outside)[0].reject_reason == RejectReason.PRICE_OUTSIDE_BAND
        )
        assert outcomes(partition.order("ACME-1", f"I{side}", side, 2, inside)) == ["OrderAccepted"]
        too_far = 1066 if side == BUY else 1034  # a retreat would cancel the order
        (rejected,) = partition.replace("ACME-1", f"P{side}", f"I{side}", side, 2, too_far)
        assert rejected.reject_reason == RejectReason.PRICE_OUTSIDE_BAND
    partition.restart()
    assert partition.order("ACME-1", "O3", BUY, 1, 1034)[0].reject_reason == RejectReason.PRICE_OUTSIDE_BAND
    assert outcomes(partition.order("BOLT-1", "M", SELL, 3, None, order_type=MARKET)) == [
        "OrderAccepted", "Trade", "Trade",
    ]  # fmt: skip
    # The last trade was at 5 ticks, and the band is at least one tick wide. In-place amendments are exempt.
    for price in (3, 7):
        assert (
            partition.order("ACME-1", f"FAR{price}", BUY, 1, price)[0].reject_reason == RejectReason.PRICE_OUTSIDE_BAND
        )
    assert partition.replace("ACME-1", "K", f"I{SELL}", SELL, 1, 1065)[0].keeps_priority
    for price in (4, 6):
        assert outcomes(partition.order("ACME-1", f"NEAR{price}", BUY, 1, price)) == ["OrderAccepted"]


def test_under_earlier_rules_a_resumed_instrument_has_no_band_until_its_next_trade() -> None:
    partition = SymbolPartition(price_band=150)
    partition.set_rules(Rules.RELEASE_1_4)
    partition.order("ACME-1", "A1", BUY, 1, 5)
    partition.order("BOLT-1", "B1", SELL, 1, 5)
    assert partition.order("ACME-1", "A2", BUY, 1, 1000)[0].reject_reason == RejectReason.PRICE_OUTSIDE_BAND
    partition.halt()
    partition.restart()
    partition.resume()
    partition.restart()
    assert outcomes(partition.order("ACME-1", "A3", BUY, 2, 1000)) == ["OrderAccepted"]
    assert outcomes(partition.order("BOLT-1", "B2", SELL, 1, 1000)) == ["OrderAccepted", "Trade"]
    assert partition.order("ACME-1", "A4", BUY, 1, 5)[0].reject_reason == RejectReason.PRICE_OUTSIDE_BAND


@pytest.mark.parametrize(
    ("filled", "request_", "reject_reason", "order_position", "ord_status"),
    [
        (0, ("A1", "A1", None, "BETA", SELL), RejectReason.DUPLICATE_CL_ORD_ID, 5, 0),
        (3, ("C1", "A1", None, "NONE", BUY), RejectReason.ORDER_MISMATCH, 5, 1),
        (0, ("C1", "A9", None, "NONE", BUY), RejectReason.UNKNOWN_ORDER, None, None),
        (0, ("C1", "A9", None, "BETA", BUY), RejectReason.UNKNOWN_ORDER, None, None),
        (0, ("C1", "A1", 99, "ALFA", BUY), RejectReason.UNKNOWN_ORDER, None, None),
        (0, ("C1", "A1", -1, "ALFA", BUY), RejectReason.UNKNOWN_ORDER, None, None),
        (3, ("C1", "A1", None, "BETA", BUY), RejectReason.ORDER_MISMATCH, 5, 1),
        (0, ("C1", "A9", 5, "ALFA", SELL), RejectReason.ORDER_MISMATCH, 5, 0),
        (10, ("C1", "A1", 5, "ALFA", SELL), RejectReason.ORDER_MISMATCH, 5, 2),
        (10, ("C1", "A1", 5, "ALFA", BUY), RejectReason.ORDER_ENDED, 5, 2),
    ],
)
def test_cancel_reject_reasons_follow_precedence(
    filled: int,
    request_: tuple[str, str, int | None, str, int],
    reject_reason: RejectReason,
    order_position: int | None,
    ord_status: int | None,
) -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 10, 990)
    if filled:
        partition.order("BOLT-1", "B1", SELL, filled, 990)
    cl_ord_id, orig_cl_ord_id, position, symbol, side = request_
    outputs = partition.cancel("ACME-1", cl_ord_id, orig_cl_ord_id, side, order_position=position, symbol=symbol)
    assert outcomes(outputs) == ["CancelRejected"]
    assert (outputs[0].reject_reason, outputs[0].order_position, outputs[0].ord_status) == (
        reject_reason,
        order_position,
        ord_status,
    )
    assert partition.book()[0] == ([("A1", 990, 10 - filled)] if filled < 10 else [])


def test_account_must_be_permitted_for_the_participant() -> None:
    partition = SymbolPartition()
    partition.put("refdata", account_set("HOUSE", "ACME"))
    partition.put("refdata", account_set("HOUSE", "BOLT"))  # ignored: ACME already owns it
    partition.restart()
    rejected = []
    for session in ("ACME-1", "BOLT-1"):
        for account in (None, "HOUSE", "DESK"):
            (report,) = partition.order(session, f"{session}-{account}", BUY, 1, 990, account=account)
            if isinstance(report, OrderRejected):
                rejected.append((session, account, report.reject_reason))
    assert rejected == [
        ("ACME-1", "DESK", RejectReason.UNKNOWN_ACCOUNT),
        ("BOLT-1", "HOUSE", RejectReason.UNKNOWN_ACCOUNT),
    ]


def test_order_id_takes_precedence_over_orig_cl_ord_id() -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 10, 990)
    partition.order("ACME-1", "A2", BUY, 10, 990)
    (canceled,) = partition.cancel("ACME-1", "C1", "A2", BUY, order_position=5)
    assert canceled.cl_ord_id == "A1"
    assert partition.book() == ([("A2", 990, 10)], [])


def test_order_of_another_participant_cannot_be_canceled() -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 10, 990)
    for name, position in (("C1", None), ("C2", 5)):
        (rejected,) = partition.cancel("BOLT-1", name, "A1", BUY, order_position=position)
        assert (rejected.reject_reason, rejected.order_position) == (RejectReason.UNKNOWN_ORDER, None)


def test_a_duplicate_does_not_disturb_the_original() -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 10, 990)
    partition.order("ACME-1", "A1", SELL, 5, 1010)
    partition.cancel("ACME-1", "A1", "A1", BUY)
    (canceled,) = partition.cancel("ACME-1", "C1", "A1", BUY)
    assert (canceled.order_position, canceled.attributes.quantity) == (5, 10)
    (rejected,) = partition.cancel("ACME-1", "C2", "A1", BUY, order_position=6)
    assert rejected.reject_reason == RejectReason.UNKNOWN_ORDER, "a rejected duplicate is not an order"


def test_rejected_orders_and_cancels_consume_their_cl_ord_ids() -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "R1", BUY, 10, None)
    partition.order("ACME-1", "A1", BUY, 10, 990)
    partition.cancel("ACME-1", "F1", "A9", BUY)
    partition.cancel("ACME-1", "F2", "A1", BUY)
    partition.put("orders/ACME/ACME-1", invalid_order("U1", RejectReason.UNKNOWN_SYMBOL, symbol="ZZ", msg_seq_num=2))
    partition.put(
        "orders/ACME/ACME-1",
        invalid_cancel("U2", RejectReason.UNKNOWN_SYMBOL, orig_cl_ord_id="A1", symbol="ZZ", msg_seq_num=2),
    )
    for used in ("R1", "A1", "F1", "F2", "U1", "U2"):
        assert partition.order("ACME-2", used, BUY, 1, 990)[0].reject_reason == RejectReason.DUPLICATE_CL_ORD_ID
    assert partition.cancel("ACME-1", "F3", "R1", BUY)[0].reject_reason == RejectReason.UNKNOWN_ORDER
    assert partition.cancel("ACME-1", "F4", "F1", BUY)[0].reject_reason == RejectReason.UNKNOWN_ORDER


def test_invalid_request_keeps_the_gateway_reason_unless_it_is_a_duplicate() -> None:
    partition = SymbolPartition()
    stream = "orders/ACME/ACME-1"
    order = invalid_order(
        "U1",
        RejectReason.PRICE_OFF_TICK,
        detail="Price(44) 1.005",
        symbol="alfa",
        side=0,
        account="HOUSE",
        sequence_index=3,
        msg_seq_num=8,
    )
    assert partition.put(stream, order) == [
        OrderRejected(
            cause=5,
            ordinal=0,
            transact_time=time_of(5),
            participant="ACME",
            session="ACME-1",
            route=b"",
            sequence_index=3,
            msg_seq_num=8,
            cl_ord_id="U1",
            account="HOUSE",
            symbol="alfa",
            side=0,
            attributes=None,
            units=None,
            reject_reason=RejectReason.PRICE_OFF_TICK,
            detail="Price(44) 1.005",
        )
    ]
    assert reject_of(partition.put(stream, order)[0]) == (RejectReason.DUPLICATE_CL_ORD_ID, "")
    partition.order("ACME-1", "A1", BUY, 10, 990)
    cancel = invalid_cancel(
        "U2",
        RejectReason.UNKNOWN_SYMBOL,
        orig_cl_ord_id="",
        detail="Symbol(55) alfa",
        order_position=7,
        symbol="alfa",
        side=SELL,
        sequence_index=3,
        msg_seq_num=9,
    )
    assert partition.put(stream, cancel) == [
        CancelRejected(
            cause=8,
            ordinal=0,
            transact_time=time_of(8),
            participant="ACME",
            session="ACME-1",
            route=b"",
            sequence_index=3,
            msg_seq_num=9,
            cl_ord_id="U2",
            orig_cl_ord_id="",
            order_position=7,
            ord_status=0,
            account=None,
            reject_reason=RejectReason.UNKNOWN_SYMBOL,
            detail="Symbol(55) alfa",
        )
    ]
    assert reject_of(partition.put(stream, cancel)[0]) == (RejectReason.DUPLICATE_CL_ORD_ID, "")
    assert partition.book()[0] == [("A1", 990, 10)]


def test_unknown_participant_is_rejected_first_and_changes_no_state() -> None:
    partition = SymbolPartition()
    state = encode_snapshot(partition.matcher.snapshot())
    stream = "orders/NOBODY/N-1"
    requests = [
        new_order("N1", BUY, quantity=0, symbol="ZZ", order_type=9, time_in_force=9, msg_seq_num=2),
        invalid_order("N1", RejectReason.UNKNOWN_SYMBOL, detail="ZZ", symbol="ZZ", msg_seq_num=3),
        cancel_order("N1", orig_cl_ord_id="N1", symbol="ZZ", msg_seq_num=4),
        invalid_cancel("N1", RejectReason.UNKNOWN_SYMBOL, orig_cl_ord_id="N1", detail="ZZ", symbol="ZZ", msg_seq_num=5),
    ]
    for request in requests:
        assert reject_of(partition.put(stream, request)[0]) == (RejectReason.UNKNOWN_PARTICIPANT, "")
    assert encode_snapshot(partition.matcher.snapshot()) == state
    partition.put("refdata", participant_set("NOBODY", "user-2"))
    assert outcomes(partition.put(stream, new_order("N1", BUY, quantity=1, price=5, msg_seq_num=2))) == [
        "OrderAccepted"
    ]


def test_history_holds_between_n_and_2n_ids() -> None:
    partition = SymbolPartition(remembered_orders=4)
    for number in range(12):
        name = f"A{number}"
        partition.order("ACME-1", name, BUY, 1, None)
        used = [f"A{older}" for older in range(number + 1)]
        ids = partition.matcher._market.participants["ACME"]
        remembered = [older for older in used if ids.is_used(older)]
        assert remembered == used[-len(remembered) :], "the latest are remembered"
        assert min(4, number + 1) <= len(remembered) < 8
    assert outcomes(partition.order("ACME-1", "A0", BUY, 1, 990)) == ["OrderAccepted"]


def test_live_order_is_never_evicted() -> None:
    partition = SymbolPartition(remembered_orders=1)
    partition.order("ACME-1", "LIVE", BUY, 1, 990)
    for number in range(20):
        partition.order("ACME-1", f"R{number}", BUY, 1, None)
    assert partition.order("ACME-1", "LIVE", BUY, 1, 990)[0].reject_reason == RejectReason.DUPLICATE_CL_ORD_ID
    assert outcomes(partition.cancel("ACME-1", "C1", "LIVE", BUY)) == ["OrderCanceled"]


def test_rejected_duplicate_evicts_no_id() -> None:
    partition = SymbolPartition(remembered_orders=2)
    live = [f"LIVE{number}" for number in range(6)]
    for name in live:
        partition.order("ACME-1", name, BUY, 1, 990)
    rejections = [partition.order("ACME-1", name, BUY, 1, None)[0].reject_reason for name in ("R1", *live, "R1")]
    assert rejections == [RejectReason.PRICE_MISSING] + [RejectReason.DUPLICATE_CL_ORD_ID] * 7


def test_remembered_orders_defaults_to_100_000_and_can_be_set() -> None:
    partition = SymbolPartition()
    assert partition.matcher._market.remembered_orders == 100_000
    partition.put("refdata", LimitSet("remembered_orders", 7))
    partition.put("refdata", LimitSet("in_flight_orders", 9))
    assert partition.matcher._market.remembered_orders == 7


@pytest.mark.parametrize(
    ("stream", "payload"),
    [
        ("orders/ACME/ACME-1", b""),
        ("orders/ACME/ACME-1", b"\xc1"),
        ("orders/ACME/ACME-1", b"\x90"),
        ("orders/ACME/ACME-1", b"\x92\x0a\x01"),
        ("orders/ACME/ACME-1", b"\x92\x63\x01"),
        ("orders/ACME/ACME-1", b"\xdd\xff\xff\xff\xff\x01"),
        ("orders/NOBODY/N-1", b"\x92\x0a\x01"),
        ("orders/ACME", b"\x92\x0a\x01"),
        ("orders/", b""),
        ("orders//ACME-1", b""),
        ("orders/ACME/", b""),
        ("orders/ACME/ACME-1/2", b""),
    ],
)
def test_malformed_input_is_rejected(stream: str, payload: bytes) -> None:
    partition = SymbolPartition()
    ((destination, reject),) = partition.put_bytes(stream, payload)
    assert destination == ("sym-1", "tape")
    assert decode_tape(reject) == InputRejected(
        cause=5, ordinal=0, transact_time=time_of(5), stream=stream, detail="not a valid record for this stream"
    )


def test_reference_data_idle_ticks_and_unknown_streams_write_no_tape() -> None:
    partition = SymbolPartition()
    assert partition.tick() == []
    state = encode_snapshot(partition.matcher.snapshot())
    for stream, payload in (("refdata", b"\xc1"), ("something", b"\x92\x0a\x01"), ("ordersX", b"")):
        assert list(partition.put_bytes(stream, payload)) == []
    assert encode_snapshot(partition.matcher.snapshot()) == state


def test_participant_keeps_its_orders_and_its_unchangeable_keys() -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 1, 990)
    state = encode_snapshot(partition.matcher.snapshot())
    partition.put("refdata", participant_set("ACME", "user-9"))
    assert encode_snapshot(partition.matcher.snapshot()) == state


@pytest.mark.parametrize(
    ("lots", "price", "notional"),
    [
        (3, 6_148_914_691_236_517_205, 18_446_744_073_709_551_615),
        (4, 2**62, "18446744073709551616"),
        (10**17, 2**63 - 1, "922337203685477580700000000000000000"),
    ],
)
def test_notional_is_exact_beyond_64_bits_and_across_snapshots(lots: int, price: int, notional: int | str) -> None:
    partition = SymbolPartition(max_order_qty=10**18)
    partition.order("ACME-1", "A1", SELL, 10**18, price)
    for cl_ord_id in ("B1", "B2"):
        (_, trade) = partition.order("BOLT-1", cl_ord_id, BUY, lots, None, order_type=MARKET)
        assert trade.taker.notional == notional
        partition.restart()
    assert trade.maker.notional == str(2 * int(notional))


def test_matcher_skips_tape_bindings_and_projections() -> None:
    matcher = Matcher("sym-1")
    streams = ("orders/ACME/ACME-1", "refdata", "clock", "tape", "streams", "new", "projection/sym-1/alfa")
    assert [stream for stream in streams if not matcher.reads(stream)] == ["tape", "streams", "projection/sym-1/alfa"]


def test_unsupported_snapshot_format_is_rejected() -> None:
    with pytest.raises(ValueError, match="unsupported format"):
        Matcher("sym-1").restore({"state": b"\x91\x63"})


def test_snapshot_layout_is_stable() -> None:
    order = ("ACME", "ACME-1", b"57=DESK\x01", 3, "A1", (None, "ALFA", BUY, LIMIT, DAY, 10, 990, None), 6, 3960, 990)
    instrument = {
        "symbol": "ALFA", "units": UNITS, "max_order_qty": 1_000, "base_asset": "ALFA", "quote_asset": "USD",
        "quote_scale": 2, "fee_rates": (-200, 1_000),
        "min_notional": None, "price_band": 150, "protection": 5, "reference_price": 1_000, "volatility_auction_s": 60,
        "phase": 2, "last_trade_price": 990, "prices_start": 1, "band_center": 990, "band_start": 2, "barred": {},
        "orders": [order], "peaks": {}, "waiting": [], "auction_end": None, "indicated": None, "starter": None,
        "max_price": None, "max_position": 50, "terms": {"closes_at": 2 * 10**18}, "open_interest": "4",
        "has_ended": False, "protection_bps": 500, "has_symmetric_fees": True,
    }  # fmt: skip
    connection = {
        "fencing_token": 1, "gateway": "gateway-1", "instance_id": 1, "cancels": True, "grace_ticks": 0,
        "good_till_cancel": False, "disconnected_at": None, "connections": [(1, 2)], "evicted_token": 0,
        "canceled_for": 0, "canceled_good_till_cancel": False, "canceled_at": 0,
    }  # fmt: skip
    expected = {
        "instruments": [instrument],
        "participants": {"ACME": ((0, 0, ((), (), ()), {}), (1, 0, ((), (), ()), {}))},
        "account_owners": {"HOUSE": "ACME"},
        "day": {"time_of_day": None, "next_end": None, "zone": ("UTC", 0, ()), "carried": None},
        "connections": {
            "gateways": {"gateway-1": {"instance_id": 1, "last_heartbeat": 0, "previous_id": None}},
            "ticks": 0,
            "ticks_before_epoch": 0,
            "tick_interval_ms": 100,
            "lost_at": 0,
            "sessions": {("ACME", "ACME-1"): connection},
        },
        "remembered_orders": 100_000,
        "stall_timeout_ns": 3_000_000_000,
        "trades": ((100_000, 0, 0, 0, ((), ())), (), {"ALFA": (2, 990)}),
        "max_open_orders": 10_000,
        "quotas": (5_000, {"ACME": [(400_000, 1_750_000_000_000_000_000)] * 4}),
        "credit": {"ACME": (1, {"USD": ("1" + "0" * 38, 2, 0, -1, False)}, {}, (), {}, False, -1, {"USD": None})},
        "changed_budgets": [("ACME", "USD")],
        "fees": ({"ACME": ({"*": 100}, {})}, {}),
        "adopted_ids": {},
        "kill_switches": [],
        "limits": {"ACME": ((5, 1), 2)},
        "amended_orders": {},
        "schedule": None,
        "positions": (0, {"ALFA": {"ACME": "4" + "0" * 36}}, {"ALFA": {"sym-2": {"ACME": "1" + "0" * 36}}}, ["ALFA"]),
    }
    matcher = Matcher("sym-1")
    matcher.restore({"state": encode(expected)})
    state, connections = matcher.snapshot()  # release 1.0 had both in one part
    assert msgspec.msgpack.decode(connections.encode()) == msgspec.msgpack.decode(encode(expected.pop("connections")))
    assert msgspec.msgpack.decode(state.encode()) == msgspec.msgpack.decode(encode(expected))
