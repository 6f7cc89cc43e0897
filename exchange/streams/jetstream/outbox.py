"""Sends a process's records to one partition's log, and resends them if they do not appear in the log.

The server does not acknowledge each message. Instead, the process reads the log, and sees its own records there.
Messages are sent in *rounds*. A round is a batch with the unsent records of several streams, taken from the streams
that have waited longest. A round is in flight until its records have appeared in the log. Only a few rounds may be in
flight, and further records accumulate meanwhile. A higher load thus makes the messages larger, rather than more
numerous.

A broadcast is treated differently. News for all members, for example, puts the same record on thousands of streams, and
each stream needs a message of its own. If reports and heartbeats waited behind those messages, the gateways would take
the partition for stalled and reject orders. So the streams of a broadcast move to a separate queue, the *backlog*,
which gets only a share of each round. If a stream in the backlog gets another record, such as a report, it joins the
normal queue again (decision 241).
"""

import asyncio
import time
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from itertools import islice
from typing import NamedTuple

from nats.aio.msg import Msg

from exchange.runtime.times import MonotonicSeconds
from exchange.streams.api import ReadRun, StreamClientError
from exchange.streams.jetstream.catch_up import RETRY_S
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.filtered_tailer import FilteredTailer
from exchange.streams.jetstream.log_info import decode_api_error
from exchange.streams.jetstream.messages import Attempt, Difference, encode_attempt
from exchange.streams.jetstream.publication import JetStreamPublication
from exchange.telemetry.log import logger

RESEND_S = 0.5
"""The resend timeout, in seconds. When it expires, all records in flight are resent.

The timer restarts whenever all of one stream's records in the oldest round have become durable.
"""
_WINDOW_ROUNDS, _ROUND_BYTES = 2, 1024 * 1024
"""The maximum number of rounds in flight, and the size in bytes at which a round is full.

A round is a batch of messages that are sent together.
"""
ROUND_STREAMS = 64
"""The maximum number of streams in one round, which is a batch of messages that are sent together.

Without a limit, a broadcast to every member would be sent all at once, and would hold up all other writers.
"""
_STANDBY_DELAY_S = 0.25
"""The seconds that a standby replica waits for the lead replica to append a record, before it sends its own copy.

A shorter timeout would also expire when the venue is merely overloaded, and the duplicates would add to that load.
"""
_CHALLENGE_DELAY_S, _CHALLENGE_PAUSE_S = 0.02, 5.0
"""The timing of a standby replica's attempts to replace a slow lead replica, in seconds.

A lead on a distant node delays every order. But it stays within _STANDBY_DELAY_S, so the standby would never take over.
The standby therefore *challenges* the lead now and then: it waits only _CHALLENGE_DELAY_S before it sends its own copy
of a record. If that copy arrives first, the standby becomes the lead. Otherwise it does not challenge again for
_CHALLENGE_PAUSE_S, so that a busy log gets few duplicates.
"""
_RESENDS_UNTIL_UNAVAILABLE = 4
log = logger()

_Waiting = dict[JetStreamPublication, MonotonicSeconds]
"""The publications that have unsent records, in sending order. Each maps to the time since which it has waited."""


class _Round(NamedTuple):
    """A batch of messages that were sent together, and whose records are not all durable yet.

    `ends` maps each publication in the batch to the stream position up to which it was sent.
    """

    ends: dict[JetStreamPublication, int]

    def drop_durable(self) -> bool:
        """Remove each publication whose sent records have all become durable. Return whether any was removed.

        If so, the caller restarts the resend timer, even though other records may still be in flight. Partial progress
        means that the server is slow rather than down, and a resend would make it slower still.
        """
        durable = [publication for publication, end in self.ends.items() if publication.is_durable_below(end)]
        for publication in durable:
            del self.ends[publication]
        return bool(durable)


