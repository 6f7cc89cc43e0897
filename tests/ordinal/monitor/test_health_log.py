"""The monitor logs faults, but not the effects of a start or an orderly stop."""

import pytest
from structlog.testing import capture_logs

from exchange.telemetry.log import logger
from exchange.telemetry.status import Health
from ordinal.monitor import monitor
from ordinal.monitor.monitor import HealthLog


@pytest.mark.parametrize(
    ("rounds", "logged"),
    [
        ("failed* degraded* degraded ok ok ok", []),
        ("ok ok ok degraded failed* failed* failed", []),
        ("ok ok degraded ok ok", ["warning degraded", "info ok"]),
        ("failed " * 9, ["warning failed"]),
        ("ok ok " + "degraded* " * 9, ["warning degraded"]),
    ],
    ids=["start", "stop", "fault", "start that fails", "stop that hangs"],
)
def test_only_faults_are_logged(rounds: str, logged: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """A round takes 4 s. In those with a star, the supervisor is starting or stopping."""
    health_log = HealthLog(0)
    with capture_logs() as events:
        monkeypatch.setattr(monitor, "log", logger())
        for number, word in enumerate(rounds.split()):
            health_log.observe(Health(word.rstrip("*"), (), ()), {"node"} if "*" in word else set(), 4 * number)
    assert [f"{event['log_level']} {event['now']}" for event in events] == logged
