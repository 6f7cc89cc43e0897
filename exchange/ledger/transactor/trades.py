"""Books the records of the clearing partitioners.

A trade has already happened, so the ledger never rejects it. If it causes a problem, the ledger raises an alert.

A trade can be worth a fraction of a minor unit. The ledger books whole minor units, and carries the remainder forward
to the account's next trade (decision 97). A booked balance is therefore always the exact balance, rounded down. For
example, in cents:

    Trade           Entry   Remainder
    buy for 0.4        -1         0.6
    buy for 0.4         0         0.2
    sell for 0.9       +1         0.1
"""

from typing import assert_never

from msgspec.structs import replace

from exchange.ledger.state import LedgerState
from exchange.ledger.transactor.budgets import book_request, book_return, spend_budget
from exchange.ledger.transactor.builder import RejectedError, TransactionBuilder
from exchange.ledger.transactor.functions import charge_fees
from exchange.records.amounts import EXACT_UNITS, Amount, pack_amount
from exchange.records.codec import decimal_text
from exchange.records.ledger.names import FEES, ROUNDING, trades_stream
from exchange.records.ledger.trades import (
    InstrumentListed,
    MarketRecord,
    Remainder,
    SettleContract,
    TradeBusted,
    TradeCorrected,
    TradeExecuted,
    TradeNotCleared,
)
from exchange.records.ledger.transactions import Alert, AlertReason, AssetDefined, Entry, Status
from exchange.records.trading.credit import BudgetRequested, BudgetReturned, BudgetsClosed, PositionReported
from exchange.records.trading.entities import DEFAULT_QUOTE_SCALE
from exchange.records.trading.ids import format_trade_id

_OVERDRAFT = AlertReason.OVERDRAFT  # looking up an enum member is slow


def book_market_record(builder: TransactionBuilder, partition: str, record: MarketRecord) -> None:
    """Book a record from the symbol partition `partition`.

    A new trade or a listing is always booked. Other records can raise RejectedError, such as the bust of an unknown
    trade.
    """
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
            pass  # these need no entries or effects, because Ledger.apply reads the operation itself
        case _:
            assert_never(record)


def _book_trade(builder: TransactionBuilder, partition: str, trade: TradeExecuted) -> None:
    state, quantity, cash = builder.state, trade.exact_quantity, trade.exact_cash
    if trade.base not in state.assets or trade.quote not in state.assets:
        _define_missing_assets(builder, trade)
    if trade.buyer not in state.accounts or trade.seller not in state.accounts:
        builder.open_if_missing(trade.buyer)
        builder.open_if_missing(trade.seller)
    _exchange_assets(builder, trade, quantity, cash)
    if trade.base in state.max_prices:
        _spend_cash_budgets(builder, partition, trade, quantity, cash)
    else:
        builder.is_within_budgets = _spend_budgets(builder, partition, trade, quantity, cash)
    _note_late_positions(builder, trade)
    add_rounding_entries(builder)
    _charge_fees(builder, trade)
    add_balance_alerts(builder)


def _amend_trade(builder: TransactionBuilder, partition: str, trade: TradeBusted | TradeCorrected) -> None:
    """Reverse a trade's current terms and fees. For a correction, also book the new terms.

    The budgets are not charged, because the matcher does not charge its copies for an amendment either.
    """
    booked = builder.ledger.trades.find(trades_stream(partition), trade)
    if booked is None:
        trade_id = format_trade_id(partition, trade.cause, trade.number)
        text = f"{trade_id} cannot be amended, because its entries are unknown; settle it with transfers"
        raise RejectedError(Status.UNKNOWN_TRANSACTION, text)
    # Use the assets in which the trade was booked. The instrument's assets may have changed since.
    trade = replace(trade, base=booked.base, quote=booked.quote)
    # Book the opposite of the trade's exact amounts, instead of negating its entries. The entries were rounded, and can
    # include remainders that were carried over from other trades.
    offset = booked.negate(trade)
    _exchange_assets(builder, offset, offset.exact_quantity, offset.exact_cash)
    if isinstance(trade, TradeCorrected):
        _exchange_assets(builder, trade, trade.exact_quantity, trade.exact_cash)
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
        return  # the operator has published the same settlement again
    if contract is None or contract.settlement is not None:
        raise RejectedError(Status.UNKNOWN_ASSET, f"{record.asset!a} is not a contract that has yet to be settled")
    builder.effects.append(replace(contract, settlement=record, has_positions=True))


