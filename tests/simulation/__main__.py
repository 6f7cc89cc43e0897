"""`python -m tests.simulation --seeds N --start S [--layout L]`: run many seeds on all CPUs.

Prints how often each fault hit each component and, for each failing seed, the failure and the command to reproduce it.
A run of a single seed also prints its log on failure. Exits with code 1 if any seed fails.
"""

import argparse
import os
import sys
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context

from tests.kit.configs import ALL_LAYOUTS
from tests.simulation.faults import KINDS, Hits
from tests.simulation.mutations import MUTATIONS
from tests.simulation.simulation import SeedResult, simulate

_LINES_SHOWN = 60


def main() -> int:
    """Run the seeds that the command line asks for."""
    parser = argparse.ArgumentParser(prog="python -m tests.simulation")
    parser.add_argument("--seeds", type=int, default=1_000)
    parser.add_argument("--start", type=int, default=0)
    parser.add_argument("--layout", choices=ALL_LAYOUTS, help="by default, the seed selects one")
    parser.add_argument("--mutation", choices=MUTATIONS, help="inject this bug into the product")
    parser.add_argument("--fault", action="append", choices=KINDS, default=[], help="inject only these faults")
    arguments = parser.parse_args()
    hits: Hits = Counter()
    accepted: Counter[str] = Counter()
    events: Counter[str] = Counter()
    failed, steps, requests = 0, 0, 0
    run = partial(simulate, mutation=arguments.mutation, faults=arguments.fault, layout=arguments.layout)
    for outcome in _outcomes(run, range(arguments.start, arguments.start + arguments.seeds)):
        hits.update(outcome.hits)
        accepted.update(outcome.accepted)
        events.update(outcome.events)
        steps += outcome.steps
        requests += outcome.requests
        if outcome.failure is not None:
            failed += 1
            _print_failure(outcome, arguments.mutation, with_log=arguments.seeds == 1)
    _print_hits(hits)
    for title, counts in (("accepted by the ledger:", accepted), ("events:", events)):
        print(title, ", ".join(f"{count} {name}" for name, count in sorted(counts.items())))
    print(f"{arguments.seeds} seeds from {arguments.start}: {failed} failed, {requests} requests, {steps} steps")
    return 1 if failed else 0


def _outcomes(run: Callable[[int], SeedResult], seeds: range) -> Iterable[SeedResult]:
    if len(seeds) == 1:
        return [run(seeds[0])]
    workers = ProcessPoolExecutor(os.cpu_count(), get_context("spawn"))
    return workers.map(run, seeds, chunksize=2)


def _print_failure(outcome: SeedResult, mutation: str | None, with_log: bool) -> None:
    if with_log:
        print("\n".join(outcome.log[-_LINES_SHOWN:]))
    suffix = "" if mutation is None else f" with {mutation}"
    print(f"seed {outcome.seed} in {outcome.layout}{suffix}: {outcome.failure}")
    print(f"  reproduce: make simulate SEEDS=1 SEED_START={outcome.seed} LAYOUT={outcome.layout}", flush=True)


def _print_hits(hits: Hits) -> None:
    faults = sorted({fault for fault, _ in hits})
    components = sorted({component for _, component in hits})
    width = max(map(len, [*faults, "hits"]))
    print(f"{'hits':{width}}", *(f"{component:>11}" for component in components))
    for fault in faults:
        counts = (hits[fault, component] for component in components)
        print(f"{fault:{width}}", *(f"{count or '':>11}" for count in counts))


if __name__ == "__main__":
    sys.exit(main())
