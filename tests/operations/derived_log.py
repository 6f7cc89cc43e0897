"""Logs whose tape and user streams follow from what a test puts in, as the decoders of a venue would write them."""

from functools import partial
from pathlib import Path

from exchange.decoding.rederive import rederive
from exchange.records.codec import encode
from exchange.records.trading.reference_data import instrument_added, participant_added
from exchange.streams.local.storage.log_reader import open_log
from exchange.symbol_partition.matching.matcher import Matcher
from exchange.symbol_partition.user_partitioner import UserPartitioner
from tests.operations.written_log import Writes, write_log

_CENTS = (1, 2, 1, 0)
REFDATA: Writes = [
    (
        "sym-1",
        "refdata",
        None,
        [
            encode(instrument_added("ALFA", _CENTS, 1_000_000)),
            encode(instrument_added("BETA", _CENTS, 1_000_000)),
            encode(participant_added("ACME", "user-1")),
            encode(participant_added("BOLT", "user-2")),
        ],
    )
]
"""Positions 1 to 4: before it stands the record that binds the stream's name."""


async def write_derived_log(directory: Path, writes: Writes) -> None:
    """sym-1's reference data and `writes` into symbol partitions, their tapes, and then what participants are told."""
    await write_log(directory, [*REFDATA, *writes])
    for partition in sorted({"sym-1", *(name for name, *_ in writes)}):
        for decoder in (Matcher, UserPartitioner):
            derived = rederive(partial(decoder, partition), open_log(directory).records(partition))
            await write_log(directory, [(output.partition, output.stream, "a", [output.payload]) for output in derived])
