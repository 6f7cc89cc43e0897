"""Books the records of the clearing partitioners. A trade has already happened, so it raises alerts, never a reject."""

from collections.abc import Iterable
from typing import assert_never

from msgspec.structs import replace

from exchange.clearing.transactor.booked_trades import BookedEntry
from exchange.clearing.transactor.budgets import book_budget_report, spend_budget
from exchange.clearing.transactor.builder import RejectedError, TransactionBuilder
from exchange.clearing.transactor.functions import charge_fees
from exchange.records.clearing.amounts import rescale
from exchange.records.clearing.credit import BudgetExceeded, BudgetOpened, BudgetReturned
from exchange.records.clearing.statuses import AlertReason, Status
from exchange.records.clearing.streams import trades_stream
from exchange.records.clearing.trades import (
    DEFAULT_QUOTE_SCALE,
    InstrumentListed,
    MarketRecord,
    ParticipantListed,
    TradeBusted,
    TradeCorrected,
    TradeExecuted,
    TradeNotCleared,
)
from exchange.records.clearing.transactions import ENTRIES_BEFORE_FEES, AccountOpened, Alert, AssetDefined
from exchange.records.decimal_text import decimal_text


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
    quantity, cash = _round_quantity(builder, trade), _round_cash(builder, trade)
    base_held_change = spend_budget(builder, partition, trade.seller, trade.base, quantity)
    quote_held_change = spend_budget(builder, partition, trade.buyer, trade.quote, cash)
    _exchange_assets(builder, trade, quantity, cash, base_held_change, quote_held_change)
    charge_fees(builder, trade, cash, quantity)
    _add_balance_alerts(builder)


def _amend_trade(builder: TransactionBuilder, partition: str, trade: TradeBusted | TradeCorrected) -> None:
    """Reverse what stands of a trade, and book a correction. The matcher spends no budget, so no hold changes."""
    booked = builder.ledger.trades.find(trades_stream(partition), trade)
    if not booked:
        trade_id = f"{partition}-{trade.cause}-T{trade.number}"
        text = f"{trade_id} cannot be amended, because its entries are unknown; settle it with transfers"
        raise RejectedError(Status.UNKNOWN_TRANSACTION, text)
    _reverse(builder, booked[:ENTRIES_BEFORE_FEES])
    if isinstance(trade, TradeBusted):
        _reverse(builder, booked[ENTRIES_BEFORE_FEES:])
    else:
        (_, base, _), _, (_, quote, _), *_ = booked  # the instrument may have other assets by now
        trade = replace(trade, base=base, quote=quote)
        quantity, cash = _round_quantity(builder, trade), _round_cash(builder, trade)
        _exchange_assets(builder, trade, quantity, cash)
        _reverse(builder, booked[ENTRIES_BEFORE_FEES:])
        charge_fees(builder, trade, cash, quantity)
    _add_balance_alerts(builder)


def _reverse(builder: TransactionBuilder, entries: Iterable[BookedEntry]) -> None:
    for account, asset, amount in entries:
        builder.add_entry(account, asset, -int(amount))


def _exchange_assets(
    builder: TransactionBuilder,
    trade: TradeExecuted,
    quantity: int,
    cash: int,
    base_held_change: int = 0,
    quote_held_change: int = 0,
) -> None:
    builder.add_entry(trade.buyer, trade.base, quantity)
    builder.add_entry(trade.seller, trade.base, -quantity, base_held_change)
    builder.add_entry(trade.buyer, trade.quote, -cash, quote_held_change)
    builder.add_entry(trade.seller, trade.quote, cash)


def _add_balance_alerts(builder: TransactionBuilder) -> None:
    for account, asset, shortfall in builder.find_overdrafts():
        text = f"the available balance is {builder.format_amount(-shortfall, asset)}"
        builder.alerts.append(Alert(AlertReason.OVERDRAFT, account, asset, text))
    for entry in builder.find_overflows():
        text = "the amount or the balance is outside the 128-bit range"
        builder.alerts.append(Alert(AlertReason.OUT_OF_RANGE, entry.account, entry.asset, text))


def _round_cash(builder: TransactionBuilder, trade: TradeExecuted) -> int:
    notional = int(trade.price) * int(trade.quantity)
    return rescale(notional, trade.price_decimals + trade.quantity_decimals, builder.scale(trade.quote))


def _round_quantity(builder: TransactionBuilder, trade: TradeExecuted) -> int:
    exact, decimals, scale = int(trade.quantity), trade.quantity_decimals, builder.scale(trade.base)
    quantity = rescale(exact, decimals, scale)
    if rescale(quantity, scale, decimals) != exact:
        text = f"{decimal_text(exact, decimals).decode()} was booked as {builder.format_amount(quantity, trade.base)}"
        builder.alerts.append(Alert(AlertReason.QUANTITY_ROUNDED, "", trade.base, text))
    return quantity


def _define_missing_assets(builder: TransactionBuilder, record: InstrumentListed | TradeExecuted) -> None:
    for asset, scale in {record.base: record.quantity_decimals, record.quote: DEFAULT_QUOTE_SCALE}.items():
        if asset not in builder.state.assets:
            builder.effects.append(AssetDefined(asset, scale))


def _open_if_missing(builder: TransactionBuilder, account: str) -> None:
    if not builder.has_account(account):
        builder.effects.append(AccountOpened(account))
