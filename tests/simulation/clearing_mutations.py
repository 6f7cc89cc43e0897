"""Mutations of clearing. Each names the failure that must report it, so that no checker can hide a weak one."""

from collections.abc import Callable, Iterator
from typing import Any

from msgspec.structs import replace

from exchange.decoding.driver import DecoderDriver
from exchange.ledger.service import view
from exchange.ledger.service.pipeline import SubmissionPipeline, WaitLevel
from exchange.ledger.state import LedgerState
from exchange.ledger.transactor import operations, settlement, trades, transactor
from exchange.ledger.transactor.allocator import Allocator
from exchange.ledger.transactor.builder import TransactionBuilder
from exchange.ledger.transactor.deduplication import DeduplicationWindow
from exchange.matching import funds, order_limits
from exchange.matching.budgets import Exposure
from exchange.matching.fee_rates import FeeRates
from exchange.matching.handlers.credit import CreditHandler
from exchange.matching.open_lots import OpenLots
from exchange.partitioners.clearing_partitioner import ClearingPartitioner
from exchange.records.ledger.trades import TradeExecuted
from exchange.streams.api import SEQUENCED
from ordinal.admin.results import payments
from tests.simulation.hosting import Replacement
from tests.simulation.world import World


def answer_before_commit(_: World) -> Iterator[Replacement]:
    """Give a computed outcome to a submitter that waits for the commit."""
    original = SubmissionPipeline.publish
    yield (
        SubmissionPipeline,
        "publish",
        lambda self, payloads, _, *rest: original(self, payloads, WaitLevel.COMPUTED, *rest),
    )


def references_not_restored(_: World) -> Iterator[Replacement]:
    """Restart a transactor with an empty deduplication window."""
    yield DeduplicationWindow, "restore", lambda *_: None


def one_sided_transfer(_: World) -> Iterator[Replacement]:
    """Omit the credit of a transfer."""
    original = transactor.build_plain_movement
    yield transactor, "build_plain_movement", lambda *arguments: original(*arguments)[:1]


def _change_cleared_trades(change: Callable[[TradeExecuted], TradeExecuted]) -> Iterator[Replacement]:
    original = ClearingPartitioner._convert_tape_record

    def convert(*arguments: Any) -> Any:
        record = original(*arguments)
        return change(record) if isinstance(record, TradeExecuted) else record

    yield ClearingPartitioner, "_convert_tape_record", convert


def maker_fee_for_buyer(_: World) -> Iterator[Replacement]:
    """Clear every trade as if the buyer were the maker. The entries still sum to zero, and a replay agrees."""
    yield from _change_cleared_trades(lambda trade: replace(trade, buyer_is_maker=True))


def taker_fee_in_auction(_: World) -> Iterator[Replacement]:
    """Clear an auction trade like any other, so that the seller pays the taker's fee."""
    yield from _change_cleared_trades(lambda trade: replace(trade, is_auction=False))


def view_without_function_state(_: World) -> Iterator[Replacement]:
    """Drop the key-value state when the ledger service loads a checkpoint."""
    original = view.restore_state
    yield view, "restore_state", lambda parts: replace(original(parts), values={})


def live_risk_decoder(_: World) -> Iterator[Replacement]:
    """Grant budgets whose funds can still be lost."""
    yield from read_live_edge("risk")


def live_clearer(_: World) -> Iterator[Replacement]:
    """Clear trades and release budgets on the basis of records that can still be lost."""
    yield from read_live_edge("clearer")


def no_credit_check(_: World) -> Iterator[Replacement]:
    """Accept orders beyond the budget."""
    yield CreditHandler, "check", lambda *_: None


def fee_not_reserved(_: World) -> Iterator[Replacement]:
    """Reserve only the value of a buy order."""
    original = funds.find_lot_cost
    yield funds, "find_lot_cost", lambda instrument, side, price, rate=0: original(instrument, side, price)


def uncovered_orders_stay(_: World) -> Iterator[Replacement]:
    """Keep the open orders for which the ledger has refused funds."""
    yield CreditHandler, "_cancel_uncovered", lambda *_: None


def funds_granted_twice(_: World) -> Iterator[Replacement]:
    """Grant a partition the funds that are in the budget of another."""

    def find_spare(state: LedgerState, account: str, asset: str) -> int:
        return original(state, account, asset) + sum(int(it.amount) for it in state.list_budgets(account, asset))

    original = LedgerState.find_spare
    yield LedgerState, "find_spare", find_spare


def no_recall(_: World) -> Iterator[Replacement]:
    """Refuse an order or a withdrawal whose funds are unused in a budget."""
    yield Allocator, "_is_ready", lambda *_: True
    yield Allocator, "has_recalled", lambda *_: True


def no_revocation(_: World) -> Iterator[Replacement]:
    """Leave the budgets as they are after a bust, a fee, a lower line or a freeze."""
    yield Allocator, "revoke_uncovered", lambda *_: None


def own_rates_ignored(_: World) -> Iterator[Replacement]:
    """Charge every participant the instrument's rates."""
    yield FeeRates, "set_participant", lambda *_: None


def rebate_not_booked(_: World) -> Iterator[Replacement]:
    """Report a seller's rebate, but do not pay it."""
    yield from _change_cleared_trades(lambda trade: replace(trade, seller_fee=max(0, trade.seller_fee)))


def late_bust_not_converted(_: World) -> Iterator[Replacement]:
    """Leave the positions that a bust creates in a settled contract."""
    yield trades, "_note_late_positions", lambda *_: None


