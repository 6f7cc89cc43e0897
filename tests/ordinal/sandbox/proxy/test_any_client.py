"""What a sandbox accepts on first use, its example rules, and its agreement with the rest of the venue."""

import asyncio
import json

import pytest
import quickfix

from tests.kit.dictionaries import SPECS, validate_frame
from tests.kit.fix_client import FixClient, utc_now, values
from tests.kit.site_checks import assert_site_is_protected
from tests.kit.waiting import until
from tests.ordinal.sandbox.sandboxes import VERSIONS, RunningSandbox, Trader, rows, rule, validate_reports


@pytest.mark.long
async def test_any_comp_ids_and_credentials_log_on_in_every_version(sandbox: RunningSandbox) -> None:
    credentials = ("", "553=someone|554=wrong|", "95=5|96=a|b=c|464=Y|9999=x|")
    for comp_id in ("OMS", "HOUSE", "a desk/with:a very long name, indeed, and more"):
        for version, more in zip(VERSIONS, credentials, strict=True):
            client = Trader(await sandbox.log_on(comp_id, version=version, more=more))
            await client.order()
            assert await client.read(2, 11, 39) == ["X 0", "X 2"]
    await sandbox.log_on(target="OTHER")
    await sandbox.log_on(purpose="market_data")
    names = {entry["session"] for entry in sandbox.call("GET", "/messages")["messages"]}
    assert {name for name in names if name.startswith("OMS")} == {"OMS", "OMS.2", "OMS.3", "OMS.4", "OMS.5"}
    assert "wrong" not in json.dumps(sandbox.call("GET", "/messages"))


@pytest.mark.long
@pytest.mark.parametrize("purpose", ["order_entry", "drop_copy", "market_data"])
async def test_a_web_page_cannot_use_a_fix_port(sandbox: RunningSandbox, purpose: str) -> None:
    known = await sandbox.log_on(purpose=purpose, target="ORDINAL")
    await known.log_off()
    for has_logon in (True, False):
        page = await FixClient.connect(getattr(sandbox.venue, f"{purpose}_port"), "OMS")
        body = page.frame("A", "98=0|108=30|141=Y|554=demo|") if has_logon else b""
        await page.send(b"POST / HTTP/1.1\r\nHost: localhost\r\n\r\n" + body)
        assert await page.until_closed() == []


@pytest.mark.long
async def test_other_sites_cannot_use_the_http_port(sandbox: RunningSandbox) -> None:
    await assert_site_is_protected(f"{sandbox.venue.url}/api/v1/sandbox/rules")


@pytest.mark.long
async def test_any_symbol_and_precision_is_filled(sandbox: RunningSandbox) -> None:
    client = await sandbox.start()
    for symbol in ("VOD LN", "vod ln", "^SPX", "AAPL  270115C00150000", "/ES", "$TICK#1", "x" * 100):
        client.symbol = symbol
        await client.order(symbol[:60], "38=0.00000001|40=2|44=1234567.000000125")
        frames = await client.fix.frames(2)
        assert (values(frames, 55), rows(frames, 32, 31)[1]) == ([symbol] * 2, "0.00000001 1234567.000000125")
    await client.fix.send(client.fix.frame("D", f"11=I|48=GB00BH4HKS39|22=4|54=2|60={utc_now()}|38=5000000000|40=1|"))
    assert (await client.read(2, 55, 48, 22, 32, 31))[1] == "GB00BH4HKS39 GB00BH4HKS39 4 5000000000 100"


@pytest.mark.long
@pytest.mark.parametrize("version", VERSIONS)
async def test_unknown_tags_are_echoed_in_their_order(sandbox: RunningSandbox, version: str) -> None:
    echoed = "167=OPT|200=202703|201=1|202=150|15=USD|100=XLON|526=S|453=2|448=A|452=1|448=B|452=3|847=1|"
    echoed += "957=1|958=Pace|960=5|9001=2|9002=a|9002=b|2362=me|"
    copies = await sandbox.log_on("RISK", "drop_copy")
    client = await sandbox.start("echo_tags = [100]", version=version)
    await client.order(terms=f"38=1|40=2|44=5|18=G|386=2|336=A|336=B|58=note|354=3|355=a|b|{echoed[:-1]}")
    for frame in await client.fix.frames(2):
        assert (f"|{echoed}" in frame, rows([frame], 18, 386, 58)) == (True, ["G - -"])
    copied = echoed.removesuffix("2362=me|")
    if version != "FIX.4.4":
        copied = copied.replace("957=1|958=Pace|960=5|", "")
    assert [copied in frame for frame in await copies.frames(2)] == [True, True]
    sandbox.set_rules(rule('"reject"'))
    await client.order("R", "38=1|40=2|44=5|100=XLON|9001=x")
    assert await client.read(1, 150, 100, 9001) == ["8 - x"]


