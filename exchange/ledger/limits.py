"""The limits of the transactor, which receives them as records and never as config (architecture, rule 1)."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class LedgerLimits:
    """Each limit is published as a LimitSet record with the field's name."""

    deduplication_window: int = 1_000_000
    """References and the names of closed holds are remembered for between one and two times this many operations."""
    ledger_accounts: int = 1_000_000
    """Maximum number of accounts. Opening another is rejected, except for a participant."""
    ledger_assets: int = 10_000
    """Maximum number of assets. Defining another is rejected, except for an instrument."""
    open_holds: int = 1_000_000
    """Maximum number of open holds. Placing another is rejected."""
    hold_expiries_per_tick: int = 1_000
    """Maximum holds that a clock tick releases; the rest follow later. The default is for a tick every 100 ms."""
    remembered_reversals: int = 100_000
    """Number of reversed ids kept. Beyond it the lowest is dropped, and no transaction up to it can be reversed."""
    ledger_functions: int = 256
    """Maximum number of function names, including removed ones. Registering another is rejected."""
    function_values: int = 1_000_000
    """Maximum number of keys in the state of all functions. A call that would add more is rejected."""
