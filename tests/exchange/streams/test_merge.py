"""The merge depends only on its inputs, emits only what they have all passed, and resumes from a cut."""

from itertools import accumulate
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from exchange.streams.api import ReadRun
from exchange.streams.merge import Merge
from tests.kit.records import read_run

Partitions = dict[str, list[ReadRun]]
Key = tuple[int, str, int]


def run(position: int, time: int, count: int = 1, stream: str = "tape") -> ReadRun:
    return read_run(stream, [b""] * count, position=position, sequencing_time=time)


def build_runs(steps: list[tuple[int, int, str]]) -> list[ReadRun]:
    times, firsts = accumulate(step[0] for step in steps), accumulate((step[1] for step in steps), initial=0)
    return [
        run(first, time, count, stream) for (_, count, stream), time, first in zip(steps, times, firsts, strict=False)
    ]


# Small time steps make equal timestamps common. The merge only learns the time of a clock run.
_STEPS = st.tuples(st.integers(0, 2), st.integers(1, 3), st.sampled_from(["tape", "tape", "clock"]))
PARTITIONS = st.dictionaries(
    st.sampled_from(["sym-1", "sym-2", "sym-10"]), st.lists(_STEPS, max_size=8).map(build_runs), min_size=1
)
RANDOMS = st.randoms(use_true_random=False)


def keys_of(partition: str, it: ReadRun) -> list[Key]:
    return [(it.sequencing_time, partition, it.position + offset) for offset in range(len(it.payloads))]


def sort_all(partitions: Partitions) -> list[Key]:
    return sorted(
        key for name in partitions for it in partitions[name] if it.stream == "tape" for key in keys_of(name, it)
    )


def drain(merge: Merge) -> list[Key]:
    return [key for emitted in iter(merge.pop, None) for key in keys_of(*emitted)]


def feed(merge: Merge, partitions: Partitions, random: Random, close: bool) -> list[Key]:
    """Add the runs above the merge's cut in a random interleaving, and drain the merge at random moments."""
    cut, output = merge.cut, []
    pending = {name: [it for it in runs if it.position >= cut[name]] for name, runs in partitions.items()}
    while pending:
        name = random.choice(sorted(pending))
        if not pending[name]:
            del pending[name]
            if close:
                merge.close(name, sum(len(it.payloads) for it in partitions[name]))
        elif (it := pending[name].pop(0)).stream == "tape":
            merge.add(name, it)
        else:
            merge.advance(name, it.position + len(it.payloads), it.sequencing_time)
        if random.random() < 0.5:
            output += drain(merge)
    return output + drain(merge)


@pytest.mark.long
@given(PARTITIONS, RANDOMS)
def test_every_interleaving_gives_the_sorted_records(partitions: Partitions, random: Random) -> None:
    assert feed(Merge(dict.fromkeys(partitions, 0)), partitions, random, close=True) == sort_all(partitions)


@pytest.mark.long
@given(PARTITIONS, RANDOMS)
def test_prefixes_give_one_prefix_and_its_cut_resumes_exactly(partitions: Partitions, random: Random) -> None:
    prefixes = {name: runs[: random.randint(0, len(runs))] for name, runs in partitions.items()}
    merge, twin = Merge(dict.fromkeys(partitions, 0)), Merge(dict.fromkeys(partitions, 0))
    first = feed(merge, prefixes, random, close=False)
    assert (feed(twin, prefixes, random, close=False), twin.cut) == (first, merge.cut)
    assert first == sort_all(partitions)[: len(first)]
    assert first + feed(Merge(merge.cut), partitions, random, close=True) == sort_all(partitions)


def test_an_idle_input_holds_back_later_names_at_its_own_time() -> None:
    merge = Merge({"sym-1": 0, "sym-2": 0, "sym-3": 0})
    merge.add("sym-1", run(0, 50))
    merge.advance("sym-1", 2, 51)
    merge.add("sym-3", run(4, 50, 2))
    assert (drain(merge), merge.next_partition) == ([], "sym-2")
    merge.advance("sym-2", 7, 50)
    assert drain(merge) == [(50, "sym-1", 0)]
    assert (merge.cut, merge.buffered) == ({"sym-1": 2, "sym-2": 7, "sym-3": 4}, 2)
    merge.advance("sym-2", 8, 51)
    assert drain(merge) == [(50, "sym-3", 4), (50, "sym-3", 5)]


@pytest.mark.parametrize("late", [run(4, 50), run(5, 49)])
def test_a_run_that_the_input_has_passed_is_rejected(late: ReadRun) -> None:
    merge = Merge({"sym-1": 0})
    merge.add("sym-1", run(4, 50))
    with pytest.raises(ValueError, match="out of order; the input has passed position 5 at time 50"):
        merge.add("sym-1", late)
