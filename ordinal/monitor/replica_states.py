"""Compares the state digests that a decoder's replicas report for their latest cuts. Sans-I/O.

Both replicas take cuts at the same positions, so different digests at one position mean that one replica is wrong.
"""

from collections.abc import Mapping

from ordinal.exchange.hosting.process_config import Role
from ordinal.exchange.telemetry.status import DecoderStatus, StateDifference


class ReplicaStates:
    """Keeps each replica's latest digests, even while it is down, and the first difference found."""

    def __init__(self) -> None:
        self._reported: dict[tuple[str, str | None], dict[str | None, tuple[str, Mapping[int, str]]]] = {}
        self.differences: dict[tuple[str, str | None], StateDifference] = {}

    def observe(self, role: Role, status: DecoderStatus | None) -> None:
        """Record the digests in a replica's status, if it has any."""
        if status is None or status.checkpoint is None:
            return
        pair = (role.kind, role.partition)
        replicas = self._reported.setdefault(pair, {})
        replicas[role.tag] = (status.version, status.checkpoint.digests)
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
