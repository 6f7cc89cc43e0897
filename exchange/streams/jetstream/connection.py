"""A process's connection to a NATS cluster. It uses one server at a time, and fails over to another when needed.

This module replaces the reconnect logic of nats-py. That logic waits for the send buffer to drain, and so hangs on a
paused server.

Messages that are in flight during a failover are lost. All code that uses the connection must detect such a loss and
retry.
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
"""The interval, in seconds, of the timer that runs the periodic checks in `Connection.on_beat`.

The checks of all logs share this one timer, because waking the process costs more than a check.
"""
_REVIEW_PAUSE_S = 1.0
"""The minimum seconds between two searches for a better NATS server to connect to."""
_QUIET_S = 5.0
"""The seconds between routine searches for a better NATS server. A routine search is not caused by a failed request.

It runs only if no message has arrived in this time, or if the process is connected to a server other than its preferred
one.
"""
_PENDING_BYTES = 64 * 1024 * 1024
"""The maximum bytes of incoming messages that may wait for one subscription's handler. Any more are dropped."""
log = logger()
# Suppress a harmless warning that asyncio would print at every disconnect. Its cause is that nats-py upgrades the
# socket to TLS without telling asyncio's stream protocol. The filter matches the text, because nothing else identifies
# the warning.
logging.getLogger("asyncio").addFilter(lambda record: "eof_received() has no effect" not in record.getMessage())

Headers = dict[str, str] | None
MessageHandler = Callable[[Msg], Awaitable[None]]


class NoRespondersError(ConnectionRefusedError):
    """Nothing is subscribed to the subject of a request."""


class _NoReplyError(ConnectionError):
    """A request timed out before its last reply arrived."""


class _Request:
    """Collects the replies to one request. A request can have many, and `is_last` recognizes the final reply."""

    def __init__(self, is_last: Callable[[Msg], bool]) -> None:
        self.is_last = is_last
        self.replies: list[Msg] = []
        """The replies so far. After retries, only the replies to the first send that was answered are kept."""
        self.answered_at: MonotonicSeconds = 0.0
        self.complete: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        """Resolves to True when the last reply has arrived, or to False if the connection is lost."""


class _TracedServer(msgspec.Struct):
    name: str


class _TraceStep(msgspec.Struct):
    type: str


class _TraceEvent(msgspec.Struct):
    """A NATS server's report of what it did with a message. Servers send it if the message asks to be traced."""

    server: _TracedServer
    events: list[_TraceStep] = []


def _find_final_server(message: Msg) -> str | None:
    """Return the name of the server that sent a trace report, or None if that server forwarded the traced message."""
    event = msgspec.json.decode(message.data, type=_TraceEvent)
    return None if any(step.type == "eg" for step in event.events) else event.server.name


