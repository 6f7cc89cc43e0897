"""Whatever a client receives of a log, it agrees with a fold of all messages, or it stops (architecture, rule 13)."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from random import Random

import pytest

from exchange.records.platform.epochs import LOSS_STREAM
from exchange.records.positions import End, Position, Record, StreamEnd, StreamPosition
from exchange.runtime.times import SECOND_NS, LogTimeNs
from exchange.streams.access import Access
from exchange.streams.api import (
    DURABLE,
    NEXT_TOKEN,
    ClaimRejectedError,
    Detail,
    ExclusivePublication,
    HistoryRemovedError,
    LogError,
    Publication,
    ReadRun,
    retry_until_connected,
)
from exchange.streams.jetstream import client as client_module
from exchange.streams.jetstream import filtered_tailer
from exchange.streams.jetstream.client import JetStreamClient
from exchange.streams.jetstream.fold import PartitionFold, StreamFold
from exchange.streams.jetstream.messages import Append, Claim, Skip
from exchange.streams.jetstream.subjects import Subjects
from exchange.streams.limits import StreamLimits
from tests.exchange.streams.jetstream.memory_server import (
    ADDRESS,
    PARTITION,
    MemoryConnection,
    MemoryServer,
    SimulatedLoop,
)

PROCESSES = ("one", "two", "three")
ACCESS = [Access(process, PARTITION, ("*",), ("orders/*", "reports/*", "clock")) for process in PROCESSES]
OWNED, SHARED = ("orders/A", "orders/B", "orders/C"), ("reports/A", "reports/B", "clock")
PERMANENT = ("refdata", "operator", "_time")
HISTORY_S = 45
"""The least age of what a purge removes, unless a test means it to overtake a client."""


class Reader:
    """Checks each record of a subscription, with its position and its times, as it arrives."""

    def __init__(self, server: MemoryServer, client: JetStreamClient, streams: tuple[str, ...] | None) -> None:
        self.records: list[Record] = []
        self._server = server
        self._streams = streams
        self._committed_end = server.fold.end
        self._first = None if streams is None else Position(0)
        self._subscription = client.subscribe(PARTITION, self, DURABLE, self._first, streams, detail=Detail.POSITIONS)

    def list_expected(self, end: int) -> list[Record]:
        assert self._first is not None
        records = (it for it in self._server.records if self._first <= it.position < end)
        return [it for it in records if self._streams is None or it.stream in self._streams]

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        if self._first is None:
            self._first = Position(self._subscription.end)
            assert self._first >= self._committed_end

    def on_truncated(self, cut: Position) -> None:
        raise AssertionError(cut)

    def on_records(self, run: ReadRun) -> None:
        self.records += run.records()

    def on_level(self, end: End) -> None:
        assert self.records == self.list_expected(end)


class PayloadReader:
    """Reads one stream without needing its positions, as a reader of market data does."""

    def __init__(self, server: MemoryServer, client: JetStreamClient, stream: str) -> None:
        self.payloads: list[bytes] = []
        self._server = server
        self._stream = stream
        self._first: int | None = None
        client.subscribe(PARTITION, self, DURABLE, None, (stream,), detail=Detail.PAYLOADS)

    def list_expected(self) -> list[bytes]:
        assert self._first is not None
        return [it.payload for it in self._server.records if it.stream == self._stream][self._first :]

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        self._first = ends.get(self._stream, 0)

    def on_truncated(self, cut: Position) -> None:
        raise AssertionError(cut)

    def on_records(self, run: ReadRun) -> None:
        assert run.first - len(self.payloads) == self._first
        self.payloads += run.payloads

    def on_level(self, end: End) -> None:
        assert self.payloads == self.list_expected()[: len(self.payloads)]


class Writer:
    """Owns a stream, and checks that the log has every record that its publication calls durable."""

    def __init__(self, server: MemoryServer, publication: ExclusivePublication) -> None:
        self.publication = publication
        self._server = server
        self._first = publication.next
        self._staged: list[bytes] = []
        publication.on_appended = self.check_durable

    def stage(self, count: int) -> None:
        publication = self.publication
        payloads = [b"%d %d" % (publication.fencing_token, publication.next + index) for index in range(count)]
        self._staged += payloads
        publication.stage(payloads)

    def check_durable(self) -> None:
        publication = self.publication
        stored = [record.payload for record in self._server.records if record.stream == publication.name]
        assert stored[self._first : publication.durable] == self._staged[: publication.durable - self._first]

    def check_final(self) -> None:
        self.check_durable()
        publication, state = self.publication, self._server.fold.streams[self.publication.name]
        assert publication.lost == (publication.fencing_token != state.fencing_token)
        assert publication.durable == self._server.final_ends[publication.name, publication.fencing_token]
        assert publication.lost or publication.durable == publication.next


class Trial:
    """Three clients of one partition. Each method without an underscore that takes no argument is a random step."""

    def __init__(self, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
        self.chance = Random(seed)
        self.server = MemoryServer(self.chance)
        monkeypatch.setattr(client_module, "Connection", self.server.connect)
        self.clients = [JetStreamClient(ADDRESS, process, ACCESS, StreamLimits()) for process in PROCESSES]
        self.readers: list[Reader] = []
        self.payload_readers: list[PayloadReader] = []
        self.writers: list[Writer] = []
        self.replicas: dict[Publication, None] = {}
        self._entries: list[tuple[float, PartitionFold]] = []
        self._tasks: list[asyncio.Task[None]] = []
        for client in self.clients:
            client.start()

    def append(self, stream: str, count: int = 1) -> None:
        """Append one record in each of `count` messages, as another process."""
        for _ in range(count):
            state = self.server.fold.streams.get(stream, StreamFold())
            runs = [(LogTimeNs(7), [b"%d" % state.end])]
            append = Append(
                PARTITION,
                stream,
                first=StreamPosition(state.end),
                fencing_token=state.fencing_token,
                tag=None,
                runs=runs,
            )
            self.server.write(append)

    async def claim(self, client: JetStreamClient, stream: str, token: int = NEXT_TOKEN) -> Writer:
        self.writers.append(Writer(self.server, await client.claim(PARTITION, stream, token, preempts=True)))
        return self.writers[-1]

    async def run_steps(self, count: int) -> None:
        weights: dict[Callable[[], object], float] = {
            self._write: 30,
            self._write_as_replica: 15,
            self._take_over: 6,
            self._trade_elsewhere: 10,
            self._command: 5,
            self._subscribe: 1,
            self._subscribe_to_payloads: 1,
            self._read: 4,
            self._index: 6,
            self._purge: 3,
            self._disturb_log: 2,
            self._disturb_client: 6,
        }
        for step in self.chance.choices(list(weights), list(weights.values()), k=count):
            step()
            pause_s = self.chance.choices((0, 0.003, 0.05, 1, HISTORY_S), (30, 30, 30, 9, 1))[0]
            if pause_s == HISTORY_S:
                self._end_faults()
            await asyncio.sleep(pause_s)

    def _spawn(self, work: Callable[[], Awaitable[object]]) -> None:
        async def run() -> None:
            with suppress(ClaimRejectedError):
                await work()

        self._tasks.append(asyncio.create_task(run()))

    def _write(self) -> None:
        if writers := [writer for writer in self.writers if not writer.publication.lost]:
            self.chance.choice(writers).stage(self.chance.randint(1, 3))

    def _write_as_replica(self) -> None:
        number, stream = self.chance.randrange(2), self.chance.choice(SHARED)
        replica = self.clients[number].publication(PARTITION, stream, "ab"[number])
        replica.stage([b"%d" % (replica.next + index) for index in range(self.chance.randint(1, 3))])
        self.replicas[replica] = None

    def _take_over(self) -> None:
        stream = self.chance.choice(OWNED)
        highest = self.server.fold.streams.get(stream, StreamFold()).fencing_token
        token = self.chance.choice((NEXT_TOKEN, highest + 1 + len(self._tasks)))
        self._spawn(partial(self.claim, self.chance.choice(self.clients), stream, token))

    def _trade_elsewhere(self) -> None:
        self.append("tape", self.chance.choices((1, 5, 150), (10, 10, 1))[0])

    def _command(self) -> None:
        self.append(self.chance.choice(PERMANENT))

    def _subscribe(self) -> None:
        streams = self.chance.choice((PERMANENT, PERMANENT, ("refdata",), None))
        self.readers.append(Reader(self.server, self.chance.choice(self.clients), streams))

    def _subscribe_to_payloads(self) -> None:
        client, stream = self.chance.choice(self.clients), self.chance.choice((*OWNED, *SHARED, "operator"))
        self.payload_readers.append(PayloadReader(self.server, client, stream))

    def _read(self) -> None:
        client, stream = self.chance.choice(self.clients), self.chance.choice((*OWNED, *SHARED, "tape"))
        end = self.server.fold.end_of(stream)

        async def check_state() -> None:
            state = await retry_until_connected(partial(client.state, PARTITION, (stream,)))
            stored = [it for it in self.server.records if it.stream == stream and it.position < state.end]
            assert state.stream_ends.get(stream, 0) == len(stored) >= end

        async def check_last_record() -> None:
            read = partial(client.read_stream, PARTITION, stream, StreamPosition(end - 1))
            with suppress(HistoryRemovedError):
                payloads, _ = await retry_until_connected(read)
                stored = [it.payload for it in self.server.records if it.stream == stream]
                assert payloads == stored[end - 1 :][: max(1, len(payloads))]

        self._spawn(check_last_record if end and self.chance.random() < 0.5 else check_state)

    def _index(self) -> None:
        self._entries.append((time.monotonic(), self.server.index()))

    def _purge(self) -> None:
        if old := [fold for stored_at, fold in self._entries if stored_at < time.monotonic() - HISTORY_S]:
            del self._entries[: len(old)]
            self._spawn(partial(self.server.purge, old[-1]))

    def _disturb_log(self) -> None:
        match self.chance.randrange(4):
            case 0:
                self.server.clock_step_ns += self.chance.choice((-60, 60)) * SECOND_NS
            case 1:
                self.server.write(Skip(PARTITION, LOSS_STREAM, self.server.fold.end + 1000))
            case 2:
                self.server.store(Subjects(ADDRESS.venue).stream(PARTITION, self.chance.choice(OWNED)), b"malformed")
            case 3:
                self.server.loss = self.chance.choice((0, 0.05, 0.3))

    def _disturb_client(self) -> None:
        connection = self.chance.choice(self.server.connections)
        if self.chance.random() < 0.3:
            connection.reconnect(after_s=self.chance.choice((0.01, 1)))
        else:
            connection.is_deaf = not connection.is_deaf

    def _end_faults(self) -> None:
        self.server.loss = 0
        for connection in self.server.connections:
            connection.is_deaf = False

    async def check_agreement(self) -> None:
        """Let the clients come to rest, without asking them to read, and compare them with the server's fold."""
        self._end_faults()
        await asyncio.sleep(5)
        self.check_running()
        for reader in self.readers:
            assert reader.records == reader.list_expected(self.server.fold.end)
        for payload_reader in self.payload_readers:
            assert payload_reader.payloads == payload_reader.list_expected()
        await asyncio.wait_for(asyncio.gather(*self._tasks), 5)
        self.server.index()
        await asyncio.sleep(HISTORY_S)
        self.check_running()
        for writer in self.writers:
            writer.check_final()
        for replica in self.replicas:
            assert replica.next <= replica.end == self.server.fold.end_of(replica.name)
        assert [client.reason for client in self.clients] == [""] * len(PROCESSES)

    def check_running(self) -> None:
        for client in self.clients:
            if client.failed.done():
                client.failed.result()