@pytest.mark.long
async def test_example_rules_apply_by_default(sandbox: RunningSandbox) -> None:
    client = await sandbox.start()
    expected = {
        "PARTIAL": ["0 0 7 -", "F 1 4 -"],
        "REJECT": ["8 8 0 0"],
        "BUST": ["0 0 7 -", "F 2 0 -", "H 0 7 -"],
        "SLOW": ["0 0 7 -", "F 2 0 -"],
    }
    for client.symbol, reports in expected.items():
        await client.order(client.symbol, "38=7|40=2|44=1")
        assert await client.read(len(reports), 150, 39, 151, 103) == reports


@pytest.mark.long
@pytest.mark.parametrize("version", VERSIONS)
async def test_scripted_reports_are_valid_in_a_stock_dictionary(sandbox: RunningSandbox, version: str) -> None:
    steps = '"pending", "accept", { do = "fill", quantity = "10%" }, { do = "correct", price = 1 }, "bust", "restate"'
    rules = rule('"reject"', more="price = 1") + rule(steps) + rule('"pending", "reject"', "replace")
    client = await sandbox.start(rules + rule('"pending", "fill", "bust", "done_for_day"', "cancel"), version=version)
    await client.order("R", "38=1|40=2|44=1")
    await client.order(terms="38=100|40=2|44=50|21=1|167=FUT|200=202703|15=USD")
    await client.replace("Y", "X", 200)
    await client.cancel("Z")
    assert await client.read(13, 39) == [*"8A0110", "0", "E", "0", *"6663"]
    validate_reports(client.fix, version)


@pytest.mark.long
async def test_drop_copy_has_all_clients_and_no_scripted_order_meets_another(sandbox: RunningSandbox) -> None:
    sandbox.set_rules(rule('"match"', more='session = "REAL"') + rule('"accept"'))
    copies = await sandbox.log_on("OMS", "drop_copy")
    buyer, seller = Trader(await sandbox.log_on("A")), await sandbox.log_on("REAL")
    await buyer.order()
    await buyer.read(1)
    await seller.order("X", "sell 5 XYZ 40")
    assert rows(await seller.frames(1), 150) == ["0"]
    order = next(it for it in sandbox.call("GET", "/orders")["orders"] if it["session"] == "A")
    sandbox.step("fill", order["id"], quantity=7)
    assert rows(await copies.frames(3), 115, 150, 32, 31) == ["A 0 - -", "REAL 0 - -", "A F 7 50"]
    assert await seller.heartbeat("quiet") == ["35=0|49=BROKER|56=REAL|34=3|52=T|112=quiet|"]
    book = json.loads(sandbox.venue.run_command("book", "XYZ", "--json"))
    assert (book["bids"], len(book["asks"])) == ([], 1)
    traced = sandbox.venue.run_command("trace", order["order_id"], "--json").splitlines()
    assert {json.loads(line)["kind"] for line in traced} >= {"release_request", "order_accepted", "trade", "fill"}
    sandbox.audit()


@pytest.mark.long
async def test_order_session_receives_market_data(sandbox: RunningSandbox) -> None:
    sandbox.call("POST", "/book", {"orders": ["buy 5 /ES 99.5"]})
    client = await sandbox.start(symbol="/ES")
    await client.fix.send(client.fix.frame("V", "262=M|263=1|264=0|265=1|267=2|269=0|269=2|146=1|55=/ES|"))
    assert rows((await client.fix.until("|270="))[-1:], 55, 269, 270, 271) == ["/ES 0 99.5 5"]
    await client.order()
    assert rows((await client.fix.until("|269=2|"))[-1:], 35, 270, 271) == ["X 50 10000"]


@pytest.mark.long
async def test_mass_cancel_and_cancel_on_disconnect_end_scripted_orders(sandbox: RunningSandbox) -> None:
    sandbox.set_rules(rule('"pending"'))
    client = Trader(await sandbox.log_on(more="8013=Y|"))
    await client.order()
    await client.fix.send(client.fix.frame("AF", "584=S|585=7|") + client.fix.frame("q", f"11=M|530=7|60={utc_now()}|"))
    assert await client.read(5, 35, 150, 39) == ["8 A A", "8 I A", "8 I 8", "8 4 4", "r - -"]
    await client.order("W")
    await client.read(1)
    client.fix.vanish()
    copies = await sandbox.log_on("RISK", "drop_copy")
    while sandbox.call("GET", "/orders")["orders"]:
        await copies.heartbeat("waiting")


