"""PossResend(97)=Y on reports after a failover or a sequence reset."""

from collections.abc import AsyncIterator

import pytest

from ordinal.exchange.records.positions import StreamPosition
from ordinal.exchange.records.trading.trade_tape import MassCanceled
from ordinal.gateway.drop_copy.dispatcher import DropCopyDispatcher
from ordinal.gateway.drop_copy.scope_history import Scope, ScopeHistory
from ordinal.gateway.fix.instant import Instant
from ordinal.gateway.fix.session.sent_messages import ReportsSent, StoredMessageSent
from ordinal.gateway.limits import GatewayLimits
from ordinal.gateway.messages.trade_dates import UTC_DATES
from ordinal.gateway.sessions.context import SessionContext
from ordinal.gateway.sessions.delivery.dispatcher import Batch, ControlRecord, Feed, send_reports
from ordinal.gateway.sessions.journal import JournalState
from ordinal.gateway.transport.fix_connection import FixConnection
from tests.gateway.in_process_venue import Venue, venue

FEED = Feed("sym-1/ACME", 3, StreamPosition(0), {}, {}, {})


async def make_session(running: Venue, state: JournalState) -> SessionContext:
    """Acquire ACME-1 without a client, and give it the PossResend limits of `state`."""
    port, session = running.fix_port(), running.session()
    owned = await port.registry.acquire(session, FixConnection(port.acceptor, GatewayLimits()), "FIX.4.4")
    owned.journal.state.poss_resend_below_cause = state.poss_resend_below_cause
    owned.journal.state.poss_resend_below_position = state.poss_resend_below_position
    return session


@pytest.fixture
async def running() -> AsyncIterator[Venue]:
    async with venue() as started:
        yield started


def sent(session: SessionContext, *reports: tuple[int, int]) -> list[ReportsSent]:
    """Send reports, given as (stream position, cause position), and return the sequence numbers used."""
    positions, causes = zip(*reports, strict=True)
    send_reports(FEED, Batch(session, list(positions), [(b"8", b"")] * len(reports), list(causes)), Instant(0, 5))
    assert session.owned is not None
    return session.owned.fix.drain_sent()  # type: ignore[return-value]


async def test_poss_resend_after_failover_depends_on_the_cause(running: Venue) -> None:
    session = await make_session(running, JournalState(poss_resend_below_cause={"sym-1": 40, "sym-2": 90}))
    assert sent(session, (7, 38), (8, 39), (9, 40)) == [
        ReportsSent(1, 5, 3, [7, 8], True),
        ReportsSent(3, 5, 3, [9], False),
    ]
    assert session.owned is not None


async def test_poss_resend_after_a_reset_depends_on_the_stream_position(running: Venue) -> None:
    session = await make_session(running, JournalState(poss_resend_below_position={"sym-1/ACME": 8}))
    assert sent(session, (7, 38)) == [ReportsSent(1, 5, 3, [7], True)]
    assert sent(session, (8, 39)) == [ReportsSent(2, 5, 3, [8], False)]


async def test_poss_resend_on_a_mass_cancel_report_depends_on_the_cause(running: Venue) -> None:
    session = await make_session(running, JournalState(poss_resend_below_cause={"sym-1": 40}))
    assert session.owned is not None
    for cause in (39, 40):
        session.owned.handler.reports.on_control_record(
            FEED, ControlRecord(session, cause, mass_canceled(cause)), Instant(0, 5)
        )
    assert stored_messages(session) == [[b"97=Y", b"37=sym-1-39"], [b"37=sym-1-40", b"11=M40"]]


async def test_poss_resend_on_a_mass_cancel_drop_copy_depends_on_the_cause(running: Venue) -> None:
    session = await make_session(running, JournalState(poss_resend_below_cause={"sym-1": 40}))
    scopes = ScopeHistory([(0, Scope(frozenset({"ACME"})))])
    copies = DropCopyDispatcher(session, session.owned, scopes, lambda _: None, UTC_DATES)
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
