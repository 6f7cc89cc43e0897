"""The indexer creates, checks and indexes the logs, and exits with one clear line if they are unusable."""

import asyncio
import json
import secrets
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from exchange.hosting.creation import save_permit
from exchange.hosting.process_config import LimitTable, PartitionHome, ProcessConfig
from exchange.hosting.run_indexer import run_indexer
from exchange.hosting.service import Process, Service
from exchange.records.positions import StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.address import JETSTREAM, JetStreamAddress
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.log_admin import build_log_config, call_api, check_venue_id, prepare_logs
from exchange.streams.jetstream.messages import Append, Difference
from exchange.telemetry.status import IndexerStatus, LinkStatus, ReplicaDifference
from ordinal.supervisor.node import write_process_config
from tests.exchange.streams.jetstream.logs import LogWriter
from tests.kit.nats_cluster import ADMIN, NatsCluster

pytestmark = pytest.mark.long

PARTITIONS = ("command", "sym-1")


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NatsCluster]:
    with NatsCluster(tmp_path_factory.mktemp("nats"), 1).running() as running:
        yield running


@pytest.fixture
async def admin(server: NatsCluster) -> AsyncIterator[Connection]:
    async with server.connection(secrets.token_hex(4)) as connection:
        yield connection


@pytest.fixture(autouse=True)
def errors(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The reasons with which indexers have exited. Their waits are shortened."""
    reasons: list[str] = []
    log = SimpleNamespace(error=lambda _, reason: reasons.append(reason))
    monkeypatch.setattr("exchange.hosting.run_indexer.log", log)
    for name in ("_POLL_S", "_CHECK_S", "_SUSPECT_S", "_SHORTENED_S"):
        monkeypatch.setattr(f"exchange.streams.jetstream.indexer.{name}", 0.05)
    return reasons


def configure(
    directory: Path, address: JetStreamAddress, partitions: tuple[str, ...] = PARTITIONS, **limits: int
) -> ProcessConfig:
    homes = tuple(PartitionHome(name, JETSTREAM) for name in partitions)
    config = ProcessConfig(
        ADMIN,
        address.venue,
        data_dir=str(directory),
        run_dir=str(directory),
        roles=("indexer",),
        partitions=homes,
        sequencers={},
        access=(),
        settle_level=1,
        history="keep",
        limits=LimitTable(limits),
        jetstream=address,
    )
    directory.mkdir(exist_ok=True)
    write_process_config(config)
    return config


SERVICES: dict[str, Service] = {}
"""The latest indexer in each run directory."""


async def wait_for_status(config: ProcessConfig, condition: Callable[[IndexerStatus], object]) -> IndexerStatus:
    async with asyncio.timeout(60):
        while True:
            service = SERVICES[config.run_dir]
            status = None if service.status is None else service.describe()
            if isinstance(status, IndexerStatus) and condition(status):
                return status
            await asyncio.sleep(0.02)


@asynccontextmanager
async def running(config: ProcessConfig) -> AsyncIterator[asyncio.Future[int]]:
    service = SERVICES[config.run_dir] = Service(Process(config))
    code = asyncio.ensure_future(run_indexer(config, service))
    try:
        yield code
    finally:
        service.request_stop()
        await code


async def run_to_failure(config: ProcessConfig, exit_code: int = 78) -> None:
    async with running(config) as code:
        assert await asyncio.wait_for(asyncio.shield(code), 30) == exit_code


def append(first: int, count: int, tag: str, token: int = 0, stream: str = "tape") -> Append:
    return Append(
        "sym-1",
        stream,
        first=StreamPosition(first),
        fencing_token=token,
        tag=tag,
        runs=[(LogTimeNs(1), [b"x"] * count)],
    )


async def test_three_indexers_create_the_logs_together_and_add_partitions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("exchange.streams.jetstream.indexer._SUSPECT_S", 30)
    with NatsCluster(tmp_path, 3).running() as cluster:
        for partitions in (PARTITIONS, (*PARTITIONS, "sym-2")):
            configs = [
                configure(tmp_path / f"r{name}", cluster.address(first=name), partitions) for name in cluster.names
            ]
            async with running(configs[0]) as first, running(configs[1]) as second, running(configs[2]) as third:
                for config in configs:
                    status = await wait_for_status(
                        config, lambda it: it.ready and all(each.leader for each in it.replication.values())
                    )
                    servers = {name: {each.leader, *each.followers} for name, each in status.replication.items()}
                    assert servers == {name: {"n0", "n1", "n2"} for name in partitions}
            assert (first.result(), second.result(), third.result()) == (0, 0, 0)
            for config in configs:
                config.status_path.unlink(missing_ok=True)


async def test_status_counts_records_by_tag_and_reports_differences(admin: Connection, tmp_path: Path) -> None:
    config = configure(tmp_path, admin.address)
    async with running(config):
        await wait_for_status(config, lambda status: status.ready)
        skipped = append(9, 1, "b"), append(4, 1, "b", token=5)
        await LogWriter(admin, "sym-1").send(
            append(0, 3, "a"), append(1, 3, "b"), *skipped, Difference("sym-1", "tape", 2)
        )
        status = await wait_for_status(config, lambda status: status.replica_differences)
    assert status.sequencers == {"jetstream": LinkStatus(True, "")}
    assert [(each.name, each.epoch, each.levels) for each in status.partitions] == [
        ("command", 1, {"sequenced": 0, "committed:1": 0}),
        ("sym-1", 1, {"sequenced": 4, "committed:1": 4}),
    ]
    assert (status.appended["sym-1"], status.absorbed["sym-1"]) == ({"tape": {"a": 3, "b": 1}}, {"tape": {"b": 2}})
    assert status.replica_differences == [ReplicaDifference("sym-1", "tape", 2)]


async def test_index_entry_follows_a_thousand_messages_and_is_not_repeated(admin: Connection, tmp_path: Path) -> None:
    config, writer = configure(tmp_path, admin.address), LogWriter(admin, "sym-1")
    await prepare_logs(admin, PARTITIONS)
    await writer.send(*(append(position, 1, "a") for position in range(1000)))
    for end in (1001, 1002):
        async with running(config), asyncio.timeout(60):
            while not (await writer.log.find_fold()).sequence:  # noqa: ASYNC110 - the server has no event for it
                await asyncio.sleep(0.02)
            await writer.send(append(end - 1, 1, "a"))
            await wait_for_status(
                config, lambda it: it.ready and it.partitions[1].levels["sequenced"] == writer.fold.end
            )
    assert ((await writer.log.find_fold()).end, (await writer.log.fetch_info()).state.last_seq) == (1000, 1003)


UNSAFE = "JetStream stream {log} has an unsafe configuration: "


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        (
            {"metadata": {}},
            "JetStream stream {log} is not a log of this venue and release: metadata ordinal.venue is None, not "
            "'{venue}'; use another venue.name or another cluster",
        ),
        (
            {"name": "other"},
            "cannot create JetStream stream {log}: subjects overlap with an existing stream; "
            "use another venue.name or another NATS account",
        ),
        ({"max_age": 10**12}, UNSAFE + "max_age is 1000000000000; set it to 0"),
        ({"max_msgs_per_subject": 5}, UNSAFE + "max_msgs_per_subject is 5; set it to -1"),
        ({"storage": "memory"}, UNSAFE + 'storage is "memory"; set it to "file"'),
        ({"persist_mode": "async"}, UNSAFE + 'persist_mode is "async"; set it to "default"'),
        ({"discard": "old"}, UNSAFE + 'discard is "old"; set it to "new"'),
        (
            {"republish": None},
            UNSAFE + 'republish is null; set it to {{"src": "ordinal.{venue}.log.command.>", '
            '"dest": "ordinal.{venue}.live.command.>"}}',
        ),
    ],
)
async def test_foreign_or_changed_stream_is_rejected(
    admin: Connection, tmp_path: Path, errors: list[str], changes: dict[str, object], reason: str
) -> None:
    stream = build_log_config(admin.address, "command")
    assert await call_api(admin, f"STREAM.CREATE.{(stream | changes)['name']}", stream | changes, 30) is None
    await run_to_failure(configure(tmp_path, admin.address))
    assert errors == [reason.format(log=stream["name"], venue=admin.address.venue)]


@pytest.mark.parametrize("is_running", [False, True])
@pytest.mark.parametrize(
    ("action", "partition", "body", "reason"),
    [
        ("PURGE", "sym-1", {"seq": 2}, "is truncated: messages 1 to 1 are missing"),
        ("PURGE", "sym-1", None, "is truncated: messages 1 to 2 are missing"),
        ("PURGE", "sym-1", {"filter": "*.*.log.sym-1.data.last"}, "is truncated: 1 of its 2 messages are missing"),
        ("DELETE", "sym-1", None, "has been deleted, but venue {} has other logs"),
        ("DELETE", "command", None, "has been deleted, but venue {} has other logs"),
    ],
)
async def test_truncated_or_deleted_log_is_rejected(
    admin: Connection, tmp_path: Path, errors: list[str], action: str, partition: str, body: object, reason: str,
    is_running: bool,
) -> None:  # fmt: skip
    config, name = configure(tmp_path, admin.address), admin.subjects.log_name(partition)
    async with running(config) as code:
        await wait_for_status(config, lambda status: status.ready)
        await LogWriter(admin, "sym-1").send(append(0, 1, "a"), append(0, 1, "a", stream="last"))
        await wait_for_status(config, lambda status: "last" in status.appended["sym-1"])
        if is_running:
            await call_api(admin, f"STREAM.{action}.{name}", body, 30)
            assert await asyncio.wait_for(asyncio.shield(code), 30) == 78
    if not is_running:
        await call_api(admin, f"STREAM.{action}.{name}", body, 30)
        await run_to_failure(config)
    assert errors == [f"JetStream stream {name} {reason.format(admin.address.venue)}; restore it from a backup"]


async def test_log_that_is_replaced_by_a_shorter_one_is_rejected(
    admin: Connection, tmp_path: Path, errors: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("exchange.streams.jetstream.indexer._SUSPECT_S", 30)
    config, name = configure(tmp_path, admin.address), admin.subjects.log_name("sym-1")
    async with running(config) as code:
        await wait_for_status(config, lambda status: status.ready)
        await LogWriter(admin, "sym-1").send(append(0, 1, "a"))
        await wait_for_status(config, lambda status: status.appended["sym-1"])
        await call_api(admin, f"STREAM.DELETE.{name}", None, 30)
        await call_api(admin, f"STREAM.CREATE.{name}", build_log_config(admin.address, "sym-1"), 30)
        assert await asyncio.wait_for(asyncio.shield(code), 30) == 78
    assert errors == [f"JetStream stream {name} is truncated: messages 1 to 1 are missing; restore it from a backup"]


def identify(config: ProcessConfig, venue_id: str) -> ProcessConfig:
    address = replace(config.jetstream, venue_id=venue_id)
    return replace(config, jetstream=address, venue_id=venue_id, needs_permit=bool(venue_id))


async def test_logs_of_a_venue_with_an_id_are_created_once(admin: Connection, tmp_path: Path) -> None:
    config = identify(configure(tmp_path, admin.address), "own")

    def lacks_logs(status: IndexerStatus) -> bool:
        return status.sequencers[JETSTREAM].reason.startswith("the NATS servers have no logs of venue ")

    async with running(config):
        assert not (await wait_for_status(config, lacks_logs)).ready
    save_permit(tmp_path, "own")
    async with running(config):
        await wait_for_status(config, lambda status: status.ready)
    for partition in PARTITIONS:
        await call_api(admin, f"STREAM.DELETE.{admin.subjects.log_name(partition)}", None, 30)
    async with running(config):
        assert not (await wait_for_status(config, lacks_logs)).ready


async def test_logs_accept_only_their_own_id(admin: Connection, tmp_path: Path, errors: list[str]) -> None:
    config, log = configure(tmp_path, admin.address), f"JetStream stream {admin.subjects.log_name('command')}"
    await prepare_logs(admin, PARTITIONS)
    derived = await check_venue_id(admin)
    other = identify(configure(tmp_path, admin.address, (*PARTITIONS, "sym-2")), "other")
    await run_to_failure(other)
    async with running(identify(config, derived)):
        await wait_for_status(config, lambda status: status.ready)
    await run_to_failure(other)
    await run_to_failure(config)
    assert [error.partition(";")[0] for error in errors] == [
        f'venue.id: "other", but {log} has no ID, so it is another venue\'s or an incomplete copy',
        f'venue.id: "other", but {log} belongs to the venue "{derived}"',
        f"venue.id: missing, but {log} belongs to a venue with an ID",
    ]
    assert await call_api(admin, f"STREAM.INFO.{admin.subjects.log_name('sym-2')}", None, 30) is not None


async def test_unsuitable_server_is_rejected(admin: Connection, tmp_path: Path, errors: list[str]) -> None:
    name = admin.subjects.log_name("command")
    await run_to_failure(configure(tmp_path, admin.address, record_bytes=2**20))
    await run_to_failure(configure(tmp_path, replace(admin.address, replicas=3)))
    await prepare_logs(admin, PARTITIONS)
    await run_to_failure(configure(tmp_path, replace(admin.address, replicas=3)))
    plain = NatsCluster(tmp_path, 1)
    settings = json.loads((tmp_path / "n0.conf").read_text())
    (tmp_path / "n0.conf").write_text(json.dumps(settings | {"jetstream": False}, indent=1))
    with plain.running():
        await run_to_failure(configure(tmp_path, plain.address()), exit_code=1)
    assert errors == [
        "the NATS server's max_payload is 1048576, too small for record_bytes = 1048576; "
        "set max_payload to at least 1052672",
        f"cannot create JetStream stream {name}: replicas > 1 not supported in non-clustered mode; "
        "use a cluster of 3 servers",
        f"jetstream.replicas: 3, but JetStream stream {name.replace('command', 'sym-1')} has 1; "
        "set replicas = 1, or get more with ordinal move (docs/venue/move.md)",
        "JetStream is not enabled for NATS user admin; enable it on the servers and in the account",
    ]


async def test_rejection_by_the_server_is_not_final(admin: Connection, tmp_path: Path, errors: list[str]) -> None:
    await run_to_failure(configure(tmp_path, replace(admin.address, password="wrong")), exit_code=1)
    assert ["rejected this process" in error for error in errors] == [True]


async def test_idle_log_is_stamped_so_that_its_time_keeps_up(
    admin: Connection, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("exchange.streams.jetstream.indexer._CHECK_S", 0.05)
    monkeypatch.setattr("exchange.streams.jetstream.indexer._IDLE_S", 0.01)
    config = configure(tmp_path, admin.address)
    async with running(config):
        status = await wait_for_status(config, lambda it: it.ready and all(each.venue_time for each in it.partitions))
        latest = max(each.venue_time for each in status.partitions)
        status = await wait_for_status(config, lambda it: all(each.venue_time > latest for each in it.partitions))
        assert {(each.levels["sequenced"], each.venue_time - each.system_time) for each in status.partitions} == {
            (0, 0)
        }
