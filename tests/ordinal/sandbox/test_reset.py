"""A reset under a client that stays up, the numbers of a first Logon, and sessions that differ only in their SubIDs."""

import asyncio
import json
import re
import sys
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.request import urlopen

import pytest

from ordinal.api.errors import ApiError
from ordinal.errors import CheckFailedError
from ordinal.sandbox.run_ids import RunIds
from ordinal.sandbox.wire import Frame
from tests.kit.fix_client import FixClient, numbers, utc_now, values
from tests.kit.program import ordinal
from tests.kit.waiting import DEADLINE_S, until
from tests.ordinal.sandbox.sandboxes import RunningSandbox, Trader, rows, rule, run_sandbox

VERSIONS = ("FIX.4.2", "FIX.4.4", "FIXT.1.1")
SUBSCRIBE = "263=1|264=0|265=1|267=2|269=0|269=2|146=1|55=XYZ|"


def keep(sessions_of: RunningSandbox, **body: object) -> None:
    sessions_of.call("POST", "/reset", {"keep_sessions": True, **body})


async def connect(
    sandbox: RunningSandbox, number: int, more: str = "", version: str = "FIX.4.4", name: str = "OMS"
) -> FixClient:
    """Send a Logon, and leave the reply unread."""
    client = await FixClient.connect(sandbox.venue.order_entry_port, name, number)
    client.begin_string, client.target = version, "BROKER"
    await client.log_on(f"98=0|108=300|{more}{'1137=9|' * (version == 'FIXT.1.1')}")
    return client


def list_ids(frames: list[str]) -> set[str]:
    """Return OrderID, ExecID, the trade's ID, MDEntryID and MassActionReportID."""
    return {value for tag in (37, 17, 527, 278, 1369) for value in values(frames, tag)}


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.long
async def test_sessions_of_every_port_continue_with_new_ids(sandbox: RunningSandbox, version: str) -> None:
    client = await sandbox.start(version=version)
    copies = await sandbox.log_on("DC", "drop_copy", version)
    prices = await sandbox.log_on("MD", "market_data", version)
    for request in (f"262=M|{SUBSCRIBE}", f"262=GONE|{SUBSCRIBE}", "262=BAD|263=1|264=0|"):
        await prices.send(prices.frame("V", request))
        await prices.frames(1)
    await prices.send(prices.frame("V", "262=GONE|263=2|"))
    await prices.heartbeat("unsubscribed")
    seen, first_price = set[str](), prices.last_received() + 1
    for run in range(3):
        await client.order()  # with the same ClOrdID each time
        reports, copied, trade = await client.fix.frames(2), await copies.frames(2), await prices.frames(1)
        assert rows(reports, 34, 39) == rows(copied, 34, 39) == [f"{2 * run + 2} 0", f"{2 * run + 3} 2"]
        assert rows(trade, 35, 34, 262, 269) == [f"X {first_price + 2 * run} M 2"]
        assert list_ids(reports) == list_ids(copied)
        assert seen.isdisjoint(list_ids(reports + trade))
        seen |= list_ids(reports + trade)
        keep(sandbox)
        assert rows(await prices.frames(1), 35, 262, 268) == ["W M 0"]
    assert rows(await client.fix.heartbeat("kept"), 34) == ["8"]


@pytest.mark.long
async def test_ids_differ_after_any_reset_and_in_a_new_process(sandbox: RunningSandbox) -> None:
    async def collect(sandbox: RunningSandbox) -> set[str]:
        copies = await sandbox.log_on("DC", "drop_copy", "FIXT.1.1")
        client = Trader(await sandbox.log_on(version="FIXT.1.1"), "PARTIAL")
        await client.order()
        frames = await client.fix.frames(2)
        ids = {it["id"] for it in sandbox.call("GET", "/orders")["orders"]}
        await client.fix.send(client.fix.frame("q", f"11=Q|530=7|60={utc_now()}|"))
        frames += await client.fix.frames(2)
        copied = await copies.frames(1)
        return ids | list_ids(frames) | {*values(copied, 628), *values(copied, 1180)}

    runs = [await collect(sandbox)]
    sandbox.call("POST", "/reset")
    runs.append(await collect(sandbox))
    with run_sandbox() as (other, _):
        runs.append(await collect(other))
    assert [len(ids) for ids in runs] == [8, 8, 8]
    assert len(set.union(*runs)) == 24
    assert max(map(len, set.union(*runs))) <= 32