def simulate(scenario: Callable[[Trial], Awaitable[None]], seed: int = 0) -> None:
    async def run() -> None:
        trial = Trial(seed, monkeypatch)
        try:
            async with asyncio.timeout(3600):
                await scenario(trial)
        finally:
            for client in trial.clients:
                await client.close()

    with pytest.MonkeyPatch.context() as monkeypatch, asyncio.Runner(loop_factory=SimulatedLoop) as runner:
        monkeypatch.setattr(time, "monotonic", runner.get_loop().time)
        runner.run(run())


async def run_random_steps(trial: Trial) -> None:
    trial.readers.append(Reader(trial.server, trial.clients[2], PERMANENT))
    trial.server.loss = 0.05
    await trial.run_steps(200)
    await trial.check_agreement()
    for client in trial.clients:
        await client.close()
    assert {state.owner for state in trial.server.fold.streams.values()} == {None}


@pytest.mark.long
@pytest.mark.parametrize("seed", range(10))
def test_clients_agree_on_every_record_end_and_owner(seed: int) -> None:
    simulate(run_random_steps, seed)


@pytest.mark.long
@pytest.mark.soak
def test_clients_agree_with_many_more_seeds() -> None:
    for seed in range(10, 500):
        print("seed", seed)
        simulate(run_random_steps, seed)


