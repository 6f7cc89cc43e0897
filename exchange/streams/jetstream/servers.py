"""Chooses the NATS server to which a process connects.

The config lists the servers in order of preference. A process takes the first one through which it can reach the
partitions' leaders.

A server that is cut off from the others still accepts connections and answers pings. So a process tests a server with a
*survey*: it requests every log's info through that server, and notes which logs' leaders answer.
"""

import asyncio
import gc
import itertools
import ssl
import threading
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import msgspec
from nats.aio.client import Client
from nats.aio.msg import Msg
from nats.errors import Error as NatsError
from nats.errors import NoServersError

from exchange.runtime.certificate_trust import create_verifying_context
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import start_awaited
from exchange.streams.address import OLDEST_SERVER, JetStreamAddress
from exchange.streams.api import StreamClientError
from exchange.streams.jetstream.log_info import INFO_API, LogInfo
from exchange.streams.jetstream.subjects import Subjects
from exchange.telemetry.log import logger

PING_INTERVAL_S = 0.5
CLOSE_TIMEOUT_S = 1.0
_BACKLOG_TIMEOUT_S = 60
_HEAD_START_S = 0.25
"""The delay before the next server is tried in parallel, if the attempt on the previous server has not finished."""
_SURVEY_TIMEOUT_S = 1.0
_SURVEY_REQUEST = b"{" + b" " * 1500 + b"}"
"""The payload of the first request in a survey. A survey tests whether the leaders can be reached through a server.

The payload is padded to fill a network packet, so that the survey fails on a network path that drops large packets.
Padding one request is enough, because the later requests wait behind it on the same TCP connection. Padding them all
would be costly, because each request is forwarded to every server.
"""
_CANCEL_RETRY_S = _DISCARD_TIMEOUT_S = 0.05
log = logger()