class Outbox:
    """Sends this process's records to one partition's log, and resends them until they are durable.

    `publications` maps each stream's name to its current publication, which buffers the stream's records.
    """

    def __init__(self, connection: Connection, tailer: FilteredTailer, record_bytes: int) -> None:
        self.record_bytes = record_bytes
        self.publications: dict[str, JetStreamPublication] = {}
        self._connection = connection
        self._tailer = tailer
        self._loop = asyncio.get_running_loop()
        self._unsent: dict[JetStreamPublication, None] = {}
        self._backlog: dict[JetStreamPublication, None] = {}
        self._progressed: dict[JetStreamPublication, None] = {}
        self._rounds: deque[_Round] = deque()
        self._progressed_at: MonotonicSeconds = 0.0
        self._next_challenge_at: MonotonicSeconds = 0.0
        self._resends = 0
        self._rejection = ""
        self._is_flush_due = self._is_standby_timer_set = False
        self._has_rounds = asyncio.Event()
        self._reply_subject = f"{connection.inbox}.published.{tailer.log.partition}"
        connection.subscribe(self._reply_subject, self._on_publish_reply)
        connection.spawn(self._resend_forever())

    @property
    def reason(self) -> str:
        """The reason that sent records are not becoming durable despite resends, or "" if there is no such problem."""
        is_overdue = self._rounds and time.monotonic() > self._progressed_at + _RESENDS_UNTIL_UNAVAILABLE * RESEND_S
        if self._resends < _RESENDS_UNTIL_UNAVAILABLE and not is_overdue:
            return ""
        return f"{self._tailer.log.partition} does not accept records: {self._rejection or 'no quorum'}"

    def send(self, attempt: Attempt) -> None:
        """Publish a single message, such as a claim, to the log. It is not resent, so it may be lost."""
        self._tailer.follow(attempt.stream)
        self._connection.publish(self._tailer.log.subject_of(attempt.stream), encode_attempt(attempt))

    # --- for publications

    def schedule(self, publication: JetStreamPublication) -> None:
        """Send a publication's unsent records after this event loop iteration, or later if `flush` holds them back."""
        self._unsent[publication] = None
        if not self._is_flush_due:
            self._is_flush_due = True
            self._loop.call_soon(self.flush)

    def report_difference(self, publication: JetStreamPublication, position: int) -> None:
        """Log that the two replicas have computed different records, and publish a `Difference` for the indexers."""
        log.error("replicas differ", partition=publication.partition, stream=publication.name, stream_position=position)
        self.send(Difference(publication.partition, publication.name, position))

    def fail(self, error: Exception) -> None:
        """Stop this process's stream client with a fatal error."""
        self._connection.fail(error)

    async def wait_for_progress(self) -> None:
        """Wait until this process has read more messages from the partition's log, or until a read has failed."""
        await self._tailer.known.wait_for_change()

    # --- for the tailer

    def on_attempt(self, stream: str, runs: Sequence[ReadRun]) -> None:
        """Update a stream's publication after a message of that stream has been read from the log.

        `runs` has the records that the message appended. If the stream has been claimed with a newer fencing token, the
        publication has lost its ownership.
        """
        publication = self.publications.get(stream)
        if publication is None or not publication.is_open:
            return
        state = self._tailer.known.state_of(stream)
        if state.fencing_token == publication.fencing_token:
            if runs:
                was_standby = publication.is_standby
                publication.advance(state, runs)
                if was_standby and not publication.is_standby:
                    # This replica was the standby, and has just become the stream's lead. The other replica is
                    # evidently slower, and may still lead other streams. So skip the usual pause before trying to
                    # overtake it on the next stream.
                    self._next_challenge_at = 0.0
                self._progressed[publication] = None
            return
        publication.mark_lost()
        # The stream has been claimed with a newer fencing token. This client may have made that claim itself, for a new
        # publication. Notify the writer only if another client made it.
        if state.owner != (self._connection.process, self._connection.instance):
            if not publication.is_released:
                log.warning("stream lost to another owner", partition=publication.partition, stream=stream)
            # Call `on_lost` at once, instead of later in `on_batch_end` like `on_appended`. `publication.lost` is
            # already set, and the writer must not see that flag before it gets the callback.
            if publication.on_lost is not None:
                publication.on_lost()

    def on_batch_end(self) -> None:
        """Notify the writers whose records have become durable, and send more records now that fewer are in flight."""
        progressed, self._progressed = self._progressed, {}
        for publication in progressed:
            if publication.on_appended is not None and not publication.lost:
                publication.on_appended()
        while self._rounds and self._rounds[0].drop_durable():
            if not self._rounds[0].ends:
                self._rounds.popleft()
            self._progressed_at, self._resends = time.monotonic(), 0
        if self._unsent or self._backlog:
            self.flush()

    # --- sending

    def flush(self) -> None:
        """Send waiting records in batches (rounds), until _WINDOW_ROUNDS of them are in flight.

        If only a standby replica's records are waiting, hold them back for a while. The lead replica normally appends
        the same records first, and then they need not be sent.
        """
        self._is_flush_due = False
        while len(self._rounds) < _WINDOW_ROUNDS and not self._connection.is_stopped:
            if len(self._unsent) > ROUND_STREAMS:
                self._defer_broadcasts()
            waiting = {each: since for each in self._unsent if (since := each.unsent_since) is not None}
            self._unsent = dict.fromkeys(waiting)
            if self._backlog:
                waiting = self._add_from_backlog(waiting)
            if not waiting:
                return
            now = time.monotonic()
            if all(publication.is_standby for publication in waiting):
                patience_s = _STANDBY_DELAY_S if now < self._next_challenge_at else _CHALLENGE_DELAY_S
                delay_s = min(waiting.values()) + patience_s - now
                if delay_s > 0:
                    self._set_standby_timer(delay_s)
                    return
                self._next_challenge_at = now + _CHALLENGE_PAUSE_S
            if not self._rounds:
                self._progressed_at = now
                self._has_rounds.set()
            self._rounds.append(self._send_round(waiting))

    def _defer_broadcasts(self) -> None:
        """Move the streams of a broadcast to a separate queue, `_backlog`, so that other records can overtake them.

        A broadcast, such as news for all members, is recognized by its size: more than ROUND_STREAMS streams have the
        same unsent records. Only streams that are written by replicas count.
        """
        groups: dict[object, list[JetStreamPublication]] = {}
        for publication in self._unsent:
            if publication.tag is not None:
                groups.setdefault(publication.summarize_unsent(), []).append(publication)
        for group in groups.values():
            if len(group) > ROUND_STREAMS:
                for publication in group:
                    self._backlog[publication] = self._unsent.pop(publication)

    def _add_from_backlog(self, waiting: _Waiting) -> _Waiting:
        """Return the streams to send next: the first streams in `_backlog`, followed by those in `waiting`.

        `_backlog` has the streams of broadcasts. They may always take half of the ROUND_STREAMS places in a round, and
        more if `waiting` leaves room. So a broadcast finishes even if many other streams are waiting.
        """
        room = max(ROUND_STREAMS - len(waiting), ROUND_STREAMS // 2)
        oldest: _Waiting = {}
        finished = []
        for publication in self._backlog:
            if len(oldest) == room:
                break
            if (since := publication.unsent_since) is None:
                finished.append(publication)
            else:
                oldest[publication] = since
        for publication in finished:
            del self._backlog[publication]
        return oldest | waiting

    def _send_round(self, waiting: _Waiting) -> _Round:
        ends, size = {}, 0
        for publication in islice(waiting, ROUND_STREAMS):
            subject = self._tailer.log.subject_of(publication.name)
            # Make sure that this process receives the stream's messages, because that is how it learns that these
            # records are durable. The tailer may have unsubscribed while the stream was released and idle.
            self._tailer.follow(publication.name)
            while size < _ROUND_BYTES and publication.unsent_since is not None:
                message = publication.take_message()
                data = encode_attempt(message)
                # Ask for a reply only when resending. If the server rejects the message, the reply says why.
                self._connection.publish(subject, data, self._reply_subject if self._resends else "")
                ends[publication], size = message.first + message.count, size + len(data)
            if publication.unsent_since is None:
                # All of this stream's records are sent, so take it out of both queues. When it gets new records, it
                # goes to the back of the queue, behind the streams that are still waiting.
                self._unsent.pop(publication, None)
                self._backlog.pop(publication, None)
        return _Round(ends)

    def _set_standby_timer(self, delay_s: float) -> None:
        if not self._is_standby_timer_set:
            self._is_standby_timer_set = True
            self._loop.call_later(max(delay_s, 0.001), self._on_standby_timer)

    def _on_standby_timer(self) -> None:
        self._is_standby_timer_set = False
        self.flush()

    # --- resending

    async def _resend_forever(self) -> None:
        while True:
            await self._has_rounds.wait()
            await asyncio.sleep(max(0.001, self._progressed_at + RESEND_S - time.monotonic()))
            if not self._rounds:
                self._has_rounds.clear()
            elif time.monotonic() >= self._progressed_at + RESEND_S:
                if await self._is_leader_isolated():
                    await asyncio.sleep(RETRY_S)
                elif time.monotonic() >= self._progressed_at + RESEND_S:
                    await self._check_for_gaps()
                    self._resend()

    async def _is_leader_isolated(self) -> bool:
        """Return whether the log's leader has lost its quorum, but has not stepped down yet.

        Nothing should be resent to such a leader. It cannot commit the messages, and they would delay its recovery.
        When the server rejoins the cluster, it must discard its uncommitted messages before it catches up, and it
        discards only about one per second.

        Return False if no leader answers.
        """
        with suppress(ConnectionError):
            return (await self._tailer.log.fetch_info(RETRY_S)).is_leader_isolated(RESEND_S)
        return False

    async def _check_for_gaps(self) -> None:
        """Raise StreamClientError if a writer has skipped stream positions. Its records could never be appended."""
        gaps = {each: each.gap_at for sent in self._rounds for each in sent.ends if each.gap_at is not None}
        if not gaps:
            return
        with suppress(ConnectionError):
            # Read the log to its end before blaming the writer. The positions that seem to be skipped may hold
            # committed records that this process has not received yet.
            await self._tailer.sync()
            for publication, first in gaps.items():
                publication.rewind()
                if publication.gap_at == first:
                    raise StreamClientError(
                        f"published at {first} beyond the end {publication.end} of stream {publication.name} "
                        f"of partition {publication.partition}"
                    )

    def _resend(self) -> None:
        sent = {publication: None for each in self._rounds for publication in each.ends}
        for publication in sent:
            publication.rewind()
        self._unsent = sent | self._unsent
        self._rounds.clear()
        self._resends += 1
        self.flush()
        if not self._rounds:
            self._resends = 0

    async def _on_publish_reply(self, reply: Msg) -> None:
        error = decode_api_error(reply.data) if reply.data else None
        rejection = "" if error is None else error.description
        if rejection and rejection != self._rejection:
            log.error("records rejected by the server", partition=self._tailer.log.partition, reason=rejection)
        self._rejection = rejection
