"""A lagging journal pauses a session's reports first, and its input only near a limit."""

import pytest

from gateway.limits import GatewayLimits
from gateway.sessions.journal_lag import find_pauses

LIMITS = GatewayLimits(unsettled_seq_nums=1_000, outbound_bytes=65_536)


@pytest.mark.parametrize(
    ("held_bytes", "not_durable", "is_established", "expected"),
    [
        (65_536, 500, True, []),
        (65_537, 500, True, ["reports", "input_until_journalled"]),
        (0, 501, True, ["reports"]),
        (0, 800, True, ["reports"]),
        (0, 801, True, ["reports", "input_until_durable"]),
        (65_537, 801, False, ["reports", "input_until_journalled"]),
    ],
)
def test_each_pause_starts_above_its_level(
    held_bytes: int, not_durable: int, is_established: bool, expected: list[str]
) -> None:
    pauses = find_pauses(held_bytes, not_durable, is_established, LIMITS)
    assert [name for name, must_start in pauses._asdict().items() if must_start] == expected
