"""An overdrawn or frozen member cannot trade, with the real decoders of two symbol partitions."""

from collections.abc import Collection

import pytest

from exchange.ledger.transactor import transactor
from exchange.records.ledger.operations import Deposit, Forced, FreezeAccount, Operation, Withdrawal
from exchange.records.ledger.transactions import Transaction, decode_transaction
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import InstrumentDelisted, LimitSet
from exchange.records.trading.rules import LATEST_RULES, RULES, Rules
from exchange.records.trading.trade_tape import (
    OrderAccepted,
    OrderCanceled,
    OrderRejected,
    ReplaceRejected,
    Trade,
    decode_tape,
)
from tests.exchange.ledger.risk.credit_venue import SYMBOL_PARTITIONS, CreditVenue
from tests.kit.records import bust_trade, instrument_set, phase_set, replace_order
from tests.kit.symbol_partition import BUY, SELL

OVERDRAWN = "the ledger account is overdrawn by 10.00 USD; to trade again, deposit that"
CLEARERS = ("clearer:sym-1", "clearer:sym-2")
RISK = ("risk:clearing",)


class DebtorVenue(CreditVenue):
    """DUNE has sold 10 BETA and withdrawn the 10.00 USD. It has 20 ALFA and 5 BETA left."""

    def __init__(self) -> None:
        super().__init__()
        self._read = dict.fromkeys(SYMBOL_PARTITIONS, 0)
        for name in self.logs:
            self.put(name, "refdata", LimitSet("remembered_trades", 10))
        self.deposit = self.execute(Deposit("DUNE", "BETA", 15))
        self.execute(Deposit("DUNE", "ALFA", 20))
        self.order("ACME", "BETA", BUY, 10, 100)
        self.order("DUNE", "BETA", SELL, 10, 100)
        self.run()
        assert self.execute(Withdrawal("DUNE", "USD", 1000)).status.name == "OK"
        self.read_reports()

    def execute(self, operation: Operation, stopped: Collection[str] = ()) -> Transaction:
        self.submit(operation)
        self.run(stopped)
        return self.find_last_submitted()

    def find_last_submitted(self) -> Transaction:
        transactions = map(decode_transaction, self.logs["clearing"].streams["transactions"])
        return [each for each in transactions if each.source == "operations/ledger"][-1]

    def bust(self) -> None:
        trade = next(it for it in map(decode_tape, self.logs["sym-2"].streams["tape"]) if isinstance(it, Trade))
        self.put("sym-2", "operator", bust_trade(trade.cause, trade_number=trade.number, who="ada"))

    def read_reports(self, stopped: Collection[str] = ()) -> list[str]:
        """Run, and describe what has happened to orders since the last call."""
        self.run(stopped)
        reports = []
        for partition, start in self._read.items():
            payloads = self.logs[partition].streams["tape"]
            self._read[partition] = len(payloads)
            for record in map(decode_tape, payloads[start:]):
                if isinstance(record, OrderRejected | ReplaceRejected):
                    reports.append(record.detail or record.reject_reason.name)
                elif isinstance(record, OrderCanceled):
                    reports.append(f"canceled: {record.reason.name}")
                elif isinstance(record, OrderAccepted | Trade):
                    reports.append(type(record).__name__)
        return reports


@pytest.fixture
def venue() -> DebtorVenue:
    return DebtorVenue()


def test_orders_of_every_kind_are_canceled_as_soon_as_the_matchers_hear_of_an_overdraft(venue: DebtorVenue) -> None:
    venue.stop("DUNE", "ALFA", SELL, 1, stop_price=90)
    venue.order("DUNE", "ALFA", SELL, 1, 100)
    venue.order("DUNE", "BETA", SELL, 1, 100)
    venue.put("sym-2", "operator", phase_set(TradingPhase.OPENING_AUCTION, symbol="HALF", who="ada"))
    venue.order("DUNE", "HALF", SELL, 1, None)
    assert venue.read_reports() == ["OrderAccepted"] * 4

    venue.bust()
    venue.run(stopped=["risk:clearing"])
    assert venue.read_reports(stopped=CLEARERS) == ["canceled: INSUFFICIENT_CREDIT"] * 4


def test_freeze_cancels_orders_as_soon_as_the_matchers_hear_of_it(venue: DebtorVenue) -> None:
    venue.order("DUNE", "ALFA", SELL, 1, 100)
    assert venue.read_reports() == ["OrderAccepted"]
    venue.execute(FreezeAccount("DUNE"), stopped=CLEARERS)
    venue.order("ACME", "ALFA", BUY, 1, 100)
    assert venue.read_reports(stopped=CLEARERS) == ["canceled: INSUFFICIENT_CREDIT", "OrderAccepted"]


