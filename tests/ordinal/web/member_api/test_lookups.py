"""An order is found after the monitor has forgotten it, and no answer takes "forgotten" for "none"."""

from pathlib import Path

import pytest

from ordinal import ApiError, AsyncClient
from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.fix_client import FixClient
from tests.kit.member_client import open_member
from tests.kit.running_venue import running_venue

pytestmark = pytest.mark.long

LIMITS = "\n[limits]\nstall_timeout_ms = 120_000\nremembered_orders = 1_250\nrecords_per_s = 1_000_000\n"


async def finish_orders(fix: FixClient, numbers: range) -> None:
    for number in numbers:
        await fix.order(f"A{number}", f"{'sell' if number % 2 else 'buy'} 1 ALFA 5.00")
        if number % 100 == 99:
            await fix.until(f"|11=A{number}|")


async def test_lookups_of_old_orders(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    config = write_demo(tmp_path, DISTANT_DAY_END, append=LIMITS, clearing=True, market_data=True, layout="single")
    with running_venue(tmp_path / "data", config) as venue:
        url, fix = f"http://{venue.host}:{venue.http_port}", await venue.logged_on("ACME-1")
        async with open_member(venue, "acme") as acme, AsyncClient(url, "acme") as client:

            async def summarize(**query: str) -> tuple[int, bool, bool]:
                found = await acme.expect("GET", "orders", **query)
                return len(found["orders"]), "incomplete" in found, "id_used" in found

            await client.buy("ALFA", 1, 5)
            filled = await client.sell("ALFA", 1, 5, client_order_id="filled")
            with pytest.raises(ApiError):
                await client.buy("ALFA", 1, "5.00001", client_order_id="rejected")
            assert await summarize(status="all") == (3, False, False)

            await finish_orders(fix, range(1_200))
            found = await client.find_order("filled")
            assert (found.order_id, found.status, found.filled_quantity) == (filled.order_id, "filled", 1)
            assert found.time == filled.time
            assert await summarize(client_order_id="never") == (0, False, False)
            assert await summarize(client_order_id="rejected") == (0, True, True)
            with pytest.raises(ApiError, match="rejected was used, but its outcome is no longer remembered"):
                await client.find_order("rejected")
            assert await summarize(status="all") == (1_000, True, False)
            assert await summarize() == (0, False, False)

            await finish_orders(fix, range(1_200, 2_500))
            assert await summarize(client_order_id="filled") == (0, True, False)
            assert await client.find_order("filled") is None
            assert "None does not rule out an old order" in caplog.text
            status, error = await acme.call("GET", f"orders/{filled.order_id}")
            assert (status, error["code"]) == (404, "unknown_order")
            assert "has ended and is no longer remembered" in error["message"]
        fix.close()
