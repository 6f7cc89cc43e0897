"""Claims streams, and answers the probes of other claimants (decision 71).

Safety comes from the fold, which ignores every append that lacks the stream's highest fencing token. Probes only decide
whether a claim is attempted. They are core NATS requests, so a leader election does not make an owner look dead.
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

import msgspec

from ordinal.exchange.streams.api import NEXT_TOKEN, ClaimRejectedError, ClaimRejectReason, retry_until_connected
from ordinal.exchange.streams.jetstream.connection import Connection, NoRespondersError
from ordinal.exchange.streams.jetstream.fold import StreamFold
from ordinal.exchange.streams.jetstream.messages import Claim
from ordinal.exchange.streams.jetstream.outbox import RESEND_S, Outbox
from ordinal.exchange.streams.jetstream.publication import JetStreamPublication
from ordinal.exchange.streams.jetstream.tailer import RETRY_S, LogTailer

_PROBE_TIMEOUT_S = 0.5
_DRAIN_TIMEOUT_S = 0.25
"""How long an owner that has released a stream delays its answer while its last records settle."""
_SILENCE_GAP_S = 5.0
"""Unanswered probes that are further apart than this do not add up to one silence."""
_HELD, _FREE = b"held", b"free"


class _Probe(msgspec.Struct, array_like=True):
    partition: str
    stream: str
    is_wanted: bool


class _Silence(NamedTuple):
    """The monotonic times of the first and the last of a series of unanswered probes."""

    first: float
    last: float


class Ownership:
    """The claims of one client. `find_publication` returns its current publication of a (partition, stream)."""

    def __init__(
        self,
        connection: Connection,
        grace_s: float,
        find_publication: Callable[[str, str], JetStreamPublication | None],
    ) -> None:
        self.identity = connection.process, connection.instance
        self._connection = connection
        self._grace_s = grace_s
        self._find_publication = find_publication
        self._claiming: set[tuple[str, str]] = set()
        self._silences: dict[tuple[str, str], _Silence] = {}
        connection.serve(connection.subjects.owner(*self.identity), self._answer_probe)

    async def claim(
        self, tailer: LogTailer, outbox: Outbox, stream: str, fencing_token: int, is_wanted: bool
    ) -> StreamFold:
        """Make this client a stream's owner, and return the stream's state. Raises ClaimRejectedError.

        The caller must open its publication before it next awaits, or a probe would find the stream free.
        """
        key = tailer.log.partition, stream
        while key in self._claiming:  # noqa: ASYNC110 - concurrent claims of one stream are rare
            await asyncio.sleep(RETRY_S)
        self._claiming.add(key)
        try:
            if not tailer.is_open:
                await retry_until_connected(tailer.sync)
            return await self._claim(tailer, outbox, stream, fencing_token, is_wanted)
        finally:
            self._claiming.discard(key)

    async def _claim(
        self, tailer: LogTailer, outbox: Outbox, stream: str, requested: int, is_wanted: bool
    ) -> StreamFold:
        partition, token = tailer.log.partition, requested

        def current() -> StreamFold:
            return tailer.fold.streams.get(stream) or StreamFold()

        while (state := current()).owner != self.identity or state.fencing_token != token:
            if state.is_shared:
                raise ClaimRejectedError(ClaimRejectReason.TAGGED, f"{partition} {stream} is written by replicas")
            if requested == NEXT_TOKEN:
                token = state.fencing_token + 1
                if state.owner not in (None, self.identity):
                    assert state.owner is not None
                    await self._check_owner_is_gone(state.owner, _Probe(partition, stream, is_wanted))
            elif requested <= state.fencing_token:
                reason = f"{partition} {stream} has been claimed with fencing token {state.fencing_token}"
                raise ClaimRejectedError(ClaimRejectReason.FENCED, reason)
            outbox.send(Claim(partition, stream, token, *self.identity))
            await tailer.wait_until(lambda: current().fencing_token >= token or current().is_shared, RESEND_S)  # noqa: B023
        return state

    async def _check_owner_is_gone(self, owner: tuple[str, str], probe: _Probe) -> None:
        """Raise ClaimRejectedError unless the owner has released the stream, or has been silent for long enough."""
        process = owner[0]
        while not self._connection.connected:  # noqa: ASYNC110 - the owner's silence must not be this client's outage
            await asyncio.sleep(RETRY_S)
        subject, sent_at = self._connection.subjects.owner(*owner), time.monotonic()
        answer = None
        try:
            answer = await self._connection.request(subject, msgspec.msgpack.encode(probe), _PROBE_TIMEOUT_S)
        except NoRespondersError:
            if process == self._connection.process:  # this process's predecessor has exited
                return
        except ConnectionError:
            pass
        described = f"{probe.partition} {probe.stream} is owned by {process}"
        if answer is not None:
            self._silences.pop(owner, None)
        if answer == _HELD or (answer is None and not probe.is_wanted):
            raise ClaimRejectedError(ClaimRejectReason.HELD, described)
        if answer is None and self._extend_silence(owner, sent_at) < self._grace_s:
            raise ClaimRejectedError(ClaimRejectReason.RETURNING, f"{described}, which does not answer")

    def _extend_silence(self, owner: tuple[str, str], probed_at: float) -> float:
        """Record an unanswered probe, and return the seconds from the first probe of this silence to this one."""
        self._silences = {each: old for each, old in self._silences.items() if probed_at - old.last <= _SILENCE_GAP_S}
        first = self._silences[owner].first if owner in self._silences else probed_at
        self._silences[owner] = _Silence(first, probed_at)
        return probed_at - first

    async def _answer_probe(self, request: bytes) -> bytes:
        try:
            probe = msgspec.msgpack.decode(request, type=_Probe)
        except (msgspec.DecodeError, UnicodeDecodeError):
            return _HELD
        publication = self._find_publication(probe.partition, probe.stream)
        if publication is not None and publication.is_released:
            with suppress(TimeoutError):
                async with asyncio.timeout(_DRAIN_TIMEOUT_S):
                    await publication.drain()
            publication = self._find_publication(probe.partition, probe.stream)
        if (probe.partition, probe.stream) in self._claiming:
            return _HELD
        if publication is None or not publication.is_open:
            return _FREE
        if publication.is_released:
            return _HELD if publication.retained_bytes else _FREE
        if probe.is_wanted and publication.on_wanted is not None:
            publication.on_wanted()
        return _HELD
