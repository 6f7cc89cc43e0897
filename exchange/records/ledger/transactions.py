"""The `transactions` stream: the output of the transactor.

Every input record except a clock tick yields exactly one Transaction. The transactions of one input stream keep the
order of that stream, except that later submissions may overtake a submission that waits for funds. The transactor also
adds transactions of its own: to expire holds, to adjust credit budgets, and to convert the positions in a settled
contract.
"""

from collections.abc import Callable
from enum import IntEnum
from typing import NamedTuple

import msgspec

from exchange.records.amounts import Amount
from exchange.records.codec import Options, Payload
from exchange.records.kinds import Kind
from exchange.records.ledger.names import ROUNDING, TRADES_PREFIX, UNIX_USERS
from exchange.records.ledger.operations import LedgerRefdata, Leg, Operation, Reversal
from exchange.records.ledger.trades import (
    Contract,
    ConvertPositions,
    MarketRecord,
    MaxPriceSet,
    Remainder,
    TradeCorrected,
    TradeExecuted,
)
from exchange.records.platform.epochs import RecordsLost
from exchange.records.platform.venue_time import ClockAccepted
from exchange.records.trading.credit import (
    AdjustBudgets,
    BlockAccount,
    BudgetChanged,
    ParticipantChanged,
    RelayedEffect,
)
from exchange.records.trading.ids import format_trade_id
from exchange.runtime.times import UtcNs

OWN_SOURCE = "transactor"
"""The `source` of the transactions that adjust budgets or convert positions. They have no input record of their own.

Such a transaction's `source_position` is the partition position of the record that the transactor was processing at the
time.
"""

ENTRIES_BEFORE_FEES = 4
MAX_ENTRIES = 256
MAX_TRANSACTION_BYTES = 128 * 1024
"""The maximum size of an encoded transaction. It must not exceed the streams' limit `record_bytes`."""


class Status(IntEnum):
    """Whether a transaction took effect and, if not, why.

    If several statuses apply to a built-in operation, the one listed first in this class is reported. A chain has the
    status of its first rejected operation. A function call has the status of the first failure that occurs.
    """

    OK = 0

    MALFORMED = 1
    """The input record cannot be decoded, or does not belong in its stream."""
    DUPLICATE = 2
    """This is a retry: the reference has already been used for the same operation. The first outcome stands."""
    REFERENCE_CONFLICT = 3
    """The reference was used for a different operation."""
    TOO_OLD = 5
    """The ledger has forgotten references as old as `created_at`, so it cannot tell whether this is a retry."""
    CREATED_IN_FUTURE = 6
    """`created_at` is more than a minute ahead of venue time."""
    QUARANTINED = 4
    """The operator quarantined the input record."""

    INVALID_NAME = 10
    """The name of a new account, asset, hold or function is not allowed, or a LimitSet names an unknown limit."""
    INVALID_AMOUNT = 11
    """The amount is not between 1 and 2**127 - 1 minor units."""
    RESERVED = 12
    """The operation names `@external`, `@rounding` or `@settlement`, or calls `trade_fee`."""
    SAME_ACCOUNT = 13
    UNKNOWN_ACCOUNT = 14
    UNKNOWN_ASSET = 15
    ACCOUNT_EXISTS = 16
    ASSET_EXISTS = 17
    """The asset is already defined with another scale."""
    CONTRACT_ASSET = 18
    """The asset is a cash-settled contract. Only trades and its settlement may change positions in it."""

    HOLD_EXISTS = 20
    """An open or recently closed hold has this name."""
    UNKNOWN_HOLD = 21
    HOLD_POSTED = 22
    HOLD_RELEASED = 23
    HOLD_EXPIRED = 24
    ASSET_MISMATCH = 25
    """The hold is in another asset."""
    EXCEEDS_HOLD = 26

    UNKNOWN_TRANSACTION = 30
    NOT_REVERSIBLE = 31
    """The transaction to reverse moved no funds, or is a trade or a conversion of positions.

    A forced reversal also gets this status if the transaction is not a deposit.
    """
    TOO_OLD_TO_REVERSE = 32
    """The ledger no longer remembers whether the transaction was reversed."""
    ALREADY_REVERSED = 33

    UNKNOWN_FUNCTION = 40
    INVALID_FUNCTION = 41
    FUNCTION_TRAPPED = 42
    OUT_OF_FUEL = 43
    FUNCTION_REJECTED = 44
    """The function returned a non-zero status."""

    ACCOUNT_FROZEN = 49
    """The operation would debit a frozen account, transfer funds to it, or make it the source or target of a hold."""
    LIMIT_EXCEEDED = 50
    """A table of the ledger is full, or the transaction is too large. Its size in bytes is checked last."""
    UNBALANCED = 51
    """The entries do not sum to zero in every asset."""
    INSUFFICIENT_FUNDS = 52
    """The operation would reduce an available balance to less than zero."""
    OVERFLOW = 53
    """An amount or a balance would leave the 128-bit range."""
    ACCOUNT_OVERDRAWN = 54
    """The operation would take or hold funds of a participant that is beyond its credit line in any asset."""


