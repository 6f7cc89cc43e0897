"""Maintains the ledger's copy of each credit budget (docs/internals/credit.md), by adding effects to a transaction.

The ledger normally lowers a budget only after the matcher has reported that it spent or returned the funds, so that no
funds are promised twice. The exception is a revocation, when the account no longer has the funds behind the budget.
"""

from msgspec.structs import replace

from exchange.ledger.transactor.builder import TransactionBuilder
from exchange.records.amounts import pack_amount, to_exact
from exchange.records.trading.credit import (
    BlockOrders,
    BudgetChanged,
    BudgetRequested,
    BudgetReturned,
    GrantBudget,
    RevokeBudget,
)


def book_request(builder: TransactionBuilder, partition: str, request: BudgetRequested) -> None:
    """Record a matcher's request, and create the budget if it is new. The grant follows in a later transaction."""
    account, asset = request.account, request.asset
    builder.open_if_missing(account)
    builder.require_asset(asset)
    budget = find_budget(builder, partition, account, asset) or BudgetChanged(account, asset, partition, 0)
    builder.effects.append(replace(budget, request=request.request))


def book_return(builder: TransactionBuilder, partition: str, report: BudgetReturned) -> None:
    """Lower a budget by the amount that its matcher has returned. Also record the part reserved for open orders."""
    if budget := find_budget(builder, partition, report.account, report.asset):
        amount = pack_amount(int(budget.amount) - int(report.amount))
        builder.effects.append(replace(budget, amount=amount, reserved=report.reserved))


def spend_budget(
    builder: TransactionBuilder, partition: str, account: str, asset: str, cost: int, is_maker: bool
) -> bool:
    """Deduct the cost of a fill from the ledger's copy of a budget. The matcher has already charged its copy.

    `cost` is in the units of `to_exact`. It is negative if a fill in a collateralized contract frees cash. Return
    whether the budget exists and covered the whole cost.
    """
    budget = find_budget(builder, partition, account, asset)
    if budget is None:
        return False
    amount, reserved = int(budget.amount) - cost, int(budget.reserved)
    if is_maker:
        # The maker's order was resting, so this cost is part of `reserved`. Take it out now, without waiting for the
        # matcher's next report. Otherwise the balance would show the cost twice: as paid and as reserved.
        released = cost if cost > 0 else 0
        reserved = reserved - released if reserved > released else 0
    changed = BudgetChanged(account, asset, partition, budget.request, pack_amount(amount), pack_amount(reserved))
    builder.effects.append(changed)
    return amount >= 0


def grant_budget(builder: TransactionBuilder, budget: BudgetChanged, request: int, amount: int, is_short: bool) -> None:
    """Raise a budget by `amount`, and instruct its matcher to do the same.

    `amount` is not in minor units, but in the finer units that `to_exact` returns. If the account is blocked, first
    instruct the matcher to cancel the account's orders.
    """
    account, asset, state = budget.account, budget.asset, builder.state
    if state.is_blocked(account):
        block_orders(builder, account, budget.partition)
    builder.effects += (
        replace(budget, amount=pack_amount(int(budget.amount) + amount)),
        GrantBudget(
            account=account,
            asset=asset,
            partition=budget.partition,
            request=request,
            amount=pack_amount(amount),
            scale=state.assets[asset],
            is_short=is_short,
            is_frozen=account in state.frozen,
        ),
    )


def revoke_budget(builder: TransactionBuilder, budget: BudgetChanged, amount: int) -> None:
    """Lower a budget by `amount`, and instruct its matcher to do the same. `amount` is in the units of `to_exact`."""
    builder.effects += (
        replace(budget, amount=pack_amount(int(budget.amount) - amount)),
        RevokeBudget(budget.account, budget.asset, budget.partition, budget.request, pack_amount(amount)),
    )


def block_orders(builder: TransactionBuilder, account: str, partition: str) -> None:
    """Instruct a matcher to cancel the orders of a blocked account, and to reject its parked orders."""
    state = builder.state
    if not state.rules.blocks_accounts:
        return  # older rules have no BlockOrders: the matcher cancels the orders when a grant finds no free funds
    if account in state.frozen:
        detail = "the operator has frozen the ledger account"
    elif overdrafts := state.find_overdrafts(account):
        amount, remedy = builder.describe_overdrafts(overdrafts)
        detail = f"the ledger account is overdrawn by {amount}; to trade again, {remedy}"
    else:
        detail = "the ledger account is overdrawn until a settlement is booked; retry in a moment"
    request = max(budget.request for budget in state.budgets[account][partition].values())
    builder.effects.append(BlockOrders(account, partition, request, detail))


def choose_grant(builder: TransactionBuilder, budget: BudgetChanged, wanted: int | None) -> tuple[int, bool]:
    """Return the amount to grant for a request, and whether the grant is *short*.

    `wanted` is the requested amount, or None for everything. Both amounts are in the units of `to_exact`.

    A grant is short if the request is for more than the account has left, or for everything. The grant is then all that
    is left.
    """
    spare = builder.state.find_spare(budget.account, budget.asset)
    # Subtract the funds that were revoked from other partitions, but that their matchers may still spend. Funds revoked
    # from this partition are safe to grant, because its matcher receives the revocation before the grant.
    spare -= builder.state.find_unconfirmed(budget.account, budget.asset, except_in=budget.partition)
    # If the budget is negative, also grant the amount that raises it to 0. That takes no spare funds, because the
    # overspent amount has already been debited from the balance.
    most = max(0, spare) + max(0, -int(budget.amount))
    if wanted is None or wanted > most:
        return most, True
    # Grant what is wanted plus half of the remaining funds, so that the next orders need not wait. The other half stays
    # free, so that another partition can get a budget without a recall.
    unit = to_exact(1, builder.scale(budget.asset))
    return wanted + (most - wanted) // (2 * unit) * unit, False


def find_budget(builder: TransactionBuilder, partition: str, account: str, asset: str) -> BudgetChanged | None:
    """Return a budget as it was before this transaction, or None if the partition has not requested it."""
    try:
        return builder.state.budgets[account][partition][asset]
    except KeyError:
        return None
