"""Checkpoints of many output streams and of a large state, and checkpoints that cannot be written."""

import asyncio
import random
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from exchange.decoding.checkpoints import checkpointer
from exchange.decoding.checkpoints.checkpointer import encode_in_process
from exchange.decoding.checkpoints.restore import restore_nearest
from exchange.decoding.decoder import Part
from exchange.hosting.engine import open_local_history
from exchange.records.codec import encode
from exchange.records.ledger.operations import Deposit
from exchange.records.positions import End, Outputs
from exchange.streams.access import AccessTable
from tests.exchange.decoding.echo import Echo
from tests.exchange.decoding.echo_venue import ACCESS, EchoVenue, echo_replica, echo_venue
from tests.exchange.ledger.risk.contract_venue import ContractVenue
from tests.exchange.ledger.risk.credit_venue import Stage
from tests.exchange.streams.local.storage.bit_rot import flip_bit, locate
from tests.kit.disks import HeldDisk
from tests.kit.symbol_partition import BUY, SELL
from tests.kit.waiting import until

STREAMS = [f"{number:0120}" for number in range(2_200)]
"""Together, their names exceed `record_bytes`."""
SNAPSHOTS = "state", "echo/sym-1/a"


class Broadcast(Echo):
    def apply(self, *record: Any) -> Outputs:
        return [(("user-1", stream), record[-1]) for stream in STREAMS]


class Table(Echo):
    """Has a part of 50 kB that cannot be compressed. Each record replaces 5 kB of it."""

    def snapshot(self) -> Iterator[Part]:
        yield Part("table", False, self._encode)
        yield from super().snapshot()

    def restore(self, parts: Mapping[str, bytes]) -> None:
        super().restore(parts)
        assert parts["table"] == self._encode()

    def _encode(self) -> bytes:
        return random.Random(0).randbytes(100_000)[5_000 * self.seen :][:50_000]


async def write_checkpoint(venue: EchoVenue, decoder: type[Echo], payload: bytes = b"x", **options: Any) -> int:
    """Resume from the last checkpoint, apply one record, and stop. Return the bytes that the snapshot has added."""
    checkpoints, pieces = venue.checkpoints(), len(venue.payloads(*SNAPSHOTS))
    async with echo_replica(venue, decoder, encode=encode_in_process, **options) as driver:
        assert driver.status().checkpoint.end == (checkpoints[-1].input_end if checkpoints else 0)
        await venue.publish(1, payload)
        await until(lambda: driver.status().position == len(checkpoints) + 2)
        await driver.finish()
        await until(lambda: len(venue.checkpoints()) > len(checkpoints))
    return sum(map(len, venue.payloads(*SNAPSHOTS)[pieces:]))


