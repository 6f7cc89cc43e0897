"""Messages that are very large, or made to confuse the proxy. None is lost in silence, or harms another session."""

import random

import pytest

from tests.kit.fix_client import values
from tests.ordinal.sandbox.sandboxes import RunningSandbox, Trader

pytestmark = pytest.mark.long

TERMS = "55=XYZ|54=1|60=NOW|38=5|40=2|44=1"


async def test_large_message_is_sent_or_refused(sandbox: RunningSandbox) -> None:
    client = await sandbox.start()
    sandbox.venue.send("OMS", "35=B|148=Long|33=9000|" + "58=ab|" * 9_000)
    assert (await client.fix.frames(1))[0].count("|58=ab") == 9_000
    text = "".join(random.Random(1).choices("abcdefghijklmnopqrstuvwxyz", k=59_000))
    sandbox.venue.send("OMS", f"35=B|148={text}")
    assert values(await client.fix.frames(1), 148) == [text]
    with pytest.raises(ValueError, match="bytes; allowed: 60000"):
        sandbox.venue.send("OMS", f"35=B|148={text}{text}")


async def test_any_order_that_is_too_long_is_rejected(sandbox: RunningSandbox) -> None:
    client = await sandbox.start()
    await client.say(f"35=AB|11=M|{TERMS}|9001={'x' * 55_000}")
    orders = "|".join(f"11={number}" for number in range(200))
    await client.say(f"35=E|66=L|9001={'x' * 10_000}|73=200|{orders}")  # each report would repeat the long field
    await client.order()
    assert await client.read(3, 35, 372, 379) == ["j AB M", "j E L", "8 - -"]


async def test_long_list_holds_up_no_other_session(sandbox: RunningSandbox) -> None:
    client, other = await sandbox.start(), Trader(await sandbox.log_on("OTHER"))
    copies = await sandbox.log_on("RISK", "drop_copy")
    await other.order("FIRST")
    await copies.frames(2)
    await client.say("35=E|66=L|73=600|" + "|".join(f"11={number}|55=XYZ|54=1|38=1" for number in range(600)))
    await client.read(1)
    await other.order("SECOND")
    assert values(await copies.frames(1_202), 11)[-1] == "599"


async def test_message_may_contain_another_or_follow_a_line_break(sandbox: RunningSandbox) -> None:
    client = await sandbox.start()
    inner = "8=FIX.4.4|9=5|35=0|10=163|"
    await client.say(f"35=D|212={len(inner)}|213={inner}|11=A|{TERMS}")
    await client.fix.send(b"\r\n")
    await client.order("B")
    assert await client.read(4, 11, 39) == ["A 0", "A 2", "B 0", "B 2"]


async def test_xml_data_of_a_mass_request_is_not_taken_for_the_message(sandbox: RunningSandbox) -> None:
    client = await sandbox.start()
    inner = "35=D|11=A|8=NONE|"
    await client.say(f"35=q|212={len(inner)}|213={inner}|11=M|530=7|60=NOW")
    assert await client.read(1, 35, 11) == ["r M"]
