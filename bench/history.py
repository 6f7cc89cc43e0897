"""Part `history`: nothing gets slower as history grows.

One venue is loaded to two marks. At both, decoders are killed at the worst moment, just before their next checkpoint,
and the sequencer under load.
"""

from pathlib import Path
from typing import Any

import uvloop
from rich.table import Table

from bench.load_client import LoadClient
from bench.order_program import seeded_program
from bench.recovery import kill_under_load, restart_seconds
from bench.tables import table
from bench.venue_config import COMP_IDS, WINDOW
from bench.venue_process import VenueProcess, running_venue
from exchange.decoding.limits import CheckpointLimits

MARKS = (200_000, 2_000_000)
BATCH_ORDERS, LAST_ORDERS = 100_000, 5_000
NEARLY = 0.9
"""So much of the way from one checkpoint to the next is to be read again."""
RESTARTED = ("matcher-a", "partitioner-a")
DEADLINE_S = 600.0


def measure(scratch: Path) -> dict[str, Any]:
    """At each mark: seconds from a decoder's kill until it has caught up, milliseconds until orders are answered."""
    with running_venue(scratch) as venue:
        return uvloop.run(_measure(venue))


async def _measure(venue: VenueProcess) -> dict[str, Any]:
    await venue.wait_until_open()
    client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
    marks = []
    entered = 0
    try:
        for mark in MARKS:
            while entered < mark:
                entered += await _enter(client, min(BATCH_ORDERS, mark - entered), entered)
            while await _read_again(venue) < NEARLY * CheckpointLimits().checkpoint_records:
                entered += await _enter(client, LAST_ORDERS, entered)
            restarts = {name: await restart_seconds(venue, name) for name in RESTARTED}
            (kill,) = await kill_under_load(client, venue, ("sequencer",), f"k{entered}.")
            marks.append({"orders": entered, "restart_s": restarts, "sequencer_kill": kill})
    finally:
        await client.close()
    return {"marks": marks}


async def _enter(client: LoadClient, orders: int, entered: int) -> int:
    """Orders that are answered and no more is asked of: how many."""
    client.load(seeded_program(orders, len(COMP_IDS), seed=entered, prefix=f"{entered}."), WINDOW)
    await client.run_window(DEADLINE_S)
    return orders


async def _read_again(venue: VenueProcess) -> int:
    """How many records the copy that has most to read would read again if it started now."""
    copies = [copy for name in RESTARTED for copy in (await venue.status(name))["decoders"]]
    return max(copy["position"] - copy["checkpoint"] for copy in copies)


def tables(result: dict[str, Any]) -> list[Table]:
    """A row for each thing killed, a column for each mark."""
    marks = result["marks"]
    rows = [[f"{name}, killed to caught up, s", *(mark["restart_s"][name] for mark in marks)] for name in RESTARTED]
    again = [mark["sequencer_kill"]["first_report_of_a_later_order_ms"] for mark in marks]
    rows.append(["sequencer, killed to the first report of a later order, ms", *again])
    return [table("kill -9 after so many orders", ["what", *(f"{mark['orders']:,}" for mark in marks)], rows)]
