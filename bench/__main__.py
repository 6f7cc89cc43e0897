"""`python -m bench`: measure, print tables, write bench/out/latest.json."""

import json
import os
import platform
import signal
import time
from collections.abc import Callable
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.console import Console

from bench.summary import summary
from bench.venue_config import ORDERS

OUT = Path(__file__).parent / "out"
LOAD_AT_START = round(os.getloadavg()[0], 2)
BUSY_LOAD = 0.5


@dataclass(frozen=True, slots=True)
class Part:
    """A benchmark module with `measure` and `tables`. `arguments` maps (orders, scratch) to `measure`'s arguments."""

    module: str
    arguments: Callable[[int, Path], tuple[Any, ...]]
    by_default: bool = True


PARTS = {
    "codec": Part("bench.codec", lambda orders, scratch: ()),
    "book": Part("bench.book", lambda orders, scratch: ()),
    "quickfix": Part("bench.against_quickfix", lambda orders, scratch: (orders,)),
    "venue": Part("bench.end_to_end", lambda orders, scratch: (orders, scratch)),
    "recovery": Part("bench.recovery", lambda orders, scratch: (scratch,)),
    "history": Part("bench.history", lambda orders, scratch: (scratch,)),
    "checkpoints": Part("bench.checkpoints", lambda orders, scratch: (scratch,)),
    "copies": Part("bench.copies", lambda orders, scratch: (scratch,)),
    "sessions": Part("bench.sessions", lambda orders, scratch: (scratch,), by_default=False),
    "catch_up": Part("bench.catch_up", lambda orders, scratch: (scratch,), by_default=False),
    "compiled": Part("bench.compiled", lambda orders, scratch: (orders, scratch), by_default=False),
    "memory": Part("bench.memory", lambda orders, scratch: (scratch,), by_default=False),
    "ingestion": Part("bench.ingestion", lambda orders, scratch: (scratch,), by_default=False),
    "ledger": Part("bench.ledger.throughput", lambda orders, scratch: (scratch,), by_default=False),
    "ledger_history": Part("bench.ledger.history", lambda orders, scratch: (scratch,), by_default=False),
    "clearing": Part("bench.ledger.clearing", lambda orders, scratch: (scratch,), by_default=False),
    "market_data": Part("bench.market_data", lambda orders, scratch: (scratch,), by_default=False),
}
DEFAULT = ",".join(name for name, part in PARTS.items() if part.by_default)


def run(
    only: Annotated[str, typer.Option(help=f"Parts to measure: {', '.join(PARTS)}.")] = DEFAULT,
    orders: Annotated[int, typer.Option(min=1_000, help="Number of orders in the end-to-end run.")] = ORDERS,
    out: Annotated[Path, typer.Option(help="Directory for latest.json and temporary venue data.")] = OUT,
    baseline: Annotated[str, typer.Option(help="Compare with this commit instead of measuring parts.")] = "",
) -> None:
    """Benchmark the venue and comparable implementations on this machine."""
    names = only.split(",")
    unknown = [name for name in names if name not in PARTS]
    if unknown:
        raise typer.BadParameter(f"unknown part {unknown[0]}; choose from {', '.join(PARTS)}")
    parts = {name: PARTS[name] for name in names}
    if baseline:
        parts = {"baseline": Part("bench.baseline", lambda orders, scratch: (baseline, orders // 16, scratch))}
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    console = Console()
    if LOAD_AT_START > BUSY_LOAD:
        console.print(f"the machine is busy (load {LOAD_AT_START}): results will be degraded", style="yellow")
    results: dict[str, Any] = {}
    for name, part in parts.items():
        console.print(f"measuring {name} ...", style="dim")
        try:
            module = import_module(part.module)
        except ModuleNotFoundError as error:
            if str(error.name).startswith(("bench", "backoffice", "exchange", "gateway", "operations")):
                raise
            console.print(f"{error.name} is not installed; `make bench ONLY={name}` installs what it needs")
            raise typer.Exit(1) from error
        results[name] = module.measure(*part.arguments(orders, out))
        for result_table in module.tables(results[name]):
            console.print(result_table)
        _write(out, results)
    summary_table = summary(results)
    if summary_table.row_count:
        reasons = [f"the machine was busy (load {LOAD_AT_START})"] if LOAD_AT_START > BUSY_LOAD else []
        reasons += [f"{orders:,} orders are fewer than the standard {ORDERS:,}"] if orders < ORDERS else []
        summary_table.caption = f"not representative: {', and '.join(reasons)}" if reasons else None
        console.print(summary_table)


def _write(out: Path, results: dict[str, Any]) -> None:
    """Write the results atomically. Called after each part, so that an interrupted run keeps them."""
    machine = {
        "cpus": os.cpu_count(),
        "load_average_at_start": LOAD_AT_START,
        "platform": platform.platform(),
        "python": platform.python_version(),
    }
    document = {"time": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()), "machine": machine, "parts": results}
    out.mkdir(parents=True, exist_ok=True)
    temporary = out / "latest.json.new"
    temporary.write_text(json.dumps(document, indent=1) + "\n")
    temporary.replace(out / "latest.json")


if __name__ == "__main__":
    app = typer.Typer(pretty_exceptions_enable=False)
    app.command()(run)
    app()
