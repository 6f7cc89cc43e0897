"""A connection leaves out, and leaves, a server that accepts it but cannot do the work."""

import asyncio
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

import pytest

from exchange.streams.jetstream import connection as connection_module
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.log_reader import NatsLogReader
from tests.kit.nats_cluster import ADMIN, PASSWORD, NatsCluster
from tests.kit.waiting import until

pytestmark = pytest.mark.long

Fault = Callable[[bytes], bytes]
FAULTS: dict[str, Fault] = {
    "hung": lambda data: b"",
    "cut off from the leaders": lambda data: data.replace(b"$JS.API", b"$NO.API"),
    "loses large packets": lambda data: data if len(data) <= 1000 else b"",
    "rejects the password": lambda data: data.replace(PASSWORD.encode(), b"wrong"),
}


class Proxy:
    """Stands for another server. `fault` changes what passes through it, and `clients` counts its connections."""

    def __init__(self, target: str) -> None:
        self.fault: Fault = bytes
        self.clients = 0
        self.url = ""
        self._port = int(target.rpartition(":")[2])

    @asynccontextmanager
    async def running(self) -> AsyncIterator[Proxy]:
        async with await asyncio.start_server(self._serve, "127.0.0.1", 0) as server:
            self.url = f"nats://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            yield self
            await until(lambda: not self.clients)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.clients += 1
        server_reader, server_writer = await asyncio.open_connection("127.0.0.1", self._port)
        await asyncio.gather(self._forward(reader, server_writer), self._forward(server_reader, writer))
        self.clients -= 1

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while data := await reader.read(65536):
                writer.write(self.fault(data))
        writer.close()


@asynccontextmanager
async def connected(cluster: NatsCluster, *servers: str) -> AsyncIterator[Connection]:
    await cluster.create_log("sym-1")
    connection = Connection(replace(cluster.address(), servers=servers), ADMIN)
    connection.start()
    try:
        await until(lambda: connection.connected or connection.failed.done())
        yield connection
    finally:
        await connection.close()


async def has_leader(connection: Connection) -> bool:
    try:
        return (await NatsLogReader(connection, "sym-1").fetch_info(30)).is_from_leader
    except ConnectionError:
        return False


@pytest.mark.parametrize("fault", FAULTS)
async def test_first_request_succeeds_although_the_first_server_is_faulty(one_server: NatsCluster, fault: str) -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        dead = f"nats://127.0.0.1:{unused.getsockname()[1]}"
        async with Proxy(one_server.urls["n0"]).running() as first:
            first.fault = FAULTS[fault]
            async with connected(one_server, first.url, dead, one_server.urls["n0"]) as connection:
                assert await has_leader(connection)


async def test_server_without_leaders_is_used_if_there_is_no_other(one_server: NatsCluster) -> None:
    async with Proxy(one_server.urls["n0"]).running() as only:
        only.fault = FAULTS["cut off from the leaders"]
        async with connected(one_server, "nats://127.0.0.1:1", only.url) as connection:
            assert (connection.connected, await has_leader(connection)) == (True, False)


async def test_connection_leaves_its_server_until_that_works_again(
    one_server: NatsCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection_module, "_QUIET_S", 0.05)
    monkeypatch.setattr(connection_module, "_REVIEW_PAUSE_S", 0.05)
    url = one_server.urls["n0"]
    async with (
        Proxy(url).running() as own,
        Proxy(url).running() as other,
        connected(one_server, own.url, other.url) as connection,
    ):
        await until(lambda: (own.clients, other.clients) == (1, 0))
        own.fault = FAULTS["cut off from the leaders"]
        await until(lambda: (own.clients, other.clients) == (0, 1) and connection.connected)
        assert await has_leader(connection)
        own.fault = bytes
        await until(lambda: (own.clients, other.clients) == (1, 0) and connection.connected)
        assert await has_leader(connection)
