"""The outcomes of a transaction. Values are persisted and never change meaning."""

from enum import IntEnum


class Status(IntEnum):
    """Whether a transaction took effect and, if not, why.

    If several statuses apply to a built-in operation, the first in this class is reported. A chain has the status of
    its first rejected operation. A function call has the status of the first failure that occurs.
    """

    OK = 0

    MALFORMED = 1
    """The input record cannot be decoded, or does not belong in its stream."""
    DUPLICATE = 2
    """The reference was used for the same operation. The first outcome stands."""
    REFERENCE_CONFLICT = 3
    """The reference was used for a different operation."""
    QUARANTINED = 4
    """The operator quarantined the input record."""

    INVALID_NAME = 10
    """The name of a new account, asset, hold or function is not allowed, or a limit is unknown."""
    INVALID_AMOUNT = 11
    """The amount is not between 1 and 2**127 - 1 minor units."""
    RESERVED = 12
    """The operation names `@external` or `@rounding`, or calls `trade_fee`."""
    SAME_ACCOUNT = 13
    UNKNOWN_ACCOUNT = 14
    UNKNOWN_ASSET = 15
    ACCOUNT_EXISTS = 16
    ASSET_EXISTS = 17
    """The asset is already defined with another scale."""
    UNKNOWN_BUDGET = 18
    """The account is not a credit-checked participant, or no instrument uses the asset."""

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
    """The transaction moved nothing, or is a trade."""
    TOO_OLD_TO_REVERSE = 32
    """The ledger no longer remembers whether the transaction was reversed."""
    ALREADY_REVERSED = 33

    UNKNOWN_FUNCTION = 40
    INVALID_FUNCTION = 41
    FUNCTION_TRAPPED = 42
    OUT_OF_FUEL = 43
    FUNCTION_REJECTED = 44
    """The function returned a non-zero status."""

    LIMIT_EXCEEDED = 50
    """A table of the ledger is full, or the transaction is too large. Its size is checked last."""
    UNBALANCED = 51
    """The entries do not sum to zero in every asset."""
    INSUFFICIENT_FUNDS = 52
    """The operation would reduce an available balance to less than zero."""
    OVERFLOW = 53
    """An amount or a balance would leave the 128-bit range."""


class AlertReason(IntEnum):
    """Why a trade needs the operator's attention."""

    OVERDRAFT = 1
    """The trade reduced an available balance to less than zero."""
    OUT_OF_RANGE = 2
    """An amount or a balance is outside the 128-bit range. It is still exact."""
    FEE_FAILED = 4
    """The fee function failed, so the trade was booked without fees."""
    NOT_BOOKED = 5
    """A record that may be a trade was malformed or quarantined."""
