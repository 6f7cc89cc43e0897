"""The limits of the transactor, which receives them as records and never as config (architecture, rule 1)."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class LedgerLimits:
    """The transactor's limits. Each is published as a LimitSet record that has the name of its field here."""

    deduplication_window: int = 1_000_000
    """The number of later operations for which a reference or a closed hold is remembered.

    This is the minimum. It can be remembered for up to twice as many operations.
    """
    ledger_accounts: int = 1_000_000
    """Maximum number of accounts. Opening another is rejected, unless it is the account of a participant."""
    ledger_assets: int = 10_000
    """Maximum number of assets. Defining another is rejected, unless an instrument needs it."""
    open_holds: int = 1_000_000
    """Maximum number of open holds. Placing another is rejected."""
    hold_expiries_per_tick: int = 1_000
    """Maximum number of expired holds that one clock tick releases.

    The config gives this limit per 100 ms. It is scaled to the tick interval before it is published.
    """
    remembered_reversals: int = 100_000
    """Number of reversed transactions that are remembered, so that none is reversed twice.

    Beyond the limit, the one with the lowest id is forgotten. The ledger then refuses to reverse any transaction up to
    that id, because it cannot tell whether the transaction is already reversed.
    """
    ledger_functions: int = 256
    """Maximum number of function names, including removed ones. Registering another is rejected."""
    function_values: int = 1_000_000
    """Maximum number of keys in the state of all functions. A call that would add more is rejected."""
