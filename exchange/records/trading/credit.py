"""Records of pre-trade credit (docs/internals/credit.md).

A budget is the amount of one asset that a participant may spend in one symbol partition. Its amounts are exact
(exchange.records.amounts), so the matcher never rounds.
"""

from collections.abc import Callable
from typing import Annotated

import msgspec

from exchange.records.amounts import Amount, Scale, WideAmount
from exchange.records.codec import Payload
from exchange.records.kinds import Kind

_Name = Annotated[str, msgspec.Meta(max_length=32)]
"""A participant, an asset of an instrument, or a symbol partition."""
_SignedText = Annotated[str, msgspec.Meta(pattern=r"\A-?[0-9]{1,150}(\.[0-9]{1,18})?\Z")]

CREDIT = "credit"
"""The stream of a symbol partition in which the risk decoder relays the ledger's instructions to the matcher."""


class CreditRecord(Payload, frozen=True):
    """The base of records about one asset of a credit-checked participant, whose name is also its `account`."""

    account: _Name
    asset: _Name


class BudgetRequested(CreditRecord, frozen=True, tag=Kind.BUDGET_REQUESTED.value):
    """The matcher asks for `amount` more or, if that is None, for all free funds.

    `request` is the position of the record that made it ask, such as an order.
    """

    request: int
    amount: WideAmount | None


class BudgetReturned(CreditRecord, frozen=True, tag=Kind.BUDGET_RETURNED.value):
    """The matcher gives up `amount`, which may be 0, and its open orders need `reserved` of the rest.

    `recall` identifies the RecallBudget that this answers. It is 0 for a change of `reserved`, and after a close-out.
    """

    amount: WideAmount
    reserved: WideAmount
    recall: int


class BudgetsClosed(Payload, frozen=True, tag=Kind.BUDGETS_CLOSED.value):
    """The matcher no longer checks a participant, and has dropped its budgets."""

    account: _Name


class PositionReported(CreditRecord, frozen=True, tag=Kind.POSITION_REPORTED.value):
    """The matcher takes the exact quantity `position` as the account's position in the contract `asset`.

    It reports that after a move or a reset of the budgets. Otherwise its trades show the position.
    """

    position: WideAmount


class GrantBudget(CreditRecord, frozen=True, tag=Kind.GRANT_BUDGET.value):
    """An effect: adds `amount` to the budget in `partition`, in response to the BudgetRequested `request`.

    `is_short` means that the account has no more free funds anywhere. `scale` is the asset's number of decimal places,
    which the matcher needs for the text of a reject. The amount is never negative.
    """

    partition: _Name
    request: int
    amount: WideAmount
    scale: Scale
    is_short: bool = False
    is_frozen: bool = False


class RevokeBudget(CreditRecord, frozen=True, tag=Kind.REVOKE_BUDGET.value):
    """An effect: takes `amount`, which the account no longer has, from the budget in `partition`.

    It needs no response. `request` is the budget's latest BudgetRequested, and the amount is never negative.
    """

    partition: _Name
    request: int
    amount: WideAmount


class RecallBudget(CreditRecord, frozen=True, tag=Kind.RECALL_BUDGET.value):
    """An effect: asks the matcher of `partition` for its unused budget. `recall` is the id of this transaction."""

    partition: _Name
    recall: int


class BlockOrders(Payload, frozen=True, tag=Kind.BLOCK_ORDERS.value):
    """An effect: the matcher of `partition` cancels the orders of an account that is overdrawn or frozen.

    `request` is the account's latest BudgetRequested there. The requests that have been parked up to that position are
    rejected with the text `detail`. The account is left without a budget, so each later order asks the ledger again.
    """

    account: _Name
    partition: _Name
    request: int
    detail: Annotated[str, msgspec.Meta(max_length=256)]


class BlockAccount(Payload, frozen=True, tag=Kind.BLOCK_ACCOUNT.value):
    """The operation of a transaction that tells the matchers to cancel the orders of a newly blocked account."""

    account: _Name


class AdjustBudgets(CreditRecord, frozen=True, tag=Kind.ADJUST_BUDGETS.value):
    """The operation of a transaction in which the transactor grants, revokes or recalls budgets."""


class BudgetChanged(CreditRecord, frozen=True, tag=Kind.BUDGET_CHANGED.value):
    """An effect: the ledger's record of a budget, with its latest request and the last reported `reserved`."""

    partition: str
    request: int
    amount: Amount = 0
    reserved: Amount = 0


class ParticipantChanged(Payload, frozen=True, tag=Kind.PARTICIPANT_CHANGED.value):
    """An effect: an account belongs to a participant, whose balances may fall below zero by `credit_lines`.

    The lines are in minor units, by asset.
    """

    account: str
    credit_lines: dict[str, Amount] = {}


class PositionConverted(CreditRecord, frozen=True, tag=Kind.POSITION_CONVERTED.value):
    """An effect: the ledger has closed the account's `position` in the contract `asset`, and booked `payment`.

    The matcher of `partition` passes it on to the participant. The amounts are decimal text, and negative for a short
    position. `price` and `payment` are in the asset `quote`.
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
