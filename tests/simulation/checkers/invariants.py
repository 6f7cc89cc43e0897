"""Checks the invariants of each running matcher, at each of its checkpoints and at the end of the run.

Unlike a replay of the final log, this also sees restored replicas, and input that a crash has lost.
"""

from collections.abc import Iterator

from exchange.decoding.decoder import Part
from exchange.matching.matcher import Matcher
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.hosting import Replacement


class InvariantWatch:
    """Collects the violations during a run. An exception in a snapshot would only be logged."""

    def __init__(self) -> None:
        self._violations: list[str] = []

    def replacements(self) -> Iterator[Replacement]:
        """Yield the patch that intercepts snapshots."""
        original = Matcher.snapshot

        def snapshot(matcher: Matcher) -> Iterator[Part]:
            self._inspect(matcher, "at a checkpoint")
            return original(matcher)

        yield Matcher, "snapshot", snapshot

    def check(self, evidence: Evidence) -> None:
        """Raise AssertionError for the first violation."""
        for _, _, decoder in evidence.decoders:
            if isinstance(decoder, Matcher):
                self._inspect(decoder, "at the end")
        assert not self._violations, self._violations[0]

    def _inspect(self, matcher: Matcher, moment: str) -> None:
        if violation := matcher.find_violation():
            self._violations.append(f"{moment}, {violation}")
