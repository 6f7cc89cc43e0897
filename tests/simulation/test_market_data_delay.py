"""When a book update follows its order, in simulated time on a network without jitter (decision 53)."""

from collections.abc import Iterator
from dataclasses import dataclass, field

import pytest

from exchange.decoding.driver import DecoderDriver
from exchange.streams.api import ReadRun
from ordinal.config.process_plan import OBSERVER
from tests.simulation import venue as simulated
from tests.simulation.fix_client import FixClient
from tests.simulation.hosting import hosted
from tests.simulation.network import Network
from tests.simulation.simulation import captured_log, deferred_gc
from tests.simulation.venue import SimulatedVenue
from tests.simulation.world import MILLISECOND, SECOND, SimulatedProcess, World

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


def find_gateway(venue: SimulatedVenue, session: str) -> SimulatedProcess:
    gateways = [process for process in venue.processes.values() if process.gateway]
    return next(each for each in gateways if each.gateway.ports["order_entry"].registry.sessions[session].owned)


def send_test_request(client: FixClient) -> None:
    client._send(b"1", b"112=TEST\x01")
    client._write()


def send_orders(layout: str, count: int, spacing_ms: int, gateway_pause_ms: int = 0) -> Times:
    """Send orders that rest, from 5 ms after a delivery timer.

    Their gateway pauses after it has forwarded the first. Meanwhile, each other participant sends a TestRequest.
    """
    world, times = World(1), Times()
    with hosted(world, ()), captured_log(world, []), pytest.MonkeyPatch.context() as patch:
        venue = SimulatedVenue(world, layout)
        world.network.fragmentation = 0
        for client in (*venue.clients, *venue.ledger_users):
            client.quiet = True
        venue.open()
        venue.processes[OBSERVER].die()  # it reads everything once settled, and so has every block synced at once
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
        if gateway_pause_ms:
            gateway = find_gateway(venue, member.name)
            for other in venue.members:
                if not other.name.startswith("ACME"):
                    world.call_at(world.now + 2 * MILLISECOND, other.process, send_test_request, other)
            world.call_at(world.now + MILLISECOND // 10, gateway, gateway.block_for, gateway_pause_ms * MILLISECOND)
        for _ in range(count):
            world.call_at(world.now, member.process, send_order)
            world.run(world.now + spacing_ms * MILLISECOND)
    assert world.escaped is None
    return times


@pytest.mark.parametrize("layout", ["separate", "standard", "low-latency", "single", "parallel"])
def test_update_on_a_quiet_market_follows_the_report_at_once(layout: str) -> None:
    times = send_orders(layout, 10, spacing_ms=110)  # at each phase of the timer and the clock, and across a heartbeat
    for order, report, update in zip(times.orders, times.reports, times.updates, strict=True):
        assert report < update < order + 3 * MILLISECOND  # the next delivery timer is at least 5 ms away


@pytest.mark.parametrize("layout", ["standard", "separate"])  # the second has another gateway, which keeps journaling
def test_update_waits_for_the_report_of_a_slow_gateway(layout: str) -> None:
    times = send_orders(layout, 1, spacing_ms=40, gateway_pause_ms=10)
    (order,), (report,), (update,) = times.orders, times.reports, times.updates
    assert order + 10 * MILLISECOND < report < update


def test_busy_market_wakes_the_decoder_once_in_an_interval() -> None:
    times = send_orders("standard", 25, spacing_ms=10)
    deliveries_ms = {(time - times.orders[0]) // (5 * MILLISECOND) * 5 for time in times.deliveries}
    assert sorted(deliveries_ms) == [0, 45, 95, 145, 195, 245]
    assert len(times.updates) == 3
