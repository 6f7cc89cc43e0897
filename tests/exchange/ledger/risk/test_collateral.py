"""Collateralized contracts and position limits, with the real decoders of two symbol partitions. Cash is in cents."""

import cProfile

import pytest

from exchange.records.ledger.operations import Deposit, FreezeAccount, UnfreezeAccount, Withdrawal
from exchange.records.trading.operator_commands import ResetBudgets
from exchange.records.trading.order_entry import NewOrder, OrderOptions
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.trade_tape import PositionSettled, decode_tape
from tests.exchange.ledger.risk.contract_venue import CENTS, ContractVenue
from tests.exchange.ledger.risk.credit_venue import INSTRUMENTS
from tests.kit.records import instrument_set, phase_set, replace_order
from tests.kit.symbol_partition import BUY, IOC, SELL

FILL_OR_KILL = 4


def open_venue(dune: int, echo: int, **keys: object) -> ContractVenue:
    """List RAIN. FORD has more cash than any test needs."""
    venue = ContractVenue()
    venue.list_contract("RAIN", **keys)
    for member, cents in (("DUNE", dune), ("ECHO", echo), ("FORD", 10**7)):
        if cents:
            venue.submit(Deposit(member, "USD", cents))
    venue.run()
    return venue


def open_positions(**keys: object) -> ContractVenue:
    """DUNE has bought 100 from ECHO at 0.40, and neither has any free cash."""
    venue = open_venue(4000, 6000, **keys)
    venue.send("DUNE", BUY, 100, 40)
    venue.send("ECHO", SELL, 100, 40)
    assert venue.read_reports() == ["100 at 40"]
    return venue


def replace(venue: ContractVenue, member: str, order: NewOrder, lots: int, price: int) -> None:
    side = order.attributes.side
    venue.request(
        member,
        "RAIN",
        replace_order,
        orig_cl_ord_id=order.cl_ord_id,
        side=side,
        quantity=lots,
        price=price,
        units=CENTS,
    )


def test_each_side_needs_cash_for_its_worst_case() -> None:
    venue = open_venue(3999, 5999)
    venue.send("DUNE", BUY, 100, 40)
    venue.send("ECHO", SELL, 100, 40)
    assert venue.read_reports() == [
        "INSUFFICIENT_CREDIT: required 40.00 USD, available 39.99 USD",
        "INSUFFICIENT_CREDIT: required 60.00 USD, available 59.99 USD",
    ]


@pytest.mark.parametrize(("price", "dune", "echo"), [("1", 10000, 0), ("0", 0, 10000), ("0.25", 2500, 7500)])
def test_the_collateral_stays_locked_until_the_settlement(price: str, dune: int, echo: int) -> None:
    venue = open_positions()
    assert (venue.read_cash("DUNE"), venue.read_cash("ECHO")) == ((0, 0), (10000, 10000))
    assert venue.execute(Withdrawal("ECHO", "USD", 1)) == "INSUFFICIENT_FUNDS"
    venue.settle("RAIN", price)
    venue.run()
    assert (venue.read_cash("DUNE"), venue.read_cash("ECHO")) == ((dune, 0), (echo, 0))
    assert venue.list_alerts() == []


def test_a_freeze_and_fresh_budgets_do_not_free_the_collateral() -> None:
    venue = open_positions()
    venue.execute(FreezeAccount("ECHO"))
    venue.execute(UnfreezeAccount("ECHO"))
    venue.put("sym-1", "operator", ResetBudgets("ECHO", "ada", ""))
    assert venue.execute(Withdrawal("ECHO", "USD", 1)) == "INSUFFICIENT_FUNDS"
    venue.order("ECHO", "BETA", BUY, 1, 1)
    assert venue.read_reports() == ["INSUFFICIENT_CREDIT: required 0.01 USD, available 0.00 USD"]


def test_closing_needs_no_free_cash_and_releases_the_collateral() -> None:
    venue = open_positions()
    venue.send("ECHO", BUY, 100, 70)
    venue.send("DUNE", SELL, 100, 70)
    assert venue.read_reports() == ["100 at 70"]
    venue.order("ECHO", "BETA", BUY, 10, 100)  # in the other partition
    assert venue.read_reports() == []
    assert venue.execute(Withdrawal("ECHO", "USD", 2001)) == "INSUFFICIENT_FUNDS"
    assert venue.execute(Withdrawal("ECHO", "USD", 2000)) == "OK"
    assert venue.execute(Withdrawal("DUNE", "USD", 7000)) == "OK"


