"""Commits plans to the plan log, and then reconciles the partitions with that log (decision 124).

To reconcile is to publish to each partition the reference data that the plan log has and the partition lacks. It is
idempotent, so any writer can complete the plan of a writer that has died.
"""

import asyncio
import time
import zlib
from array import array
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from msgspec import structs

from exchange.hosting.releases import explain_outdated, is_outdated
from exchange.records.codec import Payload, encode, try_decode
from exchange.records.ledger.operations import DefineAsset, decode_ledger_refdata
from exchange.records.partitions import CLEARING, COMMAND
from exchange.records.positions import Position
from exchange.records.tables import InvalidKeysError, Problem
from exchange.records.trading import operator_commands, plans, reference_data
from exchange.records.trading.operator_commands import KillSwitchSet, decode_operator_command
from exchange.records.trading.plans import NoticesSent, PlanCommitted, PlanRecord, decode_plan_record
from exchange.records.trading.reference_data import (
    CONFIG,
    InstrumentSet,
    RefdataRecord,
    decode_reference_data,
)
from exchange.reference.venue_state import PlanBuffer, VenueState
from ordinal.admin.controls.halts import LossWatch, explain_halt, is_closed_by_loss, lock_halts
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.plans.instrument_move import carry_instruments
from ordinal.admin.plans.notices import Notice, publish_notices, write_notices
from ordinal.admin.plans.plan import (
    Change,
    Plan,
    Wanted,
    find_missing_ledger_records,
    find_missing_records,
    name_entity,
    plan_changes,
)
from ordinal.admin.plans.token_authors import TokenAuthors
from ordinal.admin.queries.ledger_accounts import read_scales
from ordinal.admin.queries.log_queries import LogQueries
from ordinal.admin.stream_summary import StreamSummary
from ordinal.config.deployment import Deployment
from ordinal.config.entity_checks import resolve_scales
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, UnreachableError

WILL_COMPLETE = "The venue will complete it"


def refuse_outdated(venue: Venue, state: VenueState) -> None:
    """Raise UnreachableError if the venue cannot open yet. Its old release may not decode a command's records."""
    if is_outdated(state):
        raise UnreachableError(f"{venue.file}: {explain_outdated(state.rules)}; nothing was published")


class StreamFold(StreamSummary[VenueState]):
    """The venue state that a stream's records build up. `update` raises CheckFailedError for an unknown record."""

    _slice_records = None
    """None, so that an update never yields midway. Other tasks read `state`, and must not see it half rebuilt."""

    def __init__(self, partition: str, stream: str, decode: Callable[[bytes], PlanRecord | DefineAsset | None]) -> None:
        super().__init__(partition, stream, VenueState)
        self.changed: list[str] = []
        """A log of the names of the entities that may have changed in `state`. A name is appended for each change."""
        self._decode = decode

    def _reset(self) -> None:
        super()._reset()
        self.changed += dict.fromkeys(self.changed)

    def _apply(self, payload: bytes) -> None:
        record = self._decode(payload)
        if record is None:
            problem = f"{self._partition} holds reference data that this version cannot read"
            raise CheckFailedError(f"{problem}; install the latest release that has run this venue")
        self._add(record)

    def _add(self, record: PlanRecord | DefineAsset) -> None:
        assert not isinstance(record, PlanCommitted | NoticesSent)
        self._change(record)

    def _change(self, record: RefdataRecord | DefineAsset) -> None:
        self.state.apply(record)
        self.changed.append(name_entity(record))


class PlanLogFold(StreamFold):
    """The entities that the committed plans define."""

    def __init__(self) -> None:
        super().__init__(COMMAND, plans.STREAM, decode_plan_record)
        self.unsent: list[Notice] = []
        """The news that is still to be published: that of the plans after the latest NoticesSent record."""
        self.token_authors = TokenAuthors()
        self.checksums = array("I", [0])
        """For each end up to the current one, a checksum of the records before it."""
        self._buffer = PlanBuffer()

    def _reset(self) -> None:
        super()._reset()
        self.unsent, self._buffer = [], PlanBuffer()
        self.token_authors, self.checksums = TokenAuthors(), array("I", [0])

    def _apply(self, payload: bytes) -> None:
        super()._apply(payload)
        self.checksums.append(zlib.crc32(payload, self.checksums[-1]))

    def _add(self, record: PlanRecord | DefineAsset) -> None:
        assert not isinstance(record, DefineAsset)
        if isinstance(record, NoticesSent):
            self.unsent = []
        for committed in self._buffer.add(record):
            self.unsent += write_notices(self.state, committed)
            self.token_authors.apply(committed, self.end)
            self._change(committed)


@dataclass(slots=True)
class Published:
    """What a reconciliation has published: the records and their positions, by partition."""

    records: dict[str, list[Payload]] = field(default_factory=dict)
    positions: dict[str, list[Position]] = field(default_factory=dict)


