"""How a gateway takes a FIX session over, from nobody or from a gateway that is gone, and lets it go again.

Everything it needs stands in the streams: nothing that any gateway remembers is used (architecture, sessions: owners).
"""

import asyncio
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from exchange.hosting.process_config import SessionEntry
from exchange.records.codec import decode, encode
from exchange.records.kinds import Kind
from exchange.records.partitions import SESSION
from exchange.records.platform.session_journal import SessionState, StateChangeReason
from exchange.records.positions import Epoch
from exchange.records.trading.order_entry import MassRequest, is_request, order_stream
from exchange.streams.local.client import ClaimRejectedError, StreamClient, persistently
from exchange.streams.local.protocol.wire import ClaimRejectReason
from exchange.streams.local.stream_writer import OwnedWriter
from exchange.streams.log_error import HistoryRemovedError
from exchange.telemetry.log import logger
from gateway.clock import instant
from gateway.fix.dictionary.wire_format import CANONICAL, WireFormat, rendering_of
from gateway.fix.limits import Limits
from gateway.fix.session.session import Numbers, Session, SessionSettings
from gateway.sessions.context import OwnedSession
from gateway.sessions.journal import JournalState, Resets, SessionJournal, recover
from gateway.sessions.journal_reader import read_records, tail
from gateway.sessions.mass_requests import MassRequests

_CLAIM_AGAIN_S = 0.02
_LEAVING_S = 0.5
"""So long a session may still be on its way out at another gateway."""
_TARGETS = MassRequest._fields.index("targets")
_FIRST_LOOK = 1
log = logger()