class AlertReason(IntEnum):
    """Why a transaction needs the operator's attention."""

    OVERDRAFT = 1
    """A balance has gone beyond its credit line, through a trade, a settlement, a forced reversal or new settings."""
    OUT_OF_RANGE = 2
    """An amount or a balance is outside the 128-bit range. The ledger has still booked it without loss of precision."""
    FEE_FAILED = 4
    """The fee function failed, so the trade was booked without fees."""
    NOT_BOOKED = 5
    """A record that may be a trade was malformed or quarantined."""


class FunctionChanged(Payload, frozen=True, tag=Kind.FUNCTION_CHANGED.value):
    """A function has a new version, counted from 1. `digest` is the binary's SHA-256, or None after a removal."""

    name: str
    version: int
    digest: bytes | None


class ValueSet(Payload, frozen=True, tag=Kind.VALUE_SET.value):
    """A function changed its key-value state. `account` and `asset` may be empty. The value 0 deletes the key."""

    function: str
    account: str
    asset: str
    key: int
    value: Amount


class FunctionRun(NamedTuple):
    """A function that ran in a transaction.

    `code` is the status that it returned. It is also 0 if the function did not return, for example after a trap.
    """

    name: str
    version: int
    digest: bytes
    code: int


class Entry(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """A change of one balance. `amount` is added to the total, and is 0 if only the amount held changes.

    `total` and `held` are the resulting balance. `held` includes any collateral. `previous` is the id of the last
    earlier transaction that has an entry for this account, in any asset. It is 0 if there is none.
    """

    account: str
    asset: str
    amount: Amount
    total: Amount
    held: Amount
    previous: int


class AssetDefined(Payload, frozen=True, tag=Kind.ASSET_DEFINED.value):
    """An asset now exists."""

    asset: str
    scale: int


class AccountOpened(Payload, frozen=True, tag=Kind.ACCOUNT_OPENED.value):
    """An account now exists."""

    account: str


class FreezeChanged(Payload, frozen=True, tag=Kind.FREEZE_CHANGED.value):
    """An account was frozen or unfrozen."""

    account: str
    frozen: bool


class Hold(Payload, frozen=True, tag=Kind.HOLD.value):
    """A hold was placed.

    It expires `timeout_s` seconds later, at `expires_at` in nanoseconds UTC. Both are 0 if it never expires.
    """

    name: str
    source: str
    target: str
    asset: str
    amount: Amount
    expires_at: UtcNs = 0
    timeout_s: int = 0


class HoldClosed(Payload, frozen=True, tag=Kind.HOLD_CLOSED.value):
    """A hold was closed. `outcome` is HOLD_POSTED, HOLD_RELEASED or HOLD_EXPIRED."""

    name: str
    outcome: Status


class TransactionReversed(Payload, frozen=True, tag=Kind.TRANSACTION_REVERSED.value):
    """An earlier transaction was reversed."""

    transaction: int


Effect = (
    AssetDefined
    | AccountOpened
    | FreezeChanged
    | Hold
    | HoldClosed
    | TransactionReversed
    | FunctionChanged
    | ValueSet
    | BudgetChanged
    | RelayedEffect
    | ParticipantChanged
    | Contract
    | MaxPriceSet
    | Remainder
)
"""A change of state other than a balance."""


class ExpireHold(Payload, frozen=True, tag=Kind.EXPIRE_HOLD.value):
    """The operation of a transaction that releases an expired hold. A clock tick causes it."""

    hold: str


class Alert(NamedTuple):
    """A problem with a transaction. `account` and `asset` are empty if they do not apply."""

    reason: AlertReason
    account: str
    asset: str
    text: str


class Details(Options, frozen=True):
    """The optional parts of a transaction. A successful transfer usually has none.

    - `effects`: applied in order, before the entries.
    - `functions`: the WebAssembly functions that ran, even if the transaction was rejected.
    - `previous_alert`: the id of the previous transaction with alerts, or 0. It is set only if this one has alerts.
    - `text`: explains a reject.
    - `failed_index`: the rejected operation of a chain, counted from 0.
    - `first_id`, `first_status`: the transaction that first used the reference, for DUPLICATE and REFERENCE_CONFLICT.
    - `memo`: the submitter's text.
    - `shared`: the submitter is a token that uses the shared set of references.
    """

    effects: tuple[Effect, ...] = ()
    functions: tuple[FunctionRun, ...] = ()
    alerts: tuple[Alert, ...] = ()
    previous_alert: int | None = None
    text: str | None = None
    failed_index: int | None = None
    first_id: int | None = None
    first_status: Status | None = None
    memo: str = ""
    shared: bool = False


NO_DETAILS = Details()

AnyOperation = (
    Operation
    | LedgerRefdata
    | MarketRecord
    | ExpireHold
    | AdjustBudgets
    | BlockAccount
    | ConvertPositions
    | RecordsLost
    | ClockAccepted
)
"""Everything that can cause a transaction. Submitters can send only an Operation."""


class Transaction(Payload, frozen=True, tag=Kind.TRANSACTION.value):
    """The whole outcome of one operation. Unless the status is OK, it has no entries and no effects.

    - `id` is one more than the previous id. After a data loss, it jumps to the `next_id` of the RecordsLost.
    - `time` is the sequencing time of the input record, in nanoseconds UTC.
    - `source` and `source_position` are the stream and the stream position of the input record.
    - `operation` is None if the input record was not decoded.
    - `previous_use` lets a query find a transaction by its reference (decision 54). References are hashed to buckets,
      and the transactions of each bucket form a linked list. This field is the id of the previous transaction in the
      list, or 0. It is None unless this transaction is the first to use its reference.

    A trade's first four entries are the buyer's base, the seller's base, the buyer's quote and the seller's quote. If
    those do not sum to zero, entries of `@rounding` follow. Any further entries are fees. A bust has the same order. A
    correction has four reversed entries, four new ones, `@rounding`, the reversed fees and the new fees.
    """

    id: int
    time: UtcNs
    source: str
    source_position: int
    reference: str
    submitter: str
    operation: AnyOperation | None
    status: Status
    entries: tuple[Entry, ...] = ()
    details: Details = NO_DETAILS
    previous_use: int | None = None

    @property
    def trade_id(self) -> str | None:
        """The SecondaryExecID(527) of a trade, bust or correction, or None for any other operation."""
        if not isinstance(self.operation, TradeExecuted):
            return None
        return format_trade_id(self.source.removeprefix(TRADES_PREFIX), self.operation.cause, self.operation.number)

    @property
    def has_shared_reference(self) -> bool:
        """Whether the transaction's reference is in the set of references that all Unix users and some tokens share."""
        return bool(self.reference) and (self.details.shared or self.submitter.startswith(UNIX_USERS))

    def is_fee(self, index: int) -> bool:
        """Return whether `entries[index]` is a trade fee."""
        if not isinstance(self.operation, TradeExecuted):
            return False
        return index >= count_entries_before_fees(self.operation) and self.entries[index].account != ROUNDING

    def reversal(self) -> Reversal:
        """Return the operation that reverses this transaction.

        For a trade or a conversion of positions, the result has no legs, and the transactor will reject it. The way to
        undo a trade is a bust.
        """
        entries = () if isinstance(self.operation, TradeExecuted | ConvertPositions) else self.entries
        return Reversal(self.id, tuple(Leg(each.account, each.asset, each.amount) for each in entries if each.amount))


def count_entries_before_fees(trade: TradeExecuted) -> int:
    """Return the number of entries that exchange a trade's assets. Any later entries are fees or rounding."""
    return 2 * ENTRIES_BEFORE_FEES if type(trade) is TradeCorrected else ENTRIES_BEFORE_FEES


def next_transaction_id(last_id: int, operation: AnyOperation | None) -> int:
    """Return the id of the transaction that follows `last_id`."""
    return max(last_id + 1, operation.next_id) if type(operation) is RecordsLost else last_id + 1


decode_transaction: Callable[[bytes], Transaction] = msgspec.msgpack.Decoder(Transaction).decode
"""Decode a transaction. Raises one of DECODE_ERRORS if it is malformed."""