def test_a_position_covers_only_one_order_of_its_size() -> None:
    venue = open_positions()
    venue.send("DUNE", SELL, 100, 10)
    venue.send("DUNE", SELL, 20, 10)
    assert venue.read_reports() == ["INSUFFICIENT_CREDIT: required 8.00 USD, available 0.00 USD"]


def test_proceeds_that_an_open_sell_needs_cannot_be_withdrawn() -> None:
    venue = open_positions()
    venue.send("DUNE", SELL, 200, 50)  # (1 - 0.50) x 200 - 100 is 0
    venue.send("FORD", BUY, 100, 50)
    assert venue.read_reports() == ["100 at 50"]
    assert venue.execute(Withdrawal("DUNE", "USD", 1)) == "INSUFFICIENT_FUNDS"
    venue.send("FORD", BUY, 100, 50)
    venue.run()
    assert (venue.read_cash("DUNE"), venue.list_alerts()) == ((10000, 10000), [])


def test_quotes_on_both_sides_need_only_the_larger_amount() -> None:
    venue = open_venue(4500, 0)
    venue.send("DUNE", BUY, 100, 40)
    order = venue.send("DUNE", SELL, 100, 55)
    assert venue.read_reports() == []
    replace(venue, "DUNE", order, 100, 54)
    assert venue.read_reports() == ["INSUFFICIENT_CREDIT: required 6.00 USD, available 5.00 USD"]


def test_closing_needs_the_part_of_price_plus_fee_above_the_maximum() -> None:
    venue = open_positions()
    venue.list_contract("RAIN", taker_fee="2")
    venue.send("ECHO", BUY, 50, 99)
    assert venue.read_reports() == ["INSUFFICIENT_CREDIT: required 0.49 USD, available 0.00 USD"]
    venue.send("ECHO", BUY, 100, 98)
    assert venue.read_reports() == []


def test_a_credit_line_in_cash_counts() -> None:
    venue = open_venue(0, 0)
    venue.set_participant("ECHO", credit_check=True, credit_lines={"USD": "60"})
    venue.send("FORD", BUY, 100, 40)
    venue.send("ECHO", SELL, 100, 40)
    assert venue.read_reports() == ["100 at 40"]
    assert (venue.read_cash("ECHO"), venue.list_alerts(), venue.state.overdrawn) == ((4000, 10000), [], {})


def test_prices_above_the_maximum_are_rejected() -> None:
    venue = open_positions()
    order = venue.send("FORD", BUY, 1, 100)
    venue.run()
    venue.send("FORD", SELL, 1, 101)
    venue.send("FORD", BUY, 1, None, stop_price=102)
    replace(venue, "FORD", order, 1, 103)
    venue.amend(venue.list_trades()[0], "1.04", None)
    assert venue.read_reports() == [
        "PRICE_ABOVE_MAXIMUM: 1.01; allowed: 0.01 to 1.00",
        "PRICE_ABOVE_MAXIMUM: 1.02; allowed: 0.01 to 1.00",
        "PRICE_ABOVE_MAXIMUM: 1.03; allowed: 0.01 to 1.00",
        "PRICE_ABOVE_MAXIMUM: price 1.04 is not allowed; allowed: up to max_price 1.00",
    ]


def test_only_checked_participants_have_orders() -> None:
    venue = open_positions()
    venue.send("ACME", BUY, 1, 40)
    venue.send("ECHO", BUY, 1, 40)
    assert venue.read_reports() == ["CREDIT_CHECK_REQUIRED: "]
    venue.set_participant("ECHO", credit_check=False)
    assert venue.read_reports() == ["canceled: CREDIT_CHECK_ENDED"]
    assert venue.execute(Withdrawal("ECHO", "USD", 1)) == "INSUFFICIENT_FUNDS"


