"""Writes test records to a log through a real in-process sequencer."""

import asyncio
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from ordinal.exchange.matching.matcher import Matcher
from ordinal.exchange.partitioners.user_partitioner import UserPartitioner
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.trading.reference_data import InstrumentAdded, ParticipantAdded
from ordinal.exchange.streams.access import Access, AccessTable
from ordinal.exchange.streams.address import SequencerAddress
from ordinal.exchange.streams.limits import StreamLimits
from ordinal.exchange.streams.local.client import LocalClient
from ordinal.exchange.streams.local.replication.repair import open_own_log
from ordinal.exchange.streams.local.sequencer import Sequencer
from ordinal.exchange.streams.local.sequencer_peer import Peer
from tests.kit.configs import demo_venue
from tests.kit.decoders import rederive
from tests.kit.local_streams import open_log

Writes = Sequence[tuple[str, str, str | None, list[bytes]]]
"""(partition, stream, replica tag, payloads), in the order in which they are to be sequenced."""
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


async def write_log(data_dir: Path, writes: Writes, clearing: bool = False) -> None:
    """Sequence `writes` in order, waiting for each to settle."""
    access = [Access("author", name, ("*",), ("*",)) for name in demo_venue(clearing).partitions]
    log, partitions = open_own_log(data_dir, StreamLimits()), tuple(demo_venue(clearing).partitions)
    sequencer = Sequencer(log, partitions, AccessTable(access), StreamLimits(), None)
    path = data_dir / "s.sock"
    server = await asyncio.get_running_loop().create_unix_server(lambda: Peer(sequencer), str(path))
    client = LocalClient(SequencerAddress(unix_path=str(path)), "author", StreamLimits())
    client.start()
    try:
        for partition, stream, tag, payloads in writes:
            writer = client.publication(partition, stream, tag)
            writer.stage(payloads)
            async with asyncio.timeout(60):
                while writer.settled < writer.next:  # noqa: ASYNC110 - no event signals this level
                    await asyncio.sleep(0.001)
    finally:
        await client.close()
        server.close()
        sequencer.close()
        await asyncio.sleep(0)


async def write_derived_log(directory: Path, writes: Writes) -> None:
    """Write sym-1's reference data and `writes`, then the resulting tapes and user streams."""
    await write_log(directory, [*REFDATA, *writes])
    for partition in sorted({"sym-1", *(name for name, *_ in writes)}):
        for decoder in (Matcher, UserPartitioner):
            derived = rederive(partial(decoder, partition), open_log(directory).records(partition))
            await write_log(directory, [(output.partition, output.stream, "a", [output.payload]) for output in derived])
