"""Part `history`: checks that recovery does not slow down as history grows.

One venue is loaded to two history sizes. At each, decoders are killed at the worst time, just before their next
checkpoint, and the sequencer is killed under load.
"""

from pathlib import Path
from typing import Any

import uvloop
from rich.table import Table

from bench.recovery import kill_under_load, restart_seconds
from bench.tables import table
from bench.venues import scratch_venue
from ordinal.exchange.decoding.runner import CheckpointLimits
from tests.kit.load.client import LoadClient
from tests.kit.load.config import COMP_IDS, WINDOW
from tests.kit.load.order_program import seeded_program
from tests.kit.running_venue import RunningVenue

HISTORY_SIZES = (200_000, 2_000_000)
BATCH_ORDERS, LAST_ORDERS = 100_000, 5_000
REPLAY_FRACTION = 0.9
"""Fraction of the checkpoint interval that a killed decoder must replay."""
RESTARTED = ("matcher-a", "partitioner-a")
DEADLINE_S = 600.0


def measure(scratch: Path) -> dict[str, Any]:
    """Measure decoder restart (seconds) and sequencer recovery (milliseconds) at each history size."""
    with scratch_venue(scratch) as venue:
        return uvloop.run(_measure(venue))


async def _measure(venue: RunningVenue) -> dict[str, Any]:
    await venue.wait_until_open()
    client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
    samples = []
    entered = 0
    try:
        for size in HISTORY_SIZES:
            while entered < size:
                entered += await _enter(client, min(BATCH_ORDERS, size - entered), entered)
            while await _records_to_replay(venue) < REPLAY_FRACTION * CheckpointLimits().checkpoint_records:
                entered += await _enter(client, LAST_ORDERS, entered)
            restarts = {name: await restart_seconds(venue, name) for name in RESTARTED}
            (kill,) = await kill_under_load(client, venue, ("sequencer",), f"k{entered}.")
            samples.append({"orders": entered, "restart_s": restarts, "sequencer_kill": kill})
    finally:
        await client.close()
    return {"samples": samples}


async def _enter(client: LoadClient, orders: int, entered: int) -> int:
    """Send orders, wait for the responses without checking them, and return the count."""
    client.load(seeded_program(orders, len(COMP_IDS), seed=entered, prefix=f"{entered}."), WINDOW)
    await client.run_window(DEADLINE_S)
    return orders


async def _records_to_replay(venue: RunningVenue) -> int:
    """Return the largest number of records that a replica would replay if it restarted now."""
    replicas = [replica for name in RESTARTED for replica in (await venue.status(name)).decoders]
    return max(replica.position - replica.checkpoint.end for replica in replicas)


def tables(result: dict[str, Any]) -> list[Table]:
    """Tabulate one row per killed process and one column per history size."""
    samples = result["samples"]
    rows = [
        [f"{name}, killed to caught up, s", *(sample["restart_s"][name] for sample in samples)] for name in RESTARTED
    ]
    recovery_ms = [sample["sequencer_kill"]["first_report_of_a_later_order_ms"] for sample in samples]
    rows.append(["sequencer, killed to the first report of a later order, ms", *recovery_ms])
    return [
        table(
            "kill -9 by number of orders in the log", ["metric", *(f"{sample['orders']:,}" for sample in samples)], rows
        )
    ]