@dataclass(slots=True)
class ServerLink:
    """A connection, or an attempt to connect, to one server."""

    url: str
    client: Client = field(default_factory=Client)
    socket_error: OSError | None = None
    """The socket error that made the attempt to connect fail, if any.

    It is saved here because nats-py passes it only to a callback, and then raises a generic NoServersError.
    """
    surveyed_at: float = float("-inf")
    _received: tuple[int, int] = (0, 0)

    def note_progress(self) -> None:
        """Reset the count of unanswered pings if any data has arrived since the last call.

        On a slow connection, the server's pong can be queued behind other data. nats-py would then drop a connection
        that is still working.
        """
        # Use private attributes of nats-py. It has no public way to see a partly received message, or to reset its
        # count of unanswered pings.
        before, self._received = self._received, (self.client.stats["in_msgs"], len(self.client._ps.buf))
        if self._received != before:
            self.client._pings_outstanding = 0

    async def receive_backlog(self, *unless: asyncio.Future[bool]) -> None:
        """Wait until everything that the server has sent so far has arrived.

        This sends a ping and waits for the pong, which arrives after all earlier data. It returns early if the
        connection is lost, or if any of the futures in `unless` is done.
        """

        async def ping() -> bool:
            await self.client.flush(_BACKLOG_TIMEOUT_S)
            return True

        pong = start_awaited(ping())
        try:
            while self.client.is_connected and not any(it.done() for it in (pong, *unless)):
                await asyncio.wait((pong, *unless), timeout=PING_INTERVAL_S, return_when=asyncio.FIRST_COMPLETED)
        finally:
            await _cancel_all([pong])

    async def close(self, timeout_s: float = CLOSE_TIMEOUT_S) -> None:
        """Disconnect, discarding what cannot be sent in time."""
        try:
            with suppress(OSError, NatsError, TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self.client.close()
        finally:
            self._abort()

    def _abort(self) -> None:
        """Cancel the client's tasks and abort its socket.

        If a nats-py client is closed while its output is blocked, it leaves its tasks running and its socket open. It
        has no public way to abort.
        """
        client = self.client
        handlers = [subscription._wait_for_msgs_task for subscription in client._subs.values()]
        for task in filter(None, (client._ping_interval_task, client._reading_task, client._flusher_task, *handlers)):
            task.cancel()
            task.add_done_callback(_ignore_error)
        writer = getattr(client._transport, "_io_writer", None)
        if writer is not None:
            writer.transport.abort()


class ServerChooser:
    """Chooses a NATS server, and connects to it.

    `process` is the NATS user name with which to log in, and `inbox` is the prefix of its reply subjects. A connection
    is dropped if nothing has arrived from its server for `silence_s`.

    `on_closed` is called when any connection closes. `on_denied` is called when a server denies permission for a
    subject, except for the harmless denials that `_handle_error` lists.
    """

    def __init__(
        self,
        address: JetStreamAddress,
        process: str,
        inbox: str,
        silence_s: int,
        on_closed: Callable[[], None],
        on_denied: Callable[[StreamClientError], None],
    ) -> None:
        self.failures: dict[str, str] = {}
        """The reason that each server could not be reached, by URL. `connect` sets it whenever all servers fail."""
        self._address = address
        self._process = process
        self._inbox = inbox
        self._silence_s = silence_s
        self._on_closed = on_closed
        self._on_denied = on_denied
        self._subjects = Subjects(address.venue)
        self._survey_ids = itertools.count()

    async def connect(self, lost: str | None) -> ServerLink:
        """Connect to the first server through which the leader of at least one partition can be reached.

        If no server reaches a leader, use the first server that accepts the connection.

        On a reconnect, `lost` is the URL of the previous server, which is tried last. A reconnect does not check for
        leaders, because it must be quick: if this process stays disconnected for long, other processes take over its
        streams.

        If every server fails, this raises ConnectionError. It raises StreamClientError instead if one of the failures
        is permanent, such as a wrong password. A server that is too old raises StreamClientError at once.
        """
        links = [ServerLink(url) for url in sorted(self._address.servers, key=lambda url: url == lost)]
        needs_survey = lost is None and len(links) > 1
        failures: dict[str, str] = {}
        rejections: list[StreamClientError] = []

        async def is_usable(link: ServerLink) -> bool:
            try:
                await self._open(link)
            except (OSError, NatsError, TimeoutError) as error:
                cause = (link.socket_error or error) if isinstance(error, NoServersError) else error
                reason = "connection refused" if isinstance(cause, ConnectionRefusedError) else reason_of(cause)
                failures[link.url] = reason
                rejections.extend(filter(None, [self._explain_rejection(link.url, cause)]))
                return False
            return not needs_survey or bool(await self._survey(link, enough=1))

        chosen = await _choose(links, is_usable, accepts_any=True)
        if chosen is None:
            self.failures = {link.url: failures.get(link.url, "connection lost") for link in links}
            reasons = ", ".join(f"{url} ({reason})" for url, reason in self.failures.items())
            raise rejections[0] if rejections else ConnectionError(f"no NATS server is reachable: {reasons}")
        for rejection in rejections:
            log.warning("NATS server skipped", reason=reason_of(rejection))
        return chosen

    async def find_better(self, current: ServerLink) -> ServerLink | None:
        """Connect to a better server than `current`, or return None if there is none.

        A server is better if it reaches every leader that `current` reaches, and at least one more. The preferred
        server, which is the first in the configured list, also wins a tie, provided that it reaches at least one
        leader.
        """
        servers, reached = self._address.servers, await self._survey(current)
        is_complete = len(reached) == len(self._address.partitions)
        links = [ServerLink(url) for url in (servers[:1] if is_complete else servers) if url != current.url]

        async def is_better(link: ServerLink) -> bool:
            try:
                await self._open(link)
            except OSError, NatsError, TimeoutError, StreamClientError:
                return False
            offered = await self._survey(link)
            if link.url == servers[0] and offered:
                return offered >= reached
            # Before switching to a server that reaches more leaders, check both servers a second time. The difference
            # may only mean that a leader was elected after `current` was checked.
            return offered > reached and await self._survey(current) < await self._survey(link)

        return await _choose(links, is_better)

    async def _survey(self, link: ServerLink, enough: int | None = None) -> set[str]:
        """Send a request to each partition's leader through `link`, and return the partitions whose leaders answer.

        An answer counts only if it shows that its sender has a quorum (`LogInfo.shows_quorum`). If `enough` is given,
        stop waiting after that many such answers.
        """
        partitions, inbox = self._address.partitions, f"{self._inbox}.survey.{next(self._survey_ids)}"
        answers: dict[str, bool] = {}
        is_complete = asyncio.Event()

        async def on_reply(reply: Msg) -> None:
            answers[reply.subject.rpartition(".")[2]] = _shows_leader(reply.data)
            if len(answers) == len(partitions) or sum(answers.values()) == enough:
                is_complete.set()

        link.surveyed_at = time.monotonic()
        with suppress(OSError, NatsError, TimeoutError):
            subscription = await link.client.subscribe(f"{inbox}.*", cb=on_reply)
            for name in partitions:
                subject = f"{INFO_API}.{self._subjects.log_name(name)}"
                await link.client.publish(subject, _SURVEY_REQUEST if name == partitions[0] else b"", f"{inbox}.{name}")
            with suppress(TimeoutError):
                async with asyncio.timeout(_SURVEY_TIMEOUT_S):
                    await is_complete.wait()
            if not is_complete.is_set():
                await link.receive_backlog()
            await subscription.unsubscribe()
        return {name for name, has_leader in answers.items() if has_leader}

    async def _open(self, link: ServerLink) -> None:
        """Connect. Raises OSError, NatsError or TimeoutError, and StreamClientError if the server is too old."""
        address, client = self._address, link.client

        async def on_closed() -> None:
            self._on_closed()

        async def on_error(error: Exception) -> None:
            self._handle_error(link, error)

        # Build a new TLS context for each connection, so that renewed certificates take effect.
        tls = None if address.authorities is None else create_verifying_context(address.authorities)
        async with asyncio.timeout(self._silence_s):
            await client.connect(
                link.url,
                name=self._process,
                user=self._process,
                password=address.password or "",
                tls=tls,
                error_cb=on_error,
                closed_cb=on_closed,
                connect_timeout=self._silence_s,
                allow_reconnect=False,
                max_reconnect_attempts=1,
                reconnect_time_wait=0,
                ping_interval=PING_INTERVAL_S,  # type: ignore[arg-type]
                max_outstanding_pings=round(self._silence_s / PING_INTERVAL_S) - 1,
                skip_subject_validation=True,
            )
        version = client.connected_server_version
        if (version.major, version.minor) < OLDEST_SERVER:
            raise StreamClientError(
                f"{link.url} runs nats-server {version.major}.{version.minor}.{version.patch}; "
                f"upgrade it to {OLDEST_SERVER[0]}.{OLDEST_SERVER[1]} or newer"
            )

    def _explain_rejection(self, url: str, error: Exception) -> StreamClientError | None:
        """Return a StreamClientError if a failure to connect is permanent, or None if a retry may succeed."""
        if _is_login_refused(error):
            return StreamClientError(
                f"{url} rejected this process: process {self._process!r} is not configured, or has another password; "
                "generate the server's config from the venue's config and credentials"
            )
        if isinstance(error, ssl.SSLCertVerificationError):
            return StreamClientError(
                f"{url}: certificate not trusted: {error.verify_message}; check jetstream.authorities"
            )
        return None

    def _handle_error(self, link: ServerLink, error: Exception) -> None:
        """Handle an error that nats-py reports. A permission error can be recognized only by its text."""
        reason = reason_of(error)
        if isinstance(error, OSError):
            link.socket_error = error
        elif f'publish to "{self._subjects.root}.inbox.'.lower() in reason.lower():
            # The server has refused to deliver this process's reply to a request. That can happen normally: a server
            # permits a reply only for a limited time, and only on the connection that received the request.
            log.warning("reply rejected by the server", reason=reason)
        elif INFO_API.lower() in reason.lower() and time.monotonic() < link.surveyed_at + _SURVEY_TIMEOUT_S:
            # The server has denied a request of `_survey`, which asks for the leader of every partition in the local
            # config. Ignore that. A CLI command may run with a config that has an extra partition, for which the
            # servers grant no permission. The command can still work if it does not use that partition.
            pass
        elif "permissions violation" in reason:
            violation, remedy = reason.removeprefix("nats: "), "generate the server's config again"
            self._on_denied(StreamClientError(f"NATS user {self._process}: {violation}; {remedy}"))


def _is_login_refused(error: Exception) -> bool:
    """Return whether the server refused the user or the password.

    NATS errors have no codes, so this matches the error's text. That is safe, because the protocol specifies the text.
    """
    return "authorization violation" in reason_of(error).lower()


def _shows_leader(reply: bytes) -> bool:
    try:
        return msgspec.json.decode(reply, type=LogInfo).shows_quorum
    except msgspec.DecodeError:  # the reply is empty if the server has no JetStream
        return False


async def _choose(
    links: Sequence[ServerLink], passes: Callable[[ServerLink], Awaitable[bool]], accepts_any: bool = False
) -> ServerLink | None:
    """Choose a link with `_find_first`, and close all other links.

    If `passes` returns False for every link, the result is None. With `accepts_any`, it is then the first link that is
    connected, if there is one.
    """
    try:
        chosen = await _find_first(links, passes)
        if chosen is None and accepts_any:
            chosen = next((link for link in links if link.client.is_connected), None)
        await _discard(link for link in links if link is not chosen)
    except BaseException:
        await _discard(links)
        raise
    return chosen


async def _find_first(
    links: Iterable[ServerLink], passes: Callable[[ServerLink], Awaitable[bool]]
) -> ServerLink | None:
    """Test the links with `passes`, and return the one that passes soonest. Return None if none passes.

    The tests start in the order of `links`, and may overlap. The next test starts when a test has failed, or when the
    previous test has run for _HEAD_START_S. So a later link can win if an earlier one is slow.
    """
    untested = list(links)
    tests: dict[asyncio.Future[bool], ServerLink] = {}
    try:
        while untested or tests:
            if untested:
                link = untested.pop(0)
                tests[start_awaited(passes(link))] = link
            await asyncio.wait(tests, timeout=_HEAD_START_S if untested else None, return_when=asyncio.FIRST_COMPLETED)
            for test in [test for test in tests if test.done()]:
                link = tests.pop(test)
                if test.result():
                    return link
        return None
    finally:
        await _cancel_all(tests)


async def _cancel_all(tasks: Iterable[asyncio.Future[bool]]) -> None:
    """Cancel tasks, wait for them to end, and ignore their errors.

    The cancellation is repeated until each task has ended, because nats-py sometimes swallows a CancelledError.
    """
    tasks = list(tasks)
    while running := [task for task in tasks if not task.done()]:
        for task in running:
            task.cancel()
        await asyncio.wait(running, timeout=_CANCEL_RETRY_S)
    for task in tasks:
        _ignore_error(task)


def _ignore_error(task: asyncio.Future[Any]) -> None:
    if not task.cancelled():
        task.exception()


async def _discard(links: Iterable[ServerLink]) -> None:
    """Close unused connections quickly. They have no output to flush, so a short timeout is enough."""
    await asyncio.gather(*(link.close(_DISCARD_TIMEOUT_S) for link in links if link.client._transport is not None))


def collect_clients() -> None:
    """Run the garbage collector once, if this process has disabled automatic collection.

    nats-py clients have reference cycles, so the discarded ones would otherwise never be freed.
    """
    # Collect only on the main thread. On another thread, the collector could finalize objects that belong to the main
    # thread's event loop.
    if not gc.isenabled() and threading.current_thread() is threading.main_thread():
        gc.collect(0)
