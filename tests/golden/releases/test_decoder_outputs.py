"""The decoders reproduce the output of release 1.0.0, from its inputs and from each of its snapshots.

The directory `1.0.0` has the golden files of that release. `make golden` never changes them.
"""

from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

from exchange.records.positions import Record
from tests.golden.recordings import CASES, load, load_inputs, path_of, run_decoder

RELEASE = Path(__file__).parent / "1.0.0"


def select_outputs(events: Iterable[tuple[Any, ...]], after: int) -> list[tuple[Any, ...]]:
    return [event for event in events if event[0] != "snapshot" and event[1] > after]


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name in CASES if path_of(name, RELEASE).exists()])
def test_decoder_reproduces_the_output_of_release_1_0(name: str) -> None:
    source, make = CASES[name]
    records = [Record(*row) for row in load_inputs(RELEASE)[source]]
    recorded = load(name, RELEASE)["events"]
    snapshots: dict[int, dict[str, bytes]] = defaultdict(dict, {-1: {}})
    for event, position, part, content in recorded:
        if event == "snapshot":
            snapshots[position][part[0]] = content

    from_start = [*run_decoder(make(), records)]
    for position, parts in snapshots.items():
        decoder = make()
        if parts:
            decoder.restore(parts)
            # The audit relies on this to compare an old checkpoint with its replay.
            expected = [event[-1] for event in from_start if event[:2] == ("snapshot", position)]
            assert [part.encode() for part in decoder.snapshot()] == expected
        replayed = run_decoder(decoder, [record for record in records if record.position > position])
        assert select_outputs(replayed, position) == select_outputs(recorded, position)
