"""An in-process venue, and QuickFIX data dictionaries."""

from collections.abc import AsyncIterator

import pytest
import quickfix

from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.wire_format import Dialect
from tests.kit.dictionaries import own_dictionaries, stock_dictionaries
from tests.kit.in_process_venue import Venue, venue


@pytest.fixture(scope="session", params=["stock", "own"])
def dictionary(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> quickfix.DataDictionary:
    """Provide the stock FIX 4.4 dictionary, then the one from `ordinal dictionary`."""
    if request.param == "own":
        return own_dictionaries(Version.FIX_4_4, Dialect.STRICT, tmp_path_factory.mktemp("own"))[0]
    return stock_dictionaries(Version.FIX_4_4)[0]


@pytest.fixture(scope="session")
def later_dictionaries(
    tmp_path_factory: pytest.TempPathFactory,
) -> tuple[quickfix.DataDictionary, quickfix.DataDictionary, quickfix.DataDictionary]:
    """Provide the stock FIXT 1.1 and FIX 5.0 SP2 dictionaries, and the venue's for the extended dialect."""
    own, _ = own_dictionaries(Version.FIX_4_4, Dialect.EXTENDED, tmp_path_factory.mktemp("extended"))
    return *stock_dictionaries(Version.FIX_5_0_SP2), own


@pytest.fixture
async def running() -> AsyncIterator[Venue]:
    """Run an in-process venue with the default limits."""
    async with venue() as started:
        yield started
