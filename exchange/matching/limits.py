"""The `[limits]` keys that apply to the matcher.

The matcher receives them as records, and never reads the config (architecture, rule 1).
"""

from dataclasses import dataclass

from exchange.decoding.trade_window import REMEMBERED_TRADES
from exchange.matching.cl_ord_ids import REMEMBERED_ORDERS
from exchange.matching.id_aging import REMEMBERED_ORDER_DAYS


@dataclass(frozen=True, slots=True)
class MatcherLimits:
    """Each limit is published as a LimitSet record with the field's name."""

    remembered_orders: int = REMEMBERED_ORDERS
    """Minimum number of used ClOrdIDs kept for duplicate detection, per participant and symbol partition."""
    remembered_order_days: int = REMEMBERED_ORDER_DAYS
    """Trading days after which a used ClOrdID may be forgotten. A participant's latest ones are kept at any age."""
    remembered_trades: int = REMEMBERED_TRADES
    """Number of latest trades that can be busted or corrected, per symbol partition. The ledger has the same limit."""
    max_open_orders: int = 2_000
    """Maximum open orders per symbol partition, for a participant that has no `max_open_orders` of its own."""
    records_per_s: int = 5_000
    """Records that a participant may cause per second and symbol partition.

    Beyond that rate, its new orders and replaces, for example, are rejected as THROTTLED. Cancels of single orders are
    not.
    """
    stall_timeout_ms: int = 3_000
    """Maximum lag of a symbol partition. Beyond it, new orders and replaces are rejected."""
    tick_interval_ms: int = 1_000
    """Interval between clock ticks. It determines the CPU use and the log growth of an idle venue."""
