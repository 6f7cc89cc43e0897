"""`python -m bench.overload SCENARIO...` runs single scenarios, and stores no results."""

import signal
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated

import typer

from bench.options import Options
from bench.overload.scenarios import EVENTS, LOADS, MEMBERS, compare, list_trees, plan_scenario
from bench.parts import print_table


def main(
    names: Annotated[list[str], typer.Argument(help=f"Any of {', '.join(LOADS + EVENTS)}, or keep-N.")],
    scale: Annotated[float, typer.Option(min=0.001, help="A factor for the orders and the seconds.")] = 1.0,
    seconds: Annotated[int, typer.Option(min=0, help="How long keep-N sends, whatever the scale.")] = 0,
    baseline: Annotated[str, typer.Option(help="A commit to compare with.")] = "",
    audit: Annotated[bool, typer.Option(help="Audit each venue's log.")] = True,
    keep: Annotated[Path | None, typer.Option(help="A new directory in which the venues and their logs stay.")] = None,
) -> None:
    """Run each scenario on a new venue, and print its figures."""
    options = Options(baseline, scale=scale)
    try:
        scenarios = [plan_scenario(name, options, seconds) for name in names]
    except KeyError as error:
        raise typer.BadParameter(f"{error} is not a scenario; choose from {', '.join(LOADS + EVENTS)}") from error
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with TemporaryDirectory(ignore_cleanup_errors=True) as temporary:
        scratch = (keep or Path(temporary)).absolute()
        scratch.mkdir(parents=True, exist_ok=True)
        trees = list_trees(options, scratch)
        for scenario in scenarios:
            print_table(compare(f"{MEMBERS} members", [scenario], trees, scratch, audit))


if __name__ == "__main__":
    typer.run(main)
