"""The holds that back credit budgets (docs/internals/credit.md).

Each function adds to a builder or raises RejectedError. Only a matcher's trades and returns reduce a budget's hold.
"""

from ordinal.exchange.ledger.transactor.builder import RejectedError, TransactionBuilder
from ordinal.exchange.records.ledger.amounts import MAX_AMOUNT, pack_amount
from ordinal.exchange.records.ledger.credit import (
    AllocateBudget,
    BudgetChanged,
    BudgetOpened,
    BudgetReport,
    BudgetReturned,
    CreditRecord,
    SetAside,
    SetAsideChanged,
)
from ordinal.exchange.records.ledger.transactions import Status


def allocate_budget(builder: TransactionBuilder, operation: AllocateBudget) -> None:
    """Hold as much of the amount as the account can spare, which may be less than when the risk decoder asked."""
    account, asset = operation.account, operation.asset
    budget = _require_budget(builder, operation, operation.partition)
    total, held = builder.balance(account, asset)
    spare = total - held - _find_set_aside(builder, account, asset)
    change = max(0, min(int(operation.amount), spare, MAX_AMOUNT - budget))  # trades can exceed the range
    _change_budget(builder, operation, operation.partition, budget, change)


def book_budget_report(builder: TransactionBuilder, partition: str, report: BudgetReport) -> None:
    """Book a report of the matcher of `partition`. A BudgetExceeded is only passed on to the risk decoder."""
    if isinstance(report, BudgetOpened):
        builder.require_account(report.account)
        _change_budget(builder, report, partition, _find_budget(builder, report.account, report.asset, partition) or 0)
        return
    budget = _require_budget(builder, report, partition)
    if isinstance(report, BudgetReturned):
        if int(report.amount) > budget:
            raise RejectedError(Status.EXCEEDS_HOLD, f"{partition} returned more than the budget of {report.account}")
        _change_budget(builder, report, partition, budget, -int(report.amount))


def has_budget(builder: TransactionBuilder, partition: str, account: str, asset: str) -> bool:
    """Return whether an account has a budget, which may be empty."""
    return _find_budget(builder, account, asset, partition) is not None


def spend_budget(builder: TransactionBuilder, partition: str, account: str, asset: str, amount: int) -> int:
    """Deduct one side of a trade from the account's budget. Return the change in the amount held."""
    budget = _find_budget(builder, account, asset, partition) or 0
    change = -min(amount, budget)
    if not change:
        return 0
    amounts = pack_amount(budget + change), pack_amount(change)
    builder.effects.append(BudgetChanged(account, asset, partition, *amounts, builder.scale(asset)))
    return change


def set_aside(builder: TransactionBuilder, operation: SetAside) -> None:
    """Set the amount that stays out of budgets. It may exceed the balance."""
    account, asset, amount = operation.account, operation.asset, int(operation.amount)
    if not 0 <= amount <= MAX_AMOUNT:
        raise RejectedError(Status.INVALID_AMOUNT, f"amount is {amount} minor units; allowed: 0 to 2**127 - 1")
    builder.require_account(account)
    builder.require_asset(asset)
    if builder.state.find_credit(account, asset) is None:
        text = f"account {account!a} has no credit budgets in {asset}; its funds need not be set aside"
        raise RejectedError(Status.UNKNOWN_BUDGET, text)
    builder.effects.append(SetAsideChanged(account, asset, pack_amount(amount)))


def reduce_set_aside(builder: TransactionBuilder, account: str, asset: str, withdrawn: int) -> None:
    """Deduct a withdrawal from the amount set aside, so that the risk decoder does not recall it a second time."""
    if amount := _find_set_aside(builder, account, asset):
        builder.effects.append(SetAsideChanged(account, asset, pack_amount(max(0, amount - withdrawn))))


def _change_budget(
    builder: TransactionBuilder, record: CreditRecord, partition: str, budget: int, change: int = 0
) -> None:
    account, asset = record.account, record.asset
    amounts = pack_amount(budget + change), pack_amount(change)
    builder.effects.append(BudgetChanged(account, asset, partition, *amounts, builder.scale(asset)))
    # The risk decoder learns balances only from entries. It needs one to see funds deposited before the budget opened.
    if asset in builder.state.accounts[account].balances:
        builder.add_entry(account, asset, 0, change)


def _require_budget(builder: TransactionBuilder, record: CreditRecord, partition: str) -> int:
    budget = _find_budget(builder, record.account, record.asset, partition)
    if budget is None:
        text = f"account {record.account!a} has no budget of {record.asset!a} in {partition!a}"
        raise RejectedError(Status.UNKNOWN_BUDGET, text)
    return budget


def _find_budget(builder: TransactionBuilder, account: str, asset: str, partition: str) -> int | None:
    credit = builder.state.find_credit(account, asset)
    if credit is None or partition not in credit.budgets:
        return None
    return _pending_amount(builder, BudgetChanged, account, asset, int(credit.budgets[partition]))


def _find_set_aside(builder: TransactionBuilder, account: str, asset: str) -> int:
    credit = builder.state.find_credit(account, asset)
    return 0 if credit is None else _pending_amount(builder, SetAsideChanged, account, asset, int(credit.set_aside))


def _pending_amount(
    builder: TransactionBuilder, schema: type[BudgetChanged | SetAsideChanged], account: str, asset: str, stored: int
) -> int:
    """Return an amount after the effects of this transaction, which involves at most one symbol partition."""
    for effect in reversed(builder.effects):
        if isinstance(effect, schema) and (effect.account, effect.asset) == (account, asset):
            return int(effect.amount)
    return stored
