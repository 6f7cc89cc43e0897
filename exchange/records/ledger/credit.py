"""Records of pre-trade credit (docs/internals/credit.md).

A budget is the amount of one asset that a participant may spend in one symbol partition. Amounts are in minor units.
"""

from collections.abc import Callable
from typing import Annotated

import msgspec

from ordinal.exchange.records.codec import Payload
from ordinal.exchange.records.kinds import Kind
from ordinal.exchange.records.ledger.amounts import InputAmount, Scale
from ordinal.exchange.records.ledger.names import Text

CREDIT = "credit"
"""The stream of a symbol partition in which the risk decoder instructs the matcher."""

BUDGETS = "budgets"
"""The stream of a symbol partition in which the matcher reports. The clearing partitioner forwards it."""

RISK = "risk"
"""The stream of the clearing partition in which the risk decoder instructs the transactor."""

_Unsigned = Annotated[int, msgspec.Meta(ge=0)] | Annotated[str, msgspec.Meta(pattern=r"\A[1-9][0-9]{0,39}\Z")]


class CreditRecord(Payload, frozen=True):
    """The base of records about one asset of a credit-checked participant, whose name is also its `account`."""

    account: Text
    asset: Text


class GrantBudget(CreditRecord, frozen=True, tag=Kind.GRANT_BUDGET.value):
    """Adds an amount that the ledger already holds to the matcher's budget, and gives the asset's scale."""

    amount: _Unsigned
    scale: Scale


class RecallBudget(CreditRecord, frozen=True, tag=Kind.RECALL_BUDGET.value):
    """Asks the matcher to return up to `amount` of its unused budget and, with `share`, half of what remains."""

    amount: _Unsigned
    share: bool


class BudgetOpened(CreditRecord, frozen=True, tag=Kind.BUDGET_OPENED.value):
    """The matcher has created an empty budget, because one of its instruments uses the asset."""


class BudgetReturned(CreditRecord, frozen=True, tag=Kind.BUDGET_RETURNED.value):
    """The response to a RecallBudget: the matcher will not spend `amount`, which may be 0."""

    amount: _Unsigned


class BudgetExceeded(CreditRecord, frozen=True, tag=Kind.BUDGET_EXCEEDED.value):
    """The matcher rejected a request. A budget of `amount` would cover it and the open orders."""

    amount: _Unsigned


class AllocateBudget(CreditRecord, frozen=True, tag=Kind.ALLOCATE_BUDGET.value):
    """Adds up to `amount` to the hold of a partition's budget, from funds that are available and not set aside."""

    amount: _Unsigned
    partition: Text


class SetAside(CreditRecord, frozen=True, tag=Kind.SET_ASIDE.value):
    """Keeps `amount` out of budgets, in place of the previous amount. Each withdrawal reduces it."""

    amount: InputAmount


class BudgetChanged(CreditRecord, frozen=True, tag=Kind.BUDGET_CHANGED.value):
    """An effect: `amount` is now held for a partition's budget. `change` is the difference, which may be 0."""

    partition: str
    amount: _Unsigned
    change: InputAmount
    scale: Scale


class SetAsideChanged(CreditRecord, frozen=True, tag=Kind.SET_ASIDE_CHANGED.value):
    """The effect of a SetAside or a withdrawal: `amount` is now kept out of budgets."""

    amount: _Unsigned


BudgetInstruction = GrantBudget | RecallBudget
BudgetReport = BudgetOpened | BudgetReturned | BudgetExceeded

decode_budget_instruction: Callable[[bytes], BudgetInstruction] = msgspec.msgpack.Decoder(BudgetInstruction).decode
"""Decode a record of the `credit` stream. Raises one of DECODE_ERRORS if it is malformed."""

decode_budget_report: Callable[[bytes], BudgetReport] = msgspec.msgpack.Decoder(BudgetReport).decode
"""Decode a record of the `budgets` stream. Raises one of DECODE_ERRORS if it is malformed."""

decode_allocation: Callable[[bytes], AllocateBudget] = msgspec.msgpack.Decoder(AllocateBudget).decode
"""Decode a record of the `risk` stream. Raises one of DECODE_ERRORS if it is malformed."""
