"""The lines of a process's log."""

import json
from datetime import datetime

import pytest

from ordinal.exchange.telemetry.log import last_error, logger, set_up_logging


def test_an_event_is_a_line_of_json_unless_its_level_is_too_low(capfd: pytest.CaptureFixture[str]) -> None:
    log = logger(partition="sym-1")
    set_up_logging("matcher-a", "warning")
    log.info("hidden")
    log.warning("slow", lag=b"5", exc_info=False)
    try:
        int("x")
    except ValueError:
        log.exception("replica failed")
    slow, failed = map(json.loads, capfd.readouterr().err.splitlines())
    assert datetime.fromisoformat(slow.pop("time")).tzname() == "UTC"
    assert slow == {"level": "warning", "process": "matcher-a", "event": "slow", "partition": "sym-1", "lag": "b'5'"}
    assert (failed["level"], failed["exception"].splitlines()[0]) == ("error", "Traceback (most recent call last):")
    assert last_error() == "replica failed: ValueError: invalid literal for int() with base 10: 'x'"
