"""A close-out reduces an overdrawn member's position, and leaves its budgets the same in the matcher and the ledger."""

from collections.abc import Callable

import pytest
from msgspec import structs

from exchange.records.codec import Payload
from exchange.records.ledger.names import EXTERNAL
from exchange.records.ledger.operations import Deposit, Forced, FreezeAccount, Leg, Reversal, Withdrawal
from exchange.records.trading.operator_commands import (
    CloseOut,
    InstrumentHalted,
    KillScope,
    ResetBudgets,
    SuspendBudgets,
)
from exchange.records.trading.order_entry import Side
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import LimitSet, ResultAnnounced, SafeModeSet
from exchange.records.trading.rules import RULES, Rules
from exchange.records.trading.trade_tape import InputRejected, decode_tape
from tests.exchange.ledger.risk.contract_venue import ContractVenue
from tests.kit.records import cancel_order, kill_switch_set, phase_set
from tests.kit.symbol_partition import BUY, SELL

DEPOSIT = (Leg(EXTERNAL, "USD", -1_000), Leg("DUNE", "USD", 1_000))
LEDGER = ("clearer:sym-1", "transactor:clearing", "risk:clearing")


def deposit(venue: ContractVenue, cents: int) -> int:
    assert venue.execute(Deposit("DUNE", "USD", cents)) == "OK"
    return [it.id for it in venue.list_transactions() if isinstance(it.operation, Deposit)][-1]


def open_venue(side: int = BUY, **keys: object) -> tuple[ContractVenue, int]:
    """DUNE has risked its deposit of 10 USD on 100 RAIN, and FORD now quotes a price at which it wins 80."""
    venue = ContractVenue()
    venue.list_contract("RAIN", **keys)
    for member in ("ECHO", "FORD"):
        venue.submit(Deposit(member, "USD", 100_000))
    transaction, price = deposit(venue, 1_000), 10 if side == BUY else 90
    venue.send("ECHO", BUY + SELL - side, 100, price)
    venue.run()
    venue.send("DUNE", side, 100, price)
    venue.run()
    venue.send("FORD", side, 300, 100 - price)
    venue.read_reports()
    return venue, transaction


def charge_back(side: int = BUY, **keys: object) -> ContractVenue:
    venue, transaction = open_venue(side, **keys)
    assert venue.execute(Forced(Reversal(transaction, DEPOSIT))) == "OK"
    assert venue.state.find_overdrafts("DUNE") == {"USD": 1_000}
    return venue


def read(venue: ContractVenue, **fields: object) -> CloseOut:
    """Return the command that sells the 100 RAIN, as of now."""
    end = len(venue.logs["sym-1"].records)
    command = CloseOut(
        "DUNE",
        session="close-out:DUNE-1",
        symbol="RAIN",
        side=Side.SELL,
        price="0.85",
        quantity="100",
        cash="0",
        read_end=end,
        read_at=venue.now,
        who="ada",
        why="",
    )
    return structs.replace(command, **fields)


def close_out(venue: ContractVenue, **fields: object) -> list[str]:
    venue.put("sym-1", "operator", read(venue, **fields))
    return venue.read_reports()


def assert_budgets_agree(venue: ContractVenue) -> None:
    budgets = venue.stages["matcher:sym-1"].decoder._market.credit["DUNE"].budgets
    booked = venue.state.budgets["DUNE"]["sym-1"]
    assert {asset: it.amount for asset, it in budgets.items()} == {
        asset: int(it.amount) for asset, it in booked.items()
    }


@pytest.mark.parametrize(
    ("side", "price", "report"), [(Side.SELL, "0.85", "100 at 90"), (Side.BUY, "0.15", "100 at 10")]
)
def test_the_venue_recovers_a_chargeback_and_the_member_keeps_the_rest(side: Side, price: str, report: str) -> None:
    venue = charge_back(BUY + SELL - side)
    assert close_out(venue, side=side, price=price) == [report]
    assert (venue.read_cash("DUNE"), venue.state.overdrawn) == ((8_000, 0), {})
    assert_budgets_agree(venue)
    assert venue.execute(Withdrawal("DUNE", "USD", 3_000)) == "OK"
    venue.send("DUNE", BUY, 1_001, 5)
    venue.send("DUNE", BUY, 1_000, 5)
    assert venue.read_reports() == ["INSUFFICIENT_CREDIT: required 50.05 USD, available 50.00 USD"]


def test_the_proceeds_cannot_be_spent_before_the_ledger_has_taken_the_debt() -> None:
    venue = charge_back()
    venue.order("ACME", "ALFA", SELL, 85, 100)
    venue.put("sym-1", "operator", read(venue))
    venue.order("DUNE", "ALFA", BUY, 85, 100)
    assert venue.read_reports(stopped=LEDGER) == ["100 at 90"]
    assert venue.read_reports() == ["INSUFFICIENT_CREDIT: required 87.13 USD, available 80.00 USD"]


