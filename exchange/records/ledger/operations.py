"""Records of the `operations/<process>` streams, and of the clearing partition's `refdata` stream.

Amounts are in minor units. They are positive, except in a reversal's legs, where a debit is negative. An account's
available balance is its total minus the amount held.
"""

from collections.abc import Callable
from typing import Annotated, NamedTuple

import msgspec

from exchange.records.amounts import InputAmount, Scale
from exchange.records.codec import MAX_INT, Options, Payload
from exchange.records.kinds import Kind
from exchange.records.ledger.names import Text
from exchange.records.trading.reference_data import InstrumentSet, LimitSet, ParticipantSet
from exchange.runtime.times import DAY_S, UtcNs

MAX_BINARY_BYTES = 60 * 1024
"""The maximum size of a WebAssembly binary. It leaves room for the rest of the Submission within MAX_PAYLOAD_BYTES."""

MAX_ARGUMENTS = 16

MAX_MEMO_LENGTH = 256
MAX_CHAIN_LENGTH = 64
MAX_HOLD_TIMEOUT_S = 10 * 366 * DAY_S

MAX_CLOCK_LEAD_S = 60
"""How far a submission's `created_at` may be ahead of venue time."""


class RegisterFunction(Payload, frozen=True, tag=Kind.REGISTER_FUNCTION.value):
    """Registers a WebAssembly binary as the next version of a function."""

    name: Text
    binary: Annotated[bytes, msgspec.Meta(max_length=MAX_BINARY_BYTES)]


class RemoveFunction(Payload, frozen=True, tag=Kind.REMOVE_FUNCTION.value):
    """Removes a function. The removal counts as a version, so it raises the function's version number by one."""

    name: Text


class CallFunction(Payload, frozen=True, tag=Kind.CALL_FUNCTION.value):
    """Calls the current version of a function. The function refers to `accounts` and `assets` by index."""

    name: Text
    accounts: Annotated[tuple[Text, ...], msgspec.Meta(max_length=MAX_ARGUMENTS)] = ()
    assets: Annotated[tuple[Text, ...], msgspec.Meta(max_length=MAX_ARGUMENTS)] = ()
    arguments: Annotated[tuple[InputAmount, ...], msgspec.Meta(max_length=MAX_ARGUMENTS)] = ()


class DefineAsset(Payload, frozen=True, tag=Kind.DEFINE_ASSET.value):
    """Defines an asset whose minor unit is 10**-scale. The scale can never change."""

    asset: Text
    scale: Scale


class OpenAccount(Payload, frozen=True, tag=Kind.OPEN_ACCOUNT.value):
    """Opens an account, which can have a balance in any asset."""

    account: Text


class FreezeAccount(Payload, frozen=True, tag=Kind.FREEZE_ACCOUNT.value):
    """Freezes an account.

    Later submissions that would move funds into or out of the account are rejected, unless they are Forced debits. Its
    trades are still booked. From the rules of release 1.2 on, deposits are allowed too.
    """

    account: Text


class UnfreezeAccount(Payload, frozen=True, tag=Kind.UNFREEZE_ACCOUNT.value):
    """Ends the freeze of an account."""

    account: Text


class Deposit(Payload, frozen=True, tag=Kind.DEPOSIT.value):
    """Moves an amount from `@external` to an account."""

    account: Text
    asset: Text
    amount: InputAmount


class Withdrawal(Payload, frozen=True, tag=Kind.WITHDRAWAL.value):
    """Moves an amount from an account's available balance to `@external`."""

    account: Text
    asset: Text
    amount: InputAmount


class Transfer(Payload, frozen=True, tag=Kind.TRANSFER.value):
    """Moves an amount from `source` to `target`. It is taken from the available balance."""

    source: Text
    target: Text
    asset: Text
    amount: InputAmount


class PlaceHold(Payload, frozen=True, tag=Kind.PLACE_HOLD.value):
    """Reserves funds of the account `source` for a later transfer to `target`. `hold` is the new hold's name.

    The hold expires `timeout_s` seconds after this record's sequencing time. 0 means never.
    """

    hold: Text
    source: Text
    target: Text
    asset: Text
    amount: InputAmount
    timeout_s: Annotated[int, msgspec.Meta(ge=0, le=MAX_HOLD_TIMEOUT_S)] = 0


class PostHold(Payload, frozen=True, tag=Kind.POST_HOLD.value):
    """Transfers `amount` from a hold to its target, and releases the rest. If `amount` is None, all is transferred.

    `asset` names the asset in whose minor units the amount is given. If present, it must be the hold's asset.
    """

    hold: Text
    asset: Text | None = None
    amount: InputAmount | None = None


class ReleaseHold(Payload, frozen=True, tag=Kind.RELEASE_HOLD.value):
    """Closes a hold without a transfer."""

    hold: Text


