"""When a book update follows its order, in simulated time on a network without jitter (decision 53)."""

from collections.abc import Iterator
from dataclasses import dataclass, field

import pytest

from exchange.decoding.driver import DecoderDriver
from exchange.streams.api import ReadRun
from ordinal.config.process_plan import OBSERVER
from tests.simulation import venue as simulated
from tests.simulation.hosting import hosted
from tests.simulation.network import Network
from tests.simulation.simulation import captured_log, deferred_gc
from tests.simulation.venue import SimulatedVenue
from tests.simulation.world import MILLISECOND, SECOND, World

pytestmark = pytest.mark.long

_ORDER = b"11=%d\x0154=1\x0138=10\x0144=9.90\x0155=ALFA\x0160=20260105-09:00:00\x0140=2\x01"


@dataclass
class Times:
    """When orders were sent, and when reports and book updates arrived."""

    orders: list[int] = field(default_factory=list)
    reports: list[int] = field(default_factory=list)
    updates: list[int] = field(default_factory=list)
    deliveries: list[int] = field(default_factory=list)
    """When tape records reached a replica of the market data decoder."""


@pytest.fixture(autouse=True)
def _quiet_venue(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(simulated, "_limits", lambda _: {"tick_interval_ms": 100})
    monkeypatch.setattr(simulated, "draw_schedule", lambda _: None)
    monkeypatch.setattr(simulated, "draw_terms", lambda _, venue: venue)
    monkeypatch.setattr(simulated, "DURABILITIES", ((0, 1),))
    monkeypatch.setattr(simulated, "GATEWAYS", (1,))
    monkeypatch.setattr(simulated, "COLLUSION_PROBABILITY", 0)
    monkeypatch.setattr(Network, "delay_ns", lambda _: 50_000)
    with deferred_gc():
        yield


def send_orders(layout: str, count: int, spacing_ms: int) -> Times:
    """Send orders that rest."""
    world, times = World(1), Times()
    with hosted(world, ()), captured_log(world, []), pytest.MonkeyPatch.context() as patch:
        venue = SimulatedVenue(world, layout)
        world.network.fragmentation = 0
        for client in (*venue.clients, *venue.ledger_users):
            client.quiet = True
        venue.open()
        venue.processes[OBSERVER].die()  # it reads everything once it is durable, and so has every block synced at once
        world.run(3 * SECOND + 5 * MILLISECOND)
        (member,) = (each for each in venue.members if each.name == "ACME-1")
        on_records = DecoderDriver.on_records

        def note_delivery(driver: DecoderDriver, run: ReadRun) -> None:
            if driver.decoder.kind == "marketdata" and run.stream == "tape":
                times.deliveries.append(world.now)
            on_records(driver, run)

        def send_order() -> None:
            times.orders.append(world.now)
            member._send(b"D", _ORDER % len(times.orders))
            member._write()

        patch.setattr(DecoderDriver, "on_records", note_delivery)
        patch.setattr(member, "_store_report", lambda *_: times.reports.append(world.now))
        assert venue.subscriber.feed is not None
        venue.subscriber.feed.listeners.append(lambda _: times.updates.append(world.now))
        for _ in range(count):
            world.call_at(world.now, member.process, send_order)
            world.run(world.now + spacing_ms * MILLISECOND)
    assert world.escaped is None
    return times


@pytest.mark.parametrize("layout", ["separate", "standard", "low-latency", "single", "parallel"])
@pytest.mark.parametrize("spacing_ms", [110, 11])  # at each phase of the timers and the clock
def test_update_is_as_prompt_as_the_report(layout: str, spacing_ms: int) -> None:
    times = send_orders(layout, 10, spacing_ms)
    leads = sorted(update - report for report, update in zip(times.reports, times.updates, strict=True))
    assert leads[5] < MILLISECOND
    assert leads[-1] < 6 * MILLISECOND  # a clock tick may have had the batch of the decoder's interval


def test_busy_market_wakes_the_decoder_once_in_an_interval() -> None:
    times = send_orders("single", 50, spacing_ms=1)
    assert len(set(times.deliveries)) == len(times.updates) == 10
