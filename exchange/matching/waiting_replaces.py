"""What a cancel/replace does while it waits for funds (docs/reference/rules.md, waiting for funds).

Only more risk needs funds. So a stricter limit and a lower quantity apply at once, or the order could still trade on
terms that its member has left. They also bind the order's earlier requests that wait, which would bring those terms
back when their funds arrive.

As after a refused replace, a stop order keeps its prices.
"""

from collections.abc import Iterator

from msgspec import structs

from exchange.matching.budgets import Credit, ParkedRequest
from exchange.matching.live_orders import LiveOrders
from exchange.matching.market import Market
from exchange.matching.order_book import Order
from exchange.matching.order_types import LIMIT, MARKET_TO_LIMIT
from exchange.matching.tape_writer import TapeWriter
from exchange.matching.volatility import note_replace
from exchange.records.trading.order_entry import NewOrder, OrderAttributes, ReplaceOrder, Side
from exchange.records.trading.trade_tape import CancelReason


def takes_risk_away(credit: Credit, order: Order, request: ReplaceOrder) -> bool:
    """Return whether a valid cancel/replace is stricter than its order, or than a request for it that waits."""
    bounds = _select_bounds(order, request)
    return _bind(order.attributes, bounds) != order.attributes or any(_bind_parked(credit, order, bounds))


def retreat(market: Market, live: LiveOrders, tape: TapeWriter, order: Order, request: ReplaceOrder) -> None:
    """Apply the half of a valid cancel/replace that takes risk away. The replace has just arrived, and is parked."""
    credit, current, bounds = market.credit[order.participant], order.attributes, _select_bounds(order, request)
    credit.parked.update({parked.position: parked for parked in _bind_parked(credit, order, bounds)})
    if market.is_parked(order) or (bound := _bind(current, bounds)) == current:
        return
    if bound.quantity <= order.cum_qty:
        live.cancel(order, CancelReason.REPLACE_REFUSED, ends_event=True)
        return
    if (auction := market.instruments[current.symbol].auction) is not None:
        note_replace(auction, order)
    if bound.price == current.price:
        live.reduce(order, current.quantity - bound.quantity)
    else:
        live.retreat(order, bound)
    tape.write_retreated(order)


def _select_bounds(order: Order, request: ReplaceOrder) -> ReplaceOrder:
    has_limit = order.attributes.order_type in (LIMIT, MARKET_TO_LIMIT)
    return request if has_limit else structs.replace(request, price=None)


def _bind_parked(credit: Credit, order: Order, bounds: ReplaceOrder) -> Iterator[ParkedRequest]:
    """Yield the order's parked requests that exceed `bounds`, with their new terms."""
    for parked in credit.parked.values():
        if parked.order_position != order.position:
            continue
        request = parked.request
        if isinstance(request, NewOrder):
            request = structs.replace(request, attributes=_bind(request.attributes, bounds))
        else:
            request = _bind(request, bounds)
        if request != parked.request:
            yield structs.replace(parked, request=request)


def _bind[Terms: (OrderAttributes, ReplaceOrder)](terms: Terms, latest: ReplaceOrder) -> Terms:
    """Return `terms` with no more quantity and no bolder limit than `latest` has. None is a value that is omitted."""
    if latest.quantity is not None and (terms.quantity or 0) > latest.quantity:
        terms = structs.replace(terms, quantity=latest.quantity)
    if terms.price is not None and latest.price is not None:
        terms = structs.replace(terms, price=(min if latest.side is Side.BUY else max)(terms.price, latest.price))
    return terms
