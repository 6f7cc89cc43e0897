"""Many reports with one cause are sent as backlog, in order, so that they do not block the gateway."""

import pytest

from gateway.sessions.replayer import Replayer
from tests.kit.fix_client import values
from tests.kit.in_process_venue import venue
from tests.kit.waiting import until


@pytest.mark.parametrize(("orders", "expected_replays"), [(20, 0), (250, 2)])
async def test_large_mass_cancel_is_replayed_before_the_responses_to_later_requests(
    orders: int, expected_replays: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    replays: list[Replayer] = []
    run = Replayer.run

    async def counted_run(replayer: Replayer) -> None:
        replays.append(replayer)
        await run(replayer)

    async with venue() as running:
        client, drop_copy = await running.logged_on(), await running.logged_on("ACME-DC")
        await until(lambda: running.is_live() and running.is_live("ACME-DC"))
        monkeypatch.setattr(Replayer, "run", counted_run)
        ids = [f"A{number}" for number in range(orders)]
        await client.send(b"".join(client.order_frame(cl_ord_id, "buy 10 ALFA 9.90") for cl_ord_id in ids))
        await client.frames(orders)
        await drop_copy.frames(orders)
        assert not replays, "a long run with many causes is delivered live"
        await client.send(
            client.frame("q", "11=M1|530=1|55=ALFA|60=20260105-09:00:00|")
            + client.frame("H", "11=A0|55=ALFA|54=1|")
            + client.order_frame("A1", "buy 10 ALFA 9.90")
            + client.order_frame("B1", "buy 10 ALFA 9.90")
        )
        reports, copies = await client.frames(orders + 4), await drop_copy.frames(orders + 3)
        assert values(reports, 11) == [*ids, "M1", "A0", "A1", "B1"]
        assert values(reports[-3:], 39) == ["4", "8", "0"]
        assert values(copies, 11) == [*ids, "M1", "A1", "B1"]
        assert len(replays) == expected_replays
        await until(lambda: running.is_live() and running.is_live("ACME-DC"))
        assert running.session().in_flight == 0
