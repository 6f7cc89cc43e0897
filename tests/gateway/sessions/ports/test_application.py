"""The services that a port provides to any application."""

from collections.abc import Sequence

from msgspec import structs

from exchange.runtime.times import Instant
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.session.events import LoggedOn, LogonReceived
from gateway.messages.news import news
from gateway.sessions.acquirer import SessionProfile
from gateway.sessions.context import SessionContext
from gateway.sessions.handler import ConnectionEnd, SessionHandler
from gateway.sessions.owned_session import OwnedSession
from tests.kit.fix_client import values
from tests.kit.in_process_venue import Venue


class Recorder(SessionHandler):
    """An application for one session. It answers each order with a transient News, and saves the last ClOrdID."""

    def __init__(self, running: Venue) -> None:
        self.calls: list[object] = []
        running.fix_port().registry.application = self

    def profile(self, session: SessionContext) -> SessionProfile:
        return SessionProfile(frozenset({b"D"}))

    def validate_logon(self, session: SessionContext, now: Instant) -> None:
        self.calls.append("validate_logon")

    async def open_session(self, session: SessionContext, owned: OwnedSession) -> SessionHandler:
        self.owned, self.recovered = owned, owned.application_state
        return self

    async def prepare_logon(self, logon: LogonReceived) -> None:
        self.calls.append("prepare_logon")

    def on_logon(self, event: LoggedOn, now: Instant) -> None:
        self.calls.append("on_logon")

    def on_messages(self, messages: Sequence[ApplicationMessage], now: Instant) -> None:
        for message in messages:
            self.calls.append(message.fields[b"11"])
            self.owned.fix.send_transient(*news("SEEN", ("an order",)), now)
            self.owned.application_state = message.fields[b"11"]
            self.owned.request_state()

    def on_logout(self, end: ConnectionEnd) -> None:
        self.calls.append(end)

    async def wait_until_durable(self) -> None:
        self.calls.append("wait_until_durable")


async def test_application_without_reports_gets_its_callbacks_and_gap_fills(running: Venue) -> None:
    application = Recorder(running)
    client = await running.logged_on()
    await client.order("A1", "buy 10 ALFA 9.90")
    assert values(await client.frames(1), 148) == ["SEEN"]
    await client.send(client.frame("2", "7=2|16=0|"))
    gap_fill = await client.frames(1)
    assert [values(gap_fill, tag) for tag in (34, 123, 36)] == [["2"], ["Y"], ["3"]]
    client.close()
    await running.released()
    await running.fix_port().registry.wait_released()
    assert application.calls == [
        "validate_logon",
        "prepare_logon",
        "on_logon",
        b"A1",
        ConnectionEnd.LOST,
        "wait_until_durable",
    ]


async def test_application_state_survives_failover_but_not_a_change_of_purpose(running: Venue) -> None:
    recovered = []
    for purpose in ("order_entry", "order_entry", "drop_copy"):
        application = Recorder(running)
        running.session().entry = structs.replace(running.session().entry, purpose=purpose)
        client = await running.logged_on()
        recovered.append(application.recovered)
        await client.order("A1", "buy 10 ALFA 9.90")
        await client.frames(1)
        await running.fail_over()
    assert recovered == [b"", b"A1", b""]
