"""`python -m bench`: measure, print tables, write bench/out/latest.json."""

import json
import os
import platform
import signal
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.console import Console

from bench.latency.options import TARGETS, Options
from bench.summary import summary

OUT = Path(__file__).parent / "out"
LOAD_AT_START = round(os.getloadavg()[0], 2)
BUSY_LOAD = 0.5


@dataclass(frozen=True, slots=True)
class Part:
    """A benchmark module with `measure` and `tables`. Most take a scratch directory."""

    module: str
    by_default: bool = False
    arguments: Callable[[Options, Path], tuple[Any, ...]] = lambda options, scratch: (scratch,)


PARTS = {
    "codec": Part("bench.codec", True, lambda options, scratch: ()),
    "book": Part("bench.book", True, lambda options, scratch: ()),
    "latency": Part("bench.latency.rounds", True, lambda options, scratch: (options, scratch)),
    "recovery": Part("bench.recovery", True),
    "history": Part("bench.history", True),
    "checkpoints": Part("bench.checkpoints", True),
    "sessions": Part("bench.sessions"),
    "catch_up": Part("bench.catch_up"),
    "pauses": Part("bench.pauses"),
    "memory": Part("bench.memory"),
    "large_book": Part("bench.large_book"),
    "ingestion": Part("bench.ingestion", arguments=lambda options, scratch: (options, scratch)),
    "ledger": Part("bench.ledger.throughput"),
    "ledger_history": Part("bench.ledger.history"),
    "settlement": Part("bench.ledger.settlement", arguments=lambda options, scratch: (options.rounds,)),
    "clearing": Part("bench.ledger.clearing"),
    "market_data": Part("bench.market_data"),
    "member_api": Part("bench.member_api"),
    "fairness": Part("bench.fairness"),
    "reference_data": Part("bench.reference_data"),
    "sandbox": Part("bench.sandbox"),
    "overhead": Part("bench.overhead", arguments=lambda options, scratch: (options, scratch)),
    "rulebook": Part("bench.rulebook", arguments=lambda options, scratch: (options,)),
    "cluster": Part("bench.cluster.comparison", arguments=lambda options, scratch: (options.rounds, scratch)),
}
DEFAULT = ",".join(name for name, part in PARTS.items() if part.by_default)


def run(
    only: Annotated[str, typer.Option(help=f"Parts to measure: {', '.join(PARTS)}. Default: {DEFAULT}.")] = "",
    out: Annotated[Path, typer.Option(help="Directory for the results and temporary venue data.")] = OUT,
    baseline: Annotated[str, typer.Option(help="A commit to compare with. The default part is then latency.")] = "",
    targets: Annotated[str, typer.Option(help="Part latency: the systems to measure.")] = ",".join(TARGETS),
    rates: Annotated[str, typer.Option(help="Part latency: orders per second.")] = "200,1000,2000,5000,10000,20000",
    sessions: Annotated[str, typer.Option(help="Part latency: even numbers of sessions, up to 250.")] = "8,100",
    rounds: Annotated[int, typer.Option(min=1, help="Rounds of the parts that alternate their targets.")] = 5,
) -> None:
    """Benchmark the venue and comparable implementations on this machine."""
    parts = {name: PARTS[name] for name in _choose(only or ("latency" if baseline else DEFAULT), PARTS)}
    numbers = ([int(number) for number in text.split(",")] for text in (rates, sessions))
    options = Options(baseline, _choose(targets, TARGETS), *numbers, rounds)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    console = Console(width=max(130, Console().width))  # narrower tables would truncate their cells
    if LOAD_AT_START > BUSY_LOAD:
        console.print(f"the machine is busy (load {LOAD_AT_START}): results will be degraded", style="yellow")
    results: dict[str, Any] = {}
    for name, part in parts.items():
        console.print(f"measuring {name} ...", style="dim")
        try:
            module = import_module(part.module)
        except ModuleNotFoundError as error:
            if str(error.name).startswith(("bench", "ordinal")):
                raise
            console.print(f"{error.name} is not installed; `make bench ONLY={name}` installs what it needs")
            raise typer.Exit(1) from error
        results[name] = module.measure(*part.arguments(options, out))
        for result_table in module.tables(results[name]):
            console.print(result_table)
        _write(out, results)
    summary_table = summary(results)
    if summary_table.row_count:
        if LOAD_AT_START > BUSY_LOAD:
            summary_table.caption = f"not representative: the machine was busy (load {LOAD_AT_START})"
        console.print(summary_table)


def _choose(text: str, known: Collection[str]) -> list[str]:
    names = text.split(",")
    if unknown := [name for name in names if name not in known]:
        raise typer.BadParameter(f"unknown name {unknown[0]}; choose from {', '.join(known)}")
    return names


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
