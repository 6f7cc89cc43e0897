"""Tests a QuickFIX client against a temporary Ordinal venue: see docs/testing/test-exchange.md.

Install the fixture and quickfix-tls, copy this file into your project, and run pytest.
"""

import queue

import pytest
import quickfix as fix

from ordinal.testing import DelayReports, Disconnect, RejectOrder, SkipReport

TIMEOUT_S = 60
SETTINGS = """
[DEFAULT]
ConnectionType=initiator
NonStopSession=Y
CheckLatency=N
HeartBtInt=30
ReconnectInterval=1
LogonTimeout=60
# To validate reports, name the standard FIX44.xml or your broker's in DataDictionary instead.
UseDataDictionary=N
SocketConnectHost={venue.host}
SocketConnectPort={venue.order_entry_port}

[SESSION]
BeginString=FIX.4.4
SenderCompID=ACME-1
TargetCompID={venue.comp_id}
"""


class Member(fix.Application):
    """The client under test. Replace it with your own."""

    def __init__(self, password):
        super().__init__()
        self.password, self.logons, self.reports = password, queue.Queue(), queue.Queue()

    def onLogon(self, session):
        self.logons.put(True)

    def onCreate(self, session): ...
    def onLogout(self, session): ...
    def toApp(self, message, session): ...
    def fromAdmin(self, message, session): ...

    def toAdmin(self, message, session):
        if message.getHeader().getField(35) == "A":
            message.setField(554, self.password)

    def fromApp(self, message, session):
        self.reports.put(dict(field.split("=", 1) for field in message.toString().split("\x01")[:-1]))

    def buy(self, cl_ord_id, quantity, price):
        self.send("D", {11: cl_ord_id, 21: "1", 38: quantity, 40: "2", 44: price})

    def cancel(self, cl_ord_id, orig_cl_ord_id):
        self.send("F", {11: cl_ord_id, 41: orig_cl_ord_id})

    def send(self, msg_type, fields):
        request = fix.Message()
        request.getHeader().setField(35, msg_type)
        for tag, value in {55: "BTC/USD", 54: "1", **fields}.items():
            request.setField(tag, value)
        request.setField(fix.TransactTime())
        fix.Session.sendToTarget(request, fix.SessionID("FIX.4.4", "ACME-1", "ORDINAL"))

    def read_report(self, *tags):
        report = self.reports.get(timeout=TIMEOUT_S)
        return tuple(report.get(str(tag)) for tag in tags)


@pytest.fixture(scope="module")
def member(ordinal_sandbox):
    """Log on once. `ordinal_venue` resets the same sandbox before each test, and keeps this connection."""
    config = ordinal_sandbox.directory / "quickfix.cfg"
    config.write_text(SETTINGS.format(venue=ordinal_sandbox))
    settings, store = fix.SessionSettings(str(config)), fix.MemoryStoreFactory()
    application = Member(ordinal_sandbox.password)
    initiator = fix.ThreadedSocketInitiator(application, store, settings)
    initiator.start()
    try:
        application.logons.get(timeout=TIMEOUT_S)
        yield application
    finally:
        initiator.stop()
        del initiator  # destroy it before its arguments, or QuickFIX may crash


@pytest.mark.ordinal(book=["sell 1 BTC/USD 50000"])
def test_member_trades_after_a_reject(ordinal_venue, member):
    ordinal_venue.inject("ACME-1", RejectOrder(1), DelayReports(0.1))
    member.buy("A", "0.5", "50000")
    assert member.read_report(11, 150) == ("A", "8")
    member.buy("B", "0.5", "50000")
    assert member.read_report(11, 150) == ("B", "0")
    assert member.read_report(11, 150, 32, 31) == ("B", "F", "0.5000", "50000.00")


@pytest.mark.ordinal(rules=[{"steps": ["accept"]}, {"message": "cancel", "steps": ["pending", "fill", "accept"]}])
def test_member_gets_a_fill_while_its_cancel_is_pending_and_then_a_bust(ordinal_venue, member):
    member.buy("A", "2", "50000")
    assert member.read_report(150, 39) == ("0", "0")
    member.cancel("B", "A")
    assert member.read_report(150, 39) == ("6", "6")
    assert member.read_report(150, 39) == ("F", "6")  # filled, but the status is still Pending Cancel
    assert member.read_report(35, 39, 102) == ("9", "2", "0")  # too late to cancel

    ordinal_venue.run_step("A", "bust")
    assert member.read_report(150, 39) == ("H", "0")  # the order is open again
    ordinal_venue.assert_no_protocol_errors()


def test_member_recovers_from_a_gap_and_a_disconnect(ordinal_venue, member):
    ordinal_venue.inject("ACME-1", SkipReport(1))
    member.buy("A", "0.5", "60010")  # the fill reveals that the acknowledgement is missing
    assert member.read_report(11, 150, 43) == ("A", "0", "Y")  # resent, with PossDupFlag(43)
    assert member.read_report(11, 150) == ("A", "F")

    ordinal_venue.inject("ACME-1", Disconnect(1))
    member.buy("B", "0.5", "60000")
    assert member.read_report(11, 150, 43) == ("B", "0", "Y")  # resent after QuickFIX has logged on again
    ordinal_venue.enter_orders("sell 0.5 BTC/USD 60000")
    assert member.read_report(11, 150) == ("B", "F")
