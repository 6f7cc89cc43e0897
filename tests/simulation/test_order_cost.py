"""Bounds the Python calls per order, so that a change cannot slow the order path unnoticed.

Unlike a time, the count does not depend on the machine. It covers every process of a simulated venue without faults,
from parsing a FIX order to sending its reports, drop copies and market data and booking its trades.
"""

import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from types import FrameType

import pytest
from msgspec import structs

from ordinal.config.process_plan import OBSERVER
from ordinal.config.venue import Venue
from tests.simulation import venue as simulated
from tests.simulation.hosting import hosted
from tests.simulation.simulation import captured_log, deferred_gc
from tests.simulation.venue import SimulatedVenue
from tests.simulation.world import MILLISECOND, SECOND, World

MAX_CALLS_PER_ORDER = {"standard": 307, "single": 200}
"""About 3 % above the count, because any change of scheduling moves it a little. Lower it when the count falls.

Only `standard` has sockets and second replicas, and only `single` has the in-memory path.
"""

MAX_CALLS_WITH_FEES_AND_CREDIT = {"standard": 398, "single": 249}
"""The same if the member is credit-checked, and each trade has a fee and a rebate."""

MAX_CALLS_WITH_COLLATERAL = {"standard": 451, "single": 274}
"""The same if, in addition, the instrument is a collateralized contract."""

ROUNDS = 100
ROUND_NS = 5 * MILLISECOND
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
_COMPREHENSIONS = ("<listcomp>", "<dictcomp>", "<setcomp>")
"""These are calls only in Python 3.11."""


@contextmanager
def count_calls(world: World) -> Iterator[Counter[str]]:
    """Count the calls of the product's own functions, by process. Those of libraries differ between versions."""
    calls: Counter[str] = Counter()

    def on_event(frame: FrameType, event: str, _: object) -> None:
        is_product = event == "call" and frame.f_globals.get("__name__", "").startswith("ordinal.")
        if is_product and frame.f_code.co_name not in _COMPREHENSIONS and world.running is not None:
            calls[world.running.name] += 1

    previous = sys.getprofile()
    sys.setprofile(on_event)
    try:
        yield calls
    finally:
        sys.setprofile(previous)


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


def measure_calls_per_order(seed: int, layout: str) -> dict[str, float]:
    """Send the rounds to an otherwise quiet venue. Return the calls per order, by process."""
    world = World(seed)
    with hosted(world, ()), captured_log(world, []):
        venue = SimulatedVenue(world, layout)
        for client in (*venue.clients, *venue.ledger_users):
            client.quiet = True
        venue.open()
        world.run(3 * SECOND)
        (member,) = (each for each in venue.members if each.name == "ACME-1")

        def send_round(number: int) -> None:
            for msg_type, body in _ROUND:
                member._send(msg_type, (body % {b"id": b"%d" % number}).replace(b"|", b"\x01"))
            member._write()

        for number in range(ROUNDS):
            world.call_at(world.now + number * ROUND_NS, member.process, send_round, number)
        with count_calls(world) as calls:
            world.run(world.now + ROUNDS * ROUND_NS + 200 * MILLISECOND)
    exec_types = Counter(dict(report)[b"150"] for report in member.received_reports)
    assert exec_types == {b"0": 6 * ROUNDS, b"5": ROUNDS, b"F": 4 * ROUNDS, b"4": ROUNDS}
    return {name: calls[name] / (ROUNDS * len(_ROUND)) for name in venue.names if name != OBSERVER}


@pytest.mark.parametrize("layout", MAX_CALLS_PER_ORDER)
@pytest.mark.parametrize("terms", TERMS)
def test_calls_per_order_are_bounded(layout: str, terms: str, monkeypatch: pytest.MonkeyPatch) -> None:
    add_terms, bounds = TERMS[terms]
    monkeypatch.setattr(simulated, "_limits", lambda _: {})
    monkeypatch.setattr(simulated, "draw_schedule", lambda _: None)
    monkeypatch.setattr(simulated, "draw_terms", lambda _, venue: add_terms(venue))
    monkeypatch.setattr(simulated, "DURABILITIES", ((0, 1),))
    monkeypatch.setattr(simulated, "GATEWAYS", (1,))
    monkeypatch.setattr(simulated, "COLLUSION_PROBABILITY", 0)
    with deferred_gc():
        per_order = measure_calls_per_order(seed=1, layout=layout)
    assert sum(per_order.values()) <= bounds[layout], f"by process: {per_order}"
