"""`ordinal certify`: play FIX transcripts against an acceptor or an initiator and report which pass."""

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

from exchange.runtime.files import find_in_tree, is_directory, is_regular_file
from exchange.runtime.reasons import reason_of, system_reason_of
from exchange.runtime.times import MICROSECOND_NS, UtcNs
from gateway.fix.codec.fields import parse_unsigned, timestamp_text
from gateway.fix.codec.framing import Framing, OtherBeginString
from gateway.fix.dictionary.tags import Tag
from gateway.fix.session.settings import DEFAULT_LIMITS
from ordinal.errors import CheckFailedError, UnreachableError, UsageError
from ordinal.fix_tools.session import check_private, connection_error
from ordinal.fix_tools.skipped_requests import SkippedRequests
from ordinal.fix_tools.transcript import (
    Action,
    Placeholders,
    Step,
    TranscriptError,
    compare_messages,
    frame_to_send,
    mask_secrets,
    read_transcript,
    sends_secret,
    values_by_tag,
)

TRANSCRIPTS = "*.fix", "*.def"
"""File name patterns. The public acceptance suites use `*.def`."""
_READ_BYTES = 65_536
_PAUSE_S = 0.5
_MSG_SEQ_NUM_DIGITS = 18
_IDENTITY_TAGS = (
    Tag.SENDER_SUB_ID,
    Tag.TARGET_SUB_ID,
    Tag.RAW_DATA_LENGTH,
    Tag.RAW_DATA,
    Tag.USERNAME,
    Tag.PASSWORD,
    Tag.DEFAULT_APPL_VER_ID,
)
"""Fields that the open-order check copies from a transcript's Logon: sub-IDs, credentials and DefaultApplVerID."""


class TranscriptResult(NamedTuple):
    """The result of one transcript. `failure` is empty if it passed; otherwise it starts with the line number."""

    name: str
    sha256: str
    failure: str


@dataclass(frozen=True, slots=True)
class Certification:
    """Settings of a certification run: the peer's address and the values of the placeholders.

    With `listen`, the address is local and the peer connects to it. `wait_s` is the timeout of each step. With
    `check_orders`, nothing is played if a session has open orders. `plain_tcp` lets the transcripts send a password
    beyond loopback without `tls`.
    """

    host: str
    port: int
    names: Mapping[str, str]
    listen: bool = False
    any_text: bool = False
    wait_s: float = 10.0
    tls: ssl.SSLContext | None = None
    plain_tcp: bool = False
    check_orders: bool = True


class _StepFailed(Exception):  # noqa: N818 (internal control flow; callers get a result instead)
    """A step did not have the expected result."""


