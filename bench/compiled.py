"""Part `compiled`: the hot modules compiled with mypyc, compared with the interpreted code.

Compiling takes a minute and needs gcc and the Python headers, so this part runs only on request. See
docs/decisions/0011-the-code-is-not-compiled.md for the conclusion.
"""

import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import uvloop
from rich.table import Table

from bench.book import EVENTS
from bench.load_client import LoadClient
from bench.measured_run import MeasuredRun, run_window
from bench.order_program import seeded_program
from bench.tables import table
from bench.venue_config import COMP_IDS, WINDOW
from bench.venue_process import VenueProcess, running_venue

ROOT = Path(__file__).parent.parent
PACKAGES = ("backoffice", "exchange", "gateway", "operations")
ROUNDS = 3
WARM_UP_ORDERS = 4_000

# Sans-I/O modules only: asyncio subclasses and enums with a constructor stay interpreted.
HOT_MODULES = {
    "exchange/streams": ("access", "local/appender", "positional_rule"),
    "exchange/streams/local/protocol": ("block", "block_reader", "wire"),
    "exchange/decoding": ("runner",),
    "exchange/symbol_partition": ("order_rules", "user_partitioner"),
    "exchange/symbol_partition/book": ("instrument", "order_book"),
    "exchange/symbol_partition/matching": ("executor", "handlers/orders", "matcher", "tape_writer"),
    "gateway": ("messages/execution_report", "order_entry/converter", "reports/recipients"),
    "gateway/fix/codec": ("fields", "framing", "layouts", "messages", "outbound_frames", "parser"),
    "gateway/fix/session": (
        "events", "inbound_gap", "receiver", "resends", "session", "transitions", "unidentified_connection",
        "heartbeats", "state", "validator", "writer",
    ),
}  # fmt: skip
_MYPY_CONFIG = "[mypy]\nstrict = True\n[mypy-msgpack.*]\nignore_missing_imports = True\n"
_BOOK_RUN = f"from bench.book import run_engine; print(run_engine('ordinal', {EVENTS}).seconds)"


def measure(orders: int, scratch: Path) -> dict[str, Any]:
    """Measure orders/s, CPU per order and book speed of both builds, as medians of ROUNDS alternating runs."""
    # Not below `scratch`, which may lie in a package: mypyc names modules by the packages around them.
    with tempfile.TemporaryDirectory() as directory:
        tree = Path(directory)
        _compile(tree)
        rounds = [(_round(ROOT, orders, scratch), _round(tree, orders, scratch)) for _ in range(ROUNDS)]
    interpreted, compiled = zip(*rounds, strict=True)
    return {"interpreted": _medians(interpreted), "compiled": _medians(compiled)}


def _compile(tree: Path) -> None:
    """Copy the packages to `tree` and compile HOT_MODULES. Raise RuntimeError with mypyc's output on failure."""
    for package in PACKAGES:
        shutil.copytree(ROOT / package, tree / package, ignore=shutil.ignore_patterns("__pycache__"))
    (tree / "mypy.ini").write_text(_MYPY_CONFIG)
    files = [f"{directory}/{name}.py" for directory, names in HOT_MODULES.items() for name in names]
    mypyc = str(Path(sys.executable).with_name("mypyc"))
    outcome = subprocess.run([mypyc, *files], cwd=tree, capture_output=True, text=True, check=False)
    if outcome.returncode:
        raise RuntimeError(f"mypyc failed:\n{(outcome.stdout + outcome.stderr)[-2_000:]}")


def _round(tree: Path, orders: int, scratch: Path) -> dict[str, float]:
    with _imported_from(tree):
        book_run = subprocess.run([sys.executable, "-c", _BOOK_RUN], cwd=ROOT.parent, capture_output=True, check=True)
        with running_venue(scratch) as venue:
            run = uvloop.run(_load(venue, orders))
    return {
        "orders_per_second": run.reports.orders_per_second,
        "cpu_us_per_order": run.cpu_per_order()["total"],
        "thousand_book_operations_per_second": EVENTS / float(book_run.stdout) / 1000,
    }


@contextmanager
def _imported_from(tree: Path) -> Iterator[None]:
    """Make subprocesses started in this context import the product's packages from `tree`."""
    before = os.environ.get("PYTHONPATH")
    os.environ["PYTHONPATH"] = f"{tree.resolve()}:{ROOT}"
    try:
        yield
    finally:
        if before is None:
            del os.environ["PYTHONPATH"]
        else:
            os.environ["PYTHONPATH"] = before


async def _load(venue: VenueProcess, orders: int) -> MeasuredRun:
    await venue.wait_until_open()
    processes = await venue.processes()
    client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
    try:
        await run_window(client, seeded_program(WARM_UP_ORDERS, len(COMP_IDS), prefix="w"), WINDOW, processes)
        return await run_window(client, seeded_program(orders, len(COMP_IDS), prefix="t"), WINDOW, processes)
    finally:
        await client.close()


def _medians(runs: tuple[dict[str, float], ...]) -> dict[str, float]:
    return {name: round(statistics.median(run[name] for run in runs), 1) for name in runs[0]}


def tables(result: dict[str, Any]) -> list[Table]:
    """Tabulate both builds and the speedup."""
    interpreted, compiled = result["interpreted"], result["compiled"]
    rows = [
        ["orders/s, end to end", interpreted["orders_per_second"], compiled["orders_per_second"]],
        ["CPU µs per order, all processes", interpreted["cpu_us_per_order"], compiled["cpu_us_per_order"]],
        [
            "book, thousand operations/s",
            interpreted["thousand_book_operations_per_second"],
            compiled["thousand_book_operations_per_second"],
        ],
    ]
    for row, inverse in zip(rows, (False, True, False), strict=True):
        row.append(round(row[1] / row[2] if inverse else row[2] / row[1], 2))
    return [table("Hot modules compiled by mypyc", ["metric", "interpreted", "compiled", "speedup"], rows)]
