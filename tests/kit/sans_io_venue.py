"""A sans-I/O venue: FIX text in, FIX text out. Only the scheduling differs from production code.

Sessions CL1 and CL2 of ACME and CL3 of BOLT are logged on, with home partition `sym-1`. It trades ABC (tick 0.01, lot
1, maximum order 1,000, band 10 %) and OLD, which is halted. `sym-2` trades XYZ.
"""

import re
from collections.abc import Collection
from typing import NamedTuple

from exchange.decoding.runner import under_quarantine
from exchange.matching.matcher import Matcher
from exchange.partitioners.user_partitioner import UserPartitioner
from exchange.records.codec import Payload, encode
from exchange.records.trading import clock, moved_orders, operator_commands, reference_data
from exchange.records.trading.entities import Units
from exchange.records.trading.operator_commands import CancelOnBehalf, InstrumentHalted, InstrumentResumed
from exchange.records.trading.reference_data import InstrumentDelisted, decode_reference_data
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import MassResponse
from exchange.records.trading.user_stream import decode_user_stream
from exchange.reference.venue_state import VenueState
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.session.handshake import UnidentifiedConnection
from gateway.fix.session.session import Session
from gateway.messages.dictionary.inbound import VENUE_DICTIONARIES
from gateway.messages.dictionary.wire_format import WireFormat
from gateway.messages.execution_report import render
from gateway.messages.venue_session import create_session
from gateway.order_entry.converter import (
    MASS_REQUEST_TYPES,
    SINGLE_REQUEST_TYPES,
    RequestConverter,
    SessionReject,
)
from gateway.sessions.delivery.dispatcher import recipients
from gateway.sessions.delivery.mass_requests import MassRequests
from tests.kit.decoders import with_rules
from tests.kit.records import day_end_at, instrument_set, participant_set, rules_set
from tests.kit.wire import NINE_O_CLOCK, at, framed, frames, stamp

CENT: Units = (1, 2, 1, 0)
PARTICIPANTS = {"CL1": "ACME", "CL2": "ACME", "CL3": "BOLT"}
DAY_NS = 86_400_000_000_000
_HEADER = re.compile(r"^8=FIXT?\.\d\.\d\|9=\d+\|(35=[^|]*\|)49=XCHG\|56=CL\d\|34=\d+\|52=[^|]*\|(.*)10=\d\d\d\|$")


class Instruments(NamedTuple):
    """The gateway's reference data for a symbol partition."""

    state: VenueState


