"""Records of the operator's news.

The operator writes each item to the stream `emergency/operator/news` of one symbol partition. That partition's user
partitioner copies it to the news stream of each recipient, and an item for all also to the public news stream. News
never enters a user stream, so no drop copy reads it.

With a stream for each recipient, no position reveals an item for others. The operator's stream has its odd name because
a cluster's NATS permissions from earlier releases allow no other.
"""

from collections.abc import Callable, Iterable

import msgspec

from exchange.records.codec import Payload
from exchange.records.kinds import Kind
from exchange.records.trading.operator_commands import NEWS_STREAM
from exchange.runtime.times import UtcNs

STREAM = NEWS_STREAM
MAILBOX_SUFFIX = "/news"


class NewsPublished(Payload, frozen=True, tag=Kind.NEWS_PUBLISHED.value):
    """An item for `participants`, or for all if that is None. `id` is random, so it says nothing of other items.

    `public_partition` is the user partition that has the public news stream. `key` is the idempotency key of the
    author `who`, or empty.
    """

    id: str
    headline: str
    text: str
    participants: tuple[str, ...] | None
    public_partition: str
    who: str
    key: str


class NewsDelivered(Payload, frozen=True, tag=Kind.NEWS_DELIVERED.value):
    """The NewsPublished at `symbol_position`, without its author and its recipients. `time` is its sequencing time."""

    symbol_position: int
    time: UtcNs
    id: str
    headline: str
    text: str
    is_private: bool


decode_published: Callable[[bytes], NewsPublished] = msgspec.msgpack.Decoder(NewsPublished).decode
decode_delivered: Callable[[bytes], NewsDelivered] = msgspec.msgpack.Decoder(NewsDelivered).decode


def select_news_partition(partitions: Iterable[str]) -> str:
    """Return the one of these symbol partitions, or of these user partitions, that carries news: the lowest number."""
    return min(partitions, key=lambda name: (len(name), name))


def name_mailbox(participant: str) -> str:
    """Return what takes the place of a participant, or of ALL_PARTICIPANTS, in the name of its news stream."""
    return participant + MAILBOX_SUFFIX


def news_stream(symbol_partition: str, participant: str) -> str:
    """Return the name of a participant's news stream, or for ALL_PARTICIPANTS that of the public news stream."""
    return f"{symbol_partition}/{name_mailbox(participant)}"
