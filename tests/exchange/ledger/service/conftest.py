"""A running ledger for each test."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.exchange.ledger.service.harness import LedgerVenue, funded_venue


@pytest.fixture
async def venue(tmp_path: Path) -> AsyncIterator[LedgerVenue]:
    async with funded_venue(tmp_path) as running:
        yield running