def test_what_restrains_the_member_does_not_prevent_it() -> None:
    venue = charge_back()
    venue.list_contract("RAIN", taker_fee="2", min_notional="50")
    venue.set_participant("DUNE", credit_check=True, max_notional="1")
    venue.submit(FreezeAccount("DUNE"))
    venue.put("sym-1", "operator", kill_switch_set(KillScope.PARTICIPANT, "DUNE", who="ada"))
    venue.put("sym-1", "operator", ResetBudgets("DUNE", "ada", ""))
    venue.run()
    cl_ord_id = f"CLOSE-OUT-sym-1-{len(venue.logs['sym-1'].records) + 1}"
    venue.put(
        "sym-1", "orders/DUNE/DUNE-1", cancel_order(cl_ord_id, orig_cl_ord_id="NONE", symbol="RAIN", msg_seq_num=9)
    )
    assert close_out(venue, quantity="10") == ["10 at 90"]
    assert venue.list_trades()[-1].taker.cl_ord_id == f"{cl_ord_id}+"
    assert venue.state.find_overdrafts("DUNE") == {"USD": 118}
    assert_budgets_agree(venue)


def test_the_remainder_is_canceled_and_stops_are_triggered() -> None:
    venue = charge_back()
    venue.send("ECHO", BUY, 30, 95)
    venue.send("FORD", SELL, 1, 96)
    venue.send("ECHO", BUY, 1, 96, stop_price=95)
    venue.run()
    assert close_out(venue, price="0.91") == ["30 at 95", "canceled: IMMEDIATE_REMAINDER", "1 at 96"]


def test_a_plain_asset_that_was_never_in_a_budget_is_sold() -> None:
    venue = charge_back()
    venue.submit(Deposit("DUNE", "ALFA", 30))
    venue.order("ACME", "ALFA", BUY, 30, 100)
    venue.run()
    assert close_out(venue, symbol="ALFA", quantity="20") == ["20 at 100"]
    assert venue.read_cash("DUNE") == (950, 0)
    assert_budgets_agree(venue)
    venue.order("DUNE", "ALFA", SELL, 11, 100)
    venue.order("DUNE", "ALFA", SELL, 10, 100)
    assert venue.read_reports() == ["INSUFFICIENT_CREDIT: required 11 ALFA, available 10 ALFA", "10 at 100"]


def test_a_plain_short_position_is_bought_back_only_with_cash_that_is_there() -> None:
    venue = ContractVenue()
    venue.set_participant("DUNE", credit_check=True, credit_lines={"ALFA": "10"})
    venue.order("ACME", "ALFA", BUY, 10, 100)
    venue.order("DUNE", "ALFA", SELL, 10, 100)
    venue.run()
    venue.set_participant("DUNE", credit_check=True)
    venue.order("ACME", "ALFA", SELL, 10, 100)
    venue.read_reports()
    terms = {"symbol": "ALFA", "side": Side.BUY, "price": "1.00", "cash": "9.75"}
    assert close_out(venue, quantity="10", **terms) == [
        "INSUFFICIENT_CREDIT: it could add to the debt: required 10.25 USD, available 9.75 USD; "
        "lower the price or the quantity"
    ]
    assert close_out(venue, quantity="9", **terms) == ["9 at 100"]
    assert (venue.read_cash("DUNE"), venue.state.find_overdrafts("DUNE")) == ((53, 0), {"ALFA": 1})
    assert_budgets_agree(venue)


def test_a_contract_is_not_bought_back_for_more_than_its_collateral() -> None:
    venue = charge_back(SELL)
    venue.list_contract("RAIN", taker_fee="5")
    assert close_out(venue, side=Side.BUY, price="0.99")[0].startswith(
        "INSUFFICIENT_CREDIT: it could add to the debt: required 3.95 USD, available 0 USD"
    )
    assert close_out(venue, side=Side.BUY, price="0.95") == ["100 at 10"]


def test_a_reading_serves_only_one_close_out() -> None:
    venue = charge_back()
    command = read(venue, quantity="5")
    for _ in range(2):
        venue.put("sym-1", "operator", command)
    stale = "STALE_ORDER: DUNE may have traded since its balances were read; repeat the command"
    assert venue.read_reports() == ["5 at 90", stale]
    command = read(venue, quantity="5")
    venue.amend(venue.list_trades()[-1])
    venue.put("sym-1", "operator", command)
    assert venue.read_reports() == [stale]


NOT_BLOCKED = (
    "STALE_ORDER: DUNE is no longer overdrawn, or the risk decoder has yet to deliver its block; repeat the command"
)


