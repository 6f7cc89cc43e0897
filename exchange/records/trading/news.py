"""Records of the operator's news.

The operator writes each item to the stream `emergency/operator/news` of one symbol partition. That partition's user
partitioner copies the item to the news stream of each recipient. If the item is for everyone, it also goes to the
public news stream. News never enters a user stream, so no drop copy reads it.

Each recipient has its own stream. In a shared stream, a member would see positions being skipped, and could tell that
others had received private news.

The name of the operator's stream starts with `emergency/` only for compatibility. NATS servers that were configured by
release 1.0 let the operator create streams only under that prefix.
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
    """A news item for `participants`, or for everyone if that is None.

    `id` is random. With a counter, a member could tell from missing numbers that others had received private news.
    `public_partition` is the user partition that has the public news stream. `who` is the author, and `key` is the
    author's idempotency key, or empty.
    """

    id: str
    headline: str
    text: str
    participants: tuple[str, ...] | None
    public_partition: str
    who: str
    key: str


class NewsDelivered(Payload, frozen=True, tag=Kind.NEWS_DELIVERED.value):
    """A recipient's copy of a news item. It omits the author and the list of recipients.

    `symbol_position` and `time` are the position and the sequencing time of the original NewsPublished.
    """

    symbol_position: int
    time: UtcNs
    id: str
    headline: str
    text: str
    is_private: bool


decode_published: Callable[[bytes], NewsPublished] = msgspec.msgpack.Decoder(NewsPublished).decode
decode_delivered: Callable[[bytes], NewsDelivered] = msgspec.msgpack.Decoder(NewsDelivered).decode


def select_news_partition(partitions: Iterable[str]) -> str:
    """Return the partition that carries news: the one with the lowest number.

    `partitions` are either all the symbol partitions or all the user partitions.
    """
    return min(partitions, key=lambda name: (len(name), name))


def name_mailbox(participant: str) -> str:
    """Return the part of a news stream's name after the symbol partition, such as `ACME/news` or `*/news`."""
    return participant + MAILBOX_SUFFIX


def news_stream(symbol_partition: str, participant: str) -> str:
    """Return the name of a participant's news stream. For ALL_PARTICIPANTS, return that of the public news stream."""
    return f"{symbol_partition}/{name_mailbox(participant)}"
