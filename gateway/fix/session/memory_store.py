"""Keeps a session's outbound messages in memory, to answer ResendRequests."""

from collections import deque

from exchange.runtime.times import Instant
from gateway.fix.session.sent_messages import SeqNumsReset, StoredMessageSent
from gateway.fix.session.session import Session

STORED_MESSAGES = 100_000
"""The default number of messages kept."""


class MemoryStore:
    """Stores the latest `capacity` resendable messages: rejects, and messages sent with `Session.send_stored`.

    A resend gap-fills all other messages. FIX allows that for messages that the sender considers stale (FIX 4.4 vol. 2,
    Resend Request).
    """

    def __init__(self, session: Session, capacity: int = STORED_MESSAGES) -> None:
        self._session = session
        self._messages: deque[StoredMessageSent] = deque(maxlen=capacity)

    def find(self, begin: int, end: int) -> list[StoredMessageSent]:
        """Return the stored messages in an inclusive range of sequence numbers."""
        self._store_sent()
        return [message for message in self._messages if begin <= message.msg_seq_num <= end]

    def serve_resends(self, now: Instant) -> None:
        """Store the messages sent since the last call, and answer all pending ResendRequests."""
        self._store_sent()
        session, translate = self._session, self._session.settings.translate
        while request := session.next_resend():
            for msg_seq_num, sending_time, msg_type, body in self.find(request.begin, request.end):
                message = (msg_type, body) if translate is None else translate(msg_type, body)
                session.resend(request.generation, msg_seq_num, sending_time, *message, now)
            session.end_resend(request.generation, now)

    def _store_sent(self) -> None:
        for entry in self._session.drain_sent():
            if isinstance(entry, StoredMessageSent):
                self._messages.append(entry)
            elif isinstance(entry, SeqNumsReset):
                self._messages.clear()