def test_ids_that_count_messages_get_the_suffix_and_those_of_the_client_do_not() -> None:
    fields = [(b"35", b"BX"), (b"1353", b"1-2"), (b"1355", b"sym-1/OMS"), (b"11", b"sym-1-7"), (b"58", b"sym-10-7")]
    shown = RunIds(".run").to_client(Frame(b"FIX.4.4", fields))
    assert [value for _, value in shown.fields] == [b"BX", b"1-2.run", b"sym-1.run/OMS", b"sym-1-7", b"sym-10-7"]


@pytest.mark.long
async def test_id_names_its_order_only_in_its_own_run(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(symbol="PARTIAL")
    await client.order()
    (old,) = set(values(await client.fix.frames(2), 37))
    keep(sandbox)
    await client.order()
    reports = await client.fix.frames(2)
    (new,), (trade,) = set(values(reports, 37)), values(reports, 527)
    assert re.fullmatch(r"sym-1\.[0-9a-z]{11}-[0-9]+", new)
    stale = re.sub(r"\.\w+", re.findall(r"\.\w+", old)[0], new)
    for order_id in (stale, new):
        await client.send("H", f"37={order_id}|11=OTHER")
    assert await client.read(2, 39, 37) == ["8 NONE", f"1 {new}"]
    assert sandbox.step("fill", new, quantity=1)["order_id"] == new
    assert sandbox.venue.run_command("trace", new).count("fill_order") == 2
    assert sandbox.venue.run_command("trace", trade).count("fill_order") == 2
    sandbox.venue.run_command("admin", "bust", trade, "--why", "test")
    assert rows(await client.fix.frames(2), 150, 527)[1] == f"H {trade}"
    with pytest.raises(CheckFailedError, match="no order has this OrderID"):
        sandbox.venue.run_command("trace", stale)


@pytest.mark.long
async def test_nothing_that_was_pending_arrives_after_a_reset(sandbox: RunningSandbox) -> None:
    steps = {
        "HELD": '"silent"',
        "LATER": '"accept", { do = "fill", after = 0.3 }',
        "LATE": '"skip", "accept", { do = "delay", seconds = 600 }, "fill"',
    }
    client = await sandbox.start("".join(rule(it, more=f'tags = {{ 11 = "{key}" }}') for key, it in steps.items()))
    for cl_ord_id in steps:
        await client.order(cl_ord_id)
    assert await client.read(1, 34, 11) == ["2 LATER"]
    sandbox.call("GET", "/orders")
    sandbox.call("POST", "/sessions/OMS/faults", {"fault": "disconnect", "nth": 3})
    keep(sandbox, rules=rule('"accept", { do = "fill", after = 0.4 }'))
    assert [it["text"] for it in sandbox.call("GET", "/messages")["messages"]] == ["the reset has kept the session"]
    await client.cancel("Y", "HELD")
    await client.order("LATE")
    frames = [it for it in await client.fix.until("|11=LATE|") + await client.fix.frames(1) if "|11=LATER|" not in it]
    assert rows(frames, 35, 11, 150) == ["9 Y -", "8 LATE 0", "8 LATE F"]
    assert numbers(frames) == [*range(client.fix.last_received() - 2, client.fix.last_received() + 1)]
    assert client.fix.received.count(b"\x0134=") == client.fix.last_received()  # there was no gap
    sandbox.audit()


@pytest.mark.long
async def test_reset_forgets_quotes_contracts_kept_orders_and_overrides(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('{ do = "accept", tags = { 37 = "BRK1" } }'))
    sandbox.call("PUT", "/quotes/XYZ", {"bid": "9", "ask": "11"})
    await client.order("KEPT", "38=1|40=2|44=-1")
    await client.order("FUTURE", "38=1|40=2|44=1|167=FUT|200=202703")
    await client.read(2)
    sandbox.call("POST", "/sessions/OMS/send", {"message": "35=B|148=old|33=1|58=old|"})
    await client.read(1)
    keep(sandbox)
    assert (sandbox.call("GET", "/orders")["orders"], sandbox.call("GET", "/quotes")["quotes"]) == ([], [])
    await client.send("H", "37=BRK1|11=OTHER")
    await client.order("KEPT", "38=1|40=2|44=-1")
    await client.order("FUTURE", "38=1|40=1")
    assert await client.read(5, 11, 39, 31, 200) == [
        "OTHER 8 - -", "KEPT 0 - -", "KEPT 2 -1 -", "FUTURE 0 - -", "FUTURE 2 100 -",
    ]  # fmt: skip


@pytest.mark.long
async def test_resend_across_a_reset_gap_fills_the_earlier_reports(sandbox: RunningSandbox) -> None:
    client = await sandbox.start()
    await client.order("OLD")
    await client.read(2)
    sandbox.call("POST", "/sessions/OMS/faults", {"fault": "delay_all", "seconds": 600})
    await client.fix.send(client.fix.frame("2", "7=2|16=0|"))
    await until(lambda: sandbox.call("GET", "/sessions/OMS/numbers")["next_in"] == 4)
    keep(sandbox)
    assert await client.read(1, 35, 34, 36) == ["4 2 4"]  # the resend that the reset has cut short
    await client.order("NEW")
    first = await client.fix.frames(2)
    await client.fix.send(client.fix.frame("2", "7=2|16=0|"))
    again = await client.fix.frames(3)
    assert (rows(again, 34, 36, 11), values(again, 17)) == (["2 4 -", "4 - NEW", "5 - NEW"], values(first, 17))


@pytest.mark.long
@pytest.mark.parametrize("is_resending", [False, True])
async def test_delayed_duplicate_is_no_resend_for_a_reset_to_finish(
    sandbox: RunningSandbox, is_resending: bool
) -> None:
    client = await sandbox.start(rule('"accept", { do = "delay", seconds = 600 }, "fill", "duplicate", "bust"'))
    await client.order("OLD")
    await client.read(1)
    await until(lambda: "fault duplicate" in str(sandbox.call("GET", "/messages")))
    await client.fix.send(client.fix.frame("2", "7=2|16=0|") if is_resending else client.fix.frame("0"))
    keep(sandbox)
    assert rows(await client.fix.heartbeat("after"), 35, 34, 36) == ["4 2 3"] * is_resending + ["0 3 -"]


@pytest.mark.long
@pytest.mark.parametrize("fault", ["disconnect", "logout"])
async def test_rule_continues_if_its_client_has_already_gone(sandbox: RunningSandbox, fault: str) -> None:
    copies = Trader(await sandbox.log_on("RISK", "drop_copy"))
    client = await sandbox.start(rule(f'"accept", "disconnect", {{ do = "{fault}", after = 0.3 }}, "fill"'))
    await client.order()
    assert await copies.read(2, 39) == ["0", "2"]


@pytest.mark.long
async def test_burst_before_a_reset_is_forgotten_and_input_during_it_is_answered(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"silent"'))
    await client.fix.send(b"".join(client.fix.order_frame(f"O{n}", "buy 1 XYZ 1") for n in range(1_500)))
    keep(sandbox, rules=rule('"silent"'))
    assert sandbox.call("GET", "/orders")["orders"] == []
    resetting, replies = asyncio.create_task(asyncio.to_thread(keep, sandbox)), []
    while not resetting.done():
        replies += await client.fix.heartbeat(str(len(replies)))
        await asyncio.sleep(0.02)
    assert numbers(replies) == [*range(2, 2 + len(replies))]


@pytest.mark.long
async def test_cancel_on_disconnect_outlasts_a_reset_and_is_not_caused_by_it(sandbox: RunningSandbox) -> None:
    copies = await sandbox.log_on("DC", "drop_copy")
    declared = {"session": [{"comp_id": "OMS", "participant": "OMS", "cancel_on_disconnect": True}]}
    keep(sandbox, **declared)
    client = await sandbox.start(rule('"accept"'))
    await client.order("OLD")
    await copies.frames(1)
    keep(sandbox, rules=rule('"accept"'), **declared)
    await client.order("NEW")
    await client.read(2)
    client.fix.vanish()
    assert rows(await copies.frames(2), 11, 150) == ["NEW 0", "NEW 4"]


@pytest.mark.long
async def test_client_that_was_away_at_a_reset_continues_or_starts_again(sandbox: RunningSandbox) -> None:
    client = await sandbox.log_on()
    await client.log_off()
    keep(sandbox)
    keep(sandbox)
    client = await connect(sandbox, client.number)
    assert rows(await client.heartbeat("back"), 35, 34) == ["A 3", "0 4"]
    await client.log_off()
    keep(sandbox)
    assert rows(await (await connect(sandbox, 1)).heartbeat("new"), 35, 34) == ["A 1", "0 2"]


@pytest.mark.long
async def test_client_that_is_about_to_log_on_stays_connected(sandbox: RunningSandbox) -> None:
    silent = await FixClient.connect(sandbox.venue.order_entry_port, "LATER")
    early = await connect(sandbox, 1)
    keep(sandbox)
    await silent.log_on()
    for client in (silent, early):
        assert rows(await client.heartbeat("kept"), 35, 34) == ["A 1", "0 2"]


@pytest.mark.long
async def test_new_client_replaces_one_that_an_earlier_test_left_connected(sandbox: RunningSandbox) -> None:
    left = await sandbox.start()
    await left.order()
    await left.read(2)
    keep(sandbox)
    client = Trader(await connect(sandbox, 1))
    await client.order()
    assert (await client.read(3, 35, 34), await left.fix.until_closed()) == (["A 1", "8 2", "8 3"], [])
    keep(sandbox)
    await client.order()
    await client.read(2)
    assert await (await connect(sandbox, 1)).until_closed() == []  # the session is in use


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.long
async def test_first_logon_adopts_a_high_number_and_asks_for_nothing(sandbox: RunningSandbox, version: str) -> None:
    client = Trader(await connect(sandbox, 57, version=version, name="UNKNOWN"))
    high = 228
    assert numbers(await client.fix.frames(1)) == [high]
    await client.fix.send(client.fix.frame("2", "7=112|16=0|"))
    assert await client.read(1, 35, 34, 123, 36) == [f"4 112 Y {high + 1}"]
    await client.order()
    assert await client.read(2, 34, 39) == [f"{high + 1} 0", f"{high + 2} 2"]
    await client.fix.log_off()
    later = await connect(sandbox, client.fix.number + 5, version=version, name="UNKNOWN")  # this is not adopted
    assert rows(await later.frames(2), 35, 7) == ["A -", f"2 {client.fix.number}"]


@pytest.mark.parametrize("version", VERSIONS[1:])
@pytest.mark.long
async def test_first_logon_gets_the_number_that_it_expects(sandbox: RunningSandbox, version: str) -> None:
    client = await connect(sandbox, 57, "789=112|", version)
    assert rows(await client.heartbeat("in step"), 35, 34, 789) == ["A 112 58", "0 113 -"]


@pytest.mark.long
async def test_logout_for_a_low_number_decides_the_next_logon(sandbox: RunningSandbox) -> None:
    client = await connect(sandbox, 1)
    await client.frames(1)
    await client.send(client.frame("5", "58=MsgSeqNum too low, expecting 77 but received 1|"))
    await client.until("35=5|")
    client.close()
    await until(lambda: "disconnected" in sandbox.call("GET", "/messages")["messages"][-1]["text"])
    assert rows(await (await connect(sandbox, 3)).heartbeat("in step"), 35, 34) == ["A 77", "0 78"]


@pytest.mark.long
async def test_either_number_is_set_on_a_live_session(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"accept"'))
    await client.order("A")
    await client.read(1)
    done = ordinal("sandbox", "numbers", "OMS", "--next-out", "50000", "--url", sandbox.venue.url)
    assert done.stdout == "OMS: next_in 3, next_out 50000\n"
    await client.order("B")
    await client.read(1)
    await client.fix.send(client.fix.frame("2", "7=2|16=0|"))
    assert await client.read(3, 34, 36, 11) == ["2 - A", "3 50000 -", "50000 - B"]

    sandbox.venue.set_sequence_numbers("OMS", next_out=2, next_in=2)
    await client.order("C")
    assert await client.read(1, 35, 34, 7) == ["2 2 2"]
    client.fix.number = 2
    await client.fix.send(client.fix.frame("4", "123=Y|36=5|"))
    assert await client.read(1, 34, 11) == ["3 C"]
    client.fix.number = 6
    await client.fix.send(client.fix.frame("2", "7=1|16=0|"))
    assert await client.read(2, 34, 36, 11) == ["1 3 -", "3 - C"]

    await client.fix.log_off()
    client = Trader(await connect(sandbox, client.fix.number))
    await client.order("D")
    assert await client.read(2, 34, 11) == ["5 -", "6 D"]
    sandbox.venue.set_sequence_numbers("OMS", next_in=100, next_out=200)
    keep(sandbox)
    await client.order("E")
    assert rows(await client.fix.frames(1), 35, 34, 58) == [
        "5 200 MSG_SEQ_NUM_TOO_LOW: MsgSeqNum too low, expecting 100 but received 10"
    ]


@pytest.mark.long
async def test_numbers_that_are_set_before_the_first_logon_are_not_adopted(sandbox: RunningSandbox) -> None:
    path = "/sessions/OMS/numbers"
    with pytest.raises(ApiError, match="both are missing"):
        sandbox.call("PUT", path, {})
    assert sandbox.call("PUT", path, {"next_in": 4}) == {"next_in": 4}
    sandbox.call("PUT", path, {"next_out": 9})
    assert rows(await (await connect(sandbox, 57)).frames(2), 35, 34, 7) == ["A 9 -", "2 10 4"]


@pytest.mark.long
async def test_restart_keeps_adopted_numbers_and_the_ids_of_open_orders(tmp_path: Path) -> None:
    with run_sandbox("--data", str(tmp_path)) as (sandbox, process):
        client = Trader(await connect(sandbox, 57, "789=112|"), "PARTIAL")
        await client.order()
        (order_id,) = set(values(await client.fix.frames(3), 37))
        await client.fix.log_off()
        process.terminate()
        process.wait()
    names = tmp_path / "data" / "sandbox" / "clients.json"
    names.write_text(json.dumps({"OMS": json.loads(names.read_text())["OMS"][:4]}))  # as release 1.0 wrote it
    with run_sandbox("--data", str(tmp_path)) as (sandbox, _):
        client = Trader(await connect(sandbox, client.fix.number), "PARTIAL")
        await client.send("F", f"11=Y|41=X|37={order_id}|60={utc_now()}")
        assert await client.read(2, 34, 39, 37) == ["116 - -", f"117 4 {order_id}"]


@pytest.mark.parametrize(("tag", "reply_tag"), [(50, 57), (57, 50), (142, 143), (143, 142)])
@pytest.mark.long
async def test_sessions_differ_in_a_sub_id_or_location(sandbox: RunningSandbox, tag: int, reply_tag: int) -> None:
    clients = []
    for value in ("A", "B"):
        fix = await FixClient.connect(sandbox.venue.order_entry_port, "OMS")
        await fix.log_on(f"{tag}={value}|98=0|108=300|")
        assert rows(await fix.frames(1), 35, reply_tag) == [f"A {value}"]
        clients.append(Trader(fix, "PARTIAL"))
    clients[0].fix.close()
    keep(sandbox)
    await clients[1].order()
    await clients[1].send("H", "11=X", header=f"{tag}=TRADER|")
    assert await clients[1].read(3, 34, reply_tag) == ["2 B", "3 B", "4 TRADER"]
    assert [it["session"] for it in sandbox.call("GET", "/orders")["orders"]] == ["OMS.2"]


@pytest.mark.long
async def test_a_restart_keeps_the_numbers_the_orders_and_the_rules(sandbox: RunningSandbox) -> None:
    trader = await sandbox.start(rule('"accept"', more="nth = 1") + rule('"reject"'))
    await trader.order()
    await trader.read(1)
    restarting = asyncio.create_task(asyncio.to_thread(sandbox.call, "POST", "/restart"))
    assert await trader.read(1, 35, 34) == ["5 3"]
    await trader.say("35=5|58=Bye")
    await restarting
    sandbox.step("fill")
    trader = Trader(await sandbox.log_on(number=4))
    await trader.order("Y")
    assert await trader.read(2, 34, 11, 150) == ["5 X F", "6 Y 8"]


_LATE_MARKET_DATA = """
import asyncio
from ordinal.cli.console_script import main
from exchange.market_data.feed import MarketDataFeed
from gateway.market_data import application

async def follow_late(*arguments, follow=MarketDataFeed.follow):
    await asyncio.sleep(1)
    await follow(*arguments)

MarketDataFeed.follow, application._LOAD_WAIT_S = follow_late, 0
main()
"""


@pytest.mark.long
async def test_client_gets_no_news_about_market_data_that_loads_after_the_gateway_has_opened() -> None:
    with run_sandbox(program=(sys.executable, "-c", _LATE_MARKET_DATA)) as (sandbox, _):
        instrument = {"symbol": "XYZ", "tick": "1", "lot": "1", "largest_order": "10000"}
        sandbox.call("POST", "/reset", {"instrument": [instrument]})
        client = await sandbox.start()
        await client.order()
        assert await client.read(2, 35, 148, 150) == ["8 - 0", "8 - F"]


_SLOW_BOOK = """
import asyncio
from ordinal.cli.console_script import main
from ordinal.http import listener
from ordinal.sandbox import house

async def enter_late(*arguments, enter=house.enter_orders):
    await asyncio.sleep(0.2)
    await enter(*arguments)

house.enter_orders, listener._SHUTDOWN_S = enter_late, 0.01
main()
"""


@pytest.mark.long
async def test_slow_reset_is_answered_and_completed() -> None:
    def count_bids() -> int:
        return sum(it["orders"] for it in json.load(urlopen(f"{sandbox.venue.url}/api/v1/book?symbol=XYZ"))["bids"])

    def post(path: str, **body: object) -> HTTPConnection:
        connection = HTTPConnection(sandbox.venue.url.removeprefix("http://"), timeout=DEADLINE_S)
        connection.request("POST", f"/api/v1/sandbox/{path}", json.dumps(body) if body else None)
        return connection

    with run_sandbox(program=(sys.executable, "-c", _SLOW_BOOK)) as (sandbox, _):
        for connection in [post("reset"), post("reset"), post("restart"), post("book"), post("reset")]:
            with closing(connection):
                assert connection.getresponse().status == 200
        post("reset", orders=["buy 1 XYZ 5"] * 300).close()
        await until(lambda: sandbox.call("GET", "/quotes")["quotes"])
        assert count_bids() == 300
        with pytest.raises(ApiError, match="is not an order"):
            sandbox.call("POST", "/reset", {"orders": ["buy 1 XYZ 5", "buy XYZ"]})
        assert count_bids() == 300
