"""A flood of rejects fills neither the log nor the status, and hides no other kind of reject."""

import pytest
from structlog.testing import CapturingLogger

from exchange.runtime.times import SECOND_NS
from exchange.telemetry.status import RejectedLogon
from gateway.transport import reject_history


def test_log_lines_are_bounded_for_each_session_and_code(monkeypatch: pytest.MonkeyPatch) -> None:
    log = CapturingLogger()
    monkeypatch.setattr(reject_history, "log", log)
    history = reject_history.RejectHistory("logon rejected")
    flood = [(0, None, "A")] * 500
    for seconds, session, code in (*flood, (1, None, "B"), (2, "ACME-1", "A"), (9, None, "A"), (10, None, "A")):
        history.add(RejectedLogon(0, session, code), seconds * SECOND_NS, code)
    lines = [(it.kwargs["session"], it.kwargs["reason"], it.kwargs.get("omitted_lines")) for it in log.calls]
    assert lines == [(None, "A", None)] * 20 + [(None, "B", 480), ("ACME-1", "A", None), (None, "A", 1)]
    assert len(history.recent) == 100
