"""Books the records of the clearing partitioners. A trade has already happened, so it raises alerts, never a reject.

The exact amounts of a trade are converted to minor units, and the rest is carried forward (decision 97). A balance is
therefore always the exact one, rounded down. For example, in cents:

    Trade           Entry   Remainder
    buy for 0.4        -1         0.6
    buy for 0.4         0         0.2
    sell for 0.9       +1         0.1
"""

from typing import assert_never

from msgspec.structs import replace

from ordinal.exchange.ledger.state import LedgerState
from ordinal.exchange.ledger.transactor.budgets import book_request, book_return, spend_budget
from ordinal.exchange.ledger.transactor.builder import RejectedError, TransactionBuilder
from ordinal.exchange.ledger.transactor.functions import charge_fees
from ordinal.exchange.records.amounts import pack_amount, to_exact
from ordinal.exchange.records.codec import decimal_text
from ordinal.exchange.records.ledger.names import FEES, ROUNDING, trades_stream
from ordinal.exchange.records.ledger.trades import (
    InstrumentListed,
    MarketRecord,
    Remainder,
    SettleContract,
    TradeBusted,
    TradeCorrected,
    TradeExecuted,
    TradeNotCleared,
)
from ordinal.exchange.records.ledger.transactions import Alert, AlertReason, AssetDefined, Entry, Status
from ordinal.exchange.records.trading.credit import BudgetRequested, BudgetReturned, BudgetsClosed, PositionReported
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
        case SettleContract():
            _settle(builder, record)
        case TradeNotCleared():
            raise RejectedError(Status.QUARANTINED, f"the operator quarantined {partition} position {record.position}")
        case BudgetRequested():
            book_request(builder, partition, record)
        case BudgetReturned():
            book_return(builder, partition, record)
        case BudgetsClosed() | PositionReported():
            pass  # the Ledger applies it
        case _:
            assert_never(record)


def _book_trade(builder: TransactionBuilder, partition: str, trade: TradeExecuted) -> None:
    _define_missing_assets(builder, trade)
    for account in (trade.buyer, trade.seller):
        if account not in builder.state.accounts:  # this saves two calls for each side
            builder.open_if_missing(account)
    _exchange_assets(builder, trade)
    if trade.base in builder.state.max_prices:
        _spend_cash_budgets(builder, partition, trade)
    else:
        _spend_budgets(builder, partition, trade)
    _note_late_positions(builder, trade)
    add_rounding_entries(builder)
    _charge_fees(builder, trade)
    add_balance_alerts(builder)


def _amend_trade(builder: TransactionBuilder, partition: str, trade: TradeBusted | TradeCorrected) -> None:
    """Reverse what stands of a trade, and book a correction. The matcher spends no budget, so none changes."""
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
    _note_late_positions(builder, trade)
    add_rounding_entries(builder)
    for account, asset, amount in booked.fees:
        builder.add_entry(account, asset, -int(amount))
    if isinstance(trade, TradeCorrected):
        _charge_fees(builder, trade)
    add_balance_alerts(builder)


def _settle(builder: TransactionBuilder, record: SettleContract) -> None:
    contract = builder.state.contracts.get(record.asset)
    if contract is not None and contract.settlement == record:
        return  # the operator has repeated it
    if contract is None or contract.settlement is not None:
        raise RejectedError(Status.UNKNOWN_ASSET, f"{record.asset!a} is not a contract that has yet to be settled")
    builder.effects.append(replace(contract, settlement=record, has_positions=True))


def _note_late_positions(builder: TransactionBuilder, trade: TradeExecuted) -> None:
    """Have the positions that a bust leaves in a settled contract converted too, at the settlement price."""
    contract = builder.state.contracts.get(trade.base)
    if contract is not None and contract.settlement is not None:
        builder.effects.append(replace(contract, has_positions=True))


def _exchange_assets(builder: TransactionBuilder, trade: TradeExecuted) -> None:
    """Add the four entries of the buyer and the seller."""
    quantity, cash = trade.exact_quantity, trade.exact_cash
    add_exact_entry(builder, trade.buyer, trade.base, quantity)
    add_exact_entry(builder, trade.seller, trade.base, -quantity)
    buyer_lock = seller_lock = 0
    if trade.base in builder.state.max_prices:
        buyer_lock, seller_lock = (_find_lock(builder.state, entry) for entry in builder.entries[-2:])
    add_exact_entry(builder, trade.buyer, trade.quote, -cash, buyer_lock)
    add_exact_entry(builder, trade.seller, trade.quote, cash, seller_lock)


def _find_lock(state: LedgerState, entry: Entry) -> int:
    """Return what an entry in a contract adds to its account's collateral, in minor units of the cash."""
    position, earlier = int(entry.total), int(entry.total) - int(entry.amount)
    return state.find_collateral(entry.asset, position) - state.find_collateral(entry.asset, earlier)


def _spend_budgets(builder: TransactionBuilder, partition: str, trade: TradeExecuted) -> None:
    if trade.buyer in builder.state.budgets:
        cost = trade.exact_cash + to_exact(max(0, int(trade.buyer_fee)), trade.fee_decimals)
        spend_budget(builder, partition, trade.buyer, trade.quote, cost, trade.buyer_is_maker)
    if trade.seller in builder.state.budgets:
        is_maker = trade.is_auction or not trade.buyer_is_maker
        spend_budget(builder, partition, trade.seller, trade.base, trade.exact_quantity, is_maker)


