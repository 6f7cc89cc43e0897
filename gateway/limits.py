"""The `[limits]` keys of a gateway's order flow (architecture, rule 15)."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class GatewayLimits:
    """Limits that are not part of the FIX session layer."""

    in_flight_orders: int = 10_000
    """Maximum unanswered requests per session. The gateway then stops reading until half are answered."""
    cpus_awake_ms: int = 1_000
    """Time after the last order for which CPUs are kept awake. A value below 100 disables this."""
