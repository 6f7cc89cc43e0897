"""Whether the copies of a decoder have the same state: each tells the digests of its newest ones.

Cuts lie at the same positions for both copies, so one position with two digests means that one copy is wrong. Pure.
"""

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any

from exchange.hosting.process_config import Role
from exchange.telemetry.status import ProcessStatus


@dataclass(frozen=True, slots=True)
class StateDifference:
    """The copies' states differ at the end `position` of `partition`, the first one known to.

    `equal_at` is the last end below it at which they were equal: the record that parted them lies between. None: it
    lies further back than the copies tell.
    """

    decoder: str
    partition: str
    position: int
    equal_at: int | None

    def __str__(self) -> str:
        before = "" if self.equal_at is None else f", and were equal at {self.equal_at}"
        return f"the states of its copies differ at position {self.position}{before}"

    def to_json(self) -> dict[str, Any]:
        """What `/health/ready` answers."""
        return asdict(self)


class ReplicaStates:
    """Remembers what each copy told last, so that a copy that is away still counts, and the first difference found."""

    def __init__(self) -> None:
        self._told: dict[tuple[str, str | None], dict[str | None, tuple[str, Mapping[int, str]]]] = {}
        self.differences: dict[tuple[str, str | None], StateDifference] = {}

    def observe(self, role: Role, fact: ProcessStatus | None) -> None:
        """Take what a copy says of itself, if it says anything."""
        if fact is None or "digests" not in fact:
            return
        pair = (role.kind, role.partition)
        copies = self._told.setdefault(pair, {})
        copies[role.tag] = (fact["version"], dict(fact["digests"]))
        if len(copies) == 2:
            self._compare(pair, *copies.values())

    def _compare(
        self, pair: tuple[str, str | None], one: tuple[str, Mapping[int, str]], other: tuple[str, Mapping[int, str]]
    ) -> None:
        (version, digests), (other_version, others) = one, other
        # Another version may spell the same state in other bytes.
        common = sorted(digests.keys() & others.keys()) if version == other_version else []
        differing = [end for end in common if digests[end] != others[end]]
        if not differing:
            self.differences.pop(pair, None)
        elif pair not in self.differences:
            equal_at = max((end for end in common if end < differing[0]), default=None)
            self.differences[pair] = StateDifference(pair[0], str(pair[1]), differing[0], equal_at)
