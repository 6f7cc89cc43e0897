"""Publishes news.

News shares no stream, lock or queue with other commands, so that it cannot delay a halt or a kill switch. An item's
record holds its idempotency key, so a retry has a definite outcome even if the first request was interrupted.
"""

import asyncio
import hashlib
import secrets
from collections import OrderedDict, defaultdict, deque
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from exchange.records.authors import remove_comment
from exchange.records.codec import encode
from exchange.records.partitions import ALL_PARTICIPANTS
from exchange.records.positions import End, Position, StreamEnd
from exchange.records.trading import news
from exchange.records.trading.news import NewsPublished, news_stream, select_news_partition
from exchange.reference.venue_state import VenueState
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import limit_time, log_failure, spawn
from exchange.streams.api import SEQUENCED, ReadRun
from gateway.sessions.journal_reader import read_retained
from ordinal.admin.operator_peer import (
    TIMEOUT_S,
    Authority,
    Authorize,
    OperatorPeer,
    operator_peer,
    repeat_until_timeout,
)
from ordinal.admin.plans.writer import VenueWriter, refuse_outdated
from ordinal.api.admin_messages import KEY_HEADER, PublishNews
from ordinal.api.errors import ApiError
from ordinal.config.deployment import Deployment
from ordinal.config.entity_checks import list_names
from ordinal.errors import CheckFailedError, UnknownNameError, UsageError

REMEMBERED_NEWS = 10_000
"""The number of latest news items whose idempotency keys are remembered."""
_BATCH_COPIES = 500
"""The size at which a batch of news is full, counted in copies. The user partitioner writes one per recipient.

The limit lets the partitioner forward order reports between two batches.
"""


class _Waiting(NamedTuple):
    """A request, and the future of its item's ID."""

    body: PublishNews
    who: str
    key: str
    authorize: Authorize
    outcome: asyncio.Future[str]


class _Arrivals:
    """Subscribes to news streams of a user partition, and removes the ID of each item that arrives from `awaited`."""

    def __init__(self, awaited: set[str]) -> None:
        self.awaited = awaited
        self.is_reading = False

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        self.is_reading = True

    def on_truncated(self, cut: Position) -> Position:
        return cut

    def on_records(self, run: ReadRun) -> None:
        if run.stream.endswith(news.MAILBOX_SUFFIX):
            self.awaited.difference_update(news.decode_delivered(payload).id for payload in run.payloads)

    def on_level(self, end: End) -> None:
        pass


