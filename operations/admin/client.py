"""`ordinal admin`: the operator steers a running venue by records that say who, when and why.

Each command is checked against what the venue was told, published as the operator, and done when it is settled and the
one that it is for has answered: a matcher on its tape, a gateway by its facts.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from exchange.records.codec import encode
from exchange.records.kinds import Kind
from exchange.records.partitions import COMMAND, SESSION
from exchange.records.platform import damage
from exchange.records.platform.passwords import password_set
from exchange.records.positions import Nanoseconds, Position
from exchange.records.trading import operator_commands, reference_data
from exchange.records.trading.operator_commands import (
    cancel_on_behalf,
    instrument_halted,
    instrument_resumed,
    session_reset,
)
from exchange.records.trading.reference_data import (
    InstrumentAdded,
    ParticipantAdded,
    SessionAdded,
    instrument_added,
    participant_added,
    session_added,
    session_removed,
)
from exchange.records.trading.reject_reasons import RejectReason
from exchange.streams.local.replication.accepted_loss import AcceptedLoss, leave_decision
from exchange.streams.local.replication.repair import own_copy
from exchange.streams.local.storage.disk import DISK
from exchange.streams.local.storage.log_reader import log_directory
from exchange.streams.log_error import LogError
from exchange.symbol_partition.order_rules import LONGEST_PAYLOAD
from exchange.symbol_partition.reference_data import ReferenceData
from exchange.telemetry.status import ProcessStatus
from operations.admin.activation import Pair, activate
from operations.admin.operator_peer import PATIENCE_S, OperatorPeer, operator_peer
from operations.admin.quarantine import Place, quarantine
from operations.admin.reference_data import News, read_entries
from operations.admin.segment_damage import find_unaccepted_damage
from operations.config.checks import check_names
from operations.config.drop_copy_scopes import scope_of
from operations.config.loader import read_table
from operations.config.process_plan import run_dir, sequencer_dir
from operations.config.tables import InstrumentTable, ParticipantTable, SessionTable, Table
from operations.config.venue import Venue
from operations.errors import CheckFailedError, ConfigFaults, UnreachableError, UsageError
from operations.history.venue_log import OTHER_DATA, parse_order_id, partitions_changed, sequencer_status
from operations.monitoring.status_poller import StatusPoller

_POLL_S = 0.02
_COMMANDS = operator_commands.STREAM
_REFDATA = reference_data.STREAM


@dataclass(frozen=True, slots=True)
class Signature:
    """Who commands and why, as every record of the command says it."""

    who: str
    why: str


def accept_loss(venue: Venue, data_dir: Path, signature: Signature) -> str:
    """Leave the decision for the next start. UsageError when the log is there, or that of one of several sequencers.

    What followed from lost records would go on without them: its positions are taken, and nobody could be told anew.

    UnreachableError where nobody has ever started a venue: no start would find the decision.
    """
    if not run_dir(data_dir).is_dir():
        raise UnreachableError(f"{data_dir.resolve()}: no venue has run here; {OTHER_DATA}")
    directories = [sequencer_dir(venue, data_dir, process.name) for process in venue.of_family("sequencer")]
    lost = [directory for directory in directories if _is_lost(directory)]
    there = ", ".join(str(log_directory(directory)) for directory in directories if directory not in lost)
    if not lost:
        raise UsageError(f"{there}: the log is there; allowed: when it is gone")
    if there:
        gone = ", ".join(str(log_directory(directory)) for directory in lost)
        raise UsageError(f"{gone}: gone, and {there} has what followed from it; allowed: when that is moved away, too")
    for directory in lost:
        leave_decision(directory, AcceptedLoss(Nanoseconds(time.time_ns()), signature.who, signature.why))
    return f"loss accepted: the next start on {data_dir.resolve()} goes on with the longest log that is left"


def _is_lost(data_dir: Path) -> bool:
    try:
        held = own_copy(data_dir)
    except LogError as error:
        raise UsageError(f"{error}; allowed: when {log_directory(data_dir)} is moved away") from error
    return not (held.starts and held.whole)


class AdminClient:
    """The operator's place at a running venue. Every method is one command; its answer says what happened, and where.

    Raises UsageError for what can be seen to be wrong before anything is published, CheckFailedError for what was
    published and then rejected or not answered.
    """

    def __init__(self, venue: Venue, data_dir: Path, signature: Signature, peer: OperatorPeer) -> None:
        self._venue = venue
        self._data_dir = data_dir
        self._signature = signature
        self._peer = peer
        self._gateways = [gateway.name for gateway in venue.of_family("gateway")]

    # --- commands that matchers obey

    async def halt(self, symbol: str) -> str:
        """Nothing enters the instrument's book until it is resumed."""
        partition = await self._partition_of(symbol)
        position = await self._command(partition, instrument_halted(symbol, *self._signed))
        return f"{symbol} halted: {_place(partition, position)}"

    async def resume(self, symbol: str) -> str:
        """The instrument trades again."""
        partition = await self._partition_of(symbol)
        position = await self._command(partition, instrument_resumed(symbol, *self._signed))
        return f"{symbol} resumed: {_place(partition, position)}"

    async def cancel(self, order_id: str) -> str:
        """End an order on behalf of its member."""
        partition, named = parse_order_id(self._venue, order_id)
        position = await self._command(partition, cancel_on_behalf(named, *self._signed))
        return f"{order_id} canceled: {_place(partition, position)}"

    async def _partition_of(self, symbol: str) -> str:
        symbols: dict[str, str] = {}
        for partition in self._venue.symbol_partitions:
            entries = await self._published(partition)
            symbols |= {entry.symbol: partition for entry in entries if isinstance(entry, InstrumentAdded)}
        if symbol not in symbols:
            raise UsageError(f"no instrument {symbol}; allowed: {', '.join(symbols)}")
        return symbols[symbol]

    async def _command(self, partition: str, command: Sequence[Any]) -> Position:
        """Publish a command and wait for the matcher; the command's position. A rejection is a CheckFailedError."""
        payload = _encoded(command)
        await self._peer.open(partition, _COMMANDS)
        publication = await self._peer.publish(partition, _COMMANDS, [payload], asks_matcher=True)
        (position,), answer = publication.positions, publication.answer
        assert answer is not None
        if answer[0] == Kind.COMMAND_REJECTED:
            reject_reason, detail = RejectReason(answer[4]), answer[5]
            raise CheckFailedError(f"rejected: {reject_reason.name} ({detail}): {_place(partition, position)}")
        assert answer[0] != Kind.INPUT_REJECTED, "a matcher did not understand the operator"
        return position

    # --- reference data

    async def add_instrument(self, table: dict[str, Any]) -> str:
        """An instrument begins to trade. `table` has the keys of an `[[instrument]]` of the config."""
        symbol = table["symbol"]
        instrument = self._checked(InstrumentTable, table, f"instrument[{symbol}]", "instruments")
        published = await self._published_everywhere()
        for partition, entries in published.items():
            if any(isinstance(entry, InstrumentAdded) and entry.symbol == symbol for entry in entries):
                raise UsageError(f"instrument[{symbol}]: trades in {partition} already; allowed: a new symbol")
        entry = instrument_added(symbol, instrument.units, instrument.largest_order, instrument.band, *self._signed)
        return f"{symbol} added: {await self._publish({instrument.partition: [entry]})}"

    async def add_participant(self, table: dict[str, Any]) -> str:
        """A participant may trade in every symbol partition. `table` has the keys of a `[[participant]]`.

        What an earlier command, cut short, has left out is added.
        """
        name = table["name"]
        participant = self._checked(ParticipantTable, table, f"participant[{name}]", "participants")
        entry = participant_added(name, participant.user_partition, *self._signed)
        missing: dict[str, list[ReferenceData]] = {}
        for partition, entries in (await self._published_everywhere()).items():
            held = [found for found in entries if isinstance(found, ParticipantAdded) and found.participant == name]
            if any(found.user_partition != participant.user_partition for found in held):
                text = f"is told in {held[0].user_partition}; allowed: the user partition that it has"
                raise UsageError(f"participant[{name}]: {text}")
            if not held:
                missing[partition] = [entry]
        if not missing:
            raise UsageError(f"participant[{name}]: is there already; allowed: a new name")
        return f"{name} added: {await self._publish(missing)}"

    async def add_session(self, table: dict[str, Any], password_hash: str) -> str:
        """A FIX session may log on. `table` has the keys of a `[[session]]`."""
        name = table["comp_id"]
        published = await self._published_everywhere()
        # A participant of one partition alone was added by a command that was cut short.
        known = [
            {entry.participant: entry for entry in entries if isinstance(entry, ParticipantAdded)}
            for entries in published.values()
        ]
        participants = tuple(
            ParticipantTable(name=entry.participant, user_partition=entry.user_partition)
            for entry in known[0].values()
            if all(entry.participant in others for others in known)
        )
        running = await self._sessions()
        others = tuple(_table_of(other) for other in running.values() if other["name"] != name)
        session = self._checked(
            SessionTable, table, f"session[{name}]", "sessions", participants=participants, others=others
        )
        added = {entry.session for entry in _all(published) if isinstance(entry, SessionAdded)}
        if name in added or name in running:
            raise UsageError(f"session[{name}]: is there already; allowed: a new comp_id")
        entries: list[News] = [
            session_added(name, session.participant, session.purpose, password_hash, *self._signed, session.options)
        ]
        if session.purpose == "drop_copy":
            accounts = {account.name: account.participant for account in self._venue.accounts}
            owners = {other.comp_id: other.participant for other in others}
            entries.insert(0, scope_of(name, session.options, accounts, owners, self._venue.projections, *self._signed))
        return f"{name} may log on: {await self._publish({session.home_partition: entries})}"

    async def remove_session(self, name: str) -> str:
        """A session that was added may log on no more, until it is added again."""
        if any(session.comp_id == name for session in self._venue.sessions):
            text = "the config has it; allowed: to take it out there and start the venue again"
            raise UsageError(f"session[{name}]: {text}")
        published = await self._published_everywhere()
        homes = {
            entry.session: partition
            for partition, entries in published.items()
            for entry in entries
            if isinstance(entry, SessionAdded)
        }
        if name not in homes:
            raise UsageError(f"no session {name} was added; allowed: {', '.join(homes) or 'none, for none was'}")
        return f"{name} removed: {await self._publish({homes[name]: [session_removed(name, *self._signed)]})}"

    def _checked(
        self,
        model: type[Any],
        table: dict[str, Any],
        key: str,
        field: str,
        others: tuple[Table, ...] = (),
        **known: Any,
    ) -> Any:
        """The table, held to the rules of a config that has no other of its kind but `others`."""
        faults = ConfigFaults("admin")
        read = read_table(model, table, key, faults)
        faults.raise_if_any()
        alone: dict[str, Any] = (
            {"instruments": (), "participants": (), "sessions": ()} | known | {field: (read, *others)}
        )
        check_names(replace(self._venue, **alone), faults)
        faults.raise_if_any()
        return read

    async def _published(self, partition: str) -> list[ReferenceData]:
        return read_entries(self._venue, partition, await self._peer.read(partition, _REFDATA))

    async def _published_everywhere(self) -> dict[str, list[ReferenceData]]:
        """The reference data of every partition, to which nobody else can add until this command has ended."""
        for partition in self._venue.symbol_partitions:
            await self._peer.open(partition, _REFDATA)
        return {partition: await self._published(partition) for partition in self._venue.symbol_partitions}

    async def _publish(self, entries: Mapping[str, Sequence[News]]) -> str:
        """Publish reference data and wait until the gateways go by it; where the records stand."""
        payloads = {partition: [_encoded(entry) for entry in added] for partition, added in entries.items() if added}
        publications = await asyncio.gather(
            *(self._peer.publish(partition, _REFDATA, added) for partition, added in payloads.items())
        )
        places = ", ".join(
            _place(partition, position)
            for partition, publication in zip(payloads, publications, strict=True)
            for position in publication.positions
        )
        sessions = {entry.session for entry in _all(entries) if isinstance(entry, SessionAdded)}
        ends = {partition: self._peer.end(partition, _REFDATA) for partition in payloads}
        await self._until_gateways(
            places,
            lambda status: (
                all(status["refdata"].get(partition, 0) >= end for partition, end in ends.items())
                and sessions <= {session["name"] for session in status["sessions"]}
            ),
        )
        return places

    # --- what decoders obey, whatever their input says

    async def quarantine(self, partition: str, position: int, decoder: str) -> str:
        """A record that crashes decoders is rejected unread."""
        place = Place(decoder, partition, position)
        return await quarantine(self._venue, self._data_dir, self._peer, place, *self._signed)

    async def activate(self, kind: str, partition: str, version: str) -> str:
        """The installed version of a decoder takes over from the one that runs."""
        return await activate(self._venue, self._data_dir, self._peer, Pair(kind, partition), version, *self._signed)

    # --- commands on the log

    async def accept_damage(self, file: Path) -> str:
        """Accept the loss of a sealed segment's damaged ranges. The decision is settled before it takes effect."""
        ranges = find_unaccepted_damage(self._data_dir, file)
        name = str(ranges[0].segment.path.relative_to(self._data_dir))
        payloads = [
            _encoded(damage.DamageAccepted(Kind.DAMAGE_ACCEPTED, name, lost.offset, lost.end, *self._signed))
            for lost in ranges
        ]
        await self._peer.open(COMMAND, damage.STREAM)
        publication = await self._peer.publish(COMMAND, damage.STREAM, payloads)
        for lost in ranges:
            lost.accept(DISK)
        size = sum(lost.end - lost.offset for lost in ranges)
        return f"loss of {size} bytes in {name} accepted: {_place(COMMAND, publication.positions[0])}"

    # --- commands that gateways obey

    async def change_password(self, name: str, password_hash: str) -> str:
        """A FIX session has another password, from its next Logon on."""
        first_password = (await self._session(name))["first_password"]
        payload = _encoded(password_set(name, password_hash, first_password, *self._signed))
        publication = await self._peer.publish(SESSION, await self._peer.claim_passwords(name), [payload])
        return f"{name} has another password: {_place(SESSION, publication.positions[0])}"

    async def reset_session(self, name: str) -> str:
        """Both numberings of a FIX session begin again at 1."""
        partition = (await self._session(name))["home_partition"]
        payload = _encoded(session_reset(name, *self._signed))
        await self._peer.open(partition, _COMMANDS)
        publication = await self._peer.publish(partition, _COMMANDS, [payload])
        place, end = _place(partition, publication.positions[0]), self._peer.end(partition, _COMMANDS)
        # A gateway that has just started does not know yet how far the commands had come before it.
        await self._until_gateways(place, lambda status: (status["operator"][partition] or 0) >= end)
        return f"{name} begins again at 1: {place}"

    async def _session(self, name: str) -> ProcessStatus:
        """What the gateways say of a session. UsageError when none has it."""
        sessions = await self._sessions()
        if name not in sessions:
            raise UsageError(f"no session {name}; allowed: {', '.join(sessions)}")
        return sessions[name]

    async def _sessions(self) -> dict[str, ProcessStatus]:
        """What the gateways say of their sessions, by name. UnreachableError when none answers."""
        answers = await self._ask_gateways()
        if not answers:
            raise UnreachableError(f"{', '.join(self._gateways)}: no answer; nothing was published")
        return {session["name"]: session for status in answers for session in status["sessions"]}

    async def _ask_gateways(self) -> list[ProcessStatus]:
        """The facts of those that answer."""
        poller = StatusPoller(run_dir(self._data_dir), self._gateways)
        await poller.poll_once()
        return [polled.status for polled in poller.latest.values() if polled.status is not None]

    async def _until_gateways(self, place: str, follows: Callable[[ProcessStatus], bool]) -> None:
        """Wait until the gateways that run have taken what stands at `place`. Others learn it when they start."""
        deadline = time.monotonic() + PATIENCE_S
        while time.monotonic() < deadline:
            answers = await self._ask_gateways()
            if answers and all(map(follows, answers)):
                return
            await asyncio.sleep(_POLL_S)
        late = f"{', '.join(self._gateways)} has not taken it in {PATIENCE_S:g} s"
        raise CheckFailedError(f"published, and {late}. It will when it runs: do not repeat it: {place}")

    @property
    def _signed(self) -> tuple[str, str]:
        return self._signature.who, self._signature.why


