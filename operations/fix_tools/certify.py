"""`ordinal certify`: plays FIX transcripts against an acceptor or an initiator, and says which of them hold."""

import asyncio
import json
import ssl
import time
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from hashlib import sha256
from importlib.metadata import version
from pathlib import Path
from typing import NamedTuple

from exchange.telemetry.reasons import reason_of, system_reason_of
from gateway.fix.codec.fields import timestamp_text, whole_number
from gateway.fix.codec.framing import Framing, OtherBeginString
from gateway.fix.limits import DEFAULT_LIMITS
from operations.errors import CheckFailedError, UnreachableError, UsageError, not_connected
from operations.fix_tools.transcript import (
    Action,
    Side,
    Step,
    TranscriptError,
    difference,
    frame_to_send,
    read_transcript,
    values_by_tag,
    without_secrets,
)

TRANSCRIPTS = "*.fix", "*.def"
"""The second are those of public suites."""
_READ_BYTES = 65_536
_PAUSE_S = 0.5
_MSG_SEQ_NUM_DIGITS = 18
_IDENTITY_TAGS = ("50", "57", "95", "96", "553", "554", "1137")
"""Fields that the open-order check copies from a transcript's Logon: sub-IDs, credentials and DefaultApplVerID."""


class Played(NamedTuple):
    """How a transcript ended: `failure` is empty when it holds, else it begins with the line."""

    name: str
    sha256: str
    failure: str


@dataclass(frozen=True, slots=True)
class Certification:
    """Whom transcripts are played against, and what their placeholders stand for.

    With `listen` the address is ours, and the peer connects. `wait_s` is how long anything expected may take.
    With `check_orders`, nothing is played if a session has open orders.
    """

    host: str
    port: int
    names: Mapping[str, str]
    listen: bool = False
    any_text: bool = False
    wait_s: float = 10.0
    tls: ssl.SSLContext | None = None
    check_orders: bool = True


class _Failed(Exception):  # noqa: N818 (control flow inside this file: it leaves as an outcome)
    """What did not happen, or happened instead."""


