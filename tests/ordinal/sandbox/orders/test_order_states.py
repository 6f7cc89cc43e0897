"""The order state matrices of FIX 4.4 (volume 4), scripted. For the columns of a row, see MATRIX_TAGS."""

import pytest

from tests.ordinal.sandbox.sandboxes import RunningSandbox, rule

pytestmark = pytest.mark.long

NEW = "X - 0 0 10000 0 10000 -"
GTC = "38=10000|40=2|44=50|59=1"


def fill(quantity: int) -> str:
    return f'{{ do = "fill", quantity = {quantity} }}'


async def test_a1a_filled_order(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule(f'"pending", "accept", {fill(2000)}, {fill(1000)}, "fill"'))
    await client.order()
    frames = await client.read(5, 37, 150, 39, 14, 151, 32)
    assert [row.partition(" ")[2] for row in frames] == [
        "A A 0 10000 -", "0 0 0 10000 -", "F 1 2000 8000 2000", "F 1 3000 7000 1000", "F 2 10000 0 7000",
    ]  # fmt: skip
    assert len({row.split()[0] for row in frames}) == 1, "one OrderID"


async def test_a1a_rejected_after_the_acknowledgement(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"accept", { do = "reject", reason = 2, text = "closed" }'))
    await client.order()
    assert await client.read(2, 150, 39, 151, 103, 58) == ["0 0 10000 - -", "8 8 0 2 closed"]
    assert await client.status() == "X - I 8 10000 0 0 -"


async def test_a1b_done_for_day(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule(f'"accept", {fill(2000)}, "done_for_day"'))
    await client.order()
    assert await client.read(3) == [NEW, "X - F 1 10000 2000 8000 2000", "X - 3 3 10000 2000 0 -"]
    assert await client.status() == "X - I 3 10000 2000 0 -"


@pytest.mark.parametrize(
    ("answer", "last", "status"), [("accept", "Y X 4 4 10000 0 0 -", "4"), ("reject", "Y X - 0 - - - -", "0")]
)
async def test_b1a_cancel_of_an_unfilled_order(sandbox: RunningSandbox, answer: str, last: str, status: str) -> None:
    client = await sandbox.start(rule('"accept"') + rule(f'"pending", "{answer}"', "cancel"))
    await client.order()
    await client.cancel()
    assert await client.read(3) == [NEW, "Y X 6 6 10000 0 10000 -", last]
    assert (await client.status()).split()[3] == status


async def test_b1b_fills_while_a_cancel_is_pending(sandbox: RunningSandbox) -> None:
    cancel = rule(f'{fill(3000)}, "pending", {fill(1000)}', "cancel")
    client = await sandbox.start(rule(f'"accept", {fill(2000)}') + cancel)
    await client.order()
    await client.cancel()
    assert (await client.read(5))[2:] == [
        "X - F 1 10000 5000 5000 3000", "Y X 6 6 10000 5000 5000 -", "X - F 6 10000 6000 4000 1000",
    ]  # fmt: skip
    assert await client.status() == "X - I 6 10000 6000 4000 -"
    assert sandbox.step("accept")["status"] == "ended"
    assert await client.read(1) == ["Y X 4 4 10000 6000 0 -"]


@pytest.mark.parametrize(("version", "exec_type"), [("FIX.4.2", "2"), ("FIX.4.4", "F"), ("FIXT.1.1", "F")])
async def test_b1c_filled_before_the_cancel_is_accepted(sandbox: RunningSandbox, version: str, exec_type: str) -> None:
    client = await sandbox.start(rule('"accept"') + rule('"pending", "fill", "accept"', "cancel"), version=version)
    await client.order()
    await client.cancel()
    assert await client.read(4, 35, 11, 150, 39, 102) == [
        "8 X 0 0 -", "8 Y 6 6 -", f"8 X {exec_type} 6 -", "9 Y - 2 0",
    ]  # fmt: skip


async def test_b1d_cancel_of_an_order_that_is_not_acknowledged(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"silent"') + rule('"pending", "accept"', "cancel"))
    await client.order()
    await client.cancel()
    assert await client.read(2) == ["Y X 6 6 10000 0 10000 -", "Y X 4 4 10000 0 0 -"]


async def test_b1e_acknowledgement_and_cancel_cross(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('{ do = "accept", after = 600 }') + rule('"accept"', "cancel"))
    await client.order()
    await client.cancel()
    assert await client.read(2) == [NEW, "Y X 4 4 10000 0 0 -"]


async def test_b1f_cancel_of_an_unknown_order(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"pending", "accept"', "cancel"))
    await client.cancel()
    assert await client.read(1, 35, 37, 39, 102) == ["9 NONE 8 1"]


async def test_c1b_fill_while_a_replace_is_pending(sandbox: RunningSandbox) -> None:
    replace = rule(f'"pending", {fill(100)}, "accept", "fill"', "replace")
    client = await sandbox.start(rule(f'"accept", {fill(1000)}') + replace)
    await client.order()
    await client.replace("Y", "X", 12000)
    assert (await client.read(6))[2:] == [
        "Y X E E 10000 1000 9000 -", "X - F E 10000 1100 8900 100", "Y X 5 1 12000 1100 10900 -",
        "Y - F 2 12000 12000 0 10900",
    ]  # fmt: skip


async def test_c3c_replace_to_less_than_is_filled(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"accept"') + rule(f'{fill(8000)}, "accept"', "replace"))
    await client.order()
    await client.replace("Y", "X", 7000)
    assert await client.read(3) == [NEW, "X - F 1 10000 8000 2000 8000", "Y X 5 2 8000 8000 0 -"]


async def test_d2b_two_replaces_are_pending_at_once(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"accept"') + rule('"pending"', "replace"))
    await client.order()
    await client.replace("Y", "X", 8000)
    await client.replace("Z", "Y", 7000)
    assert await client.read(3) == [NEW, "Y X E E 10000 0 10000 -", "Z X E E 10000 0 10000 -"]
    sandbox.step("accept")
    sandbox.step("accept", "Y")
    assert await client.read(2) == ["Y X 5 E 8000 0 8000 -", "Z Y 5 0 7000 0 7000 -"]


async def test_d2d_second_replace_is_rejected_while_the_first_is_pending(sandbox: RunningSandbox) -> None:
    second = rule('{ do = "reject", reason = 3 }', "replace", "nth = 2")
    client = await sandbox.start(rule('"accept"') + second + rule('"pending"', "replace"))
    await client.order()
    await client.replace("Y", "X", 8000)
    await client.replace("Z", "Y", 7000)
    assert (await client.read(3, 35, 11, 41, 39, 102, 434))[2] == "9 Z X E 3 2"


async def test_e1b_and_e1d_unsolicited_reduction_and_cancel(sandbox: RunningSandbox) -> None:
    restate = '{ do = "restate", quantity = 9000, reason = 5 }'
    client = await sandbox.start(rule(f'"accept", {restate}, {fill(1000)}, {{ do = "cancel", reason = 2 }}'))
    await client.order()
    assert await client.read(4, 150, 39, 38, 14, 151, 378) == [
        "0 0 10000 0 10000 -", "D 0 9000 0 9000 5", "F 1 9000 1000 8000 -", "4 4 9000 1000 0 2",
    ]  # fmt: skip


async def test_f1a_and_f1b_duplicate_cl_ord_id(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule(f'"accept", {fill(1000)}'))
    await client.order()
    await client.order()
    assert (await client.read(3, 150, 103))[2] == "8 6"
    await client.send("D", "11=X|60=20260101-00:00:00|38=10000|40=2|44=50", header="97=Y|")
    assert await client.read(1) == ["X - I 1 10000 1000 9000 -"]
    assert [order["filled_quantity"] for order in sandbox.call("GET", "/orders")["orders"]] == ["1000"]


async def test_g1c_status_before_the_acknowledgement(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"pending"'))
    await client.order()
    assert await client.read(1) == ["X - A A 10000 0 10000 -"]
    assert await client.status() == "X - I A 10000 0 10000 -"
    sandbox.step("accept")
    assert (await client.read(1), await client.status()) == ([NEW], "X - I 0 10000 0 10000 -")


async def test_h1b_gtc_order_is_restated_after_a_split(sandbox: RunningSandbox) -> None:
    restate = '{ do = "restate", quantity = 20000, price = 25, reason = 0 }'
    client = await sandbox.start(rule(f'"accept", "done_for_day", {restate}, {fill(5000)}'))
    await client.order(terms=GTC)
    assert (await client.read(4, 150, 39, 38, 44, 151, 378, 31))[1:] == [
        "3 3 10000 50 10000 - -", "D 0 20000 25 20000 0 -", "F 1 20000 25 15000 - 25",
    ]  # fmt: skip


async def test_i1b_immediate_or_cancel(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule(f'"accept", {fill(1000)}, "cancel"', more="tags = { 59 = 3 }") + rule('"expire"'))
    await client.order(terms="38=10000|40=2|44=50|59=3")
    await client.order("W")
    assert await client.read(5, 11, 150, 39, 14) == ["X 0 0 0", "X F 1 1000", "X 4 4 1000", "W 0 0 0", "W C C 0"]


async def test_j1a_bust_and_correction_of_a_filled_order(sandbox: RunningSandbox) -> None:
    steps = f'"accept", {fill(1000)}, "fill", {{ do = "bust", fill = 1 }}, {{ do = "correct", price = 49.5 }}, "fill"'
    client = await sandbox.start(rule(steps))
    await client.order()
    frames = await client.read(6, 150, 39, 14, 151, 6, 17, 19)
    assert [row.rsplit(" ", 2)[0] for row in frames[2:]] == [
        "F 2 10000 0 50", "H 1 9000 1000 50", "G 1 9000 1000 49.5", "F 2 10000 0 49.55",
    ]  # fmt: skip
    assert [row.split()[-1] for row in frames[3:5]] == [row.split()[-2] for row in frames[1:3]]
    assert await client.status() == "X - I 2 10000 10000 0 -"
    sandbox.audit()


async def test_j1b_bust_and_fill_of_a_canceled_order(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule(fill(5000)) + rule(f'"accept", "bust", {fill(4000)}', "cancel"))
    await client.order()
    await client.cancel()
    assert (await client.read(5))[2:] == [
        "Y X 4 4 10000 5000 0 -", "X - H 4 10000 0 0 5000", "X - F 4 10000 4000 0 4000",
    ]  # fmt: skip
    assert await client.status() == "X - I 4 10000 4000 0 -"


async def test_j1d_guarantee_before_the_fill(sandbox: RunningSandbox) -> None:
    stopped = '{ do = "restate", tags = { 150 = 7, 39 = 7, 378 = "", 32 = 1000, 31 = 50.1 } }'
    client = await sandbox.start(rule(f'"accept", {stopped}, {fill(1000)}'), version="FIXT.1.1")
    await client.order()
    assert (await client.read(3, 150, 39, 14, 32, 31, 378))[1:] == ["7 7 0 1000 50.1 -", "F 1 1000 1000 50 -"]
