"""The state machine of a FIX session on one connection, as a table.

All transitions are defined here. Sending and receiving a Logon or Logout are separate triggers, so the same table
serves the acceptor and the initiator.

A connection opens, both sides send Logon in either order, and the session is established. Both sides then send Logout
in either order, and the connection closes. A Logon on an established session resets the sequence numbers (FIX 4.4 vol.
2, ResetSeqNumFlag) and is answered like the first. The session can fail or lose its connection at any point.
"""

from enum import Enum, auto


class State(Enum):
    """The protocol state of a session."""

    DISCONNECTED = auto()
    CONNECTED = auto()
    LOGON_SENT = auto()
    LOGON_RECEIVED = auto()
    ESTABLISHED = auto()
    LOGOUT_SENT = auto()
    LOGOUT_EXCHANGED = auto()
    CLOSING = auto()


class SessionTrigger(Enum):
    """An input to the state machine."""

    CONNECTION_MADE = auto()
    LOGON_SENT = auto()
    LOGON_RECEIVED = auto()
    LOGOUT_SENT = auto()
    LOGOUT_RECEIVED = auto()
    LOGOUT_ANSWERED = auto()
    FAILED = auto()
    CONNECTION_LOST = auto()


class IllegalTriggerError(Exception):
    """The trigger is not valid in the current state. This is a bug in the driver; the peer cannot cause it."""


TRANSITIONS: dict[State, dict[SessionTrigger, State]] = {
    State.DISCONNECTED: {
        SessionTrigger.CONNECTION_MADE: State.CONNECTED,
        SessionTrigger.CONNECTION_LOST: State.DISCONNECTED,
    },
    State.CONNECTED: {
        SessionTrigger.LOGON_SENT: State.LOGON_SENT,
        SessionTrigger.LOGON_RECEIVED: State.LOGON_RECEIVED,
        SessionTrigger.FAILED: State.CLOSING,
        SessionTrigger.CONNECTION_LOST: State.DISCONNECTED,
    },
    State.LOGON_SENT: {
        SessionTrigger.LOGON_RECEIVED: State.ESTABLISHED,
        # This Logout rejects our Logon. No session was established, so it needs no reply.
        SessionTrigger.LOGOUT_RECEIVED: State.CLOSING,
        SessionTrigger.FAILED: State.CLOSING,
        SessionTrigger.CONNECTION_LOST: State.DISCONNECTED,
    },
    State.LOGON_RECEIVED: {
        SessionTrigger.LOGON_SENT: State.ESTABLISHED,
        SessionTrigger.LOGOUT_SENT: State.CLOSING,
        SessionTrigger.FAILED: State.CLOSING,
        SessionTrigger.CONNECTION_LOST: State.DISCONNECTED,
    },
    State.ESTABLISHED: {
        SessionTrigger.LOGON_RECEIVED: State.LOGON_RECEIVED,
        SessionTrigger.LOGOUT_SENT: State.LOGOUT_SENT,
        SessionTrigger.LOGOUT_ANSWERED: State.LOGOUT_EXCHANGED,
        SessionTrigger.FAILED: State.CLOSING,
        SessionTrigger.CONNECTION_LOST: State.DISCONNECTED,
    },
    State.LOGOUT_SENT: {
        # The side that initiated the Logout closes the connection (FIX 4.4 vol. 2, Logout).
        SessionTrigger.LOGOUT_RECEIVED: State.CLOSING,
        SessionTrigger.FAILED: State.CLOSING,
        SessionTrigger.CONNECTION_LOST: State.DISCONNECTED,
    },
    State.LOGOUT_EXCHANGED: {
        SessionTrigger.FAILED: State.CLOSING,
        SessionTrigger.CONNECTION_LOST: State.DISCONNECTED,
    },
    State.CLOSING: {
        SessionTrigger.CONNECTION_LOST: State.DISCONNECTED,
    },
}


def next_state(state: State, trigger: SessionTrigger) -> State:
    """Return the next state. Raises IllegalTriggerError if the table has no such transition."""
    following = TRANSITIONS[state].get(trigger)
    if following is None:
        raise IllegalTriggerError(f"{trigger.name} in {state.name}")
    return following


RECEIVING_STATES = frozenset({State.ESTABLISHED, State.LOGOUT_SENT})
"""States in which inbound messages are processed. The peer may still request resends after our Logout."""
