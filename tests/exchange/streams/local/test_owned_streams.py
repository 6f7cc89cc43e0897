"""Streams that change hands: one owner at a time, and no earlier one writes again, whatever dies."""

import asyncio
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from exchange.records.positions import Position
from exchange.streams.levels import SEQUENCED
from exchange.streams.limits import StreamLimits
from exchange.streams.local.client import ClaimRejectedError, StreamClient
from exchange.streams.local.protocol.wire import ClaimRejectReason
from exchange.streams.local.stream_writer import OwnedWriter
from tests.exchange.streams.local.harness import Recorder, client, sequencer, until

STREAM = "orders/ACME/ACME-1"


async def own(of: StreamClient, fencing_token: int = 0) -> OwnedWriter:
    return await of.own("sym-1", STREAM, fencing_token, acknowledged=True)


async def reject_reason(of: StreamClient, fencing_token: int = 0) -> ClaimRejectReason:
    with pytest.raises(ClaimRejectedError) as rejected:
        await own(of, fencing_token)
    return rejected.value.reject_reason


async def own_as_soon_as_possible(of: StreamClient) -> OwnedWriter:
    async with asyncio.timeout(30):
        while True:
            try:
                return await own(of)
            except ClaimRejectedError as error:
                assert error.reject_reason == ClaimRejectReason.RETURNING
                await asyncio.sleep(0.001)


def way_of_its_own(data_dir: Path) -> Path:
    """Another path to the sequencer's socket, which the test can take away and give back."""
    way = data_dir / "other" / "s.sock"
    way.parent.mkdir()
    way.symlink_to(data_dir / way.name)
    return way


async def written(of: StreamClient, count: int) -> list[bytes]:
    recorder = Recorder(SEQUENCED, Position(0))
    of.subscribe(recorder)
    return [payload for _, stream, _, payload in await recorder.until(count) if stream == STREAM]


async def test_a_stream_that_a_live_process_holds_is_rejected_until_it_yields(tmp_path: Path) -> None:
    async with sequencer(tmp_path), client(tmp_path, "gateway") as one, client(tmp_path, "writer") as other:
        first = await own(one)
        one.stage(first, [b"order 1"])
        assert await reject_reason(other) == ClaimRejectReason.HELD
        one.stage(first, [b"order 2"])
        one.yield_stream(first)
        second = await own(other)
        assert (first.fencing_token, second.fencing_token, second.next) == (1, 2, 2)
        await until(lambda: first.lost)
        one.stage(first, [b"too late"])
        other.stage(second, [b"order 3"])
        assert await written(other, 6) == [b"order 1", b"order 2", b"order 3"]
        assert await reject_reason(one, 1) == ClaimRejectReason.FENCED
        assert one.connections == other.connections == 1


async def test_waiting_for_an_owner_to_leave_fills_no_log(tmp_path: Path) -> None:
    async with sequencer(tmp_path), client(tmp_path, "gateway") as one, client(tmp_path, "writer") as other:
        await own(one, 7)
        await until(lambda: other.connected)
        with capture_logs() as logged:
            assert await reject_reason(other) == ClaimRejectReason.HELD
            assert await reject_reason(other, 6) == ClaimRejectReason.FENCED
        assert [entry["code"] for entry in logged] == [ClaimRejectReason.FENCED]


async def test_a_higher_incarnation_takes_a_stream_from_a_living_owner(tmp_path: Path) -> None:
    async with sequencer(tmp_path), client(tmp_path, "gateway") as one, client(tmp_path, "writer") as other:
        first = await own(one, 7)
        second = await own(other, 9)
        await until(lambda: first.lost)
        one.stage(first, [b"too late"])
        other.stage(second, [b"order"])
        assert await written(other, 4) == [b"order"]


async def test_who_waits_for_a_stream_to_settle_is_told_when_another_owner_takes_it(tmp_path: Path) -> None:
    async with sequencer(tmp_path), client(tmp_path, "gateway") as one, client(tmp_path, "writer") as other:
        first = await own(one, 7)
        assert one._transport is not None
        one._transport.pause_reading()  # it has yet to hear of the other
        await own(other, 9)
        one.stage(first, [b"too late"])
        waiting = asyncio.ensure_future(one.settled(first))
        await asyncio.sleep(0)
        one._transport.resume_reading()
        for waits in (waiting, one.settled(first)):
            with pytest.raises(ClaimRejectedError, match="sym-1 orders/ACME/ACME-1 has another owner by now"):
                await asyncio.wait_for(waits, 10)


async def test_a_dead_owner_holds_nothing(tmp_path: Path) -> None:
    async with sequencer(tmp_path), client(tmp_path, "writer") as other:
        async with client(tmp_path, "gateway") as one:
            one.stage(await own(one), [b"order 1"])
        second = await own(other)
        assert (second.fencing_token, second.next) == (2, 1)


