"""`python -m bench measure` runs the benchmarks, and `python -m bench publish` collects their results for the docs."""

import signal
from collections.abc import Collection
from pathlib import Path
from typing import Annotated

import typer

from bench.age.comparison import ALL_DIMENSIONS
from bench.machine import inspect_conditions
from bench.options import TARGETS, Options
from bench.parts import (
    BASELINE_PARTS,
    PARTS,
    PUBLISHED_PARTS,
    PublicationError,
    collect_results,
    replace_published,
    run_part,
)
from docs.generators.figures import PUBLISHED
from docs.generators.performance_pages import describe_run

OUT = Path(__file__).parent / "out"
BUSY_LOAD = 0.5

app = typer.Typer(pretty_exceptions_enable=False)


@app.command()
def measure(
    only: Annotated[str, typer.Option(help=f"Any of {', '.join(PARTS)}. By default, the published parts.")] = "",
    baseline: Annotated[str, typer.Option(help="A commit to compare with. The default part is then latency.")] = "",
    targets: Annotated[str, typer.Option(help=f"The compared systems: any of {', '.join(TARGETS)}.")] = "",
    rates: Annotated[str, typer.Option(help="Parts latency and sessions: orders per second, such as 200,2000.")] = "",
    rounds: Annotated[int, typer.Option(min=1, help="The turns of each compared system.")] = Options().rounds,
    scale: Annotated[float, typer.Option(min=0.01, help="A factor for the size of each round.")] = Options().scale,
    dimensions: Annotated[str, typer.Option(help=f"Part age: any of {', '.join(ALL_DIMENSIONS)}.")] = "",
) -> None:
    """Benchmark the venue and its peers on this machine. A part that fails does not stop the others."""
    names = _choose(only or ("latency" if baseline else ""), BASELINE_PARTS if baseline else PARTS)
    numbers = tuple(int(rate) for rate in rates.split(",") if rate)
    options = Options(baseline, _choose(targets, TARGETS), numbers, rounds, scale, _choose(dimensions, ALL_DIMENSIONS))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    OUT.mkdir(exist_ok=True)
    run = inspect_conditions(OUT, default_options=options == Options())
    print(describe_run(run), flush=True)
    if run.load_average > BUSY_LOAD:
        print(f"the machine is busy (load {run.load_average}), which will distort the results", flush=True)
    if failed := [name for name in names or PUBLISHED_PARTS if not run_part(name, options, run, OUT)]:
        raise SystemExit(f"not every part succeeded; repeat with: make bench ONLY={','.join(failed)}")


@app.command()
def publish(only: Annotated[str, typer.Option(help="Parts to publish, by default all.")] = "") -> None:
    """Copy the results of a run to docs/figures.json."""
    try:
        parts = collect_results(OUT, _choose(only, PUBLISHED_PARTS) or PUBLISHED_PARTS)
    except PublicationError as error:
        raise SystemExit(str(error)) from error
    PUBLISHED.write_bytes(replace_published(PUBLISHED.read_bytes(), parts))


def _choose(text: str, known: Collection[str]) -> tuple[str, ...]:
    names = tuple(name for name in text.split(",") if name)
    if unknown := [name for name in names if name not in known]:
        raise typer.BadParameter(f"{unknown[0]} is not available; choose from {', '.join(known)}")
    return names


if __name__ == "__main__":
    app()