def _note_late_positions(builder: TransactionBuilder, trade: TradeExecuted) -> None:
    """If the trade is in a contract that is already settled, note that the contract has positions to convert again.

    A bust after the settlement reopens positions. They are converted at the same settlement price.
    """
    contract = builder.state.contracts.get(trade.base)
    if contract is not None and contract.settlement is not None:
        builder.effects.append(replace(contract, has_positions=True))


def _exchange_assets(builder: TransactionBuilder, trade: TradeExecuted, quantity: int, cash: int) -> None:
    """Add the four entries of the buyer and the seller. `quantity` and `cash` are in the units of `to_exact`."""
    add_exact_entry(builder, trade.buyer, trade.base, quantity)
    add_exact_entry(builder, trade.seller, trade.base, -quantity)
    buyer_lock = seller_lock = 0
    if trade.base in builder.state.max_prices:
        bought, sold = builder.entries[-2:]
        buyer_lock, seller_lock = _find_lock(builder.state, bought), _find_lock(builder.state, sold)
    add_exact_entry(builder, trade.buyer, trade.quote, -cash, buyer_lock)
    add_exact_entry(builder, trade.seller, trade.quote, cash, seller_lock)


def _find_lock(state: LedgerState, entry: Entry) -> int:
    """Return by how much an entry in a contract changes the account's collateral, in minor units of the quote asset."""
    position = int(entry.total)
    earlier = position - int(entry.amount)
    return state.find_collateral(entry.asset, position) - state.find_collateral(entry.asset, earlier)


def _spend_budgets(builder: TransactionBuilder, partition: str, trade: TradeExecuted, quantity: int, cash: int) -> bool:
    """Deduct what each side delivers from its budget. Return True if it is certain that no spare funds have fallen.

    Spare funds are the available balance plus the credit line, minus the budgets. A debit that a budget covers lowers
    the balance and the budget equally, so the spare funds are unchanged. Whatever a side receives only raises them. The
    seller's fee is not taken from a budget, so the result is True only if the seller's proceeds cover that fee.

    A side that has no budgets at all is ignored.
    """
    is_buyer_covered = is_seller_covered = True
    if trade.buyer in builder.state.budgets:
        cost = cash + _find_fee_cost(trade.buyer_fee, trade.fee_decimals)
        is_buyer_covered = spend_budget(builder, partition, trade.buyer, trade.quote, cost, trade.buyer_is_maker)
    if trade.seller in builder.state.budgets:
        is_maker = trade.is_auction or not trade.buyer_is_maker
        is_delivery_covered = spend_budget(builder, partition, trade.seller, trade.base, quantity, is_maker)
        is_seller_covered = is_delivery_covered and _find_fee_cost(trade.seller_fee, trade.fee_decimals) <= cash
    is_exchange = quantity >= 0 and cash >= 0 and trade.base != trade.quote
    return is_exchange and is_buyer_covered and is_seller_covered


def _spend_cash_budgets(
    builder: TransactionBuilder, partition: str, trade: TradeExecuted, quantity: int, cash: int
) -> None:
    """Charge both sides' cash budgets for a trade in a collateralized contract.

    Each budget falls by the cash that its account pays, plus the collateral that it must add. Cash that the account
    receives, and collateral that is released, raise the budget.
    """
    buyer_fee = _find_fee_cost(trade.buyer_fee, trade.fee_decimals)
    seller_fee = _find_fee_cost(trade.seller_fee, trade.fee_decimals)
    if trade.buyer == trade.seller:
        spend_budget(builder, partition, trade.buyer, trade.quote, buyer_fee + seller_fee, is_maker=True)
        return
    minor_units = quantity // EXACT_UNITS[builder.scale(trade.base)]
    payout = int(builder.state.max_prices[trade.base])
    for account, bought, paid, is_maker in (
        (trade.buyer, minor_units, cash + buyer_fee, trade.buyer_is_maker),
        (trade.seller, -minor_units, seller_fee - cash, trade.is_auction or not trade.buyer_is_maker),
    ):
        before = builder.ledger.matcher_positions.find(partition, account, trade.base)
        after = before + bought
        added_shorts = (-after if after < 0 else 0) - (-before if before < 0 else 0)
        spend_budget(builder, partition, account, trade.quote, paid + added_shorts * payout, is_maker)


def _find_fee_cost(fee: Amount, decimals: int) -> int:
    """Return what a maker or taker fee takes from a budget, in the units of `to_exact`. For a rebate, return 0."""
    amount = int(fee)
    return amount * EXACT_UNITS[decimals] if amount > 0 else 0


