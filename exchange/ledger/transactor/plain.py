"""The fast path for the most frequent transactions. It avoids the TransactionBuilder, which is several times slower.

A transaction is *plain* if it needs none of the builder's special cases. For any other transaction, including every
reject, these functions return nothing, and the transactor uses the builder. Both paths must give the same result.
"""

from exchange.ledger.state import LedgerState
from exchange.ledger.transactor.trades import report_overdraft
from exchange.records.amounts import Amount
from exchange.records.codec import MAX_INT
from exchange.records.ledger.names import EXTERNAL, RESERVED_ACCOUNTS
from exchange.records.ledger.operations import Deposit, Operation, Transfer, Withdrawal
from exchange.records.ledger.trades import TradeExecuted
from exchange.records.ledger.transactions import NO_DETAILS, Alert, Details, Entry


def build_plain_movement(state: LedgerState, operation: Operation) -> tuple[Entry, ...]:
    """Return the entries of a transfer, deposit or withdrawal, or () if it is not plain.

    A plain one is valid and has sufficient funds, and all its numbers fit in 64 bits. Its source already has a balance
    in the asset, and has no credit check or budget. No frozen account or contract is involved.
    """
    if type(operation) is Transfer:
        if operation.source not in RESERVED_ACCOUNTS and operation.target not in RESERVED_ACCOUNTS:
            return _move(state, operation.source, operation.target, operation.asset, operation.amount)
    elif type(operation) is Deposit and operation.account not in RESERVED_ACCOUNTS:
        return _move(state, EXTERNAL, operation.account, operation.asset, operation.amount)
    elif type(operation) is Withdrawal and operation.account not in RESERVED_ACCOUNTS:
        return _move(state, operation.account, EXTERNAL, operation.asset, operation.amount)
    return ()


def _move(state: LedgerState, source: str, target: str, asset: str, amount: Amount) -> tuple[Entry, ...]:
    """Return the debit entry and the credit entry, or () if the movement is not plain.

    The source's available balance must cover the amount. The exception is EXTERNAL, whose balance may be negative.
    """
    try:
        payer, payee = state.accounts[source], state.accounts[target]
        source_total, source_held = payer.balances[asset]
    except KeyError:
        return ()
    target_total, target_held = payee.balances.get(asset, (0, 0))
    if payer is payee or source in state.frozen or target in state.frozen:
        return ()
    if source in state.checked or source in state.budgets or asset in state.contracts:
        return ()
    if not (
        type(amount) is int and type(source_total) is int and type(source_held) is int and type(target_total) is int
    ):
        return ()
    source_total -= amount
    target_total += amount
    lowest_total = -MAX_INT if source == EXTERNAL else source_held
    if not 0 < amount <= MAX_INT or source_total < lowest_total or target_total > MAX_INT:
        return ()
    return (
        Entry(source, asset, -amount, source_total, source_held, payer.last_id),
        Entry(target, asset, amount, target_total, target_held, payee.last_id),
    )


def build_plain_trade(state: LedgerState, trade: TradeExecuted) -> tuple[tuple[Entry, ...], Details] | None:
    """Return the entries and details of a trade, or None if it is not plain.

    A plain trade has no fees, and is not in a settled or collateralized contract. It exchanges whole minor units
    between existing balances that fit in 64 bits. Neither account is reserved, or has a budget, a credit line or a
    rounding remainder.
    """
    base, quote, price, lots = trade.base, trade.quote, trade.price, trade.quantity
    if type(price) is not int or type(lots) is not int or base == quote or trade.buyer_fee or trade.seller_fee:
        return None
    if base in state.contracts and (base in state.max_prices or state.contracts[base].settlement is not None):
        return None
    for account in (trade.buyer, trade.seller):
        if account in state.budgets or state.credit_lines.get(account) or account in RESERVED_ACCOUNTS:
            return None
        if (account, base) in state.remainders or (account, quote) in state.remainders:
            return None
    delivery = _exchange_asset(state, trade, base, lots, trade.quantity_decimals)
    payment = _exchange_asset(state, trade, quote, -price * lots, trade.price_decimals + trade.quantity_decimals)
    if not delivery or not payment:
        return None
    entries = delivery + payment
    if trade.buyer == trade.seller:  # a self-trade lowers no balance, so skip the check for overdrafts
        return entries, NO_DETAILS
    alerts: tuple[Alert, ...] = ()
    for entry in entries:
        if int(entry.amount) < 0 and (available := int(entry.total) - int(entry.held)) < 0:
            alerts += (report_overdraft(entry.account, entry.asset, available, state.assets[entry.asset]),)
    return entries, Details((), (), alerts, state.last_alert) if alerts else NO_DETAILS


def _exchange_asset(
    state: LedgerState, trade: TradeExecuted, asset: str, to_buyer: int, decimals: int
) -> tuple[Entry, ...]:
    """Return the two entries that move `to_buyer / 10**decimals` from seller to buyer, or () if they are not plain."""
    try:
        buyer, seller = state.accounts[trade.buyer], state.accounts[trade.seller]
        buyer_total, buyer_held = buyer.balances[asset]
        seller_total, seller_held = seller.balances[asset]
    except KeyError:
        return ()
    amount, fraction = divmod(to_buyer * 10 ** state.assets[asset], 10**decimals)
    if fraction or type(buyer_total) is not int or type(seller_total) is not int:
        return ()
    buyer_total += amount
    if seller is not buyer:
        seller_total -= amount
    if abs(amount) > MAX_INT or abs(buyer_total) > MAX_INT or abs(seller_total) > MAX_INT:
        return ()
    return (
        Entry(trade.buyer, asset, amount, buyer_total, buyer_held, buyer.last_id),
        Entry(trade.seller, asset, -amount, seller_total, seller_held, seller.last_id),
    )
