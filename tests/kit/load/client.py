"""The load client: minimal FIX sessions, implemented as raw asyncio Protocols in one process.

During a run it only counts responses and stores each chunk with its arrival time. After timing stops, `report_check`
parses the chunks and verifies that each request was answered exactly once.
"""

import asyncio
import math
import re
import time
from collections.abc import Mapping, Sequence
from functools import partial
from typing import cast

from tests.kit.load.fix_text import HEARTBEAT_SECONDS, frame, logon, utc_timestamp
from tests.kit.load.order_program import OrderProgram
from tests.kit.load.pacing import interval_timer

ADMINISTRATIVE = re.compile(rb"\x0135=([^89])\x01")
TEST_REQUEST_ID = re.compile(rb"\x01112=([^\x01]*)\x01")
TEXT = re.compile(rb"\x0158=([^\x01]*)\x01")
LOGON_DEADLINE_S = 30.0
QUIET_S = 0.3
POLL_S = 0.02
MIN_TICK_NS = 200_000
"""At higher rates one wake-up sends several requests. Their wait for it counts as latency."""
REFILL_PARTS = 16
"""The window is refilled when a sixteenth of it is free: a member with 500 open requests does not send them singly."""
CHECKSUM_LENGTH = len(b"\x0110=000\x01")


class LoadError(RuntimeError):
    """A load run cannot continue because of a disconnect, an unexpected message or a timeout."""