class Connection:
    """A connection to one server of the NATS cluster at `address`, with automatic failover.

    `process` is the name of this process, and also the user name with which it logs in to NATS. The random ID
    `instance` tells this connection apart from others with the same user name.

    The connection fails over if nothing has arrived for `silence_s` seconds. The future `failed` gets a
    StreamClientError if a server's version is too old, or if a server rejects the login or denies access to a subject.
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
        """The number of times that this object has connected to a server. It increases with each reconnect."""
        self.max_payload = 0
        """The server's limit on the size of a message, in bytes."""
        self.inbox = f"{self.subjects.inbox(process)}.{self.instance}"
        """The prefix of this connection's reply subjects."""
        self.on_beat: list[Callable[[], None]] = []
        """The callbacks for periodic checks. One timer calls them all, twice a second."""
        self._handlers: dict[str, MessageHandler] = {f"{self.inbox}.*": self._on_reply}
        self._changed_subjects: set[str] = set()
        """The subjects for which a subscribe or unsubscribe has yet to be sent to the server."""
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
        """An open connection to a better server, which is about to replace the current connection."""
        self._closing = False
        self._connecting: asyncio.Task[None] | None = None

    @property
    def connected(self) -> bool:
        """Whether the process is connected to a NATS server. That server may still be cut off from the cluster."""
        return not self.reason

    @property
    def is_stopped(self) -> bool:
        """Whether the connection has failed or is closed."""
        return self._closing or self.failed.done()

    def find_server_failure(self, url: str) -> str | None:
        """Return why the server at `url` could not be reached, if the whole cluster is unreachable.

        Return None if the cluster is not known to be unreachable, or if this connection has stopped.
        """
        return self._chooser.failures.get(url) if self.is_cluster_unreachable and not self.is_stopped else None

    def start(self) -> None:
        """Connect to a NATS server in the background, and fail over whenever the connection is lost."""
        self._connecting = self.spawn(self._stay_connected())
        self.spawn(self._beat_forever())

    async def close(self) -> None:
        """Try briefly to send the queued messages. Then cancel the tasks that `spawn` started, and disconnect."""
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
        """Report a fatal error through the future `failed`, and cancel all tasks of this connection."""
        if not self.failed.done():
            self.failed.set_exception(error)
        self.reason = reason_of(error)
        for task in self._tasks:
            task.cancel()

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Start a task that is cancelled when the connection closes. An exception in the task fails the connection."""
        task = spawn(work, self._on_task_failure)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _on_task_failure(self, error: Exception) -> None:
        if is_unexpected(error):
            log_failure(error)  # Log the error here, because it would be lost if nobody awaits the future `failed`.
        self.fail(error)

    # --- messages

    def publish(self, subject: str, payload: bytes, reply: str = "", headers: Headers = None) -> None:
        """Queue a message for sending, or drop it if there is no connection.

        The queue has no size limit, so the caller must limit the number of its messages in flight.
        """
        if not self.reason:
            self._outgoing.append((subject, payload, reply, headers))
            self._has_work.set()

    def subscribe(self, subject: str, handler: MessageHandler) -> None:
        """Subscribe `handler` to a NATS subject. The subscription is renewed after each reconnect."""
        self._handlers[subject] = handler
        self._changed_subjects.add(subject)
        self._has_work.set()

    def unsubscribe(self, subject: str) -> None:
        """End a subscription. Its handler may still get the messages that have already arrived."""
        del self._handlers[subject]
        self._changed_subjects.add(subject)
        self._has_work.set()

    def serve(self, subject: str, answer: Callable[[bytes], Awaitable[bytes]]) -> None:
        """Reply to each request on `subject` with the result of `answer`. Each request is handled in its own task."""

        async def respond(request: Msg) -> None:
            self.publish(request.reply, await answer(request.data))

        async def on_request(request: Msg) -> None:
            if request.reply:
                self.spawn(respond(request))

        self.subscribe(subject, on_request)

    async def request(self, subject: str, payload: bytes, timeout_s: float, headers: Headers = None) -> bytes:
        """Send a request, and return its reply. Raises ConnectionError if no reply arrives in time."""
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
        """Send a request that may have several replies, and return them all. `is_last` recognizes the final reply.

        Raises ConnectionError after `timeout_s` without a reply. The timeout is extended while replies are still
        arriving, or while they may be queued behind other incoming messages. A lost connection also raises
        ConnectionError. Raises NoRespondersError if nothing is subscribed to `subject`.

        While no reply arrives, the request is sent again, about `max_sends` times in all.

        `payload` may be a function that builds the request for each send. The function gets a number by which to divide
        the batch size that it requests. This number doubles after each unanswered send, up to a limit, so a retry asks
        for a smaller batch.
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
        """Wait for the last reply to a request. Give up once no further reply has arrived for `silence_s`."""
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
        """Send a request that any NATS server may answer. Return the name of the server that got it, and the replies.

        NATS message tracing reveals the server's name, even if that server does not reply. The list of replies is empty
        if they did not all arrive in time. Raises ConnectionError if no server got the request.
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
        """Start a search for a better server. Call this after a failed request, which the server may have caused."""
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
                # Look for a better server right after a reconnect. A reconnect uses the first server that accepts the
                # connection, and that server may be cut off from the partitions' leaders.
                self.doubt_server()
            self.is_cluster_unreachable, lost, logged = False, link.url, ""
            try:
                await self._use(link)
            finally:
                await link.close()

    async def _use(self, link: ServerLink) -> None:
        """Use `link` for all traffic, until it disconnects or a better server has been found."""
        self._link, client = link, link.client
        self.reason, self.max_payload = "", client.max_payload
        self.generation += 1
        log.info("NATS connected", server=link.url)
        tasks = [self.spawn(self._send(client))]
        if len(self.address.servers) > 1:
            tasks.append(self.spawn(self._review_server(link)))
        try:
            # Detect a disconnect by polling `is_connected`. A callback would not be reliable: nats-py calls none if the
            # connection is lost while its send buffer cannot drain.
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
        """Keep looking for a better NATS server than the current one. Return after storing one in `_better`.

        A server is better if more partitions' leaders can be reached through it. In a tie, the server on the process's
        own node wins, so that the failure of another node does not interrupt the process.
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
            except OSError, NatsError:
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
    """Return whether the current task has been cancelled.

    Callers must check this explicitly, because nats-py swallows CancelledError in several places.
    """
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


def status_of(message: Msg) -> str:
    """Return the code of a status message from the server, such as "404", or "" for any other message."""
    return message.headers.get("Status", "") if message.headers else ""