class SansIoVenue:
    """Connects the sans-I/O components. `send` and `receive` return messages without their headers.

    `unanswered` counts each session's open requests, once per target partition. Matchers skip the `quarantined`
    positions. `admission_reject` makes admission fail with that reason. Mass requests of `entitled` sessions cover
    their whole participant. The partition named by `is_down` processes nothing until `bring_up`. The gateway does not
    read the reference data of the partitions in `lags_on`.
    """

    def __init__(self, quarantined: Collection[int] = (), begin_string: str = "FIX.4.4") -> None:
        listed = {"sym-1": {"ABC": CENT, "OLD": CENT}, "sym-2": {"XYZ": CENT}}
        self._begin_string = begin_string
        self.now = NINE_O_CLOCK
        self.unanswered = dict.fromkeys(PARTICIPANTS, 0)
        self.admission_reject: RejectReason | None = None
        self.entitled: Collection[str] = ()
        self.is_down = ""
        self.lags_on: Collection[str] = ()
        self.mass_requests = {name: MassRequests(name) for name in PARTICIPANTS}
        self._waiting: list[tuple[str, str, bytes]] = []
        self._ends = dict.fromkeys(listed, 0)
        self._plain_matchers = {name: with_rules(Matcher(name)) for name in listed}
        self._matchers = {name: under_quarantine(it, quarantined) for name, it in self._plain_matchers.items()}
        self._partitioners = {name: with_rules(UserPartitioner(name)) for name in listed}
        self._references = {name: Instruments(VenueState([rules_set()])) for name in listed}
        self._unread: list[tuple[str, bytes]] = []
        self._entry = RequestConverter(self._references)
        self._sessions = {name: _logged_on(name, begin_string) for name in PARTICIPANTS}
        for name, symbols in listed.items():
            self.sequence(name, reference_data.STREAM, encode(day_end_at(0)))
            for participant in ("ACME", "BOLT"):
                self.sequence(name, reference_data.STREAM, encode(participant_set(participant)))
            for symbol, units in symbols.items():
                band = 1_000 if symbol == "ABC" else None
                self.sequence(
                    name,
                    reference_data.STREAM,
                    encode(instrument_set(symbol, units, 1_000, price_band_bps=band)),
                )
        self.sequence("sym-1", operator_commands.STREAM, encode(InstrumentHalted("OLD", "ops", "test")))

    def sequence(self, partition: str, stream: str, payload: bytes) -> None:
        """Sequence a record and process all records that it causes."""
        if partition == self.is_down:
            self._waiting.append((partition, stream, payload))
            return
        record = (self._ends[partition], stream, 0, self.now, self.now, payload)
        self._ends[partition] += 1
        if stream == reference_data.STREAM:
            self._unread.append((partition, payload))
        for (_, to_stream), caused in self._matchers[partition].apply(*record):
            self.sequence(partition, to_stream, caused)
        for _, user_record in self._partitioners[partition].apply(*record):
            self._report(partition, user_record)

    def _report(self, partition: str, payload: bytes) -> None:
        record = decode_user_stream(payload)
        for name, request_sequence_index in recipients(record):
            if request_sequence_index is not None:
                self.unanswered[name] -= 1
            if isinstance(record, MassResponse):
                message = self.mass_requests[name].on_record(partition, record, self.now)
            else:
                message = render(record, partition, name)
            if message is not None:
                self._sessions[name].send_stored(*message, at(0))

    def bring_up(self) -> None:
        """Restart the partition that is down, and process its queued records."""
        self.is_down, waiting, self._waiting = "", self._waiting, []
        for record in waiting:
            self.sequence(*record)

    def wait(self, seconds: int) -> None:
        """Advance the time and send the partial responses that are due."""
        self.now += seconds * 1_000_000_000
        for name, requests in self.mass_requests.items():
            for message in requests.overdue(self.now):
                self._sessions[name].send_stored(*message, at(0))

    def send(self, name: str, msg_type: str, body: str) -> list[str]:
        """Send a message from a member, and return the messages that it has received."""
        self._read_reference_data()
        session = self._sessions[name]
        header = f"35={msg_type}|49={name}|56=XCHG|34={session.next_in}|52={stamp(0)}|"
        for event in session.receive(framed(header + body, self._begin_string), at(0)):
            if isinstance(event, ApplicationMessage):
                outcome = self._convert(name, event)
                if isinstance(outcome, SessionReject):
                    session.reject(event.msg_seq_num, event.fields, *_fields_of(outcome), at(0))
                    continue
                partitions, request = outcome
                if event.msg_type in MASS_REQUEST_TYPES:
                    self.mass_requests[name].track(request, self.now)
                self.unanswered[name] += len(partitions)
                for partition in partitions:
                    self.sequence(partition, f"orders/{PARTICIPANTS[name]}/{name}", encode(request))
        return self.receive(name)

    def _read_reference_data(self) -> None:
        for partition, payload in self._unread:
            if partition not in self.lags_on:
                self._references[partition].state.apply(decode_reference_data(payload))
                self._entry.forget_listings()
        self._unread = [unread for unread in self._unread if unread[0] in self.lags_on]

    def move(self, symbol: str, source: str, target: str, units: Units = CENT) -> None:
        """Publish the records of a move, as `ordinal.admin.plans.instrument_move` does, and resume trading."""
        self.sequence(source, reference_data.STREAM, encode(InstrumentDelisted(symbol, moved_to=target)))
        for record in self._plain_matchers[source].export_cl_ord_ids(symbol):
            self.sequence(target, moved_orders.STREAM, encode(record))
        self.sequence(target, reference_data.STREAM, encode(instrument_set(symbol, units, 1_000, halted=True)))
        self.sequence(target, operator_commands.STREAM, encode(InstrumentResumed(symbol, "ops", "test")))

    def _convert(self, name: str, message: ApplicationMessage) -> tuple[tuple[str, ...], Payload] | SessionReject:
        if message.msg_type in MASS_REQUEST_TYPES:
            return self._entry.convert_mass_request("sym-1", message, name in self.entitled)
        reject_reason = self.admission_reject if message.msg_type in (b"D", b"G") else None
        outcome = self._entry.convert_slow_path("sym-1", message, 30, reject_reason)
        return outcome if isinstance(outcome, SessionReject) else ((outcome[0],), outcome[1])

    def receive(self, name: str) -> list[str]:
        """Return the messages sent to a member since the last call."""
        return [_HEADER.sub(r"\1\2", frame) for frame in frames(self._sessions[name].data_to_send())]

    def cancel_on_behalf(self, order_position: int) -> None:
        """Cancel an order in `sym-1` as the operator."""
        self.sequence("sym-1", operator_commands.STREAM, encode(CancelOnBehalf(order_position, "ops", "test")))

    def end_day(self) -> None:
        """Sequence the first clock tick of the next day."""
        self.now += DAY_NS
        self.sequence("sym-1", clock.STREAM, clock.TICK_PAYLOAD)


def _fields_of(reject: SessionReject) -> tuple[object, bytes, str]:
    return reject.reject_reason, reject.tag, reject.detail


def _logged_on(name: str, begin_string: str) -> Session:
    session = create_session(
        b"XCHG", name.encode(), SINGLE_REQUEST_TYPES | MASS_REQUEST_TYPES, wire_format=WireFormat(begin_string)
    )
    connection = UnidentifiedConnection(VENUE_DICTIONARIES, session.settings.limits, at(0))
    body = f"35=A|49={name}|56=XCHG|34=1|52={stamp(0)}|98=0|108=30|141=Y|"
    if begin_string == "FIXT.1.1":
        body += "1137=9|"
    logon = connection.receive(framed(body, begin_string), at(0))
    assert logon is not None
    session.connect(connection, logon, at(0))
    session.accept_logon(at(0))
    session.data_to_send()
    return session
