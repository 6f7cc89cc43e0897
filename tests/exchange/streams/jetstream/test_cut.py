"""A cut that is accepted has the cause of each of its records, however the readings interleave with the writers."""

import random
from collections import Counter
from itertools import pairwise

import pytest

from exchange.records.positions import StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.jetstream.cut import READINGS, Writers, find_crossing, select_ends
from exchange.streams.jetstream.messages import Append, Claim, NatsLogEntry

PARTITIONS = ("command", "state", "session", "sym-1", "sym-2", "user-1", "clearing")
INPUTS = {"tape": "sym-1", "reports": "sym-1", "trades": "sym-1", "credit": "clearing"}
WRITERS = Writers(lambda _, stream: stream in ("venue", "refdata"), lambda _, stream: INPUTS.get(stream))
TRADING = (
    ("sym-1 order", "sym-1 tape", "user-1 reports", "session journal"),
    ("sym-1 tape", "clearing trades", "state snapshot", "command checkpoint"),
    ("user-1 reports", "command checkpoint"),
)
"""Chains of records, each of which is caused by the one before it."""
BACKWARD = (
    ("clearing transaction", "sym-2 credit"),
    ("command venue", "sym-1 refdata", "sym-2 refdata"),
    ("session claim", "sym-1 claim"),
)


def take_cut(choose: random.Random, chains: tuple[tuple[str, ...], ...]) -> str:
    """Read the ends one at a time while the chains are written. Return what becomes of the cut."""
    ends, entries, links = dict.fromkeys(PARTITIONS, 0), [], []
    open_chains: list[tuple[list[str], list[tuple[str, int]]]] = []

    def write() -> None:
        if not open_chains or choose.random() < 0.3:
            open_chains.append((list(choose.choice(chains)), []))
            links.append(open_chains[-1][1])
        remaining, written = chain = choose.choice(open_chains)
        partition, stream = remaining.pop(0).split()
        ends[partition] += 1
        written.append((partition, ends[partition]))
        append = Append(partition, stream, first=StreamPosition(0), fencing_token=0, tag=None, runs=[])
        attempt = Claim(partition, stream, fencing_token=1, process="", instance="") if stream == "claim" else append
        entries.append(NatsLogEntry(ends[partition], LogTimeNs(0), 0, attempt))
        if not remaining:
            open_chains.remove(chain)

    readings: list[dict[str, int]] = [{} for _ in range(READINGS)]
    for reading in readings:
        for partition in choose.sample(PARTITIONS, len(PARTITIONS)):
            while choose.random() < 0.4:
                write()
            reading[partition] = ends[partition]
    seen = [
        it for it in entries if readings[0][it.attempt.partition] < it.sequence <= readings[-1][it.attempt.partition]
    ]
    if find_crossing(readings, seen, WRITERS):
        return "discarded"
    cut = select_ends(readings)
    included = ([sequence <= cut[partition] for partition, sequence in written] for written in links)
    return "torn" if any((False, True) in pairwise(chain) for chain in included) else "consistent"


def test_trading_never_spoils_a_cut() -> None:
    assert {take_cut(random.Random(seed), TRADING) for seed in range(300)} == {"consistent"}


@pytest.mark.parametrize("backward", BACKWARD, ids=lambda chain: chain[0])
def test_cut_is_discarded_if_a_record_may_have_crossed_it_backwards(backward: tuple[str, ...]) -> None:
    outcomes = Counter(take_cut(random.Random(seed), (*TRADING, backward)) for seed in range(1000))
    assert outcomes.keys() == {"consistent", "discarded"}
