"""Books the records of the clearing partitioners. A trade has already happened, so it raises alerts, never a reject.

The exact amounts of a trade are converted to minor units, and the rest is carried forward (decision 97).
A remainder has two parts. `owed` is the exact sum of an account's trades minus the sum of its entries. `prepaid` is
what its credit budget has been charged beyond the exact cost of its fills. For example, in cents:

    Trade                  Budget charge   prepaid   Entry   owed
    buy for 0.4                        1       0.6      -1    0.6
    sell for 0.4                               0.6      +1    0.0
    buy for 0.4                        0       0.2       0   -0.4

The sale refunds the cent, but the budget still counts it as prepaid and charges nothing for the second purchase. An
entry never takes more than the charge, so the account owes 0.4 until a later trade.
"""

from collections.abc import Mapping
from typing import assert_never

from msgspec.structs import replace

from ordinal.exchange.ledger.transactor.budgets import book_budget_report, has_budget, spend_budget
from ordinal.exchange.ledger.transactor.builder import RejectedError, TransactionBuilder
from ordinal.exchange.ledger.transactor.functions import charge_fees
from ordinal.exchange.records.codec import decimal_text
from ordinal.exchange.records.ledger.amounts import Amount, charge, pack_amount, to_exact
from ordinal.exchange.records.ledger.credit import BudgetExceeded, BudgetOpened, BudgetReturned
from ordinal.exchange.records.ledger.names import FEES, ROUNDING, trades_stream
from ordinal.exchange.records.ledger.trades import (
    InstrumentListed,
    MarketRecord,
    ParticipantListed,
    Remainder,
    TradeBusted,
    TradeCorrected,
    TradeExecuted,
    TradeNotCleared,
)
from ordinal.exchange.records.ledger.transactions import AccountOpened, Alert, AlertReason, AssetDefined, Status
from ordinal.exchange.records.trading.entities import DEFAULT_QUOTE_SCALE
from ordinal.exchange.records.trading.ids import format_trade_id

_OVERDRAFT = AlertReason.OVERDRAFT  # looking up an enum member is slow


def book_market_record(builder: TransactionBuilder, partition: str, record: MarketRecord) -> None:
    """Book a record from the symbol partition `partition`. Never raises RejectedError for a trade or a listing."""
    match record:
        case TradeBusted() | TradeCorrected():
            _amend_trade(builder, partition, record)
        case TradeExecuted():
            _book_trade(builder, partition, record)
        case InstrumentListed():
            _define_missing_assets(builder, record)
        case ParticipantListed():
            _open_if_missing(builder, record.participant)
        case TradeNotCleared():
            raise RejectedError(Status.QUARANTINED, f"the operator quarantined {partition} position {record.position}")
        case BudgetOpened() | BudgetReturned() | BudgetExceeded():
            book_budget_report(builder, partition, record)
        case _:
            assert_never(record)


def _book_trade(builder: TransactionBuilder, partition: str, trade: TradeExecuted) -> None:
    _define_missing_assets(builder, trade)
    _open_if_missing(builder, trade.buyer)
    _open_if_missing(builder, trade.seller)
    _exchange_assets(builder, trade, partition)
    _add_rounding_entries(builder)
    _charge_fees(builder, trade)
    _add_balance_alerts(builder)


def _amend_trade(builder: TransactionBuilder, partition: str, trade: TradeBusted | TradeCorrected) -> None:
    """Reverse what stands of a trade, and book a correction. The matcher spends no budget, so no hold changes."""
    booked = builder.ledger.trades.find(trades_stream(partition), trade)
    if booked is None:
        trade_id = format_trade_id(partition, trade.cause, trade.number)
        text = f"{trade_id} cannot be amended, because its entries are unknown; settle it with transfers"
        raise RejectedError(Status.UNKNOWN_TRANSACTION, text)
    trade = replace(trade, base=booked.base, quote=booked.quote)  # the instrument may have other assets by now
    # The exact terms are reversed, not the entries: an entry can include the remainders of trades that stand.
    _exchange_assets(builder, booked.negate(trade))
    if isinstance(trade, TradeCorrected):
        _exchange_assets(builder, trade)
    _add_rounding_entries(builder)
    for account, asset, amount in booked.fees:
        builder.add_entry(account, asset, -int(amount))
    if isinstance(trade, TradeCorrected):
        _charge_fees(builder, trade)
    _add_balance_alerts(builder)


def _exchange_assets(builder: TransactionBuilder, trade: TradeExecuted, partition: str | None = None) -> None:
    """Add the four entries of the buyer and the seller. The payments spend their budgets in `partition`, if any."""
    for asset, to_buyer in ((trade.base, trade.exact_quantity), (trade.quote, -trade.exact_cash)):
        add_exact_entry(builder, trade.buyer, trade.symbol, asset, to_buyer, partition)
        add_exact_entry(builder, trade.seller, trade.symbol, asset, -to_buyer, partition)


