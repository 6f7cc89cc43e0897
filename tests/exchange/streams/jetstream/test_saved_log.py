"""The file that holds a partition's log in a backup."""

from contextlib import closing
from pathlib import Path
from random import Random

from exchange.streams.jetstream.fold import PartitionFold, StreamFold
from exchange.streams.jetstream.log_reader import Floor
from exchange.streams.jetstream.saved_file import Origin
from exchange.streams.jetstream.saved_log import SavedLogWriter, open_saved_logs


def test_large_floor_is_saved_in_parts_that_fit_the_smallest_allowed_max_payload(tmp_path: Path) -> None:
    streams = {Random(number).randbytes(1200).hex(): StreamFold() for number in range(1000)}
    with closing(SavedLogWriter("user-1", lambda name: (tmp_path / name).open("wb"))) as writer:
        writer.begin(Floor(PartitionFold("user-1", sequence=1000, streams=streams)), [])
        writer.finish(Origin(0, 1000, 1000))
    saved = open_saved_logs(tmp_path)["user-1"]
    assert max(len(message.data) for message in saved.read(0, saved.length)) == 262_149
    assert saved.verify().streams == streams
