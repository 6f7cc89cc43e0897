"""Compares the state digests that a decoder's replicas report for their latest cuts. Sans-I/O.

Both replicas take cuts at the same positions, so different digests at one position mean that one replica is wrong.
"""

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any

from exchange.hosting.process_config import Role
from exchange.telemetry.status import ProcessStatus


@dataclass(frozen=True, slots=True)
class StateDifference:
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

    def to_json(self) -> dict[str, Any]:
        """Return the entry for `/health/ready`."""
        return asdict(self)


class ReplicaStates:
    """Keeps each replica's latest digests, even while it is down, and the first difference found."""

    def __init__(self) -> None:
        self._reported: dict[tuple[str, str | None], dict[str | None, tuple[str, Mapping[int, str]]]] = {}
        self.differences: dict[tuple[str, str | None], StateDifference] = {}

    def observe(self, role: Role, status: ProcessStatus | None) -> None:
        """Record the digests in a replica's status, if it has any."""
        if status is None or "digests" not in status:
            return
        pair = (role.kind, role.partition)
        replicas = self._reported.setdefault(pair, {})
        replicas[role.tag] = (status["version"], dict(status["digests"]))
        if len(replicas) == 2:
            self._compare(pair, *replicas.values())

    def _compare(
        self, pair: tuple[str, str | None], one: tuple[str, Mapping[int, str]], other: tuple[str, Mapping[int, str]]
    ) -> None:
        (version, digests), (other_version, others) = one, other
        # Different versions may encode the same state differently.
        common = sorted(digests.keys() & others.keys()) if version == other_version else []
        differing = [end for end in common if digests[end] != others[end]]
        if not differing:
            self.differences.pop(pair, None)
        elif pair not in self.differences:
            equal_at = max((end for end in common if end < differing[0]), default=None)
            self.differences[pair] = StateDifference(pair[0], str(pair[1]), differing[0], equal_at)
