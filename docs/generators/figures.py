"""The results of `make bench`, as it stores them and as docs/figures.json has them."""

from pathlib import Path

from msgspec import Struct

PUBLISHED = Path(__file__).parents[1] / "figures.json"

Cell = str | float | None


class Point(Struct, frozen=True):
    """One point of a latency curve, in milliseconds."""

    target: str
    rate: int
    p50: float
    p99: float
    overloaded: bool


class Table(Struct, frozen=True, omit_defaults=True):
    """A table of results. Its `points` are drawn in the latency plot."""

    title: str
    columns: list[str]
    rows: list[list[Cell]]
    points: list[Point] = []


class Machine(Struct, frozen=True):
    """What does not change between two runs on one machine."""

    cpu: str
    cores: int
    memory_gib: int
    python: str


class Run(Struct, frozen=True):
    """The conditions at the start of one `make bench`. `dirty` means that tracked files had changed."""

    commit: str
    dirty: bool
    date: str
    machine: Machine
    load_average: float
    sync_p50_us: int
    sync_p99_us: int
    default_options: bool


class Part(Struct, frozen=True):
    """The results of one benchmark. `steal_percent` is the CPU time that the hypervisor withheld meanwhile."""

    run: Run
    seconds: int
    steal_percent: float
    tables: list[Table]


def format_cell(cell: Cell) -> str:
    """Format a number with three significant digits, or two decimals if it is below one."""
    if cell is None or isinstance(cell, str):
        return cell or ""
    if abs(cell) >= 100 or cell == 0:
        decimals = 0
    elif abs(cell) >= 10:
        decimals = 1
    else:
        decimals = 2
    return f"{float(f'{cell:.3g}'):,.{decimals}f}"
