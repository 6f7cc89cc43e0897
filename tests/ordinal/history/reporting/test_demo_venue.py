"""Exports and surveillance of a real venue, whose two symbol partitions are on two sequencers."""

import csv
import json
import re
from pathlib import Path
from typing import Any

import pytest

from exchange.hosting.engine import open_local_history
from exchange.records.positions import End
from ordinal.history.reporting.merged_tape import find_boundary
from tests.kit.configs import DISTANT_DAY_END, SEQUENCER_2, SPREAD, write_demo
from tests.kit.program import ordinal
from tests.kit.running_venue import running_venue
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.long


def read_tag(frame: str, tag: int) -> str:
    return found[1] if (found := re.search(rf"\|{tag}=([^|]*)", frame)) else ""


async def test_exports_of_a_running_and_a_stopped_venue_match_the_fix_reports(tmp_path: Path) -> None:
    config, data = write_demo(tmp_path, *SPREAD, DISTANT_DAY_END, append=SEQUENCER_2), tmp_path / "data"

    def run(command: str, *options: str) -> Any:
        done = ordinal(command, str(config), *options, "--data", str(data), "--json")
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout.splitlines()[0])

    def export(directory: str, *options: str) -> Any:
        return run("export", "--out", str(tmp_path / directory), *options)

    with running_venue(data, config) as venue:
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        await acme.order("A1", "buy 10 GAMA 1.05")
        frames = await acme.frames(1)
        await bolt.order("B1", "sell 4 GAMA 1.00")
        frames += await bolt.frames(2) + await acme.frames(1)
        first = wait_until(lambda: export("first"), lambda report: not report["held_back"])
        await acme.order("A2", "sell 3 ALFA 9.90")
        await acme.order("A3", "buy 3 ALFA 9.95")
        frames += await acme.frames(4)

        with venue.paused("sequencer", "sequencer-2"):
            hung = venue.run("surveillance")
        remedy = f"see ordinal status {venue.config} --data {data}"
        error = f"{data}: the venue is running, but no sequencer responds; {remedy}\n"
        assert (hung.returncode, hung.stderr) == (3, error)
    second, full = export("second", "--after", first["end_cut"]), export("full")

    for file in ("orders", "trades"):
        head, rest, whole = (Path(report[file]["path"]).read_bytes() for report in (first, second, full))
        assert head + rest.partition(b"\r\n")[2] == whole
    assert (first["trades"]["rows"], second["trades"]["rows"], full["complete"]) == (1, 1, False)
    orders = list(csv.DictReader(Path(full["orders"]["path"]).read_text().splitlines()))
    assert [(row["partition"], row["cl_ord_id"], row["status"], row["last_price"]) for row in orders] == [
        ("sym-2", "A1", "NEW", ""), ("sym-2", "B1", "NEW", ""),
        ("sym-2", "A1", "PARTLY_FILLED", "1.05"), ("sym-2", "B1", "FILLED", "1.05"),
        ("sym-1", "A2", "NEW", ""), ("sym-1", "A3", "NEW", ""),
        ("sym-1", "A2", "FILLED", "9.90"), ("sym-1", "A3", "FILLED", "9.90"),
    ]  # fmt: skip
    tags = {"order_id": 37, "exec_id": 17, "trade_id": 527, "price": 44, "leaves_quantity": 151}
    assert sorted([row[column] for column in tags] for row in orders) == sorted(
        [read_tag(frame, tag) for tag in tags.values()] for frame in frames
    )

    (trade,) = run("surveillance")["self_trades"]
    assert (trade["buy_participant"], trade["quantity"], trade["symbol"], trade["price"]) == (
        "ACME",
        "3",
        "ALFA",
        "9.90",
    )
    assert run("tail", trade["partition"], "--from", str(trade["position"]))["kind"] == "trade"
    assert run("trace", trade["sell_order_id"])["payload"]["cl_ord_id"] == "A2"

    # No tape record follows a tick after the last GAMA trade, so only the matchers' final checkpoints prove a boundary.
    history = open_local_history(data)
    after_trade = next(history.records("sym-2", int(orders[3]["position"]))).sequencing_time + 1
    assert find_boundary(history, "sym-2", after_trade, End(history.partitions["sym-2"].end)).is_final
