"""Runs each benchmark in a process of its own, and stores its results in a file of its own."""

import os
import pkgutil
import signal
import time
from collections.abc import Iterable
from multiprocessing import get_context
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec
import rich.table
from rich.console import Console

from bench.machine import git, read_steal_ticks
from bench.options import Options
from docs.generators.figures import Part, Run, Table, format_cell

PUBLISHED_PARTS = {
    "latency": "bench.latency:measure",
    "sessions": "bench.latency:measure_many_sessions",
    "booking": "bench.booking:measure",
    "cores": "bench.cores:measure",
    "recovery": "bench.recovery:measure",
    "fairness": "bench.fairness:measure",
    "overload": "bench.overload.scenarios:measure",
    "market_data": "bench.market_data:measure",
    "member_api": "bench.member_api:measure",
    "game": "bench.game:measure",
    "cluster": "bench.cluster.comparison:measure",
    "failover": "bench.cluster.failover:measure",
    "scale": "bench.cluster.scale:measure",
    "ledger": "bench.ledger.throughput:measure",
    "contracts": "bench.contracts:measure",
    "move": "bench.move:measure",
    "ingestion": "bench.ingestion:measure",
    "sandbox": "bench.sandbox:measure",
    "codec": "bench.codec:measure",
    "book": "bench.book:measure",
}
"""The parts whose figures the documentation shows. `make bench` runs these unless it is given others."""
PARTS = PUBLISHED_PARTS | {
    "instructions": "bench.instructions:measure",
    "consumers": "bench.consumers:measure",
    "quiet_market": "bench.quiet_market:measure",
    "payouts": "bench.ledger.payouts:measure",
    "age": "bench.age.comparison:measure",
    "floods": "bench.floods:measure",
    "runaway": "bench.runaway:measure",
    "waits": "bench.waits:measure",
}
"""Each function takes the options and a scratch directory, and returns tables. It raises if a result is wrong."""
BASELINE_PARTS = (
    "latency",
    "sessions",
    "booking",
    "cores",
    "instructions",
    "waits",
    "overload",
    "market_data",
    "quiet_market",
    "member_api",
    "game",
    "cluster",
    "failover",
    "scale",
    "ledger",
    "ingestion",
)
DEADLINE_S = 7_200
"""For a part with the default number and size of rounds. The longest is `age`, which generates many venues."""
_PRODUCT = ("exchange", "gateway", "ordinal", "config", "constraints.txt")


class PublicationError(Exception):
    """The stored results are not those of one complete run."""


def run_part(name: str, options: Options, run: Run, out: Path) -> bool:
    """Measure a part, print its tables and write `out/NAME.json`. Return whether it succeeded."""
    print(f"measuring {name} ...", flush=True)
    file = out / f"{name}.json"
    file.unlink(missing_ok=True)
    process = get_context("spawn").Process(target=_measure, args=(name, options, run, file))
    process.start()
    try:
        process.join(DEADLINE_S * max(1, options.rounds / Options().rounds) * max(1, options.scale))
    finally:
        if process.is_alive():
            print(f"stopping {name}, which has not finished", flush=True)
            process.terminate()
        process.join()
    return file.exists()


def _measure(name: str, options: Options, run: Run, file: Path) -> None:
    os.setpgrp()  # after Ctrl-C, a second signal would interrupt the stopping of the venues
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    start, before = time.monotonic(), read_steal_ticks()
    with TemporaryDirectory(dir=file.parent, ignore_cleanup_errors=True) as scratch:
        tables = pkgutil.resolve_name(PARTS[name])(options, Path(scratch))
    stolen, total = (now - then for now, then in zip(read_steal_ticks(), before, strict=True))
    part = Part(run, round(time.monotonic() - start), round(100 * stolen / total, 1), tables)
    file.write_bytes(msgspec.json.encode(part))
    for table in tables:
        print_table(table)
    print(f"{name} took {part.seconds} s, with {part.steal_percent} % steal", flush=True)


def print_table(table: Table) -> None:
    """Print a table of results."""
    columns = (rich.table.Column(name, justify="right") for name in table.columns[1:])
    printed = rich.table.Table(table.columns[0], *columns, title=table.title, title_justify="left")
    for row in table.rows:
        printed.add_row(*map(format_cell, row))
    Console(width=max(130, Console().width)).print(printed)


def collect_results(out: Path, names: Iterable[str] = PUBLISHED_PARTS) -> dict[str, Part]:
    """Return the results of these parts. A part may have been repeated, on the same machine and product code."""
    files = {name: out / f"{name}.json" for name in names}
    if missing := [name for name, file in files.items() if not file.exists()]:
        raise PublicationError(f"results are missing; run: make bench ONLY={','.join(missing)}")
    parts = {name: msgspec.json.decode(file.read_bytes(), type=Part) for name, file in files.items()}
    newest = max((part.run for part in parts.values()), key=lambda run: run.date)
    for name, part in parts.items():
        if fault := _find_fault(part.run, newest):
            raise PublicationError(f"{name} was measured {fault}; run: make bench ONLY={name}")
    return parts


def replace_published(published: bytes, parts: dict[str, Part]) -> bytes:
    """Return the text of docs/figures.json with these parts. The others keep their figures and their conditions."""
    merged = msgspec.json.decode(published, type=dict[str, Part]) | parts
    ordered = {name: merged[name] for name in PUBLISHED_PARTS if name in merged}
    return msgspec.json.format(msgspec.json.encode(ordered), indent=1) + b"\n"


def _find_fault(run: Run, newest: Run) -> str:
    if run.dirty:
        return "with uncommitted changes"
    if not run.default_options:
        return "with BASELINE or OPTIONS"
    if run.machine != newest.machine:
        return "on another machine than the newest part"
    if run.commit != newest.commit and git("diff", "--quiet", run.commit, newest.commit, "--", *_PRODUCT) is None:
        return f"at {run.commit}, whose product code differs from that of {newest.commit}"
    return ""