class SessionAcquirer:
    """Takes sessions over for one gateway. `clients` are by partition."""

    def __init__(
        self,
        comp_id: str,
        clients: Mapping[str, StreamClient],
        symbol_partitions: tuple[str, ...],
        limits: Limits,
        application_types: frozenset[bytes],
    ) -> None:
        self._comp_id = comp_id
        self._clients = clients
        self.symbol_partitions = symbol_partitions
        self._limits = limits
        self._application_types = application_types

    async def take(
        self,
        entry: SessionEntry,
        present: Mapping[str, int],
        resets: Resets,
        begin_string: str = CANONICAL.begin_string,
        is_wanted: bool = True,
    ) -> OwnedSession:
        """Make the session this gateway's, for a client of the version that `begin_string` says.

        If it `is_wanted`, a gateway that has it looks whether its client is still there.
        A new one is owed what follows `present`, the ends of its user streams, and obeys what follows `resets`.
        Raises ClaimRejectedError when another gateway has it.
        """
        writer = await self._claim(entry.comp_id, is_wanted)
        try:
            return await self._go_on(entry, writer, present, resets, begin_string)
        except BaseException:
            self._clients[SESSION].yield_stream(writer)
            raise

    async def _go_on(
        self, entry: SessionEntry, writer: OwnedWriter, present: Mapping[str, int], resets: Resets, begin_string: str
    ) -> OwnedSession:
        """From where the journal and the order streams say that the session stands."""
        standing, occasion = await self._standing(entry, writer, present)
        if not writer.next:
            standing.obey(resets)
        wire_format = rendering_of(begin_string, entry.options.dialect, entry.options.time_decimals)
        if standing.wire_format.begin_string == begin_string or standing.is_fresh:
            standing.wire_format = wire_format  # the last owner's config may have said otherwise
        orders = await self._orders_of(entry, writer.fencing_token, self.symbol_partitions)
        behind = {name: await self._behind(name, orders[name], standing) for name in orders}
        journal = SessionJournal(standing, writer.next, self._epoch)
        self._clients[SESSION].stage(writer, [journal.say(occasion)])
        writer.on_resumed = partial(self._resume, journal)
        sequenced = {fields[2] for records in behind.values() for fields in records}
        requests = MassRequests(entry.comp_id, self._limits.mass_answer_s)
        requests.restore(tuple(standing.mass_requests), instant().monotonic)
        await self._complete_mass_requests(requests, standing.asked, behind, orders)
        owned = OwnedSession(
            self._fix_session(entry, standing.numbers, wire_format), journal, writer, orders, sequenced, requests
        )
        await self.own_orders(entry, owned)  # the venue may have grown meanwhile
        if writer.lost:  # while the sequencer was away, and nobody was told yet
            raise ClaimRejectedError(ClaimRejectReason.FENCED, f"{entry.comp_id} has another owner by now")
        return owned

    def _fix_session(self, entry: SessionEntry, numbers: Numbers, wire_format: WireFormat) -> Session:
        types, options = self._types_taken(entry), entry.options
        terms = SessionSettings(frozenset(b"%d" % tag for tag in options.ignored_tags), options.sequence_reset)
        comp_ids = self._comp_id.encode(), entry.comp_id.encode()
        return self._session_type(entry)(*comp_ids, types, numbers, self._limits, wire_format, terms)

    def _session_type(self, entry: SessionEntry) -> type[Session]:
        """What serves a session."""
        return Session

    def _types_taken(self, entry: SessionEntry) -> frozenset[bytes]:
        """The application messages that a session takes."""
        return self._application_types

    def _resume(self, journal: SessionJournal, writer: OwnedWriter) -> None:
        """The session partition has another epoch: what the journal lacked is on its way, and its numbers are right."""
        if journal.partition_epoch < self._epoch:
            journal.partition_epoch = self._epoch
            self._clients[SESSION].stage(writer, [journal.say(StateChangeReason.RESUMED)])

    @property
    def _epoch(self) -> Epoch:
        return self._clients[SESSION].epoch(SESSION) or Epoch(0)

    async def _claim(self, name: str, is_wanted: bool) -> OwnedWriter:
        """The journal of a session. Its last connection may have ended a moment ago, at another gateway.

        Just after a start of the sequencer it may still have one there: that shows within `owner_return_ms`.
        """
        patience = asyncio.get_running_loop().time() + _LEAVING_S
        while True:
            try:
                return await self._clients[SESSION].own(SESSION, name, acknowledged=True, is_wanted=is_wanted)
            except ClaimRejectedError as error:
                is_leaving = (
                    error.reject_reason == ClaimRejectReason.HELD and asyncio.get_running_loop().time() <= patience
                )
                if not is_leaving and error.reject_reason != ClaimRejectReason.RETURNING:
                    raise
            await asyncio.sleep(_CLAIM_AGAIN_S)

    async def _standing(
        self, entry: SessionEntry, writer: OwnedWriter, present: Mapping[str, int]
    ) -> tuple[JournalState, StateChangeReason]:
        payloads, lost = await tail(self._clients[SESSION], entry.comp_id, writer.next)
        if lost:
            return await self._reset_after_loss(entry, payloads, lost, writer.next), StateChangeReason.RESET
        if not payloads:
            return JournalState(1, read=dict(present), proven_read=dict(present)), StateChangeReason.OPENED
        standing, state, is_last = recover(payloads)
        if self._was_of_another(entry, standing):
            log.warning("session has another participant now", session=entry.comp_id, participant=entry.participant)
            anew = JournalState(standing.session_epoch + 1, read=dict(present), proven_read=dict(present))
            anew.proven_place, anew.obeyed = writer.next, standing.obeyed
            return anew, StateChangeReason.RESET
        if self._knows_all(state, is_last):
            return standing, StateChangeReason.OPENED
        standing.next_out += self._limits.unsettled_numbers + 1
        await self._mark_poss_resend(standing)
        log.warning("numbers passed over", session=entry.comp_id, next_out=standing.next_out)
        return standing, StateChangeReason.JUMPED

    async def _reset_after_loss(self, entry: SessionEntry, payloads: list[bytes], lost: int, end: int) -> JournalState:
        """Reset a session whose last `lost` journal records are unusable, because its sequence numbers are unknown."""
        standing = recover(payloads)[0] if payloads else JournalState()
        if self._was_of_another(entry, standing):
            standing = JournalState(standing.session_epoch, proven_place=end)
        # Each lost record may have been an application message, or a reset that used up a session epoch.
        standing.last_application = standing.next_out
        SessionJournal(standing, end, self._epoch).reset(standing.session_epoch + lost + 1)
        await self._mark_poss_resend(standing)
        log.warning("session reset after journal loss", session=entry.comp_id, records=lost)
        return standing

    async def _mark_poss_resend(self, standing: JournalState) -> None:
        """Send reports of all events so far with PossResend(97)=Y: the journal may not list all that were sent."""
        for partition in self.symbol_partitions:
            ask = partial(self._clients[partition].state, partition, ())
            _, standing.doubtful[partition], _, _ = await persistently(ask)

    def _was_of_another(self, entry: SessionEntry, standing: JournalState) -> bool:
        """Whether it last told of another participant, whose reports are nobody's business here: not even once more."""
        return any(stream.partition("/")[2] != entry.participant for stream in standing.read)

    def _knows_all(self, state: SessionState, is_last: bool) -> bool:
        """Whether the last owner cannot have used numbers that its journal lacks (architecture, epochs: numbers).

        It can have when the sequencer died after it: what the journal had not settled may be gone, though it was sent.
        """
        # While the sequencer is away it is not known whether it has lost anything.
        return 0 < self._epoch <= state.partition_epoch or (is_last and state.occasion == StateChangeReason.YIELDED)

    async def own_orders(self, entry: SessionEntry, owned: OwnedSession) -> dict[str, OwnedWriter]:
        """Claim a session's order streams in the symbol partitions where it has none yet, and return them."""
        lacking = [name for name in self.symbol_partitions if name not in owned.orders]
        gained = await self._orders_of(entry, owned.journal_writer.fencing_token, lacking)
        owned.orders |= gained
        return gained

    async def _orders_of(
        self, entry: SessionEntry, fencing_token: int, partitions: Sequence[str]
    ) -> dict[str, OwnedWriter]:
        stream = order_stream(entry.participant, entry.comp_id)
        claims = (self._clients[name].own(name, stream, fencing_token) for name in partitions)
        return dict(zip(partitions, await asyncio.gather(*claims), strict=True))

    async def _complete_mass_requests(
        self,
        requests: MassRequests,
        asked: int,
        behind: Mapping[str, Sequence[tuple[Any, ...]]],
        orders: Mapping[str, OwnedWriter],
    ) -> None:
        """A request that has reached some of its partitions goes to the others before anything newer.

        It is settled there before a Logon is answered: after a reset nobody would look for it. Those up to the number
        `asked` that `requests` lacks have been answered.
        """
        lacking: set[str] = set()
        reached: dict[tuple[Any, ...], set[str]] = {}
        for partition, records in behind.items():
            for fields in records:
                if fields[0] in (Kind.MASS_CANCEL, Kind.MASS_STATUS_REQUEST):
                    reached.setdefault(fields, set()).add(partition)
        for fields, partitions in sorted(reached.items(), key=lambda entry: entry[0][2]):
            payload = encode(fields)
            if fields[2] > asked:
                requests.ask(payload, instant().monotonic)
            for partition in fields[_TARGETS]:
                if partition not in partitions:
                    self._clients[partition].stage(orders[partition], [payload])
                    lacking.add(partition)
        for partition in lacking:
            await self._clients[partition].finished(orders[partition])

    async def _behind(self, partition: str, writer: OwnedWriter, standing: JournalState) -> list[tuple[Any, ...]]:
        """The member's messages behind the mark that an order stream holds: read back until one is at the mark."""
        messages: list[tuple[Any, ...]] = []
        end, count = int(writer.next), _FIRST_LOOK
        while end > 0:
            start = max(0, end - count)
            try:
                records = [
                    decode(payload)
                    async for payload in read_records(self._clients[partition], partition, writer.name, start, end)
                ]
            except HistoryRemovedError:
                if count == 1:
                    break  # what retention has removed was settled long ago
                count //= 2
                continue
            behind = [fields for fields in records if (fields[1], fields[2]) > (standing.session_epoch, standing.mark)]
            messages = [fields for fields in behind if is_request(fields)] + messages
            if not behind:
                break
            end, count = start, count * 8
        return messages

    async def leave(self, owned: OwnedSession, resets: Resets) -> None:
        """Let others have the session, once all that it has sent is settled, and `resets` are obeyed.

        Where the session stands is written down. Whatever goes wrong, others may have it.
        """
        client, journal, writer = self._clients[SESSION], owned.journal, owned.journal_writer
        try:
            for orders in tuple(owned.orders.values()):  # the venue may grow meanwhile
                await self._clients[orders.partition].finished(orders)
            owned.move_mark()
            reset = journal.obey(resets)
            if reset:
                log.info("session reset", session=writer.name, epoch=journal.standing.session_epoch)
            client.stage(writer, [*reset, journal.say(StateChangeReason.YIELDED)])
        finally:
            client.yield_stream(writer)
