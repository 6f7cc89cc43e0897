"""What a cancel/replace does while it waits for funds (docs/reference/rules.md, waiting for funds).

Only more risk needs funds. So a stricter limit and a lower quantity apply at once, or the order could still trade on
terms that its member has left. They also bind the order's earlier requests that wait, which would bring those terms
back when their funds arrive.

As after a refused replace, a stop order keeps its prices.
"""

from msgspec import structs

from exchange.matching.budgets import Credit
from exchange.matching.live_orders import LiveOrders
from exchange.matching.market import Market
from exchange.matching.order_book import Order
from exchange.matching.order_types import LIMIT, MARKET_TO_LIMIT
from exchange.matching.tape_writer import TapeWriter
from exchange.matching.volatility import note_replace
from exchange.records.trading.order_entry import NewOrder, OrderAttributes, ReplaceOrder, Side
from exchange.records.trading.trade_tape import CancelReason


def retreat(market: Market, live: LiveOrders, tape: TapeWriter, order: Order, request: ReplaceOrder) -> None:
    """Apply the half of a valid cancel/replace that takes risk away. The replace has just arrived, and is parked."""
    current = order.attributes
    if current.order_type not in (LIMIT, MARKET_TO_LIMIT):
        request = structs.replace(request, price=None)
    _bind_earlier_requests(market.credit[order.participant], order, request, tape.cause)
    if market.is_parked(order) or (bound := _bind(current, request)) == current:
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


def _bind_earlier_requests(credit: Credit, order: Order, latest: ReplaceOrder, latest_position: int) -> None:
    for position, parked in credit.parked.items():
        if parked.order_position != order.position or position == latest_position:
            continue
        request = parked.request
        if isinstance(request, NewOrder):
            request = structs.replace(request, attributes=_bind(request.attributes, latest))
        else:
            request = _bind(request, latest)
        credit.parked[position] = structs.replace(parked, request=request)


def _bind[Terms: (OrderAttributes, ReplaceOrder)](terms: Terms, latest: ReplaceOrder) -> Terms:
    """Return `terms` with no more quantity and no bolder limit than `latest` has. None is a value that is omitted."""
    if latest.quantity is not None and (terms.quantity or 0) > latest.quantity:
        terms = structs.replace(terms, quantity=latest.quantity)
    if terms.price is not None and latest.price is not None:
        terms = structs.replace(terms, price=(min if latest.side is Side.BUY else max)(terms.price, latest.price))
    return terms