@dataclass(slots=True)
class _Connection:
    """One connection of a transcript, and the numbers of its session, which outlive it."""

    names: Mapping[str, str]
    first_id: int
    reader: asyncio.StreamReader | None = None
    writer: asyncio.StreamWriter | None = None
    framing: Framing = field(init=False)
    next_out: int = 1
    next_in: int | None = None
    passed_over: str = ""
    """What has come instead of a message that is waited for, and might have been it."""

    def attach(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self.framing = Framing(self.names["VERSION"].encode(), DEFAULT_LIMITS.message_bytes, 0)

    @property
    def side(self) -> Side:
        return Side(self.names, self.next_out, self.next_in, self.first_id)

    def close(self) -> None:
        if self.writer is not None:
            self.writer.close()
        self.reader = self.writer = None

    async def next_message(self) -> str | None:
        """The next message with `|` for SOH; None at the end of the connection."""
        if self.reader is None:
            raise _Failed("there is no connection")
        while True:
            body = self.framing.next_frame()
            if isinstance(body, OtherBeginString):
                return f"8={_text(body.begin_string)}|{_text(body.body)}"
            if body is not None:
                return f"8={self.names['VERSION']}|{_text(body)}"
            if self.framing.garbled:
                raise _Failed("what came is no FIX message: BodyLength or CheckSum does not hold")
            if self.framing.failure:
                raise _Failed(self.framing.failure)
            try:
                data = await self.reader.read(_READ_BYTES)
            except ConnectionResetError:
                return None
            if not data:
                return None
            self.framing.receive(data)


def _text(data: bytes) -> str:
    return data.decode("latin-1").replace("\x01", "|")


def transcripts_in(script: Path) -> list[Path]:
    """The transcripts of a directory and those below it, by name; or the one that is named. Raises UsageError."""
    found = sorted(file for kind in TRANSCRIPTS for file in script.rglob(kind)) if script.is_dir() else [script]
    if not found or not found[0].is_file():
        allowed = f"a file, or a directory with {' or '.join(TRANSCRIPTS)}"
        raise UsageError(f"--script {script}: no transcript; allowed: {allowed}")
    return found


async def play_all(certification: Certification, script: Path) -> AsyncIterator[Played]:
    """Play one transcript after the other. Raises UsageError, and UnreachableError when nobody listens.

    Raises CheckFailedError before the first transcript if a session has open orders or cannot be checked for them.
    """
    files = transcripts_in(script)
    read = [(file, text, _read(file, text)) for file in files for text in [file.read_text("latin-1")]]
    if certification.check_orders and not certification.listen:
        for logon in _find_logons_to_check([steps for _, _, steps in read], certification.names):
            await _require_no_open_orders(certification, logon)
    async with _accepted(certification) as accepted:
        for file, text, steps in read:
            name = file.relative_to(script).as_posix() if script.is_dir() else file.name
            digest = sha256(text.encode("latin-1")).hexdigest()
            yield Played(name, digest, await _play(certification, steps, accepted))


def _read(file: Path, text: str) -> list[Step]:
    try:
        return read_transcript(text)
    except TranscriptError as error:
        raise UsageError(f"{file}: {error}") from error


def _find_logons_to_check(transcripts: list[list[Step]], names: Mapping[str, str]) -> list[dict[str, str]]:
    """Return the first Logon of each session whose orders the transcripts could cancel.

    Any Logon to a trading venue could: the session may be configured to cancel on disconnect. A Logon without a
    password goes to a test acceptor, and is checked only if a transcript asks for a mass cancel or 8013=Y.
    """
    sent = [message for steps in transcripts for message in _render_valid_messages(steps, names)]
    cancels = any(message.get("35") == "q" or message.get("8013") == "Y" for message in sent)
    logons: dict[tuple[str, str], dict[str, str]] = {}
    for message in sent:
        is_logon = message.get("35") == "A" and message.keys() >= {"8", "49", "56"}
        if is_logon and (cancels or "554" in message or "96" in message):
            logons.setdefault((message["49"], message["56"]), message)
    return list(logons.values())


def _render_valid_messages(steps: list[Step], names: Mapping[str, str]) -> Iterator[dict[str, str]]:
    """Yield the messages that a transcript sends, except those to which it expects a Logout or a disconnect."""
    for index, step in enumerate(steps):
        if step.action is not Action.SEND:
            continue
        reply = next((later for later in steps[index + 1 :] if later.connection == step.connection), step)
        expects_logout = reply.action is Action.EXPECT and values_by_tag(reply.message).get("35") == "5"
        if reply.action is not Action.EXPECT_DISCONNECT and not expects_logout:
            with suppress(TranscriptError):  # reported with its line number when the transcript is played
                yield values_by_tag(_text(frame_to_send(step.message, Side(names, 1, 1), 0)))


async def _require_no_open_orders(certification: Certification, logon: Mapping[str, str]) -> None:
    """Raise CheckFailedError unless the acceptor confirms that the session of `logon` has no open orders."""
    begin_string = "FIX.4.4" if logon["8"] == "FIX.4.2" else logon["8"]  # FIX 4.2 has no mass status request
    names = {"VERSION": begin_string, "SENDER": logon["49"], "TARGET": logon["56"]}
    try:
        with closing(_Connection(names, time.time_ns() // 1_000)) as connection:
            async with asyncio.timeout(certification.wait_s):
                connection.attach(*await _connected(certification))
                count = await _count_open_orders(connection, logon)
    except (_Failed, OSError) as error:
        reason = f"no reply within {certification.wait_s:g} s" if isinstance(error, TimeoutError) else reason_of(error)
        raise CheckFailedError(
            f"Cannot check session {logon['49']} for open orders: {reason}. Nothing was played. "
            "If the session has no orders to protect, pass --no-check-orders."
        ) from error
    if count:
        raise CheckFailedError(
            f"Session {logon['49']} has {count} open order(s) in its mass cancel scope, which the transcripts could "
            "cancel. Nothing was played. Cancel the orders first, or use another session."
        )


async def _count_open_orders(connection: _Connection, logon: Mapping[str, str]) -> int:
    """Log on, send OrderMassStatusRequest(AF), which has the scope of a mass cancel, and log out."""
    identity = "".join(f"{tag}={logon[tag]}|" for tag in _IDENTITY_TAGS if tag in logon)
    # 8013=N: the end of this connection must not trigger cancel on disconnect.
    reply = await _request(connection, f"35=A|{identity}98=0|108=30|141=Y|8013=N|", {"35": "A"})
    if reply.get("35") != "A":
        raise _Failed(f"the Logon was rejected: {reply.get('58', 'no reason given')}")
    count = 0
    if await _accepts_cancels(connection):
        reply = await _request(connection, "35=AF|584=<ID>|585=7|", {"584": str(connection.first_id), "912": "Y"})
        count = whole_number(reply.get("911", "").encode("latin-1"), _MSG_SEQ_NUM_DIGITS)
        if count < 0 or (count == 0 and "58" in reply):  # rejected, or a partition did not reply
            raise _Failed(f"the mass status request failed: {reply.get('58', 'TotNumReports(911) is missing')}")
    # Reports of a session that is in use stay unacknowledged, so that its owner receives them again.
    await _request(connection, "35=5|" if count else "35=5|369=<IN-1>|", {"35": "5"})
    return count


async def _accepts_cancels(connection: _Connection) -> bool:
    """Try to cancel an order that does not exist. A drop-copy session lists open orders but cannot cancel them."""
    cancel = "35=F|11=CERTIFY-<ID>|41=CERTIFY-<ID+1>|55=[N/A]|54=1|60=<TIME>|"
    reply = await _request(connection, cancel, {"11": f"CERTIFY-{connection.first_id}"})
    return reply.get("380") not in ("3", "6")  # BusinessRejectReason: unsupported message type, not authorized


async def _request(connection: _Connection, message: str, expected: Mapping[str, str]) -> dict[str, str]:
    """Send a message. Return the first reply that has the `expected` fields, rejects the message or is a Logout."""
    seq_num = str(connection.next_out)
    await _send(Step(0, Action.SEND, 1, message), connection)
    while (text := await connection.next_message()) is not None:
        connection.next_in = _following(text, connection.next_in or 1)
        reply = values_by_tag(text)
        is_reject = reply.get("45") == seq_num and reply.get("97") != "Y"
        if expected.items() <= reply.items() or is_reject or reply.get("35") == "5":
            return reply
    raise _Failed(f"the acceptor closed the connection without a reply to {message.partition('|')[0]}")


def record_of(certification: Certification, outcomes: Sequence[Played], began: int, ended: int) -> str:
    """What a firm keeps: who was tried, when and how, with which transcripts, and how each ended.

    `began` and `ended` in nanoseconds UTC.
    """
    kept = {
        "began": timestamp_text(began).decode(),
        "ended": timestamp_text(ended).decode(),
        "program": f"ordinal {version('ordinal-exchange')}",
        "address": f"{certification.host}:{certification.port}",
        "tried": "initiator" if certification.listen else "acceptor",
        "tls": certification.tls is not None,
        "any_text": certification.any_text,
        "sender": certification.names["SENDER"],
        "target": certification.names["TARGET"],
        "version": certification.names["VERSION"],
        "held": not any(outcome.failure for outcome in outcomes),
        "transcripts": [outcome._asdict() for outcome in outcomes],
    }
    return json.dumps(kept, indent=2) + "\n"


Accepted = asyncio.Queue[tuple[asyncio.StreamReader, asyncio.StreamWriter]]


@asynccontextmanager
async def _accepted(certification: Certification) -> AsyncIterator[Accepted]:
    """Connections that came to us, where we listen."""
    accepted: Accepted = asyncio.Queue()
    if not certification.listen:
        yield accepted
        return
    try:
        server = await asyncio.start_server(
            lambda reader, writer: accepted.put_nowait((reader, writer)), certification.host, certification.port
        )
    except OSError as error:
        where = f"{certification.host}:{certification.port}"
        raise UnreachableError(f"{where}: cannot listen there: {system_reason_of(error)}") from error
    async with server:
        yield accepted


async def _play(certification: Certification, steps: list[Step], accepted: Accepted) -> str:
    """Why a transcript does not hold; empty: it does."""
    connections: dict[int, _Connection] = {}
    first_id = time.time_ns() // 1_000
    try:
        for step in steps:
            connection = connections.setdefault(step.connection, _Connection(certification.names, first_id))
            try:
                async with asyncio.timeout(certification.wait_s):
                    await _take(certification, step, connection, accepted)
            except TimeoutError:
                instead = connection.passed_over and f", but this: {connection.passed_over}"
                return f"line {step.line}: {_shown(step)}: nothing came within {certification.wait_s:g} s{instead}"
            except (_Failed, TranscriptError) as error:
                return f"line {step.line}: {_shown(step)}: {error}"
            except OSError as error:  # the peer has cut the connection, or its TLS rejects us by now
                return f"line {step.line}: {_shown(step)}: {system_reason_of(error)}"
    finally:
        for connection in connections.values():
            connection.close()
    return ""


def _shown(step: Step) -> str:
    return f"{step.action.value} {without_secrets(step.message)}".rstrip()


async def _take(certification: Certification, step: Step, connection: _Connection, accepted: Accepted) -> None:
    match step.action:
        case Action.CONNECT:
            connection.attach(*await _connected(certification))
        case Action.EXPECT_CONNECT:
            if not certification.listen:
                raise _Failed("only with --listen")
            connection.attach(*await accepted.get())
        case Action.DISCONNECT:
            connection.close()
        case Action.PAUSE:
            await asyncio.sleep(_PAUSE_S)
        case Action.SEND:
            await _send(step, connection)
        case Action.EXPECT:
            otherwise = await _next_difference(certification, step, connection)
            if otherwise:
                raise _Failed(otherwise)
        case Action.WAIT_FOR:
            connection.passed_over = ""
            while otherwise := await _next_difference(certification, step, connection):
                if f"|{step.message.partition('|')[0]}|" in otherwise:
                    connection.passed_over = otherwise
        case Action.EXPECT_DISCONNECT:
            message = await connection.next_message()
            if message is not None:
                raise _Failed(f"this came: {without_secrets(message)}")
            connection.close()


async def _connected(certification: Certification) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    if certification.listen:
        raise _Failed("not with --listen")
    try:
        return await asyncio.open_connection(certification.host, certification.port, ssl=certification.tls)
    except OSError as error:
        raise not_connected(certification.host, certification.port, error) from error


async def _send(step: Step, connection: _Connection) -> None:
    if connection.writer is None:
        raise _Failed("there is no connection")
    frame = frame_to_send(step.message, connection.side, time.time_ns())
    connection.writer.write(frame)
    await connection.writer.drain()
    connection.next_out = _following(_text(frame), connection.next_out)


async def _next_difference(certification: Certification, step: Step, connection: _Connection) -> str:
    """What the next message has otherwise than a step expects, and the message; empty: nothing."""
    message = await connection.next_message()
    if message is None:
        raise _Failed("the connection was closed instead")
    otherwise = difference(step.message, message, connection.side, certification.any_text)
    connection.next_in = _following(message, connection.next_in or 1)
    return otherwise and f"{otherwise}; this came: {without_secrets(message)}"


def _following(message: str, present: int) -> int:
    """The number behind a message: a SequenceReset names it, and one that is sent again changes nothing."""
    values = dict(field.split("=", 1) for field in message.split("|") if "=" in field)
    is_reset = values.get("35") == "4"
    number = whole_number(values.get("36" if is_reset else "34", "").encode("latin-1"), _MSG_SEQ_NUM_DIGITS)
    if values.get("43") == "Y" or number < 0:
        return present
    return number + (not is_reset)
