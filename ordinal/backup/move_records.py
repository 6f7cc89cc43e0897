"""The records that a move appends to its copy, so that it has the effects of a restart (decision 275).

A start of one host draws these conclusions from its files, or from knowing that nothing else is running. A cluster's
start can do neither. Each record is harmless if it is repeated, as it is after an interruption.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path

from exchange.hosting.local_storage import BINDING_STREAM
from exchange.hosting.pending_commands import PendingCommands
from exchange.records.codec import encode
from exchange.records.partitions import COMMAND, SESSION, PartitionKind, Ticks, select_by_ticks
from exchange.records.platform import decoder_commands, epochs, passwords, venue_time
from exchange.records.trading.operator_commands import PENDING_STREAM, InstrumentHalted
from exchange.streams.moving import MovableHistory
from exchange.streams.retention import find_journal_tail, matches_any
from gateway.sessions.journal import mark_as_possibly_incomplete
from ordinal.admin.maintenance.activation import list_activations
from ordinal.config.deployment import Deployment
from ordinal.config.venue import Venue
from ordinal.history.venue_log import read_state

_NOT_JOURNALS = (BINDING_STREAM, f"{passwords.STREAMS}*", venue_time.STREAM)
"""The patterns of the other streams in the session partition."""


@dataclass(frozen=True, slots=True)
class StartRecords:
    """The payloads by partition and stream, and what the operator should know of them."""

    payloads: defaultdict[tuple[str, str], list[bytes]] = field(default_factory=lambda: defaultdict(list))
    notices: list[str] = field(default_factory=list)


def list_start_records(old: Deployment, new: Venue, history: MovableHistory) -> StartRecords:
    """Return what must follow the history of a stopped venue. Raises CheckFailedError, LogError or OSError."""
    records = StartRecords()
    for name in select_by_ticks(history.partitions, Ticks.CLOCK):
        if (stored := history.partitions[name]).end:  # the decoders restart their grace periods
            outage = epochs.EpochBegan(name, stored.epoch + 1, stored.end, ())
            records.payloads[name, epochs.STREAM].append(encode(outage))
    for activation in list_activations(new, history):
        records.payloads[COMMAND, decoder_commands.STREAM].append(encode(activation))
    if old.venue.jetstream is None:
        _mark_journals(records, history)
        _add_pending_commands(records, history, old.data_dir)
    return records


def _mark_journals(records: StartRecords, history: MovableHistory) -> None:
    """Add a record for each session whose last journal records a crash may have lost."""
    for stream, end in history.partitions[SESSION].stream_ends.items():
        if end and not matches_any(stream, _NOT_JOURNALS):
            tail = history.read_payloads(SESSION, stream, find_journal_tail(end), end)
            if marks := mark_as_possibly_incomplete(tail):
                records.payloads[SESSION, stream] += marks


def _add_pending_commands(records: StartRecords, history: MovableHistory, data_dir: Path) -> None:
    """Add the kill switches and halts that were given while the venue was down (decision 224)."""
    partitions = PartitionKind.SYMBOL.select(history.partitions)
    for pending in PendingCommands(data_dir).read():
        command = pending.command
        if isinstance(command, InstrumentHalted):
            affected = [name for name in partitions if command.symbol in read_state(history, name).instruments]
        else:
            affected = [name for name in partitions if name == pending.partition]
        for name in affected:
            records.payloads[name, PENDING_STREAM].append(encode(command))
        outcome = "is in force" if affected else "is dropped, because the venue has nothing that it applies to"
        if (notice := f"the pending {pending.subject} {outcome}") not in records.notices:
            records.notices.append(notice)
