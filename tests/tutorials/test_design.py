"""docs/internals/tutorial.md works as written."""

import re
from pathlib import Path

import pytest
from playwright.async_api import expect

from tests.kit.guide import Guide, Terminal, take_picture
from tests.tutorials.demo_steps import open_console, repeat_until_shown, shows

pytestmark = pytest.mark.long


async def test_an_order_is_traced_and_the_audit_passes_after_a_kill(tmp_path: Path) -> None:
    guide, terminal = Guide("docs/internals/tutorial.md"), Terminal(tmp_path)
    demo, trade = guide.take("Send an order")
    with terminal.serve(demo):
        traded = terminal.run(trade)
        assert shows(traded, *guide.take("Send an order", "text")), traded
        order_id = re.findall(r"OrderID (\S+)", traded)[-1]

        (tail,) = guide.take("Find it in the log")
        record = repeat_until_shown(terminal, tail, *guide.take("Find it in the log", "text"))
        assert order_id == f"sym-1-{record.split()[0]}"

        trace = guide.take("See what it caused")[0].replace("sym-1-2310", order_id)
        (caused,) = guide.take("See what it caused", "text")
        *matching, accepted, filled, booked = caused.splitlines()
        # Both the reports and the ledger's transaction follow the trade, but either can be first.
        repeat_until_shown(terminal, trace, "\n".join([*matching, accepted, filled]))
        repeat_until_shown(terminal, trace, "\n".join([*matching, booked]))
        async with open_console(terminal, "trace", height=460) as page:
            await page.get_by_label("OrderID, ClOrdID or ExecID").fill(order_id)
            await page.keyboard.press("Enter")
            await expect(page.locator(".records")).to_contain_text("clearing")
            await take_picture(page, "order-trace.png")

        kill, status = guide.take("Kill a matcher")
        fill, processes = guide.take("Kill a matcher", "text")
        traded = terminal.run(kill)
        assert shows(traded, fill), traded
        repeat_until_shown(terminal, status, processes)

        audited = terminal.run(*guide.take("Audit the venue"))
        assert shows(audited, *guide.take("Audit the venue", "text")), audited
    assert guide.list_untested() == []
