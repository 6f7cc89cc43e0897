"""Orders and requests that the venue would reject, and the tags that a step overrides."""

import json
from pathlib import Path

import pytest

from ordinal.api.errors import ApiError
from tests.kit.fix_client import values
from tests.kit.waiting import until
from tests.ordinal.sandbox.sandboxes import VERSIONS, RunningSandbox, Trader, rows, rule, run_sandbox, validate_reports

pytestmark = pytest.mark.long

NEGATIVE = "38=100|40=2|44=-1.5"


async def test_default_rules_fill_any_terms(sandbox: RunningSandbox) -> None:
    expected = {
        "55=A|54=1|60=NOW|38=5|40=2|44=0": "1 5 5 0",
        "55=A|54=2|60=NOW|38=5|40=2|44=-37.63": "2 5 5 -37.63",
        "55=A|54=1|60=NOW|152=1000|40=1": "1 10 10 100",
        "55=A|54=1|60=NOW|152=100|40=2|44=3": "1 33.33333333 33.33333333 3",
        "55=A|54=8|60=NOW|38=5|40=2|44=0.0000000001": "8 5 5 0.0000000001",
        "55=A|54=1|60=NOW|38=500000000000|40=1|59=1": "1 500000000000 500000000000 100",
        "55=A|54=1|38=5|40=Z|44=2": "1 5 5 2",
    }
    client = await sandbox.start()
    for number, (terms, row) in enumerate(expected.items()):
        await client.say(f"35=D|11={number}|{terms}")
        assert (await client.read(2, 39, 54, 38, 32, 31))[1] == f"2 {row}"
    await client.say("35=D|55=A|54=1|60=NOW|38=5|40=1")
    assert await client.read(1, 35, 371, 372, 373) == ["3 11 D 1"]


@pytest.mark.parametrize("version", VERSIONS)
async def test_fix_only_order_gets_the_same_reports_as_any_other(sandbox: RunningSandbox, version: str) -> None:
    steps = (
        '"pending", "accept", { do = "fill", quantity = "10%" }, { do = "correct", quantity = 5 }, "bust", "restate"'
    )
    rules = rule(f'{steps}, {{ do = "fill", quantity = 20 }}') + rule('"pending", "reject"', "replace", "quantity = 1")
    rules += rule('"pending", "accept"', "replace") + rule(
        '"pending", { do = "fill", quantity = 1 }, "accept"', "cancel"
    )
    copies = await sandbox.log_on("RISK", "drop_copy", version)
    client = await sandbox.start(rules, version=version)
    runs = []
    for name, price in (("P", "5"), ("Q", "-5")):
        await client.order(name, f"38=100|40=2|44={price}")
        await client.replace(f"{name}1", name, 1, price)
        await client.replace(f"{name}2", name, 200, price)
        await client.send("H", f"11={name}2")
        await client.cancel(f"{name}3", f"{name}2")
        await client.cancel(f"{name}4", f"{name}2")
        await client.order(name, f"38=100|40=2|44={price}")
        frames = await client.fix.frames(17)
        assert len(set(values(frames[:-1], 37))) == 1
        shown = rows(frames, 35, 11, 41, 20, 150, 39, 38, 14, 151, 32, 31, 6, 102, 103, 434)
        runs.append([row.replace(f" {name}", " X").replace("-5", "5") for row in shown])
    assert runs[0] == runs[1]
    assert rows((await copies.frames(32))[16:], 11, 39) == rows(frames[:11] + frames[12:], 11, 39)
    validate_reports(client.fix, version)
    validate_reports(copies, version)


