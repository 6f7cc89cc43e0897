"""UTF-8 in rules, quotes, commands and the message log."""

import pytest

from tests.ordinal.sandbox.sandboxes import RunningSandbox, rule


@pytest.mark.long
async def test_text_is_utf_8_everywhere(sandbox: RunningSandbox) -> None:
    steps = '{ do = "accept", text = "успех", tags = { 9001 = "№{1}" } }'
    client = await sandbox.start(rule(steps, more='symbol = "ГАЗ?"\ntags = { 1 = "счёт" }'), "ГАЗП")
    sandbox.venue.set_quote("ГАЗП", bid=7, ask=8)
    await client.order("Я", "38=1|40=1|1=счёт")
    reports = await client.read(1, 55, 58, 9001)
    order = sandbox.venue.run_step("Я", "fill", text="€")
    reports += await client.read(1, 31, 58)
    sandbox.venue.send("OMS", "35=B|148=успех")
    reports += await client.read(1, 148)
    assert [it.encode("latin-1").decode() for it in reports] == ["ГАЗП успех №счёт", "8 €", "успех"]
    assert (order["cl_ord_id"], order["symbol"]) == ("Я", "ГАЗП")
    assert sandbox.call("GET", "/quotes")["quotes"][0]["symbol"] == "ГАЗП"
    assert "Symbol(55)=ГАЗП" in repr(sandbox.venue.wait_for_message("D", {55: "ГАЗП"}))
