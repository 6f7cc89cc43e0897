"""A correction and a bust in a running venue reach both members, the ledger, the back office and the tools."""

import csv
import json
from pathlib import Path

import pytest

from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.fix_client import values
from tests.kit.operations import admin
from tests.kit.running_venue import read_totals, running_venue
from tests.kit.waiting import until_equal
from tests.ordinal.dropcopy.rig import CONFIG
from tests.ordinal.dropcopy.system.deployment import Deployment


@pytest.mark.long
async def test_every_component_follows_a_correction_and_a_bust(tmp_path: Path) -> None:
    config = write_demo(
        tmp_path, DISTANT_DAY_END, append="[limits]\nstall_timeout_ms = 120_000\n", clearing=True, layout="single"
    )
    with (
        running_venue(tmp_path / "data", config) as venue,
        Deployment(tmp_path, CONFIG.read_text(), None, venue.drop_copy_port) as back_office,
    ):
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        await acme.order("S", "sell 100 ALFA 10.50")
        await acme.until("|150=0|")
        await bolt.order("B1", "buy 40 ALFA 10.50")
        await bolt.order("B2", "buy 10 ALFA 10.50")
        fills = await acme.until("|14=50|")
        (first, second), order_id = values(fills, 527), values(fills, 37)[0]

        code, printed = admin(venue, "correct", first, "--price", "10.25", "--quantity", "30")
        assert (code, printed.partition(":")[0]) == (0, f"{first} corrected")
        back_office.start()  # it must obtain the earlier reports too
        back_office.wait_until_healthy()
        assert admin(venue, "bust", second, "--why", "off-market")[0] == 0
        reports = select_reports(await acme.until("|150=H|"))
        assert [values(reports, tag) for tag in (150, 38, 14, 151)] == [
            ["G", "H"], ["90", "80"], ["40", "30"], ["50", "50"],
        ]  # fmt: skip
        await acme.send(acme.frame("2", f"7={values(reports, 34)[0]}|16=0|"))
        resent = select_reports(await acme.until("|150=H|"))
        assert [read_body(frame) for frame in resent] == [read_body(frame) for frame in reports]

        await until_equal(lambda: read_totals(venue), {"ALFA": -30, "USD": 30_750})
        position = {
            "quantity": "-30",
            "average_price": "10.25",
            "realized_pnl": "0",
            "fees": "0",
            "fees_by_currency": {},
        }
        back_office.wait_for(back_office.positions, [{"account": "ACME", "symbol": "ALFA", **position}])
        back_office.wait_until_healthy()

        code, printed = admin(venue, "bust", second)
        assert (code, printed.partition("):")[0]) == (1, f"rejected: TRADE_BUSTED ({second} is busted already")
        assert admin(venue, "correct", first) == (2, "correct: nothing to change; give a price, a quantity or both\n")
        assert admin(venue, "correct", first, "--quantity", "0")[0] == 2
        assert admin(venue, "bust", order_id)[1].startswith(f"{order_id} is not a trade ID")
        assert f'"trade_id":"{second}"' in admin(venue, "commands", "--limit", "1")[1]
        acme.close()
        bolt.close()

    venue.output("audit")
    traced = [json.loads(line) for line in venue.output("trace", order_id, "--json").splitlines()]
    assert [entry["trade_id"] for entry in traced if entry["kind"] == "amend_trade"] == [first, second, second]
    kinds = [entry["kind"] for entry in traced]
    assert [kinds.count(kind) for kind in ("amend_trade", "trade_amended", "fill_amended", "transaction")] == [
        3,
        2,
        2,
        4,
    ]
    venue.output("export", "--out", str(tmp_path / "export"))
    (trades,) = (tmp_path / "export").glob("trades-*.csv")
    rows = csv.DictReader(trades.read_text().splitlines())
    assert [(row["event"], row["trade_id"], row["quantity"], row["price"]) for row in rows] == [
        ("TRADE", first, "40", "10.50"),
        ("TRADE", second, "10", "10.50"),
        ("CORRECTION", first, "30", "10.25"),
        ("BUST", second, "10", "10.50"),
    ]
    ratios = json.loads(venue.output("surveillance", "--json"))["order_to_trade_ratios"]
    assert [(it["participant"], it["transactions"], it["traded_volume"]) for it in ratios] == [
        ("ACME", 1, "30"),
        ("BOLT", 1, "30"),
    ]


def select_reports(frames: list[str]) -> list[str]:
    """Drop the heartbeats that arrive if the back office is slow to start, and their gap fills."""
    return [frame for frame in frames if "|37=" in frame]


def read_body(frame: str) -> str:
    return frame[frame.index("|37=") :]
