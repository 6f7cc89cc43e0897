"""Part `settlement`: the transactor's work to convert 10,000 positions in a contract to cash, in memory."""

import time
from collections import defaultdict
from typing import Any

from rich.table import Table

from bench.tables import as_range, spread, table
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.ledger.operations import DefineAsset
from ordinal.exchange.records.ledger.trades import SettleContract
from tests.kit.clearing_partition import TRADES, funded
from tests.kit.records import instrument_set

POSITIONS = 10_000


def measure(rounds: int) -> dict[str, Any]:
    """Settle in a new ledger for each round. The booking of the trades shows how fast the machine is."""
    samples: dict[str, list[float]] = defaultdict(list)
    for _ in range(rounds):
        partition = funded()
        for record in (DefineAsset("ALFA", 0), instrument_set("ALFA", cash_settled=True)):
            partition.put("refdata", record)
        start = time.process_time()
        for number in range(POSITIONS // 2):
            partition.trade(buyer=f"B{number}", seller=f"S{number}")
        samples["CPU to book and check the 5,000 trades, ms"].append((time.process_time() - start) * 1e3)
        steps, stream, payload = [], TRADES, encode(SettleContract("ALFA", 1, 0))
        while True:
            start = time.process_time()
            if not partition.transactor.apply(0, stream, 0, partition.now, partition.now, payload):
                break
            steps.append((time.process_time() - start) * 1e3)
            stream, payload = "clock", b""
        samples["CPU to convert the positions, ms"].append(sum(steps))
        samples["longest step, ms"].append(max(steps))
        samples["clock ticks after the first step"].append(len(steps) - 1)
    return {name: spread(values) for name, values in samples.items()}


def tables(results: dict[str, Any]) -> list[Table]:
    """Return the table of this part."""
    rows = ((name, as_range(values)) for name, values in results.items())
    return [table(f"Settling {POSITIONS:,} positions", ("measure", "median (range)"), rows)]
