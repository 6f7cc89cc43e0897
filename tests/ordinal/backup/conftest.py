"""A chain of backups in the folder `backups`, for the tests of bad nights."""

from pathlib import Path

import pytest

from exchange.matching.matcher import Matcher
from tests.kit.configs import write_demo
from tests.ordinal.backup.days import activate, run_day
from tests.ordinal.backup.nights import REMOVES, Operator


@pytest.fixture
def operator(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Operator:
    """Run two days, with the backups `1` and `2`."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("ordinal.backup.parity.STRIPE_BYTES", 256)  # so that the small segments have several
    write_demo(tmp_path, REMOVES)
    operator = Operator(capsys)
    run_day(activate(Matcher.version, 0))
    assert "backups: has no usable backup, so this is a full backup" in operator.back_up(1)
    run_day()
    assert "it continues the audit of backups/1," in operator.back_up(2)
    return operator
