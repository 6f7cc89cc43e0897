"""The steps of a burst are batched without changing their order, and no session waits for another."""

import re
import sys

import pytest

from tests.kit.fix_client import utc_now
from tests.kit.waiting import until
from tests.ordinal.sandbox.sandboxes import RunningSandbox, Trader, rows, rule, run_sandbox

pytestmark = pytest.mark.long


async def test_burst_gets_the_answers_of_single_requests_in_few_batches(sandbox: RunningSandbox) -> None:
    immediate = rule('"accept", { do = "fill", quantity = 3 }, "cancel"', more='tags = { 11 = "I*" }')
    client = await sandbox.start(immediate + rule('"accept"', more='tags = { 11 = "R*" }'))
    fix, requests, expected = client.fix, [], []
    for n in range(200):
        requests += [fix.order_frame(name, "buy 10 XYZ 5") for name in (f"F{n}", f"I{n}", f"R{n}", f"R{n}", f"F{n}")]
        requests.append(fix.frame("F", f"11=C{n}|41=R{n}|55=XYZ|54=1|60={utc_now()}|"))
        # The fill of a duplicate must reach neither the order with its ClOrdID, nor the one before it.
        expected += [f"F{n} 0 0", f"F{n} F 10", f"I{n} 0 0", f"I{n} F 3", f"I{n} 4 3", f"R{n} 0 0"]
        expected += [f"R{n} 8 0", f"F{n} 8 10", f"C{n} 4 0"]
    await fix.send(b"".join(requests))
    answers = await fix.frames(len(expected))
    assert rows(answers, 11, 150) == [row.rpartition(" ")[0] for row in expected]
    assert rows([it for it in answers if "|150=8|" not in it], 11, 150, 14) == [
        it for it in expected if " 8 " not in it
    ]
    batches = set(re.findall(rb"\x0160=([^\x01]+)", fix.received))  # the records of a batch have one TransactTime
    assert len(batches) < 100
    sandbox.audit()


async def test_burst_of_fix_only_orders_is_batched_too(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"accept", { do = "fill", quantity = 3 }, "fill"'))
    await client.fix.send(b"".join(client.fix.order_frame(f"K{n}", "buy 10 XYZ -5") for n in range(200)))
    assert await client.read(600, 11, 14) == [f"K{n} {filled}" for n in range(200) for filled in (0, 3, 10)]
    assert len(set(re.findall(rb"\x0152=([^\x01]+)", client.fix.received))) < 100


async def test_fault_that_waits_for_its_client_holds_up_nothing_else() -> None:
    """The wait has no timeout here, so it lasts until the reset."""
    code = "import ordinal.sandbox.proxy.proxy as p; p._REPORT_WAIT_S = None; import ordinal.cli.console_script as it"
    with run_sandbox(program=(sys.executable, "-c", f"{code}; it.main()")) as (sandbox, _):
        stuck = await sandbox.start(rule('"accept", "skip", "fill"', more="nth = 151") + rule('"accept"'))
        sandbox.call("POST", "/sessions/OMS/faults", {"fault": "delay_all", "seconds": 600})
        for n in range(152):  # their reports fill the client's queue
            await stuck.order(f"S{n}", f"38=1|40=2|44=1|9001={'x' * 10_000}")
        await until(lambda: sum(it["status"] == "new" for it in sandbox.call("GET", "/orders")["orders"]) == 151)
        other = Trader(await sandbox.log_on("OTHER"))
        await other.order()
        assert await other.read(1, 150) == ["0"]
        assert [sandbox.step("fill", name)["status"] for name in ("X", "S0")] == ["filled", "filled"]
        assert [it["status"] for it in sandbox.call("GET", "/orders")["orders"][-2:]] == ["new", "received"]
        sandbox.call("POST", "/reset", {"keep_sessions": True})
        await stuck.order()
        assert await stuck.read(2, 34, 11, 150) == ["2 X 0", "3 X F"]
