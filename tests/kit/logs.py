"""Writes test logs through an in-process sequencer, optionally with the output of the real decoders."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path

from exchange.matching.matcher import Matcher
from exchange.partitioners.user_partitioner import UserPartitioner
from exchange.records.codec import encode
from exchange.streams.access import Access
from tests.kit.configs import demo_venue
from tests.kit.decoders import rederive
from tests.kit.local_streams import client, open_log, sequencer
from tests.kit.records import instrument_set, participant_set, rules_set
from tests.kit.waiting import until

Writes = Sequence[tuple[str, str, str | None, list[bytes]]]
"""(partition, stream, replica tag, payloads), in the order in which they are to be sequenced."""
REFDATA: Writes = [
    (
        "sym-1",
        "refdata",
        None,
        [
            encode(rules_set()),
            encode(instrument_set("ALFA")),
            encode(participant_set("ACME")),
            encode(participant_set("BOLT", "user-2")),
        ],
    )
]
"""Positions 1 to 4. Position 0 binds the stream name."""


async def write_log(data_dir: Path, writes: Writes, clearing: bool = False) -> None:
    """Sequence `writes` in order, waiting for each to become durable."""
    partitions = tuple(demo_venue(clearing).partitions)
    access = tuple(Access("author", name, ("*",), ("*",)) for name in partitions)
    async with sequencer(data_dir, partitions=partitions, access=access), client(data_dir, "author") as author:
        for partition, stream, tag, payloads in writes:
            writer = author.publication(partition, stream, tag)
            writer.stage(payloads)
            await until(lambda writer=writer: writer.durable >= writer.next)


async def write_derived_log(directory: Path, writes: Writes) -> None:
    """Write sym-1's reference data and `writes`, then the resulting tapes and user streams."""
    await write_log(directory, [*REFDATA, *writes])
    for partition in sorted({"sym-1", *(name for name, *_ in writes)}):
        for decoder in (Matcher, UserPartitioner):
            derived = rederive(partial(decoder, partition), open_log(directory).records(partition))
            await write_log(directory, [(output.partition, output.stream, "a", [output.payload]) for output in derived])
