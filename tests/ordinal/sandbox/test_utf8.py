"""UTF-8 in rules, quotes, commands and the message log."""

import pytest

from ordinal.api.errors import ApiError
from tests.kit.fix_client import utc_now
from tests.kit.waiting import until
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


@pytest.mark.long
async def test_quote_prices_the_fills_of_a_client_that_writes_latin_1(sandbox: RunningSandbox) -> None:
    client = await sandbox.start()
    sandbox.venue.set_quote("NESTLÉ", bid=7, ask=8)
    frame = client.fix.frame("D", f"11=X|60={utc_now()}|38=1|40=1|55=NESTL?|54=1|")
    head = frame[: -len(b"10=000\x01")].replace(b"?", "É".encode("latin-1"))
    await client.fix.send(b"%b10=%03d\x01" % (head, sum(head) % 256))
    assert await client.read(2, 55, 31) == ["NESTLÉ -", "NESTLÉ 8"]


@pytest.mark.long
async def test_errors_and_events_show_text_as_it_was_written(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"accept", "fill"') + rule('"bust"', "Q"))
    with pytest.raises(ValueError, match='"привет" is not a field'):
        sandbox.venue.send("OMS", "35=B|привет")
    with pytest.raises(ApiError, match=r"QUANTITY_MALFORMED \(два;"):
        sandbox.call("POST", "/book", {"orders": ["buy два XYZ 1"]})
    await client.order()
    await client.read(2)
    await client.send("Q", "11=X|37=X|17=нет|127=A|38=1")
    await until(lambda: sandbox.call("GET", "/messages", search="ExecID(17) нет;")["messages"])
