"""Credit behaves like one balance, with the real decoders of two symbol partitions (docs/venue/credit.md)."""

from collections import Counter
from collections.abc import Collection
from itertools import product
from typing import Any

import pytest

from exchange.ledger.state import LedgerState
from exchange.ledger.transactor.plain import build_plain_movement
from exchange.records.amounts import to_exact
from exchange.records.ledger.operations import (
    Chain,
    DefineAsset,
    Deposit,
    FreezeAccount,
    Operation,
    PlaceHold,
    RegisterFunction,
    Transfer,
    UnfreezeAccount,
    Withdrawal,
)
from exchange.records.ledger.transactions import Entry, Status, Transaction, decode_transaction
from exchange.records.positions import Record
from exchange.records.trading.credit import BudgetReturned
from exchange.records.trading.operator_commands import ResetBudgets, SuspendBudgets
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import InstrumentDelisted, LimitSet, decode_reference_data
from exchange.records.trading.rules import RULES, Rules
from exchange.records.trading.trade_tape import OrderCanceled, OrderRejected, Report, Trade, decode_tape
from exchange.reference.venue_state import VenueState
from ordinal.admin.controls.budgets import list_affected
from tests.exchange.ledger.functions.modules import load_example
from tests.exchange.ledger.risk.credit_venue import INSTRUMENTS, SYMBOL_PARTITIONS, CreditVenue
from tests.kit.records import bust_trade, grant_budget, instrument_set, phase_set
from tests.kit.symbol_partition import BUY, IOC, SELL

ACCEPTED = "OrderAccepted"


@pytest.fixture
def venue() -> CreditVenue:
    """DUNE has 10.00 USD. Of the instruments used here, only ALFA has fees."""
    venue = CreditVenue()
    for name in venue.logs:
        venue.put(name, "refdata", LimitSet("remembered_trades", 10))
    submit(venue, Deposit("DUNE", "USD", 1000))
    return venue


def transactions(venue: CreditVenue) -> list[Transaction]:
    return list(map(decode_transaction, venue.logs["clearing"].streams["transactions"]))


def submitted(venue: CreditVenue) -> list[Transaction]:
    return [each for each in transactions(venue) if each.source == "operations/ledger"]


def submit(venue: CreditVenue, operation: Operation, stopped: Collection[str] = ()) -> Transaction:
    venue.submit(operation)
    venue.run(stopped)
    return submitted(venue)[-1]


def tape(venue: CreditVenue, partition: str) -> list[Any]:
    return list(map(decode_tape, venue.logs[partition].streams["tape"]))


def last_report(venue: CreditVenue, symbol: str) -> str:
    """Describe the last report of the symbol's partition."""
    *_, report = (each for each in tape(venue, INSTRUMENTS[symbol][0]) if isinstance(each, Report | Trade))
    if isinstance(report, OrderRejected):
        return f"{report.reject_reason.name}: {report.detail}"
    return f"{report.cl_ord_id} {report.reason.name}" if isinstance(report, OrderCanceled) else type(report).__name__


def send(venue: CreditVenue, symbol: str, side: int, price: int | None, lots: int = 1, stopped: Any = ()) -> str:
    """Send DUNE's order, and describe the last report."""
    venue.order("DUNE", symbol, side, lots, price)
    venue.run(stopped)
    return last_report(venue, symbol)