def _charge_fees(builder: TransactionBuilder, trade: TradeExecuted) -> None:
    """Book the trade's maker and taker fees, and then run the fee function.

    The matcher has computed the maker and taker fees, and the members' reports already show them.
    """
    scale = builder.scale(trade.quote)
    for account, fee in ((trade.buyer, int(trade.buyer_fee)), (trade.seller, int(trade.seller_fee))):
        amount = fee if trade.fee_decimals == scale else _rescale_fee(fee, trade.fee_decimals, scale)
        if amount:
            builder.add_entry(account, trade.quote, -amount)
            builder.add_entry(FEES, trade.quote, amount)
    charge_fees(builder, trade)


def _rescale_fee(fee: int, decimals: int, scale: int) -> int:
    """Convert a fee to minor units, rounding towards zero. It is needed only if `decimals` is not `scale`."""
    amount: int = abs(fee) * 10**scale // 10**decimals
    return amount if fee > 0 else -amount


def add_rounding_entries(builder: TransactionBuilder) -> None:
    """Add entries to the account `@rounding`, so that the transaction's entries so far sum to zero in every asset."""
    for asset, excess in builder.sums.items():
        if excess:
            builder.add_entry(ROUNDING, asset, -excess)


def add_balance_alerts(builder: TransactionBuilder) -> None:
    """Add an alert for each balance that the entries take beyond its credit line, or out of range."""
    if not builder.is_unusual:
        return
    for account, asset, shortfall in builder.find_shortfalls():
        contract = builder.state.contracts.get(asset)
        if contract is not None and (contract.settlement is not None or asset in builder.state.max_prices):
            continue  # no alert for a short position in a contract that is settled or collateralized
        if _is_covered_after_conversion(builder, account, asset):
            continue
        if shortfall > (line := builder.state.find_credit_line(account, asset)):
            builder.alerts.append(report_overdraft(account, asset, -shortfall, builder.scale(asset), line))
    for entry in builder.find_overflows():
        text = "the amount or the balance is outside the 128-bit range"
        builder.alerts.append(Alert(AlertReason.OUT_OF_RANGE, entry.account, entry.asset, text))


def _is_covered_after_conversion(builder: TransactionBuilder, account: str, asset: str) -> bool:
    """Return whether an overdraft is only temporary, and so needs no alert.

    A bust in a settled contract can reopen a short position, which locks collateral again. That can take the account
    beyond its credit line, but only until the conversion of the position releases the collateral.
    """
    state, contract = builder.state, builder.entries[0].asset
    if contract not in state.max_prices or state.contracts[contract].settlement is None or account not in state.checked:
        return False
    return asset not in state.find_overdrafts(account, {it: builder.balance(account, it) for it in (contract, asset)})


def report_overdraft(account: str, asset: str, available: int, scale: int, line: int = 0) -> Alert:
    """Return the alert for a balance that is beyond its credit line. `available` and `line` are in minor units."""
    text = f"the available balance is {decimal_text(available, scale).decode()} {asset}"
    if line:
        text += f", and the credit line is {decimal_text(line, scale).decode()}"
    return Alert(_OVERDRAFT, account, asset, text)


def _define_missing_assets(builder: TransactionBuilder, record: InstrumentListed | TradeExecuted) -> None:
    for asset, scale in {record.base: record.quantity_decimals, record.quote: DEFAULT_QUOTE_SCALE}.items():
        if asset not in builder.state.assets:
            builder.effects.append(AssetDefined(asset, scale))


def add_exact_entry(builder: TransactionBuilder, account: str, asset: str, exact: int, held_change: int = 0) -> None:
    """Add an entry for the signed amount `exact`, which is in the units of `to_exact`.

    The amount is added to the account's remainder, and the sum is rounded down to minor units. What is left over
    becomes the new remainder. `held_change` is in minor units.
    """
    remainder = builder.state.remainders.get((account, asset), 0)
    for effect in builder.effects:  # an earlier entry of this transaction may have changed the remainder
        if type(effect) is Remainder and effect.account == account and effect.asset == asset:
            remainder = effect.amount
    old = int(remainder)
    amount, new = divmod(old + exact, EXACT_UNITS[builder.scale(asset)])
    builder.add_entry(account, asset, amount, held_change)
    if new != old:
        builder.effects.append(Remainder(account, asset, pack_amount(new)))
