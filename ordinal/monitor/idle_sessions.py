"""Adds the idle sessions that the status of a large gateway leaves out, for the lists that show every session."""

from collections.abc import Iterable

from exchange.records.trading.entities import Session, find_token_name
from exchange.telemetry.status import GatewayStatus, SessionStatus


def list_all_sessions(gateway: GatewayStatus, sessions: Iterable[Session]) -> list[SessionStatus]:
    """Return the rows of a gateway's status, followed by one for each of the venue's `sessions` that it leaves out."""
    if not gateway.unlisted_sessions:
        return gateway.sessions
    listed = {row.name for row in gateway.sessions}
    unlisted = (it for it in sessions if it.purpose in gateway.purposes and it.comp_id not in listed)
    return [*gateway.sessions, *(_describe_idle(gateway.sessions[0].gateway, it) for it in unlisted)]


def _describe_idle(gateway: str, session: Session) -> SessionStatus:
    # A FIX client's session is left out only if it was never used. That of a token may have any numbers.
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