def count_received(connection: MemoryConnection) -> dict[str, int]:
    """Return the messages of the streams that a connection has received since the last call."""
    received = {subject: count for subject, count in connection.received.items() if subject not in ("index", "floor")}
    connection.received.clear()
    return received


def test_client_receives_only_the_streams_that_it_writes_or_names() -> None:
    async def scenario(trial: Trial) -> None:
        client, connection = trial.clients[0], trial.server.connections[0]
        trial.append("prices")
        commands, prices = Reader(trial.server, client, PERMANENT), PayloadReader(trial.server, client, "prices")
        writer, replica = await trial.claim(client, "orders/A"), client.publication(PARTITION, "reports/A", "a")
        await asyncio.sleep(3)
        count_received(connection)
        for _ in range(60):
            trial.append("tape", 10)
            trial.append("prices")
            writer.stage(1)
            replica.stage([b"report"])
            trial.server.index()
            await asyncio.sleep(0.5)
        assert count_received(connection) == {"data.orders.A": 60, "data.reports.A": 60, "data.prices": 60}
        assert (writer.publication.durable, replica.durable, len(prices.payloads)) == (60, 60, 60)

        trial.server.index()
        await asyncio.sleep(5)
        trial.append("tape", 2)
        trial.append("operator")  # its position is found from the last index entry
        await asyncio.sleep(1)
        assert count_received(connection) == {"data.tape": 2, "permanent.operator": 2}
        assert [record.position for record in commands.records] == [783]

    simulate(scenario)