def test_orders_are_rejected_in_every_partition_until_the_debt_is_paid(venue: DebtorVenue) -> None:
    venue.bust()
    venue.run()
    for stage in venue.stages.values():
        stage.checkpoint()
        stage.restart()
    for symbol, side, price in (("BETA", SELL, 100), ("BETA", BUY, 100), ("ALFA", SELL, 100), ("DUST", BUY, None)):
        venue.order("DUNE", symbol, side, 1, price)
        assert venue.read_reports() == [OVERDRAWN]

    venue.execute(Deposit("DUNE", "USD", 1000))
    venue.order("DUNE", "ALFA", SELL, 20, 100)
    venue.order("DUNE", "BETA", SELL, 15, 100)
    assert venue.read_reports() == ["OrderAccepted"] * 2


def test_parked_order_and_replace_are_rejected(venue: DebtorVenue) -> None:
    venue.order("DUNE", "ALFA", SELL, 1, 100)
    assert venue.read_reports() == ["OrderAccepted"]
    order = venue.orders[-1][1]
    venue.request(
        "DUNE",
        "ALFA",
        replace_order,
        orig_cl_ord_id=order.cl_ord_id,
        side=SELL,
        quantity=19,
        price=100,
        units=order.units,
    )
    venue.order("DUNE", "ALFA", SELL, 1, 101)
    venue.bust()
    assert venue.read_reports(stopped=["clearer:sym-1"]) == ["canceled: INSUFFICIENT_CREDIT", "ORDER_ENDED"]
    assert venue.read_reports() == [OVERDRAWN]


def test_late_block_does_not_reject_an_order_that_was_sent_after_the_debt_was_paid(venue: DebtorVenue) -> None:
    venue.bust()
    venue.run()
    venue.order("DUNE", "BETA", SELL, 1, 100)
    venue.run(stopped=["risk:clearing"])
    venue.execute(Deposit("DUNE", "USD", 1000), stopped=["risk:clearing"])
    venue.order("DUNE", "BETA", SELL, 1, 100)
    assert venue.read_reports() == [OVERDRAWN, "OrderAccepted"]


def test_withdrawal_that_waits_for_a_recall_is_blocked_too(venue: DebtorVenue) -> None:
    venue.order("DUNE", "ALFA", SELL, 1, 100)
    venue.run()
    venue.execute(Withdrawal("DUNE", "ALFA", 19), stopped=["matcher:sym-1"])
    venue.bust()
    venue.run(stopped=["matcher:sym-1"])
    venue.run()
    last = venue.find_last_submitted()
    assert (last.operation, last.status.name) == (Withdrawal("DUNE", "ALFA", 19), "ACCOUNT_OVERDRAWN")


def test_chargeback_cancels_the_orders_in_other_assets(venue: DebtorVenue) -> None:
    venue.order("DUNE", "ALFA", SELL, 1, 100)
    venue.read_reports()
    venue.execute(Forced(venue.deposit.reversal()))
    venue.order("DUNE", "ALFA", SELL, 1, 100)
    assert venue.read_reports() == [
        "canceled: INSUFFICIENT_CREDIT",
        "the ledger account is overdrawn by 10 BETA; to trade again, deposit that",
    ]


def test_chargeback_of_reserved_funds_cancels_only_the_orders_that_needed_them(venue: DebtorVenue) -> None:
    deposit = venue.execute(Deposit("DUNE", "USD", 500))
    venue.order("DUNE", "BETA", BUY, 5, 100)
    venue.order("DUNE", "ALFA", SELL, 1, 100)
    venue.read_reports()
    assert venue.execute(Forced(deposit.reversal())).details.alerts == ()
    assert venue.read_reports() == ["canceled: INSUFFICIENT_CREDIT"]


def settle_without_converting(
    monkeypatch: pytest.MonkeyPatch, bid_lots: int, price: str, rules: int = LATEST_RULES
) -> CreditVenue:
    """DUNE has sold 10 BETA short for 10.00 USD, and bids for ALFA. Its settled position has yet to be converted.

    The matchers have not yet heard what the ledger made of the settlement.
    """
    monkeypatch.setattr(transactor, "TRANSACTIONS_PER_STEP", 1)
    monkeypatch.setattr(transactor, "POSITIONS_PER_TRANSACTION", 1)  # which is ACME's
    venue = CreditVenue(rules)
    venue.put("clearing", "refdata", instrument_set("BETA", cash_settled=True))
    venue.set_participant("DUNE", credit_check=True, credit_lines={"BETA": 10})
    venue.order("ACME", "BETA", BUY, 10, 100)
    venue.order("DUNE", "BETA", SELL, 10, 100)
    venue.run()
    venue.order("DUNE", "ALFA", BUY, bid_lots, 100)
    venue.run()
    venue.put("sym-2", "refdata", InstrumentDelisted("BETA", settlement_price=price))
    venue.run(stopped=RISK)
    return venue


