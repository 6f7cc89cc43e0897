"""A process's connection to a NATS cluster, which fails over between its servers.

This module replaces the reconnect logic of nats-py. That logic waits for the send buffer to drain, and so hangs on a
paused server. Messages that are in flight during a failover are lost. Every user of the connection detects such a loss
and retries.
"""

import asyncio
import itertools
import logging
import secrets
import time
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any

import msgspec
from nats.aio.client import Client
from nats.aio.msg import Msg
from nats.aio.subscription import Subscription
from nats.errors import Error as NatsError

from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import limit_time, log_failure, spawn
from exchange.runtime.times import MonotonicSeconds
from exchange.streams.address import JetStreamAddress
from exchange.streams.api import is_unexpected
from exchange.streams.jetstream.resends import ResendPolicy
from exchange.streams.jetstream.servers import (
    CLOSE_TIMEOUT_S,
    PING_INTERVAL_S,
    ServerChooser,
    ServerLink,
    collect_clients,
)
from exchange.streams.jetstream.subjects import Subjects
from exchange.telemetry.log import logger

_RETRY_S = 0.1
_BEAT_S = 0.5
"""The interval of the *beat*, the timer that runs the periodic checks of all logs.

The checks share one timer, because waking the process costs more than a check.
"""
_REVIEW_PAUSE_S = 1.0
"""The least time between two searches for a better server."""
_QUIET_S = 5.0
"""The interval at which the connection looks for a better server even though no request has failed.

It does so only if nothing has arrived during the interval, or if its current server is not its first choice.
"""
_PENDING_BYTES = 64 * 1024 * 1024
"""The most received bytes that may be queued for one subscription's handler. Further messages are dropped."""
log = logger()
# Suppress a warning that asyncio would print at every disconnect, because nats-py upgrades to TLS without telling its
# stream protocol. The warning can be recognized only by its text.
logging.getLogger("asyncio").addFilter(lambda record: "eof_received() has no effect" not in record.getMessage())

Headers = dict[str, str] | None
MessageHandler = Callable[[Msg], Awaitable[None]]


class NoRespondersError(ConnectionRefusedError):
    """Nothing is subscribed to the subject of a request."""


class _NoReplyError(ConnectionError):
    """The replies to a request were not complete in time."""


class _Request:
    """Collects the replies to one request, up to the one for which `is_last` is true."""

    def __init__(self, is_last: Callable[[Msg], bool]) -> None:
        self.is_last = is_last
        self.replies: list[Msg] = []
        """The replies so far. If the request was sent more than once, they all belong to the first answered send."""
        self.answered_at: MonotonicSeconds = 0.0
        self.complete: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        """Resolves to True when the last reply has arrived, or to False if the connection is lost."""


class _TracedServer(msgspec.Struct):
    name: str


class _TraceStep(msgspec.Struct):
    type: str


class _TraceEvent(msgspec.Struct):
    """What one server did with a traced message."""

    server: _TracedServer
    events: list[_TraceStep] = []


def _find_final_server(message: Msg) -> str | None:
    """Return the server that sent a trace event, or None if that server only forwarded the traced message."""
    event = msgspec.json.decode(message.data, type=_TraceEvent)
    return None if any(step.type == "eg" for step in event.events) else event.server.name


