"""Rules for any MsgType, the default answers, and messages that a step or a user sends."""

import json
import subprocess
from pathlib import Path

import pytest

from gateway.fix.dictionary.tags import Version
from ordinal.api.errors import ApiError
from tests.kit.fix_client import utc_now, values
from tests.kit.program import ORDINAL
from tests.kit.stock_quickfix import StockClient
from tests.ordinal.sandbox.sandboxes import VERSIONS, RunningSandbox, Trader, rows, rule, validate_reports
from tests.soak import soak_after

pytestmark = pytest.mark.long

LEGS = "555=2|600=ESH7|623=1|624=1|564=O|654=L1|600=ESM7|623=1|624=2|564=O|654=L2"
MULTILEG = f"35=AB|11=M|21=1|55=ES-SPREAD|54=1|{LEGS}|60=NOW|38=10|40=2|44=-0.25"
ALLOCATION = (
    "35=J|70=AL1|71=0|{}73=1|11=X|54=1|55=XYZ|53=10|6=50|75=20270104|78=2|79=FUND-A|80=4|79=FUND-B|80=6"
)  # fmt: skip
LIST = "35=E|66=L|394=3|68=2|73=2|11=L1|67=1|55=A|54=1|38=5|40=2|44=7|11=L2|67=2|55=B|54=2|38=6|40=1"


def send(message: str) -> str:
    """Return a `send` step in TOML."""
    return f'{{ do = "send", message = {json.dumps(message)} }}'


def body(frame: str) -> str:
    """Return a frame's MsgType and what follows its SendingTime."""
    return frame.partition("|")[0] + "|" + frame.partition("|52=T|")[2]


@pytest.mark.parametrize("version", soak_after(1, reversed(Version)))
def test_stock_quickfix_completes_a_multileg_order_an_allocation_and_a_dk(
    sandbox: RunningSandbox, tmp_path: Path, version: Version
) -> None:
    now, is_4_2 = utc_now(), version is Version.FIX_4_2
    with StockClient(tmp_path, sandbox.venue.order_entry_port, "OMS", version=version) as client:
        order = "35=D|11=M|21=1|55=XYZ|54=1|60=NOW|38=10|40=2|44=-0.25|100=XLON" if is_4_2 else MULTILEG
        client.send_text(order.replace("NOW", now) + "|", version)
        _, fill = client.report(), client.report()
        assert [fill.get(tag) for tag in (39, 32, 31, 555, 442)] == [
            "2",
            "10",
            "-0.25",
            *([None] * 2 if is_4_2 else "23"),
        ]
        client.send_text(f"35=Q|37={fill[37]}|17={fill[17]}|127=D|55={fill[55]}|54=1|38=10|", version)
        client.send_text(ALLOCATION.format("" if is_4_2 else "626=1|857=1|") + "|", version)
        ack = client.report()
        assert (ack[35], ack[70], ack[87], client.rejected) == ("P", "AL1", "0", [])
    sandbox.venue.assert_no_protocol_errors()
    assert " DontKnowTrade(Q) " in repr(sandbox.venue.wait_for_message("DontKnowTrade"))


@pytest.mark.parametrize("version", VERSIONS)
async def test_default_answers_are_valid(sandbox: RunningSandbox, version: str) -> None:
    expected = {
        LIST: ["N 11=L1", "8 11=L1", "8 11=L2", "8 31=7", "8 31=100"],
        "35=K|66=L|60=NOW": ["j 379=L"],
        ALLOCATION.format(""): ["P 87=0"],
        "35=R|131=R1|146=2|55=A|38=5|55=B": ["S 134=5", "S 55=B"],
        "35=c|320=C1|321=1|55=A": ["d 320=C1"],
        "35=Q|37=1|17=1|127=A|55=A|54=1": [],
        "35=j|372=8|380=0": [],
        "35=M|66=L": ["j 380=3"],
        "35=U1|5001=x": ["j 372=U1"],
    }
    if version != "FIX.4.2":
        allocated = MULTILEG.replace("|564=O|654=L2", "|670=1|671=A|673=1|564=O|539=1|524=P|538=1|654=L2")
        expected |= {
            allocated: ["8 654=L1", "8 39=2"],
            "35=s|548=C|549=1|550=0|552=2|54=1|11=B|38=5|54=2|11=S|38=5|55=A|60=NOW|40=2|44=3": [
                "8 11=B", "8 54=2", "8 31=3", "8 548=C",
            ],
            "35=AE|571=T1|570=N|55=A|32=1|31=1|75=20270104|60=NOW|552=1|54=1|37=1": ["AR 571=T1"],
            "35=BE|923=U|924=2|553=me": ["BF 926=2"],
            "35=AU|664=C|75=20270104|60=NOW|940=3": [],
        }  # fmt: skip
    if version == "FIXT.1.1":
        expected[MULTILEG.replace("11=M", "11=N").replace("654=L1", "654=L1|685=10")] = ["8 685=10", "8 39=2"]
    copies = {each: await sandbox.log_on("RISK", "drop_copy", each) for each in VERSIONS}
    client = await sandbox.start("market_price = 100", version=version)
    for message, answers in expected.items():
        await client.say(message)
        for frame, answer in zip(await client.fix.frames(len(answers)), answers, strict=True):
            msg_type, field = answer.split()
            assert (rows([frame], 35), f"|{field}|" in frame) == ([msg_type], True), frame
    validate_reports(client.fix, version)
    reports = client.fix.received.count(b"\x0135=8\x01")
    for each, copy in copies.items():
        assert set(rows(await copy.frames(reports), 35, 115)) == {"8 OMS"}
        validate_reports(copy, each)


