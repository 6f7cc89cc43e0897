"""A record's cost is about linear in what it changes, in every decoder and with every control on.

The cost is the number of the product's lines that run. Unlike a time, it does not depend on the machine, and unlike a
count of calls, it includes loops. It misses work inside one line, such as an insertion into a long list.
"""

import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

import pytest

from tests.laws.large_events import LARGE_EVENTS, SMALL_EVENTS, ControlledVenue, Scenario
from tests.tidy.sources import PACKAGES

pytestmark = pytest.mark.long

SIZE, FACTOR = 48, 4
LINEAR = 4.5
"""The most that a linear cost grows for FACTOR times as many orders. A quadratic one tends to 16."""

instruments = pytest.mark.parametrize("is_contract", [False, True], ids=["shares", "contract"])


def count_lines(scenario: Scenario, size: int, members: int, is_contract: bool) -> Counter[str]:
    """Return the lines that a scenario's event runs, by decoder."""
    venue, lines = ControlledVenue(members, is_contract), Counter[str]()
    event = scenario(venue, size)

    @contextmanager
    def measure(kind: str) -> Iterator[None]:
        def on_line(*_: object) -> Any:
            lines[kind] += 1
            return on_line

        def on_call(frame: FrameType, *_: object) -> Any:
            return on_line if frame.f_globals.get("__name__", "").partition(".")[0] in PACKAGES else None

        previous = sys.gettrace()
        sys.settrace(on_call)
        try:
            yield
        finally:
            sys.settrace(previous)

    venue.measure = measure
    event()
    assert not venue.rejects
    assert lines, "no line of the product was counted"
    return lines


def find_growth(scenario: Scenario, members: tuple[int, int], is_contract: bool) -> dict[str, float]:
    """Return the factor by which each decoder's cost grows for FACTOR times as many orders."""
    small = count_lines(scenario, SIZE, members[0], is_contract)
    large = count_lines(scenario, FACTOR * SIZE, members[1], is_contract)
    return {kind: round(large[kind] / small[kind], 1) for kind in large}


@instruments
@pytest.mark.parametrize("name", LARGE_EVENTS)
def test_cost_of_a_large_event_is_linear_in_one_members_orders(name: str, is_contract: bool) -> None:
    growth = find_growth(LARGE_EVENTS[name], (1, 1), is_contract)
    assert growth["matcher"] > 1.5, "the event does not change the orders"
    assert max(growth.values()) <= LINEAR, growth


@pytest.mark.parametrize("name", [name for name in LARGE_EVENTS if "instruments" not in name])
def test_cost_of_a_large_event_is_linear_in_the_members(name: str) -> None:
    growth = find_growth(LARGE_EVENTS[name], (6, 6 * FACTOR), is_contract=True)
    assert max(growth.values()) <= LINEAR, growth


@instruments
@pytest.mark.parametrize("name", SMALL_EVENTS)
def test_cost_of_a_small_event_does_not_depend_on_the_book(name: str, is_contract: bool) -> None:
    growth = find_growth(SMALL_EVENTS[name], (1, 1), is_contract)
    assert max(growth.values()) <= 1.1, growth
