"""Completes a gateway's list of sessions. In a large venue, a gateway's status omits the idle ones."""

from collections.abc import Iterable

from exchange.records.trading.entities import Session, find_token_name
from exchange.telemetry.status import GatewayStatus, SessionStatus


def list_all_sessions(gateway: GatewayStatus, sessions: Iterable[Session]) -> list[SessionStatus]:
    """Return the session rows of a gateway's status, plus an idle row for each of `sessions` that it omits."""
    if not gateway.unlisted_sessions:
        return gateway.sessions
    listed = {row.name for row in gateway.sessions}
    unlisted = (it for it in sessions if it.purpose in gateway.purposes and it.comp_id not in listed)
    return [*gateway.sessions, *(_describe_idle(gateway.sessions[0].gateway, it) for it in unlisted)]


def _describe_idle(gateway: str, session: Session) -> SessionStatus:
    # A FIX client's session is omitted only if it was never used, so its sequence numbers are 1. The session of a
    # member API token may be omitted after use, so its numbers are unknown.
    number = 1 if find_token_name(session.comp_id) is None else None
    return SessionStatus(
        name=session.comp_id,
        gateway=gateway,
        participant=session.participant,
        purpose=session.purpose,
        home_partition=session.home_partition,
        connected=False,
        next_in=number,
        next_out=number,
        in_flight=0,
    )
