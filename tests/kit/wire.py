"""Test helpers: FIX text with `|` for SOH, an independent frame encoder, and a session on a manual clock."""

from collections.abc import Sequence
from typing import NamedTuple

from exchange.runtime.times import Instant
from gateway.fix.codec.fields import MICROSECOND_DECIMALS
from gateway.fix.reject_reasons import Reason
from gateway.fix.session.events import Event, LoggedOn, ResetReceived
from gateway.fix.session.handshake import UnidentifiedConnection
from gateway.fix.session.memory_store import MemoryStore
from gateway.fix.session.settings import DEFAULT_LIMITS, Limits, SessionSettings
from gateway.fix.session.state import FIRST_OLD_LOGON, SequenceState
from gateway.messages.dictionary.inbound import VENUE_DICTIONARIES
from gateway.messages.rejects import GatewayRejectReason
from gateway.messages.venue_session import create_session

NINE_O_CLOCK = 1_767_603_600_000_000_000
"""2026-01-05 09:00:00 UTC in nanoseconds."""

FIX44 = VENUE_DICTIONARIES[b"FIX.4.4"]
ORDER_ENTRY = frozenset({b"D", b"F", b"G", b"H"})
ORDER = "11=A1|55=ABC|54=1|60=20260105-09:00:00|38=10|40=2|44=9.90|"


def at(seconds: float) -> Instant:
    """Return the instant `seconds` after 09:00. The monotonic clock has a different origin."""
    nanoseconds = round(seconds * 1_000_000_000)
    return Instant(5_000_000_000 + nanoseconds, NINE_O_CLOCK + nanoseconds)


def soh(text: str) -> bytes:
    """Encode text, replacing `|` with SOH."""
    return text.replace("|", "\x01").encode("latin-1")


def text(data: bytes) -> str:
    """Decode bytes, replacing SOH with `|`."""
    return data.decode("latin-1").replace("\x01", "|")


def framed(body: str, begin_string: str = "FIX.4.4") -> bytes:
    """Build a frame around a body that starts at 35=."""
    begin = soh(f"8={begin_string}|9={len(soh(body))}|{body}")
    return begin + soh(f"10={sum(begin) % 256:03d}|")


def stamp(seconds: float) -> str:
    """Format SendingTime(52) for `at(seconds)`, within the first hour."""
    microseconds = round(seconds * 1_000_000)
    minutes, microseconds = divmod(microseconds, 60_000_000)
    return f"20260105-09:{minutes:02d}:{microseconds // 1_000_000:02d}.{microseconds % 1_000_000:06d}"


def from_client(msg_type: str, number: int, body: str = "", seconds: float = 0) -> bytes:
    """Build a frame from member CL1 to the venue."""
    return framed(f"35={msg_type}|49=CL1|56=XCHG|34={number}|52={stamp(seconds)}|{body}")


def from_venue(msg_type: str, number: int, body: str = "", seconds: float = 0) -> bytes:
    """Build a frame from the venue to CL1."""
    return framed(f"35={msg_type}|49=XCHG|56=CL1|34={number}|52={stamp(seconds)}|{body}")


def frames(data: bytes) -> list[str]:
    """Split bytes that consist of complete frames, and return the frames as text."""
    found = []
    while data:
        end = data.index(b"\x0110=") + 8
        found.append(text(data[:end]))
        data = data[end:]
    return found


def split_tags(message: str) -> dict[str, str]:
    """Return the values of a message's text by tag. A repeated tag has its last value."""
    return dict(field.split("=", 1) for field in message.split("|")[:-1])


def with_text(words: str) -> Reason:
    """Return an application's reason with the given Text(58)."""
    return Reason(GatewayRejectReason.VENUE_STOPS, words)


def code_of(reject_text: str) -> str:
    """Return the code at the start of a Text(58)."""
    return reject_text.partition(":")[0]


def member_settings(name: str, venue: str, types: frozenset[bytes], limits: Limits = DEFAULT_LIMITS) -> SessionSettings:
    """Return the settings of a FIX 4.4 client that accepts the given application messages."""
    return SessionSettings(name.encode(), venue.encode(), FIX44, types, limits, MICROSECOND_DECIMALS)


