"""The limits of the transactor, which receives them as records and never as config (architecture, rule 1)."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class LedgerLimits:
    """Each limit is published as a LimitSet record with the field's name."""

    deduplication_window: int = 1_000_000
    """Number of later operations for which a reference or a closed hold is remembered. It may stay twice as long."""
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

    Beyond the limit, the one with the lowest id is forgotten. No transaction up to that id can then be reversed.
    """
    ledger_functions: int = 256
    """Maximum number of function names, including removed ones. Registering another is rejected."""
    function_values: int = 1_000_000
    """Maximum number of keys in the state of all functions. A call that would add more is rejected."""
