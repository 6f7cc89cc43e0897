"""A request overtakes the work that a flood has sent before it, whatever form that has, even from the same address."""

import asyncio
import gc
import itertools
import socket
import ssl
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field

import pytest
import structlog
import trustme
from aiohttp import web

from exchange.fairness.turns import Lane, Share, get_turns
from exchange.records.trading.entities import Token
from ordinal.http.connections import HttpConnection, MeteredWebSocket, get_connection, get_share
from ordinal.http.disconnects import Disconnects
from ordinal.http.limits import ListenerLimits
from ordinal.http.listener import PROXIES, HttpListener, bind_tcp
from ordinal.http.proxies import NO_PROXIES, Proxies
from ordinal.http.tokens import hash_token
from tests.kit.load.http_flood import UPGRADE, create_client_context, request
from tests.kit.macos import needs_linux
from tests.kit.ports import HOST
from tests.kit.waiting import DEADLINE_S, until

LIMITS = ListenerLimits(connections=512, timeout_ms=60_000, header_bytes=1_024)
TOKENS = {hash_token(name): Token(name=name, role="trader", participant=name.upper()) for name in ("acme", "bolt")}
ACME, BOLT = (f"Authorization: Bearer {name}\r\n" for name in ("acme", "bolt"))
CHUNKED = "Transfer-Encoding: chunked\r\n"
CONNECTIONS = 10


class WorkClock:
    """The clock of the turns in these tests. Only `Server.work` takes CPU time, and nothing preempts the server.

    With the real clocks, a busy machine would change who goes first.
    """

    cpu_ns = 0

    @classmethod
    def thread_time_ns(cls) -> int:
        return cls.cpu_ns

    @classmethod
    def monotonic_ns(cls) -> int:
        """Real time passes too, so that a lane's pause ends."""
        return cls.cpu_ns + time.monotonic_ns()


@pytest.fixture(autouse=True)
def use_work_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("exchange.fairness.turns.time", WorkClock)
    monkeypatch.setattr("exchange.fairness.turns._PREEMPTION_NS", 0)


@dataclass
class Server:
    """`done` counts the chunks, messages and costly requests that it has processed, by address."""

    stack: AsyncExitStack
    tls: ssl.SSLContext | None
    port: int = 0
    done: Counter[str] = field(default_factory=Counter)
    disconnects: Disconnects = field(default_factory=Disconnects)
    held: list[tuple[HttpConnection, asyncio.Event]] = field(default_factory=list)
    """The connection of each request for /hold, and the event that lets it end."""

    async def handle(self, received: web.Request) -> web.StreamResponse:
        address = received.remote or ""
        if received.path == "/costly":
            self.work(address)
        elif received.path == "/hold":
            self.held.append((get_connection(received), release := asyncio.Event()))
            await release.wait()
        elif received.path == "/steps":
            await self.work_in_steps(address)
        elif received.path == "/tasks":
            await asyncio.gather(*(get_share(received).meter(self.work_in_steps(address)) for _ in range(5)))
        elif received.path == "/costly-socket":
            await (stream := MeteredWebSocket()).prepare(received)
            async for _ in stream:
                self.work(address)
            return stream
        elif received.path == "/socket":
            await (stream := MeteredWebSocket()).prepare(received)
            async for _ in stream:
                self.done[address] += 1
            return stream
        while chunk := await received.content.readany():
            self.done[address] += len(chunk)
        return web.Response(headers={"Done": str(self.done.total())})

    def work(self, address: str) -> None:
        WorkClock.cpu_ns += 2_000_000
        self.done[address] += 1

    async def work_in_steps(self, address: str) -> None:
        """Work as a handler does that knows nothing of turns."""
        for _ in range(30):
            await asyncio.sleep(0)
            self.work(address)

    async def connect(self, address: str = HOST) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await asyncio.open_connection(HOST, self.port, ssl=self.tls, local_addr=(address, 0))
        self.stack.callback(lambda: writer.transport.abort())  # noqa: PLW0108 - a writer closes itself when freed
        return reader, writer

    async def probe(self, path: str = "/", headers: str = "") -> int:
        """Return how much of the flood was done when a request on a new connection was answered."""
        reader, writer = await self.connect()
        writer.write(request(path, headers))
        return int((await reader.readuntil(b"\r\n\r\n")).partition(b"Done: ")[2].split()[0])

    def pile_up(self, count: int, data: bytes, address: str = HOST) -> list[socket.socket]:
        """Open connections and send on them, while the server's loop stands still."""
        opened = [socket.create_connection((HOST, self.port), source_address=(address, 0)) for _ in range(count)]
        for connection in opened:
            self.stack.enter_context(connection).sendall(data)
        return opened