class VenueWriter:
    """Changes the venue's entities.

    Each change uses its own peer, which holds the claim of the plan log until the peer is closed. Call `claim` before
    `plan`, `plan_with_halts`, `commit` and `reconcile`.
    """

    def __init__(self, venue: Venue, data_dir: Path, queries: LogQueries | None = None) -> None:
        self.queries = queries or LogQueries(Deployment(venue, data_dir))
        self._venue = venue
        self._data_dir = data_dir
        self.log = PlanLogFold()
        self.folds = {
            name: StreamFold(name, reference_data.STREAM, decode_reference_data) for name in venue.symbol_partitions
        }
        self._ledger = StreamFold(CLEARING, reference_data.STREAM, partial(try_decode, decode_ledger_refdata))
        self._losses = [LossWatch(name) for name in venue.symbol_partitions]
        self._agreed: dict[str, tuple[int, int]] = {}
        """By partition, the lengths of `log.changed` and of the partition's `changed` when the two last agreed."""

    async def claim(self, peer: OperatorPeer) -> VenueState:
        """Fence every other writer, and return the venue's state. Raises UnreachableError, also for outdated rules."""
        await peer.claim(COMMAND, plans.STREAM)
        state = await self.log.update(peer)
        refuse_outdated(self._venue, state)
        return state

    async def plan(self, wanted: Wanted, who: str = CONFIG, why: str = "") -> Plan:
        """Plan a change. Raises InvalidKeysError with every problem."""
        state, facts = self.log.state, self._venue.facts
        new_assets = resolve_scales(state, wanted.entities, facts).keys() - state.assets.keys()
        # A ledger operation may have defined one of the new assets already, with a scale of its own.
        if facts.has_ledger and new_assets and not state.is_new:
            facts = replace(facts, booked_scales=await read_scales(self.queries))
        return plan_changes(state, wanted, facts, int(time.time()), who, why)

    async def plan_with_halts(self, peer: OperatorPeer, wanted: Wanted, who: str, why: str) -> Plan:
        """Plan a change of a running venue. Call `reconcile` first.

        Raises InvalidKeysError as `plan` does, and also if the change would cancel the orders of an instrument that is
        not halted.
        """
        plan, problems = await self.plan(wanted, who, why), []
        halted = await lock_halts(peer, {interruption.partition for interruption in plan.interruptions})
        for symbol, _, changes in plan.interruptions:
            if symbol in halted:
                continue
            for key, _, old, new in changes:
                action = "delisting" if old is None else f"changing {old} to {new}"
                explanation = explain_halt(symbol)
                problems.append(Problem(key, f"{action} {explanation}", is_conflict=True))
        if problems:
            raise InvalidKeysError(problems)
        await self.halt_listings_after_loss(peer, plan)
        return plan

    async def halt_listings_after_loss(self, peer: OperatorPeer, plan: Plan) -> None:
        """Make new listings start halted, if the venue has had a data loss and has not resumed trading since.

        A listing is new if its partition lacks the instrument. The loss has halted only the instruments in the
        surviving log. The others must wait for the operator too, who may have to repeat kill switches that were lost.
        """
        held = {partition: (await fold.update(peer)).instruments for partition, fold in self.folds.items()}
        planned = {record.instrument.symbol: record for record in plan.records if isinstance(record, InstrumentSet)}
        listings = (self.log.state.instruments | planned).items()
        new = [it for symbol, it in listings if not it.halted and symbol not in held[it.instrument.partition]]
        if new and await is_closed_by_loss(peer, self._losses):
            plan.records += (structs.replace(record, halted=True) for record in new)
            plan.changes += (Change(f"instrument[{it.instrument.symbol}]", "halted after a data loss") for it in new)

    async def commit(self, peer: OperatorPeer, records: Sequence[RefdataRecord]) -> None:
        """Record a plan, and wait until it is durable. Raises CheckFailedError if the outcome is unknown."""
        if records:
            payloads = [*map(encode, records), encode(PlanCommitted(len(records)))]
            await peer.publish(COMMAND, plans.STREAM, payloads, repeatable=True)
            try:
                await self.log.update(peer)
            except (UnreachableError, ConnectionError) as error:
                raise CheckFailedError(f"recorded, but {COMMAND} then stopped responding. {WILL_COMPLETE}") from error

    async def is_reconciled(self, peer: OperatorPeer) -> bool:
        """Return whether every partition has all that is committed. This needs no claim."""
        state = await self.log.update(peer)
        if self.log.unsent:
            return False
        if self._venue.has_ledger and find_missing_ledger_records(state, await self._ledger.update(peer)):
            return False
        for partition, fold in self.folds.items():
            if self._find_missing(partition, await fold.update(peer)):
                return False
        return True

    async def reconcile(self, peer: OperatorPeer) -> Published:
        """Publish what each partition lacks, and wait until it is durable. Repeat this after any failure."""
        published = Published()
        if self._venue.has_ledger:
            find_for_ledger = partial(find_missing_ledger_records, self.log.state)
            await self._publish(peer, CLEARING, self._ledger, find_for_ledger, published)
        # A partition that does not respond must not keep the others from their records.
        steps = (self._reconcile_partition(peer, name, published) for name in self.folds)
        for outcome in await asyncio.gather(*steps, return_exceptions=True):
            if outcome is not None:
                raise outcome
        for partition, fold in self.folds.items():
            if arrivals := self._find_missing(partition, fold.state):
                await self._carry_arrivals(peer, partition, arrivals)
                await self._publish(peer, partition, fold, partial(self._find_missing, partition), published)
        await self._send_notices(peer)
        return published

    async def carry_positions(self, peer: OperatorPeer, source: str, only: str | None) -> None:
        """Copy the net positions and last prices again for the instruments that have left the partition `source`.

        A bust or a correction in the old partition changes them. `only` is the symbol of the trade, if that is known.
        This needs no claim.
        """
        left, listed = (await self.folds[source].update(peer)).delisted, (await self.log.update(peer)).instruments
        by_target: dict[str, list[str]] = {}
        for symbol in (it for it in left if only in (None, it)):
            if symbol in listed and (target := listed[symbol].instrument.partition) != source:
                by_target.setdefault(target, []).append(symbol)
        for target, symbols in by_target.items():
            await carry_instruments(peer, self.queries, symbols, [source], target, has_cl_ord_ids=False)

    def _find_missing(self, partition: str, held: VenueState) -> list[RefdataRecord]:
        """Return the records that a partition lacks.

        Only the entities that have changed since the partition last agreed with the plan log are compared, so that a
        change is no slower in a large venue.
        """
        logged, published, names = self.log.changed, self.folds[partition].changed, None
        if (agreed := self._agreed.get(partition)) is not None:
            logged_end, published_end = agreed
            names = dict.fromkeys(logged[logged_end:] + published[published_end:])
        missing = find_missing_records(self.log.state, partition, held, names)
        if not missing:
            self._agreed[partition] = len(logged), len(published)
        return missing

    async def _reconcile_partition(self, peer: OperatorPeer, partition: str, published: Published) -> None:
        """Publish all that a partition lacks, except the listings that must wait for their ClOrdIDs."""

        def find_missing(held: VenueState) -> list[RefdataRecord]:
            return [record for record in self._find_missing(partition, held) if not _is_arrival(record, held)]

        fold = self.folds[partition]
        if (await fold.update(peer)).is_new:
            await self._copy_kill_switches(peer, partition)
        await self._publish(peer, partition, fold, find_missing, published)

    async def _publish(
        self,
        peer: OperatorPeer,
        partition: str,
        fold: StreamFold,
        find_missing: Callable[[VenueState], Sequence[Payload]],
        published: Published,
    ) -> None:
        if not find_missing(await fold.update(peer)):
            return
        await peer.open(partition, reference_data.STREAM)
        # Stop if this writer has been fenced. Its successor may have committed a newer plan, and needs this stream to
        # publish it.
        peer.check_claim(COMMAND, plans.STREAM)
        records = find_missing(await fold.update(peer))
        confirmation = await peer.publish(partition, reference_data.STREAM, [*map(encode, records)], repeatable=True)
        published.records.setdefault(partition, []).extend(records)
        published.positions.setdefault(partition, []).extend(confirmation.positions)
        await fold.update(peer)

    async def _send_notices(self, peer: OperatorPeer) -> None:
        """Publish the news about committed plans.

        Call this only once the plans are in effect. A member that reads of a new contract description could otherwise
        trade against the resting orders that the change is about to cancel.
        """
        if self.log.unsent:
            await publish_notices(peer, self.log.state, self.log.unsent)
            await peer.publish(COMMAND, plans.STREAM, [encode(NoticesSent())], repeatable=True)
            await self.log.update(peer)

    async def _carry_arrivals(self, peer: OperatorPeer, target: str, arrivals: Iterable[RefdataRecord]) -> None:
        for symbol in (record.instrument.symbol for record in arrivals if isinstance(record, InstrumentSet)):
            sources = [name for name, fold in self.folds.items() if name != target and symbol in fold.state.delisted]
            await carry_instruments(peer, self.queries, [symbol], sources, target, has_cl_ord_ids=True)

    async def _copy_kill_switches(self, peer: OperatorPeer, target: str) -> None:
        """Copy the active kill switches to a new partition, before its reference data lets it accept orders."""
        active: dict[str, KillSwitchSet] = {}
        for partition, fold in self.folds.items():
            if partition != target and not (await fold.update(peer)).is_new:
                commands = map(decode_operator_command, (await peer.read_commands(partition)).values())
                latest = {command.target: command for command in commands if isinstance(command, KillSwitchSet)}
                active |= {name: command for name, command in latest.items() if command.active}
        if active:
            await peer.open(target, operator_commands.STREAM)
            await peer.publish(target, operator_commands.STREAM, [*map(encode, active.values())], repeatable=True)


def _is_arrival(record: RefdataRecord, held: VenueState) -> bool:
    return isinstance(record, InstrumentSet) and record.halted and record.instrument.symbol not in held.instruments
