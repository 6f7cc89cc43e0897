"""The file that holds a partition's log in a backup."""

from pathlib import Path
from random import Random

from ordinal.exchange.streams.jetstream.fold import PartitionFold, StreamFold
from ordinal.exchange.streams.jetstream.log_reader import Floor
from ordinal.exchange.streams.jetstream.saved_log import SavedLog, SavedLogWriter


def test_large_floor_is_saved_in_parts_that_fit_the_smallest_allowed_max_payload(tmp_path: Path) -> None:
    streams = {Random(number).randbytes(1200).hex(): StreamFold() for number in range(1000)}
    path = tmp_path / "user-1.messages"
    with path.open("wb") as file:
        SavedLogWriter(file, Floor(PartitionFold("user-1", sequence=1000, streams=streams)), [])
    saved = SavedLog(path)
    assert max(len(message.data) for message in saved.read(0)) == 262_149
    assert saved.fold_to_end(trusts_index=False).streams == streams
