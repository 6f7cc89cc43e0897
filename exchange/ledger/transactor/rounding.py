"""Converts the exact amounts of a trade to minor units, and carries the rest forward (decision 97).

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

from msgspec.structs import replace

from ordinal.exchange.ledger.transactor.budgets import has_budget, spend_budget
from ordinal.exchange.ledger.transactor.builder import TransactionBuilder
from ordinal.exchange.records.ledger.amounts import Amount, charge, pack_amount, to_exact
from ordinal.exchange.records.ledger.trades import Remainder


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
