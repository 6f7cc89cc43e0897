"""Bounds the Python calls per order, so that a change cannot slow the order path unnoticed.

Unlike a time, the count does not depend on the machine. It covers every process of a simulated venue without faults,
from parsing a FIX order to sending its reports, drop copies and market data and booking its trades.
"""

import sys
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from itertools import product
from types import FrameType
from typing import NamedTuple

import pytest
from msgspec import structs

from ordinal.config.process_plan import OBSERVER
from ordinal.config.venue import Venue
from tests.simulation import hosting
from tests.simulation import venue as simulated
from tests.simulation.members import Member
from tests.simulation.simulation import captured_log, deferred_gc
from tests.simulation.venue import SimulatedVenue
from tests.simulation.world import MILLISECOND, SECOND, World
from tests.tidy.sources import PACKAGES

pytestmark = pytest.mark.long

MAX_CALLS_PER_ORDER = {"standard": 298, "single": 195}
"""About 3 % above the count, because any change of scheduling moves it a little. Lower it when the count falls.

Only `standard` has sockets and second replicas, and only `single` has the in-memory path.
"""

MAX_CALLS_WITH_FEES_AND_CREDIT = {"standard": 353, "single": 225}
"""The same if the member is credit-checked, and each trade has a fee and a rebate."""

MAX_CALLS_WITH_COLLATERAL = {"standard": 400, "single": 248}
"""The same if, in addition, the instrument is a collateralized contract."""

MAX_CALLS_PER_LONE_ORDER = {"standard": 832, "single": 677}
"""The same for a plain order that rests and shares no pass through the sequencer: the fixed cost of a batch.

Each such order also gets a market data update of its own.
"""

MAX_CALLS_WITH_MANY_SESSIONS = {"standard": 268, "single": 214}
"""The same if SESSIONS members send such an order at the same time: the fixed cost of a session."""

SESSIONS = 100
_TERMS = b"55=ALFA|60=20260105-09:00:00|40=2|"
_ROUND = (
    (b"D", b"11=%(id)b-A|54=1|38=10|44=9.90|" + _TERMS),
    (b"D", b"11=%(id)b-B|54=2|38=10|44=10.10|" + _TERMS),
    (b"D", b"11=%(id)b-C|54=1|38=10|44=9.80|" + _TERMS),
    (b"D", b"11=%(id)b-D|54=2|38=10|44=10.20|" + _TERMS),
    (b"G", b"11=%(id)b-E|41=%(id)b-A|54=1|38=10|44=9.95|" + _TERMS),
    (b"D", b"11=%(id)b-F|54=2|38=10|44=9.95|" + _TERMS),
    (b"D", b"11=%(id)b-G|54=1|38=10|44=10.10|59=3|" + _TERMS),
    (b"F", b"11=%(id)b-H|41=%(id)b-C|54=1|55=ALFA|60=20260105-09:00:00|"),
)
"""Four orders that rest, a replace, two orders that trade, and a cancel. Each counts as one order."""


@contextmanager
def count_calls(world: World) -> Iterator[Counter[str]]:
    """Count the calls of the product's own functions, by process. Those of libraries differ between versions."""
    calls: Counter[str] = Counter()

    def on_call(frame: FrameType, *_: object) -> None:
        is_product = frame.f_globals.get("__name__", "").partition(".")[0] in PACKAGES
        if is_product and world.running is not None:
            calls[world.running.name] += 1

    previous = sys.gettrace()
    sys.settrace(on_call)  # a profile function would also be called for each return, and for each C function
    try:
        yield calls
    finally:
        sys.settrace(previous)


def add_fees_and_credit(venue: Venue) -> Venue:
    """Return the venue with fee rates, and with ACME checked against ample funds."""
    funds = {"USD": "10000000", "ALFA": "1000000"}
    return replace(
        venue,
        instruments=tuple(structs.replace(each, maker_fee="-0.02", taker_fee="0.1") for each in venue.instruments),
        participants=tuple(
            structs.replace(each, credit_check=True, opening_balances=funds) if each.name == "ACME" else each
            for each in venue.participants
        ),
    )


def add_collateral(venue: Venue) -> Venue:
    """Return the venue of `add_fees_and_credit`, in which ALFA is a collateralized contract."""
    venue = add_fees_and_credit(venue)
    return replace(
        venue,
        instruments=tuple(
            structs.replace(each, cash_settled=True, max_price="20") if each.symbol == "ALFA" else each
            for each in venue.instruments
        ),
        participants=tuple(structs.replace(each, opening_balances={"USD": "10000000"}) for each in venue.participants),
    )


TERMS = {
    "plain": (lambda venue: venue, MAX_CALLS_PER_ORDER),
    "fees-and-credit": (add_fees_and_credit, MAX_CALLS_WITH_FEES_AND_CREDIT),
    "collateral": (add_collateral, MAX_CALLS_WITH_COLLATERAL),
}


