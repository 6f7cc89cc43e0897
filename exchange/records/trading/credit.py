"""Records of pre-trade credit (docs/internals/credit.md).

A budget is the amount of one asset that a participant may spend in one symbol partition. Budgets are *exact amounts*:
integers in units of 10**-36 (see exchange.records.amounts). The matcher therefore never has to round them.
"""

from collections.abc import Callable
from typing import Annotated

import msgspec

from exchange.records.amounts import Amount, Scale, WideAmount
from exchange.records.codec import Payload
from exchange.records.kinds import Kind

_Name = Annotated[str, msgspec.Meta(max_length=32)]
"""The name of a participant, of an instrument's asset, or of a symbol partition."""
_SignedText = Annotated[str, msgspec.Meta(pattern=r"\A-?[0-9]{1,150}(\.[0-9]{1,18})?\Z")]

CREDIT = "credit"
"""The stream of a symbol partition in which the risk decoder relays the ledger's instructions to the matcher."""


class CreditRecord(Payload, frozen=True):
    """The base of records about one asset of a credit-checked participant. `account` is the participant's name."""

    account: _Name
    asset: _Name


class BudgetRequested(CreditRecord, frozen=True, tag=Kind.BUDGET_REQUESTED.value):
    """The matcher asks the ledger to raise a budget by `amount` or, if that is None, by all the account's free funds.

    `request` identifies the request. It is the position of the record that needed the funds, such as an order.
    """

    request: int
    amount: WideAmount | None


class BudgetReturned(CreditRecord, frozen=True, tag=Kind.BUDGET_RETURNED.value):
    """The matcher returns `amount` of a budget to the ledger. `reserved` is what open orders still need.

    `recall` identifies the RecallBudget that this record answers, or is 0 if there was no recall. The matcher sends the
    record without a recall after a close-out, and when it reports a change of `reserved`. `amount` may be 0.
    """

    amount: WideAmount
    reserved: WideAmount
    recall: int


class BudgetsClosed(Payload, frozen=True, tag=Kind.BUDGETS_CLOSED.value):
    """The matcher has stopped checking a participant's credit, and has dropped the participant's budgets."""

    account: _Name


class PositionReported(CreditRecord, frozen=True, tag=Kind.POSITION_REPORTED.value):
    """The matcher reports an account's net position in the contract `asset`, as the matcher has counted it.

    `position` is in units of 10**-36, like a budget. The matcher sends this record after the contract has moved from
    another partition, and after a reset of the budgets. At other times, the ledger can derive the position from the
    trades.
    """

    position: WideAmount


class GrantBudget(CreditRecord, frozen=True, tag=Kind.GRANT_BUDGET.value):
    """An effect: adds `amount` to the budget in `partition`, in response to the BudgetRequested `request`.

    The amount is never negative. `is_short` means that this grant is all that the ledger could give, even after
    recalling the account's unused budgets from other partitions. `scale` is the asset's number of decimal places, which
    the matcher needs for the text of a reject.
    """

    partition: _Name
    request: int
    amount: WideAmount
    scale: Scale
    is_short: bool = False
    is_frozen: bool = False


class RevokeBudget(CreditRecord, frozen=True, tag=Kind.REVOKE_BUDGET.value):
    """An effect: lowers the budget in `partition` by `amount`, because the account no longer has those funds.

    The matcher does not respond. `request` identifies the budget's latest BudgetRequested. The amount is never
    negative.
    """

    partition: _Name
    request: int
    amount: WideAmount


class RecallBudget(CreditRecord, frozen=True, tag=Kind.RECALL_BUDGET.value):
    """An effect: asks the matcher of `partition` to return its unused budget. `recall` is this transaction's id."""

    partition: _Name
    recall: int


class BlockOrders(Payload, frozen=True, tag=Kind.BLOCK_ORDERS.value):
    """An effect: the matcher of `partition` must cancel the orders of an account that is overdrawn or frozen.

    `request` is the position of the account's latest BudgetRequested in that partition. Any order or cancel/replace
    that was parked up to that position is rejected, with the text `detail`. The account is left without a budget, so
    the matcher asks the ledger again for each later order.
    """

    account: _Name
    partition: _Name
    request: int
    detail: Annotated[str, msgspec.Meta(max_length=256)]


class BlockAccount(Payload, frozen=True, tag=Kind.BLOCK_ACCOUNT.value):
    """A ledger operation that tells the matchers to cancel the orders of a newly blocked account."""

    account: _Name


class AdjustBudgets(CreditRecord, frozen=True, tag=Kind.ADJUST_BUDGETS.value):
    """A ledger operation with which the transactor grants, revokes or recalls budgets."""


class BudgetChanged(CreditRecord, frozen=True, tag=Kind.BUDGET_CHANGED.value):
    """An effect: updates the ledger's copy of a budget.

    `request` identifies the matcher's latest BudgetRequested. `reserved` is the part of `amount` that open orders
    reserve, as far as the ledger knows.
    """

    partition: str
    request: int
    amount: Amount = 0
    reserved: Amount = 0


class ParticipantChanged(Payload, frozen=True, tag=Kind.PARTICIPANT_CHANGED.value):
    """An effect: marks an account as that of a participant, and sets its credit lines.

    `credit_lines` gives, by asset, the minor units by which the balance may fall below zero.
    """

    account: str
    credit_lines: dict[str, Amount] = {}


class PositionConverted(CreditRecord, frozen=True, tag=Kind.POSITION_CONVERTED.value):
    """An effect: the ledger has converted the account's `position` in the settled contract `asset` to a `payment`.

    The matcher of `partition` passes this on to the participant. The numbers are decimal text. `position` and `payment`
    are negative for a short position. `price` and `payment` are in the asset `quote`.
    """

    partition: _Name
    position: _SignedText
    price: _SignedText
    payment: _SignedText
    quote: _Name


BudgetInstruction = GrantBudget | RevokeBudget | RecallBudget | BlockOrders
BudgetReport = BudgetRequested | BudgetReturned | BudgetsClosed | PositionReported
RelayedEffect = BudgetInstruction | PositionConverted
"""A record of the `credit` stream."""

decode_relayed_effect: Callable[[bytes], RelayedEffect] = msgspec.msgpack.Decoder(RelayedEffect).decode
"""Decode a record of the `credit` stream. Raises one of DECODE_ERRORS if it is malformed."""
