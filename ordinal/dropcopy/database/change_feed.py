"""Restates the change feed, and reads how far members' consumers have followed it. Booking appends to it."""

from dataclasses import dataclass

from sqlalchemy import BigInteger, Connection, case, delete, func, insert, literal, select

from exchange.runtime.times import SECOND_NS, UtcNs
from ordinal.dropcopy.database.schema import change_feed, feed_consumers, fill_journal

_FEED, _ENTRY = change_feed.c, fill_journal.c


@dataclass(frozen=True)
class FeedConsumer:
    """A member's consumer, with the number of changes that it has not processed and the age of the oldest."""

    name: str
    watermark: int
    lag: int
    lag_s: float


def read_last_position(connection: Connection) -> int:
    """Return the position of the latest change, or 0."""
    return connection.scalar(select(func.max(_FEED.position))) or 0


def announce_rebuild(connection: Connection, now: UtcNs) -> None:
    """Replace the feed, whose rows point into the old journal, with a `rebuild` and the new books. Positions go on."""
    position = read_last_position(connection) + 1
    connection.execute(delete(change_feed))
    connection.execute(insert(change_feed).values(position=position, booked_at=now, change="rebuild"))
    append_books(connection, now)


def append_books(connection: Connection, now: UtcNs) -> None:
    """Append every standing fill in the order of its first booking, and then the settlements, the latest last."""
    is_settlement = _ENTRY.action == "settlement"
    order = is_settlement, case((is_settlement, _ENTRY.sort_key)), func.coalesce(_ENTRY.fill_id, _ENTRY.id)
    rows = select(
        func.row_number().over(order_by=order) + literal(read_last_position(connection), BigInteger),
        literal(now, BigInteger),
        case((is_settlement, "settlement"), else_="fill"),
        _ENTRY.id,
    ).where(_ENTRY.status == "booked", _ENTRY.action != "placeholder")
    connection.execute(insert(change_feed).from_select(["position", "booked_at", "change", "entry_id"], rows))


def read_feed_consumers(connection: Connection, now: UtcNs) -> list[FeedConsumer]:
    """Return the consumers by name. The order gate must not wait for this, because a member can lock their table."""
    last, consumers = read_last_position(connection), []
    for name, watermark in sorted(connection.execute(select(feed_consumers))):
        # A watermark beyond the end belongs to another feed, such as the one before a restore. It counts for nothing.
        unread = select(change_feed).where(_FEED.position > (watermark if watermark <= last else 0))
        if oldest := connection.execute(unread.order_by(_FEED.position).limit(1)).first():
            lag_s = round(max(0, now - oldest.booked_at) / SECOND_NS, 3)
            consumers.append(FeedConsumer(name, watermark, last + 1 - oldest.position, lag_s))
        else:
            consumers.append(FeedConsumer(name, watermark, 0, 0))
    return consumers


def find_needed_message(connection: Connection) -> tuple[int, str] | None:
    """Return the lowest log position behind a change that some consumer has not processed, and that consumer's name."""
    slowest = max(read_feed_consumers(connection, 0), key=lambda consumer: consumer.lag, default=None)
    if slowest is None:
        return None
    unread = (
        select(func.min(_ENTRY.log_position))
        .join_from(change_feed, fill_journal, _ENTRY.id == func.coalesce(_FEED.bust_id, _FEED.entry_id))
        .where(_FEED.position > read_last_position(connection) - slowest.lag)
    )
    position = connection.scalar(unread)
    return (position, slowest.name) if position else None
