"""Drives a Player over a FIX session at a chosen speed."""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from exchange.runtime.times import MICROSECOND_NS
from gateway.fix.codec.fields import Fields
from ordinal.errors import CheckFailedError, UnreachableError, UsageError
from ordinal.fix_tools.replay.player import SESSION_REJECT, Player
from ordinal.fix_tools.replay.recording import RecordedFlow
from ordinal.fix_tools.session import ClientSession, LogonSettings

RESPONSE_TIMEOUT_S = 30
_ROWS_PER_YIELD = 200


class Playback:
    """One replay. `speed` is recorded seconds per second, and may be infinite."""

    def __init__(self, recording: RecordedFlow, logon: LogonSettings, speed: float) -> None:
        self.player = Player(f"{logon.session}-{time.time_ns() // MICROSECOND_NS:x}")
        self._recording = recording
        self._speed = speed
        self._session = ClientSession(logon, self._on_message)

    async def run(self, cancel_open: bool, progress: Callable[[int], None]) -> None:
        """Play every row, and wait for all responses. `progress` receives the number of rows played.

        Raises CommandError if the session fails, or at a reject after which the rest of the replay would be useless.
        """
        player = self.player
        async with self._session.open():
            if cancel_open:
                player.cancel_all()
                await self._wait_for_responses(lambda: not player.unanswered)
            origin: float | None = None
            for row in self._recording.read_rows():
                offset_s = row.time_s / self._speed
                origin = time.monotonic() - offset_s if origin is None else origin
                delay_s = origin + offset_s - time.monotonic()
                if delay_s > 0 or not player.summary.rows % _ROWS_PER_YIELD:
                    progress(player.summary.rows)
                    with suppress(TimeoutError):
                        async with asyncio.timeout(delay_s):
                            await self._wait_until(lambda: False)
                if not player.can_play(row.event):
                    await self._wait_for_responses(partial(player.can_play, row.event))
                player.play(row)
            await self._wait_for_responses(lambda: not player.unanswered)
            player.request_statuses()
            await self._wait_for_responses(lambda: not player.unanswered)

    async def _on_message(self, fields: Fields) -> None:
        self.player.on_message(fields)

    async def _wait_for_responses(self, condition: Callable[[], bool]) -> None:
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                await self._wait_until(condition)
        except TimeoutError as error:
            problem = f"{self.player.unanswered} requests are unanswered after {RESPONSE_TIMEOUT_S} s"
            raise UnreachableError(f"{problem}; check the venue with ordinal status") from error

    async def _wait_until(self, condition: Callable[[], bool]) -> None:
        def is_reached() -> bool:
            self._check_rejects()
            self._session.send_requests(self.player.take_requests())
            return condition()

        await self._session.wait_until(is_reached)

    def _check_rejects(self) -> None:
        for code, (line, text) in self.player.summary.first_rejects.items():
            problem = f"{self._recording.path}:{line}: {text}"
            if code == "THROTTLED":  # later requests may have been accepted, so a retry would reorder the flow
                raise CheckFailedError(f"{problem}; lower --speed, or raise the venue's rate limit")
            if code == "TOO_MANY_OPEN_ORDERS":  # the book would lack every further resting order
                raise CheckFailedError(f"{problem}; raise the participant's max_open_orders")
            if code == "UNKNOWN_SYMBOL" and self._recording.symbol is not None:
                raise UsageError(f"{problem}; pass --symbol with a symbol of the venue, such as ALFA in the demo")
            if code == SESSION_REJECT:  # every further request would get the same reject
                raise CheckFailedError(f"{self._recording.path}: the venue rejected a message: {text}")
