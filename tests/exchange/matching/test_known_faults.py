"""Common order book and matching engine bugs, each tested as a general rule over many cases."""

from collections.abc import Callable
from typing import Any

import pytest

from exchange.records.trading.reject_reasons import RejectReason
from tests.kit.records import day_end_at, invalid_cancel, invalid_order, invalid_replace
from tests.kit.symbol_partition import BUY, FOK, GTC, IOC, MARKET, SELL, SymbolPartition, outcomes, trades

AN_HOUR = 3_600_000_000_000

Action = Callable[[SymbolPartition], Any]


def put(request: Any) -> Action:
    return lambda partition: partition.put("orders/ACME/ACME-1", request)


def expire(partition: SymbolPartition) -> None:
    partition.put("refdata", day_end_at(55_800))
    partition.time_offset += AN_HOUR
    assert "OrderExpired" in outcomes(partition.tick())


# ClOrdID and attributes change only with a Canceled or Replaced report


@pytest.mark.parametrize(
    "request_",
    [
        lambda partition: partition.cancel("ACME-1", "C1", "A1", SELL),
        lambda partition: partition.cancel("ACME-1", "C1", "A1", BUY, symbol="BETA"),
        lambda partition: partition.replace("ACME-1", "G1", "A1", BUY, 10, 0),
        lambda partition: partition.replace("ACME-1", "G1", "A1", BUY, 10, 995, time_in_force=IOC),
        lambda partition: partition.replace("ACME-1", "G1", "A1", BUY, 10, 995, account="ELSE"),
        lambda partition: partition.replace("ACME-1", "G1", "A1", BUY, 10, 995, account=""),
        lambda partition: partition.replace("ACME-1", "G1", "A1", BUY, 2_000_000, 995),
        lambda partition: partition.status("ACME-2", "A1", BUY),
        lambda partition: partition.order("ACME-2", "A1", BUY, 5, 995),
        put(invalid_cancel("C1", RejectReason.UNKNOWN_SYMBOL, orig_cl_ord_id="A1", msg_seq_num=2)),
        put(invalid_replace("G1", RejectReason.PRICE_OFF_TICK, orig_cl_ord_id="A1", msg_seq_num=2)),
    ],
)
def test_rejected_or_status_request_leaves_the_order_unchanged(request_: Action) -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 10, 990)
    request_(partition)
    maker = partition.order("BOLT-1", "B1", SELL, 4, 990)[1].maker
    assert (maker.cl_ord_id, maker.attributes.quantity, maker.attributes.price, maker.cum_qty, maker.leaves_qty) == (
        "A1",
        10,
        990,
        4,
        6,
    )


@pytest.mark.parametrize(
    ("end", "state"),
    [
        (lambda partition: partition.order("BOLT-1", "B1", SELL, 10, 990), 2),
        (lambda partition: partition.cancel("ACME-2", "C0", "A1", BUY), 4),
        (lambda partition: partition.cancel_on_behalf(5), 4),
        (expire, 12),
    ],
)
def test_too_late_reject_reports_the_terminal_status(end: Action, state: int) -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 10, 990)
    end(partition)
    partition.restart()
    for position in (None, 5):
        (late_cancel,) = partition.cancel("ACME-1", f"C{position}", "A1", BUY, order_position=position)
        (late_replace,) = partition.replace("ACME-1", f"G{position}", "A1", BUY, 9, 990, order_position=position)
        for rejected in (late_cancel, late_replace):
            response = (rejected.reject_reason, rejected.order_position, rejected.ord_status, rejected.orig_cl_ord_id)
            assert response == (RejectReason.ORDER_ENDED, 5, state, "A1")
    assert partition.cancel_on_behalf(5).reject_reason == RejectReason.ORDER_ENDED


# A ClOrdID can be used once, for any request, and is checked before the request has any effect


def supersede_id(partition: SymbolPartition) -> None:
    partition.order("ACME-1", "X1", BUY, 10, 990)
    partition.replace("ACME-1", "X2", "X1", BUY, 10, 991)


def reject_while_halted(partition: SymbolPartition) -> None:
    partition.halt()
    partition.order("ACME-1", "X1", BUY, 10, 1000)
    partition.resume()


