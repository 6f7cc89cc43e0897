"""The order-entry state that a session's journal keeps for its next owner."""

import msgspec

from ordinal.gateway.sessions.journal import JournalState


class SavedState(msgspec.Struct, array_like=True):
    """The `application_state` of an order-entry session.

    `cancel_on_disconnect`: whether the last connection had it enabled.
    `mass_requests`: the encoded open requests, as of the inbound message `as_of`, a sequence index and MsgSeqNum.
    """

    cancel_on_disconnect: bool = False
    mass_requests: bytes = b""
    as_of: tuple[int, int] = (0, 0)

    @classmethod
    def load(cls, journal: JournalState) -> "SavedState":
        """Decode the state, or return that of a new session."""
        return msgspec.msgpack.decode(journal.application_state, type=cls) if journal.application_state else cls()

    def save(self, journal: JournalState) -> None:
        """Include the state in the journal's later state records."""
        journal.application_state = msgspec.msgpack.encode(self)
