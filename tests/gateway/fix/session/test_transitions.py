"""Tests the session state machine for both the acceptor and the initiator."""

from itertools import product

import pytest

from gateway.fix.session.state import (
    RECEIVING_STATES,
    TRANSITIONS,
    IllegalTriggerError,
    SessionPhase,
    SessionTrigger,
    next_state,
)


def follow(*triggers: SessionTrigger) -> SessionPhase:
    state = SessionPhase.DISCONNECTED
    for trigger in triggers:
        state = next_state(state, trigger)
    return state


def test_either_side_may_send_logon_first() -> None:
    sent_first = (SessionTrigger.CONNECTION_MADE, SessionTrigger.LOGON_SENT, SessionTrigger.LOGON_RECEIVED)
    received_first = (SessionTrigger.CONNECTION_MADE, SessionTrigger.LOGON_RECEIVED, SessionTrigger.LOGON_SENT)
    assert follow(*sent_first) is follow(*received_first) is SessionPhase.ESTABLISHED


def test_logout_initiator_closes_and_responder_waits() -> None:
    established = (SessionTrigger.CONNECTION_MADE, SessionTrigger.LOGON_SENT, SessionTrigger.LOGON_RECEIVED)
    assert follow(*established, SessionTrigger.LOGOUT_SENT, SessionTrigger.LOGOUT_RECEIVED) is SessionPhase.CLOSING
    assert follow(*established, SessionTrigger.LOGOUT_ANSWERED) is SessionPhase.LOGOUT_EXCHANGED


def test_connection_loss_leads_to_disconnected_from_every_state() -> None:
    for state in SessionPhase:
        assert next_state(state, SessionTrigger.CONNECTION_LOST) is SessionPhase.DISCONNECTED


def test_every_state_is_reached_and_every_connected_one_can_fail() -> None:
    reached = {following for row in TRANSITIONS.values() for following in row.values()}
    assert reached == set(SessionPhase) == set(TRANSITIONS)
    assert {state for state in SessionPhase if SessionTrigger.FAILED in TRANSITIONS[state]} == set(SessionPhase) - {
        SessionPhase.DISCONNECTED,
        SessionPhase.CLOSING,
    }


def test_undefined_transition_raises() -> None:
    for state, trigger in product(SessionPhase, SessionTrigger):
        if trigger in TRANSITIONS[state]:
            continue
        with pytest.raises(IllegalTriggerError, match=f"{trigger.name} in {state.name}"):
            next_state(state, trigger)


def test_messages_are_processed_between_logon_and_logout_reply() -> None:
    assert {SessionPhase.ESTABLISHED, SessionPhase.LOGOUT_SENT} == RECEIVING_STATES