def list_cancels(venue: CreditVenue) -> list[tuple[str, int, str]]:
    """Run the venue, and return the ClOrdID, the filled lots and the reason of each canceled order in ALFA."""
    venue.run()
    reports = [it for it in map(decode_tape, venue.logs["sym-1"].streams["tape"]) if isinstance(it, OrderCanceled)]
    return [(each.cl_ord_id, each.cum_qty, each.reason.name) for each in reports]


def upgrade(venue: CreditVenue) -> None:
    for partition in venue.logs:
        venue.put(partition, "refdata", LimitSet(RULES, LATEST_RULES))


def test_settlement_blocks_a_debtor_before_its_position_is_converted(monkeypatch: pytest.MonkeyPatch) -> None:
    venue = settle_without_converting(monkeypatch, bid_lots=1, price="2")
    assert list_cancels(venue) == [("C3", 0, "INSUFFICIENT_CREDIT")]


def test_settlement_cancels_a_bid_that_needs_the_cash_that_is_owed(monkeypatch: pytest.MonkeyPatch) -> None:
    venue = settle_without_converting(monkeypatch, bid_lots=2, price="1")
    assert list_cancels(venue) == [("C3", 0, "INSUFFICIENT_CREDIT")]


def test_new_order_cannot_spend_the_cash_that_is_owed_for_a_settlement(monkeypatch: pytest.MonkeyPatch) -> None:
    venue = settle_without_converting(monkeypatch, bid_lots=1, price="0.5")
    venue.run()
    venue.order("DUNE", "ALFA", BUY, 5, 100)
    venue.order("DUNE", "ALFA", BUY, 3, 100)
    assert list_cancels(venue) == []
    tape = map(decode_tape, venue.logs["sym-1"].streams["tape"])
    assert [type(it) for it in tape if isinstance(it, OrderAccepted | OrderRejected)] == [
        OrderAccepted,
        OrderRejected,
        OrderAccepted,
    ]


def test_fill_before_the_revocation_blocks_a_member_that_owes_the_cash(monkeypatch: pytest.MonkeyPatch) -> None:
    venue = settle_without_converting(monkeypatch, bid_lots=2, price="1")
    venue.order("ACME", "ALFA", SELL, 1, 100)
    venue.run(stopped=RISK)
    assert list_cancels(venue) == [("C3", 1, "INSUFFICIENT_CREDIT")]


def test_upgrade_cancels_a_bid_that_needs_the_cash_that_is_owed(monkeypatch: pytest.MonkeyPatch) -> None:
    venue = settle_without_converting(monkeypatch, bid_lots=2, price="1", rules=Rules.RELEASE_1_4)
    assert list_cancels(venue) == []
    upgrade(venue)
    assert list_cancels(venue) == [("C3", 0, "INSUFFICIENT_CREDIT")]


def test_upgrade_blocks_a_member_that_has_spent_the_cash_that_it_owes(monkeypatch: pytest.MonkeyPatch) -> None:
    venue = settle_without_converting(monkeypatch, bid_lots=1, price="1", rules=Rules.RELEASE_1_4)
    venue.order("ACME", "ALFA", SELL, 1, 100)
    venue.run()
    venue.order("DUNE", "ALFA", SELL, 1, 105)
    assert list_cancels(venue) == []
    upgrade(venue)
    venue.submit(Deposit("DUNE", "USD", 1))  # no block follows a deposit, so the overdraft must be known by then
    assert list_cancels(venue) == [("C5", 0, "INSUFFICIENT_CREDIT")]


def repay_before_the_matcher_has_the_block(venue: DebtorVenue) -> None:
    """Leave DUNE solvent again, with an offer of all its ALFA that has yet to be canceled."""
    venue.order("DUNE", "ALFA", SELL, 20, 100)
    venue.run()
    venue.bust()
    venue.run(RISK)
    venue.execute(Deposit("DUNE", "USD", 1000), RISK)


def test_revoked_funds_cannot_be_withdrawn_until_the_matcher_has_confirmed_the_block(venue: DebtorVenue) -> None:
    repay_before_the_matcher_has_the_block(venue)
    venue.execute(Withdrawal("DUNE", "ALFA", 20), RISK)
    venue.tick(3)
    venue.run(RISK)
    assert venue.find_last_submitted().status.name == "INSUFFICIENT_FUNDS"
    assert venue.execute(Withdrawal("DUNE", "ALFA", 20)).status.name == "OK"


def test_revoked_funds_are_not_granted_to_another_partition_until_then(venue: DebtorVenue) -> None:
    repay_before_the_matcher_has_the_block(venue)
    venue.order("ACME", "ALFA", BUY, 20, 100)
    venue.run(["matcher:sym-1"])
    venue.order("DUNE", "HALF", SELL, 10, 100)  # 15 ALFA
    venue.run(["matcher:sym-1"])
    assert venue.read_reports() == [*["OrderAccepted"] * 2, "Trade", "required 15 ALFA, available 0 ALFA"]