def budgets(venue: CreditVenue) -> list[int]:
    """Return DUNE's budget in each matcher, in cents."""
    credits = (venue.stages[f"matcher:{name}"].decoder._market.credit["DUNE"] for name in SYMBOL_PARTITIONS)
    return [credit.budgets["USD"].amount // to_exact(1, 2) for credit in credits]


def total(venue: CreditVenue, asset: str = "USD", account: str = "DUNE") -> int:
    return venue.stages["transactor:clearing"].decoder.ledger.state.accounts[account].balances[asset][0]


def alerts(venue: CreditVenue) -> list[str]:
    return [alert.text for each in transactions(venue) for alert in each.details.alerts if alert.account == "DUNE"]


def test_idle_venue_writes_no_credit_records(venue: CreditVenue) -> None:
    venue.tick(60)
    venue.run()
    assert len(transactions(venue)) == 14  # 4 assets, 4 listings, 3 participants, 2 limits and a deposit


def test_orders_within_the_funds_are_accepted_the_first_time(venue: CreditVenue) -> None:
    assert (send(venue, "DUST", BUY, 100, 2000), budgets(venue)) == (ACCEPTED, [800, 0])
    assert (send(venue, "BETA", BUY, 400), budgets(venue)) == (ACCEPTED, [600, 400])
    assert send(venue, "BETA", BUY, 1) == "INSUFFICIENT_CREDIT: required 0.01 USD, available 0.00 USD"


def test_reject_states_the_free_funds_of_all_partitions(venue: CreditVenue) -> None:
    assert send(venue, "DUST", BUY, 100, 1000) == ACCEPTED
    assert send(venue, "BETA", BUY, 701) == "INSUFFICIENT_CREDIT: required 7.01 USD, available 7.00 USD"


def test_of_two_simultaneous_orders_the_first_gets_the_funds(venue: CreditVenue) -> None:
    venue.order("DUNE", "DUST", BUY, 2000, 100)
    assert send(venue, "BETA", BUY, 600) == "INSUFFICIENT_CREDIT: required 6.00 USD, available 4.00 USD"
    assert last_report(venue, "DUST") == ACCEPTED


def test_order_above_the_funds_does_not_starve_one_in_another_partition(venue: CreditVenue) -> None:
    venue.order("DUNE", "DUST", BUY, 4000, 100)
    assert send(venue, "BETA", BUY, 1000) == ACCEPTED
    assert last_report(venue, "DUST") == "INSUFFICIENT_CREDIT: required 12.00 USD, available 10.00 USD"


def test_burst_of_orders_needs_one_request(venue: CreditVenue) -> None:
    for _ in range(50):
        venue.order("DUNE", "BETA", BUY, 1, 10)
    venue.run()
    assert [each.cl_ord_id for each in tape(venue, "sym-2") if isinstance(each, Report)] == [
        f"C{number}" for number in range(1, 51)
    ]
    assert len(venue.logs["sym-2"].streams["credit"]) == 1


def test_proceeds_in_another_partition_count_before_they_are_booked(venue: CreditVenue) -> None:
    submit(venue, Deposit("DUNE", "BETA", 1))
    assert send(venue, "BETA", SELL, 500) == ACCEPTED
    venue.order("ACME", "BETA", BUY, 1, 500)
    venue.order("DUNE", "DUST", BUY, 5000, 100)
    venue.run(stopped=["clearer:sym-2"])
    venue.run()
    assert last_report(venue, "DUST") == ACCEPTED


def test_rate_fees_are_reserved(venue: CreditVenue) -> None:
    venue.order("ACME", "ALFA", SELL, 10, 100)
    assert send(venue, "ALFA", BUY, 100, 10) == "INSUFFICIENT_CREDIT: required 10.25 USD, available 10.00 USD"
    submit(venue, Deposit("DUNE", "USD", 25))
    assert send(venue, "ALFA", BUY, 100, 10) == "Trade"
    assert [total(venue, account=name) for name in ("DUNE", "ACME", "@fees")] == [0, 1010, 15]


def test_market_order_buys_what_all_the_funds_allow(venue: CreditVenue) -> None:
    assert send(venue, "DUST", BUY, 100, 1000) == ACCEPTED
    for price in (100, 200):
        venue.order("ACME", "BETA", SELL, 3, price)
    assert send(venue, "BETA", BUY, None, 6) == "C4 INSUFFICIENT_CREDIT"
    assert (total(venue), total(venue, "BETA")) == (300, 5)


@pytest.mark.parametrize(
    "operation",
    [
        Withdrawal("DUNE", "USD", 700),
        Transfer("DUNE", "ACME", "USD", 700),
        PlaceHold("h", source="DUNE", target="ACME", asset="USD", amount=700),
        Chain((Withdrawal("DUNE", "USD", 300), Withdrawal("DUNE", "USD", 400))),
    ],
)
def test_free_funds_leave_in_one_operation(venue: CreditVenue, operation: Operation) -> None:
    assert (send(venue, "BETA", BUY, 300), budgets(venue)) == (ACCEPTED, [0, 650])
    assert (submit(venue, operation).status, budgets(venue)) == (Status.OK, [0, 300])
    assert submit(venue, Withdrawal("DUNE", "USD", 1)).details.text == (
        "the available balance of DUNE is 0.01 USD too low; cancel open orders to free the funds that they reserve"
    )


def test_operations_keep_their_order_behind_a_recall_and_across_a_restart(venue: CreditVenue) -> None:
    assert send(venue, "BETA", BUY, 300) == ACCEPTED
    for operation in (Transfer("DUNE", "ECHO", "USD", 700), Withdrawal("ECHO", "USD", 700)):
        assert submit(venue, operation, stopped=["matcher:sym-2"]).source_position == 0
    for stage in venue.stages.values():
        stage.checkpoint()
        stage.restart()
    venue.run()
    assert [(each.source_position, each.status) for each in submitted(venue)] == [(n, Status.OK) for n in range(3)]


def test_each_operation_of_a_batch_has_its_own_time_for_a_recall(venue: CreditVenue) -> None:
    submit(venue, Deposit("ECHO", "USD", 1000))
    venue.order("ECHO", "BETA", BUY, 1, 300)
    assert send(venue, "BETA", BUY, 300) == ACCEPTED
    venue.submit(Withdrawal("DUNE", "USD", 700))
    venue.submit(Withdrawal("ECHO", "USD", 700))
    for stopped in ("matcher:sym-2", "risk:clearing"):  # each recall takes a second
        venue.run([stopped])
        venue.tick(1)
    venue.run()
    assert [each.status for each in submitted(venue)[-2:]] == [Status.OK, Status.OK]


def test_batch_waits_only_once_for_a_stopped_matcher(venue: CreditVenue) -> None:
    assert send(venue, "BETA", BUY, 300) == ACCEPTED
    for _ in range(3):
        venue.submit(Withdrawal("DUNE", "USD", 700))
    venue.tick(2)
    venue.run(["matcher:sym-2"])
    assert [each.status for each in submitted(venue)[1:]] == [Status.INSUFFICIENT_FUNDS] * 3


BUSY = (
    "sym-2 is busy or stopped, and has not said whether DUNE has spent the missing 3.50 USD there; "
    "if not, a retry with a new reference can succeed"
)
TOO_LOW = "the available balance of DUNE is {} USD too low; cancel open orders to free the funds that they reserve"


@pytest.mark.parametrize(
    ("operation", "rules", "text", "retried"),
    [
        (Withdrawal("DUNE", "USD", 700), Rules.RELEASE_1_5, BUSY, Status.OK),
        (Transfer("DUNE", "ACME", "USD", 700), Rules.RELEASE_1_5, BUSY, Status.OK),
        (PlaceHold("h", source="DUNE", target="ACME", asset="USD", amount=700), Rules.RELEASE_1_5, BUSY, Status.OK),
        (Withdrawal("DUNE", "USD", 701), Rules.RELEASE_1_5, TOO_LOW.format("3.51"), Status.INSUFFICIENT_FUNDS),
        (Withdrawal("DUNE", "USD", 700), Rules.RELEASE_1_4, TOO_LOW.format("3.50"), Status.OK),
    ],
)
def test_reject_names_a_busy_partition_only_if_a_retry_can_succeed(
    venue: CreditVenue, operation: Operation, rules: Rules, text: str, retried: Status
) -> None:
    venue.put("clearing", "refdata", LimitSet(RULES, rules))
    assert send(venue, "BETA", BUY, 300) == ACCEPTED
    venue.tick(1)  # the matcher reports what the order reserves
    venue.run()
    submit(venue, operation, stopped=["matcher:sym-2"])
    venue.tick(2)
    venue.run(["matcher:sym-2"])
    reject = submitted(venue)[-1]
    assert (reject.status, reject.details.text) == (Status.INSUFFICIENT_FUNDS, text)
    assert submit(venue, operation).status is retried


def test_chain_recalls_again_what_an_order_took_while_it_waited(venue: CreditVenue) -> None:
    submit(venue, Deposit("ECHO", "USD", 1000))
    venue.order("ECHO", "DUST", BUY, 1000, 100)
    assert send(venue, "BETA", BUY, 100) == ACCEPTED
    submit(venue, Chain((Withdrawal("DUNE", "USD", 800), Withdrawal("ECHO", "USD", 700))), stopped=["matcher:sym-1"])
    assert send(venue, "BETA", BUY, 100, stopped=["matcher:sym-1"]) == ACCEPTED
    venue.run()
    assert (total(venue), total(venue, account="ECHO")) == (200, 300)


def test_stopped_matcher_blocks_only_the_funds_in_its_budget(venue: CreditVenue) -> None:
    stopped = ["matcher:sym-2"]
    assert send(venue, "BETA", BUY, 300) == ACCEPTED
    assert submit(venue, Withdrawal("DUNE", "USD", 50), stopped).status is Status.OK
    venue.order("DUNE", "DUST", BUY, 2000, 100)
    venue.submit(Withdrawal("DUNE", "USD", 600))
    venue.run(stopped)
    venue.tick(2)
    venue.run(stopped)
    assert last_report(venue, "DUST") == "INSUFFICIENT_CREDIT: required 6.00 USD, available 3.00 USD"
    assert submitted(venue)[-1].status is Status.INSUFFICIENT_FUNDS


def test_order_is_rejected_if_the_ledger_does_not_respond(venue: CreditVenue) -> None:
    venue.order("DUNE", "BETA", BUY, 1, 300)
    venue.run(stopped=["risk:clearing"])
    venue.tick(5)
    venue.run(stopped=["risk:clearing"])
    assert last_report(venue, "BETA") == "CREDIT_UNAVAILABLE: the ledger did not respond within 5000 ms"
    venue.run()
    assert send(venue, "BETA", BUY, 1000) == ACCEPTED


def test_parked_order_does_not_trade_later_than_the_stall_timeout(venue: CreditVenue) -> None:
    venue.put("sym-2", "refdata", LimitSet("stall_timeout_ms", 3_000))
    venue.order("DUNE", "BETA", BUY, 1, 300)
    venue.run(stopped=["risk:clearing"])
    venue.now += 3 * 10**9
    venue.run()
    assert last_report(venue, "BETA") == "CREDIT_UNAVAILABLE: the ledger did not respond within 3000 ms"


def test_market_buy_in_an_auction_gets_its_funds_back_from_another_partition(venue: CreditVenue) -> None:
    venue.put("sym-2", "operator", phase_set(TradingPhase.REOPENING_AUCTION, symbol="BETA", why="news"))
    venue.order("ACME", "BETA", SELL, 1, 100)
    assert send(venue, "BETA", BUY, None, 2) == ACCEPTED
    venue.order("ACME", "BETA", SELL, 1, 450)
    assert send(venue, "DUST", BUY, 100, 9000).startswith("INSUFFICIENT_CREDIT")
    assert budgets(venue) == [800, 200]
    venue.tick(1)
    venue.run()
    venue.put("sym-2", "operator", phase_set(TradingPhase.CONTINUOUS, symbol="BETA", why="news"))
    venue.run()
    assert (total(venue), total(venue, "BETA")) == (100, 2)


def test_stop_gets_a_margin_again_after_a_recall(venue: CreditVenue) -> None:
    venue.stop("DUNE", "BETA", BUY, 2, stop_price=100)
    venue.run()
    assert (submit(venue, Withdrawal("DUNE", "USD", 600)).status, budgets(venue)) == (Status.OK, [0, 200])
    for _ in range(3):
        venue.tick(1)
        venue.run()
    assert budgets(venue) == [0, 300]


def test_credit_line_bounds_a_short_sale_and_is_not_for_withdrawals(venue: CreditVenue) -> None:
    venue.set_participant("DUNE", credit_check=True, credit_lines={"BETA": 5, "USD": "1"})
    venue.order("ACME", "BETA", BUY, 9, 100)
    assert send(venue, "BETA", SELL, 100, 6) == "INSUFFICIENT_CREDIT: required 6 BETA, available 5 BETA"
    assert send(venue, "BETA", SELL, 100, 5) == "Trade"
    assert submit(venue, Withdrawal("DUNE", "USD", 1501)).status is Status.INSUFFICIENT_FUNDS
    assert (total(venue, "BETA"), alerts(venue)) == (-5, [])


def test_lowered_line_raises_an_alert_and_cancels_uncovered_orders(venue: CreditVenue) -> None:
    venue.set_participant("DUNE", credit_check=True, credit_lines={"BETA": 9})
    venue.order("ACME", "BETA", BUY, 5, 100)
    assert [send(venue, "BETA", SELL, price, lots) for price, lots in ((100, 5), (200, 2), (300, 2))][-1] == ACCEPTED
    venue.set_participant("DUNE", credit_check=True, credit_lines={"BETA": 8})
    venue.run()
    assert (last_report(venue, "BETA"), alerts(venue)) == ("C4 INSUFFICIENT_CREDIT", [])
    venue.set_participant("DUNE", credit_check=True, credit_lines={"BETA": 4})
    venue.run()
    assert last_report(venue, "BETA") == "C3 INSUFFICIENT_CREDIT"
    assert alerts(venue) == ["the available balance is -5 BETA, and the credit line is 4"]


def test_check_is_turned_off_and_on_with_open_orders(venue: CreditVenue) -> None:
    assert send(venue, "BETA", BUY, 600) == ACCEPTED
    venue.set_participant("DUNE", credit_check=False)
    assert [send(venue, "BETA", BUY, price) for price in (400, 5000)] == [ACCEPTED, ACCEPTED]
    assert venue.stages["transactor:clearing"].decoder.ledger.state.budgets == {}
    venue.set_participant("DUNE", credit_check=True)
    venue.run()
    assert (last_report(venue, "BETA"), budgets(venue)) == ("C3 INSUFFICIENT_CREDIT", [0, 1000])


def test_grant_from_before_the_check_was_turned_off_is_ignored(venue: CreditVenue) -> None:
    venue.order("DUNE", "BETA", BUY, 1, 600)
    venue.run(stopped=["risk:clearing"])
    for credit_check in (False, True):
        venue.set_participant("DUNE", credit_check=credit_check)
    venue.run()
    assert (last_report(venue, "BETA"), budgets(venue)) == (ACCEPTED, [0, 800])


def test_bust_cancels_the_order_that_would_sell_what_was_bought(venue: CreditVenue) -> None:
    venue.order("ACME", "BETA", SELL, 1, 100)
    assert send(venue, "BETA", BUY, 100) == "Trade"
    cause = tape(venue, "sym-2")[-1].cause
    assert send(venue, "BETA", SELL, 200) == ACCEPTED
    venue.put("sym-2", "operator", bust_trade(cause, why="error"))
    venue.run()
    assert (last_report(venue, "BETA"), total(venue), alerts(venue)) == ("C3 INSUFFICIENT_CREDIT", 1000, [])


def test_function_fee_can_overdraw_and_raises_an_alert(venue: CreditVenue) -> None:
    submit(venue, RegisterFunction("trade_fee", load_example("tiered_fee")))
    venue.order("ACME", "BETA", SELL, 1, 1000)
    assert send(venue, "BETA", BUY, 1000) == "Trade"
    assert alerts(venue) == ["the available balance is -0.02 USD"]


def test_frozen_account_has_no_funds_for_orders(venue: CreditVenue) -> None:
    assert send(venue, "BETA", BUY, 300) == ACCEPTED
    submit(venue, FreezeAccount("DUNE"))
    assert last_report(venue, "BETA") == "C1 INSUFFICIENT_CREDIT"
    assert send(venue, "BETA", BUY, 1) == "INSUFFICIENT_CREDIT: the operator has frozen the ledger account"
    submit(venue, UnfreezeAccount("DUNE"))
    assert send(venue, "BETA", BUY, 1000) == ACCEPTED


def test_opening_balances_are_deposited_once(venue: CreditVenue) -> None:
    for credit_check in (True, False):
        venue.set_participant("FERN", credit_check=credit_check, opening_balances={"USD": "7.5", "BETA": 3})
    venue.run()
    assert (total(venue, "USD", "FERN"), total(venue, "BETA", "FERN")) == (750, 3)


@pytest.mark.parametrize(
    "record",
    [BudgetReturned("DUNE", asset="USD", amount=1, reserved=0, recall=0), grant_budget("DUNE", amount=1, request=9)],
)
def test_submitter_cannot_change_a_budget(venue: CreditVenue, record: Operation) -> None:
    assert submit(venue, record).status is Status.MALFORMED


def test_proceeds_beyond_128_bits_can_be_spent(venue: CreditVenue, monkeypatch: pytest.MonkeyPatch) -> None:
    units, options = (1, 2, 1, 0), {"base": "ALFA", "quote": "ETH"}
    monkeypatch.setitem(INSTRUMENTS, "ALFA/ETH", ("sym-1", units, options))
    submit(venue, DefineAsset("ETH", 18))
    venue.put("sym-1", "refdata", instrument_set("ALFA/ETH", units, 10**6, **options))
    submit(venue, Deposit("DUNE", "ALFA", 10**6))
    venue.order("ACME", "ALFA/ETH", BUY, 10**6, 2**62)
    assert send(venue, "ALFA/ETH", SELL, 2**62, 10**6) == "Trade"
    assert send(venue, "ALFA/ETH", BUY, 2**62, 10**6) == ACCEPTED


def quarantine_next(venue: CreditVenue, role: str, stream: str) -> None:
    """Quarantine the next record of a stream that a decoder has yet to read."""
    stage = venue.stages[role]
    position = next(it.position for it in stage.log.records[stage.position :] if it.stream == stream)
    stage.log.durable = len(stage.log.records)
    stage.read(position - stage.position)
    stage.position += 1
    for destination, payload in stage.decoder.reject_quarantined(*stage.log.records[position]):
        stage.outputs[destination].append(payload)


def reset_budgets(venue: CreditVenue) -> None:
    for partition in SYMBOL_PARTITIONS:
        venue.put(partition, "operator", ResetBudgets("DUNE", "jane", ""))
    venue.run()


@pytest.mark.parametrize("stream", ["trades/sym-2", "clock", "operations/ledger"])
def test_quarantine_at_the_crash_also_rejects_the_queued_poison_operation(
    venue: CreditVenue, stream: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def build(state: LedgerState, operation: Operation) -> tuple[Entry, ...]:
        assert operation != Deposit("DUNE", "USD", 666), "poison"
        return build_plain_movement(state, operation)

    monkeypatch.setattr("exchange.ledger.transactor.transactor.build_plain_movement", build)
    send(venue, "BETA", BUY, 100)
    for operation in (Withdrawal("DUNE", "USD", 900), Deposit("DUNE", "USD", 666)):
        submit(venue, operation, ["matcher:sym-2"])
    if stream == "clock":
        venue.tick(3)
    elif stream == "operations/ledger":
        venue.now += 3 * 10**9
        venue.submit(Deposit("ECHO", "USD", 1))
    venue.run(["transactor:clearing"])
    stage = venue.stages["transactor:clearing"]
    stage.checkpoint()
    with pytest.raises(AssertionError, match="poison"):
        stage.read()
    stage.restart()
    quarantine_next(venue, "transactor:clearing", stream)
    venue.tick(3)
    venue.run()
    assert [each.status for each in submitted(venue)[1:3]] == [Status.QUARANTINED] * 2
    reset_budgets(venue)
    assert submit(venue, Withdrawal("DUNE", "USD", 900)).status is Status.OK


@pytest.mark.parametrize(("role", "stream"), [("risk:clearing", "transactions"), ("matcher:sym-2", "credit")])
def test_reset_frees_the_funds_of_a_quarantined_grant(venue: CreditVenue, role: str, stream: str) -> None:
    venue.order("DUNE", "BETA", BUY, 1, 1000)
    venue.run(["risk:clearing"])
    venue.run([role])
    if role == "risk:clearing":
        quarantine_next(venue, role, stream)  # the transaction of the request
    quarantine_next(venue, role, stream)
    venue.tick(6)
    venue.run()
    assert last_report(venue, "BETA").startswith("CREDIT_UNAVAILABLE")
    assert submit(venue, Withdrawal("DUNE", "USD", 1000)).status is Status.INSUFFICIENT_FUNDS
    reset_budgets(venue)
    assert send(venue, "BETA", BUY, 1000) == ACCEPTED


def test_quarantine_of_any_credit_record_loses_and_strands_nothing() -> None:
    """Skip each record in turn that a decoder reads while DUNE's funds move between the partitions and out."""
    skipped = Counter[str]()
    roles = "matcher:sym-2", "clearer:sym-2", "transactor:clearing", "risk:clearing"
    for role in roles:
        for position in range(*list_positions_read(role)):
            venue = CreditVenue()
            submit(venue, Deposit("DUNE", "USD", 1000))
            affected = arm_quarantine(venue, role, position)
            move_funds(venue)
            if not affected:
                continue
            skipped[role] += 1
            for symbol in ("BETA", "DUST"):
                assert send(venue, symbol, BUY, 1).startswith("CREDIT_UNAVAILABLE: the budgets are suspended")
            reset_budgets(venue)
            left = total(venue)
            assert send(venue, "BETA", BUY, left + 1).startswith("INSUFFICIENT_CREDIT")
            assert send(venue, "BETA", BUY, left) == ACCEPTED
    assert min(skipped[role] for role in roles) >= 2


def move_funds(venue: CreditVenue) -> None:
    """Cause requests, grants, a recall, a return and revocations."""
    venue.set_participant("DUNE", credit_check=True, credit_lines={"USD": 5})
    send(venue, "BETA", BUY, 900)
    send(venue, "DUST", BUY, 100, 200)
    submit(venue, Withdrawal("DUNE", "USD", 1))
    venue.set_participant("DUNE", credit_check=True)
    venue.run()
    venue.tick(6)
    venue.run()


def list_positions_read(role: str) -> tuple[int, int]:
    venue = CreditVenue()
    submit(venue, Deposit("DUNE", "USD", 1000))
    first = venue.stages[role].position
    move_funds(venue)
    return first, venue.stages[role].position


def arm_quarantine(venue: CreditVenue, role: str, position: int) -> list[str]:
    """Have a decoder skip a position as the operator's command would. The result lists the suspended participants."""
    stage, affected, state = venue.stages[role], list[str](), VenueState()
    for payload in venue.logs["sym-1"].streams["refdata"]:
        state.apply(decode_reference_data(payload))
    apply = stage.decoder.apply

    def skip_or_apply(*fields: Any) -> Any:
        if fields[0] != position or fields[1] == "refdata":
            return apply(*fields)
        affected.extend(list_affected(state, stage.decoder.kind, Record(*fields)))
        for partition, name in product(SYMBOL_PARTITIONS, affected):
            venue.put(partition, "operator", SuspendBudgets(name, "jane", ""))
        return stage.decoder.reject_quarantined(*fields)

    stage.decoder.apply = skip_or_apply
    return affected


def test_two_partitions_do_not_take_the_same_funds_from_each_other_for_ever(venue: CreditVenue) -> None:
    for symbol in ("ALFA", "BETA"):
        venue.order("DUNE", symbol, BUY, 1, 1, IOC)
        venue.run()
    venue.submit(Withdrawal("DUNE", "USD", 300))
    for symbol in ("ALFA", "BETA"):
        venue.order("DUNE", symbol, BUY, 9, 100)
    venue.run()
    assert last_report(venue, "BETA") == "INSUFFICIENT_CREDIT: required 9.00 USD, available 7.00 USD"
    assert last_report(venue, "ALFA").startswith("INSUFFICIENT_CREDIT")


def test_stop_gets_the_funds_that_are_in_another_partition(venue: CreditVenue) -> None:
    submit(venue, Deposit("DUNE", "USD", 999_000))
    venue.stop("DUNE", "BETA", BUY, 10, stop_price=10_000)
    venue.run()
    assert send(venue, "ALFA", BUY, 100, 8000) == ACCEPTED
    venue.cancel_all("DUNE", "ALFA")
    assert budgets(venue) == [860_000, 100_000]
    venue.order("ACME", "BETA", SELL, 1, 10_000)
    venue.order("ACME", "BETA", SELL, 10, 25_000)
    venue.order("ACME", "BETA", BUY, 1, 10_000)
    venue.run()
    assert (total(venue, "BETA"), total(venue)) == (10, 750_000)


@pytest.mark.parametrize(
    ("role", "stream"),
    [("matcher:sym-2", "refdata"), ("clearer:sym-2", "tape"), ("transactor:clearing", "trades/sym-2")],
)
def test_quarantined_settlement_can_be_repeated(venue: CreditVenue, role: str, stream: str) -> None:
    venue.put("clearing", "refdata", instrument_set("BETA", cash_settled=True))
    venue.order("ACME", "BETA", SELL, 5, 100)
    send(venue, "BETA", BUY, 100, 5)
    venue.put("sym-2", "refdata", InstrumentDelisted("BETA", settlement_price="3"))
    venue.run([role])
    if role == "clearer:sym-2":
        quarantine_next(venue, role, stream)  # the change of phase
    quarantine_next(venue, role, stream)
    venue.run()
    assert (total(venue, "BETA"), total(venue)) == (5, 500)
    for repeats in (1, 2):
        venue.put("sym-2", "refdata", InstrumentDelisted("BETA", settlement_price="3", repeats=repeats))
        venue.run()
        assert (total(venue, "BETA"), total(venue)) == (0, 2000)
    assert (transactions(venue)[-1].status, transactions(venue)[-1].details.alerts) == (Status.OK, ())
