"""The limits of the transactor, which receives them as records and never as config (architecture, rule 1)."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class LedgerLimits:
    """Each limit is published as a LimitSet record with the field's name."""

    deduplication_window: int = 1_000_000
    """How long a reference or a closed hold is remembered, as a number of later operations.

    This is the minimum. It may be remembered for up to twice as many.
    """
    ledger_accounts: int = 1_000_000
    """Maximum number of accounts. Opening another is rejected, unless it is the account of a participant."""
    ledger_assets: int = 10_000
    """Maximum number of assets. Defining another is rejected, unless an instrument needs it."""
    open_holds: int = 1_000_000
    """Maximum number of open holds. Placing another is rejected."""
    hold_expiries_per_tick: int = 1_000
    """Maximum number of expired holds that one clock tick releases. The default assumes a tick every 100 ms."""
    remembered_reversals: int = 100_000
    """Number of reversed transactions that are remembered, so that none is reversed twice.

    Beyond the limit, the one with the lowest id is forgotten. The ledger then refuses to reverse any transaction up to
    that id, because it cannot tell whether that has been done already.
    """
    ledger_functions: int = 256
    """Maximum number of function names, including removed ones. Registering another is rejected."""
    function_values: int = 1_000_000
    """Maximum number of keys in the state of all functions. A call that would add more is rejected."""