@pytest.mark.long
async def test_mass_cancel_and_cancel_on_disconnect_end_unacknowledged_orders(sandbox: RunningSandbox) -> None:
    sandbox.set_rules(rule('{ do = "accept", after = 600 }, "fill"'))
    client = Trader(await sandbox.log_on(more="8013=Y|"))
    await client.order()
    await Trader(client.fix, "OTHER").order("W")
    await client.order("V", "38=1|40=2|44=50")
    await client.send("q", f"11=M|530=1|60={utc_now()}")
    assert await client.read(5, 35, 11, 150) == ["8 X 0", "8 V 0", "8 X 4", "8 V 4", "r M -"]
    client.fix.vanish()
    await until(lambda: not sandbox.call("GET", "/orders")["orders"])


@pytest.mark.long
async def test_fault_steps_affect_the_reports_that_follow_them(sandbox: RunningSandbox) -> None:
    faults = ("skip", "duplicate", "garble", "disconnect", "logout")
    client = await sandbox.start(
        "".join(rule(f'"accept", "{it}", "fill"', more=f"tags = {{ 11 = '{it}' }}") for it in faults)
    )
    await client.order("skip")
    assert await client.read(1, 34, 150) == ["2 0"]
    await client.order("duplicate")
    assert await client.read(3, 34, 150, 43) == ["4 0 -", "5 F -", "5 F Y"]
    await client.fix.send(client.fix.frame("2", "7=3|16=3|"))
    assert await client.read(1, 34, 11, 150, 43) == ["3 skip F Y"]
    await client.order("disconnect")
    assert rows(await client.fix.until_closed(), 34, 150) == ["6 0"]
    client = Trader(await sandbox.log_on(number=client.fix.number))
    await client.fix.send(client.fix.frame("2", "7=7|16=0|"))
    assert rows((await client.fix.until("|150=F|"))[-1:], 11) == ["disconnect"]
    await client.order("logout")
    assert rows((await client.fix.until("35=5|"))[-2:], 11, 150) == ["logout 0", "- -"]
    client = Trader(await sandbox.log_on("OTHER"))
    await client.order("garble")
    with pytest.raises(AssertionError, match=r"assert \d+ == \(\d+ % 256\)|^$"):
        await client.read(2)


@pytest.mark.long
@pytest.mark.parametrize("version", VERSIONS)
async def test_order_that_the_gateway_rejects_keeps_its_tags(sandbox: RunningSandbox, version: str) -> None:
    client = await sandbox.start(rule('"match"'), version=version)
    await client.order(terms="38=1|40=2|44=0.0000000001|2362=7|9001=VWAP|15=USD")
    (reject,) = await client.fix.frames(1)
    assert [values([reject], tag) for tag in (150, 38, 2362, 9001, 15)] == [["8"], ["1"], ["7"], ["VWAP"], ["USD"]]


@pytest.mark.long
async def test_rejected_logon_is_explained_in_the_message_log(sandbox: RunningSandbox) -> None:
    await sandbox.log_on()
    second = await FixClient.connect(sandbox.venue.order_entry_port, "OMS")
    second.target = "BROKER"
    await second.log_on("98=0|108=30|")
    assert await second.until_closed() == []
    last = sandbox.call("GET", "/messages")["messages"][-1]
    assert last["text"] == "disconnected: ALREADY_LOGGED_ON: the session is already connected"


@pytest.mark.long
async def test_terms_that_the_book_lacks_are_filled_and_reported_as_sent(sandbox: RunningSandbox) -> None:
    expected = {
        "40=P|18=M": "P 0 - - 100",
        "40=D|44=5|59=5": "D 5 5 - 5",
        "40=2|44=5|111=0": "2 0 5 0 5",
    }
    for version in VERSIONS:
        client = await sandbox.start(version=version)
        for number, (terms, row) in enumerate(expected.items()):
            await client.order(f"A{number}", f"38=1|{terms}")
            assert (await client.read(1, 39)) == ["0"]
            assert await client.read(1, 40, 59, 44, 111, 31) == [row]
        await client.order("MOC", "38=1|40=5|44=5")
        assert (await client.read(2, 39, 31))[1] == "2 100"
        validate_reports(client.fix, version)


