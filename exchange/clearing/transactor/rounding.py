"""Converts the exact amounts of a trade to minor units, and carries the rest forward (decision 97)."""

from msgspec.structs import replace

from exchange.clearing.transactor.budgets import has_budget, spend_budget
from exchange.clearing.transactor.builder import TransactionBuilder
from exchange.records.clearing.amounts import charge, pack_amount, to_exact
from exchange.records.clearing.trades import Remainder


def add_exact_entry(
    builder: TransactionBuilder, account: str, symbol: str, asset: str, exact: int, partition: str | None = None
) -> None:
    """Add an entry for a signed exact amount and the account's remainder, rounded down.

    A payment spends the account's budget in `partition`, if it has one there.
    """
    unit = to_exact(1, builder.scale(asset))
    old = _find_remainder(builder, account, symbol, asset)
    owed, prepaid, cost = int(old.owed) + exact, old.prepaid, None
    if exact < 0 and partition is not None and has_budget(builder, partition, account, asset):
        cost, left = charge(-exact, int(prepaid.get(partition, 0)), unit)
        prepaid = {name: each for name, each in {**prepaid, partition: pack_amount(left)}.items() if each}
    # The account may yet spend what it has prepaid without a charge. Keep enough that it gains less than one unit even
    # then. This is 0 unless the instrument has moved, because one budget's prepayment is below one unit.
    kept = max(0, sum(map(int, prepaid.values())) - (unit - 1))
    amount, held_change = (owed - kept) // unit, 0
    if partition is not None and cost is not None:
        amount = max(amount, -cost)  # only the budget is known to be covered
        held_change = spend_budget(builder, partition, account, asset, cost)
    elif exact >= 0:
        amount = max(amount, 0)
    builder.add_entry(account, asset, amount, held_change)
    new = replace(old, owed=pack_amount(owed - amount * unit), prepaid=prepaid)
    if new != old:
        builder.effects.append(new)


def _find_remainder(builder: TransactionBuilder, account: str, symbol: str, asset: str) -> Remainder:
    key = account, symbol, asset
    for effect in reversed(builder.effects):
        if isinstance(effect, Remainder) and effect.key == key:
            return effect
    return builder.state.remainders.get(key) or Remainder(*key)
