"""The command of `make coverage` and `make mutate`. It writes its results to build/mutation/."""

import argparse
import math
import random
import re
import sys
import tempfile
from collections import Counter
from pathlib import Path

import hypothesis
import pytest
from coverage import Coverage

from tests.mutation.areas import AREAS
from tests.mutation.mutants import generate_mutants
from tests.mutation.runner import Runner

RESULTS = Path("build/mutation")
DETECTED = ("killed", "hung")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.mutation", description=__doc__)
    parser.add_argument("area", choices=AREAS)
    parser.add_argument("--coverage-only", action="store_true", help="run no mutants")
    parser.add_argument("--match", default="", help="run only mutants whose 'FILE FUNCTION: CHANGE' has this regex")
    parser.add_argument("--sample", type=float, default=1, help="run this share of the mutants, the same in every run")
    parser.add_argument("--seconds", type=float, default=math.inf, help="CPU time after which a mutant has survived")
    parser.add_argument("--resume", action="store_true", help="skip the mutants that an earlier run killed")
    return parser.parse_args()


def run_mutants(runner: Runner, options: argparse.Namespace) -> None:
    """Write a line for each mutant to AREA.tsv, and print those that were not killed."""
    runner.check_without_mutant()
    results = RESULTS / f"{options.area}.tsv"
    earlier = [line.split("\t") for line in results.read_text().splitlines()] if options.resume else []
    killed = {(path, name): status for status, path, _, name, _ in earlier if status in DETECTED}
    files = AREAS[options.area].list_files()
    totals: Counter[str] = Counter()
    with results.open("a" if options.resume else "w", buffering=1) as file:
        for mutant in (mutant for path in files for mutant in generate_mutants(path)):
            label = f"{mutant.path} {mutant.name}"
            if not re.search(options.match, label) or random.Random(label).random() >= options.sample:
                continue
            status = killed.get((str(mutant.path), mutant.name))
            if status is None:
                status, test = runner.run_mutant(mutant)
                print(status, mutant.path, mutant.lines[0], mutant.name, test, sep="\t", file=file)
                if status not in DETECTED:
                    print(f"{status} {mutant.path}:{mutant.lines[0]} {mutant.name}", flush=True)
            totals[status] += 1
    print(f"{options.area}: {totals.total()} mutants:", ", ".join(f"{count} {each}" for each, count in totals.items()))


def main() -> int:
    options = parse_arguments()
    area = AREAS[options.area]
    RESULTS.mkdir(parents=True, exist_ok=True)
    # A mutant must meet the examples whose coverage was measured, and a failure needs no shrinking.
    hypothesis.settings.register_profile("mutation", derandomize=True, phases=("explicit", "generate"))
    hypothesis.settings.load_profile("mutation")
    coverage = Coverage(data_file=None, branch=True, include=[str(path.resolve()) for path in area.list_files()])

    def report(runner: Runner) -> None:
        print()
        coverage.report(show_missing=True, skip_covered=True, precision=1)
        coverage.json_report(outfile=str(RESULTS / f"{options.area}-coverage.json"))
        if not options.coverage_only:
            run_mutants(runner, options)

    with tempfile.TemporaryDirectory() as scratch:
        arguments = ["-qq", "--capture=no", f"--basetemp={scratch}", "-m", "not soak", "-k", area.keywords]
        arguments += ["--time-limit=0"]  # the runner has its own limits
        arguments += ["-W", "ignore::pytest.PytestAssertRewriteWarning"]  # Hypothesis is already imported
        coverage.start()
        return pytest.main([*arguments, *area.tests], [Runner(coverage, Path(scratch), options.seconds, report)])


if __name__ == "__main__":
    sys.exit(main())