@asynccontextmanager
async def serve(
    has_tls: bool = False, limits: ListenerLimits = LIMITS, proxies: Proxies = NO_PROXIES
) -> AsyncIterator[Server]:
    context = None
    if has_tls:
        trustme.CA().issue_cert(HOST).configure_cert(context := ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
    async with asyncio.timeout(DEADLINE_S), AsyncExitStack() as stack:
        listening, application = bind_tcp(HOST, 0, LIMITS), web.Application()
        server = Server(stack, create_client_context() if has_tls else None, listening.getsockname()[1])
        application[PROXIES] = proxies
        application.router.add_route("*", "/{path:.*}", server.handle)
        listener = HttpListener(listening, application, limits, context, server.disconnects, lambda: TOKENS)
        stack.push_async_callback(listener.close)
        yield server


@pytest.mark.long
@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])
@pytest.mark.parametrize(
    ("first", "repeated", "count"),
    [
        pytest.param(request("/", CHUNKED, "POST"), b"1\r\nx\r\n", 60_000, id="one-byte chunks"),
        pytest.param(request("/", CHUNKED + BOLT, "POST"), b"1\r\nx\r\n", 60_000, id="chunks with a token"),
        pytest.param(request("/socket", UPGRADE), b"\x81\x80\0\0\0\0", 60_000, id="empty messages"),
        pytest.param(request("/", BOLT), request("/costly"), 8, id="pipelined requests after one with a token"),
    ],
)
async def test_request_overtakes_a_flood(first: bytes, repeated: bytes, count: int, has_tls: bool) -> None:
    async with serve(has_tls) as server:
        writers = [(await server.connect())[1] for _ in range(CONNECTIONS)]
        for writer in writers:
            writer.write(first)
        await server.probe()
        for writer in writers:
            writer.write(repeated * count)
        assert await server.probe() < CONNECTIONS * count / 2


@pytest.mark.parametrize(
    ("sent", "work"),
    [
        pytest.param(request("/costly-socket", UPGRADE + BOLT) + b"\x81\x80\0\0\0\0" * 30, 480, id="messages"),
        pytest.param(request("/steps", BOLT), 480, id="steps of a handler"),
        pytest.param(request("/tasks", BOLT), 2_400, id="tasks of a handler"),
    ],
)
async def test_request_overtakes_a_handler_that_never_asks_for_a_turn(sent: bytes, work: int) -> None:
    async with serve() as server:
        connections = server.pile_up(16, sent)
        while (before := await server.probe()) < 32:
            pass
        assert await server.probe(headers=ACME) - before < 100 < work - before
        for connection in connections:
            connection.close()


async def test_delayed_steps_keep_their_order_and_survive_a_cancellation() -> None:
    share, server = Share(get_turns().authenticated.find_peer("bot")), Server(AsyncExitStack(), None)

    async def work(name: str) -> None:
        server.work(name)

    tasks = [asyncio.ensure_future(share.meter(work(name))) for name in "abcdefghijkl"]
    await asyncio.sleep(0)
    tasks[9].cancel()
    await asyncio.wait(tasks, timeout=DEADLINE_S)
    assert "".join(server.done) == "abcdefghikl"


async def test_request_overtakes_one_byte_tls_records() -> None:
    async with serve(has_tls=True) as server:
        _, writer = await server.connect()
        writer.write(request("/", "Content-Length: 20000\r\n", "POST"))
        for _ in range(20_000):
            writer.write(b"x")
        assert await server.probe() < 10_000
        while server.done.total() < 20_000:  # nothing is lost
            await server.probe()


@pytest.mark.parametrize(
    ("address", "path", "headers"), [("127.0.0.2", "/", ""), (HOST, "/", ACME), (HOST, "/health/ready", "")]
)
@needs_linux
async def test_request_overtakes_a_flood_of_new_connections(address: str, path: str, headers: str) -> None:
    async with serve() as server:
        server.pile_up(200, request("/costly"), address)
        assert await server.probe(path, headers) < 100


@needs_linux
async def test_request_with_a_token_overtakes_a_flood_from_many_addresses() -> None:
    async with serve() as server:
        for host in range(1, 201):
            server.pile_up(1, request("/costly"), f"127.0.1.{host}")
        assert await server.probe(headers=ACME) < 100


