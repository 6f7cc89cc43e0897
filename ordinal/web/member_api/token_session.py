"""The FIX session of a member token. Requests go to a gateway, and their responses are read from the user streams."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple, cast

from exchange.fairness.turns import Share, get_turns
from exchange.record_text import printable
from exchange.records.trading import trade_tape as tape
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import log_failure, spawn
from gateway.fix.codec.fields import MICROSECOND_DECIMALS
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.data_dictionary import DataDictionary
from gateway.fix.dictionary.tags import Tag
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.fix.session.events import Event, LoggedOn, LoggedOut, RejectReceived
from gateway.fix.session.settings import Limits, SessionSettings
from gateway.fix.session.state import SequenceState
from gateway.initiator import Initiator
from gateway.sessions.credentials import TOKEN_HASH_PREFIX
from gateway.transport.tunnel import Tunnel
from ordinal.api.errors import ApiError
from ordinal.web.member_api.gateways import Gateways
from ordinal.web.member_api.reject_texts import translate
from ordinal.web.member_api.reports import MemberReports
from ordinal.web.member_api.requests import encode_list_request, generate_id

MEMBER_PENDING_REQUESTS = 1_000
"""The most unanswered requests of one token. A further one is rejected."""
_RETRY_S = 0.2
_READ_INTERVAL_S = 0.1
"""The pause between reads from the gateway.

Responses come from the user streams, so no request waits for the gateway's copies of the reports. These can be read in
batches (architecture, rule 16).
"""
_LARGE_BATCH = 100
"""The number of messages in one read from which the pause is skipped, so that the gateway's output does not pile up."""
_SLICE_BYTES = 32 * 1024
"""The most bytes from the gateway that are processed in one turn."""
_HEART_BT_INT = 10
_WATCHED_HEART_BT_INT = 2
"""The HeartBtInt(108) with cancel on disconnect. It is short, so that the gateway soon notices a hung monitor."""
_CANCEL_ON_DISCONNECT = Tag.CANCEL_ON_DISCONNECT + b"=Y\x01"
_SENDING_TIME_ACCURACY = str(SessionRejectReason.SENDING_TIME_ACCURACY.reason).encode()
_LIMITS = Limits(logon_timeout_s=60)
"""The session's limits, with a long Logon timeout.

A gateway that cannot serve a Logon refuses it, so a silent gateway is only busy. A retry would add to its work.
"""
_DICTIONARY = DataDictionary(b"FIX.4.4")

Responses = list[tuple[str, tape.Report]]
"""The response of each symbol partition to one request. It is empty if the connection ended first."""


class _Request(NamedTuple):
    done: asyncio.Future[Responses]
    responses: Responses


class _ReaderInTurns(asyncio.StreamReader):
    """Reads a burst of reports in slices, so that the sessions of many tokens do not hold up health and commands."""

    def __init__(self, reader: asyncio.StreamReader, share: Share) -> None:
        super().__init__()
        self._reader = reader
        self._share = share
        self._is_behind = False

    async def read(self, n: int = -1) -> bytes:
        if self._is_behind:
            await asyncio.sleep(0)
            await self._share.wait_for_turn()
        data = await self._reader.read(_SLICE_BYTES)
        self._is_behind = len(data) == _SLICE_BYTES
        return data


