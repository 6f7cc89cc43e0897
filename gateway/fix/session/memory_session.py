"""A client-side session that tracks its sent messages in memory, for the lifetime of the process."""

from collections.abc import Sequence
from typing import NamedTuple

from gateway.fix.codec.fields import Fields, FieldViolation
from gateway.fix.dictionary.wire_format import CANONICAL, WireFormat
from gateway.fix.instant import Instant
from gateway.fix.limits import DEFAULT_LIMITS, Limits
from gateway.fix.session.events import Event, ResendRequested, ResetReceived
from gateway.fix.session.outbound_references import ADMINISTRATIVE, OutboundReferences
from gateway.fix.session.sent_messages import ReportsSent, SeqNumsReset
from gateway.fix.session.session import SequenceState, Session, SessionSettings


class Reference(NamedTuple):
    """The location of an application message in the driver's store. The driver defines both numbers."""

    stream: int
    position: int


class ResendItem(NamedTuple):
    """An application message to resend, first sent at `sending_time` (nanoseconds UTC).

    `generation` identifies the connection and sequence index of the request. An item is dropped when either changes.
    """

    generation: int
    msg_seq_num: int
    reference: Reference
    sending_time: int


class MemorySession(Session):
    """A Session that can resend its latest `capacity` messages, and gap-fills older ones.

    FIX allows a client to gap-fill orders that it considers stale (FIX 4.4 vol. 2, Resend Request).
    """

    def __init__(
        self,
        our_comp_id: bytes,
        their_comp_id: bytes,
        application_types: frozenset[bytes],
        numbers: SequenceState = SequenceState(),  # noqa: B008
        limits: Limits = DEFAULT_LIMITS,
        wire_format: WireFormat = CANONICAL,
        capacity: int = 100_000,
        settings: SessionSettings = SessionSettings(),  # noqa: B008
    ) -> None:
        super().__init__(our_comp_id, their_comp_id, application_types, numbers, limits, wire_format, settings)
        self._references = OutboundReferences(capacity)
        self._fetched = 0

    def send_application(self, msg_type: bytes, body: bytes, stream: int, position: int, now: Instant) -> int:
        """Send one application message, as `send_applications` does, and return its MsgSeqNum."""
        self.send_applications(stream, (position,), ((msg_type, body),), now)
        return self.next_out - 1

    def next_resend_chunk(self, count: int) -> Sequence[ResendItem]:
        """Return up to `count` further messages to resend; none if all were returned or no resend is active.

        The driver may load the messages asynchronously, but must pass them to `resend_item` in order.
        """
        self._index_sent()
        requested = self.next_resend()
        items: list[ResendItem] = []
        if requested is None:
            return items
        number = max(requested.begin, self._fetched, self._references.oldest)
        while number <= requested.end and len(items) < count:
            sent = self._references.at(number)
            if sent is not None:
                reference = Reference(sent.stream, sent.position)
                items.append(ResendItem(requested.generation, number, reference, sent.sending_time))
            number += 1
        self._fetched = number
        return items

    def resend_item(self, item: ResendItem, msg_type: bytes, body: bytes, now: Instant) -> bool:
        """Resend one item, with any gap fills before and after it.

        Return False if the requesting connection has closed. Raises ValueError if the item is out of order.
        """
        if not self.resend(item.generation, item.msg_seq_num, item.sending_time, msg_type, body, now):
            return False
        self._gap_fill_empty_ranges(now)
        return True

    def _gap_fill_empty_ranges(self, now: Instant) -> None:
        """Gap-fill the pending ranges that have no application message left."""
        self._index_sent()
        while (requested := self.next_resend()) is not None:
            if self._references.last_application(max(requested.begin, self._references.oldest), requested.end):
                return
            self.end_resend(requested.generation, now)
            self._fetched = 0

    def _on_resend_request(self, msg_seq_num: int, fields: Fields, now: Instant, events: list[Event]) -> None:
        known = len(events)
        super()._on_resend_request(msg_seq_num, fields, now, events)
        self._gap_fill_empty_ranges(now)
        if not self.resending and not self.close_expected:
            events[known:] = [event for event in events[known:] if not isinstance(event, ResendRequested)]

    def _on_reset_logon(self, parsed: Fields | FieldViolation, now: Instant, events: list[Event]) -> None:
        super()._on_reset_logon(parsed, now, events)
        if events and isinstance(events[-1], ResetReceived):
            events[-1:] = self.accept_logon(now)  # a client has no journal to wait for

    def disconnected(self) -> None:
        """See Session."""
        super().disconnected()
        self._fetched = 0

    def _index_sent(self) -> None:
        for entry in self.drain_sent():
            if isinstance(entry, ReportsSent):
                self._references.add_applications(entry.stream, entry.positions, entry.sending_time)
            elif isinstance(entry, SeqNumsReset):
                self._references.clear()
            else:
                self._references.add(ADMINISTRATIVE, 0, entry.sending_time)

    def _reset_seq_nums(self) -> int:
        self._fetched = 0
        return super()._reset_seq_nums()
