"""Runs every contract test against every engine."""

from pathlib import Path

import pytest

from tests.exchange.streams.contract.engines import ENGINES, Engine


@pytest.fixture(params=[pytest.param(it, marks=pytest.mark.long if it == "jetstream" else ()) for it in ENGINES])
def engine(request: pytest.FixtureRequest, tmp_path: Path) -> Engine:
    return ENGINES[request.param](tmp_path)