def _spend_cash_budgets(builder: TransactionBuilder, partition: str, trade: TradeExecuted) -> None:
    """Make both budgets follow the cash outside the collateral, in a trade of a collateralized contract."""
    state = builder.state
    buyer_fee, seller_fee = (
        to_exact(max(0, int(it)), trade.fee_decimals) for it in (trade.buyer_fee, trade.seller_fee)
    )
    if trade.buyer == trade.seller:
        spend_budget(builder, partition, trade.buyer, trade.quote, buyer_fee + seller_fee, is_maker=True)
        return
    quantity = trade.exact_quantity // to_exact(1, builder.scale(trade.base))
    for account, bought, paid, is_maker in (
        (trade.buyer, quantity, trade.exact_cash + buyer_fee, trade.buyer_is_maker),
        (trade.seller, -quantity, seller_fee - trade.exact_cash, trade.is_auction or not trade.buyer_is_maker),
    ):
        position = builder.ledger.matcher_positions.find(partition, account, trade.base)
        locked = (max(0, -position - bought) - max(0, -position)) * int(state.max_prices[trade.base])
        spend_budget(builder, partition, account, trade.quote, paid + locked, is_maker)


def _charge_fees(builder: TransactionBuilder, trade: TradeExecuted) -> None:
    """Book the rate fees that the members' reports state, and then run the fee function."""
    for account, fee in ((trade.buyer, int(trade.buyer_fee)), (trade.seller, int(trade.seller_fee))):
        # The matcher has rounded to the asset's scale, so this division is exact unless the scale was unknown to it.
        if amount := abs(fee) * 10 ** builder.scale(trade.quote) // 10**trade.fee_decimals:
            builder.add_entry(account, trade.quote, -amount if fee > 0 else amount)
            builder.add_entry(FEES, trade.quote, amount if fee > 0 else -amount)
    charge_fees(builder, trade)


def add_rounding_entries(builder: TransactionBuilder) -> None:
    """Balance the entries so far with those of `@rounding`."""
    for asset, excess in builder.find_excess().items():
        builder.add_entry(ROUNDING, asset, -excess)


def add_balance_alerts(builder: TransactionBuilder) -> None:
    """Add an alert for each balance that the entries take beyond its credit line, or out of range."""
    for account, asset, shortfall in builder.find_shortfalls():
        contract = builder.state.contracts.get(asset)
        if contract is not None and (contract.settlement is not None or asset in builder.state.max_prices):
            continue  # the position is about to be converted, or it has collateral
        if _is_covered_after_conversion(builder, account, asset):
            continue
        if shortfall > (line := builder.state.find_credit_line(account, asset)):
            builder.alerts.append(report_overdraft(account, asset, -shortfall, builder.scale(asset), line))
    for entry in builder.find_overflows():
        text = "the amount or the balance is outside the 128-bit range"
        builder.alerts.append(Alert(AlertReason.OUT_OF_RANGE, entry.account, entry.asset, text))


def _is_covered_after_conversion(builder: TransactionBuilder, account: str, asset: str) -> bool:
    """Return whether a bust in a settled contract takes a balance beyond its line only until collateral is released."""
    state, contract = builder.state, builder.entries[0].asset
    if contract not in state.max_prices or state.contracts[contract].settlement is None or account not in state.checked:
        return False
    return asset not in state.find_overdrafts(account, {it: builder.balance(account, it) for it in (contract, asset)})


def report_overdraft(account: str, asset: str, available: int, scale: int, line: int = 0) -> Alert:
    """Return the alert for an available balance that is below minus its credit `line`. Both are in minor units."""
    text = f"the available balance is {decimal_text(available, scale).decode()} {asset}"
    if line:
        text += f", and the credit line is {decimal_text(line, scale).decode()}"
    return Alert(_OVERDRAFT, account, asset, text)


def _define_missing_assets(builder: TransactionBuilder, record: InstrumentListed | TradeExecuted) -> None:
    for asset, scale in {record.base: record.quantity_decimals, record.quote: DEFAULT_QUOTE_SCALE}.items():
        if asset not in builder.state.assets:
            builder.effects.append(AssetDefined(asset, scale))


def add_exact_entry(builder: TransactionBuilder, account: str, asset: str, exact: int, held_change: int = 0) -> None:
    """Add an entry for a signed exact amount and the account's remainder, rounded down."""
    old = _find_remainder(builder, account, asset)
    amount, new = divmod(old + exact, to_exact(1, builder.scale(asset)))
    builder.add_entry(account, asset, amount, held_change)
    if new != old:
        builder.effects.append(Remainder(account, asset, pack_amount(new)))


def _find_remainder(builder: TransactionBuilder, account: str, asset: str) -> int:
    for effect in reversed(builder.effects):
        if isinstance(effect, Remainder) and (effect.account, effect.asset) == (account, asset):
            return int(effect.amount)
    return int(builder.state.remainders.get((account, asset), 0))