@needs_linux
async def test_flood_of_closed_connections_is_not_served() -> None:
    async with serve() as server:
        for connection in server.pile_up(200, request("/costly")):
            connection.close()
        assert await server.probe() < 100


@needs_linux
async def test_address_gets_no_more_time_for_more_connections() -> None:
    async with serve() as server:
        server.pile_up(30, request("/costly") * 100, "127.0.0.2")
        server.pile_up(3, request("/costly") * 100, "127.0.0.3")
        while await server.probe() < 100:
            pass
        assert server.done["127.0.0.3"] > 30


@pytest.mark.parametrize(("headers", "peer"), [("", "127.0.0.2"), (BOLT, "participant BOLT")])
@needs_linux
async def test_log_names_the_flooding_peer(headers: str, peer: str, monkeypatch: pytest.MonkeyPatch) -> None:
    # No real time passes. The flood takes 40 % of each second: enough for the log, and too little for a pause.
    monkeypatch.setattr(WorkClock, "monotonic_ns", lambda: WorkClock.cpu_ns * 100 // 40)
    with structlog.testing.capture_logs() as lines:
        async with serve() as server:
            server.pile_up(30, request("/costly", headers) * 200, "127.0.0.2")
            while not lines:
                await asyncio.sleep(0.05)
                await server.probe()
    assert (lines[0]["event"], lines[0]["peer"]) == ("busy peer slowed down", peer)


async def test_request_that_waits_for_a_busy_server_does_not_time_out() -> None:
    headers = f"Padding: {'x' * 1_000}\r\n" * 20  # several slices
    async with serve(limits=LIMITS._replace(timeout_ms=1)) as server:
        for connection in server.pile_up(30, request("/costly", headers)):
            connection.setblocking(False)
            assert (await asyncio.get_running_loop().sock_recv(connection, 12)) == b"HTTP/1.1 200"


async def test_costly_lane_does_not_take_the_turns_of_another() -> None:
    turns, server = get_turns(), Server(AsyncExitStack(), None)

    async def flood(share: Share) -> None:
        for _ in range(5):
            await share.wait_for_turn()
            server.work(HOST)

    shares = [Share(turns.authenticated.find_peer("participant BOLT")) for _ in range(16)]
    floods = asyncio.gather(*(share.meter(flood(share)) for share in shares))
    await asyncio.sleep(0)
    newcomer = Share(Lane(turns, port=80).find_peer(HOST))
    await newcomer.meter(newcomer.wait_for_turn())
    done_before = server.done.total()
    await floods
    assert done_before < 10


@pytest.mark.parametrize("run", [Share.measure, Share.run_in_turn])
async def test_peer_is_not_charged_for_a_garbage_collection(run: Callable[[Share, Callable[[], None]], object]) -> None:
    kept: list[list[int]] = []
    phases: list[str] = []

    def make_collection_due() -> None:
        kept.extend([] for _ in range(2 * gc.get_threshold()[0]))

    def take_time(phase: str, details: dict[str, int]) -> None:
        WorkClock.cpu_ns += 50_000_000
        phases.append(phase)

    unlucky, other = (get_turns().authenticated.find_peer(name) for name in ("unlucky", "other"))
    run(Share(other), lambda: None)
    gc.callbacks.append(take_time)
    try:
        run(Share(unlucky), make_collection_due)
        kept.extend([] for _ in range(1_000))  # the next allocations start the collection
    finally:
        gc.callbacks.remove(take_time)
    assert phases[:2] == ["start", "stop"]
    assert unlucky.place == other.place


@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])
async def test_headers_are_limited_in_total(has_tls: bool) -> None:
    padding = f"Padding: {'x' * 3_989}\r\n"  # 4,000 bytes
    async with serve(has_tls, LIMITS._replace(header_bytes=8_190)) as server:
        reader, writer = await server.connect()
        for _ in range(3):
            writer.write(request("/", 8 * padding + "Content-Length: 100000\r\n", "POST") + bytes(100_000))
            assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")
        writer.write(request("/", 13 * padding).removesuffix(b"\r\n"))
        assert b"at most 32 headers, of 8190 bytes each and 32768 bytes together" in await reader.readuntil(b"}")


async def test_body_behind_a_declined_upgrade_does_not_count_as_headers() -> None:
    async with serve() as server:
        reader, writer = await server.connect()
        writer.write(request("/", UPGRADE) + request("/", "Content-Length: 300000\r\n", "POST") + bytes(300_000))
        await reader.readuntil(b"\r\n\r\n")
        assert b"Done: 300000" in await reader.readuntil(b"\r\n\r\n")


