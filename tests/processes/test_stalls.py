"""The demo venue with processes under SIGSTOP: orders that arrive during a stall never trade."""

import asyncio
from pathlib import Path

import pytest

from tests.kit.fix_client import FixClient, utc_now, values
from tests.kit.running_venue import RunningVenue, running_venue
from tests.soak import soak_after

pytestmark = pytest.mark.long


async def log_on_and_offer(venue: RunningVenue) -> FixClient:
    client = await venue.logged_on("ACME-1")
    await client.order("REST", "sell 5 ALFA 10")
    await client.until("|11=REST|")
    return client


@pytest.mark.parametrize("role", soak_after(1, ["matcher", "partitioner"]))
async def test_the_gate_closes_when_both_replicas_stop_and_reopens_by_itself(role: str, tmp_path: Path) -> None:
    with running_venue(tmp_path / "data") as venue:
        client = await log_on_and_offer(venue)
        with venue.paused(f"{role}-a", f"{role}-b"):
            await client.order("EARLY", "buy 1 ALFA 10")
            news = await client.until("|148=GATE_CLOSED|33=1|58=sym-1")
            assert values(news, 58)[-1] == (
                "sym-1 is stalled: new orders and replaces are rejected, cancels are accepted, reports are delayed; "
                "symbols: ALFA BETA"
            )
            await (await venue.logged_on("BOLT-1")).until("|148=GATE_CLOSED|")
            await client.order("NEW", "buy 2 ALFA 10")
            await client.send(client.frame("G", f"11=AMEND|41=REST|55=ALFA|54=2|60={utc_now()}|38=9|40=2|44=9|"))
            await client.cancel("CANCEL", "REST", "sell")
            await client.heartbeat("received")
        frames = await client.until("|148=GATE_OPEN|33=1|58=sym-1")
        await client.order("NEW", "buy 2 ALFA 10")
        frames += await client.until("|11=NEW|")
        assert values(frames, 379) == ["NEW", "AMEND"]
        assert values(frames, 11) == ["EARLY", "REST", "EARLY", "CANCEL", "NEW"]
        assert values(frames, 150) == ["0", "F", "F", "4", "0"]


async def test_a_stopped_sequencer_disconnects_the_client_and_its_order_is_rejected(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data") as venue:
        client = await log_on_and_offer(venue)
        with venue.paused("sequencer"):
            await client.order("LATE", "buy 1 ALFA 10")
            during_stall = utc_now()
            assert values(await client.until_closed(), 150) == []
            await asyncio.sleep(1)  # the stall began slightly before the order arrived
        venue.wait_until_healthy()
        client = await venue.logged_on("ACME-1")
        reject = (await client.until("|11=LATE|"))[-1]
        assert "|150=8|39=8|103=8|" in reject
        assert "|58=LATE_ORDER: " in reject
        await client.send(client.order_frame("RESENT", "buy 1 ALFA 10", f"43=Y|122={during_stall}|"))
        assert "|379=RESENT|380=0|58=GATE_CLOSED: " in (await client.until("=RESENT|"))[-1]


async def test_an_order_that_waited_in_the_socket_of_a_stopped_gateway_is_rejected(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data") as venue:
        client = await log_on_and_offer(venue)
        with venue.paused("gateway-1"):
            await asyncio.sleep(0.5)  # heartbeats reach the gateway's sockets first
            await client.order("LATE", "buy 1 ALFA 10")
            await asyncio.sleep(3)
        assert "|379=LATE|380=0|58=GATE_CLOSED: " in (await client.until("=LATE|"))[-1]


async def test_a_client_at_the_in_flight_limit_waits_and_none_of_its_orders_trades(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data") as venue:
        client = await venue.logged_on("ACME-1")
        with venue.paused("matcher-a", "matcher-b"):
            await client.until("|148=GATE_CLOSED|")
            await client.send(b"".join(client.order_frame(f"N{n}", "buy 1 ALFA 10") for n in range(11_000)))
            await asyncio.sleep(4)  # it reaches the limit, and stays there
        frames = await client.until("|148=GATE_OPEN|")
        await client.order("NEW", "buy 1 ALFA 10")
        frames += await client.until("=NEW|")
        assert (values(frames, 379), values(frames, 11)) == ([f"N{n}" for n in range(11_000)], ["NEW"])


async def test_an_order_that_waited_behind_a_sequence_gap_during_a_stall_is_rejected(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data") as venue:
        observer, client = await log_on_and_offer(venue), await venue.logged_on("ACME-2")
        with venue.paused("matcher-a", "matcher-b"):
            await observer.until("|148=GATE_CLOSED|33=1|58=sym-1")
            gap_fill = client.frame("4", f"43=Y|122={utc_now()}|123=Y|36=3|")
            await client.order("PARKED", "buy 1 ALFA 10")
            await client.until("35=2|")
        await observer.until("|148=GATE_OPEN|33=1|58=sym-1")
        await client.send(gap_fill)
        frames = await client.until("|148=GATE_OPEN|33=1|58=sym-1")
        await client.order("NEW", "buy 1 ALFA 10")
        frames += await client.until("=NEW|")
        assert (values(frames, 379), values(frames, 11)) == (["PARKED"], ["NEW"])
