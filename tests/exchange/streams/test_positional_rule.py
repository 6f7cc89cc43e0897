"""The positional rule, exhaustively on a small space."""

from enum import Enum

import pytest

from exchange.records.positions import Count, StreamEnd, StreamPosition
from exchange.streams.positional_rule import absorbed_count


class Verdict(Enum):
    """The outcome of the positional rule for one record."""

    APPEND = "append"
    ABSORB = "absorb"
    GAP = "gap"


def classify(end: StreamEnd, position: StreamPosition) -> Verdict:
    """Apply the rule to a record published at `position` of a stream that ends at `end`."""
    if position < end:
        return Verdict.ABSORB
    return Verdict.GAP if position > end else Verdict.APPEND


@pytest.mark.parametrize(
    ("end", "position", "verdict"),
    [
        (0, 0, Verdict.APPEND),
        (0, 1, Verdict.GAP),
        (1, 0, Verdict.ABSORB),
        (1, 1, Verdict.APPEND),
        (1, 2, Verdict.GAP),
        (5, 4, Verdict.ABSORB),
        (5, 5, Verdict.APPEND),
        (5, 6, Verdict.GAP),
    ],
)
def test_record_is_appended_only_at_the_stream_end(end: int, position: int, verdict: Verdict) -> None:
    assert classify(StreamEnd(end), StreamPosition(position)) is verdict


def test_rule_for_a_run_matches_the_rule_for_each_record() -> None:
    for end in range(8):
        for first in range(8):
            for count in range(1, 8):
                verdicts, reached = [], end
                for position in range(first, first + count):
                    verdict = classify(StreamEnd(reached), StreamPosition(position))
                    verdicts.append(verdict)
                    reached += verdict is Verdict.APPEND
                absorbed = absorbed_count(StreamEnd(end), StreamPosition(first), Count(count))
                if absorbed is None:
                    assert verdicts == [Verdict.GAP] * count
                else:
                    assert verdicts == [Verdict.ABSORB] * absorbed + [Verdict.APPEND] * (count - absorbed)
