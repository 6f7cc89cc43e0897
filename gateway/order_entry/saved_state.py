"""The order-entry state that a session's journal keeps for its next owner."""

import msgspec


class SavedState(msgspec.Struct, array_like=True):
    """The `application_state` of an order-entry session.

    `cancel_on_disconnect`: whether the last connection had it enabled.
    `mass_requests`: the encoded open requests, as of the inbound message `as_of`, a sequence index and MsgSeqNum.
    """

    cancel_on_disconnect: bool = False
    mass_requests: bytes = b""
    as_of: tuple[int, int] = (0, 0)

    @classmethod
    def decode(cls, state: bytes) -> "SavedState":
        """Decode the state. It is empty for a new session."""
        return msgspec.msgpack.decode(state, type=cls) if state else cls()

    def encode(self) -> bytes:
        """Encode the state."""
        return msgspec.msgpack.encode(self)