@pytest.mark.parametrize("is_released", [False, True])
def test_former_owner_stops_receiving_a_stream(is_released: bool) -> None:
    async def scenario(trial: Trial) -> None:
        former = await trial.claim(trial.clients[0], "orders/A")
        if is_released:
            former.publication.release()
        else:
            await trial.claim(trial.clients[1], "orders/A")
        await asyncio.sleep(35)
        count_received(trial.server.connections[0])
        trial.append("orders/A")
        await asyncio.sleep(5)
        assert count_received(trial.server.connections[0]) == {}

    simulate(scenario)


def test_released_stream_that_has_been_dropped_can_still_be_written() -> None:
    async def scenario(trial: Trial) -> None:
        writer = await trial.claim(trial.clients[0], "orders/A")
        writer.publication.release()
        await asyncio.sleep(35)
        writer.stage(2)
        await asyncio.sleep(0.1)
        assert writer.publication.durable == 2

    simulate(scenario)


def test_writer_of_too_many_streams_reads_the_whole_log(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(trial: Trial) -> None:
        writers = []
        for stream in OWNED:
            writers.append(await trial.claim(trial.clients[0], stream))
            for writer in writers:
                writer.stage(1)
        await asyncio.sleep(3)
        assert [writer.publication.durable for writer in writers] == [3, 2, 1]
        count_received(trial.server.connections[0])
        trial.append("tape")
        await asyncio.sleep(1)
        assert count_received(trial.server.connections[0]) == {"data.tape": 1}

    monkeypatch.setattr(filtered_tailer, "MAX_FOLLOWED_STREAMS", 2)
    simulate(scenario)


def test_polled_end_follows_a_stream_without_the_others() -> None:
    async def scenario(trial: Trial) -> None:
        poll = partial(retry_until_connected, partial(trial.clients[0].poll_ends, PARTITION, OWNED))
        trial.append("orders/A", 2)
        assert await poll() == {"orders/A": 2}
        count_received(trial.server.connections[0])
        for _ in range(20):
            trial.append("tape")
            trial.append("orders/A")
            await asyncio.sleep(2)
            await poll()
        assert await poll() == {"orders/A": 22}
        assert count_received(trial.server.connections[0]) == {"data.orders.A": 20}

    simulate(scenario)


def test_lost_last_message_of_any_followed_stream_is_found_without_an_index_entry() -> None:
    async def scenario(trial: Trial) -> None:
        poll = partial(retry_until_connected, partial(trial.clients[0].poll_ends, PARTITION, OWNED))
        connection = trial.server.connections[0]
        await poll()
        await asyncio.sleep(3)
        connection.is_deaf = True
        trial.append("orders/C")
        connection.is_deaf = False
        await asyncio.sleep(6)
        assert await poll() == {"orders/C": 1}

    simulate(scenario)


def test_lost_last_command_arrives_while_the_readers_own_records_become_durable() -> None:
    async def scenario(trial: Trial) -> None:
        reader, connection = Reader(trial.server, trial.clients[0], PERMANENT), trial.server.connections[0]
        writer = await trial.claim(trial.clients[0], "orders/A")
        await asyncio.sleep(3)
        connection.is_deaf = True
        trial.append("refdata", 30)
        trial.append("operator")
        connection.is_deaf = False
        for _ in range(20):
            writer.stage(1)
            await asyncio.sleep(0.1)
        assert [record.stream for record in reader.records] == ["refdata"] * 30 + ["operator"]

    simulate(scenario)


def test_command_does_not_wait_for_a_long_log_that_has_no_index_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(trial: Trial) -> None:
        reader = Reader(trial.server, trial.clients[0], PERMANENT)
        await asyncio.sleep(3)
        trial.append("tape", 1_000)
        await asyncio.sleep(15)
        count_received(trial.server.connections[0])
        trial.append("operator")
        await asyncio.sleep(1)
        assert len(reader.records) == 1
        assert count_received(trial.server.connections[0]) == {"data.tape": 100, "permanent.operator": 2}

    monkeypatch.setattr(filtered_tailer, "_MAX_LAG_MESSAGES", 100)
    simulate(scenario)


@pytest.mark.parametrize("is_purged", [False, True])
def test_owner_that_has_missed_a_takeover_makes_nothing_more_durable(is_purged: bool) -> None:
    async def scenario(trial: Trial) -> None:
        client, connection = trial.clients[0], trial.server.connections[0]
        writer = await trial.claim(client, "orders/A")
        writer.stage(1)
        await writer.publication.wait_until_durable()
        connection.is_deaf = True
        trial.server.write(Claim(PARTITION, stream="orders/A", fencing_token=2, process="other", instance="1"))
        trial.append("tape")
        if is_purged:  # the stream's next message then names no predecessor
            connection.is_deaf, connection.reason = False, "paused"
            await trial.server.purge(trial.server.index())
            connection.reason = ""
        connection.is_deaf = False
        writer.stage(1)
        await asyncio.sleep(5)
        assert writer.publication.durable == 1
        if is_purged:
            assert isinstance(client.failed.exception(), HistoryRemovedError)
        else:
            assert writer.publication.lost

    simulate(scenario)


@pytest.mark.parametrize("seed", range(3))
def test_every_client_stops_if_the_log_goes_back_to_before_its_records(seed: int) -> None:
    async def scenario(trial: Trial) -> None:
        writers = [await trial.claim(client, stream) for client, stream in zip(trial.clients, OWNED, strict=True)]
        backup = trial.server.index()
        for writer in writers:
            writer.stage(1)
            await writer.publication.wait_until_durable()
        trial.server.restore(backup)
        trial.append("tape", trial.chance.choice((10, 300)))
        trial.server.index()
        for writer in writers:
            writer.stage(1)
        await asyncio.sleep(5)
        assert [writer.publication.durable for writer in writers] == [1, 1, 1]
        assert [type(client.failed.exception()) for client in trial.clients] == [LogError] * 3

    simulate(scenario, seed)
