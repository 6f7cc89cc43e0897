"""A shortcut for the most frequent operation, which avoids the cost of a builder (docs/decisions/0051)."""

from ordinal.exchange.ledger.state import LedgerState
from ordinal.exchange.records.codec import MAX_INT
from ordinal.exchange.records.ledger.names import RESERVED_ACCOUNTS
from ordinal.exchange.records.ledger.operations import Transfer
from ordinal.exchange.records.ledger.transactions import Entry


def build_plain_transfer(state: LedgerState, transfer: Transfer) -> tuple[Entry, ...]:
    """Return the entries of a valid, funded transfer between existing 64-bit balances, or none in any other case.

    The entries must equal those of `execute_operation`, which decides all other cases, including every reject.
    """
    asset, amount = transfer.asset, transfer.amount
    try:
        source, target = state.accounts[transfer.source], state.accounts[transfer.target]
        source_total, source_held = source.balances[asset]
        target_total, target_held = target.balances[asset]
    except KeyError:
        return ()
    if source is target or transfer.source in RESERVED_ACCOUNTS or transfer.target in RESERVED_ACCOUNTS:
        return ()
    if not (
        type(amount) is int and type(source_total) is int and type(source_held) is int and type(target_total) is int
    ):
        return ()
    if not 0 < amount <= source_total - source_held or target_total + amount > MAX_INT:
        return ()
    return (
        Entry(transfer.source, asset, -amount, source_total - amount, source_held, source.last_id),
        Entry(transfer.target, asset, amount, target_total + amount, target_held, target.last_id),
    )
