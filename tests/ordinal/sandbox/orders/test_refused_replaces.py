"""The sandbox and its matcher agree on an order after its replace was throttled or rejected."""

import json

import pytest

from tests.ordinal.sandbox.orders.memory import run_in_memory

ORDER = "35=D|11=X|55=XYZ|54=1|38=100|40=2|44=5"
CANCEL = "35=F|11=C|41=R|55=XYZ|54=1"
in_the_matcher = pytest.mark.parametrize("entry", ["accept", "match"])


def build_rules(**steps: list[str]) -> str:
    rules = [{"message": message, "steps": [{"do": it} for it in each]} for message, each in steps.items()]
    return json.dumps({"rule": rules})


def replace(quantity: int, price: str = "5", ids: str = "11=R|41=X") -> str:
    return f"35=G|{ids}|55=XYZ|54=1|38={quantity}|40=2|44={price}"


@pytest.mark.parametrize("entry", ["accept", "silent"])
async def test_later_step_sees_the_reduction(entry: str) -> None:
    async with run_in_memory(build_rules(order=[entry], cancel=["fill", "accept"])) as sandbox:
        await sandbox.send(ORDER, replace(10), CANCEL, throttled=["R"])
    assert sandbox.rows(35, 150, 32, 151) == ["8 0 - 100", "j - - -", "8 D - 10", "8 F 10 0", "9 - - -"]


@in_the_matcher
async def test_throttled_replace_at_a_lower_price_cancels(entry: str) -> None:
    async with run_in_memory(build_rules(order=[entry])) as sandbox:
        await sandbox.send(ORDER, replace(100, "4"), throttled=["R"])
        assert [order.is_open for order in sandbox.driver.orders.orders.values()] == [False]
    assert sandbox.rows(35, 150, 378) == ["8 0 -", "j - -", "8 4 8"]


async def test_throttled_replace_cancels_a_fix_only_order() -> None:
    async with run_in_memory(build_rules(order=["accept"])) as sandbox:
        await sandbox.send(ORDER.replace("44=5", "44=-5"), replace(100, "4"), throttled=["R"])
    assert sandbox.rows(35, 150, 378) == ["8 0 -", "j - -", "8 4 8"]
    assert sandbox.received[-1][58].startswith("REPLACE_REFUSED: ")


@in_the_matcher
@pytest.mark.parametrize("throttled", [[], ["R"]])
async def test_requests_may_name_a_rejected_replace(entry: str, throttled: list[str]) -> None:
    rules = {"rule": [
        {"message": "order", "steps": [{"do": entry}]},
        {"message": "replace", "tags": {"11": "R"}, "steps": [{"do": "reject"}]},
        {"message": "cancel", "steps": [{"do": "pending"}, {"do": "accept"}]},
    ]}  # fmt: skip
    async with run_in_memory(json.dumps(rules)) as sandbox:
        await sandbox.send(ORDER, replace(200), CANCEL, throttled=throttled)
    assert sandbox.rows(150, 11, 41)[2:] == ["6 C X", "4 C X"]

    async with run_in_memory(json.dumps(rules)) as sandbox:
        following = replace(50, ids="11=S|41=R"), CANCEL.replace("41=R", "41=S")
        await sandbox.send(ORDER, replace(200), *following, throttled=throttled)
    assert sandbox.rows(150, 11, 41, 38)[2:] == ["5 S X 50", "6 C S 50", "4 C S 50"]


@in_the_matcher
async def test_throttled_replace_leaves_its_cl_ord_id_unused(entry: str) -> None:
    async with run_in_memory(build_rules(order=[entry])) as sandbox:
        await sandbox.send(ORDER, replace(200), throttled=["R"])
        await sandbox.send(replace(200))
    assert sandbox.rows(35, 150, 151) == ["8 0 100", "j - -", "8 5 200"]


@in_the_matcher
@pytest.mark.parametrize(
    ("answer", "rows", "is_open"),
    [("accept", ["9 - -", "8 D 10", "9 - -", "8 4 0"], False), ("reject", ["9 - -", "9 - -"], True)],
)
async def test_halt_refuses_a_replace_and_a_scripted_reject_changes_nothing(
    entry: str, answer: str, rows: list[str], is_open: bool
) -> None:
    async with run_in_memory(build_rules(order=[entry], replace=[answer])) as sandbox:
        await sandbox.send(ORDER)
        sandbox.halt()
        await sandbox.send(replace(10, "6"), replace(10, "4", ids="11=S|41=R"))
        assert [order.is_open for order in sandbox.driver.orders.orders.values()] == [is_open]
    assert sandbox.rows(35, 150, 151)[1:] == rows
