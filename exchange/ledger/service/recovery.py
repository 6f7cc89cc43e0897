"""Restores a view from a transactor's checkpoint, through a stream client or from a stored log."""

from collections.abc import Iterator, Mapping

from ordinal.exchange.decoding.checkpoints.logged_checkpoints import restore_nearest
from ordinal.exchange.decoding.checkpoints.snapshot_reader import restore_latest_part
from ordinal.exchange.ledger.service.view import LedgerView
from ordinal.exchange.ledger.state import STATE_PART
from ordinal.exchange.records.ledger.streams import TRANSACTIONS, TRANSACTOR
from ordinal.exchange.records.partitions import CLEARING
from ordinal.exchange.records.positions import End, Position, StreamPosition
from ordinal.exchange.records.record import Record
from ordinal.exchange.streams.api import History, StreamClient


async def restore_view(view: LedgerView, clients: Mapping[str, StreamClient]) -> Position:
    """Load the latest usable checkpoint of either replica, and return the position from which to subscribe.

    That position is the checkpoint's input end. It misses no transaction, because each follows its input.
    Raises ConnectionError if a sequencer is unreachable.
    """
    _, cut = await restore_latest_part(
        clients, TRANSACTOR, CLEARING, STATE_PART, lambda part: view.restore({STATE_PART: part})
    )
    return Position(cut.end)


def clearing_end(history: History) -> End:
    """Return the end of the clearing partition, or 0 if the venue has never run with one."""
    return history.partitions[CLEARING].end if CLEARING in history.partitions else End(0)


def restore_stored_view(history: History, end: End) -> tuple[LedgerView, Iterator[Record]]:
    """Return a view at the last checkpoint at or below the input `end`, and the transaction records that follow."""
    view, _ = restore_nearest(history, LedgerView, CLEARING, end)
    return view, history.stream_records(CLEARING, TRANSACTIONS, StreamPosition(view.state.count))