def _charge_fees(builder: TransactionBuilder, trade: TradeExecuted) -> None:
    """Book the rate fees that the members' reports state, and then run the fee function."""
    for account, fee in ((trade.buyer, int(trade.buyer_fee)), (trade.seller, int(trade.seller_fee))):
        # The matcher has rounded to the asset's scale, so this division is exact unless the scale was unknown to it.
        if amount := abs(fee) * 10 ** builder.scale(trade.quote) // 10**trade.fee_decimals:
            builder.add_entry(account, trade.quote, -amount if fee > 0 else amount)
            builder.add_entry(FEES, trade.quote, amount if fee > 0 else -amount)
    charge_fees(builder, trade)


def _add_rounding_entries(builder: TransactionBuilder) -> None:
    for asset, excess in builder.find_excess().items():
        builder.add_entry(ROUNDING, asset, -excess)


def _add_balance_alerts(builder: TransactionBuilder) -> None:
    for account, asset, shortfall in builder.find_overdrafts():
        builder.alerts.append(report_overdraft(account, asset, -shortfall, builder.scale(asset)))
    for entry in builder.find_overflows():
        text = "the amount or the balance is outside the 128-bit range"
        builder.alerts.append(Alert(AlertReason.OUT_OF_RANGE, entry.account, entry.asset, text))


def report_overdraft(account: str, asset: str, available: int, scale: int) -> Alert:
    """Return the alert for a trade that has lowered an available balance to a negative number of minor units."""
    text = f"the available balance is {decimal_text(available, scale).decode()} {asset}"
    return Alert(_OVERDRAFT, account, asset, text)


def _define_missing_assets(builder: TransactionBuilder, record: InstrumentListed | TradeExecuted) -> None:
    for asset, scale in {record.base: record.quantity_decimals, record.quote: DEFAULT_QUOTE_SCALE}.items():
        if asset not in builder.state.assets:
            builder.effects.append(AssetDefined(asset, scale))


def _open_if_missing(builder: TransactionBuilder, account: str) -> None:
    if not builder.has_account(account):
        builder.effects.append(AccountOpened(account))


def add_exact_entry(
    builder: TransactionBuilder, account: str, symbol: str, asset: str, exact: int, partition: str | None = None
) -> None:
    """Add an entry for a signed exact amount and the account's remainder, rounded down.

    A payment spends the account's budget in `partition`, if it has one there.
    """
    old = _find_remainder(builder, account, symbol, asset)
    if exact < 0 and partition is not None and has_budget(builder, partition, account, asset):
        new = _add_budgeted_payment(builder, old, exact, partition)
    else:
        new = _add_unbudgeted_entry(builder, old, exact)
    if new != old:
        builder.effects.append(new)


def _add_unbudgeted_entry(builder: TransactionBuilder, old: Remainder, exact: int) -> Remainder:
    """Add the entry for a receipt, or for a payment without a budget. Return the new remainder."""
    unit = to_exact(1, builder.scale(old.asset))
    owed = int(old.owed) + exact
    amount = _round_down(owed, old.prepaid, unit)
    if exact >= 0:
        amount = max(amount, 0)  # a receipt never collects a debt, because the account may have no free balance
    builder.add_entry(old.account, old.asset, amount)
    return replace(old, owed=pack_amount(owed - amount * unit))


def _add_budgeted_payment(builder: TransactionBuilder, old: Remainder, exact: int, partition: str) -> Remainder:
    """Add the entry for a payment from the budget in `partition`, and charge that budget. Return the new remainder."""
    unit = to_exact(1, builder.scale(old.asset))
    owed = int(old.owed) + exact
    cost, left = charge(-exact, int(old.prepaid.get(partition, 0)), unit)
    prepaid = {name: each for name, each in {**old.prepaid, partition: pack_amount(left)}.items() if each}
    amount = max(_round_down(owed, prepaid, unit), -cost)  # only the budget's charge is known to be covered
    held_change = spend_budget(builder, partition, old.account, old.asset, cost)
    builder.add_entry(old.account, old.asset, amount, held_change)
    return replace(old, owed=pack_amount(owed - amount * unit), prepaid=prepaid)


def _round_down(owed: int, prepaid: Mapping[str, Amount], unit: int) -> int:
    """Return the minor units to book for the exact amount `owed`."""
    # The account may yet spend what it has prepaid without a charge. Keep enough that it gains less than one unit even
    # then. This is 0 unless the instrument has moved, because one budget's prepayment is below one unit.
    kept = max(0, sum(map(int, prepaid.values())) - (unit - 1))
    return (owed - kept) // unit


def _find_remainder(builder: TransactionBuilder, account: str, symbol: str, asset: str) -> Remainder:
    key = account, symbol, asset
    for effect in reversed(builder.effects):
        if isinstance(effect, Remainder) and effect.key == key:
            return effect
    return builder.state.remainders.get(key) or Remainder(*key)
