"""Publishes the news that the venue itself writes, for all members and the public."""

import secrets
from collections.abc import Sequence

from ordinal.admin.operator_peer import OperatorPeer
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.trading import news
from ordinal.exchange.records.trading.news import NewsPublished, select_news_partition
from ordinal.exchange.records.trading.rules import Rules
from ordinal.exchange.reference.venue_state import VenueState


async def publish_notices(peer: OperatorPeer, state: VenueState, who: str, notices: Sequence[tuple[str, str]]) -> None:
    """Publish news for all, given as headlines and texts. Raises CommandError.

    Do not wait for their delivery: in a start, no partitioner runs yet.
    """
    venue = peer.venue
    if notices and venue.symbol_partitions and state.rules >= Rules.RELEASE_1_1:
        partition, public = map(select_news_partition, (venue.symbol_partitions, venue.user_partitions))
        items = [NewsPublished(secrets.token_hex(8), *notice, None, public, who, "") for notice in notices]
        await peer.claim(partition, news.STREAM)
        await peer.publish(partition, news.STREAM, [*map(encode, items)], repeatable=True)
