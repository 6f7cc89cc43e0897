"""The client on real servers: lost messages, leader elections, takeovers and replicas."""

import asyncio
import json
import random
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from nats.aio.msg import Msg

from exchange.records.positions import Position, StreamPosition
from exchange.streams.access import Access
from exchange.streams.api import DURABLE, ClaimRejectedError, ClaimRejectReason, LogError, StreamClientError
from exchange.streams.jetstream import client as client_module
from exchange.streams.jetstream import client as jetstream_client
from exchange.streams.jetstream import connection, outbox, servers, subscription
from exchange.streams.jetstream.client import JetStreamClient
from exchange.streams.jetstream.connection import Connection, Headers
from exchange.streams.jetstream.log_reader import NatsLogReader
from exchange.streams.jetstream.messages import Append, Attempt, Difference, encode_attempt
from exchange.streams.jetstream.publication import JetStreamPublication
from exchange.streams.jetstream.tailer import LogTailer
from exchange.streams.limits import StreamLimits
from tests.kit.local_streams import Recorder, started
from tests.kit.nats_cluster import NatsCluster
from tests.kit.waiting import until

pytestmark = pytest.mark.long

PROCESSES = ("one", "two", "three")
ACCESS = [Access(process, "sym-1", ("*",), ("*",)) for process in PROCESSES]
_venue_numbers = count()


class Venue:
    """A venue with the partition sym-1, on a cluster that it may share with others."""

    def __init__(self, cluster: NatsCluster) -> None:
        self.cluster = cluster
        self.name = f"venue{next(_venue_numbers)}"

    @asynccontextmanager
    async def client(self, process: str, server: str = "n0", **limits: int) -> AsyncIterator[JetStreamClient]:
        await self.cluster.create_log("sym-1", self.name)
        client = JetStreamClient(self.cluster.address(self.name, server), process, ACCESS, StreamLimits(**limits))
        async with started(client):
            yield client

    async def attempts(self) -> list[Attempt | None]:
        async with self.cluster.connection(self.name) as admin:
            return [entry.attempt for entry in await NatsLogReader(admin, "sym-1").fetch(1)]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NatsCluster]:
    with NatsCluster(tmp_path_factory.mktemp("nats"), 1, PROCESSES).running() as cluster:
        yield cluster


@pytest.fixture
def venue(server: NatsCluster) -> Venue:
    return Venue(server)


def numbered(first: int, end: int) -> list[bytes]:
    return [b"%d" % index for index in range(first, end)]


def crash(client: JetStreamClient) -> None:
    """Disconnect a client without releasing its streams."""
    client.fail(RuntimeError("crashed"))


async def test_every_reader_gets_each_record_once_although_messages_are_lost(
    venue: Venue, monkeypatch: pytest.MonkeyPatch
) -> None:
    chance, publish, on_live_message = random.Random(1), Connection.publish, LogTailer._on_live_message

    def publish_unreliably(
        self: Connection, subject: str, payload: bytes, reply: str = "", headers: Headers = None
    ) -> None:
        for _ in range(chance.choice((0, 1, 1, 1, 2)) if ".log." in subject else 1):
            publish(self, subject, payload, reply, headers)

    async def receive_unreliably(self: LogTailer, message: Msg) -> None:
        if chance.random() > 0.2:
            await on_live_message(self, message)

    monkeypatch.setattr(Connection, "publish", publish_unreliably)
    monkeypatch.setattr(LogTailer, "_on_live_message", receive_unreliably)
    for module in (outbox, client_module):
        monkeypatch.setattr(module, "RESEND_S", 0.02)
    async with venue.client("one") as one, venue.client("two") as two, venue.client("three") as three:
        readers = [Recorder(DURABLE, Position(0)).subscribe(client) for client in (one, two)]
        writers = [one.publication("sym-1", "tape", "a"), two.publication("sym-1", "tape", "b")]
        writers.append(await three.claim("sym-1", "orders"))
        while any(writer.next < 1000 for writer in writers):
            writer = chance.choice(writers)
            writer.stage(numbered(writer.next, min(1000, writer.next + chance.randint(1, 9))))
            if chance.random() < 0.02:
                readers.append(Recorder(DURABLE, Position(0)).subscribe(three))
            await asyncio.sleep(0.002)
        for reader in readers:
            assert await reader.until(2000) == await readers[0].until(2000)
        assert readers[0].of("tape") == readers[0].of("orders") == list(enumerate(numbered(0, 1000)))
        for first in (999, 0, 500, 501, 17):
            payloads, _ = await one.read_stream("sym-1", "orders", StreamPosition(first), max_records=1)
            assert payloads == numbered(first, first + max(1, len(payloads)))


