"""What is left of an order when its cancel/replace is rejected (docs/reference/rules.md, refused replaces).

A cancel/replace has two halves: it cancels the old terms, and enters new ones. The venue may reject the new terms,
because it is busy, or because of the market's state or a limit. But it has no such reason to reject a cancel. If the
order stayed unchanged, a market maker would go on offering a price that it has tried to leave, and just when the market
moves.

So the half that takes risk away still applies, and the request is then called *refused*, as in `REPLACE_REFUSED`. From
then on, the order must stay within the request's quantity, limit price and expiry. A lower quantity can be applied in
place. A stricter price or an earlier expiry would need a new order, so the order is canceled instead, as in Nasdaq's
OUCH. A request that only adds risk leaves the order as it is.

There are two exceptions:

- A request that is wrong in itself, such as one with a price off the tick, does not show what its member wants. It is
  rejected without any effect. `RejectCategory` tells such requests from refused ones.
- A stop order protects the member, so canceling it would add risk. Until it executes, it is only reduced, and keeps its
  prices.
"""

from exchange.matching.order_book import Order
from exchange.matching.order_types import OVERNIGHT, STOP_TYPES
from exchange.matching.order_validation import NO_OPTIONS
from exchange.matching.trading_day import TradingDay
from exchange.records.codec import MAX_INT
from exchange.records.trading.order_entry import OrderAttributes, Side
from exchange.runtime.times import UtcNs


def count_allowed_lots(order: Order, wanted: OrderAttributes | None, day: TradingDay, now: UtcNs) -> int:
    """Return how many open lots a live order may keep after a refused cancel/replace. 0 means cancel the order.

    `wanted` are the attributes that the replace would have given the order. It is None if the replace's price or
    quantity is not available in the instrument's current ticks and lots.
    """
    current = order.attributes
    is_stop = current.order_type in STOP_TYPES
    if wanted is None:
        return order.leaves if is_stop else 0
    ends_sooner = _find_expiry(wanted, day, now) < _find_expiry(current, day, now)
    if not is_stop and (ends_sooner or _has_stricter_limit(wanted, current)):
        return 0
    return min(order.leaves, wanted.quantity - order.cum_qty)


def is_retreat(order: Order, wanted: OrderAttributes) -> bool:
    """Return whether a cancel/replace is a retreat: it lowers a bid or raises an offer, and adds no quantity."""
    return _has_stricter_limit(wanted, order.attributes) and wanted.quantity <= order.attributes.quantity


def _has_stricter_limit(wanted: OrderAttributes, current: OrderAttributes) -> bool:
    if wanted.price is None or current.price is None:
        return False
    return wanted.price < current.price if current.side is Side.BUY else wanted.price > current.price


def _find_expiry(attributes: OrderAttributes, day: TradingDay, now: UtcNs) -> tuple[int, int]:
    """Return an order's last trading day as YYYYMMDD, and its expiry time on that day.

    The day is MAX_INT if the order never expires. The time is MAX_INT if the order has no expiry time of its own.
    """
    options = attributes.options or NO_OPTIONS
    if options.expire_time:
        return day.find_date(options.expire_time), options.expire_time
    if options.expire_date:
        return options.expire_date, MAX_INT
    if attributes.time_in_force in OVERNIGHT or day.next_end is None:
        return MAX_INT, MAX_INT
    return day.find_date(now), MAX_INT
