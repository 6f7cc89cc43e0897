"""PossResend(97)=Y on reports after a failover or a sequence reset."""

from exchange.hosting.process_config import SessionEntry
from exchange.records.positions import StreamPosition
from exchange.records.trading.trade_tape import MassCanceled
from exchange.streams.local.stream_writer import OwnedWriter
from gateway.drop_copy.dispatcher import DropCopyDispatcher
from gateway.drop_copy.scope_history import Scope, ScopeHistory
from gateway.fix.instant import Instant
from gateway.fix.session.sent_messages import ReportsSent, StoredMessageSent
from gateway.messages.venue_session import create_session
from gateway.reports.dispatcher import Batch, Feed, send_reports
from gateway.sessions.context import OwnedSession, SessionContext
from gateway.sessions.journal import JournalState, SessionJournal
from gateway.sessions.mass_requests import MassRequests
from tests.exchange.streams.local.harness import IdleConnection

FEED = Feed("sym-1/ACME", 3, StreamPosition(0), {}, {}, {})


def make_session(state: JournalState) -> SessionContext:
    journal, writer = SessionJournal(state, 0, 1), OwnedWriter(IdleConnection(), "session", "ACME-1", True)
    owned = OwnedSession(
        create_session(b"ORDINAL", b"ACME-1", frozenset()), journal, writer, {}, set(), MassRequests("ACME-1")
    )
    return SessionContext(SessionEntry("ACME-1", "ACME", "order_entry", "sym-1", ""), "user-1", owned)


def sent(session: SessionContext, *reports: tuple[int, int]) -> list[ReportsSent]:
    """Send reports, given as (stream position, cause position), and return the sequence numbers used."""
    positions, causes = zip(*reports, strict=True)
    send_reports(FEED, Batch(session, list(positions), [(b"8", b"")] * len(reports), list(causes)), Instant(0, 5))
    assert session.owned is not None
    return session.owned.fix.drain_sent()  # type: ignore[return-value]


def test_poss_resend_after_failover_depends_on_the_cause() -> None:
    session = make_session(JournalState(poss_resend_below_cause={"sym-1": 40, "sym-2": 90}))
    assert sent(session, (7, 38), (8, 39), (9, 40)) == [
        ReportsSent(1, 5, 3, [7, 8], True),
        ReportsSent(3, 5, 3, [9], False),
    ]
    assert session.owned is not None


def test_poss_resend_after_a_reset_depends_on_the_stream_position() -> None:
    session = make_session(JournalState(poss_resend_below_position={"sym-1/ACME": 8}))
    assert sent(session, (7, 38)) == [ReportsSent(1, 5, 3, [7], True)]
    assert sent(session, (8, 39)) == [ReportsSent(2, 5, 3, [8], False)]


def test_poss_resend_on_a_mass_cancel_report_depends_on_the_cause() -> None:
    session = make_session(JournalState(poss_resend_below_cause={"sym-1": 40}))
    assert session.owned is not None
    for cause in (39, 40):
        session.owned.on_control_record("sym-1/ACME", cause, "sym-1", mass_canceled(cause), Instant(0, 5))
    assert stored_messages(session) == [[b"97=Y", b"37=sym-1-39"], [b"37=sym-1-40", b"11=M40"]]


def test_poss_resend_on_a_mass_cancel_drop_copy_depends_on_the_cause() -> None:
    session = make_session(JournalState(poss_resend_below_cause={"sym-1": 40}))
    scopes = ScopeHistory([(0, Scope(frozenset({"ACME"})))])
    copies = DropCopyDispatcher(session, scopes, lambda _: None)
    for cause in (39, 40):
        copies.on_records(FEED, cause, [mass_canceled(cause)], [None], Instant(0, 5))
    assert stored_messages(session) == [[b"97=Y", b"115=ACME-1"], [b"115=ACME-1", b"627=1"]]


def mass_canceled(cause: int) -> MassCanceled:
    """Return the response record of a mass cancel that has one target."""
    request = (b"", 1, cause, f"M{cause}", 7, None, None, False, ("sym-1",))
    return MassCanceled(cause, 0, 5, "ACME", "ACME-1", *request, 0, None, "")


def stored_messages(session: SessionContext) -> list[list[bytes]]:
    """Return the first two fields of each stored message."""
    assert session.owned is not None
    used = session.owned.fix.drain_sent()
    return [made.body.split(b"\x01")[:2] for made in used if isinstance(made, StoredMessageSent)]