async def test_fix_only_order_is_controlled_by_hand_and_stays_off_the_book_and_the_tape(
    sandbox: RunningSandbox,
) -> None:
    client = await sandbox.start(rule('"silent"') + rule('"silent"', "cancel"))
    await client.order(terms=NEGATIVE)
    await client.fix.heartbeat("sent")
    assert [(it["status"], it["price"]) for it in sandbox.call("GET", "/orders")["orders"]] == [("received", "-1.5")]
    assert sandbox.step("fill", quantity=30, price=-2)["status"] == "partly_filled"
    assert [(it["quantity"], it["price"]) for it in sandbox.call("GET", "/fills")["fills"]] == [("30", "-2")]
    book = json.loads(sandbox.venue.run_command("book", "XYZ", "--json"))
    assert (book["bids"], book["asks"]) == ([], [])
    await client.cancel()
    assert sandbox.step("accept")["status"] == "ended"
    assert await client.read(3, 150, 14, 6) == ["0 0 0", "F 30 -2", "4 30 -2"]
    tape = sandbox.venue.run_command("tail", "sym-1", "--stream", "tape", "--json")
    kinds = {json.loads(line)["kind"] for line in tape.splitlines()}
    assert kinds & {"order_accepted", "trade", "cancel_rejected", "scripted_message"} == {"scripted_message"}
    sandbox.audit()


async def test_replace_or_fill_can_take_an_order_beyond_the_matcher(sandbox: RunningSandbox) -> None:
    rules = rule('"accept", { do = "fill", price = "limit - 51" }', more='tags = { 11 = "N" }')
    client = await sandbox.start(rules + rule('{ do = "fill", quantity = 10 }') + rule('"accept", "fill"', "G"))
    await client.order(terms="38=100|40=2|44=50|9001=A")
    await client.say("35=G|11=Y|41=X|55=XYZ|54=1|60=NOW|38=110|40=1")
    frames = await client.fix.frames(4)
    assert rows(frames[2:], 11, 41, 150, 39, 40, 44, 14, 151, 6, 9001) == [
        "Y X 5 1 1 - 10 100 50 A", "Y - F 2 1 - 110 0 95.454545454545 A",
    ]  # fmt: skip
    sandbox.step("bust", "Y", fill=1)
    assert await client.read(1, 37, 19, 14) == [f"{rows(frames, 37, 17)[1]} 100"]
    await client.say("35=F|11=Z|41=Y")
    assert await client.read(1, 11, 41, 39) == ["Z Y 4"]
    await client.order("N")
    assert await client.read(2, 150, 39, 31) == ["0 0 -", "F 2 -1"]
    sandbox.audit()


@pytest.mark.parametrize("step", ["accept", "match"])
async def test_requests_need_only_the_ids(sandbox: RunningSandbox, step: str) -> None:
    client = await sandbox.start(rule(f'"{step}"'))
    await client.order()
    for message in ("35=H|11=X", "35=G|11=Y|41=X|38=5", "35=F|11=Z|41=Y" if step == "accept" else "35=F|11=Z|41=X"):
        await client.say(message)
    await client.say("35=F|11=W|41=NONE")
    await client.say("35=D|11=V|55=XYZ|54=1|38=1|40=1")
    replaced, last = ("8 Y 0", "8 V 0") if step == "accept" else ("9 Y 0", "3 - -")
    assert await client.read(6, 35, 11, 39) == ["8 X 0", "8 X 0", replaced, "8 Z 4", "9 W 8", last]
    if step == "match":  # a Reject(3) leaves the ClOrdID unused
        await client.order("V")
        assert await client.read(1, 11, 39) == ["V 0"]


