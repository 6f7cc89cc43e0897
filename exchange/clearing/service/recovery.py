"""Restores a view from a transactor's checkpoint, through a stream client or from a stored log."""

from collections.abc import Iterator, Mapping

from exchange.clearing.service.view import LedgerView
from exchange.clearing.state import STATE_PART
from exchange.decoding.checkpoints.logged_checkpoints import restore_nearest
from exchange.decoding.checkpoints.snapshot_reader import SnapshotReader, read_recent_checkpoints
from exchange.decoding.checkpoints.stored_snapshot import decompress_parts
from exchange.records.clearing.streams import TRANSACTIONS, TRANSACTOR
from exchange.records.partitions import CLEARING, COMMAND, STATE
from exchange.records.platform.checkpoints import CHECKPOINTS_KEPT, Checkpoint, checkpoint_stream, snapshot_stream
from exchange.records.positions import End, Position, StreamPosition
from exchange.records.record import Record
from exchange.streams.api import History, StreamClient
from exchange.telemetry.log import logger
from exchange.telemetry.reasons import reason_of

log = logger()


async def restore_view(view: LedgerView, clients: Mapping[str, StreamClient]) -> Position:
    """Load the latest usable checkpoint of either replica, and return the position from which to subscribe.

    That position is the checkpoint's input end. It misses no transaction, because each follows its input.
    Raises ConnectionError if a sequencer is unreachable.
    """
    checkpoints: list[Checkpoint] = []
    for stream, end in (await clients[COMMAND].state(COMMAND)).stream_ends.items():
        if stream.startswith(checkpoint_stream(TRANSACTOR, CLEARING, "")):
            checkpoints += await read_recent_checkpoints(clients[COMMAND], stream, end, CHECKPOINTS_KEPT, log)
    for checkpoint in sorted(checkpoints, key=lambda checkpoint: -checkpoint.input_end):
        reader = SnapshotReader(clients[STATE], snapshot_stream(TRANSACTOR, CLEARING, checkpoint.tag))
        try:
            _, parts = await reader.read_parts(checkpoint, only=(STATE_PART,))
            view.restore(decompress_parts(parts))
            return Position(checkpoint.input_end)
        except ValueError as error:
            log.warning("checkpoint rejected", position=checkpoint.input_end, reason=reason_of(error))
    return Position(0)


def clearing_end(history: History) -> End:
    """Return the end of the clearing partition, or 0 if the venue has never run with one."""
    return history.partitions[CLEARING].end if CLEARING in history.partitions else End(0)


def restore_stored_view(history: History, end: End) -> tuple[LedgerView, Iterator[Record]]:
    """Return a view at the last checkpoint at or below the input `end`, and the transaction records that follow."""
    view, _ = restore_nearest(history, LedgerView, CLEARING, end)
    return view, history.stream_records(CLEARING, TRANSACTIONS, StreamPosition(view.state.last_id))
