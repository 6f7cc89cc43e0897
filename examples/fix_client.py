"""A FIX 4.4 client with simplefix: it buys at the market price, or prints the fills of a drop copy.

Run it against the demo:
    python examples/fix_client.py 127.0.0.1:9001 CRUX-1 buy 10 GAMA
    python examples/fix_client.py 127.0.0.1:9002 CRUX-DC drop-copy

It stores nothing, so each Logon resets the sequence numbers. The venue then repeats the reports that it cannot be sure
were received: recognize them by their ExecID. For production, see "Reconnecting" in docs/reference/fix.md.
"""

import argparse
import socket
import sys
import time
import uuid
from contextlib import suppress
from datetime import UTC, datetime

import simplefix

VENUE = "ORDINAL"
HEARTBEAT_S = 30
HEARTBEAT, TEST_REQUEST, REJECT, LOGOUT, LOGON = "0", "1", "3", "5", "A"
NEW_ORDER, EXECUTION_REPORT, BUSINESS_REJECT = "D", "8", "j"
FILLED, CANCELED, REJECTED, EXPIRED = "2", "4", "8", "C"  # OrdStatus(39)
TRADE_EVENTS = {"F": "fill", "G": "correction", "H": "bust"}  # by ExecType(150)

Message = dict[int, str]
"""Values by tag. That is enough for messages whose repeating groups have one entry."""


class Session:
    """The session layer. simplefix only encodes and parses messages."""

    def __init__(self, connection: socket.socket, comp_id: str) -> None:
        self.connection, self.comp_id = connection, comp_id
        self.connection.settimeout(1)  # so that a quiet session wakes up to send its Heartbeat
        self.parser = simplefix.FixParser()
        self.next_out = self.next_in = 1
        self.sent_at = self.received_at = time.monotonic()

    def log_on(self, password: str) -> None:
        """Log on without encryption (98), and reset the sequence numbers (141)."""
        self.send(LOGON, {98: "0", 108: str(HEARTBEAT_S), 141: "Y", 554: password})
        try:
            reply = self.read()
        except ConnectionError:
            remedy = "check that the session exists on this port, and that no other client uses it"
            raise ConnectionError(f"no reply to the Logon of {self.comp_id}; {remedy}") from None
        if reply[35] != LOGON:
            raise ConnectionError(f"the Logon of {self.comp_id} was refused: {reply.get(58)}")
        self.next_in += 1

    def log_out(self) -> None:
        """Send a Logout, and wait for the reply. Reports that arrive meanwhile come again after the next Logon."""
        self.send(LOGOUT, {369: str(self.next_in - 1)})  # acknowledges the messages that have been processed
        while self.read()[35] != LOGOUT:
            pass

    def send(self, msg_type: str, body: Message) -> None:
        """Send a message with the next sequence number."""
        header = {8: "FIX.4.4", 35: msg_type, 49: self.comp_id, 56: VENUE, 34: self.next_out, 52: format_now()}
        message = simplefix.FixMessage()
        for tag, value in (header | body).items():
            message.append_pair(tag, value)
        self.connection.sendall(message.encode())  # adds BodyLength(9) and CheckSum(10)
        self.next_out += 1
        self.sent_at = time.monotonic()

    def receive_report(self) -> Message:
        """Return the next ExecutionReport, and answer the session's messages until then."""
        while True:
            message = self.read()
            if message[35] == LOGOUT:
                self.send(LOGOUT, {})
                raise ConnectionError(f"the venue logged out: {message.get(58)}")
            if int(message[34]) != self.next_in:
                raise ConnectionError(f"MsgSeqNum is {message[34]} instead of {self.next_in}; log on again")
            self.next_in += 1
            if message[35] == EXECUTION_REPORT:
                return message
            if message[35] == TEST_REQUEST:  # the answer also acknowledges every report before it
                self.send(HEARTBEAT, {112: message[112]})
            elif message[35] in (REJECT, BUSINESS_REJECT):
                self.log_out()
                raise ConnectionError(f"the venue rejected a message: {message.get(58)}")

    def read(self) -> Message:
        """Return the next message. One read of the socket may bring a part of a message, or several."""
        while (message := self.parser.get_message()) is None:
            if time.monotonic() - self.sent_at >= HEARTBEAT_S:
                self.send(HEARTBEAT, {})
            try:
                data = self.connection.recv(4096)
            except TimeoutError:
                if time.monotonic() - self.received_at > 2 * HEARTBEAT_S:
                    raise ConnectionError("the venue has stopped sending Heartbeats") from None
                continue
            if not data:
                raise ConnectionError("the venue closed the connection")
            self.parser.append_buffer(data)
            self.received_at = time.monotonic()
        return {int(tag): value.decode(errors="replace") for tag, value in message.pairs}


def format_now() -> str:
    """Return the time as a FIX timestamp, in milliseconds."""
    return datetime.now(UTC).strftime("%Y%m%d-%H:%M:%S.%f")[:-3]


def print_trade(report: Message) -> None:
    """Print a fill, or its correction or bust. Ignore other reports."""
    if event := TRADE_EVENTS.get(report[150]):
        side = "buy" if report[54] == "1" else "sell"
        print(f"{event}: {side} {report[32]} {report[55]} at {report[31]}, ExecID {report[17]}", flush=True)


def buy(session: Session, quantity: str, symbol: str) -> None:
    """Send a market order (40=1) to buy (54=1), and print its fills until it has ended."""
    cl_ord_id = uuid.uuid4().hex  # the venue rejects an ID that an earlier run has used
    session.send(NEW_ORDER, {11: cl_ord_id, 55: symbol, 54: "1", 38: quantity, 40: "1", 60: format_now()})
    while True:
        report = session.receive_report()
        if report.get(11) != cl_ord_id:
            continue
        print_trade(report)
        if report[39] == FILLED:
            return
        if report[39] in (CANCELED, REJECTED, EXPIRED):
            session.log_out()
            sys.exit(f"the order was not filled in full: {report.get(58)}")


def read_drop_copy(session: Session) -> None:
    """Print the member's fills, beginning with those that it has missed."""
    print("logged on; Ctrl-C logs out", flush=True)
    while True:
        print_trade(session.receive_report())


def main() -> None:
    """Log on, do what the command line says, and log out."""
    parser = argparse.ArgumentParser(description="Trade over FIX, or read a drop copy.")
    parser.add_argument("address", help="HOST:PORT")
    parser.add_argument("session", help="your SenderCompID")
    parser.add_argument("--password", default="demo")
    parser.add_argument("--plain-tcp", action="store_true", help="allow another host, although this client has no TLS")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("drop-copy")
    order = commands.add_parser("buy")
    order.add_argument("quantity")
    order.add_argument("symbol")
    arguments = parser.parse_args()

    host, _, port = arguments.address.rpartition(":")
    if host not in ("127.0.0.1", "::1", "localhost") and not arguments.plain_tcp:
        sys.exit(f"{host} would get the password in plain text; use a TLS tunnel on 127.0.0.1, or pass --plain-tcp")
    try:
        connection = socket.create_connection((host, port), timeout=10)
    except OSError as error:
        sys.exit(f"cannot connect to {arguments.address}: {error}; check the address, or start the demo: make run")
    with connection:
        session = Session(connection, arguments.session)
        session.log_on(arguments.password)
        with suppress(KeyboardInterrupt):
            if arguments.command == "buy":
                buy(session, arguments.quantity, arguments.symbol)
            else:
                read_drop_copy(session)
        session.log_out()


if __name__ == "__main__":
    try:
        main()
    except OSError as error:
        sys.exit(str(error))