class Connection:
    """Connects as the NATS user `process`. `instance` distinguishes this connection from all others of that user.

    It moves to another server when nothing has arrived for `silence_s`.
    `failed` completes with a StreamClientError if a server is too old, or rejects the user or one of its subjects.
    """

    def __init__(self, address: JetStreamAddress, process: str, silence_s: int = 2) -> None:
        self.address = address
        self.process = process
        self.instance = secrets.token_hex(8)
        self.subjects = Subjects(address.venue)
        self.failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.reason = "not connected yet"
        """The reason that there is no connection, or ""."""
        self.is_cluster_unreachable = False
        """Whether every server has been tried without success since the last connection."""
        self.generation = 0
        """The number of connections made so far."""
        self.max_payload = 0
        """The server's limit on the size of a message, in bytes."""
        self.inbox = f"{self.subjects.inbox(process)}.{self.instance}"
        """The prefix of this connection's reply subjects."""
        self.on_beat: list[Callable[[], None]] = []
        """The callbacks that run at each beat, which is twice a second."""
        self._handlers: dict[str, MessageHandler] = {f"{self.inbox}.*": self._on_reply}
        self._changed_subjects: set[str] = set()
        """The subjects whose handler was added or removed, and whose subscription at the server is not updated yet."""
        self._requests: dict[str, _Request] = {}
        self._request_ids = itertools.count()
        self._outgoing: list[tuple[str, bytes, str, Headers]] = []
        self._has_work = asyncio.Event()
        self._tasks: set[asyncio.Task[None]] = set()
        self._chooser = ServerChooser(address, process, self.inbox, silence_s, self._has_work.set, self.fail)
        self._resends = ResendPolicy()
        self._link: ServerLink | None = None
        self._is_doubted = asyncio.Event()
        self._better: ServerLink | None = None
        """The server to which the connection is about to move."""
        self._closing = False
        self._connecting: asyncio.Task[None] | None = None

    @property
    def connected(self) -> bool:
        """Whether a server is connected. It may not have a quorum."""
        return not self.reason

    @property
    def is_stopped(self) -> bool:
        """Whether the connection has failed or is closed."""
        return self._closing or self.failed.done()

    def find_server_failure(self, url: str) -> str | None:
        """Return why connecting to the server at `url` failed, or None unless all servers are unreachable."""
        return self._chooser.failures.get(url) if self.is_cluster_unreachable and not self.is_stopped else None

    def start(self) -> None:
        """Connect, and fail over whenever the connection is lost."""
        self._connecting = self.spawn(self._stay_connected())
        self.spawn(self._beat_forever())

    async def close(self) -> None:
        """Send the queued messages, cancel the tasks of `spawn` and disconnect."""
        self._closing = True
        self._has_work.set()
        if self._connecting is not None and self.connected:
            await asyncio.wait((self._connecting,), timeout=2 * CLOSE_TIMEOUT_S)
        while self._tasks:  # cancel repeatedly, because nats-py can swallow a cancellation
            for task in self._tasks:
                task.cancel()
            await asyncio.wait(self._tasks, timeout=_RETRY_S)
        if self._better is not None:
            await self._better.close()
        self.reason = "closed"
        if self.failed.done() and not self.failed.cancelled():
            # Mark the exception as retrieved. Otherwise asyncio prints its traceback if nobody has awaited `failed`.
            self.failed.exception()

    def fail(self, error: BaseException) -> None:
        """Complete `failed` with an error, and stop all work."""
        if not self.failed.done():
            self.failed.set_exception(error)
        self.reason = reason_of(error)
        for task in self._tasks:
            task.cancel()

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a task until the connection is closed. Its exception fails the connection."""
        task = spawn(work, self._on_task_failure)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _on_task_failure(self, error: Exception) -> None:
        if is_unexpected(error):
            log_failure(error)  # log it here, because the connection's user may never await `failed`
        self.fail(error)

    # --- messages

    def publish(self, subject: str, payload: bytes, reply: str = "", headers: Headers = None) -> None:
        """Queue a message. It is dropped if there is no connection. The caller must bound what it has in flight."""
        if not self.reason:
            self._outgoing.append((subject, payload, reply, headers))
            self._has_work.set()

    def subscribe(self, subject: str, handler: MessageHandler) -> None:
        """Pass the messages on a subject to `handler`, on this and every later connection."""
        self._handlers[subject] = handler
        self._changed_subjects.add(subject)
        self._has_work.set()

    def unsubscribe(self, subject: str) -> None:
        """End a subscription. Its handler may still get the messages that have already arrived."""
        del self._handlers[subject]
        self._changed_subjects.add(subject)
        self._has_work.set()

    def serve(self, subject: str, answer: Callable[[bytes], Awaitable[bytes]]) -> None:
        """Answer the requests on a subject, concurrently."""

        async def respond(request: Msg) -> None:
            self.publish(request.reply, await answer(request.data))

        async def on_request(request: Msg) -> None:
            if request.reply:
                self.spawn(respond(request))

        self.subscribe(subject, on_request)

    async def request(self, subject: str, payload: bytes, timeout_s: float, headers: Headers = None) -> bytes:
        """Return the reply to a request. Raises ConnectionError if there is none in time."""
        (reply,) = await self.request_many(subject, payload, timeout_s, lambda _: True, headers=headers)
        return reply.data

    async def request_many(
        self,
        subject: str,
        payload: bytes | Callable[[int], bytes],
        timeout_s: float,
        is_last: Callable[[Msg], bool],
        max_sends: int = 1,
        headers: Headers = None,
    ) -> list[Msg]:
        """Send a request, and return its replies up to the one for which `is_last` is true.

        Raises ConnectionError after `timeout_s` without a reply. The timeout does not run while replies are arriving,
        or while they may be queued behind other incoming messages.

        A request that seems lost is sent again, about `max_sends` times in all. If `payload` is a function, it is
        called for each send, with the number by which to divide the batch size. A retry thus asks for a smaller batch.
        """
        if self.reason:
            raise ConnectionError(self.reason)
        request, sent_at = _Request(is_last), dict[str, MonotonicSeconds]()
        try:
            for wait_s in self._resends.plan_waits(timeout_s, max_sends, time.monotonic()):
                inbox = f"{self.inbox}.{next(self._request_ids)}"
                self._requests[inbox], sent_at[inbox] = request, time.monotonic()
                data = payload if isinstance(payload, bytes) else payload(self._resends.batch_divisor)
                self.publish(subject, data, inbox, headers)
                await self._wait_for_replies(request, wait_s)
                if request.replies or request.complete.done():
                    await self._wait_for_replies(request, timeout_s - wait_s)
                    break
                if max_sends > 1:
                    self._resends.on_silence()
        finally:
            for inbox in sent_at:
                del self._requests[inbox]
        if request.replies and max_sends > 1:
            self._resends.on_reply(min(sent_at.values()), sent_at[request.replies[0].subject], request.answered_at)
        if not request.complete.done():
            self.doubt_server()
            raise _NoReplyError(f"no reply within {timeout_s:g} s")
        if not request.complete.result():
            raise ConnectionError("connection lost")
        if status_of(request.replies[-1]) == "503":
            self.doubt_server()
            raise NoRespondersError("no responders")
        return request.replies

    async def _wait_for_replies(self, request: _Request, silence_s: float) -> None:
        """Wait until a request is complete, or the server has sent no reply to it for `silence_s`."""
        while not request.complete.done():
            with suppress(TimeoutError):
                async with limit_time(silence_s, lambda: len(request.replies)):
                    await asyncio.wait((request.complete,))
                return
            received = len(request.replies)
            if self._link is not None:
                await self._link.receive_backlog(request.complete)
            if len(request.replies) == received:
                return

    async def request_traced(
        self, subject: str, payload: bytes, timeout_s: float, is_last: Callable[[Msg], bool]
    ) -> tuple[str, list[Msg]]:
        """Send a request to the NATS servers' own API. Return the name of the server that received it, and the replies.

        The list of replies is empty if that server did not send them all in time. Raises ConnectionError if no server
        received the request.
        """
        trace = _Request(lambda event: _find_final_server(event) is not None)
        inbox, replies = f"{self.inbox}.{next(self._request_ids)}", []
        self._requests[inbox] = trace
        try:
            replies = await self.request_many(subject, payload, timeout_s, is_last, headers={"Nats-Trace-Dest": inbox})
            await self._wait_for_replies(trace, timeout_s)
        except _NoReplyError:
            pass
        finally:
            del self._requests[inbox]
        if not trace.complete.done() or not trace.complete.result():
            raise ConnectionError("no server received the request")
        return str(_find_final_server(trace.replies[-1])), replies

    async def _on_reply(self, reply: Msg) -> None:
        request = self._requests.get(reply.subject)
        if request is None or request.complete.done():
            return
        if not request.replies or request.replies[0].subject == reply.subject:
            request.answered_at = request.answered_at or time.monotonic()
            request.replies.append(reply)
            if request.is_last(reply):
                request.complete.set_result(True)

    # --- failover

    async def _beat_forever(self) -> None:
        while True:
            await asyncio.sleep(_BEAT_S)
            for callback in self.on_beat:
                callback()

    def doubt_server(self) -> None:
        """Report a failed request. This starts a search for a better server, in case the current one is the cause."""
        self._is_doubted.set()

    async def _stay_connected(self) -> None:
        lost, logged = None, ""
        while not self.is_stopped:
            link, self._better = self._better, None
            try:
                link = link or await self._chooser.connect(lost)
            except ConnectionError as error:
                self.is_cluster_unreachable, self.reason = True, reason_of(error)
                if self.reason != logged:
                    log.warning("NATS unreachable", reason=self.reason)
                    logged = self.reason
            if link is None:
                collect_clients()
                await asyncio.sleep(_RETRY_S)
                continue
            if lost is not None:
                # A reconnect takes the first server that accepts, even one that is cut off from the leaders. So look
                # for a better server right away.
                self.doubt_server()
            self.is_cluster_unreachable, lost, logged = False, link.url, ""
            try:
                await self._use(link)
            finally:
                await link.close()

    async def _use(self, link: ServerLink) -> None:
        """Send through a connected server until it is lost, or a better one has been found."""
        self._link, client = link, link.client
        self.reason, self.max_payload = "", client.max_payload
        self.generation += 1
        log.info("NATS connected", server=link.url)
        tasks = [self.spawn(self._send(client))]
        if len(self.address.servers) > 1:
            tasks.append(self.spawn(self._review_server(link)))
        try:
            # Poll `is_connected`. If the connection is lost while the send buffer cannot drain, nats-py calls no
            # callback.
            while client.is_connected and not any(task.done() for task in tasks):
                await asyncio.wait(tasks, timeout=PING_INTERVAL_S, return_when=asyncio.FIRST_COMPLETED)
                link.note_progress()
        finally:
            for task in tasks:
                task.cancel()
            self.reason = self.reason or f"connection to {link.url} lost"
            self._link, self._outgoing = None, []
            for request in self._requests.values():
                if not request.complete.done():
                    request.complete.set_result(False)
        if not self.is_stopped and self._better is None:
            log.warning("NATS disconnected", reason=self.reason)

    async def _review_server(self, link: ServerLink) -> None:
        """Keep looking for a better server than the current one. Return after storing one in `_better`.

        A process also moves back to its own node's server once that server works again. If the process stayed with
        another node's server, a failure of that other node would interrupt the process.
        """
        while not _is_cancelled():
            received = link.client.stats["in_msgs"]
            with suppress(TimeoutError):
                async with asyncio.timeout(_QUIET_S):
                    await self._is_doubted.wait()
            is_substitute = link.url != self.address.servers[0]
            if self._is_doubted.is_set() or is_substitute or link.client.stats["in_msgs"] == received:
                self._is_doubted.clear()
                if better := await self._chooser.find_better(link):
                    if _is_cancelled():
                        await better.close()
                    else:
                        self._better = better
                    return
                collect_clients()
                await asyncio.sleep(_REVIEW_PAUSE_S)

    async def _send(self, client: Client) -> None:
        subscriptions: dict[str, Subscription] = {}
        self._changed_subjects = set(self._handlers)
        while client.is_connected:
            self._has_work.clear()
            try:
                await self._update_subscriptions(client, subscriptions)
                outgoing, self._outgoing = self._outgoing, []
                for subject, payload, reply, headers in outgoing:
                    await client.publish(subject, payload, reply, headers)
            except (OSError, NatsError):
                if client.is_connected:
                    raise
            except RuntimeError:  # uvloop has closed the socket, and nats-py has not noticed yet
                return
            if (self._closing and not self._outgoing) or _is_cancelled():
                return
            await self._has_work.wait()

    async def _update_subscriptions(self, client: Client, subscriptions: dict[str, Subscription]) -> None:
        while self._changed_subjects:
            subject = self._changed_subjects.pop()
            handler = self._handlers.get(subject)
            if handler is None and subject in subscriptions:
                await subscriptions.pop(subject).unsubscribe()
            elif handler is not None and subject not in subscriptions:
                subscriptions[subject] = await client.subscribe(subject, cb=handler, pending_bytes_limit=_PENDING_BYTES)


def _is_cancelled() -> bool:
    """Return whether the current task has been cancelled. nats-py swallows the exception in several places."""
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


def status_of(message: Msg) -> str:
    """Return the code of a status message from the server, such as "404", or "" for any other message."""
    return message.headers.get("Status", "") if message.headers else ""