class LoadSession(asyncio.Protocol):
    """One FIX session: sends prerendered requests while fewer than `window` are unanswered."""

    def __init__(self, comp_id: str, allows_stalls: bool = False) -> None:
        self.comp_id = comp_id
        self._ignored = (b"0", b"B", b"j") if allows_stalls else (b"0",)
        self.next_out = 1
        self.logged_on: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.failure: str | None = None
        self.arrivals: list[tuple[int, bytes]] = []
        self.sends: list[tuple[int, int, int]] = []
        self.unanswered = 0
        self.window = 0
        self._refill = 1
        self._bodies: Sequence[str] = ()
        self._kinds: bytes | bytearray = b""
        self._messages: list[bytes] = []
        self._sent = 0
        self._tail = b""
        self._seen_out = (0, 0.0)
        self._closing = False

    # -- connection ---------------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transports do not subclass asyncio's
        self._write_administrative("A", "")

    def connection_lost(self, exc: Exception | None) -> None:
        if not self._closing:
            self._fail(f"connection lost: {exc}")

    def close(self) -> None:
        """Send a Logout and close without waiting for the reply."""
        self._closing = True
        if not self._transport.is_closing():
            self._write_administrative("5", "")
            self._transport.close()

    def keep_alive(self) -> None:
        """Send a Heartbeat if the session has been idle for most of the interval."""
        now = time.monotonic()
        seen, since = self._seen_out
        if self.next_out != seen:
            self._seen_out = (self.next_out, now)
        elif not self._closing and now - since > HEARTBEAT_SECONDS * 0.8:
            self._write_administrative("0", "")

    # -- sending ------------------------------------------------------------------------------------------------------

    def load(self, bodies: Sequence[str], kinds: bytes | bytearray, window: int) -> None:
        """Render the requests of the next run; nothing is sent yet."""
        self._bodies, self._kinds, self._sent, self.window = bodies, kinds, 0, window
        self._refill = max(1, window // REFILL_PARTS)
        self.unanswered = 0
        self.arrivals, self.sends = [], []
        self._messages = self._encode(0, len(bodies))

    @property
    def unsent(self) -> int:
        """How many requests of the run are not sent yet."""
        return len(self._bodies) - self._sent

    def send_some(self, count: int, at: int) -> None:
        """Send the next `count` requests; `at` is the time they are measured from, nanoseconds."""
        first = self._sent
        batch = self._messages[first : first + count] or self._encode(first, count)
        if not batch or self.failure:
            return
        count = len(batch)
        self._sent = first + count
        self.next_out += count
        self.unanswered += count
        self.sends.append((at, first, count))
        self._transport.write(batch[0] if count == 1 else b"".join(batch))

    def _encode(self, first: int, count: int) -> list[bytes]:
        """Encode up to `count` requests from index `first`, with the next MsgSeqNums."""
        now, base = utc_timestamp(), self.next_out - first
        return [
            frame(chr(self._kinds[index]), self.comp_id, base + index, now, body)
            for index, body in enumerate(self._bodies[first : first + count], first)
        ]

    def _write_administrative(self, message_type: str, body: str) -> None:
        now = utc_timestamp()
        if message_type == "A":
            message = logon(self.comp_id, self.next_out, now)
        else:
            message = frame(message_type, self.comp_id, self.next_out, now, body)
        self.next_out += 1
        self._transport.write(message)
        # The prerendered MsgSeqNums are now wrong. Encoding all requests again at once would delay the run.
        self._messages = []

    # -- receiving ----------------------------------------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        now = time.perf_counter_ns()
        data = self._complete_messages(data)
        if not data:
            return
        count = data.count
        if count(b"\x0135=8\x01") != count(b"\x0110="):
            self._handle_administrative(data)
        self.arrivals.append((now, data))
        self.unanswered -= count(b"\x01150=0\x01") + count(b"\x01150=8\x01") + count(b"\x0141=")
        room = self.window - self.unanswered
        if self.window and room >= self._refill and self.unsent:
            self.send_some(room, now)

    def _complete_messages(self, data: bytes) -> bytes:
        """Return the messages that `data` completes, and buffer any trailing partial message."""
        if self._tail:
            data = self._tail + data
            self._tail = b""
        if data[-CHECKSUM_LENGTH:-4] == b"\x0110=" and data[-1] == 1:
            return data
        start = data.rfind(b"\x0110=")
        if start >= 0 and start + CHECKSUM_LENGTH > len(data):
            start = data.rfind(b"\x0110=", 0, start)
        end = start + CHECKSUM_LENGTH if start >= 0 else 0
        self._tail = data[end:]
        return data[:end]

    def _handle_administrative(self, data: bytes) -> None:
        for match in ADMINISTRATIVE.finditer(data):
            kind = match[1]
            if kind == b"A":
                if not self.logged_on.done():
                    self.logged_on.set_result(None)
            elif kind == b"1":
                request = TEST_REQUEST_ID.search(data, match.start())
                assert request is not None
                self._write_administrative("0", f"112={request[1].decode()}\x01")
            elif kind not in self._ignored and not self._closing:
                text = TEXT.search(data, match.start())
                self._fail(f"MsgType {kind.decode()}: {text[1].decode() if text else 'no text'}")

    def _fail(self, reason: str) -> None:
        self.failure = f"{self.comp_id}: {reason}"
        if not self.logged_on.done():
            self.logged_on.set_exception(LoadError(self.failure))


class LoadClient:
    """All sessions of a run, and the two ways to drive them: a window of unanswered requests, or a rate."""

    def __init__(self, sessions: list[LoadSession], keep_alive: asyncio.Task[None]) -> None:
        self.sessions = sessions
        self._keep_alive = keep_alive

    @classmethod
    async def connect(
        cls, host: str, port: int | Mapping[str, int], comp_ids: Sequence[str], allows_stalls: bool = False
    ) -> LoadClient:
        """Log on all sessions, at one port or each at its own. Raise LoadError if a Logon is rejected or times out.

        Without `allows_stalls`, the News(B) and BusinessMessageReject(j) of a stalled partition fail the run.
        """
        loop = asyncio.get_running_loop()
        sessions: list[LoadSession] = []
        try:
            async with asyncio.timeout(LOGON_DEADLINE_S):
                for comp_id in comp_ids:
                    session = LoadSession(comp_id, allows_stalls)
                    own_port = port if isinstance(port, int) else port[comp_id]
                    await loop.create_connection(partial(_identity, session), host, own_port)
                    sessions.append(session)
                    await session.logged_on
        except TimeoutError as error:
            raise LoadError(f"no Logon within {LOGON_DEADLINE_S:.0f} s") from error
        return cls(sessions, asyncio.create_task(_keep_alive(sessions)))

    async def close(self) -> None:
        """Log out and close all sessions."""
        self._keep_alive.cancel()
        for session in self.sessions:
            session.close()
        await asyncio.sleep(0.1)

    def load(self, program: OrderProgram, window: int) -> None:
        """Render a program's messages before the clock starts; `window` is 0 for an open-loop run."""
        for session, bodies, kinds in zip(self.sessions, program.bodies, program.kinds, strict=True):
            session.load(bodies, kinds, window)

    async def run_window(self, deadline_s: float, quiet_s: float = QUIET_S) -> None:
        """Send the loaded requests as fast as the window allows, and return after the last report."""
        now = time.perf_counter_ns()
        for session in self.sessions:
            session.send_some(session.window, now)
        await self._until_answered(deadline_s, quiet_s)

    async def run_rate(self, turns: Sequence[int], rate: float, deadline_s: float, quiet_s: float = QUIET_S) -> None:
        """Send in an open loop: request n is due n / rate seconds after the start, regardless of responses.

        `turns` has the session of each request.
        """
        senders = [self.sessions[turn].send_some for turn in turns]
        step = round(1e9 / rate)
        start = time.perf_counter_ns() + step  # the monotonic clock, on Linux
        sent = 0

        def send_due() -> None:
            nonlocal sent
            due = (time.perf_counter_ns() - start) // step + 1
            for send in senders[sent:due]:
                send(1, start + sent * step)
                sent += 1

        with interval_timer(start, step * math.ceil(MIN_TICK_NS / step), send_due):
            while sent < len(senders):
                await asyncio.sleep(POLL_S)
                self._raise_failure()
        await self._until_answered(deadline_s, quiet_s)

    async def _until_answered(self, deadline_s: float, quiet_s: float) -> None:
        """Wait for the last response and then for `quiet_s` of silence, because fills can follow the responses."""
        end = time.monotonic() + deadline_s
        arrived = -1
        while True:
            await asyncio.sleep(POLL_S)
            self._raise_failure()
            if time.monotonic() > end:
                missing = sum(session.unanswered + session.unsent for session in self.sessions)
                raise LoadError(f"{missing} requests without an answer after {deadline_s:.0f} s")
            if any(session.unsent or session.unanswered > 0 for session in self.sessions):
                continue
            now_arrived = sum(len(session.arrivals) for session in self.sessions)
            if now_arrived == arrived or not quiet_s:
                return
            arrived = now_arrived
            await asyncio.sleep(quiet_s)

    def _raise_failure(self) -> None:
        for session in self.sessions:
            if session.failure is not None:
                raise LoadError(session.failure)


def _identity(session: LoadSession) -> LoadSession:
    return session


async def _keep_alive(sessions: Sequence[LoadSession]) -> None:
    while True:
        await asyncio.sleep(1.0)
        for session in sessions:
            session.keep_alive()