async def test_backlog_is_read_from_the_log_when_too_many_live_records_wait(
    venue: Venue, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(subscription, "_PENDING_BYTES", 0)
    async with venue.client("one") as one, venue.client("two") as two:
        writers = [await one.claim("sym-1", stream) for stream in ("tape", "refdata")]
        whole, permanent = [], []
        for index in range(200):
            writers[index % 2].stage([b"%d" % index])
            await writers[index % 2].wait_until_durable()
            if index % 20 == 5:
                whole.append(Recorder(DURABLE, Position(3)).subscribe(two))
                permanent.append(Recorder(DURABLE, Position(3), ("refdata",)).subscribe(two))
        expected = [(index, ("tape", "refdata")[index % 2], index // 2, b"%d" % index) for index in range(3, 200)]
        assert [await reader.until(197) for reader in whole] == [expected] * 10
        assert [await reader.until(99) for reader in permanent] == [expected[::2]] * 10


async def test_standby_replica_does_not_send_what_the_lead_appends(
    venue: Venue, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(outbox, "_STANDBY_DELAY_S", 3600)
    monkeypatch.setattr(outbox, "_CHALLENGE_DELAY_S", 3600)
    async with venue.client("one") as one, venue.client("two") as two:
        lead, standby = one.publication("sym-1", "tape", "a"), two.publication("sym-1", "tape", "b")
        lead.stage([b"0"])
        await until(lambda: standby.end == 1)
        standby.stage([b"0", b"1"])
        await two.state("sym-1")
        lead.stage([b"1"])
        await standby.wait_until_durable()
    assert {(each.tag, each.first) for each in await venue.attempts() if isinstance(each, Append)} == {
        ("a", 0),
        ("a", 1),
    }


async def test_standby_replica_becomes_the_lead_when_the_lead_stops(venue: Venue) -> None:
    async with venue.client("one") as one, venue.client("two") as two:
        lead, standby = one.publication("sym-1", "tape", "a"), two.publication("sym-1", "tape", "b")
        lead.stage([b"0"])
        await until(lambda: standby.is_standby)
        standby.stage([b"0", b"1"])
        await until(lambda: (lead.end, standby.end) == (2, 2))
        assert (lead.is_standby, standby.is_standby) == (True, False)


async def test_standby_replica_challenges_a_late_lead_until_it_loses(
    venue: Venue, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(outbox, "_STANDBY_DELAY_S", 3600)
    monkeypatch.setattr(outbox, "_CHALLENGE_PAUSE_S", 3600)
    monkeypatch.setattr(outbox, "_CHALLENGE_DELAY_S", 0)
    monkeypatch.setattr(outbox, "RESEND_S", 3600)
    async with venue.client("one") as one, venue.client("two") as two:

        async def open_pair(stream: str) -> tuple[JetStreamPublication, JetStreamPublication]:
            lead, standby = one.publication("sym-1", stream, "a"), two.publication("sym-1", stream, "b")
            lead.stage([b"0"])
            await until(lambda: standby.is_standby)
            return lead, standby

        for stream in ("first", "second"):
            lead, standby = await open_pair(stream)
            standby.stage([b"0", b"1"])
            await until(lambda: lead.is_standby)  # noqa: B023
        lead, standby = await open_pair("third")
        with monkeypatch.context() as patch:
            patch.setattr(two._connection, "publish", lambda *_: None)  # this challenge never arrives
            standby.stage([b"0", b"1"])
            lead.stage([b"1"])
            await standby.wait_until_durable()
        standby.stage([b"2"])
        await (await two.claim("sym-1", "later")).wait_until_durable()
        lead.stage([b"2"])
        await standby.wait_until_durable()
    appends = [each for each in await venue.attempts() if isinstance(each, Append)]
    assert [each.stream for each in appends if each.tag == "b"] == ["first", "second"]


@pytest.mark.parametrize("standby_is_first", [False, True])
async def test_standby_replica_reports_a_difference(
    venue: Venue, monkeypatch: pytest.MonkeyPatch, standby_is_first: bool
) -> None:
    monkeypatch.setattr(outbox, "_STANDBY_DELAY_S", 3600)
    monkeypatch.setattr(outbox, "_CHALLENGE_DELAY_S", 3600)
    async with venue.client("one") as one, venue.client("two") as two:
        lead, standby = one.publication("sym-1", "tape", "a"), two.publication("sym-1", "tape", "b")
        await standby.wait_open()
        lead.stage([b"0"])
        await until(lambda: standby.end == 1)
        if standby_is_first:
            standby.stage([b"0", b"1", b"other", b"another"])
        lead.stage([b"1", b"2", b"3"])
        await until(lambda: standby.end == 4)
        if not standby_is_first:
            standby.stage([b"0", b"1"])
            standby.stage([b"other", b"another"])
        await (await two.claim("sym-1", "later")).wait_until_durable()
    assert [each for each in await venue.attempts() if isinstance(each, Difference)] == [Difference("sym-1", "tape", 2)]


async def claim_when_silent(client: JetStreamClient, stream: str) -> set[ClaimRejectReason]:
    """Claim a stream as for a Logon. Return the reasons of the rejections on the way."""
    reasons = set()
    async with asyncio.timeout(60):
        while True:
            try:
                await client.claim("sym-1", stream, is_wanted=True)
            except ClaimRejectedError as error:
                reasons.add(error.reject_reason)
                await asyncio.sleep(0.02)
            else:
                return reasons


async def test_only_a_wanted_claim_takes_a_stream_from_a_silent_owner(venue: Venue) -> None:
    async with venue.client("one") as one, venue.client("two", owner_grace_ms=200) as two:
        first = await one.claim("sym-1", "session")
        first.stage([b"0"])
        await first.wait_until_durable()
        crash(one)
        await one.close()
        with pytest.raises(ClaimRejectedError, match="sym-1 session is owned by one") as rejected:
            await two.claim("sym-1", "session")
        assert rejected.value.reject_reason == ClaimRejectReason.HELD
        assert await claim_when_silent(two, "session") == {ClaimRejectReason.RETURNING}
        second = two.publication("sym-1", "session", None)
        assert (second.fencing_token, second.next) == (2, 1)


async def test_restarted_process_does_not_wait_for_its_predecessor(venue: Venue) -> None:
    async with venue.client("one") as before:
        await before.claim("sym-1", "session")
        crash(before)
    async with venue.client("one", owner_grace_ms=3_600_000) as after:
        await claim_when_silent(after, "session")


async def test_fenced_owner_does_not_count_the_records_of_its_successor(venue: Venue) -> None:
    async with venue.client("one") as one, venue.client("two") as two:
        first, events = await one.claim("sym-1", "session", 1, acknowledged=True), []
        first.on_appended, first.on_lost = lambda: events.append("appended"), lambda: events.append("lost")
        second = await two.claim("sym-1", "session", 2)
        first.stage([b"old"])
        second.stage([b"new"])
        await second.wait_until_durable()
        assert (await one.state("sym-1")).stream_ends == {"session": 1}
        await until(lambda: events)
        assert (events, first.appended, first.durable) == (["lost"], 0, 0)


async def test_owner_is_notified_of_a_loss_only_if_another_client_claims_the_stream(venue: Venue) -> None:
    async with venue.client("one") as one, venue.client("two") as two:
        first, events = await one.claim("sym-1", "session"), []
        first.on_lost = lambda: events.append("first")
        second = await one.claim("sym-1", "session")
        second.on_lost = lambda: events.append("second")
        with pytest.raises(ClaimRejectedError):
            await one.claim("sym-1", "session", 1)
        await two.claim("sym-1", "session", 3)
        await until(lambda: events)
        assert (events, first.lost) == (["second"], True)


async def test_closing_client_does_not_pass_records_that_it_no_longer_delivers(
    venue: Venue, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(jetstream_client, "_LINGER_S", 0.5)
    async with venue.client("one") as one, venue.client("two") as two:
        reader = Recorder(DURABLE, Position(0)).subscribe(two, interval_ms=200)
        writer = await one.claim("sym-1", "orders")
        two.publication("sym-1", "orders", None).stage([b"0", b"1", b"2"])  # never opens, so `close` waits
        await until(lambda: two.connected)
        writer.stage([b"0"])
        await writer.wait_until_durable()
        await two.state("sym-1")
        writer.stage([b"1"])
        await two.close()
        assert reader.subscription.end == len(reader.records)


async def test_single_writer_fails_when_its_stream_is_taken_over(venue: Venue) -> None:
    async with venue.client("one") as one, venue.client("two") as two:
        await one.publication("sym-1", "operator", None).wait_open()
        await two.claim("sym-1", "operator", 2)
        with pytest.raises(StreamClientError, match="sym-1 operator has been taken over by another writer"):
            await asyncio.wait_for(one.failed, 30)


async def test_messages_that_disagree_with_their_subject_are_ignored(venue: Venue) -> None:
    async with venue.client("one") as one, venue.cluster.connection(venue.name) as admin:
        reader = Recorder(DURABLE, Position(0)).subscribe(one)
        for stream, payload in (
            (
                "orders",
                encode_attempt(
                    Append("sym-1", stream="tape", first=0, fencing_token=0, tag="a", runs=[(0, [b"other stream"])])
                ),
            ),
            (
                "tape",
                encode_attempt(
                    Append("sym-2", stream="tape", first=0, fencing_token=0, tag="a", runs=[(0, [b"other partition"])])
                ),
            ),
            ("tape", b"\xc1 not MessagePack"),
            (
                "tape",
                encode_attempt(
                    Append("sym-1", stream="tape", first=0, fencing_token=0, tag="a", runs=[(0, [b"valid"])])
                ),
            ),
        ):
            admin.publish(admin.subjects.stream("sym-1", stream), payload)
        assert await reader.until(1) == [(0, "tape", 0, b"valid")]


async def test_record_above_the_limit_fails_the_client(venue: Venue) -> None:
    async with venue.client("one", record_bytes=1000) as one:
        one.publication("sym-1", "tape", "a").stage([b"small", bytes(1001)])
        with pytest.raises(StreamClientError, match=r"tape: a record of 1001 bytes exceeds record_bytes = 1000"):
            await asyncio.wait_for(one.failed, 30)


async def test_full_log_gives_its_reason_and_loses_nothing(venue: Venue, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outbox, "RESEND_S", 0.02)
    async with venue.client("one") as one, venue.cluster.connection(venue.name) as admin:
        name = admin.subjects.log_name("sym-1")
        config = json.loads(await admin.request(f"$JS.API.STREAM.INFO.{name}", b"", 30))["config"]
        writer = await one.claim("sym-1", "orders")
        await admin.request(f"$JS.API.STREAM.UPDATE.{name}", json.dumps(config | {"max_bytes": 1000}).encode(), 30)
        writer.stage([bytes(2000)])
        await until(lambda: one.reason == "sym-1 does not accept records: maximum bytes exceeded")
        await admin.request(f"$JS.API.STREAM.UPDATE.{name}", json.dumps(config).encode(), 30)
        await until(lambda: writer.durable == 1 and one.connected)


async def test_replaced_log_stops_a_running_client(venue: Venue) -> None:
    async with venue.client("one") as one, venue.cluster.connection(venue.name) as admin:
        writer = await one.claim("sym-1", "orders")
        await admin.request(f"$JS.API.STREAM.DELETE.{admin.subjects.log_name('sym-1')}", b"", 30)
        await venue.cluster.create_log("sym-1", venue.name)
        writer.stage([b"order"])
        with pytest.raises(LogError, match="has been replaced: message 1 has changed"):
            await asyncio.wait_for(one.failed, 30)
        assert writer.durable == 0


async def test_connection_closes_while_it_tries_to_fail_back(venue: Venue, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "_QUIET_S", 0)
    monkeypatch.setattr(connection, "_REVIEW_PAUSE_S", 0)
    await venue.cluster.create_log("sym-1", venue.name)
    address = venue.cluster.address(venue.name)
    for _ in range(10):
        failed_over = Connection(replace(address, servers=("nats://127.0.0.1:1", *address.servers)), "one")
        failed_over.start()
        await until(lambda: failed_over.connected)  # noqa: B023
        await asyncio.sleep(0.005)
        closing = asyncio.ensure_future(failed_over.close())
        await until(closing.done)


async def test_old_server_is_rejected(venue: Venue, monkeypatch: pytest.MonkeyPatch) -> None:
    await venue.cluster.create_log("sym-1", venue.name)
    monkeypatch.setattr(servers, "OLDEST_SERVER", (9, 1))
    client = JetStreamClient(venue.cluster.address(venue.name), "one", ACCESS, StreamLimits())
    client.start()
    with pytest.raises(StreamClientError, match=r"runs nats-server 2\.15\.1; upgrade it to 9\.1 or newer"):
        await asyncio.wait_for(client.failed, 30)
    await client.close()


@pytest.mark.parametrize("fault", ["kill", "pause"])
async def test_leader_election_loses_no_record_and_no_claim(tmp_path: Path, fault: str) -> None:
    """The owner is connected to the leader, so it also fails over to another server."""
    with NatsCluster(tmp_path, 3, PROCESSES).running() as cluster:
        venue = Venue(cluster)
        await cluster.create_log("sym-1", venue.name)
        leader = await cluster.find_leader("sym-1", venue.name)
        follower = next(name for name in cluster.names if name != leader)
        async with venue.client("one", leader) as one, venue.client("two", follower) as two:
            writer, reader = await one.claim("sym-1", "session"), Recorder(DURABLE, Position(0)).subscribe(two)
            for index in range(300):
                writer.stage([b"%d" % index])
                if index == 100:
                    getattr(cluster, fault)(leader)
                await asyncio.sleep(0.002)
            await until(lambda: not two.connected)
            await asyncio.wait_for(writer.wait_until_durable(), 60)
            assert await reader.wait_for("session", 300) == list(enumerate(numbered(0, 300)))
            with pytest.raises(ClaimRejectedError):
                await two.claim("sym-1", "session", is_wanted=True)
            assert (writer.fencing_token, writer.lost, reader.cuts, one.epoch("sym-1")) == (1, False, [], 1)
            await until(lambda: one.connected and two.connected)


async def test_reads_avoid_a_paused_server_and_its_clients_return_to_it(tmp_path: Path) -> None:
    with NatsCluster(tmp_path, 3, PROCESSES).running() as cluster:
        venue = Venue(cluster)
        await cluster.create_log("sym-1", venue.name)
        leader = await cluster.find_leader("sym-1", venue.name)
        follower = next(name for name in cluster.names if name != leader)
        async with venue.client("one", follower) as one:
            writer = await one.claim("sym-1", "session")
            writer.stage([b"0"])
            await writer.wait_until_durable()
            cluster.pause(follower)
            await until(lambda: one._connection.generation == 2)
            for _ in range(12):  # a third of the requests go to the paused server
                assert (await one.read_stream("sym-1", "session", StreamPosition(0))).payloads == [b"0"]
            cluster.resume(follower)
            await until(lambda: one._connection.generation == 3)
            writer.stage([b"1"])
            await asyncio.wait_for(writer.wait_until_durable(), 60)
            cluster.kill(follower)
            await until(lambda: one._connection.generation == 4)


async def test_writer_does_not_resend_to_a_leader_without_a_quorum(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(outbox, "RETRY_S", 0.5)  # the leader must answer in time on a busy machine too
    with NatsCluster(tmp_path, 3, PROCESSES).running() as cluster:
        venue = Venue(cluster)
        await cluster.create_log("sym-1", venue.name)
        leader = await cluster.find_leader("sym-1", venue.name)
        followers = [name for name in cluster.names if name != leader]
        async with venue.client("one", leader) as one:
            writer = await one.claim("sym-1", "session")
            for name in followers:
                cluster.pause(name)
            await asyncio.sleep(0.1)
            writer.stage([b"0"])
            await until(lambda: one.reason == "sym-1 does not accept records: no quorum")
            assert one._partitions["sym-1"].outbox._resends == 0
            for name in followers:
                cluster.resume(name)
            await asyncio.wait_for(writer.wait_until_durable(), 60)


async def test_news_for_all_members_is_sent_in_bounded_rounds(venue: Venue, monkeypatch: pytest.MonkeyPatch) -> None:
    publish, sent, in_flight = Connection.publish, set(), []

    def count_in_flight(self: Connection, subject: str, payload: bytes, *options: Any) -> None:
        if ".log." in subject:
            sent.add(payload)
            in_flight.append(len(sent) - sum(each.is_open + each.durable for each in publications))
        publish(self, subject, payload, *options)

    async with venue.client("one") as one:
        monkeypatch.setattr(Connection, "publish", count_in_flight)
        publications = [one.publication("sym-1", f"news/{number}", "a") for number in range(250)]
        for end in (1, 2):  # the first item also opens the streams
            for publication in publications:
                publication.stage([b"Hello"])
            await until(lambda end=end: all(publication.durable == end for publication in publications), 0.05)
    assert len(sent) == 750
    assert max(in_flight) <= 192


@pytest.mark.parametrize("stream", [0, 399], ids=["other stream", "last stream of the news"])
async def test_later_record_does_not_wait_behind_news_for_all_members(venue: Venue, stream: int) -> None:
    async with venue.client("one") as one:
        publications = [one.publication("sym-1", f"news/{number}", "a") for number in range(400)]
        await until(lambda: all(publication.is_open for publication in publications), 0.05)
        durable: list[int] = []
        for number, publication in enumerate(publications):
            publication.on_appended = partial(durable.append, number)
        await asyncio.sleep(0)  # opening has queued the streams too
        for publication in publications[1:]:
            publication.stage([b"Hello"])
        await asyncio.sleep(0)  # the first rounds are sent
        publications[stream].stage([b"a report"])
        await until(lambda: len(durable) == 399 + (stream == 0), 0.05)
    assert durable.index(stream) < 384  # before the last round, even after a resend


async def test_heartbeat_does_not_overtake_the_reports_of_many_members(venue: Venue) -> None:
    async with venue.client("one") as one:
        *members, heartbeats = [one.publication("sym-1", f"news/{number}", "a") for number in range(400)]
        await heartbeats.wait_open()
        for number, member in enumerate(members):
            member.stage([b"report %d" % number])
        await asyncio.sleep(0)  # the first rounds are sent
        heartbeats.stage([b"tick"])
        await asyncio.wait_for(heartbeats.wait_until_durable(), 60)
        assert {member.durable for member in members} == {1}