class ResendItem(NamedTuple):
    """The arguments of Session.resend."""

    generation: int
    msg_seq_num: int
    sending_time: int
    msg_type: bytes
    body: bytes


class Venue:
    """An acceptor session that records its output. Input is fed `piece` bytes at a time, or all at once if 0."""

    def __init__(
        self, limits: Limits = DEFAULT_LIMITS, piece: int = 0, sequence_index: int = 0, capacity: int = 100_000
    ) -> None:
        numbers = SequenceState(sequence_index, old_logons_from=FIRST_OLD_LOGON if sequence_index > 1 else 0)
        self.session = create_session(b"XCHG", b"CL1", ORDER_ENTRY, numbers, limits)
        self.store = MemoryStore(self.session, capacity)
        self.limits = limits
        self.piece = piece
        self.wrote = b""

    def pieces(self, data: bytes) -> Sequence[bytes]:
        """Split input into chunks of `piece` bytes."""
        step = self.piece or max(1, len(data))
        return [data[begin : begin + step] for begin in range(0, len(data), step)]

    def feed(self, data: bytes, seconds: float = 0) -> list[Event]:
        """Receive bytes on the established connection. Accept resets, and gap-fill ranges with nothing to resend."""
        events: list[Event] = []
        for piece in self.pieces(data):
            events += self.session.receive(piece, at(seconds))
            while events and isinstance(events[-1], ResetReceived):
                events[-1:] = self.session.accept_logon(at(seconds)) + self.session.receive(b"", at(seconds))
        self._gap_fill_empty_ranges(at(seconds))
        self.wrote += self.session.data_to_send()
        return events

    def pending(self) -> list[ResendItem]:
        """Return the messages that remain to be resent in the current range."""
        request = self.session.next_resend()
        if request is None:
            return []
        return [ResendItem(request.generation, *message) for message in self.store.find(request.begin, request.end)]

    def resend(self, item: ResendItem, now: Instant) -> bool:
        """Resend one message, as a driver does that loads them one by one."""
        is_sent = self.session.resend(*item, now)
        self._gap_fill_empty_ranges(now)
        return is_sent

    def _gap_fill_empty_ranges(self, now: Instant) -> None:
        while (request := self.session.next_resend()) and not self.pending():
            self.session.end_resend(request.generation, now)

    def connect(self, data: bytes, seconds: float = 0, accept: bool = True) -> list[Event]:
        """Open a connection that starts with `data`. Accept the Logon, or reject its password."""
        connection = UnidentifiedConnection(VENUE_DICTIONARIES, self.limits, at(seconds))
        logon = None
        pieces = list(self.pieces(data))
        while pieces and logon is None:
            logon = connection.receive(pieces.pop(0), at(seconds))
        assert logon is not None, connection.close_reason
        self.session.connect(connection, logon, at(seconds))
        events: list[Event] = []
        for piece in pieces:
            events += self.session.receive(piece, at(seconds))
        if accept:
            events += self.session.accept_logon(at(seconds)) + self.session.receive(b"", at(seconds))
        else:
            self.session.reject_logon(with_text("LOGON_REJECTED"), at(seconds))
        self.wrote += self.session.data_to_send()
        return events

    def log_on(self, heart_bt_int: int = 30, seconds: float = 0) -> None:
        """Exchange Logons with a reset, which leaves both next sequence numbers at 2."""
        body = f"98=0|108={heart_bt_int}|141=Y|"
        events = self.connect(from_client("A", 1, body, seconds), seconds)
        assert events == [LoggedOn(self.session.sequence_index, True, heart_bt_int, 0)]
        assert self.take() == [text(from_venue("A", 1, body, seconds))]

    def on_time(self, seconds: float) -> None:
        """Run the session's timers at `at(seconds)`."""
        self.session.on_time(at(seconds))
        self.wrote += self.session.data_to_send()

    def take(self) -> list[str]:
        """Return the frames written since the last call, as text."""
        wrote, self.wrote = self.wrote + self.session.data_to_send(), b""
        return frames(wrote)

    def numbers(self) -> tuple[int, int]:
        """Return the next inbound and outbound sequence numbers."""
        return self.session.next_in, self.session.next_out


def fields_of(body: str) -> dict[bytes, bytes]:
    return dict(field.split(b"=", 1) for field in body.encode().split(b"|")[:-1])  # type: ignore[misc]
