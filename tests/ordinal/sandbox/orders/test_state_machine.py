"""What each step means for an order, without a matcher or messages."""

import pytest

from ordinal.sandbox.orders.amounts import to_amount
from ordinal.sandbox.orders.state_machine import Context, plan, read_order
from ordinal.sandbox.rules.rules import Step
from ordinal.sandbox.rules.steps import StepError
from ordinal.sandbox.wire import split_fields


def run(steps: str, terms: str = "38=100|40=2|44=5") -> str:
    """Return the ExecType, OrdStatus, LeavesQty and CumQty of each event. A step's quantity follows a colon."""
    state, rows = read_order("X", split_fields(f"{terms}|".replace("|", "\x01").encode())), []
    for do, _, quantity in (step.partition(":") for step in steps.split()):
        context = Context(None, not state.is_open, lambda _: to_amount("8"))
        for event in plan(state, Step(do=do, quantity=quantity or None), context):
            state = event.after
            rows.append(b" ".join((event.type.value, *state.describe().values())).decode().rpartition(" ")[0])
    return ", ".join(rows)


@pytest.mark.parametrize(
    ("steps", "terms", "expected"),
    [
        ("pending fill", "38=100", "A A 100 0, 0 0 100 0, F 2 0 100"),
        ("accept accept fill:50% fill:70", "38=7", "0 0 7 0, F 1 4 3, F 2 0 7"),
        ("fill bust", "38=100", "0 0 100 0, F 2 0 100, H 0 100 0"),
        ("fill:10 cancel bust fill:5", "38=100", "0 0 100 0, F 1 90 10, 4 4 0 10, H 4 0 0, F 4 0 5"),
        ("fill correct:40 restate:50", "38=100", "0 0 100 0, F 2 0 100, G 1 60 40, D 1 10 40"),
        ("done_for_day", "38=100", "0 0 100 0, 3 3 0 0"),
        ("done_for_day fill:1", "38=100|59=1", "0 0 100 0, 3 3 100 0, F 1 99 1"),
        ("fill", "152=100|40=1", "0 0 12.5 0, F 2 0 12.5"),
    ],
)
def test_steps_give_these_events(steps: str, terms: str, expected: str) -> None:
    assert run(steps, terms) == expected


@pytest.mark.parametrize(
    ("steps", "error"),
    [
        ("reject fill", "the order is not open"),
        ("accept pending", "pending needs a request that is not answered yet"),
        ("accept bust", "the order has 0 fills"),
        ("fill:10 correct:20", "the fill has the quantity 10, which can only fall"),
        ("fill:10 restate:10", "the new quantity must exceed the filled quantity"),
    ],
)
def test_impossible_step_says_why(steps: str, error: str) -> None:
    with pytest.raises(StepError, match=error):
        run(steps)
