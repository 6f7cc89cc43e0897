"""The JSON form of the operations that a client submits. Docstrings appear in the OpenAPI document.

These classes are written out, not generated from the records, so that type checkers and editors can see them.
"""

import re
import secrets
from collections.abc import Iterable
from datetime import datetime
from functools import cache
from typing import Annotated, Literal, get_args

from msgspec import Meta, structs

from exchange.records.amounts import Scale
from exchange.records.codec import MAX_INT
from exchange.records.ledger.names import ASSET_PATTERN, MAX_TEXT_LENGTH, NAME_PATTERN
from exchange.records.ledger.operations import (
    MAX_ARGUMENTS,
    MAX_CHAIN_LENGTH,
    MAX_HOLD_TIMEOUT_S,
    MAX_MEMO_LENGTH,
)
from ordinal.api.schemas import Request

AMOUNT_PATTERN = r"(0|[1-9][0-9]{0,38})(?:\.([0-9]{1,38}))?"
INTEGER_PATTERN = r"0|-?[1-9][0-9]{0,38}"


def _document_pattern(pattern: str, description: str) -> Meta:
    # The converter checks these patterns, because its errors name the value and Python's `$` allows a final newline.
    return Meta(description=description, extra_json_schema={"pattern": f"^(?:{pattern})$"})


Name = Annotated[str, Meta(min_length=1, max_length=MAX_TEXT_LENGTH)]
NewName = Annotated[str, _document_pattern(NAME_PATTERN, "A name that is not yet in use.")]
Amount = Annotated[str, _document_pattern(AMOUNT_PATTERN, "Positive decimal text, exact at the asset's scale.")]
Integer = Annotated[str, _document_pattern(INTEGER_PATTERN, "A signed 128-bit integer as text. It is not scaled.")]
Force = Annotated[
    bool,
    Meta(description="Debit an overdrawn or frozen account. Needs admin permission. Not in a chain."),
]
TransactionId = Annotated[int, Meta(ge=1, le=MAX_INT)]
Wait = Literal["computed", "committed", "readable"]


@cache
def format_type(class_name: str) -> str:
    """Return the JSON `type` of a class: `PlaceHold` is `place_hold`."""
    return re.sub("(?<=.)(?=[A-Z])", "_", class_name).lower()


class _Tagged(Request, frozen=True, tag=format_type):
    pass


class DefineAsset(_Tagged, frozen=True):
    """Defines an asset with `scale` decimal places. Needs admin permission."""

    asset: Annotated[str, _document_pattern(ASSET_PATTERN, "A name that is not yet in use. It may be any symbol.")]
    scale: Scale


class OpenAccount(_Tagged, frozen=True):
    """Opens an account, which can have a balance in any asset."""

    account: NewName


class FreezeAccount(_Tagged, frozen=True):
    """Rejects the later operations that would debit or credit an account, except deposits. Needs admin permission."""

    account: Name


class UnfreezeAccount(_Tagged, frozen=True):
    """Ends the freeze of an account. Needs admin permission."""

    account: Name


class Deposit(_Tagged, frozen=True):
    """Moves an amount from `@external` to an account."""

    account: Name
    amount: Amount
    asset: Name


class Withdrawal(_Tagged, frozen=True):
    """Moves an amount from an account to `@external`."""

    account: Name
    amount: Amount
    asset: Name
    force: Force = False


class Transfer(_Tagged, frozen=True):
    """Moves an amount from `source` to `target`."""

    source: Name
    target: Name
    amount: Amount
    asset: Name
    force: Force = False


class PlaceHold(_Tagged, frozen=True):
    """Reserves an amount of `source` for `target`. The hold expires after `timeout_s` seconds, unless that is 0."""

    hold: NewName
    source: Name
    target: Name
    amount: Amount
    asset: Name
    timeout_s: Annotated[int, Meta(ge=0, le=MAX_HOLD_TIMEOUT_S)] = 0


class PostHold(_Tagged, frozen=True):
    """Transfers a hold. With `amount` and `asset`, transfers that part and releases the rest."""

    hold: Name
    amount: Amount | None = None
    asset: Name | None = None
    force: Force = False