def test_it_waits_for_the_block_that_cancels_the_members_own_orders() -> None:
    venue, transaction = open_venue()
    venue.send("DUNE", SELL, 100, 95)
    venue.run()
    venue.submit(Forced(Reversal(transaction, DEPOSIT)))
    venue.put("sym-1", "operator", read(venue))
    assert venue.read_reports(stopped=["risk:clearing"]) == [NOT_BLOCKED]
    assert venue.read_reports() == ["canceled: INSUFFICIENT_CREDIT"]
    assert close_out(venue) == ["100 at 90"]


def test_a_member_that_has_paid_and_got_funds_again_is_not_closed_out() -> None:
    venue = charge_back()
    command = read(venue)
    deposit(venue, 2_000)
    venue.send("DUNE", BUY, 1, 1, lifetime=3)
    venue.read_reports()
    venue.put("sym-1", "operator", command)
    assert venue.read_reports() == [NOT_BLOCKED]


def test_a_bust_of_the_close_out_restores_the_position_and_the_debt() -> None:
    venue = charge_back()
    close_out(venue)
    venue.amend(venue.list_trades()[-1])
    venue.run()
    assert venue.state.find_overdrafts("DUNE") == {"USD": 1_000}
    assert close_out(venue) == ["100 at 90"]
    assert venue.read_cash("DUNE") == (8_000, 0)
    assert_budgets_agree(venue)


@pytest.mark.parametrize(
    ("stream", "record", "reject"),
    [
        ("operator", InstrumentHalted("RAIN", "ada", ""), "INSTRUMENT_HALTED: RAIN is not in continuous trading"),
        ("operator", phase_set(TradingPhase.OPENING_AUCTION, symbol="RAIN", who="ada"), "WRONG_PHASE: RAIN is not in"),
        ("operator", kill_switch_set(KillScope.VENUE, who="ada"), "KILL_SWITCH: the venue's kill switch"),
        ("operator", SuspendBudgets("DUNE", "ada", ""), "CREDIT_UNAVAILABLE: the budgets of DUNE are suspended"),
        ("refdata", SafeModeSet(True), "SAFE_MODE: nothing trades in safe mode"),
        ("refdata", ResultAnnounced("RAIN", "1", 2**62), "CONTRACT_CLOSED: the result of RAIN has been announced"),
    ],
)
def test_what_stops_the_market_prevents_it(stream: str, record: Payload, reject: str) -> None:
    venue = charge_back()
    venue.put("sym-1", stream, record)
    venue.read_reports()
    (report,) = close_out(venue)
    assert report.startswith(reject)


@pytest.mark.parametrize(
    ("fields", "reject"),
    [
        ({"quantity": "101"}, "POSITION_LIMIT: the order exceeds the position of DUNE in sym-1"),
        ({"side": Side.BUY}, "POSITION_LIMIT: the order exceeds the position of DUNE in sym-1"),
        ({"price": "0.855"}, "PRICE_OFF_TICK: price 0.855; allowed: a positive multiple of the tick size 0.01"),
        ({"quantity": "0.5"}, "QUANTITY_OFF_LOT: quantity 0.5; allowed: a positive multiple of the lot size 1"),
        ({"price": "1.01"}, "PRICE_ABOVE_MAXIMUM: 1.01; allowed: 0.01 to 1.00"),
        ({"symbol": "BETA"}, "UNKNOWN_SYMBOL: sym-1 does not list BETA"),
        ({"participant": "ACME"}, "CREDIT_CHECK_REQUIRED: ACME is not credit-checked"),
    ],
)
def test_an_invalid_order_is_rejected(fields: dict[str, object], reject: str) -> None:
    assert close_out(charge_back(), **fields) == [reject]


def center_band(venue: ContractVenue) -> None:
    venue.list_contract("RAIN", price_band_bps=100)
    venue.send("ECHO", SELL, 1, 90)
    venue.read_reports()


@pytest.mark.parametrize(
    ("change", "reject"),
    [
        (center_band, "PRICE_OUTSIDE_BAND: 0.85; allowed: 0.89 to 0.91"),
        (lambda it: it.tick(4), "LATE_ORDER: the balances were read too long ago; repeat the command"),
    ],
)
def test_the_band_and_the_stall_timeout_apply(change: Callable[[ContractVenue], None], reject: str) -> None:
    venue = charge_back()
    venue.put("sym-1", "refdata", LimitSet("stall_timeout_ms", 3_000))
    command = read(venue)
    change(venue)
    venue.put("sym-1", "operator", command)
    assert venue.read_reports() == [reject]


def test_the_rules_of_release_1_1_do_not_know_the_command() -> None:
    venue = charge_back()
    venue.put("sym-1", "refdata", LimitSet(RULES, Rules.RELEASE_1_1))
    assert close_out(venue) == []
    assert isinstance(decode_tape(venue.logs["sym-1"].streams["tape"][-1]), InputRejected)
