"""Manual control of a sandbox, its reset and restart, and what keeps it apart from a real venue."""

import asyncio
import json
import sys
from pathlib import Path

import pytest

from ordinal.api.errors import ApiError
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import access_table
from tests.kit.configs import CLEARING_DEMO
from tests.kit.macos import needs_linux
from tests.kit.program import ordinal
from tests.ordinal.sandbox.sandboxes import RunningSandbox, Trader, rows, rule, run_sandbox


def control(sandbox: RunningSandbox, *arguments: str) -> tuple[int, str]:
    done = ordinal("sandbox", *arguments, "--url", sandbox.venue.url)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.long
async def test_commands_list_fill_reject_and_cancel_orders(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"silent"'), symbol="VOD LN")
    for cl_ord_id in ("A/1", "B", "C"):
        await client.order(cl_ord_id, "38=100|40=1")
    await client.fix.heartbeat("sent")
    assert json.loads(control(sandbox, "orders", "--json")[1])["orders"][1] | {"id": ""} == {
        "id": "", "order_id": None, "cl_ord_id": "B", "session": "OMS", "symbol": "VOD LN", "side": "buy",
        "quantity": "100", "price": None, "filled_quantity": "0", "status": "received", "requests": [],
    }  # fmt: skip
    assert control(sandbox, "fill", "A/1", "--quantity", "30%") == (0, "A/1: partly_filled, 30 of 100 filled\n")
    assert control(sandbox, "reject", "B", "--reason", "3", "--text", "limit")[0] == 0
    assert control(sandbox, "cancel", "C")[0] == 0
    assert await client.read(5, 11, 150, 31, 103) == ["A/1 0 - -", "A/1 F 100 -", "B 8 - 3", "C 0 - -", "C 4 - -"]
    assert control(sandbox, "fill", "B") == (1, "fill B: the order is not open\n")
    assert control(sandbox, "fill", "C") == (1, "fill C: the order is not open\n")
    assert control(sandbox, "fill", "A/1", "--quantity", "71") == (1, "fill A/1: quantity 71: only 70 is left\n")
    shown = control(sandbox, "messages", "OMS")[1]
    assert "out ExecutionReport(8) " in shown
    assert 'ClOrdID(11)=B Symbol(55)="VOD LN" Side(54)=1(BUY)' in shown
    omitted = len(shown.splitlines()) - 1
    assert control(sandbox, "messages", "OMS", "--last", "1")[1].endswith(
        f"\n{omitted} older entries are left out; pass --all\n"
    )
    assert control(sandbox, "messages", "OMS", "--last", "1", "--all") == (0, shown)


@pytest.mark.long
async def test_commands_bust_and_correct_the_listed_fills(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('{ do = "fill", quantity = 4000 }, "fill"'))
    await client.order()
    await client.read(3)
    assert control(sandbox, "correct", "X", "--fill", "1", "--price", "49")[0] == 0
    assert control(sandbox, "bust", "X") == (0, "X: partly_filled, 4000 of 10000 filled\n")
    assert [(it["fill"], it["quantity"], it["price"]) for it in sandbox.call("GET", "/fills")["fills"]] == [
        (1, "4000", "49")
    ]


@pytest.mark.long
async def test_commands_reset_under_a_client_and_print_rules_that_work_as_the_defaults(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"reject"'), symbol="REJECT")
    assert control(sandbox, "reset", "--keep-sessions") == (0, "the sandbox is reset\n")
    sandbox.set_rules(control(sandbox, "rules", "--defaults")[1])
    await client.order()
    assert await client.read(2, 34, 150) == ["2 0", "3 F"]


@pytest.mark.long
async def test_halt_prevents_a_fill_and_the_kill_switch_cancels(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"accept"'))
    await client.order()
    await client.read(1)
    sandbox.venue.run_command("admin", "instrument", "halt", "XYZ")
    with pytest.raises(ApiError, match="the instrument is halted; it can be filled only while it trades"):
        sandbox.step("fill")
    sandbox.venue.run_command("admin", "instrument", "resume", "XYZ")
    sandbox.step("fill", quantity=1)
    sandbox.venue.run_command("admin", "kill", "venue")
    assert await client.read(2, 150, 14) == ["F 1", "4 1"]


@pytest.mark.long
async def test_invalid_rules_leave_the_old_ones(sandbox: RunningSandbox, tmp_path: Path) -> None:
    client = await sandbox.start(rule('"reject"'))
    (file := tmp_path / "rules.toml").write_text('[[rule]]\n\nsteps = ["fil"]\n')
    code, output = control(sandbox, "rules", str(file))
    assert (code, output.partition(";")[0]) == (2, f'{file}: line 3: rule[1].steps[1].do: "fil" is not allowed')
    assert ordinal("sandbox", "--rules", str(file)).stderr == output
    await client.order()
    assert await client.read(1, 150) == ["8"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("path", "body", "code"),
    [
        ("/orders/X/fill", {"quantity": "0.000000001"}, "conflict"),
        ("/orders/X/fill", {"price": "x"}, "invalid_request"),
        ("/orders/X/bust", {}, "conflict"),
        ("/orders/X/steal", {}, "invalid_request"),
        ("/orders/Q/fill", {}, "not_found"),
        ("/orders/X/fill", b"[", "malformed_json"),
        ("/orders/X/fill", b"x" * 2**21, "too_large"),
        ("/reset", {"session": [{"comp_id": "A"}]}, "invalid_request"),
        ("/book", {"orders": ["buy 1 A 0"]}, "rejected"),
        ("/sessions/OMS/faults", {"fault": "skip", "nth": 0}, "invalid_request"),
    ],
    ids=lambda value: str(value)[:20],
)
async def test_bad_request_changes_nothing(sandbox: RunningSandbox, path: str, body: object, code: str) -> None:
    client = await sandbox.start(rule('"accept"'))
    await client.order()
    await client.read(1)
    with pytest.raises(ApiError) as caught:
        sandbox.call("POST", path, body)
    assert (caught.value.code, await client.status()) == (code, "X - I 0 10000 0 10000 -")


@pytest.mark.long
@needs_linux
async def test_reset_forgets_everything_and_leaks_nothing(sandbox: RunningSandbox) -> None:
    pid = json.loads(sandbox.venue.run_command("status", "--json"))["processes"][0]["pid"]
    usage, runs = [], []
    for _ in range(12):
        client = await sandbox.start(symbol="PARTIAL")
        await client.order()
        runs.append(await client.read(2, 34, 150, 14))
        sandbox.set_rules(rule('"reject"'))
        sandbox.call("POST", "/reset")
        assert await client.fix.until_closed() == []
        assert (sandbox.call("GET", "/orders")["orders"], sandbox.call("GET", "/messages")["messages"]) == ([], [])
        usage.append(sum(len([*Path(f"/proc/{pid}/{kind}").iterdir()]) for kind in ("fd", "task")))
    assert runs == [["2 0 0", "3 F 5000"]] * 12
    assert min(usage[-4:]) <= max(usage[:4]) + 2


@pytest.mark.long
async def test_killed_sandbox_continues_from_its_data(tmp_path: Path) -> None:
    with run_sandbox("--data", str(tmp_path)) as (sandbox, _):
        await sandbox.log_on(version="FIX.4.2")
        client = await sandbox.start(rule('"accept"', more="nth = 1") + rule('"silent"'), symbol="/ES")
        await client.order()
        await client.order("W")
        await client.read(1)
        sandbox.step("fill", quantity=1)
        await client.read(1)
    with run_sandbox("--data", str(tmp_path)) as (sandbox, process):
        again = Trader(await sandbox.log_on(more="141=Y|"), "/ES")
        assert rows((await again.fix.until("|39=2|"))[-1:], 11, 55) == ["W /ES"]
        assert sandbox.step("fill")["filled_quantity"] == "10000"
        process.terminate()
        assert process.wait() == 0
    assert ordinal("audit", str(tmp_path / "sandbox.toml")).returncode == 0


@pytest.mark.long
async def test_fault_does_not_wait_for_a_report_that_has_passed() -> None:
    """All sessions wait with a fault. Here the wait has no timeout, so a needless one fails the test."""
    code = "import ordinal.sandbox.proxy.proxy as p; p._REPORT_WAIT_S = None; import ordinal.cli.console_script as it"
    with run_sandbox(program=(sys.executable, "-c", f"{code}; it.main()")) as (sandbox, _):
        client = await sandbox.start(rule('"accept"', more="nth = 1") + rule('"duplicate", "accept"'))
        await client.order()
        await client.read(1)
        await client.fix.log_off()
        client = Trader(await sandbox.log_on(number=client.fix.number))
        await client.order("after-logon")
        assert await client.read(2, 11, 43) == ["after-logon -", "after-logon Y"]
        await client.fix.send(b"".join(client.fix.frame("H", "11=X|55=XYZ|54=1|") for _ in range(300)))
        await client.read(300)
        await client.order("after-status")
        assert await client.read(2, 11, 43) == ["after-status -", "after-status Y"]


def test_no_config_lets_a_process_write_a_script() -> None:
    written = {
        stream for row in access_table(load_venue(CLEARING_DEMO)) if row.partition == "sym-1" for stream in row.writes
    }
    assert written.isdisjoint({"script", "*"})


@pytest.mark.long
async def test_reset_waits_for_a_request_in_progress(sandbox: RunningSandbox) -> None:
    client = await sandbox.log_on(purpose="market_data")
    sandbox.call("POST", "/book", {"orders": ["buy 1 A 1"]})
    await client.send(client.frame("V", "262=M|263=1|264=0|265=1|267=1|269=0|146=1|55=A|"))
    await client.until("|270=1|")
    entering = asyncio.create_task(asyncio.to_thread(sandbox.call, "POST", "/book", {"orders": ["buy 1 A 2"] * 500}))
    await client.until("|270=2|")
    await asyncio.to_thread(sandbox.call, "POST", "/reset")
    assert await entering == {"message": "500 orders entered"}