FIRST_USES: dict[str, Action] = {
    "a live order": lambda partition: partition.order("ACME-1", "X1", BUY, 10, 990),
    "a filled order": lambda partition: partition.order("ACME-1", "X1", BUY, 10, 1000),
    "an order killed": lambda partition: partition.order("ACME-1", "X1", BUY, 10, 990, time_in_force=FOK),
    "a market order": lambda partition: partition.order("ACME-1", "X1", BUY, 30, None, order_type=MARKET),
    "a rejected order": lambda partition: partition.order("ACME-1", "X1", BUY, 10, 0),
    "an order rejected during a halt": reject_while_halted,
    "a cancel": lambda partition: partition.cancel("ACME-1", "X1", "OLD", BUY),
    "a rejected cancel": lambda partition: partition.cancel("ACME-1", "X1", "ELSE", BUY),
    "a replacement": lambda partition: partition.replace("ACME-1", "X1", "OLD", BUY, 5, 980),
    "a rejected replacement": lambda partition: partition.replace("ACME-1", "X1", "ELSE", BUY, 5, 980),
    "a superseded ClOrdID": supersede_id,
    "an invalid order": put(invalid_order("X1", RejectReason.UNKNOWN_SYMBOL, symbol="?", msg_seq_num=2)),
    "an invalid cancel": put(
        invalid_cancel("X1", RejectReason.UNKNOWN_SYMBOL, orig_cl_ord_id="OLD", symbol="?", msg_seq_num=2)
    ),
    "an invalid replacement": put(
        invalid_replace("X1", RejectReason.UNKNOWN_SYMBOL, orig_cl_ord_id="OLD", symbol="?", msg_seq_num=2)
    ),
}


@pytest.mark.parametrize("first_use", FIRST_USES)
def test_duplicate_cl_ord_id_is_rejected_without_side_effects(first_use: str) -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "OLD", BUY, 5, 980)
    partition.order("BOLT-1", "S1", SELL, 20, 1000)
    FIRST_USES[first_use](partition)
    before = partition.book()
    for _ in range(2):
        for session in ("ACME-1", "ACME-2"):
            responses = [
                *partition.order(session, "X1", BUY, 10, 1000),
                *partition.cancel(session, "X1", "X1", BUY),
                *partition.cancel(session, "X1", "OLD", BUY),
                *partition.replace(session, "X1", "X1", BUY, 10, 1000),
                *partition.replace(session, "X1", "OLD", BUY, 10, 1000),
            ]
            assert [response.reject_reason for response in responses] == [RejectReason.DUPLICATE_CL_ORD_ID] * 5
        assert partition.book() == before
        partition.restart()
    accepted = partition.order("BOLT-1", "X1", BUY, 10, 900)
    assert outcomes(accepted) == ["OrderAccepted"], "ClOrdIDs are unique per participant"


# The quantity of a replacement is the new total


@pytest.mark.parametrize("total", range(1, 14))
@pytest.mark.parametrize("price", [1000, 1001])
def test_replace_quantity_includes_fills(total: int, price: int) -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", SELL, 10, 1000)
    partition.order("BOLT-1", "B1", BUY, 4, 1000)
    (replaced,) = partition.replace("ACME-1", "A2", "A1", SELL, total, price)
    leaves = max(total - 4, 0)
    assert (replaced.attributes.quantity, replaced.cum_qty, replaced.leaves_qty) == (max(total, 4), 4, leaves)
    assert replaced.notional == 4000
    assert replaced.keeps_priority is (total <= 4 or (total <= 10 and price == 1000))
    swept = partition.order("BOLT-1", "B2", BUY, 20, 1001)
    assert trades(swept) == ([("A2", "B2", price, leaves)] if leaves else [])
    status = partition.status("ACME-1", "A2", SELL)
    assert (status.cum_qty, status.leaves_qty, status.ord_status) == (max(total, 4), 0, 2)
    assert status.notional == 4000 + price * leaves


# A fill or a lower quantity keeps time priority; a higher quantity or a new price loses it


@pytest.mark.parametrize("side", [BUY, SELL])
def test_partial_fill_keeps_time_priority(side: int) -> None:
    partition = SymbolPartition()
    other = SELL if side == BUY else BUY
    partition.order("ACME-1", "P1", side, 10, 500)
    partition.order("BOLT-1", "P2", side, 10, 500)
    assert trades(partition.order("CRUX-1", "S1", other, 4, 500)) == [("P1", "S1", 500, 4)]
    assert trades(partition.order("CRUX-1", "S2", other, 8, 500)) == [("P1", "S2", 500, 6), ("P2", "S2", 500, 2)]