async def test_template_has_the_fields_and_groups_of_the_request(sandbox: RunningSandbox) -> None:
    template = """35=AS|755={id}|70={70}|58={58}|1={1:none}|37={order_id}|198={order_id}|17={id}|75={today}|{group 453}
        78={78}|{each 78}|79={79}|467={70}-{80}|539={539}|{each 539}|524={524}|{end}|{end}|9000={group}x"""
    client = await sandbox.start(rule(send(template.replace("{group}x", "[N/A]")), "J"))
    parties = "453=2|448=A|452=1|802=1|523=S|803=4|448=B|452=3"
    await client.say(f"35=J|57=DESK|70=AL|{parties}|78=2|79=A|80=4|539=2|524=P|524=Q|79=B|80=6|55=XYZ")
    (frame,) = await client.fix.frames(1)
    first, order_id, same, second, today = rows([frame], 755, 37, 198, 17, 75)[0].split()
    assert (len({first, order_id, second}), same, len(today)) == (3, order_id, 8)
    assert rows([frame], 50, 70, 58, 1) == ["DESK AL - none"]
    assert frame.endswith(f"|{parties}|78=2|79=A|467=AL-4|539=2|524=P|524=Q|79=B|467=AL-6|9000=[N/A]|")


@pytest.mark.parametrize("version", VERSIONS)
async def test_sent_message_has_its_place_and_is_resent(sandbox: RunningSandbox, version: str) -> None:
    report = "35=8|37=X|17=X|150=F|39=1|382=2|375=A|375=B|14=1|"
    steps = f'"accept", {send("35=B|148=1")}, "skip", {send(report)}, {send("35=0")}, "disconnect", {send("35=U9|9=1")}'
    client = await sandbox.start(rule(f'{steps}, "fill"'), version=version)
    await client.order()
    assert rows(await client.fix.until_closed(), 34, 35) == ["2 8", "3 B", "5 0"]
    assert sandbox.call("POST", "/sessions/OMS/send", {"message": "35=B|148=2"})["message"].endswith("next Logon")
    again = await sandbox.log_on(version=version, number=client.fix.number)
    assert rows(await again.until("|148=2|"), 35)[-3:] == ["U9", "8", "B"]
    await again.send(again.frame("2", "7=3|16=5|"))
    resent = await again.frames(3)
    assert rows(resent, 34, 35, 43, 36) == ["3 B Y -", "4 8 Y -", "5 4 Y 6"]
    assert resent[1].endswith(report.removeprefix("35=8"))


async def test_rule_answers_with_a_reject_of_either_level(sandbox: RunningSandbox) -> None:
    rules = rule(send("35=3|45={34}|372={35}|371=44|373=5")) + rule('{ do = "reject", reason = 4, text = "Down" }', "J")
    client = await sandbox.start(rules + rule(send("35=j|45={34}|372={35}|379={11}|380=0"), "AB"))
    await client.order()
    await client.say(ALLOCATION.format(""))
    await client.say(MULTILEG)
    assert [*map(body, await client.fix.frames(3))] == [
        "35=3|45=2|372=D|371=44|373=5|", "35=j|45=3|372=J|379=AL1|380=4|58=Down|", "35=j|45=4|372=AB|379=M|380=0|",
    ]  # fmt: skip
    assert sandbox.call("GET", "/orders")["orders"] == []