class ReleaseHold(_Tagged, frozen=True):
    """Closes a hold without a transfer."""

    hold: Name


class Reversal(_Tagged, frozen=True):
    """Books the opposite of an earlier transaction, at most once.

    `force` reverses a deposit even if it has been spent or the account is frozen. It is not allowed in a chain.
    """

    transaction: TransactionId
    force: bool = False


class RegisterFunction(_Tagged, frozen=True):
    """Registers WebAssembly, in binary or text format, as the next version of a function. Needs admin permission."""

    name: NewName
    module: bytes


class RemoveFunction(_Tagged, frozen=True):
    """Removes a function. Needs admin permission."""

    name: Name


class CallFunction(_Tagged, frozen=True):
    """Calls a function, which can use only the given accounts and assets."""

    name: Name
    accounts: Annotated[tuple[Name, ...], Meta(max_length=MAX_ARGUMENTS)] = ()
    assets: Annotated[tuple[Name, ...], Meta(max_length=MAX_ARGUMENTS)] = ()
    arguments: Annotated[tuple[Integer, ...], Meta(max_length=MAX_ARGUMENTS)] = ()


ChainableOperation = (
    Transfer | CallFunction | Deposit | Withdrawal | OpenAccount | PlaceHold | PostHold | ReleaseHold | Reversal
)
"""The operations that a chain may contain."""


class Chain(_Tagged, frozen=True):
    """Executes operations in order as one transaction. If one is rejected, none takes effect."""

    operations: Annotated[tuple[ChainableOperation, ...], Meta(min_length=1, max_length=MAX_CHAIN_LENGTH)]


ForcibleOperation = Withdrawal | Transfer | PostHold | Reversal
AdminOperation = DefineAsset | RegisterFunction | RemoveFunction | FreezeAccount | UnfreezeAccount
Operation = ChainableOperation | Chain | AdminOperation


class Submission(Request, frozen=True):
    """An operation and its idempotency key. Repeating a `reference` with the same token returns the first outcome.

    `memo` is free text for the transaction and the statements. Every token that may read the transaction sees it.
    `created_at` is the time of the first attempt, and must stay the same in a retry. The ledger then rejects the retry
    as `too_old` if it may have forgotten the reference. Without the time, it searches its log for the reference.
    """

    operation: Operation
    reference: Name | None = None
    memo: Annotated[str, Meta(max_length=MAX_MEMO_LENGTH)] = ""
    created_at: Annotated[datetime, Meta(tz=True)] | None = None


Batch = Annotated[list[Submission], Meta(min_length=1)]


def _list_types(union: object) -> str:
    return ", ".join(sorted(format_type(each.__name__) for each in get_args(union)))


REMEDIES = {
    r"\.created_at`$": 'give a time with its zone, such as "2026-06-30T12:00:00Z"',
    r"Expected `str.*got `(int|float)`": "put the number in double quotes",
    r"\.operation\.type`$": f"allowed: {_list_types(Operation)}",
    r"\]\.type`$": f"allowed in a chain: {_list_types(ChainableOperation)}",
    r"unknown field `type`": 'wrap the operation in {"operation": ...}',
    r"unknown field `(memo|reference|created_at)`": 'put it beside "operation", not inside',
    r"\$\.wait`$": f"allowed: {', '.join(get_args(Wait))}",
}
"""Remedies for common mistakes in a submission, by a pattern in the error message."""


def generate_reference() -> str:
    """Return a random reference."""
    return secrets.token_hex(12)


def add_references(batch: Iterable[Submission | Operation], prefix: str) -> list[Submission]:
    """Return submissions that are safe to repeat: an item without a reference gets `PREFIX/INDEX`."""
    submissions = (item if isinstance(item, Submission) else Submission(item) for item in batch)
    return [
        structs.replace(item, reference=f"{prefix}/{index}") if item.reference is None else item
        for index, item in enumerate(submissions)
    ]


def add_time(batch: Iterable[Submission], created_at: datetime | None) -> list[Submission]:
    """Return the submissions, with `created_at` in those that have no time."""
    return [Submission(item.operation, item.reference, item.memo, item.created_at or created_at) for item in batch]