@pytest.mark.parametrize(
    ("replacements", "queue"),
    [
        ([(9, 500)], ["P2", "P1", "P3"]),
        ([(10, 500)], ["P2", "P1", "P3"]),
        ([(5, 500)], ["P2", "P1", "P3"]),
        ([(11, 500)], ["P1", "P3", "P2"]),
        ([(9, 500), (10, 500)], ["P1", "P3", "P2"]),
        ([(10, 499), (10, 500)], ["P1", "P3", "P2"]),
        ([(5, 499)], ["P1", "P3", "P2"]),
        ([(10, 501)], ["P2", "P1", "P3"]),
    ],
)
def test_replace_loses_priority_on_higher_quantity_or_new_price(
    replacements: list[tuple[int, int]], queue: list[str]
) -> None:
    partition = SymbolPartition()
    positions = {}
    for name, quantity in (("P2", 10), ("P1", 10), ("P3", 10)):
        positions[partition.next_position] = name
        partition.order("ACME-1", name, BUY, quantity, 500)
    partition.order("BOLT-1", "S1", SELL, 2, 500)
    for number, (quantity, price) in enumerate(replacements):
        (replaced,) = partition.replace("ACME-1", f"G{number}", "", BUY, quantity, price, order_position=5)
    assert replaced.keeps_priority is (queue[0] == "P2" and price == 500)
    swept = partition.order("BOLT-1", "S2", SELL, 100, 1)[1:]
    assert [positions[trade.maker.order_position] for trade in swept] == queue


# A replace that crosses the book trades


@pytest.mark.parametrize("side", [BUY, SELL])
@pytest.mark.parametrize("time_in_force", [None, 0, GTC])
@pytest.mark.parametrize("maker", ["BOLT-1", "ACME-2"])
@pytest.mark.parametrize(("quantity", "left"), [(3, 0), (5, 0), (7, 2)])
def test_crossing_replace_trades_and_never_locks_the_book(
    side: int, time_in_force: int | None, maker: str, quantity: int, left: int
) -> None:
    partition = SymbolPartition()
    sign = 1 if side == BUY else -1
    partition.order(maker, "M1", SELL if side == BUY else BUY, 5, 1000)
    partition.order("ACME-1", "A1", side, quantity, 1000 - 10 * sign)
    outputs = partition.replace("ACME-1", "A2", "A1", side, quantity, 1000 + sign, time_in_force=time_in_force)
    assert outcomes(outputs) == ["OrderReplaced", "Trade"]
    assert trades(outputs) == [("M1", "A2", 1000, min(quantity, 5))]
    assert outputs[1].taker.leaves_qty == left
    own, other = partition.book() if side == BUY else partition.book()[::-1]
    assert own == ([("A2", 1000 + sign, left)] if left else [])
    assert other == ([("M1", 1000, 5 - quantity)] if quantity < 5 else [])


# No zero-quantity trades and no residual quantities


@pytest.mark.parametrize("quantity", range(1, 14))
@pytest.mark.parametrize("side", [BUY, SELL])
def test_matching_stops_when_either_side_is_exhausted(quantity: int, side: int) -> None:
    partition = SymbolPartition()
    other = SELL if side == BUY else BUY
    sign = 1 if side == BUY else -1
    makers = [("M1", 1000, 5), ("M2", 1000, 1), ("M3", 1000 + sign, 5)]
    for name, price, lots in makers:
        partition.order("ACME-1", name, other, lots, price)
    expected, left, rest = [], quantity, []
    for name, price, lots in makers:
        traded = min(lots, left)
        left -= traded
        if traded:
            expected.append((name, "T", price, traded))
        if traded < lots:
            rest.append((name, price, lots - traded))
    assert trades(partition.order("BOLT-1", "T", side, quantity, 1000 + 5 * sign, time_in_force=IOC)) == expected
    assert partition.book() == (([], rest) if side == BUY else (rest, []))


def test_partial_fills_sum_to_the_total_and_leave_no_empty_level() -> None:
    partition = SymbolPartition()
    partition.order("BOLT-1", "B2", BUY, 3, 900)
    assert [partition.order("CRUX-1", f"C{n}", SELL, 1, 900)[1].maker.leaves_qty for n in range(3)] == [2, 1, 0]
    assert partition.book() == ([], [])
    partition.order("BOLT-1", "B3", BUY, 100, 800)
    partition.order("BOLT-1", "B4", BUY, 100, 800)
    partition.order("CRUX-1", "C9", SELL, 309, 800)
    assert partition.book() == ([], [("C9", 800, 109)])