@pytest.mark.parametrize("has_moved", [False, True])
def test_a_frozen_member_cannot_close_its_position(has_moved: bool) -> None:
    venue = open_positions()
    if has_moved:
        venue.move("RAIN")
    venue.execute(FreezeAccount("DUNE"))
    venue.send("FORD", BUY, 100, 40)
    venue.send("DUNE", SELL, 100, 40)
    assert venue.read_reports() == ["INSUFFICIENT_CREDIT: the operator has frozen the ledger account"]
    venue.execute(UnfreezeAccount("DUNE"))
    venue.send("DUNE", SELL, 100, 40)
    assert venue.read_reports() == ["100 at 40"]


@pytest.mark.parametrize(
    ("side", "prices", "reports"),
    [
        (BUY, (40, 50), ["50 at 40", "20 at 50", "canceled: INSUFFICIENT_CREDIT"]),
        (SELL, (60, 50), ["50 at 60", "20 at 50", "canceled: INSUFFICIENT_CREDIT"]),
    ],
)
def test_a_market_order_trades_while_its_cash_lasts(side: int, prices: tuple[int, int], reports: list[str]) -> None:
    venue = open_venue(3000, 0)
    for price in prices:
        venue.send("FORD", BUY + SELL - side, 50, price)
    venue.run()
    venue.send("DUNE", side, 71, None, FILL_OR_KILL)
    assert venue.read_reports() == ["canceled: FILL_OR_KILL"]
    venue.send("DUNE", side, 100, None, IOC)
    assert (venue.read_reports(), venue.list_alerts()) == (reports, [])


def test_a_market_order_that_waits_reserves_its_worst_case() -> None:
    venue = open_positions()
    venue.execute(Deposit("DUNE", "USD", 999))
    venue.send("DUNE", BUY, 10, None, stop_price=50)
    venue.send("DUNE", SELL, 100, None, stop_price=30)  # a stop loss needs nothing
    assert venue.read_reports() == ["INSUFFICIENT_CREDIT: required 10.00 USD, available 9.99 USD"]
    venue.put("sym-1", "operator", phase_set(TradingPhase.REOPENING_AUCTION, symbol="RAIN", who="ada"))
    venue.send("ECHO", BUY, 100, None)
    venue.send("FORD", SELL, 100, 100)
    venue.run()
    venue.put("sym-1", "operator", phase_set(TradingPhase.CONTINUOUS, symbol="RAIN", who="ada"))
    venue.run()
    assert (venue.read_cash("ECHO"), venue.list_alerts()) == ((0, 0), [])


def test_a_bust_restores_the_collateral_and_cancels_an_order_that_the_position_covered() -> None:
    venue = open_positions()
    venue.send("DUNE", SELL, 100, 50)
    venue.run()
    venue.amend(venue.list_trades()[0])
    assert venue.read_reports() == ["canceled: INSUFFICIENT_CREDIT"]
    assert (venue.read_cash("DUNE"), venue.read_cash("ECHO"), venue.list_alerts()) == ((4000, 0), (6000, 0), [])


def test_a_bust_that_leaves_a_short_position_uncovered_raises_an_alert() -> None:
    venue = open_positions()
    venue.send("FORD", BUY, 100, 40)
    venue.send("DUNE", SELL, 100, 40)
    venue.run()
    venue.execute(Withdrawal("DUNE", "USD", 4000))
    venue.amend(venue.list_trades()[0])
    venue.run()
    assert venue.list_alerts() == ["DUNE: the available balance is -60.00 USD"]
    assert list(venue.state.overdrawn) == ["DUNE"]


def test_a_bust_after_the_settlement_locks_nothing() -> None:
    venue = open_positions()
    venue.settle("RAIN", "0")
    venue.amend(venue.list_trades()[0])
    venue.run()
    assert (venue.read_cash("DUNE"), venue.read_cash("ECHO"), venue.list_alerts()) == ((4000, 0), (6000, 0), [])


def test_positions_follow_a_move_and_a_bust_in_the_old_partition() -> None:
    venue = open_positions()
    venue.move("RAIN")
    venue.send("DUNE", SELL, 100, 50)
    assert venue.read_reports() == []
    venue.amend(venue.list_trades()[0])
    venue.carry_positions("RAIN", "sym-1")
    venue.carry_positions("RAIN", "sym-1")
    assert venue.read_reports() == ["canceled: INSUFFICIENT_CREDIT"]
    venue.send("DUNE", SELL, 80, 50)
    assert venue.read_reports() == []