async def test_rule_delays_the_default_answer_or_acts_on_the_order_of_a_message(sandbox: RunningSandbox) -> None:
    rules = rule('"duplicate", { do = "accept", after = 0.01 }', "J") + rule('"bust"', "Q")
    client = await sandbox.start(rules + rule(send("35=B|148={35}"), "*", 'tags = { 9001 = "*" }'))
    await client.order()
    order_id, exec_id = (await client.read(2, 37, 17))[1].split()
    await client.say(f"35=Q|37={order_id}|17={exec_id}|127=D|55=XYZ|54=1")
    await client.say("35=AN|710=P|9001=x")
    await client.say(ALLOCATION.format(""))
    assert await client.read(4, 35, 19, 148, 43) == [f"8 {exec_id} - -", "B - AN -", "P - - -", "P - - Y"]


@pytest.mark.parametrize("purpose", ["order_entry", "market_data"])
async def test_rule_takes_a_request_that_the_venue_would_serve(sandbox: RunningSandbox, purpose: str) -> None:
    sandbox.set_rules(rule(send("35=Y|262={262}|281=3"), "V", "nth = 1") + rule('"silent"', "*"))
    client = Trader(await sandbox.log_on(purpose=purpose))
    for request in ("first", "second"):
        await client.say(f"35=V|262={request}|263=0|264=1|267=1|269=0|146=1|55=A")
        assert await client.read(1, 35, 262) == [f"{'Y' if request == 'first' else 'W'} {request}"]
    sandbox.venue.send("OMS", "35=W|55=A|268=1|269=2|270=-37.63")
    assert [*map(body, await client.fix.frames(1))] == ["35=W|55=A|268=1|269=2|270=-37.63|"]


async def test_command_sends_a_message_and_the_lines_of_a_log(sandbox: RunningSandbox) -> None:
    client = await sandbox.start()
    log = """\
20270104-09:00:00.001 : 8=FIX.4.2|9=60|35=A|34=1|49=FUND|52=20270104-09:00:00|56=BANK|98=0|108=30|10=001|
20270104-09:00:00.002 : 8=FIX.4.2|9=60|35=A|34=1|49=BANK|52=20270104-09:00:00|56=FUND|98=0|108=30|10=002|
Connected
IN  8=FIX.4.2^A9=60^A35=D^A34=2^A49=FUND^A56=BANK^A11=1^A10=003^A
OUT 8=FIX.4.2\x019=60\x0135=8\x0134=2\x0143=Y\x0149=BANK\x0156=FUND\x0157=JO\x0111=1\x0158=a|{b}\x0110=004\x01 (late)\r
<8=FIX.4.2 | 9=60 | 35=B | 34=3 | 49=BANK | 56=FUND | 148=Two words | 10=005 | >
"""
    command = [ORDINAL, "sandbox", "send", "OMS", "-", "--url", sandbox.venue.url]
    done = subprocess.run(command, input=log, text=True, capture_output=True, check=False)  # noqa: ASYNC221
    assert done.stdout + done.stderr == "2 messages sent\n"
    sandbox.venue.send("OMS", "8=FIX.4.4|9=5|35=1|112=T|10=000|")
    assert await client.fix.frames(3) == [
        "35=8|49=BROKER|56=OMS|34=2|52=T|11=1|58=a|{b}|",
        "35=B|49=BROKER|56=OMS|34=3|52=T|148=Two words|",
        "35=1|49=BROKER|56=OMS|34=4|52=T|112=T|",
    ]
    for session, message, code in [
        ("NONE", "35=B", "not_found"), ("OMS", "148=x", "invalid_request"), ("OMS", "35=8|11={11}", "invalid_request"),
        ("OMS", f"35=B|58={'x' * 60_000}", "conflict"),
    ]:  # fmt: skip
        with pytest.raises(ApiError) as caught:
            sandbox.call("POST", f"/sessions/{session}/send", {"message": message})
        assert caught.value.code == code
    await client.order(terms="38=1|40=1")
    sandbox.step("send", message="35=B|148={11} {order_id}")
    frames = await client.fix.frames(3)
    assert values(frames, 148) == [f"X {values(frames, 37)[0]}"]
    sandbox.audit()
