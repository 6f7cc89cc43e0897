"""Writes and publishes the venue's own news, for all members and the public.

Members must not miss a change of a contract's wording or of its result, even if the process that makes it dies. The
news is therefore derived from the plan log, like reference data. Whoever completes a plan publishes it, and then
appends NoticesSent to that log. A crash between these two steps repeats an item, which is better than losing it.
"""

import secrets
from collections.abc import Iterator, Sequence
from decimal import Decimal
from typing import NamedTuple

from exchange.record_text import time_text
from exchange.records.codec import encode
from exchange.records.trading import news
from exchange.records.trading.news import NewsPublished, select_news_partition
from exchange.records.trading.reference_data import InstrumentSet, PaymentHeld, ResultAnnounced, ResultWithdrawn
from exchange.reference.venue_state import VenueState
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.plans.wording import describe_rewording


class Notice(NamedTuple):
    """A news item about a command of `who`. It never has the operator's reason, which is private."""

    headline: str
    text: str
    who: str


def write_notices(state: VenueState, record: object) -> Iterator[Notice]:
    """Yield the news about a record of the plan log. `state` is the venue's state before that record."""
    if not state.rules.sends_contract_notices:  # no NoticesSent follows older plans, whose news would seem unsent
        return
    match record:
        case InstrumentSet(new) if new.symbol in state.instruments:
            yield from (Notice(*it, record.who) for it in describe_rewording(state.last_settings[new.symbol], new))
        case PaymentHeld(symbol, price):
            text = f"{symbol}: the payment at {price} is held. Its new time will be announced."
            yield Notice("PAYMENT_HELD", text, record.who)
        case ResultAnnounced(symbol) if symbol in state.announced:
            yield _describe_replacement(state.announced[symbol], record)
        case ResultWithdrawn(symbol, price):
            text = f"{symbol}: the announced result {price} is withdrawn, and is not paid."
            yield Notice("RESULT_WITHDRAWN", text, record.who)


def _describe_replacement(old: ResultAnnounced, new: ResultAnnounced) -> Notice:
    time = time_text(new.settles_at)
    if Decimal(new.price) != Decimal(old.price):
        text = f"{new.symbol}: the announced result {old.price} is replaced by {new.price}, to be paid at {time}."
        return Notice("RESULT_REPLACED", text, new.who)
    if new.settles_at < old.settles_at:
        text = f"{new.symbol}: the payment at {new.price} is brought forward to {time}."
        return Notice("RESULT_REPLACED", text, new.who)
    return Notice("PAYMENT_POSTPONED", f"{new.symbol}: the payment at {new.price} is postponed to {time}.", new.who)


async def publish_notices(peer: OperatorPeer, state: VenueState, notices: Sequence[Notice]) -> None:
    """Publish news for all members and the public. Raises CommandError.

    This does not wait for delivery, because no user partitioner runs yet while the venue starts.
    """
    venue = peer.venue
    if notices and venue.symbol_partitions:
        partition, public = map(select_news_partition, (venue.symbol_partitions, venue.user_partitions))
        items = [
            NewsPublished(
                id=secrets.token_hex(8),
                headline=it.headline,
                text=it.text,
                participants=None,
                public_partition=public,
                who=it.who,
                key="",
            )
            for it in notices
        ]
        await peer.claim(partition, news.STREAM)
        await peer.publish(partition, news.STREAM, [*map(encode, items)], repeatable=True)
