"""One venue for all tests of the member API and its client."""

from collections.abc import AsyncIterator, Iterator

import pytest

from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.member_client import MemberClient, open_member
from tests.kit.running_venue import RunningVenue, running_venue

FEES = ('symbol = "BETA"\n', 'symbol = "BETA"\nmaker_fee = "-0.1"\ntaker_fee = "0.2"\n')
LIMITS = "\n[limits]\nstall_timeout_ms = 120_000\n"


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("member-api")
    config = write_demo(
        directory, DISTANT_DAY_END, FEES, append=LIMITS, clearing=True, market_data=True, layout="single"
    )
    with running_venue(directory / "data", config) as running:
        yield running
        running.assert_no_role_failed()
        running.assert_no_events("HTTP request failed")


@pytest.fixture
async def acme(venue: RunningVenue) -> AsyncIterator[MemberClient]:
    async with open_member(venue, "acme") as client:
        await client.expect("DELETE", "orders")
        yield client


@pytest.fixture
async def bolt(venue: RunningVenue) -> AsyncIterator[MemberClient]:
    async with open_member(venue, "bolt") as client:
        await client.expect("DELETE", "orders")
        yield client
