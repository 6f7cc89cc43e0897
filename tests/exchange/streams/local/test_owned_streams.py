"""How the local engine tracks the owner of a stream through its connection."""

import asyncio
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from exchange.streams.api import ClaimRejectedError, ClaimRejectReason, ExclusivePublication, StreamClient
from exchange.streams.limits import StreamLimits
from tests.exchange.streams.contract.engines import STREAM, own, reject_reason
from tests.kit.local_streams import client, sequencer
from tests.kit.waiting import until


async def own_with_retry(connection: StreamClient) -> ExclusivePublication:
    async with asyncio.timeout(30):
        while True:
            try:
                return await own(connection)
            except ClaimRejectedError as error:
                assert error.reject_reason == ClaimRejectReason.RETURNING
                await asyncio.sleep(0.001)


def link_socket(data_dir: Path) -> Path:
    """Create a symlink to the sequencer's socket, which a test can remove and restore."""
    link = data_dir / "other" / "s.sock"
    link.parent.mkdir()
    link.symlink_to(data_dir / link.name)
    return link


async def test_held_rejections_are_not_logged(tmp_path: Path) -> None:
    async with sequencer(tmp_path), client(tmp_path, "gateway") as one, client(tmp_path, "writer") as other:
        await own(one, 7)
        await until(lambda: other.connected)
        with capture_logs() as logged:
            assert await reject_reason(other) == ClaimRejectReason.HELD
            assert await reject_reason(other, 6) == ClaimRejectReason.FENCED
        assert [entry["code"] for entry in logged] == [ClaimRejectReason.FENCED]


@pytest.mark.parametrize(("is_released", "events"), [(True, []), (False, ["stream lost to another owner"])])
async def test_new_owner_is_logged_unless_the_stream_was_released(
    tmp_path: Path, is_released: bool, events: list[str]
) -> None:
    async with sequencer(tmp_path), client(tmp_path, "gateway") as one, client(tmp_path, "writer") as other:
        first = await own(one, 7)
        if is_released:
            first.release()
        with capture_logs() as logged:
            await own(other, 9)
            await until(lambda: first.lost)
        assert [entry["event"] for entry in logged if entry["log_level"] == "warning"] == events


async def test_waiting_until_durable_raises_when_fenced(tmp_path: Path) -> None:
    async with sequencer(tmp_path), client(tmp_path, "gateway") as one, client(tmp_path, "writer") as other:
        first = await own(one, 7)
        assert one._transport is not None
        one._transport.pause_reading()  # delays the notification of the new owner
        await own(other, 9)
        first.stage([b"too late"])
        waiting = asyncio.ensure_future(first.wait_until_durable())
        await asyncio.sleep(0)
        one._transport.resume_reading()
        for waits in (waiting, first.wait_until_durable()):
            with pytest.raises(ClaimRejectedError, match="sym-1 orders/ACME/ACME-1 has been claimed by another owner"):
                await asyncio.wait_for(waits, 10)


async def test_live_owner_keeps_its_stream_if_a_rival_reconnects_first(tmp_path: Path) -> None:
    link = link_socket(tmp_path)
    async with client(link.parent, "gateway") as one, client(tmp_path, "writer") as other:
        async with sequencer(tmp_path):
            first = await own(one)
        link.unlink()
        async with sequencer(tmp_path, StreamLimits(owner_grace_ms=60_000)):
            assert await reject_reason(other) == ClaimRejectReason.RETURNING
            link.symlink_to(tmp_path / link.name)
            await until(lambda: first.number is not None)
            assert await reject_reason(other) == ClaimRejectReason.HELD
            first.stage([b"order"])
            await first.wait_until_durable()
            assert not first.lost


async def test_grace_period_ends_when_the_dead_owners_process_restarts(tmp_path: Path) -> None:
    async with client(tmp_path, "writer") as other:
        async with sequencer(tmp_path), client(tmp_path, "gateway") as one:
            await own(one)
        async with sequencer(tmp_path, StreamLimits(owner_grace_ms=60_000)):
            assert await reject_reason(other) == ClaimRejectReason.RETURNING
            async with client(tmp_path, "gateway") as restarted:
                await until(lambda: restarted.connected)
                assert (await own_with_retry(other)).fencing_token == 2


async def test_grace_period_ends_after_owner_grace_ms(tmp_path: Path) -> None:
    async with client(tmp_path, "writer") as other:
        async with sequencer(tmp_path), client(tmp_path, "gateway") as one:
            await own(one)
        async with sequencer(tmp_path, StreamLimits(owner_grace_ms=100)):
            assert (await own_with_retry(other)).fencing_token == 2


async def test_cancelled_claim_is_yielded(tmp_path: Path) -> None:
    async with sequencer(tmp_path) as running, client(tmp_path, "gateway") as one, client(tmp_path, "writer") as other:
        await until(lambda: one.connected)
        claim = asyncio.ensure_future(own(one))
        await asyncio.sleep(0)  # the claim is sent, but cannot have a reply yet
        claim.cancel()
        await asyncio.wait((claim,))
        await until(lambda: getattr(running.appenders["sym-1"].stream(STREAM), "yielded", False))
        assert (await own(other)).fencing_token == 2


async def test_late_reply_to_a_cancelled_claim_does_not_yield_a_newer_claim(tmp_path: Path) -> None:
    async with sequencer(tmp_path) as running, client(tmp_path, "gateway") as one, client(tmp_path, "writer") as other:
        await until(lambda: one.connected)
        abandoned = asyncio.ensure_future(own(one))
        await asyncio.sleep(0)
        assert one._transport is not None
        one._transport.pause_reading()  # delays the reply
        abandoned.cancel()
        await until(lambda: running.appenders["sym-1"].stream(STREAM) is not None)
        stream = running.appenders["sym-1"].stream(STREAM)
        assert stream is not None
        await until(lambda: running.appenders["sym-1"].durable >= stream.owned_from)
        again = asyncio.ensure_future(own(one))
        await until(lambda: stream.fencing_token == 2)
        one._transport.resume_reading()
        assert (await again).fencing_token == 2
        (await again).stage([b"order"])
        await (await again).wait_until_durable()  # any YIELD has been processed by now
        assert await reject_reason(other) == ClaimRejectReason.HELD