async def test_no_restart_forgets_an_owner_and_one_that_lives_goes_on(tmp_path: Path) -> None:
    async with client(tmp_path, "gateway") as one, client(tmp_path, "writer") as other:
        async with sequencer(tmp_path):
            first = await own(one)
            second = await own(other, 5)
            other.stage(second, [b"order 1"])
            await other.settled(second)
        await until(lambda: not other.connected)
        async with sequencer(tmp_path):
            assert await reject_reason(one, 4) == ClaimRejectReason.FENCED
            assert first.lost
            other.stage(second, [b"order 2"])
            await other.settled(second)
            assert (second.fencing_token, second.lost, second.next) == (5, False, 2)
            assert await written(other, 5) == [b"order 1", b"order 2"]


async def test_after_a_restart_an_owner_that_lives_keeps_its_stream_though_another_asks_first(tmp_path: Path) -> None:
    way = way_of_its_own(tmp_path)
    async with client(way.parent, "gateway") as one, client(tmp_path, "writer") as other:
        async with sequencer(tmp_path):
            first = await own(one)
        way.unlink()
        async with sequencer(tmp_path, StreamLimits(owner_return_ms=60_000)):
            assert await reject_reason(other) == ClaimRejectReason.RETURNING
            way.symlink_to(tmp_path / way.name)
            await until(lambda: first.number is not None)
            assert await reject_reason(other) == ClaimRejectReason.HELD
            one.stage(first, [b"order"])
            await one.settled(first)
            assert not first.lost


async def test_an_owner_that_died_with_the_sequencer_is_replaced_as_soon_as_its_process_is_back(tmp_path: Path) -> None:
    async with client(tmp_path, "writer") as other:
        async with sequencer(tmp_path), client(tmp_path, "gateway") as one:
            await own(one)
        async with sequencer(tmp_path, StreamLimits(owner_return_ms=60_000)):
            assert await reject_reason(other) == ClaimRejectReason.RETURNING
            async with client(tmp_path, "gateway") as restarted:
                await until(lambda: restarted.connected)
                assert (await own_as_soon_as_possible(other)).fencing_token == 2


async def test_an_owner_that_does_not_come_back_is_waited_for_no_longer_than_the_limit(tmp_path: Path) -> None:
    async with client(tmp_path, "writer") as other:
        async with sequencer(tmp_path), client(tmp_path, "gateway") as one:
            await own(one)
        async with sequencer(tmp_path, StreamLimits(owner_return_ms=100)):
            assert (await own_as_soon_as_possible(other)).fencing_token == 2


async def test_an_owner_is_told_at_once_how_far_its_stream_is_appended(tmp_path: Path) -> None:
    async with sequencer(tmp_path), client(tmp_path, "gateway") as one:
        writer = await own(one)
        told: asyncio.Queue[int] = asyncio.Queue()
        writer.on_appended = lambda: told.put_nowait(writer.appended)
        for end in (1, 2, 3):
            one.stage(writer, [b"order"])
            assert await asyncio.wait_for(told.get(), 10) == end


async def test_an_abandoned_claim_is_given_up(tmp_path: Path) -> None:
    async with sequencer(tmp_path) as running, client(tmp_path, "gateway") as one, client(tmp_path, "writer") as other:
        await until(lambda: one.connected)
        claim = asyncio.ensure_future(own(one))
        await asyncio.sleep(0)  # the claim is on its way, and cannot be answered yet
        claim.cancel()
        await asyncio.wait((claim,))
        await until(lambda: getattr(running.appenders["sym-1"].stream(STREAM), "yielded", False))
        assert (await own(other)).fencing_token == 2


async def test_who_claims_again_keeps_the_stream_when_an_abandoned_claim_is_answered_late(tmp_path: Path) -> None:
    async with sequencer(tmp_path) as running, client(tmp_path, "gateway") as one, client(tmp_path, "writer") as other:
        await until(lambda: one.connected)
        abandoned = asyncio.ensure_future(own(one))
        await asyncio.sleep(0)
        assert one._transport is not None
        one._transport.pause_reading()  # the answer stays on its way
        abandoned.cancel()
        await until(lambda: running.appenders["sym-1"].stream(STREAM) is not None)
        stream = running.appenders["sym-1"].stream(STREAM)
        assert stream is not None
        await until(lambda: running.appenders["sym-1"].settled >= stream.owned_from)
        again = asyncio.ensure_future(own(one))
        await until(lambda: stream.fencing_token == 2)
        one._transport.resume_reading()
        assert (await again).fencing_token == 2
        one.stage(await again, [b"order"])
        await one.settled(await again)  # whatever was yielded has arrived before
        assert await reject_reason(other) == ClaimRejectReason.HELD
