"""`python -m tests.fuzzing --frames N --seed S`: send N fuzzed frames, using all CPUs, and count the results.

Prints a minimal list of frames for each failing seed. Exits with code 1 if any seed fails.
"""

import argparse
import sys
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context

from tests.fuzzing.trial import FRAMES, run_trial, shrink

CPU_LIMIT_S = 0.2
"""CPU time limit for one frame: 50 times what the slowest frames need."""


def main() -> int:
    """Run enough seeds to send the requested number of frames."""
    parser = argparse.ArgumentParser(prog="python -m tests.fuzzing")
    parser.add_argument("--frames", type=int, default=100_000)
    parser.add_argument("--seed", type=int, default=0)
    arguments = parser.parse_args()
    results: Counter[str] = Counter()
    failed, slowest_s, max_held = 0, 0.0, 0
    seeds = range(arguments.seed, arguments.seed + -(-arguments.frames // FRAMES))
    with ProcessPoolExecutor(mp_context=get_context("spawn")) as workers:
        for outcome in workers.map(partial(run_trial, cpu_limit_s=CPU_LIMIT_S), seeds, chunksize=10):
            results.update(outcome.results)
            slowest_s = max(slowest_s, outcome.slowest_s)
            max_held = max(max_held, outcome.held)
            if outcome.failure:
                failed += 1
                print(shrink(outcome), flush=True)
    for result, count in results.most_common():
        print(f"{count:>10} {result}")
    print(f"{results.total():>10} frames, {len(seeds)} seeds from {arguments.seed}, {failed} failed")
    print(f"slowest frame: {slowest_s * 1_000:.0f} ms CPU; largest session: {max_held} bytes")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
