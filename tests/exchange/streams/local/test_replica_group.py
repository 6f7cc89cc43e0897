"""The lead replica of a decoder is served at once, and the standby in batches."""

from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace

from exchange.decoding.driver import DecoderDriver
from exchange.decoding.runner import CheckpointLimits
from exchange.records.positions import Position
from exchange.streams.api import SEQUENCED
from exchange.streams.limits import StreamLimits
from exchange.streams.local.subscription import ReplicaGroup
from tests.exchange.decoding.echo import Echo
from tests.exchange.decoding.echo_venue import ACCESS, PARTITIONS
from tests.kit.local_streams import Recorder, client, sequencer
from tests.kit.waiting import until

NO_PROGRESS_UPDATES = StreamLimits(level_interval_ms=600_000)


@dataclass(eq=False)
class Member:
    process: str
    subscriber: SimpleNamespace = field(init=False)

    def __post_init__(self) -> None:
        self.subscriber = SimpleNamespace(process=self.process, publish_count=0, is_in_memory=False)


def leads(group: ReplicaGroup, turns: range, publishing: list[Member]) -> str:
    """Return the lead of each turn. The `publishing` members publish before each."""
    names = ""
    for turn in turns:
        for member in publishing:
            member.subscriber.publish_count += 1
        group.start_turn(turn)
        names += group.lead.process
    return names


def test_replicas_take_turns_in_the_order_of_their_processes() -> None:
    a, b = Member("a"), Member("b")
    group = ReplicaGroup(b)
    group.add(a)
    assert leads(group, range(4), [a, b]) == "abab"


def test_a_replica_that_publishes_nothing_does_not_lead_again() -> None:
    a, b = Member("a"), Member("b")
    group = ReplicaGroup(a)
    group.add(b)
    assert leads(group, range(1), [a, b]) == "a"
    assert leads(group, range(1, 6), [b]) == "bbbbb"
    assert leads(group, range(6, 8), [a, b]) == "ab"


def test_a_replica_in_the_process_of_the_sequencer_keeps_the_lead() -> None:
    a, b = Member("a"), Member("b")
    b.subscriber.is_in_memory = True
    group = ReplicaGroup(a)
    group.add(b)
    assert leads(group, range(4), [a, b]) == "bbbb"


async def test_the_standby_is_served_as_soon_as_the_lead_disconnects(tmp_path: Path) -> None:
    async with (
        sequencer(tmp_path, NO_PROGRESS_UPDATES),
        client(tmp_path, "writer") as writer,
        client(tmp_path, "observer") as second,
    ):
        async with client(tmp_path, "replica") as first:
            lead = Recorder(SEQUENCED, Position(0)).subscribe(first, replica_group="matcher")
            await until(lambda: first.connected)
            standby = Recorder(SEQUENCED, Position(0)).subscribe(second, replica_group="matcher")
            await until(lambda: second.connected)
            orders = writer.publication("sym-1", "orders/A/1", None)
            orders.stage([b"x"])
            assert await lead.wait_for("orders/A/1", 1) == [(0, b"x")]
            await second.state("sym-1")  # its reply follows any blocks sent so far
            assert standby.of("orders/A/1") == []
        assert await standby.wait_for("orders/A/1", 1) == [(0, b"x")]
        orders.stage([b"y"])
        assert await standby.wait_for("orders/A/1", 2) == [(0, b"x"), (1, b"y")]


async def test_the_standby_takes_over_from_a_lead_that_has_failed(tmp_path: Path) -> None:
    async with (
        sequencer(tmp_path, NO_PROGRESS_UPDATES, partitions=PARTITIONS, access=ACCESS),
        client(tmp_path, "decoder") as first,
        client(tmp_path, "operator") as second,
    ):
        lead = DecoderDriver(Echo, "sym-1", "a", SEQUENCED, dict.fromkeys(PARTITIONS, first), CheckpointLimits())
        await until(lambda: first.connected)
        await lead.start()
        await until(lambda: first.connected)
        standby = Recorder(SEQUENCED, Position(0)).subscribe(second, replica_group=lead.decoder.kind)
        await until(lambda: second.connected)
        lead.fail(ValueError("fault"))
        second.publication("sym-1", "in", None).stage([b"x"])
        assert await standby.wait_for("in", 1) == [(0, b"x")]
        assert not first.failed.done()


async def test_the_standby_receives_every_record_while_the_lead_is_connected(tmp_path: Path) -> None:
    async with (
        sequencer(tmp_path),
        client(tmp_path, "writer") as writer,
        client(tmp_path, "replica") as first,
        client(tmp_path, "observer") as second,
    ):
        replicas = [
            Recorder(SEQUENCED, Position(0)).subscribe(each, replica_group="matcher") for each in (first, second)
        ]
        await until(lambda: first.connected and second.connected)
        writer.publication("sym-1", "orders/A/1", None).stage([b"x", b"y"])
        assert [await replica.wait_for("orders/A/1", 2) for replica in replicas] == [[(0, b"x"), (1, b"y")]] * 2