def withdrawal_takes_budget(_: World) -> Iterator[Replacement]:
    """Pay out funds that a matcher can still spend."""
    yield TransactionBuilder, "_check_budgets", lambda *_: None


def transfer_takes_budget(_: World) -> Iterator[Replacement]:
    """Let an operation move funds that a matcher can still spend, as long as they stay in the venue."""
    original = TransactionBuilder._check_budgets

    def check(builder: TransactionBuilder, *arguments: Any) -> None:
        if any(entry.account == "@external" for entry in builder.entries):
            original(builder, *arguments)

    yield TransactionBuilder, "_check_budgets", check


def rebate_exceeds_fee(_: World) -> Iterator[Replacement]:
    """Pay rebates that are larger than the taker's fee, so that trading with an accomplice drains the venue."""
    original = FeeRates.find

    def find(*arguments: Any) -> tuple[int, int]:
        maker, taker = original(*arguments)
        return -2 * taker if maker < 0 else maker, taker

    yield FeeRates, "find", find


def chargeback_without_alert(_: World) -> Iterator[Replacement]:
    """Raise no alert when a chargeback overdraws an account."""
    yield operations, "add_balance_alerts", lambda *_: None


def debtor_withdraws(_: World) -> Iterator[Replacement]:
    """Let an overdrawn participant take out its other assets."""
    yield TransactionBuilder, "check_not_overdrawn", lambda *_: None


def block_not_sent(_: World) -> Iterator[Replacement]:
    """Tell no matcher that an account has become overdrawn."""
    yield transactor, "block_orders", lambda *_: None


def debtors_orders_stay(world: World) -> Iterator[Replacement]:
    """Keep the open orders of a blocked account."""
    yield CreditHandler, "_cancel_open_orders", lambda *_: None
    yield from uncovered_orders_stay(world)  # which would otherwise cancel them a moment later


def collateral_not_locked(_: World) -> Iterator[Replacement]:
    """Leave a short seller free to take out its collateral."""
    yield trades, "_find_lock", lambda *_: 0


def collateral_kept_at_settlement(_: World) -> Iterator[Replacement]:
    """Convert a short position without releasing its collateral."""
    yield settlement, "add_exact_entry", lambda *arguments: trades.add_exact_entry(*arguments[:4])


def short_sale_not_reserved(_: World) -> Iterator[Replacement]:
    """Let a member sell a collateralized contract short without any cash."""
    original = Exposure.find_reservation
    yield Exposure, "find_reservation", lambda self, payout, *rest: original(self, max(payout, 10**45), *rest)


def revoked_funds_are_free(_: World) -> Iterator[Replacement]:
    """Release the funds that a block has revoked before the matcher has confirmed it."""
    yield LedgerState, "find_unconfirmed", lambda *_, **__: 0


def kill_switch_holds_no_payment(_: World) -> Iterator[Replacement]:
    """Pay a result that falls due while the venue's kill switch is active."""

    async def is_venue_killed(_: object) -> bool:
        return False

    yield payments, "is_venue_killed", is_venue_killed


def ended_orders_counted(_: World) -> Iterator[Replacement]:
    """Keep counting an order against `max_position` after it has ended. No output shows it below the limit."""
    original = OpenLots.set
    yield OpenLots, "set", lambda self, order, lots: original(self, order, lots or 1)


def max_position_ignored(_: World) -> Iterator[Replacement]:
    """Accept orders beyond `max_position`."""
    yield order_limits, "check_max_position", lambda *_: None


def read_live_edge(kind: str) -> Iterator[Replacement]:
    """Make the decoders of one kind read records before they are durable."""
    original = DecoderDriver.__init__

    def init(self: DecoderDriver, make: Any, partition: str, tag: str, level: int, *others: Any, **keys: Any) -> None:
        original(self, make, partition, tag, SEQUENCED if make().kind == kind else level, *others, **keys)

    yield DecoderDriver, "__init__", init


_FAILURES = {
    answer_before_commit: "committed answer lost or changed",
    references_not_restored: "was used again",
    one_sided_transfer: "do not sum to zero",
    maker_fee_for_buyer: "balance of",
    taker_fee_in_auction: "balance of",
    view_without_function_state: "the view has",
    live_risk_decoder: "before its cause was durable",
    live_clearer: "before its cause was durable",
    no_credit_check: "beyond its budget",
    fee_not_reserved: "beyond its budget",
    uncovered_orders_stay: "uncovered orders of",
    funds_granted_twice: "the spare funds are",
    no_recall: "refused without a recall",
    no_revocation: "exceed its funds",
    own_rates_ignored: "the fee of",
    rebate_not_booked: "balance of",
    late_bust_not_converted: "were not converted",
    withdrawal_takes_budget: "took out",
    transfer_takes_budget: "overdrew without the operator",
    rebate_exceeds_fee: "by trading together",
    chargeback_without_alert: "no alert for the",
    debtor_withdraws: "left the overdrawn",
    block_not_sent: "did not hear",
    debtors_orders_stay: "was not canceled",
    collateral_not_locked: "collateral of",
    collateral_kept_at_settlement: "collateral of",
    short_sale_not_reserved: "a settlement could take",
    revoked_funds_are_free: "wrong outcome",
    ended_orders_counted: "at a checkpoint, the ",
    max_position_ignored: "beyond its max_position",
    kill_switch_holds_no_payment: "paid under the kill switch",
}
CLEARING_MUTATIONS = {mutation.__name__: mutation for mutation in _FAILURES}
EXPECTED_FAILURES = {mutation.__name__: text for mutation, text in _FAILURES.items()}
