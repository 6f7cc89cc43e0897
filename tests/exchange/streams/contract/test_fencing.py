"""An owned stream has one owner at a time, and previous owners stay fenced across any failure."""

import asyncio

import pytest

from exchange.records.positions import Position
from exchange.streams.api import SEQUENCED, ClaimRejectedError, ClaimRejectReason, StreamClient
from tests.exchange.streams.contract.engines import STREAM, Engine, own, reject_reason
from tests.kit.local_streams import Recorder
from tests.kit.waiting import until


async def read_payloads(connection: StreamClient, count: int) -> list[bytes]:
    recorder = Recorder(SEQUENCED, Position(0)).subscribe(connection)
    return [payload for _, payload in await recorder.wait_for(STREAM, count)]


async def test_claim_is_rejected_until_the_live_owner_yields(engine: Engine) -> None:
    async with engine.running(), engine.client("gateway") as one, engine.client("writer") as other:
        first = await own(one)
        first.stage([b"order 1"])
        assert await reject_reason(other) == ClaimRejectReason.HELD
        first.stage([b"order 2"])
        first.release()
        second = await own(other)
        assert (first.fencing_token, second.fencing_token, second.next) == (1, 2, 2)
        await until(lambda: first.lost)
        first.stage([b"too late"])
        second.stage([b"order 3"])
        assert await read_payloads(other, 3) == [b"order 1", b"order 2", b"order 3"]
        assert await reject_reason(one, 1) == ClaimRejectReason.FENCED
        assert [(client.connected, client.failed.done()) for client in (one, other)] == [(True, False)] * 2


async def test_higher_fencing_token_preempts_a_live_owner(engine: Engine) -> None:
    async with engine.running(), engine.client("gateway") as one, engine.client("writer") as other:
        first = await own(one, 7)
        second = await own(other, 9)
        await until(lambda: first.lost)
        first.stage([b"too late"])
        second.stage([b"order"])
        assert await read_payloads(other, 1) == [b"order"]


async def test_preempting_claim_takes_the_next_token_from_a_live_owner(engine: Engine) -> None:
    async with engine.running(), engine.client("gateway") as one, engine.client("writer") as other:
        first = await own(one, 7)
        second = await other.claim("sym-1", STREAM, preempts=True)
        await until(lambda: first.lost)
        first.stage([b"too late"])
        second.stage([b"order"])
        assert (second.fencing_token, await read_payloads(other, 1)) == (8, [b"order"])


async def test_disconnected_owner_releases_its_stream(engine: Engine) -> None:
    async with engine.running(), engine.client("writer") as other:
        async with engine.client("gateway") as one:
            (await own(one)).stage([b"order 1"])
        second = await own(other)
        assert (second.fencing_token, second.next) == (2, 1)


async def test_ownership_survives_a_restart(engine: Engine) -> None:
    async with engine.client("gateway") as one, engine.client("writer") as other:
        async with engine.running():
            first = await own(one)
            second = await own(other, 5)
            second.stage([b"order 1"])
            await second.wait_until_durable()
        await until(lambda: not other.connected)
        async with engine.running():
            assert await reject_reason(one, 4) == ClaimRejectReason.FENCED
            assert first.lost
            second.stage([b"order 2"])
            await second.wait_until_durable()
            assert (second.fencing_token, second.lost, second.next) == (5, False, 2)
            assert await read_payloads(other, 2) == [b"order 1", b"order 2"]


async def test_each_append_is_acknowledged_to_the_owner(engine: Engine) -> None:
    async with engine.running(), engine.client("gateway") as one:
        writer = await own(one)
        acks: asyncio.Queue[int] = asyncio.Queue()
        writer.on_appended = lambda: acks.put_nowait(writer.appended)
        for end in (1, 2, 3):
            writer.stage([b"order"])
            assert await asyncio.wait_for(acks.get(), 10) == end


async def test_owner_is_notified_of_a_wanted_and_of_a_lost_stream(engine: Engine) -> None:
    async with engine.running(), engine.client("gateway") as one, engine.client("writer") as other:
        first, events = await own(one), []
        first.on_wanted, first.on_lost = lambda: events.append("wanted"), lambda: events.append("lost")
        assert await reject_reason(other) == ClaimRejectReason.HELD
        with pytest.raises(ClaimRejectedError):
            await other.claim("sym-1", STREAM, is_wanted=True)
        await own(other, 2)
        await until(lambda: first.lost)
        assert events == ["wanted", "lost"]
        await first.drain()
        with pytest.raises(ClaimRejectedError):
            await first.wait_until_durable()


async def test_stream_of_replicas_cannot_be_claimed(engine: Engine) -> None:
    async with engine.running(), engine.client("gateway") as one, engine.client("writer") as other:
        await one.publication("sym-1", STREAM, "a").wait_open()
        assert await reject_reason(other) == ClaimRejectReason.TAGGED
