"""Books the records of the clearing partitioners. A trade has already happened, so it raises alerts, never a reject."""

from typing import assert_never

from msgspec.structs import replace

from ordinal.exchange.ledger.transactor.budgets import book_budget_report
from ordinal.exchange.ledger.transactor.builder import RejectedError, TransactionBuilder
from ordinal.exchange.ledger.transactor.functions import charge_fees
from ordinal.exchange.ledger.transactor.rounding import add_exact_entry
from ordinal.exchange.records.ledger.credit import BudgetExceeded, BudgetOpened, BudgetReturned
from ordinal.exchange.records.ledger.names import ROUNDING
from ordinal.exchange.records.ledger.statuses import AlertReason, Status
from ordinal.exchange.records.ledger.streams import trades_stream
from ordinal.exchange.records.ledger.trades import (
    DEFAULT_QUOTE_SCALE,
    InstrumentListed,
    MarketRecord,
    ParticipantListed,
    TradeBusted,
    TradeCorrected,
    TradeExecuted,
    TradeNotCleared,
)
from ordinal.exchange.records.ledger.transactions import AccountOpened, Alert, AssetDefined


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
    charge_fees(builder, trade)
    _add_balance_alerts(builder)


def _amend_trade(builder: TransactionBuilder, partition: str, trade: TradeBusted | TradeCorrected) -> None:
    """Reverse what stands of a trade, and book a correction. The matcher spends no budget, so no hold changes."""
    booked = builder.ledger.trades.find(trades_stream(partition), trade)
    if booked is None:
        trade_id = f"{partition}-{trade.cause}-T{trade.number}"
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
        charge_fees(builder, trade)
    _add_balance_alerts(builder)


def _exchange_assets(builder: TransactionBuilder, trade: TradeExecuted, partition: str | None = None) -> None:
    """Add the four entries of the buyer and the seller. The payments spend their budgets in `partition`, if any."""
    for asset, to_buyer in ((trade.base, trade.exact_quantity), (trade.quote, -trade.exact_cash)):
        add_exact_entry(builder, trade.buyer, trade.symbol, asset, to_buyer, partition)
        add_exact_entry(builder, trade.seller, trade.symbol, asset, -to_buyer, partition)


def _add_rounding_entries(builder: TransactionBuilder) -> None:
    for asset, excess in builder.find_excess().items():
        builder.add_entry(ROUNDING, asset, -excess)


def _add_balance_alerts(builder: TransactionBuilder) -> None:
    for account, asset, shortfall in builder.find_overdrafts():
        text = f"the available balance is {builder.format_amount(-shortfall, asset)}"
        builder.alerts.append(Alert(AlertReason.OVERDRAFT, account, asset, text))
    for entry in builder.find_overflows():
        text = "the amount or the balance is outside the 128-bit range"
        builder.alerts.append(Alert(AlertReason.OUT_OF_RANGE, entry.account, entry.asset, text))


def _define_missing_assets(builder: TransactionBuilder, record: InstrumentListed | TradeExecuted) -> None:
    for asset, scale in {record.base: record.quantity_decimals, record.quote: DEFAULT_QUOTE_SCALE}.items():
        if asset not in builder.state.assets:
            builder.effects.append(AssetDefined(asset, scale))


def _open_if_missing(builder: TransactionBuilder, account: str) -> None:
    if not builder.has_account(account):
        builder.effects.append(AccountOpened(account))