class Leg(NamedTuple):
    """One entry of the transaction that a Reversal undoes. Unlike an Entry, it does not have the resulting balance."""

    account: Text
    asset: Text
    amount: InputAmount


class Reversal(Payload, frozen=True, tag=Kind.REVERSAL.value):
    """Books the opposite of an earlier transaction. A transaction can be reversed only once.

    `transaction` is the id of the original, and `legs` are its entries with a nonzero amount. The transactor keeps no
    history, so the ledger service reads the original from the log and fills in `legs` (see `Transaction.reversal`).
    `legs` is empty if the original cannot be reversed. To recognize a retry, deduplication compares only `transaction`,
    and ignores `legs`.
    """

    transaction: Annotated[int, msgspec.Meta(gt=0, le=MAX_INT)]
    legs: tuple[Leg, ...] = ()


ChainableOperation = (
    OpenAccount | Deposit | Withdrawal | Transfer | PlaceHold | PostHold | ReleaseHold | Reversal | CallFunction
)
"""The operations that a chain may contain."""


class Chain(Payload, frozen=True, tag=Kind.CHAIN.value):
    """Executes operations in order as one transaction. If one is rejected, none takes effect."""

    operations: Annotated[tuple[ChainableOperation, ...], msgspec.Meta(min_length=1, max_length=MAX_CHAIN_LENGTH)]


ForcibleOperation = Withdrawal | Transfer | PostHold | Reversal


class Forced(Payload, frozen=True, tag=Kind.FORCED.value):
    """Executes an operation even if the account that it debits is overdrawn or frozen.

    A withdrawal, a transfer or the posting of a hold still needs sufficient funds. A reversal can be forced only if it
    reverses a deposit, and may then overdraw the account.
    """

    operation: ForcibleOperation


_AdminOperation = DefineAsset | RegisterFunction | RemoveFunction | FreezeAccount | UnfreezeAccount
SingleOperation = ChainableOperation | _AdminOperation
Operation = SingleOperation | Chain | Forced


class Submission(Payload, frozen=True, tag=Kind.SUBMISSION.value):
    """A record of an `operations/<process>` stream. It may not exceed MAX_PAYLOAD_BYTES.

    - `reference`: the idempotency key. If it is empty, the operation is not deduplicated. Each token has its own set of
      references. All Unix users share one set, so that an operator can safely repeat a colleague's command.
    - `submitter`: the name of a token, or `user:NAME` for a Unix user.
    - `memo`: free text, which is only copied to the transaction.
    """

    operation: Operation
    reference: Text = ""
    submitter: Text = ""
    memo: Annotated[str, msgspec.Meta(max_length=MAX_MEMO_LENGTH)] = ""


class SubmissionOptions(Options, frozen=True):
    """The optional settings of a submission.

    - `created_at`: when the submitter first sent the operation, in nanoseconds UTC. If the ledger has forgotten
      references from that time, it cannot recognize a retry, and rejects the operation. Deduplication does not compare
      this time.
    - `shared`: store the reference not only in the token's own set, but also in the set that all Unix users share.
    - `has_more`: more operations of the same request follow. The ledger then keeps its recent references a little
      longer, so that those operations are not rejected as too old.
    - `in_order`: only for a freeze, which normally overtakes the waiting operations on its account. With this option,
      the freeze waits its turn. The ledger service sets it if the same request has an earlier operation on the account.
    """

    created_at: Annotated[UtcNs, msgspec.Meta(ge=0, le=MAX_INT)] | None = None
    shared: bool = False
    has_more: bool = False
    in_order: bool = False


NO_OPTIONS = SubmissionOptions()


class SubmissionWithOptions(Submission, frozen=True, tag=Kind.SUBMISSION_WITH_OPTIONS.value):
    """A Submission with optional settings. It is written only under the rules of release 1.1 or later."""

    options: SubmissionOptions = NO_OPTIONS


def read_options(submission: Submission) -> SubmissionOptions:
    """Return the options of either kind of submission."""
    return submission.options if type(submission) is SubmissionWithOptions else NO_OPTIONS


LedgerRefdata = DefineAsset | LimitSet | ParticipantSet | InstrumentSet
"""A record of the clearing partition's `refdata` stream.

The stream has an InstrumentSet only for the instruments that are cash-settled. The name in a LimitSet is
`remembered_trades`, `rules`, or a field of LedgerLimits.
"""

decode_submission: Callable[[bytes], Submission] = msgspec.msgpack.Decoder(Submission | SubmissionWithOptions).decode
"""Decode and validate a submission. Raises one of DECODE_ERRORS if it is malformed."""

decode_ledger_refdata: Callable[[bytes], LedgerRefdata] = msgspec.msgpack.Decoder(LedgerRefdata).decode
"""Decode and validate a `refdata` record. Raises one of DECODE_ERRORS if it is malformed."""