def add_sessions(venue: Venue) -> Venue:
    """Return the venue with SESSIONS more participants, which each have one session."""
    names = [f"FIRM{number}" for number in range(SESSIONS)]
    participant, session = venue.participants[0], venue.sessions[0]
    sessions = [structs.replace(session, comp_id=name, participant=name) for name in names]
    return replace(
        venue,
        participants=(*venue.participants, *(structs.replace(participant, name=name) for name in names)),
        sessions=(*venue.sessions, *sessions),
        password_hashes=venue.password_hashes | dict.fromkeys(names, venue.password_hashes[session.comp_id]),
    )


class Load(NamedTuple):
    """Each member whose name starts with `senders` sends the `requests` once per round, and receives `exec_types`."""

    senders: str
    requests: Sequence[tuple[bytes, bytes]]
    exec_types: Mapping[bytes, int]
    rounds: int
    round_ns: int


BATCH = Load("ACME-1", _ROUND, {b"0": 6, b"5": 1, b"F": 4, b"4": 1}, rounds=100, round_ns=5 * MILLISECOND)
LONE_ORDER = Load("ACME-1", _ROUND[:1], {b"0": 1}, rounds=300, round_ns=5 * MILLISECOND)
MANY_SESSIONS = Load("FIRM", _ROUND[:1], {b"0": 1}, rounds=5, round_ns=50 * MILLISECOND)


def measure_calls_per_order(layout: str, load: Load) -> dict[str, float]:
    """Send a load to an otherwise quiet venue. Return the calls per order, by process."""
    with deferred_gc():  # the venue must be garbage when this ends, so another function holds it
        return _send_load(layout, load)


def _send_load(layout: str, load: Load) -> dict[str, float]:
    world = World(seed=1)
    with hosting.hosted(world, ()), captured_log(world, []):
        venue = SimulatedVenue(world, layout)
        for client in (*venue.clients, *venue.ledger_users):
            client.quiet = True
        venue.open()
        world.run(3 * SECOND)
        members = [each for each in venue.members if each.name.startswith(load.senders)]

        def send_round(member: Member, number: int) -> None:
            for msg_type, body in load.requests:
                member._send(msg_type, (body % {b"id": b"%d" % number}).replace(b"|", b"\x01"))
            member._write()

        for number, member in product(range(load.rounds), members):
            world.call_at(world.now + number * load.round_ns, member.process, send_round, member, number)
        with count_calls(world) as calls:
            world.run(world.now + load.rounds * load.round_ns + 200 * MILLISECOND)
    for member in members:
        exec_types = Counter(dict(report)[b"150"] for report in member.received_reports)
        assert exec_types == {exec_type: count * load.rounds for exec_type, count in load.exec_types.items()}
    assert calls, "no call of the product was counted"
    orders = len(members) * load.rounds * len(load.requests)
    return {name: calls[name] / orders for name in venue.names if name != OBSERVER}


@pytest.fixture(autouse=True)
def _without_random_settings(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(hosting, "TINY_WINDOW", None)
    monkeypatch.setattr(simulated, "_limits", lambda _: {})
    monkeypatch.setattr(simulated, "draw_schedule", lambda _: None)
    monkeypatch.setattr(simulated, "draw_terms", lambda _, venue: venue)
    monkeypatch.setattr(simulated, "DURABILITIES", ((0, 1),))
    monkeypatch.setattr(simulated, "GATEWAYS", (1,))
    monkeypatch.setattr(simulated, "COLLUSION_PROBABILITY", 0)
    with deferred_gc():  # around the whole test, so that nothing refers to its venue when the garbage is collected
        yield


@pytest.mark.parametrize("layout", MAX_CALLS_PER_ORDER)
@pytest.mark.parametrize("terms", TERMS)
def test_calls_per_order_are_bounded(layout: str, terms: str, monkeypatch: pytest.MonkeyPatch) -> None:
    add_terms, bounds = TERMS[terms]
    monkeypatch.setattr(simulated, "draw_terms", lambda _, venue: add_terms(venue))
    per_order = measure_calls_per_order(layout, BATCH)
    assert sum(per_order.values()) <= bounds[layout], f"by process: {per_order}"


@pytest.mark.parametrize("layout", MAX_CALLS_PER_LONE_ORDER)
def test_calls_of_a_lone_order_are_bounded(layout: str) -> None:
    per_order = measure_calls_per_order(layout, LONE_ORDER)
    assert sum(per_order.values()) <= MAX_CALLS_PER_LONE_ORDER[layout], f"by process: {per_order}"


@pytest.mark.parametrize("layout", MAX_CALLS_WITH_MANY_SESSIONS)
def test_calls_of_one_order_from_each_of_many_sessions_are_bounded(
    layout: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    build_venue = simulated.simulated_venue
    monkeypatch.setattr(simulated, "simulated_venue", lambda *arguments: add_sessions(build_venue(*arguments)))
    per_order = measure_calls_per_order(layout, MANY_SESSIONS)
    assert sum(per_order.values()) <= MAX_CALLS_WITH_MANY_SESSIONS[layout], f"by process: {per_order}"
