"""The health document: the body of `/health/ready`, which is also part of the monitor's status."""

from msgspec import Struct

OK, DEGRADED, FAILED = "ok", "degraded", "failed"


class Check(Struct, frozen=True):
    """One health check. `age_s` is the time since its position last advanced. `reason` is empty if it is healthy."""

    name: str
    connected: bool
    caught_up: bool
    current: bool
    age_s: float
    reason: str

    @property
    def alive(self) -> bool:
        """Whether the component is working, even if it lags. Each replica pair needs one that is."""
        return self.connected and self.current


class StateDifference(Struct, frozen=True):
    """The earliest known end, `position`, of `partition` at which the replicas' states differ.

    `equal_at` is the last earlier end at which they matched, so they diverged between the two. It is None if the
    reported digests do not go back that far.
    """

    decoder: str
    partition: str
    position: int
    equal_at: int | None

    def __str__(self) -> str:
        before = "" if self.equal_at is None else f", and were equal at {self.equal_at}"
        return f"replica states differ at position {self.position}{before}"


class Health(Struct, frozen=True):
    """Venue health: `ok`, `degraded` (trading, but with lag or reduced redundancy) or `failed` (not trading)."""

    status: str
    checks: tuple[Check, ...]
    state_differences: tuple[StateDifference, ...] = ()
