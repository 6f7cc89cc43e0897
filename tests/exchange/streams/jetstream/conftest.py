"""One NATS server per module, on which each test has its own venue."""

import secrets
from collections.abc import AsyncIterator, Iterator

import pytest

from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.log_admin import prepare_logs
from tests.exchange.streams.jetstream.logs import PARTITIONS, Venue
from tests.kit.nats_cluster import NatsCluster


@pytest.fixture(scope="module")
def one_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NatsCluster]:
    with NatsCluster(tmp_path_factory.mktemp("nats"), 1).running() as running:
        yield running


@pytest.fixture
async def admin(one_server: NatsCluster) -> AsyncIterator[Connection]:
    """A connection to a venue that has no logs yet."""
    async with one_server.connection(secrets.token_hex(4)) as connection:
        yield connection


@pytest.fixture
async def venue(admin: Connection) -> Venue:
    await prepare_logs(admin, PARTITIONS)
    return Venue(admin)