def test_max_position_counts_the_position_and_the_open_orders_of_each_side() -> None:
    venue = open_venue(10**6, 10**6, max_position="100")
    venue.send("DUNE", BUY, 60, 40)
    venue.send("ECHO", SELL, 60, 40)
    venue.run()
    order = venue.send("DUNE", BUY, 40, 30)
    venue.send("DUNE", SELL, 160, 50)
    assert venue.read_reports() == ["60 at 40"]
    venue.send("DUNE", BUY, 1, None, IOC)
    venue.send("DUNE", SELL, 1, None, stop_price=10)
    replace(venue, "DUNE", order, 41, 30)
    replace(venue, "DUNE", order, 40, 31)
    assert venue.read_reports() == [
        "POSITION_LIMIT: long 101 with all open buys, limit 100",
        "POSITION_LIMIT: short 101 with all open sells, limit 100",
        "POSITION_LIMIT: long 101 with all open buys, limit 100",
    ]


@pytest.mark.parametrize(("opening", "closing"), [(BUY, SELL), (SELL, BUY)])
def test_min_notional_does_not_keep_a_member_from_closing_its_position(opening: int, closing: int) -> None:
    venue = open_venue(10**6, 10**6, min_notional="5")
    venue.send("DUNE", opening, 20, 40)
    venue.send("FORD", closing, 20, 40)
    assert venue.read_reports() == ["20 at 40"]
    venue.send("DUNE", closing, 17, 50)
    for side, lots in ((closing, 2), (closing, 4), (opening, 3)):
        venue.send("DUNE", side, lots, 50)
    venue.send("DUNE", closing, 3, 50, max_floor=1)
    assert [report[:18] for report in venue.read_reports()] == ["NOTIONAL_TOO_SMALL"] * 4
    replace(venue, "DUNE", venue.send("DUNE", closing, 3, 49), 3, 50)
    assert venue.read_reports() == []
    venue.send("DUNE", closing, 3, 50)
    venue.run()
    venue.send("FORD", opening, 20, 50)
    assert venue.read_reports() == ["NOTIONAL_TOO_SMALL: value 1.50 USD, limit 5 USD", "17 at 50", "3 at 50"]


def test_a_new_max_position_counts_earlier_trades_and_orders_of_any_instrument() -> None:
    venue = open_venue(0, 0)
    venue.submit(Deposit("DUNE", "BETA", 30))
    venue.order("ACME", "BETA", BUY, 50, 100)
    venue.order("DUNE", "BETA", SELL, 30, 100)
    venue.run()
    venue.put("sym-2", "refdata", instrument_set("BETA", INSTRUMENTS["BETA"][1], max_position="10"))
    venue.order("ACME", "BETA", BUY, 1, 90)
    venue.order("ACME", "BETA", SELL, 40, 110)
    assert venue.read_reports() == ["30 at 100", "POSITION_LIMIT: long 51 with all open buys, limit 10"]


def list_settled(venue: ContractVenue, partition: str) -> list[str]:
    records = map(decode_tape, venue.logs[partition].streams["tape"])
    settled = (it for it in records if isinstance(it, PositionSettled))
    return [f"{it.participant}: {it.position} at {it.price} pays {it.payment} {it.quote}" for it in settled]


def test_holders_hear_what_the_ledger_has_paid_after_a_move_and_a_later_bust() -> None:
    venue = open_venue(10_000, 10_000)
    for lots in (100, 3):
        venue.send("DUNE", BUY, lots, 40)
        venue.send("ECHO", SELL, lots, 40)
    venue.run()
    venue.move("RAIN")
    venue.settle("RAIN", "0.333")
    venue.run()
    assert list_settled(venue, "sym-2") == ["DUNE: 103 at 0.333 pays 34.29 USD", "ECHO: -103 at 0.333 pays -34.30 USD"]
    assert (venue.read_cash("DUNE"), venue.read_cash("ECHO")) == ((5880 + 3429, 0), (14_120 - 3430, 0))

    large, small = venue.list_trades()
    venue.amend(large, "0.50", None)  # which changes no position
    venue.amend(small)
    venue.run()
    assert list_settled(venue, "sym-1") == ["DUNE: -3 at 0.333 pays -0.99 USD", "ECHO: 3 at 0.333 pays 1.00 USD"]
    assert len(list_settled(venue, "sym-2")) == 2


