"""A trace shows the MsgSeqNum under which each session received a report."""

import pytest

from exchange.hosting.engine import open_local_history
from exchange.records.platform.session_journal import STATE_EVERY
from ordinal.history.sent_reports import JournalSearch
from ordinal.history.trace import trace_order
from tests.gateway.drop_copy.copies import set_desk_scope
from tests.kit.configs import demo_venue
from tests.kit.fix_client import numbers, values
from tests.kit.in_process_venue import venue
from tests.kit.waiting import until


@pytest.mark.long
async def test_trace_has_the_numbers_of_reports_and_of_drop_copies(monkeypatch: pytest.MonkeyPatch) -> None:
    async with venue() as running:
        await running.configure("ACME-DC", scope_participants=("ACME",))
        await set_desk_scope(running)
        await (await running.logged_on()).log_off()
        await running.released()
        acme, other = await running.logged_on(), await running.logged_on("ACME-2")
        await other.order("other", "buy 1 ALFA 9.00")
        await other.frames(1)
        await acme.heartbeat("first")
        await acme.heartbeat("second")
        await acme.order("traced", "buy 10 ALFA 9.90")
        report = await acme.frames(1)
        copies = [(await (await running.logged_on(name)).until("11=traced"))[-1] for name in ("ACME-DC", "ALL-DC")]
        assert numbers([*report, *copies]) == [4, 3, 2]

        def trace() -> list[tuple[str, int | None, int]]:
            log = open_local_history(running.directory)
            entries, units = trace_order(demo_venue(), log, {}, values(report, 37)[0], lambda *_: None)
            described[:] = [entry.describe(units).get("sent") for entry in entries]
            return [message[:3] for entry in entries for message in entry.sent]

        described: list[str | None] = []
        await until(lambda: len(trace()) == 3)
        assert trace() == [("ACME-1", 3, 4), ("ACME-DC", 2, 3), ("ALL-DC", 2, 2)]
        assert described == [None, None, "ACME-1:4,ACME-DC:3,ALL-DC:2"]
        for number in range(2 * STATE_EVERY):
            await acme.heartbeat(str(number))
        monkeypatch.setattr(JournalSearch, "search_near_reports", lambda _: False)  # as if all were sent much later
        assert trace() == [("ACME-1", 3, 4), ("ACME-DC", 2, 3), ("ALL-DC", 2, 2)]