@asynccontextmanager
async def operator_desk(venue: Venue, data_dir: Path, signature: Signature) -> AsyncIterator[AdminClient]:
    """The desk at a running venue. UnreachableError when it does not run."""
    status = await sequencer_status(venue, data_dir)
    if status is None:
        raise UnreachableError(f"{data_dir}: the venue does not run; nothing was published")
    if {partition["name"] for partition in status["partitions"]} != venue.partitions.keys():
        # Whoever were told of a partition that nobody runs would die of it.
        raise partitions_changed(venue, status)
    async with operator_peer(venue, data_dir) as peer:
        yield AdminClient(venue, data_dir, signature, peer)


def _table_of(session: ProcessStatus) -> SessionTable:
    """A session that runs, as the config would have it."""
    names = {"comp_id": session["name"]} | {key: session[key] for key in ("participant", "purpose", "home_partition")}
    return SessionTable(**names)


def _encoded(record: Sequence[Any]) -> bytes:
    """The payload, short enough for a matcher to read."""
    try:
        payload = encode(record)
    except UnicodeEncodeError as error:
        raise UsageError("--by, --why: not text; allowed: UTF-8") from error
    if len(payload) > LONGEST_PAYLOAD:
        raise UsageError(f"--by, --why: {len(payload) - LONGEST_PAYLOAD} bytes too long; allowed: a shorter text")
    return payload


def _all(entries: Mapping[str, Sequence[News]]) -> Iterable[News]:
    return (entry for added in entries.values() for entry in added)


def _place(partition: str, position: int) -> str:
    return f"{partition} position {position}"
