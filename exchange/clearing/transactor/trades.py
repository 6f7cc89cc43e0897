"""Books the records of the clearing partitioners. A trade has already happened, so it raises alerts, never a reject."""

from typing import assert_never

from exchange.clearing.transactor.budgets import book_budget_report, spend_budget
from exchange.clearing.transactor.builder import RejectedError, TransactionBuilder
from exchange.clearing.transactor.functions import charge_fees
from exchange.records.clearing.amounts import rescale
from exchange.records.clearing.credit import BudgetExceeded, BudgetOpened, BudgetReturned
from exchange.records.clearing.statuses import AlertReason, Status
from exchange.records.clearing.trades import (
    DEFAULT_QUOTE_SCALE,
    InstrumentListed,
    MarketRecord,
    ParticipantListed,
    TradeExecuted,
    TradeNotCleared,
)
from exchange.records.clearing.transactions import AccountOpened, Alert, AssetDefined
from exchange.records.decimal_text import decimal_text


def book_market_record(builder: TransactionBuilder, partition: str, record: MarketRecord) -> None:
    """Book a record from the symbol partition `partition`. Never raises RejectedError for a trade or a listing."""
    match record:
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
    quantity = _round_quantity(builder, trade)
    notional = int(trade.price) * int(trade.quantity)
    cash = rescale(notional, trade.price_decimals + trade.quantity_decimals, builder.scale(trade.quote))
    base_held_change = spend_budget(builder, partition, trade.seller, trade.base, quantity)
    quote_held_change = spend_budget(builder, partition, trade.buyer, trade.quote, cash)
    builder.add_entry(trade.buyer, trade.base, quantity)
    builder.add_entry(trade.seller, trade.base, -quantity, base_held_change)
    builder.add_entry(trade.buyer, trade.quote, -cash, quote_held_change)
    builder.add_entry(trade.seller, trade.quote, cash)
    charge_fees(builder, trade, cash, quantity)
    for account, asset, shortfall in builder.find_overdrafts():
        text = f"the available balance is {builder.format_amount(-shortfall, asset)}"
        builder.alerts.append(Alert(AlertReason.OVERDRAFT, account, asset, text))
    for entry in builder.find_overflows():
        text = "the amount or the balance is outside the 128-bit range"
        builder.alerts.append(Alert(AlertReason.OUT_OF_RANGE, entry.account, entry.asset, text))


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
