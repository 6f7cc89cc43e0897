"""Builds logs whose tape and user streams are derived from a test's input by the real decoders."""

from functools import partial
from pathlib import Path

from ordinal.exchange.matching.matcher import Matcher
from ordinal.exchange.partitioners.user_partitioner import UserPartitioner
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.trading.reference_data import InstrumentAdded, ParticipantAdded
from ordinal.exchange.streams.local.storage.log_reader import open_log
from tests.kit.decoders import rederive
from tests.kit.logs import Writes, write_log

_CENTS = (1, 2, 1, 0)
REFDATA: Writes = [
    (
        "sym-1",
        "refdata",
        None,
        [
            encode(InstrumentAdded("ALFA", _CENTS, 1_000_000)),
            encode(InstrumentAdded("BETA", _CENTS, 1_000_000)),
            encode(ParticipantAdded("ACME", "user-1")),
            encode(ParticipantAdded("BOLT", "user-2")),
        ],
    )
]
"""Positions 1 to 4. Position 0 binds the stream name."""


async def write_derived_log(directory: Path, writes: Writes) -> None:
    """Write sym-1's reference data and `writes`, then the resulting tapes and user streams."""
    await write_log(directory, [*REFDATA, *writes])
    for partition in sorted({"sym-1", *(name for name, *_ in writes)}):
        for decoder in (Matcher, UserPartitioner):
            derived = rederive(partial(decoder, partition), open_log(directory).records(partition))
            await write_log(directory, [(output.partition, output.stream, "a", [output.payload]) for output in derived])
