"""The banner of a start says that a venue is open only if it trades."""

import pytest

from exchange.telemetry.status import SafeModeStatus
from ordinal.cli.venue_command import print_banner


def test_venue_in_safe_mode_is_not_called_open(capsys: pytest.CaptureFixture[str]) -> None:
    print_banner(
        "demo",
        [],
        SafeModeStatus(
            who="user:ada",
            why="disk failure",
            tokens=[],
            token_count=0,
            joining_opened_by=None,
            results=[],
            result_count=0,
        ),
    )
    assert capsys.readouterr().out.splitlines()[:2] == [
        "demo has started, but REJECTS NEW ORDERS until you leave safe mode",
        "  SAFE MODE        entered by user:ada: disk failure",
    ]