def test_a_replace_reports_an_invalid_combination_before_a_price_above_the_maximum() -> None:
    venue = open_venue(4000, 0)
    order = venue.send("DUNE", BUY, 10, 40)
    stop = OrderOptions(stop_price=50)
    venue.request(
        "DUNE", "RAIN", replace_order, orig_cl_ord_id=order.cl_ord_id, quantity=10, price=101, options=stop, units=CENTS
    )
    assert [report.partition(":")[0] for report in venue.read_reports()] == ["INVALID_STOP_PRICE"]


@pytest.mark.parametrize("stopped", ["matcher:sym-1", "clearer:sym-1"])
def test_a_short_freeze_does_not_free_the_cash_of_an_order_that_can_still_fill(stopped: str) -> None:
    venue = open_venue(0, 6000)
    venue.send("ECHO", SELL, 100, 40)
    venue.send("FORD", BUY, 1, 1)
    venue.run()
    venue.send("FORD", BUY, 100, 40)
    for operation in (FreezeAccount("ECHO"), UnfreezeAccount("ECHO"), Withdrawal("ECHO", "USD", 6000)):
        venue.submit(operation)
        venue.run([stopped])
    venue.tick(3)
    venue.run([stopped])
    assert venue.read_reports() == ["100 at 40"]
    assert (venue.read_cash("ECHO"), venue.list_alerts()) == ((10_000, 10_000), [])


def test_a_lower_line_that_leaves_a_short_position_uncovered_raises_an_alert() -> None:
    venue = open_venue(0, 1000)
    venue.set_participant("ECHO", credit_check=True, credit_lines={"USD": 50})
    venue.send("ECHO", SELL, 100, 40)
    venue.send("FORD", BUY, 100, 40)
    assert (venue.read_reports(), venue.list_alerts()) == (["100 at 40"], [])
    venue.set_participant("ECHO", credit_check=True, credit_lines={"USD": 49})
    venue.run()
    assert venue.list_alerts() == ["ECHO: the available balance is -50.00 USD, and the credit line is 49.00"]


def test_a_fill_at_a_higher_rate_than_was_reserved_raises_an_alert() -> None:
    venue = open_venue(0, 6000)
    venue.send("ECHO", SELL, 100, 40)
    venue.send("FORD", BUY, 1, 1)
    venue.run()
    venue.list_contract("RAIN", maker_fee="1")
    venue.send("FORD", BUY, 100, 40)  # before the ledger has refused the fee
    assert venue.read_reports() == ["100 at 40"]
    assert venue.list_alerts() == ["ECHO: the available balance is -0.40 USD"]


def test_a_market_fill_or_kill_that_finds_offers_only_outside_the_band_is_killed() -> None:
    venue = open_positions(price_band_bps=1000, volatility_auction_s=5)
    venue.send("DUNE", SELL, 10, 60)
    venue.send("FORD", BUY, 10, None, FILL_OR_KILL)
    assert venue.read_reports() == ["canceled: FILL_OR_KILL"]


def test_idle_ticks_change_no_snapshot_part_that_grows_with_the_contracts() -> None:
    venue = open_positions()
    snapshots = []
    for _ in range(2):
        venue.tick(1)
        venue.run()
        decoders = {role: stage.decoder for role, stage in venue.stages.items()}
        snapshots.append({(role, it.name, it.encode()) for role in decoders for it in decoders[role].snapshot()})
    assert {name for _, name, _ in snapshots[1] - snapshots[0]} == {"connections"}


def test_the_size_of_a_market_order_does_not_multiply_the_work_of_its_fills() -> None:
    def count_calls(lots: int) -> int:
        venue = open_venue(4000, 0, max_order_qty=10**9)
        for _ in range(100):
            venue.send("FORD", SELL, 1, 40)
        venue.run()
        venue.send("DUNE", BUY, lots, None)
        with cProfile.Profile() as profile:
            venue.run()
        assert len(venue.list_trades()) == 100
        return sum(entry.callcount for entry in profile.getstats())

    assert count_calls(10**9) < 1.1 * count_calls(100)
