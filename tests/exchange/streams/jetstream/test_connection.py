"""A request is repeated if it is lost, but not while it is being answered."""

import asyncio
import gc
import json
import time
from pathlib import Path

import pytest
from nats.aio.msg import Msg

from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.log_reader import NatsLogReader
from exchange.streams.jetstream.messages import NatsLogEntry
from exchange.streams.jetstream.tailer import LogTailer
from tests.exchange.streams.jetstream.logs import (
    PARTITIONS,
    Venue,
    behind_link,
    connect,
    next_generation,
    restore,
    save,
)
from tests.kit.waiting import until

pytestmark = pytest.mark.long


async def test_request_waits_as_long_as_replies_keep_arriving(admin: Connection) -> None:
    async def reply_slowly(inbox: str) -> None:
        for number in range(25):
            admin.publish(inbox, b"%d" % number)
            await asyncio.sleep(0.1)

    async def on_request(request: Msg) -> None:
        admin.spawn(reply_slowly(request.reply))

    admin.subscribe("slow", on_request)
    replies = await admin.request_many("slow", b"", 2.0, lambda reply: reply.data == b"24")
    assert len(replies) == 25


async def test_lost_request_makes_the_next_ones_repeat_sooner(admin: Connection) -> None:
    received: list[Msg] = []

    async def answer_every_second(request: Msg) -> None:
        received.append(request)
        if len(received) % 2 == 0:
            admin.publish(request.reply, request.data)

    admin.subscribe("lossy", answer_every_second)
    await admin.request_many("lossy", b"first", 30, lambda _: True, max_sends=100)
    async with asyncio.timeout(30):  # its regular resend would take an hour
        (reply,) = await admin.request_many("lossy", b"second", 7200, lambda _: True, max_sends=2)
    assert reply.data == b"second"


@pytest.mark.parametrize(
    ("readers", "size", "bits_per_s", "round_trip_s"),
    [(8, 100_000, 2e6, 0), (1, 200_000, 0.55e6, 0), (1, 50_000, 1e9, 0.6)],
    ids=["behind other replies", "one large message", "far away"],
)
async def test_read_is_answered_once_over_a_slow_link(
    venue: Venue, readers: int, size: int, bits_per_s: float, round_trip_s: float
) -> None:
    await venue.writers["sym-1"].append("tape", [bytes(size)])
    async with behind_link(venue.admin.address) as (address, link):
        log = NatsLogReader(connection := await connect(address), "sym-1")
        link.bits_per_s, link.round_trip_s = bits_per_s, round_trip_s
        await asyncio.gather(*(log.fetch(1) for _ in range(readers)), log.fetch_info())
        await log.fetch_info()  # its reply follows any duplicates
        await connection.close()
    assert (link.delivered_bytes // size, link.connections) == (readers, 1)


async def test_reader_without_cpu_time_does_not_repeat_its_request(admin: Connection) -> None:
    received: list[bytes] = []

    async def answer(request: bytes) -> bytes:
        received.append(request)
        return b""

    admin.serve("echo", answer)
    asyncio.get_running_loop().call_soon(time.sleep, 1.1)
    await admin.request_many("echo", b"read", 30, lambda _: True, max_sends=30)
    await admin.request("echo", b"last", 30)
    assert received == [b"read", b"last"]


async def test_lost_request_is_repeated_although_other_replies_keep_arriving(admin: Connection) -> None:
    received: list[Msg] = []

    async def answer_all_but_the_first(request: Msg) -> None:
        received.append(request)
        if len(received) > 1:
            admin.publish(request.reply, request.data)

    admin.subscribe("lossy", answer_all_but_the_first)
    lost = asyncio.create_task(admin.request_many("lossy", b"lost", 30, lambda _: True, max_sends=300))
    await asyncio.sleep(0)
    while not lost.done():
        await admin.request("lossy", b"other", 30)
    assert lost.result()[0].data == b"lost"


async def test_backup_and_restore_move_each_message_once_over_20_mbit(venue: Venue, tmp_path: Path) -> None:
    for partition in PARTITIONS:
        await venue.writers[partition].fill("tape", 20, 60_000)
    async with behind_link(venue.admin.address, 20e6) as (address, link):
        await save(address, tmp_path)
        assert (link.delivered_bytes // 10**6, link.connections) == (6, 1)
        await restore(next_generation(address), tmp_path)
        assert (link.delivered_bytes // 10**6, link.connections) == (12, 2)


async def test_connection_outlasts_a_backlog_of_messages_that_are_no_replies(admin: Connection) -> None:
    received: list[Msg] = []

    async def on_message(message: Msg) -> None:
        received.append(message)

    async with behind_link(admin.address, 1e6) as (address, link):
        connection = await connect(address)
        connection.subscribe("news", on_message)
        await connection.request("$JS.API.INFO", b"", 30)  # the subscription is then in place
        for _ in range(40):
            admin.publish("news", bytes(10_000))
        await until(lambda: len(received) == 40 or link.connections > 1)
        await connection.close()
    assert (len(received), link.connections) == (40, 1)


async def test_connection_that_goes_stale_with_stuck_output_is_no_unexpected_error(admin: Connection) -> None:
    errors: list[str] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context["message"]))
    async with behind_link(admin.address) as (address, link):
        connection = await connect(address)
        link.bits_per_s = 1
        for _ in range(20):
            connection.publish("stuck", bytes(500_000))
        await until(lambda: not connection.connected)
        link.bits_per_s = 1e12
        await until(lambda: connection.connected)
        await connection.close()
    gc.collect()
    assert errors == []


async def test_log_opens_for_a_reader_that_never_reaches_its_end(venue: Venue) -> None:
    writer = venue.writers["sym-1"]
    await writer.append("tape", [b"first"])
    tailer = LogTailer(venue.admin, "sym-1", venue, poll_s=0.1)
    fetch_next = tailer.log.fetch_next

    async def fetch_slowly(sequence: int, last: int) -> list[NatsLogEntry]:
        await writer.append("tape", [b"more"])
        await until(lambda: tailer.info is not None and tailer.info.state.last_seq > last)
        return await fetch_next(sequence, last)

    tailer.log.fetch_next = fetch_slowly
    await until(lambda: tailer.is_open)


async def test_batches_shrink_while_reads_go_unanswered_and_then_grow_again(admin: Connection) -> None:
    log, sizes = NatsLogReader(admin, "absent"), []

    async def answer_from_the_eighth(request: Msg) -> None:
        sizes.append(json.loads(request.data)["max_bytes"] // 1024)
        if len(sizes) >= 8:
            admin.publish(request.reply, b"", headers={"Status": "404"})

    admin.subscribe(f"$JS.API.DIRECT.GET.{log.name}", answer_from_the_eighth)
    admin.spawn(log.fetch(1))
    await until(lambda: sizes.count(1024) > 1)
    assert sizes[:8] == [1024, 512, 256, 128, 64, 32, 16, 16]


async def test_write_to_a_socket_that_has_just_closed_causes_a_reconnect(
    admin: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_: object) -> None:
        raise RuntimeError("the handler is closed")

    await until(lambda: admin.connected)
    monkeypatch.setattr(admin._link.client, "publish", fail)
    admin.publish("subject", b"")
    await until(lambda: admin.generation == 2 or admin.failed.done())
    assert not admin.failed.done()
