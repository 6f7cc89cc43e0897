"""A rush of crossing orders on a simulated venue whose transactors are slow (architecture, rule 18)."""

import itertools
from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

import pytest
from msgspec import structs

from exchange.decoding.driver import DecoderDriver
from exchange.records.ledger.names import TRADES_PREFIX
from exchange.streams.api import ReadRun, StreamSample
from exchange.streams.local.client import LocalClient
from gateway.transport import intake
from ordinal.config.venue import Venue
from tests.simulation import hosting
from tests.simulation import venue as simulated
from tests.simulation.simulation import captured_log, deferred_gc
from tests.simulation.venue import SimulatedVenue
from tests.simulation.world import MILLISECOND, SECOND, World

pytestmark = pytest.mark.long

ROUNDS, ROUND_NS, TRADES_PER_ROUND = 30, 100 * MILLISECOND, 6
TRADE_NS = 50 * MILLISECOND
"""The ledger books a third as many trades as the member asks for."""
SLOWED, UNREADABLE = "orders slowed down for the ledger", "cannot read the ledger's progress"
_ORDER = b"11=%d-%d\x0154=%d\x0138=1\x0144=10\x0155=ALFA\x0160=20260105-09:00:00\x0140=2\x01"


class Rush(NamedTuple):
    """The trades that the member has been told of shortly after its last order, and the gateway's warnings."""

    trades: int
    warnings: set[str]


@pytest.fixture(autouse=True)
def _quiet_venue(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(intake, "_TRICKLE_NS", SECOND)  # the usual trickle is more than this ledger can book
    monkeypatch.setattr(simulated, "_limits", lambda _: {})
    monkeypatch.setattr(simulated, "draw_schedule", lambda _: None)
    monkeypatch.setattr(simulated, "DURABILITIES", ((0, 1),))
    monkeypatch.setattr(simulated, "GATEWAYS", (1,))
    monkeypatch.setattr(simulated, "COLLUSION_PROBABILITY", 0)
    with deferred_gc():
        yield


def rush(checks_credit: bool) -> Rush:
    world, events = World(1), []
    on_records = DecoderDriver.on_records

    def set_credit_checks(_: object, venue: Venue) -> Venue:
        checked = [structs.replace(it, credit_check=it.credit_check and checks_credit) for it in venue.participants]
        return replace(venue, participants=tuple(checked))

    def book_slowly(driver: DecoderDriver, run: ReadRun) -> None:
        if run.stream.startswith(TRADES_PREFIX) and driver.decoder.kind == "transactor":
            world.running.block_for(len(run.payloads) * TRADE_NS)
        on_records(driver, run)

    with hosting.hosted(world, ()), captured_log(world, events), pytest.MonkeyPatch.context() as patch:
        patch.setattr(simulated, "draw_terms", set_credit_checks)
        patch.setattr(DecoderDriver, "on_records", book_slowly)
        venue = SimulatedVenue(world, "standard")
        for client in (*venue.clients, *venue.ledger_users):
            client.quiet = True
        venue.open()
        world.run(3 * SECOND)
        (member,) = (each for each in venue.members if each.name == "ACME-1")

        def send_round(number: int) -> None:
            for index in range(2 * TRADES_PER_ROUND):
                member._send(b"D", _ORDER % (number, index, 1 + index % 2))
            member._write()

        for number in range(ROUNDS):
            world.call_at(world.now + number * ROUND_NS, member.process, send_round, number)
        world.run(world.now + (ROUNDS + 1) * ROUND_NS)
    assert world.escaped is None
    fills = sum(dict(report)[b"150"] == b"F" for report in member.received_reports)
    return Rush(fills // 2, {text for text in (SLOWED, UNREADABLE) if any(text in line for line in events)})


def test_gateway_slows_down_for_the_ledger() -> None:
    trades, warnings = rush(checks_credit=True)
    assert 50 < trades < 140
    assert warnings == {SLOWED}


def test_one_failed_sample_does_not_end_the_backpressure(monkeypatch: pytest.MonkeyPatch) -> None:
    sample_stream, numbers = LocalClient.sample_stream, itertools.count()

    async def fail_once(client: LocalClient, partition: str, stream: str) -> StreamSample | None:
        if next(numbers) == 1:
            raise ConnectionError("connection lost")
        return await sample_stream(client, partition, stream)

    monkeypatch.setattr(LocalClient, "sample_stream", fail_once)
    trades, warnings = rush(checks_credit=True)
    assert (trades < 140, warnings) == (True, {SLOWED})


def test_venue_without_credit_checks_does_not_wait_for_its_ledger() -> None:
    assert rush(checks_credit=False) == (180, set())


def test_gateway_trades_on_if_every_sample_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(*_: object) -> None:
        raise ConnectionError("connection lost")

    monkeypatch.setattr(LocalClient, "sample_stream", fail)
    assert rush(checks_credit=True) == (180, {UNREADABLE})
