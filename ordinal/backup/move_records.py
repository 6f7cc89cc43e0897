"""The records that a move appends to its copy, so that the move has the effects of a restart (decision 275).

When a venue on one host starts, it learns things from its files, such as pending commands. It also knows that there has
been an outage, because nothing else is running. A starting cluster node knows neither. So the move states these facts
in the log.

Each record is idempotent, because an interrupted move appends it again.
"""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from msgspec.structs import replace

from exchange.hosting.local_storage import BINDING_STREAM
from exchange.hosting.pending_commands import PendingCommands
from exchange.records.codec import Payload, encode
from exchange.records.partitions import COMMAND, SESSION, PartitionKind, Ticks, select_by_ticks
from exchange.records.platform import decoder_commands, epochs, passwords, venue_time
from exchange.records.trading import plans
from exchange.records.trading.entities import name_token_session
from exchange.records.trading.operator_commands import (
    PENDING_STREAM,
    InstrumentHalted,
    KillScope,
    KillSwitchSet,
    decode_operator_command,
    is_command_stream,
)
from exchange.streams.moving import MovableHistory
from exchange.streams.retention import find_journal_tail, matches_any
from gateway.sessions.journal import mark_as_possibly_incomplete
from ordinal.admin.maintenance.activation import list_activations
from ordinal.admin.plans.writer import PlanLogFold
from ordinal.config.deployment import Deployment
from ordinal.config.venue import Venue
from ordinal.history.venue_log import read_state

_NOT_JOURNALS = (BINDING_STREAM, f"{passwords.STREAMS}*", venue_time.STREAM)
"""The patterns of the other streams in the session partition."""


@dataclass(frozen=True, slots=True)
class StartRecords:
    """The payloads to append, by partition and stream, and the notices about them for the operator."""

    payloads: defaultdict[tuple[str, str], list[bytes]] = field(default_factory=lambda: defaultdict(list))
    notices: list[str] = field(default_factory=list)


def list_start_records(old: Deployment, new: Venue, history: MovableHistory) -> StartRecords:
    """Return the records to append to a stopped venue's history. Raises CheckFailedError, LogError or OSError."""
    records = StartRecords()
    for name in select_by_ticks(history.partitions, Ticks.CLOCK):
        if (stored := history.partitions[name]).end:  # a new epoch makes the decoders restart their grace periods
            outage = epochs.EpochBegan(name, stored.epoch + 1, stored.end, ())
            records.payloads[name, epochs.STREAM].append(encode(outage))
    for activation in list_activations(new, history):
        records.payloads[COMMAND, decoder_commands.STREAM].append(encode(activation))
    if old.venue.jetstream is None:
        _mark_journals(records, history)
        _add_pending_commands(records, history, old.data_dir)
    _pass_on_token_controls(records, history, old.venue, new)
    return records


def _mark_journals(records: StartRecords, history: MovableHistory) -> None:
    """Add a record that marks a session's journal as possibly incomplete, if a crash may have lost its end."""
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


def _pass_on_token_controls(records: StartRecords, history: MovableHistory, old: Venue, new: Venue) -> None:
    """Carry the disabling and the kill switches of member API sessions over to the new monitors.

    A token has one session for each monitor (decision 138). A new monitor gives it a session with a new name, which
    would otherwise be free to trade.
    """
    state = PlanLogFold().extend(record.payload for record in history.stream_records(COMMAND, plans.STREAM))
    successors = {
        name_token_session(token, monitor): [
            name_token_session(token, other) for other in new.facts.monitors if other not in old.facts.monitors
        ]
        for token in state.tokens
        for monitor in old.facts.monitors
    }
    plan: list[Payload] = []
    for name, disabled in state.disabled.items():
        for successor in successors.get(name, ()):
            record = state.sessions[name]
            plan.append(replace(record, session=replace(record.session, comp_id=successor)))
            plan.append(replace(disabled, session=successor))
    if plan:
        records.payloads[COMMAND, plans.STREAM] += map(encode, [*plan, plans.PlanCommitted(len(plan))])
    for partition in PartitionKind.SYMBOL.select(history.partitions):
        pending = records.payloads.get((partition, PENDING_STREAM), [])
        for name, switch in _find_session_kills([*_read_commands(history, partition), *pending]).items():
            for successor in successors.get(name, ()):
                records.payloads[partition, PENDING_STREAM].append(encode(replace(switch, name=successor)))


def _read_commands(history: MovableHistory, partition: str) -> list[bytes]:
    """Return the operator's commands in a symbol partition, in their order."""
    streams = filter(is_command_stream, history.partitions[partition].stream_ends)
    found = (record for stream in streams for record in history.stream_records(partition, stream))
    return [record.payload for record in sorted(found, key=lambda record: record.position)]


def _find_session_kills(commands: Iterable[bytes]) -> dict[str, KillSwitchSet]:
    """Return the kill switches of sessions that these commands leave active, by session."""
    switches = (it for it in map(decode_operator_command, commands) if isinstance(it, KillSwitchSet))
    latest = {switch.name: switch for switch in switches if switch.scope is KillScope.SESSION}
    return {name: switch for name, switch in latest.items() if switch.active}