@pytest.mark.long
async def test_replica_resumes_more_streams_than_a_record_can_list(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        for payload in (b"first", b"second"):
            await write_checkpoint(venue, Broadcast, payload)
        for stream in (STREAMS[0], STREAMS[-1]):
            assert venue.payloads("user-1", stream) == [b"first", b"second"]
        assert len(encode(venue.checkpoints()[-1])) < 3_000
    _, cut = restore_nearest(open_local_history(tmp_path), Broadcast, "sym-1", End(3))
    assert cut == (3, {("user-1", stream): 2 for stream in STREAMS})


async def test_part_gets_a_new_base_once_its_changes_have_cost_as_much(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        assert [await write_checkpoint(venue, Table) // 1000 for _ in range(6)] == [50, 5, 10, 15, 50, 5]
    for end in range(2, 8):
        assert restore_nearest(open_local_history(tmp_path), Table, "sym-1", End(end))[1].end == end


async def test_replica_with_a_damaged_base_resumes_from_the_other_replica(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        assert [await write_checkpoint(venue, Table) // 1000 for _ in range(3)] == [50, 5, 10]
        async with echo_replica(venue, Table, "b", encode=encode_in_process) as other:
            await venue.publish(1)
            await until(lambda: other.status().position == 5)
            await other.finish()
            await until(lambda: venue.payloads("command", "checkpoints/echo/sym-1/b"))
        flip_bit(*locate(venue.sequencer.log.reader, *SNAPSHOTS, 0))
        async with echo_replica(venue, Table) as driver:
            assert driver.status().checkpoint.end == 5


async def test_base_holds_back_retention_only_for_history_s(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        assert [await write_checkpoint(venue, Table, history_s=1_200) // 1000 for _ in range(4)] == [50, 5, 50, 5]
        assert [checkpoint.first_part_position for checkpoint in venue.checkpoints()] == [0, 0, 6, 6]


@pytest.mark.long
async def test_settled_contracts_are_not_written_again(tmp_path: Path) -> None:
    market = ContractVenue()
    market.stages["marketdata:sym-1"] = Stage("marketdata", "sym-1", market.logs["sym-1"])

    class AllDecoders(Echo):
        def snapshot(self) -> Iterator[Part]:
            yield from super().snapshot()
            for role, stage in market.stages.items():
                yield from (part._replace(name=f"{role}/{part.name}") for part in stage.decoder.snapshot())

    def trade_and_settle(numbers: range) -> None:
        for number in numbers:
            market.list_contract(f"C{number}", description=random.Random(number).randbytes(100).hex())
            for member, side in (("DUNE", BUY), ("ECHO", SELL)):
                market.send(member, side, 1, 1 + number % 99, symbol=f"C{number}")
            market.run()
            market.settle(f"C{number}", "1")
        market.run()

    for member in ("DUNE", "ECHO"):
        market.submit(Deposit(member, "USD", 1_000_000))
    async with echo_venue(tmp_path) as venue:
        trade_and_settle(range(200))
        assert await write_checkpoint(venue, AllDecoders) > 70_000
        trade_and_settle(range(200, 201))
        assert await write_checkpoint(venue, AllDecoders) < 10_000
    assert len(market.list_trades()) == 201


async def test_replica_continues_if_its_snapshot_raises(tmp_path: Path) -> None:
    class Faulty(Echo):
        def snapshot(self) -> Iterator[Part]:
            if self.seen < 10:
                raise OverflowError("too large")
            return super().snapshot()

    async with echo_venue(tmp_path) as venue, echo_replica(venue, Faulty, encode=encode_in_process) as driver:
        await venue.publish(12)
        await until(lambda: driver.status().emitted == 12)
        assert (driver.status().stopped, driver.status().checkpoint.failure) == ("", "OverflowError: too large")
        await venue.publish(10)
        await until(lambda: driver.status().checkpoint.end == 20)
        assert driver.status().checkpoint.failure == ""


async def test_replica_continues_if_the_engine_rejects_a_request_for_its_checkpoint(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue, echo_replica(venue) as driver:
        await venue.publish(2)
        await until(lambda: venue.payloads("user-1", "even") and venue.payloads("user-1", "odd"))
        venue.sequencer.access = AccessTable(entry for entry in ACCESS if entry.partition != "user-1")
        await venue.publish(10)
        await until(lambda: "may not read" in driver.status().checkpoint.failure)
        await venue.publish(1)
        await until(lambda: driver.status().emitted == 13)


async def test_checkpoint_outlasts_requests_that_time_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with echo_venue(tmp_path) as venue, echo_replica(venue, encode=encode_in_process) as driver:
        client_type, slow = type(venue.operator), {"sym-1", "user-1"}
        read_state = client_type.state

        async def time_out_once(client: Any, partition: str, streams: tuple[str, ...]) -> object:
            if partition in slow:
                slow.remove(partition)
                raise ConnectionError(f"{partition} has no reachable leader")
            return await read_state(client, partition, streams)

        monkeypatch.setattr(client_type, "state", time_out_once)
        await venue.publish(12)
        await until(lambda: driver.status().checkpoint.end == 10)
        assert slow == set()


async def test_replica_that_is_disconnected_at_its_start_lets_its_client_reconnect(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with echo_venue(tmp_path) as venue:
        attempts = []

        async def fail_at_once(*_: object) -> None:
            attempts.append(asyncio.get_running_loop().call_soon(monkeypatch.undo))  # reconnecting needs the loop
            assert len(attempts) == 1
            raise ConnectionError("connection lost")

        monkeypatch.setattr(checkpointer, "read_recent_checkpoints", fail_at_once)
        async with echo_replica(venue) as driver:
            assert (driver.status().stopped, len(attempts)) == ("", 1)


async def test_checkpoint_that_does_not_become_durable_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(checkpointer, "_OVERDUE_S", 0)
    disk = HeldDisk()
    async with echo_venue(tmp_path, disk) as venue, echo_replica(venue) as driver:
        await venue.publish(9)
        disk.hold()
        await venue.sequence(b"x")
        await until(lambda: driver.status().checkpoint.failure == "the latest has not been stored after 0 s")
        disk.release()
        await until(lambda: driver.status().checkpoint.failure == "")


async def test_open_stream_does_not_wait_while_those_of_all_members_are_opened(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        await venue.publish(1)
        writers = [venue.operator.publication("sym-1", stream, "a") for stream in STREAMS[:1_000]]
        await venue.publish(1)
        await writers[-1].wait_open()
        # Each opened stream has a record that binds its name.
        assert [record.position for record in open_local_history(tmp_path).stream_records("sym-1", "in")] == [1, 258]