@pytest.mark.long
async def test_replace_reports_its_own_terms_once(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"accept"'))
    await client.order("A0", "38=1|40=P|44=5|18=M")
    for number, terms in enumerate(("40=2|18=6", "40=2|18=G"), 1):
        await client.send("G", f"11=A{number}|41=A{number - 1}|60={utc_now()}|38=1|44=5|{terms}")
    assert await client.read(3, 150, 40, 18) == ["0 P M", "5 2 6", "5 2 G"]
    validate_reports(client.fix, "FIX.4.4")


@pytest.mark.long
async def test_replace_keeps_the_echoed_tags_that_it_does_not_repeat(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"accept"'))
    await client.order("A0", "38=1|40=2|44=5|167=FUT|9001=old")
    await client.send("G", f"11=A1|41=A0|60={utc_now()}|38=2|40=2|44=5|9001=new")
    assert await client.read(2, 150, 167, 9001) == ["0 FUT old", "5 FUT new"]


@pytest.mark.long
@pytest.mark.parametrize("version", VERSIONS)
async def test_broker_option_is_a_reason_in_every_version(sandbox: RunningSandbox, version: str) -> None:
    client = await sandbox.start(rule('{ do = "reject", reason = 0 }'), version=version)
    await client.order()
    assert await client.read(1, 150, 103) == ["8 0"]


@pytest.mark.long
async def test_real_book_rejects_the_terms_that_it_lacks(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"match"'))
    await client.order("P", "38=1|40=P|44=5")
    await client.order()
    await client.send("G", f"11=Y|41=X|60={utc_now()}|38=1|40=2|44=5|59=5")
    assert [row.partition(":")[0] for row in await client.read(3, 35, 39, 58)] == [
        "8 8 UNSUPPORTED_ORDER_TYPE",
        "8 0 -",
        "9 0 UNSUPPORTED_TIME_IN_FORCE",
    ]


@pytest.mark.long
@pytest.mark.parametrize(("interval", "appl_ver_id", "name"), [(0, 7, "FIX50"), (3600, 8, "FIX50SP1")])
async def test_any_heartbeat_interval_and_service_pack_log_on(
    sandbox: RunningSandbox, interval: int, appl_ver_id: int, name: str
) -> None:
    client = Trader(await FixClient.connect(sandbox.venue.order_entry_port))
    client.fix.begin_string = "FIXT.1.1"
    await client.fix.log_on(f"98=0|108={interval}|1137={appl_ver_id}|")
    assert await client.read(1, 35, 108, 1137) == [f"A {interval} {appl_ver_id}"]
    await client.send("D", f"11=X|60={utc_now()}|38=1|40=1", header=f"1128={appl_ver_id}|")
    assert await client.read(2, 39) == ["0", "2"]
    dictionaries = [quickfix.DataDictionary(str(SPECS / f"{each}.xml")) for each in ("FIXT11", name)]
    for frame in client.fix.received.split(b"8=FIX")[2:]:
        validate_frame(b"8=FIX" + frame, *dictionaries)


@pytest.mark.long
@pytest.mark.parametrize(
    ("version", "tags"),
    list(
        zip(
            VERSIONS,
            ("47=A|76=BRK|205=15", "423=2|232=1|233=TEXT|234=1", "1028=N|768=1|769=20270101-00:00:00|770=1"),
            strict=True,
        )
    ),
)
async def test_drop_copy_in_another_version_omits_the_tags_that_it_lacks(
    sandbox: RunningSandbox, version: str, tags: str
) -> None:
    copies = {each: await sandbox.log_on("RISK", "drop_copy", each) for each in VERSIONS}
    await (await sandbox.start(version=version)).order(terms=f"38=1|40=1|15=USD|{tags}")
    for each, client in copies.items():
        frames = await client.frames(2)
        assert values(frames, 15) == ["USD", "USD"]
        assert each != version or f"|{tags}|" in frames[1]
        validate_reports(client, each)


@pytest.mark.long
async def test_omitted_group_is_omitted_with_its_entries(sandbox: RunningSandbox) -> None:
    client = await sandbox.start("omit_tags = [453]")
    await client.order(terms="38=1|40=1|453=1|448=A|452=1|802=1|523=B|803=4|526=S")
    assert await client.read(2, 453, 448, 523, 526) == ["- - - S"] * 2


@pytest.mark.long
@pytest.mark.parametrize("time", ["20270101-10:00:00", "20270101-10:00:00.123"])
async def test_scripted_time_is_not_cut_short_in_fix_4_2(sandbox: RunningSandbox, time: str) -> None:
    client = await sandbox.start(rule(f'{{ do = "accept", tags = {{ 60 = "{time}" }} }}'), version="FIX.4.2")
    await client.order()
    await client.read(1)
    assert f"\x0160={time}\x01".encode() in client.fix.received


@pytest.mark.soak
async def test_client_that_a_debugger_has_paused_stays_connected(sandbox: RunningSandbox) -> None:
    client = await sandbox.start()
    for number in range(50):
        await client.order(f"A{number}", f"38=1|40=1|9001={'x' * 8_000}")
    await asyncio.sleep(15)  # longer than an HTTP client may leave a response unread
    assert (await client.read(100, 11, 39))[-1] == "A49 2"