@pytest.mark.long
async def test_pipelined_requests_wait_in_the_socket_and_keep_their_age() -> None:
    async with serve() as server:
        reader, writer = await server.connect()
        padding = f"Padding: {'x' * 1_000}\r\n" * 10
        writer.write(request("/hold") + request("/", padding) * 5)
        await until(lambda: server.held)
        [(connection, release)] = server.held
        for _ in range(50):  # enough turns to read it all
            await server.probe()
        assert connection.has_waiting_input()
        arrived_s = connection.arrived_s
        await until(lambda: connection.table.noticed_s > arrived_s)
        release.set()
        for _ in range(6):
            assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")
        assert connection.arrived_s == arrived_s  # their wait counts, so that a late order is rejected
        writer.write(request("/"))
        await reader.readuntil(b"\r\n\r\n")
        assert connection.arrived_s > arrived_s


async def test_failed_handshake_is_counted() -> None:
    async with serve(has_tls=True) as server:
        server.tls = None
        reader, writer = await server.connect()
        writer.write(request("/"))
        assert b"HTTP" not in await reader.read()
        assert server.disconnects.counts["tls_failed"] == 1


async def test_port_stays_open_after_an_exception_in_one_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(connection: HttpConnection) -> None:
        monkeypatch.undo()
        connection.abort()
        raise AttributeError("fault")

    async with serve() as server:
        monkeypatch.setattr(HttpConnection, "open", fail)
        reader, _ = await server.connect()
        assert await reader.read() == b""
        assert await server.probe() == 0


@pytest.mark.parametrize("step", range(8))
@pytest.mark.parametrize(
    "sent",
    [
        pytest.param(request("/") * 8, id="requests"),
        pytest.param((request("/", CHUNKED, "POST") + b"1\r\nx\r\n0\r\n\r\n") * 8, id="bodies"),
        pytest.param(request("/socket", UPGRADE) + b"\x81\x80\0\0\0\0" * 2_000, id="WebSocket"),
    ],
)
async def test_connection_may_end_while_any_step_waits_for_its_turn(
    sent: bytes, step: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    loop, steps = asyncio.get_running_loop(), itertools.count()
    errors: list[str] = []
    loop.set_exception_handler(lambda _, context: errors.append(repr(context.get("exception"))))
    late_turn: asyncio.Future[None] = loop.create_future()
    open_connection = HttpConnection.open

    def open_with_a_late_turn(connection: HttpConnection) -> None:
        def delay_step() -> asyncio.Future[None] | None:
            if not connection.is_open or next(steps) != step:
                return None
            connection.abort()  # as an eviction does
            return late_turn

        monkeypatch.setattr(HttpConnection, "open", open_connection)  # later connections are served as usual
        monkeypatch.setattr(connection.share, "delay_step", delay_step)
        open_connection(connection)

    async with serve() as server:
        monkeypatch.setattr(HttpConnection, "open", open_with_a_late_turn)
        reader, writer = await server.connect()
        await server.probe()  # so that the first connection has to wait for its request
        if not writer.is_closing():
            writer.write(sent)
        with suppress(ConnectionError):
            await reader.read()
        late_turn.set_result(None)
        await server.probe()
    assert errors == []


PROXY = Proxies([HOST])
EVE, ADA = (f"X-Forwarded-For: {address}\r\n" for address in ("192.0.2.66", "192.0.2.1"))


async def test_client_of_a_proxy_overtakes_a_flood_of_new_connections() -> None:
    async with serve(proxies=PROXY) as server:
        server.pile_up(300, request("/costly", EVE))
        assert await server.probe(headers=ADA) < 45


async def test_client_of_a_proxy_gets_no_more_time_for_more_connections() -> None:
    async with serve(proxies=PROXY) as server:
        server.pile_up(27, request("/costly", EVE) * 100)
        server.pile_up(3, request("/costly", ADA) * 100)
        while await server.probe() < 150:
            pass
        assert server.done["192.0.2.1"] > 40


async def test_a_proxys_connections_are_evicted_by_client() -> None:
    async with serve(limits=LIMITS._replace(connections=8), proxies=PROXY) as server:
        readers = []
        for client in (ADA, *[EVE] * 8):
            reader, writer = await server.connect()
            writer.write(request("/socket", client + UPGRADE))
            await reader.readuntil(b"\r\n\r\n")
            readers.append(reader)
        with suppress(ConnectionError):
            await readers[1].read()
        assert (readers[0].at_eof(), server.disconnects.counts["evicted"]) == (False, 1)
