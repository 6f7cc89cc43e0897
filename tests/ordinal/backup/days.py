"""Trading days of real replicas, in the small segments of the data directory `data`."""

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path

from exchange.decoding.checkpoints.checkpointer import encode_in_process
from exchange.decoding.decoder import Decoder
from exchange.decoding.driver import DecoderDriver
from exchange.decoding.runner import CheckpointLimits
from exchange.hosting.engine import open_local_history
from exchange.matching.matcher import Matcher
from exchange.partitioners.user_partitioner import UserPartitioner
from exchange.records.codec import encode
from exchange.records.platform.checkpoints import Checkpoint, decode_checkpoint
from exchange.records.trading.order_entry import Side, TimeInForce
from exchange.streams.access import Access
from exchange.streams.api import COMMITTED_1
from exchange.streams.limits import StreamLimits
from exchange.streams.local.replication.repair import load_accepted_loss
from exchange.streams.local.storage.disk import DISK
from exchange.streams.local.storage.retainer import retain
from exchange.streams.local.storage.segment import list_segments
from exchange.streams.retention import Retention
from tests.kit.configs import demo_venue
from tests.kit.local_streams import append, client, sequencer
from tests.kit.logs import REFDATA
from tests.kit.records import decoder_activated, new_order
from tests.kit.waiting import until

DATA = Path("data")
CHECKPOINTS = "checkpoints/matcher/sym-1/a"
_ONLY_AT_THE_END = CheckpointLimits(checkpoint_records=2**62, checkpoint_s=2**32)


def run_day(
    *extra: tuple[str, str, bytes],
    orders: int = 4,
    matcher: Callable[[str], Decoder] = Matcher,
    symbols: str = "sym-1",
    added: tuple[str, ...] = (),
) -> None:
    """Answer orders in the partition `symbols`, and take checkpoints. Then append `extra`, and seal the segment.

    `extra` has the partition, stream and payload of each record. `added` are partitions that the demo lacks.
    """
    partitions, data = (*demo_venue().partitions, *added), DATA.absolute()
    access = tuple(Access("author", name, ("*",), ("*",)) for name in partitions)
    limits, loss = StreamLimits(level_interval_ms=1), load_accepted_loss(data)

    async def run() -> None:
        async with (
            asyncio.timeout(60),
            sequencer(data, limits, partitions=partitions, access=access, loss=loss) as running,
            client(data, "author") as author,
        ):
            inputs = running.appenders[symbols]
            if not inputs.end:
                await append(author, symbols, "refdata", REFDATA[0][3])
            if orders:
                await append(author, symbols, "orders/ACME/ACME-1", map(_order, range(inputs.end, inputs.end + orders)))
            for make in (matcher, UserPartitioner) if orders else ():
                clients, end = dict.fromkeys(partitions, author), inputs.end
                replica = DecoderDriver(
                    partial(make, symbols), symbols, "a", COMMITTED_1, clients, _ONLY_AT_THE_END, encode_in_process
                )
                await replica.start()
                await until(lambda replica=replica, end=end: replica.status().position >= end)
                await replica.finish()
            for partition, stream, payload in [*extra, ("session", "close", b"")]:
                await append(author, partition, stream, [payload])
            running.log.seal_segment()
            await append(author, "session", "night", [b""])

    asyncio.run(run())


def activate(version: str, position: int) -> tuple[str, str, bytes]:
    return "command", "operator", encode(decoder_activated("matcher", position=position, version=version))


def list_checkpoints() -> list[Checkpoint]:
    return [decode_checkpoint(it.payload) for it in open_local_history(DATA).stream_records("command", CHECKPOINTS)]


def _order(number: int) -> bytes:
    order = new_order(
        f"C{number}", Side.BUY, quantity=5, price=1050, time_in_force=TimeInForce.GOOD_TILL_CANCEL, msg_seq_num=number
    )
    return encode(order)


def apply_retention(history: str, segments: int) -> None:
    """Archive or remove the first segments."""
    for segment in list_segments(DISK, DATA / "log")[:segments]:
        retain(DISK, segment, Retention(history, permanent=("refdata",)), {})
