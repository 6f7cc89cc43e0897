"""A session that remembers in memory what it has sent: a member's end, for as long as its program runs."""

from collections.abc import Sequence
from typing import NamedTuple

from gateway.fix.codec.fields import FieldFault, Fields
from gateway.fix.dictionary.wire_format import CANONICAL, WireFormat
from gateway.fix.instant import Instant
from gateway.fix.limits import DEFAULT_LIMITS, Limits
from gateway.fix.session.events import Event, ResendRequested, ResetReceived
from gateway.fix.session.outbound_references import ADMINISTRATIVE, OutboundReferences
from gateway.fix.session.sent_messages import NumberingBegan, ReportsSent
from gateway.fix.session.session import Numbers, Session


class Reference(NamedTuple):
    """An application message by where its driver keeps it: two numbers of the driver's choosing."""

    stream: int
    position: int


class ResendItem(NamedTuple):
    """One application message to send again, first sent at `sending_time` (nanoseconds UTC).

    `generation` names the connection and numbering that asked; a later one drops the item.
    """

    generation: int
    msg_seq_num: int
    reference: Reference
    sending_time: int


class MemorySession(Session):
    """See Session. Of its own messages it sends the newest `remembered` again, and covers all others.

    A member may do so: it knows best which of its old orders still make sense (FIX 4.4 vol. 2, Resend Request).
    """

    def __init__(
        self,
        our_comp_id: bytes,
        their_comp_id: bytes,
        application_types: frozenset[bytes],
        numbers: Numbers = Numbers(),  # noqa: B008
        limits: Limits = DEFAULT_LIMITS,
        wire_format: WireFormat = CANONICAL,
        remembered: int = 100_000,
    ) -> None:
        super().__init__(our_comp_id, their_comp_id, application_types, numbers, limits, wire_format)
        self._references = OutboundReferences(remembered)
        self._fetched = 0

    def send_application(self, msg_type: bytes, body: bytes, stream: int, position: int, now: Instant) -> int:
        """Send one application message, as `send_applications` does; its MsgSeqNum."""
        self.send_applications(stream, (position,), ((msg_type, body),), now)
        return self.next_out - 1

    def next_resend_chunk(self, count: int) -> Sequence[ResendItem]:
        """Up to `count` next application messages to send again. Empty: all are handed out, or nobody waits.

        Items may be fetched at leisure and are given to `resend` in this order.
        """
        self._remember()
        asked = self.next_resend()
        items: list[ResendItem] = []
        if asked is None:
            return items
        number = max(asked.begin, self._fetched, self._references.oldest)
        while number <= asked.end and len(items) < count:
            sent = self._references.at(number)
            if sent is not None:
                reference = Reference(sent.stream, sent.position)
                items.append(ResendItem(asked.generation, number, reference, sent.sending_time))
            number += 1
        self._fetched = number
        return items

    def resend(self, item: ResendItem, msg_type: bytes, body: bytes, now: Instant) -> bool:
        """Write one item again, with the gap fills before and behind it.

        False: the connection that asked is gone, and so is the resend. Raises ValueError for an item out of order.
        """
        if not self.send_again(item.generation, item.msg_seq_num, item.sending_time, msg_type, body, now):
            return False
        self._cover(now)
        return True

    def _cover(self, now: Instant) -> None:
        """Gap fills for ranges, and the rest of one, that hold no application message."""
        self._remember()
        while (asked := self.next_resend()) is not None:
            if self._references.last_application(max(asked.begin, self._references.oldest), asked.end):
                return
            self.end_resend(asked.generation, now)
            self._fetched = 0

    def _take_resend_request(self, msg_seq_num: int, fields: Fields, now: Instant, events: list[Event]) -> None:
        known = len(events)
        super()._take_resend_request(msg_seq_num, fields, now, events)
        self._cover(now)
        if not self.resending and not self.close_expected:
            events[known:] = [event for event in events[known:] if not isinstance(event, ResendRequested)]

    def _take_logon_again(self, parsed: Fields | FieldFault, now: Instant, events: list[Event]) -> None:
        super()._take_logon_again(parsed, now, events)
        if events and isinstance(events[-1], ResetReceived):
            events[-1:] = self.accept_logon(now)  # nothing has to be settled before

    def disconnected(self) -> None:
        """See Session."""
        super().disconnected()
        self._fetched = 0

    def _remember(self) -> None:
        for used in self.take_used():
            if isinstance(used, ReportsSent):
                self._references.add_applications(used.stream, used.positions, used.sending_time)
            elif isinstance(used, NumberingBegan):
                self._references.clear()
            else:
                self._references.add(ADMINISTRATIVE, 0, used.sending_time)

    def _reset_numbers(self) -> int:
        self._fetched = 0
        return super()._reset_numbers()