async def test_multileg_order_is_replaced_and_a_list_canceled(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"accept"', "E") + rule('"accept"', "AB"))
    await client.say("35=AB|11=M|55=[N/A]|54=B|555=2|600=A|600=B|60=NOW|38=10|40=2|44=1")
    await client.say("35=AC|11=N|41=M|55=[N/A]|54=B|555=1|600=C|60=NOW|38=20|40=2|44=0")
    await client.say("35=E|66=L|394=3|68=2|73=2|11=L1|67=1|55=A|54=1|38=5|11=L2|67=2|55=B|54=2|38=6")
    await client.say("35=F|11=C|41=L1")
    await client.say("35=K|66=L|60=NOW")
    frames = await client.fix.frames(6)
    assert (rows(frames[1:2], 150, 38, 44, 555), values(frames[1:2], 600)) == (["5 20 0 1"], ["C"])
    assert rows(frames[2:], 11, 39, 55, 66) == ["L1 0 A L", "L2 0 B L", "C 4 A L", "L2 4 B L"]


async def test_mass_requests_and_cancel_on_disconnect_include_fix_only_orders(sandbox: RunningSandbox) -> None:
    sandbox.set_rules(rule('"accept"'))
    client = Trader(await sandbox.log_on(more="8013=Y|"))
    await client.order("A")
    await client.order("B", NEGATIVE)
    await Trader(client.fix, "OTHER").order("C", NEGATIVE)
    await client.read(3)
    await client.say("35=AF|584=S|585=7")
    assert await client.read(4, 11, 584, 911) == ["B S -", "C S -", "A S -", "- S 3"]
    await client.send("q", "11=M|530=1|60=20270104-09:00:00")
    assert await client.read(3, 11, 39, 533) == ["B 4 -", "A 4 -", "M - 2"]
    client.fix.vanish()
    await until(lambda: not sandbox.call("GET", "/orders")["orders"])


async def test_fix_only_order_expires_and_is_not_filled_during_a_halt(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"accept"'))
    await client.order(terms=f"{NEGATIVE}|59=6|126=22000101-00:00:00")
    await client.read(1)
    sandbox.venue.run_command("admin", "instrument", "halt", "XYZ")
    with pytest.raises(ApiError, match="the instrument is halted"):
        sandbox.step("fill")
    await client.say("35=G|11=Y|41=X|126=NOW")
    assert await client.read(2, 11, 39) == ["Y 0", "Y C"]


async def test_order_that_a_template_has_answered_is_as_it_was_reported(sandbox: RunningSandbox) -> None:
    report = "35=8|37=B-{11}|17={id}|11={11}|150=F|39=1|55={55}|54={54}|38={38}|32=1|31=7|14=1|151=9999|6=7"
    client = await sandbox.start(rule(f'{{ do = "send", message = "{report}" }}'))
    await client.order()
    await client.read(1)
    await client.say("35=H|37=B-X")
    await client.say("35=F|11=Y|37=B-X")
    assert await client.read(2, 37, 11, 150, 39, 14, 6) == ["B-X X I 1 1 7", "B-X Y 4 4 1 7"]


async def test_report_that_is_sent_by_hand_answers_its_request(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"silent"') + rule('"silent"', "cancel"))
    await client.order()
    await client.cancel()
    await client.fix.heartbeat("sent")
    sandbox.venue.send("OMS", "35=8|37=B|17=1|11=X|150=0|39=0")
    assert [(it["order_id"], it["requests"]) for it in sandbox.call("GET", "/orders")["orders"]] == [("B", ["Y"])]
    sandbox.venue.send("OMS", "35=8|37=B|17=2|11=Y|41=X|150=4|39=4")
    assert (await client.read(2, 39), await client.status()) == (["0", "4"], "X - I 4 10000 0 0 -")


async def test_fix_only_orders_and_overrides_outlast_a_restart(tmp_path: Path) -> None:
    with run_sandbox("--data", str(tmp_path)) as (sandbox, _):
        client = await sandbox.start(rule('{ do = "accept", tags = { 37 = "BRK" } }, { do = "fill", quantity = 1 }'))
        await client.order("A")
        await client.order("B", NEGATIVE)
        await client.say("35=J|70=AL")
        await client.read(5)
    with run_sandbox("--data", str(tmp_path)) as (sandbox, _):
        again = Trader(await sandbox.log_on(number=client.fix.number))
        # The kill may precede the journal's record of the last input, which the sandbox would then request again.
        await again.fix.send(again.fix.frame("4", f"36={again.fix.number + 1}|"))
        await again.cancel("C", "A")
        await again.cancel("D", "B")
        frames = [it for it in await again.fix.until("|11=D|") if it.startswith(("35=8|", "35=P|"))]
        assert rows(frames, 37, 41, 39, 14) == ["BRK A 4 1", "BRK B 4 1"]


@pytest.mark.parametrize("terms", ["38=100|40=2|44=5", NEGATIVE])
async def test_overridden_ids_are_remembered(sandbox: RunningSandbox, terms: str) -> None:
    steps = '"pending", { do = "accept", tags = { 37 = "BRK1", 198 = "EX" } }, '
    steps += '{ do = "fill", quantity = 1, tags = { 17 = "E1" } }'
    copies = await sandbox.log_on("RISK", "drop_copy")
    client = await sandbox.start(
        rule(f'{steps}, "bust"') + rule('{ do = "accept", tags = { 37 = "BRK2" } }', "replace")
    )
    await client.order(terms=terms)
    first = await client.read(4, 37, 198, 19)
    assert first[1:] == ["BRK1 EX -", "BRK1 EX -", "BRK1 EX E1"]
    await client.send("G", f"11=Y|37=BRK1|60=20270104-09:00:00|{terms}")
    assert await client.read(1, 37, 198, 41, 150) == ["BRK2 EX X 5"]
    assert [it["order_id"] for it in sandbox.call("GET", "/orders")["orders"]] == ["BRK2"]
    await client.send("H", "11=Y|37=BRK2")
    await client.send("F", "11=Z|41=Y|37=BRK2|60=20270104-09:00:00")
    await client.send("F", "11=W|37=BRK2|60=20270104-09:00:00")
    assert await client.read(3, 35, 37, 39) == ["8 BRK2 0", "8 BRK2 4", "9 BRK2 4"]
    await client.fix.send(client.fix.frame("2", "7=2|16=5|"))
    assert await client.read(4, 37, 198, 19) == first == rows(await copies.frames(4), 37, 198, 19)


@pytest.mark.parametrize("terms", ["38=100|40=2|44=5", NEGATIVE])
async def test_overridden_group_replaces_the_echoed_one(sandbox: RunningSandbox, terms: str) -> None:
    echoed = "453=2|448=A|447=D|452=1|802=1|523=S|803=4|448=B|447=D|452=3"
    expected = {
        '447 = "C", 448 = "X", 452 = 7, 453 = 1': "453=1|448=X|447=C|452=7",
        '448 = "X", 523 = "S", 803 = 1': "453=1|448=X|802=1|523=S|803=1",
        '453 = "2|448=X|452=1|448=Y|452=7"': "453=2|448=X|452=1|448=Y|452=7",
        "453 = 1": "453=1|448=A|447=D|452=1|802=1|523=S|803=4",
        '453 = "", 382 = 1, 337 = "T", 375 = "CB"': "382=1|375=CB|337=T",
    }
    steps = ", ".join(f'{{ do = "fill", quantity = 1, tags = {{ {tags} }} }}' for tags in expected)
    client = await sandbox.start(rule(steps), version="FIXT.1.1")
    await client.order(terms=f"{terms}|{echoed}")
    for frame, group in zip(await client.fix.frames(6), [echoed, *expected.values()], strict=True):
        assert (f"|{group}|" in frame, frame.count("|448=")) == (True, group.count("448="))
    validate_reports(client.fix, "FIXT.1.1")


@pytest.mark.parametrize("terms", ["38=100|40=2|44=5", NEGATIVE])
async def test_tags_have_placeholders(sandbox: RunningSandbox, terms: str) -> None:
    accept = '{ do = "accept", tags = { 37 = "B-{11}", 453 = "2|448={49}|452=3|448=BRK|452=1" } }'
    fill = '{ do = "fill", tags = { 17 = "E-{id}", 198 = "{order_id}", 30 = "{100}", 9001 = "{9002:none}" } }'
    client = await sandbox.start(rule(f"{accept}, {fill}"))
    await client.order("X", f"{terms}|100=XLON")
    await client.order("Y", terms)
    frames = await client.fix.frames(4)
    assert rows(frames, 37, 198, 448, 30, 9001) == [
        "B-X - OMS - -", "B-X B-X - XLON none", "B-Y - OMS - -", "B-Y B-Y - - none",
    ]  # fmt: skip
    assert len({it for it in values(frames, 17) if it.startswith("E-")}) == 2
    await client.order("Z", f"{terms}|100={'L' * 513}")
    await client.read(1)
    await until(lambda: "tags: the value of 30" in str(sandbox.call("GET", "/messages")))


async def test_placeholders_in_tags_are_those_of_each_order_in_a_list(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('{ do = "accept", tags = { 37 = "B-{11}-{66}" } }', "E"))
    await client.say("35=E|66=L|394=3|68=2|73=2|11=L1|67=1|55=A|54=1|38=5|11=L2|67=2|55=B|54=2|38=6")
    assert await client.read(2, 37) == ["B-L1-L", "B-L2-L"]


@pytest.mark.parametrize("terms", ["38=100|40=2|44=5", NEGATIVE])
async def test_rule_for_a_dk_busts_the_fill_that_it_names(sandbox: RunningSandbox, terms: str) -> None:
    fills = '{ do = "fill", quantity = 1 }, { do = "fill", quantity = 2, tags = { 17 = "E2" } }, "fill"'
    client = await sandbox.start(rule(fills) + rule('"bust"', "Q"))
    await client.order(terms=terms)
    frames = await client.fix.frames(4)
    order_id, first = rows(frames, 37, 17)[1].split()
    for exec_id in ("UNKNOWN", first, first, "E2"):
        await client.send("Q", f"37={order_id}|17={exec_id}|127=D")
    assert await client.read(2, 150, 19, 32, 14) == [f"H {first} 1 99", "H E2 2 97"]
    assert "no fill of the order has the ExecID(17) UNKNOWN" in str(sandbox.call("GET", "/messages"))


async def test_trade_capture_report_has_the_overridden_ids(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('{ do = "fill", tags = { 37 = "BRK", 17 = "E1" } }'))
    copies = Trader(await sandbox.log_on("RISK", "drop_copy"))
    await client.order()
    await copies.read(2)
    await copies.say("35=AD|568=R|569=0|263=0")
    assert rows((await copies.fix.until("35=AE|"))[-1:], 37, 17) == ["BRK E1"]


async def test_trade_capture_by_trade_id_has_a_scripted_bust(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"fill", "bust"'))
    copies = Trader(await sandbox.log_on("RISK", "drop_copy"))
    await client.order()
    _, trade_id, _ = await copies.read(3, 527)
    await client.order("Y")
    await copies.read(3)
    await copies.say(f"35=AD|568=R|569=1|880={trade_id}")
    assert await copies.read(3, 748, 150) == ["2 -", "2 F", "2 H"]


async def test_subscription_to_trades_outlasts_a_reset_that_keeps_the_sessions(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"fill"'))
    copies = Trader(await sandbox.log_on("RISK", "drop_copy"))
    statuses = []
    for request in ("S|263=1|37=1", "S|263=1", "S|263=1", "T|263=1", "T|263=2"):
        await copies.say(f"35=AD|569=0|568={request}")
        statuses += await copies.read(1, 568, 750)
    assert statuses == ["S 2", "S 0", "S 2", "T 0", "T 1"]
    sandbox.call("POST", "/reset", {"keep_sessions": True})
    assert await copies.read(1, 568, 748, 750) == ["S 0 0"]
    await client.order()
    assert rows((await copies.fix.until("35=AE|"))[-1:], 568, 325) == ["S Y"]


async def test_drop_copy_in_fix_4_2_is_valid_for_spreads_and_overridden_groups(sandbox: RunningSandbox) -> None:
    copies = await sandbox.log_on("RISK", "drop_copy", "FIX.4.2")
    client = await sandbox.start(rule('{ do = "fill", tags = { 448 = "BRK", 447 = "D", 452 = 1 } }'))
    await client.say("35=AB|11=M|55=ES|167=MLEG|54=B|555=2|600=A|600=B|60=NOW|38=10|40=2|44=-1")
    await client.order(terms="38=1|40=1|167=FUT|48=ESH7|22=H")
    assert rows((await copies.frames(4))[1::2], 11, 54, 167, 48, 22, 448) == ["M 7 - - - -", "X 1 FUT ESH7 - -"]
    validate_reports(copies, "FIX.4.2")


@pytest.mark.parametrize("terms", ["38=100|40=2|44=5", NEGATIVE])
async def test_fill_that_is_sent_by_hand_counts_for_its_order(sandbox: RunningSandbox, terms: str) -> None:
    client = await sandbox.start(rule('{ do = "fill", quantity = 10 }'), version="FIX.4.2")
    await client.order(terms=terms)
    await client.read(2)
    sandbox.venue.send("OMS", "35=8|37=B|17=E|20=0|11=X|150=1|39=1|32=40|31=5|14=50|151=50|6=5")
    await client.cancel()
    assert await client.read(2, 37, 39, 14) == ["B 1 50", "B 4 50"]
    sandbox.step("bust")
    assert await client.read(1, 19, 14) == ["E 10"]
    sandbox.audit()


async def test_report_of_a_leg_does_not_count_for_the_multileg_order(sandbox: RunningSandbox) -> None:
    legs = "{each 555}|35=8|37={order_id}|17={id}|11={11}|442=2|150=F|39=1|55={600}|32=4|31=5000|14=4|6=5000|{end}"
    client = await sandbox.start(rule(f'{{ do = "fill", quantity = 4 }}, {{ do = "send", message = "{legs}" }}', "AB"))
    await client.say("35=AB|11=X|55=ES|54=1|555=2|600=A|600=B|60=NOW|38=10|40=2|44=-1")
    await client.cancel()
    assert (await client.read(5, 55, 39, 14, 6))[2:] == ["A 1 4 5000", "B 1 4 5000", "ES 4 4 -1"]


async def test_cancel_that_is_sent_by_hand_ends_its_order(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"accept"'))
    await client.order()
    await client.read(1)
    sandbox.venue.send("OMS", "35=8|37=B|17=E|11=X|150=4|39=4")
    assert (await client.read(1, 39), await client.status()) == (["4"], "X - I 4 10000 0 0 -")


@pytest.mark.parametrize("price", ["5", "-5"])
async def test_rule_for_a_dk_finds_its_fill_again_after_a_correction(sandbox: RunningSandbox, price: str) -> None:
    fills = '{ do = "fill", quantity = 10 }, { do = "fill", quantity = 20 }'
    client = await sandbox.start(rule(fills) + rule('{ do = "correct", price = 4 }, "bust"', "Q"))
    await client.order(terms=f"38=100|40=2|44={price}")
    order_id, exec_id = (await client.read(3, 37, 17))[1].split()
    await client.say(f"35=Q|37={order_id}|17={exec_id}|127=A|55=XYZ|54=1|38=100")
    frames = await client.fix.frames(2)
    assert (rows(frames, 150, 32, 14), values(frames, 19)[0]) == (["G 10 30", "H 10 20"], exec_id)


@pytest.mark.parametrize("cl_ord_id", ["M", "A"])
async def test_rejected_mass_cancel_leaves_fix_only_orders_open(sandbox: RunningSandbox, cl_ord_id: str) -> None:
    client = await sandbox.start(rule('"accept"'))
    await client.order("A")
    await client.say("35=q|11=M|530=7|60=NOW")
    await client.order("B", NEGATIVE)
    await client.say(f"35=q|11={cl_ord_id}|530=7|60=NOW")
    await client.read(5)
    assert await client.status("B") == "B - I 0 100 0 100 -"


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ('{ do = "fill", price = 50000000000 }', ["0 - -", "F 10000 50000000000"]),
        ('{ do = "fill", quantity = "0.000000001" }', ["0 - -", "F 0.000000001 50"]),
        ('"fill", { do = "correct", price = -1 }', ["0 - -", "F 10000 50", "G 10000 -1"]),
    ],
)
async def test_step_may_have_any_terms(sandbox: RunningSandbox, steps: str, expected: list[str]) -> None:
    client = await sandbox.start(rule(steps))
    await client.order()
    assert await client.read(len(expected), 150, 32, 31) == expected


async def test_venue_reports_an_order_as_the_sandbox_has_continued_it(sandbox: RunningSandbox) -> None:
    copies = Trader(await sandbox.log_on("RISK", "drop_copy"))
    client = await sandbox.start(rule('{ do = "fill", quantity = 10, tags = { 17 = "E1" } }'))
    await client.order(terms="38=100|40=2|44=50")
    await client.say("35=G|11=Y|41=X|55=XYZ|54=1|60=NOW|38=200|40=1")
    order_id, trade_id = (await copies.read(3, 37, 527))[1].split()
    await copies.send("H", f"11=Y|37={order_id}")
    assert await copies.read(1) == ["Y - I 1 200 10 190 -"]
    sandbox.venue.run_command("admin", "bust", trade_id, "--why", "a test")
    assert (await client.read(4, 11, 150, 39, 38, 40, 14, 151, 19))[-1] == "Y H 0 200 1 0 200 E1"
    assert await client.status("Y") == "Y - I 0 200 0 200 -"