@dataclass(slots=True)
class _Connection:
    """One connection of a transcript. Its sequence numbers are kept across reconnects."""

    names: Mapping[str, str]
    first_id: int
    reader: asyncio.StreamReader | None = None
    writer: asyncio.StreamWriter | None = None
    framing: Framing = field(init=False)
    skipped: SkippedRequests = field(default_factory=SkippedRequests)
    next_out: int = 1
    next_in: int | None = None
    last_mismatch: str = ""
    """The last mismatch that a W step skipped although the MsgType matched. Reported on timeout."""

    def attach(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self.framing = Framing(self.names["VERSION"].encode(), DEFAULT_LIMITS.message_bytes, 0)

    @property
    def placeholders(self) -> Placeholders:
        return Placeholders(self.names, self.next_out, self.next_in, self.first_id)

    def close(self) -> None:
        if self.writer is not None:
            self.writer.close()
        self.reader = self.writer = None

    async def next_message(self, expects_request: bool = False) -> str | None:
        """Return the next message with `|` for SOH, or None if the peer closed the connection.

        A TestRequest that asks for an acknowledgement is skipped, unless the step `expects_request`.
        """
        while (message := await self._read_message()) is not None:
            if translated := self.skipped.translate_received(message, expects_request):
                return translated
        return None

    async def _read_message(self) -> str | None:
        if self.reader is None:
            raise _StepFailed("not connected")
        while True:
            body = self.framing.next_frame()
            if isinstance(body, OtherBeginString):
                return f"8={_text(body.begin_string)}|{_text(body.body)}"
            if body is not None:
                return f"8={self.names['VERSION']}|{_text(body)}"
            if self.framing.garbled:
                raise _StepFailed("received a garbled message: BodyLength(9) or CheckSum(10) is wrong")
            if self.framing.failure:
                raise _StepFailed(self.framing.failure.text)
            try:
                data = await self.reader.read(_READ_BYTES)
            except ConnectionResetError:
                return None
            if not data:
                return None
            self.framing.receive(data)


def _text(data: bytes) -> str:
    return data.decode("latin-1").replace("\x01", "|")


def find_transcripts(script: Path) -> list[Path]:
    """Return the transcripts under a directory, sorted by path, or the given file. Raises UsageError if none exist."""
    found = [script]
    if is_directory(script):
        found = sorted(file for kind in TRANSCRIPTS for file in find_in_tree(script, kind))
    if not found or not is_regular_file(found[0]):
        allowed = f"a file, or a directory with {' or '.join(TRANSCRIPTS)}"
        raise UsageError(f"--script {script}: no transcript; allowed: {allowed}")
    return found


async def play_all(certification: Certification, script: Path) -> AsyncIterator[TranscriptResult]:
    """Play the transcripts in order. Raises UsageError, or UnreachableError if the connection cannot be made.

    Raises CheckFailedError before the first transcript if a session has open orders or cannot be checked for them.
    """
    files = find_transcripts(script)
    read = [(file, text, _read(file, text)) for file in files for text in [file.read_text("latin-1")]]
    if any(sends_secret(step, certification.names) for _, _, steps in read for step in steps):
        check_private(certification.host, certification.port, certification.tls, certification.plain_tcp)
    if certification.check_orders and not certification.listen:
        for logon in _find_logons_to_check([steps for _, _, steps in read], certification.names):
            await _require_no_open_orders(certification, logon)
    async with _listen(certification) as accepted:
        for file, text, steps in read:
            name = file.relative_to(script).as_posix() if is_directory(script) else file.name
            digest = sha256(text.encode("latin-1")).hexdigest()
            yield TranscriptResult(name, digest, await _find_failure(certification, steps, accepted))


def _read(file: Path, text: str) -> list[Step]:
    try:
        return read_transcript(text)
    except TranscriptError as error:
        raise UsageError(f"{file}: {error}") from error


def _find_logons_to_check(transcripts: list[list[Step]], names: Mapping[str, str]) -> list[dict[bytes, str]]:
    """Return the first Logon of each session whose orders the transcripts could cancel.

    Any Logon to a trading venue could: the session may be configured to cancel on disconnect. A Logon without a
    password goes to a test acceptor, and is checked only if a transcript asks for a mass cancel or 8013=Y.
    """
    sent = [message for steps in transcripts for message in _render_valid_messages(steps, names)]
    cancels = any(message.get(Tag.MSG_TYPE) == "q" or message.get(Tag.CANCEL_ON_DISCONNECT) == "Y" for message in sent)
    logons: dict[tuple[str, str], dict[bytes, str]] = {}
    for message in sent:
        is_addressed = message.keys() >= {Tag.BEGIN_STRING, Tag.SENDER_COMP_ID, Tag.TARGET_COMP_ID}
        is_logon = message.get(Tag.MSG_TYPE) == "A" and is_addressed
        if is_logon and (cancels or Tag.PASSWORD in message or Tag.RAW_DATA in message):
            logons.setdefault((message[Tag.SENDER_COMP_ID], message[Tag.TARGET_COMP_ID]), message)
    return list(logons.values())


def _render_valid_messages(steps: list[Step], names: Mapping[str, str]) -> Iterator[dict[bytes, str]]:
    """Yield the messages that a transcript sends, except those to which it expects a Logout or a disconnect."""
    for index, step in enumerate(steps):
        if step.action is not Action.SEND:
            continue
        reply = next((later for later in steps[index + 1 :] if later.connection == step.connection), step)
        expects_logout = reply.action is Action.EXPECT and values_by_tag(reply.message).get(Tag.MSG_TYPE) == "5"
        if reply.action is not Action.EXPECT_DISCONNECT and not expects_logout:
            with suppress(TranscriptError):  # reported with its line number when the transcript is played
                yield values_by_tag(_text(frame_to_send(step.message, Placeholders(names, 1, 1), 0)))


async def _require_no_open_orders(certification: Certification, logon: Mapping[bytes, str]) -> None:
    """Raise CheckFailedError unless the acceptor confirms that the session of `logon` has no open orders."""
    # FIX 4.2 has no mass status request.
    begin_string = "FIX.4.4" if logon[Tag.BEGIN_STRING] == "FIX.4.2" else logon[Tag.BEGIN_STRING]
    sender = logon[Tag.SENDER_COMP_ID]
    names = {"VERSION": begin_string, "SENDER": sender, "TARGET": logon[Tag.TARGET_COMP_ID]}
    try:
        with closing(_Connection(names, time.time_ns() // MICROSECOND_NS)) as connection:
            async with asyncio.timeout(certification.wait_s):
                connection.attach(*await _connect(certification))
                count = await _count_open_orders(connection, logon)
    except (_StepFailed, OSError) as error:
        reason = f"no reply within {certification.wait_s:g} s" if isinstance(error, TimeoutError) else reason_of(error)
        raise CheckFailedError(
            f"Cannot check session {sender} for open orders: {reason}. Nothing was played. "
            "If the session has no orders to protect, pass --no-check-orders."
        ) from error
    if count:
        raise CheckFailedError(
            f"Session {sender} has {count} open order(s) in its mass cancel scope, which the transcripts could "
            "cancel. Nothing was played. Cancel the orders first, or use another session."
        )


async def _count_open_orders(connection: _Connection, logon: Mapping[bytes, str]) -> int:
    """Log on, send OrderMassStatusRequest(AF), which has the scope of a mass cancel, and log out."""
    identity = "".join(f"{tag.decode()}={logon[tag]}|" for tag in _IDENTITY_TAGS if tag in logon)
    # 8013=N: the end of this connection must not trigger cancel on disconnect.
    reply = await _request(connection, f"35=A|{identity}98=0|108=30|141=Y|8013=N|", {Tag.MSG_TYPE: "A"})
    if reply.get(Tag.MSG_TYPE) != "A":
        raise _StepFailed(f"the Logon was rejected: {reply.get(Tag.TEXT, 'no reason given')}")
    count = 0
    if await _accepts_cancels(connection):
        last_report = {Tag.MASS_STATUS_REQ_ID: str(connection.first_id), Tag.LAST_RPT_REQUESTED: "Y"}
        reply = await _request(connection, "35=AF|584=<ID>|585=7|", last_report)
        count = parse_unsigned(reply.get(Tag.TOT_NUM_REPORTS, "").encode("latin-1"), _MSG_SEQ_NUM_DIGITS)
        if count < 0 or (count == 0 and Tag.TEXT in reply):  # rejected, or a partition did not reply
            raise _StepFailed(f"the mass status request failed: {reply.get(Tag.TEXT, 'TotNumReports(911) is missing')}")
    # Reports of a session that is in use stay unacknowledged, so that its owner receives them again.
    await _request(connection, "35=5|" if count else "35=5|369=<IN-1>|", {Tag.MSG_TYPE: "5"})
    return count


async def _accepts_cancels(connection: _Connection) -> bool:
    """Try to cancel an order that does not exist. A drop-copy session lists open orders but cannot cancel them."""
    cancel = "35=F|11=CERTIFY-<ID>|41=CERTIFY-<ID+1>|55=[N/A]|54=1|60=<TIME>|"
    reply = await _request(connection, cancel, {Tag.CL_ORD_ID: f"CERTIFY-{connection.first_id}"})
    return reply.get(Tag.BUSINESS_REJECT_REASON) not in ("3", "6")  # unsupported message type, not authorized


async def _request(connection: _Connection, message: str, expected: Mapping[bytes, str]) -> dict[bytes, str]:
    """Send a message. Return the first reply that has the `expected` fields, rejects the message or is a Logout."""
    seq_num = str(connection.next_out)
    await _send(Step(0, Action.SEND, 1, message), connection)
    while (text := await connection.next_message()) is not None:
        connection.next_in = _next_seq_num(text, connection.next_in or 1)
        reply = values_by_tag(text)
        is_reject = reply.get(Tag.REF_SEQ_NUM) == seq_num and reply.get(Tag.POSS_RESEND) != "Y"
        if expected.items() <= reply.items() or is_reject or reply.get(Tag.MSG_TYPE) == "5":
            return reply
    raise _StepFailed(f"the acceptor closed the connection without a reply to {message.partition('|')[0]}")


def render_record(
    certification: Certification, outcomes: Sequence[TranscriptResult], started: UtcNs, ended: UtcNs
) -> str:
    """Return the JSON certification record: peer, times, settings and the result of each transcript."""
    record = {
        "started": timestamp_text(started).decode(),
        "ended": timestamp_text(ended).decode(),
        "program": f"ordinal {version('ordinal-exchange')}",
        "address": f"{certification.host}:{certification.port}",
        "peer_role": "initiator" if certification.listen else "acceptor",
        "tls": certification.tls is not None,
        "any_text": certification.any_text,
        "sender": certification.names["SENDER"],
        "target": certification.names["TARGET"],
        "version": certification.names["VERSION"],
        "passed": not any(outcome.failure for outcome in outcomes),
        "transcripts": [outcome._asdict() for outcome in outcomes],
    }
    return json.dumps(record, indent=2) + "\n"


AcceptQueue = asyncio.Queue[tuple[asyncio.StreamReader, asyncio.StreamWriter]]


@asynccontextmanager
async def _listen(certification: Certification) -> AsyncIterator[AcceptQueue]:
    """Yield a queue of accepted connections. It stays empty unless `certification.listen` is set."""
    accepted: AcceptQueue = asyncio.Queue()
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
    try:
        yield accepted
    finally:
        server.close()  # `async with server` would wait for every peer to disconnect
        while not accepted.empty():
            _, writer = accepted.get_nowait()
            writer.close()


async def _find_failure(certification: Certification, steps: list[Step], accepted: AcceptQueue) -> str:
    """Play one transcript. Return the failure, or an empty string if it passed."""
    connections: dict[int, _Connection] = {}
    first_id = time.time_ns() // MICROSECOND_NS
    try:
        for step in steps:
            connection = connections.setdefault(step.connection, _Connection(certification.names, first_id))
            try:
                async with asyncio.timeout(certification.wait_s):
                    await _run_step(certification, step, connection, accepted)
            except TimeoutError:
                detail = connection.last_mismatch and f"; last mismatch: {connection.last_mismatch}"
                return f"line {step.line}: {_describe_step(step)}: timed out after {certification.wait_s:g} s{detail}"
            except (_StepFailed, TranscriptError) as error:
                return f"line {step.line}: {_describe_step(step)}: {error}"
            except OSError as error:  # the peer reset the connection, or rejected TLS after the handshake
                return f"line {step.line}: {_describe_step(step)}: {system_reason_of(error)}"
    finally:
        for connection in connections.values():
            connection.close()
    return ""


def _describe_step(step: Step) -> str:
    return f"{step.action.value} {mask_secrets(step.message)}".rstrip()


async def _run_step(certification: Certification, step: Step, connection: _Connection, accepted: AcceptQueue) -> None:
    match step.action:
        case Action.CONNECT:
            connection.attach(*await _connect(certification))
        case Action.EXPECT_CONNECT:
            if not certification.listen:
                raise _StepFailed("this step requires --listen")
            connection.attach(*await accepted.get())
        case Action.DISCONNECT:
            connection.close()
        case Action.PAUSE:
            await asyncio.sleep(_PAUSE_S)
        case Action.SEND:
            await _send(step, connection)
        case Action.EXPECT:
            mismatch = await _next_difference(certification, step, connection)
            if mismatch:
                raise _StepFailed(mismatch)
        case Action.WAIT_FOR:
            connection.last_mismatch = ""
            while mismatch := await _next_difference(certification, step, connection):
                if f"|{step.message.partition('|')[0]}|" in mismatch:
                    connection.last_mismatch = mismatch
        case Action.EXPECT_DISCONNECT:
            message = await connection.next_message()
            if message is not None:
                raise _StepFailed(f"received: {mask_secrets(message)}")
            connection.close()


async def _connect(certification: Certification) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    if certification.listen:
        raise _StepFailed("this step cannot be used with --listen")
    try:
        return await asyncio.open_connection(certification.host, certification.port, ssl=certification.tls)
    except OSError as error:
        raise connection_error(certification.host, certification.port, error) from error


async def _send(step: Step, connection: _Connection) -> None:
    if connection.writer is None:
        raise _StepFailed("not connected")
    frame = frame_to_send(step.message, connection.placeholders, time.time_ns(), connection.skipped.translate_sent)
    connection.writer.write(frame)
    await connection.writer.drain()
    connection.next_out = _next_seq_num(_text(frame), connection.next_out)


async def _next_difference(certification: Certification, step: Step, connection: _Connection) -> str:
    """Compare the next message with a step. Return the differences and the message, or "" if it matches."""
    message = await connection.next_message(expects_request=values_by_tag(step.message).get(Tag.MSG_TYPE) == "1")
    if message is None:
        raise _StepFailed("the peer closed the connection")
    mismatch = compare_messages(step.message, message, connection.placeholders, certification.any_text)
    connection.next_in = _next_seq_num(message, connection.next_in or 1)
    return mismatch and f"{mismatch}; received: {mask_secrets(message)}"


def _next_seq_num(message: str, current: int) -> int:
    """Return the MsgSeqNum that follows a message. A SequenceReset sets it; a possible duplicate leaves it as is."""
    values = values_by_tag(message)
    is_reset = values.get(Tag.MSG_TYPE) == "4"
    text = values.get(Tag.NEW_SEQ_NO if is_reset else Tag.MSG_SEQ_NUM, "")
    number = parse_unsigned(text.encode("latin-1"), _MSG_SEQ_NUM_DIGITS)
    if values.get(Tag.POSS_DUP_FLAG) == "Y" or number < 0:
        return current
    return number if is_reset else number + 1