class NewsPublisher:
    """Publishes the items of concurrent requests together, in the order of their arrival."""

    def __init__(self, deployment: Deployment, writer: VenueWriter) -> None:
        self._deployment = deployment
        self._writer = writer
        self._waiting: deque[_Waiting] = deque()
        self._task: asyncio.Task[None] | None = None
        self._end = 0
        self._keys: OrderedDict[tuple[str, str], tuple[bytes, str]] = OrderedDict()
        """The digest and the ID of each remembered item, by author and key. The stream has been read up to `_end`."""

    async def publish(self, body: PublishNews, who: str, key: str, authorize: Authorize) -> str:
        """Return an item's ID once its recipients can read it. Raises ApiError, CommandError or LogError."""
        if not self._deployment.venue.symbol_partitions:
            raise UsageError("news: the venue has no market")
        outcome: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self._waiting.append(_Waiting(body, who, key, authorize, outcome))
        if self._task is None or self._task.done():
            self._task = spawn(self._publish_waiting(), log_failure)
        return await outcome

    async def close(self) -> None:
        """Stop publishing."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait((self._task,))

    async def _publish_waiting(self) -> None:
        while self._waiting:
            batch = [self._waiting.popleft()]
            try:
                async with operator_peer(self._deployment.venue, self._deployment.data_dir) as peer:
                    peer.authority = Authority(partial(_authorize_all, batch))
                    await self._publish_batch(peer, batch)
            except Exception as error:  # the error is passed to each request of the batch
                for request in batch:
                    _resolve(request, error)
                # Fail the waiting requests too. Otherwise each of them would wait for its own timeout on the same
                # fault.
                unsent = ApiError("not_ready", f"news: not published, so retry: {reason_of(error)}")
                while self._waiting:
                    _resolve(self._waiting.popleft(), unsent)

    async def _publish_batch(self, peer: OperatorPeer, batch: list[_Waiting]) -> None:
        """Add waiting requests to `batch`, publish its items and answer the requests."""
        partition = select_news_partition(peer.venue.symbol_partitions)
        # Use the partition's reference data, not the plan log, which can be ahead. The user partitioner cannot deliver
        # to a participant that it does not know yet.
        fold = self._writer.folds[partition]
        refuse_outdated(peer.venue, await fold.update(peer))
        await peer.claim(partition, news.STREAM)
        await self._read_keys(peer, partition)
        copies = _count_copies(batch[0], fold.state)
        while self._waiting and copies < _BATCH_COPIES:
            batch.append(self._waiting.popleft())
            copies += _count_copies(batch[-1], fold.state)
        state = await fold.update(peer)
        public_partition = select_news_partition(peer.venue.user_partitions)
        records, ids, new_keys = [], [], dict[tuple[str, str], tuple[bytes, str]]()
        for request in batch:
            body, who, key, *_ = request
            participants = None if body.participants is None else tuple(sorted(set(body.participants)))
            item_id = secrets.token_hex(8)
            record = NewsPublished(item_id, body.headline, body.text, participants, public_partition, who, key)
            authors_key = remove_comment(who), key
            if (earlier := self._keys.get(authors_key) or new_keys.get(authors_key)) is not None:
                digest, item_id = earlier
                if digest != _digest(record):
                    problem = "already used for a different request; choose a new key"
                    _resolve(request, ApiError("conflict", f"{KEY_HEADER}: {problem}"))
            elif unknown := [name for name in participants or () if name not in state.participants]:
                problem = f"no participant {unknown[0]}; allowed: {list_names(state.participants)}"
                _resolve(request, UnknownNameError(f"participants: {problem}"))
            else:
                records.append(record)
                if key:
                    new_keys[authors_key] = _digest(record), item_id
            ids.append(item_id)
        await _deliver(peer, partition, state, records)
        for request, item_id in zip(batch, ids, strict=True):
            _resolve(request, item_id)

    async def _read_keys(self, peer: OperatorPeer, partition: str) -> None:
        """Read the keys in the stream's new records. The claim has made them durable, so no crash can lose them."""
        end = peer.end(partition, news.STREAM)
        first = max(self._end, end - REMEMBERED_NEWS)
        async with limit_time(TIMEOUT_S, lambda: self._end):
            async for position, payload in read_retained(peer.client(partition), partition, news.STREAM, first, end):
                if payload is not None and (record := news.decode_published(payload)).key:
                    self._keys[remove_comment(record.who), record.key] = _digest(record), record.id
                    if len(self._keys) > REMEMBERED_NEWS:
                        self._keys.popitem(last=False)
                self._end = position + 1


async def _deliver(peer: OperatorPeer, partition: str, state: VenueState, records: list[NewsPublished]) -> None:
    """Publish news items, and wait until the user partitioner has written the last copy of each.

    Raises CommandError.
    """
    streams: dict[str, set[str]] = defaultdict(set)
    for record in records:
        if record.participants is None:
            streams[record.public_partition].add(news_stream(partition, ALL_PARTICIPANTS))
        else:
            last = state.participants[record.participants[-1]].participant
            streams[last.user_partition].add(news_stream(partition, last.name))
    awaited, readers = {record.id for record in records}, []
    for user_partition, names in streams.items():
        readers.append(_Arrivals(awaited))
        peer.client(user_partition).subscribe(user_partition, readers[-1], SEQUENCED, None, tuple(names))
    async for _ in repeat_until_timeout():
        if all(reader.is_reading for reader in readers):
            break
    confirmation = await peer.publish(partition, news.STREAM, [*map(encode, records)])
    async for _ in repeat_until_timeout():
        if not awaited:
            return
    problem = f"published, but not delivered to every recipient in {TIMEOUT_S:g} s"
    advice = "Delivery continues while a user partitioner runs. Do not repeat it"
    raise CheckFailedError(f"{confirmation.location}: {problem}. {advice}")


def _authorize_all(batch: list[_Waiting]) -> None:
    for request in batch:
        try:
            request.authorize()
        except ApiError as error:
            _resolve(request, error)
            raise ApiError("not_ready", "news: another item of its batch has lost its authority; retry") from error


def _count_copies(request: _Waiting, state: VenueState) -> int:
    return len(request.body.participants or state.participants) + 1


def _digest(record: NewsPublished) -> bytes:
    return hashlib.sha256(encode((record.headline, record.text, record.participants))).digest()


def _resolve(request: _Waiting, outcome: str | Exception) -> None:
    with suppress(asyncio.InvalidStateError):  # it has an outcome already, or its client has left
        if isinstance(outcome, str):
            request.outcome.set_result(outcome)
        else:
            request.outcome.set_exception(outcome)