class TokenSession:
    """A token's FIX session with a gateway. It logs on when a request needs it, always with a sequence reset.

    The password in the Logon is the token's hash, so a revoked token cannot log on.
    """

    def __init__(
        self, comp_id: str, token_hash: str, gateways: Gateways, reports: MemberReports, is_disabled: Callable[[], bool]
    ) -> None:
        self.problem = ""
        """Why the last connection failed, or empty while the session is ready."""
        self._comp_id = comp_id
        self._password = (TOKEN_HASH_PREFIX + token_hash).encode()
        self._gateways = gateways
        self._failures = 0
        """The attempts to connect since the session was last ready."""
        self._reports = reports
        self._is_disabled = is_disabled
        self._initiator: Initiator | None = None
        self._connection: asyncio.Task[None] | None = None
        self._transport: asyncio.Transport | None = None
        self._watched_sockets = 0
        """The number of open WebSockets with cancel on disconnect. While there are any, the Logon asks for it too."""
        self._changed = asyncio.Event()
        self._is_closed = False
        self._logout_text = ""
        self._first_request_id: str | None = None
        self._sequence_index: int | None = None
        """The sequence index of the current connection, or None until its first response has arrived.

        Each connection starts again at MsgSeqNum 1, so this is needed to match responses to requests.
        """
        self._requests: dict[int, _Request] = {}
        reports.sessions[comp_id] = self._on_response

    @property
    def is_ready(self) -> bool:
        """Whether the session is logged on."""
        return self._sequence_index is not None

    @property
    def cancels_on_disconnect(self) -> bool:
        """Whether an order that is sent now is subject to cancel on disconnect."""
        return self._watched_sockets > 0

    @contextmanager
    def cancel_on_disconnect(self) -> Iterator[None]:
        """Turn on cancel on disconnect for this block. The orders are also canceled when the block ends."""
        if not self._watched_sockets:
            self._disconnect()  # reconnect, because only a Logon can turn on cancel on disconnect
        self._watched_sockets += 1
        try:
            yield
        finally:
            self._watched_sockets -= 1
            self._disconnect()

    def _disconnect(self) -> None:
        """Abort any connection. Its unanswered requests get an empty response, so their callers send them again."""
        if self._transport is not None:
            self._sequence_index = self._first_request_id = None
            self._transport.abort()

    async def wait_until_ready(self) -> None:
        """Connect, with retries, until the session is logged on. Raises ApiError if it is closed or disabled."""
        while self._sequence_index is None:
            if self._is_closed:
                raise ApiError("not_ready", "the token's session was closed; retry")
            if self._is_disabled():
                raise ApiError("forbidden", f"the operator has disabled the session {self._comp_id}")
            if self._connection is None:
                self._connection = spawn(self._connect(), log_failure)
            await self._changed.wait()

    def send(self, message: Message) -> asyncio.Future[Responses]:
        """Send a request, and return the future of its responses. Raises ApiError.

        The session must be ready, and the caller must not cancel the future.
        """
        assert self._initiator is not None
        if len(self._requests) >= MEMBER_PENDING_REQUESTS:
            raise ApiError("overloaded", f"the token has {MEMBER_PENDING_REQUESTS} unanswered requests; retry later")
        done: asyncio.Future[Responses] = asyncio.get_running_loop().create_future()
        if (msg_seq_num := self._initiator.send_transient(*message)) is None:
            self._sequence_index = None  # a Logout has begun
            done.set_result([])
        else:
            self._requests[msg_seq_num] = _Request(done, [])
        return done

    def close(self) -> asyncio.Task[None] | None:
        """Disconnect for good, and return the task that is ending, if any."""
        self._is_closed, self._sequence_index = True, None
        del self._reports.sessions[self._comp_id]
        self._notify()
        if self._connection is not None:
            self._connection.cancel()
        return self._connection

    def _notify(self) -> None:
        self._changed.set()
        self._changed.clear()

    async def _connect(self) -> None:
        gateways = self._gateways
        settings = SessionSettings(
            self._comp_id.encode(),
            gateways.comp_id.encode(),
            _DICTIONARY,
            limits=_LIMITS,
            time_decimals=MICROSECOND_DECIMALS,
        )
        # `is_patient` turns off the heartbeat timeout, because a gateway is also silent while it is busy or waits for
        # the log. The probes of `gateways` detect a lost gateway, and abort the connection.
        initiator = self._initiator = Initiator(settings, self._on_events, is_patient=True)
        try:
            if self._failures:
                await asyncio.sleep(_RETRY_S)
            self._logout_text = ""
            self._failures += 1
            link = await gateways.connect(self._failures - 1)
            share = Share(get_turns().authenticated.find_peer(f"session {self._comp_id}"))
            try:
                initiator.attach(_ReaderInTurns(link.reader, share), link.writer)
                self._transport, cancels = cast(asyncio.Transport, link.writer.transport), self.cancels_on_disconnect
                running = initiator.run(
                    _WATCHED_HEART_BT_INT if cancels else _HEART_BT_INT,
                    password=self._password,
                    reset=True,
                    extra_fields=_CANCEL_ON_DISCONNECT if cancels else b"",
                )
                reason = await share.meter(running)
            finally:
                share.close()
                self._transport = None
                link.release()
            self.problem = translate(self._logout_text or reason) or "the gateway closed the connection"
        except ConnectionError as error:
            self.problem = reason_of(error)
        finally:
            self._connection = self._sequence_index = self._first_request_id = None
            requests, self._requests = self._requests, {}
            for request in requests.values():
                request.done.set_result([])
            self._notify()

    async def _on_events(self, events: Sequence[Event], _: SequenceState) -> None:
        assert self._initiator is not None
        # Pause, so that the gateway's output is read in batches. Do not pause a NATS tunnel, where that would cause
        # more messages, not fewer.
        if self.is_ready and len(events) < _LARGE_BATCH and not isinstance(self._transport, Tunnel | None):
            _pause_reading(self._transport)
        for event in events:
            if type(event) is LoggedOn:
                self._first_request_id = generate_id()
                self._initiator.send(*encode_list_request(self._first_request_id))
            elif type(event) is LoggedOut:
                self._logout_text = printable(event.text.decode("latin-1"))
            elif type(event) is RejectReceived and (
                request := self._requests.pop(int(event.fields[Tag.REF_SEQ_NUM]), None)
            ):
                text = translate(printable(event.fields.get(Tag.TEXT, b"").decode("latin-1")))
                # A step of the venue's own clock is not the member's fault, and a retry succeeds.
                is_clock = event.fields.get(Tag.SESSION_REJECT_REASON) == _SENDING_TIME_ACCURACY
                if is_clock:
                    error = ApiError("not_ready", "the venue's clock has changed; retry")
                else:
                    error = ApiError("invalid_request", f"the gateway rejected the request: {text or 'it is invalid'}")
                request.done.set_exception(error)

    def _on_response(self, partition: str, record: tape.Report) -> None:
        if type(record) is tape.MassStatusReported and record.request_id == self._first_request_id:
            self._reports.streams[partition].is_listed |= record.reject_reason is None
            self._sequence_index, self.problem, self._failures = record.sequence_index, "", 0
            self._notify()
        source = tape.find_request(record)
        if source is None or source.sequence_index != self._sequence_index or _precedes_response(record):
            return
        if (request := self._requests.get(source.msg_seq_num)) is not None:
            request.responses.append((partition, record))
            if not isinstance(record, tape.MassResponse) or len(request.responses) == len(record.targets):
                del self._requests[source.msg_seq_num]
                request.done.set_result(request.responses)


def _pause_reading(transport: asyncio.Transport) -> None:
    """Stop reading for _READ_INTERVAL_S, unless the transport is paused already."""

    def resume() -> None:
        if not transport.is_closing():
            transport.resume_reading()

    if not transport.is_closing() and transport.is_reading():
        transport.pause_reading()
        asyncio.get_running_loop().call_later(_READ_INTERVAL_S, resume)


def _precedes_response(record: tape.Report) -> bool:
    """Return whether a record reports on one order of a mass request. The response to the request follows these."""
    if type(record) is tape.OrderCanceled:
        return record.reason is tape.CancelReason.MASS_CANCEL
    return type(record) is tape.OrderListed
