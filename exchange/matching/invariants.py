"""The invariants of a matcher: what holds between any two records, under the rules of every release (decision 272).

Both replicas and the audit run the same code, so comparing them cannot reveal a bug in that code. The invariants catch
such a bug by the wrong state that it leaves. The audit and the simulator check them at checkpoints. A running matcher
never does.

Some statements look like invariants but are not, because a legal state breaks them:

- An order may exceed a limit or lie outside the band, because a limit can be lowered and the band moves.
- Orders may reserve more than their budget after a bust, a fee increase or a revocation, until the ledger answers.
- A book may be crossed in an auction, and in a halt or a close that has interrupted an auction.
- The last trade price may have reached an untriggered stop, after a bust or a correction.
- Positions need not add up to zero while an instrument moves, or in a sandbox.
"""

from collections.abc import Iterator
from itertools import groupby, pairwise
from operator import attrgetter

from exchange.matching.budgets import Budget, Credit
from exchange.matching.funds import Funds
from exchange.matching.market import Market
from exchange.matching.open_lots import OpenLots, OwnOrders
from exchange.matching.order_book import Order
from exchange.matching.order_types import MARKET, STOP_TYPES
from exchange.matching.public_bands import describe_band
from exchange.records.amounts import EXACT_DECIMALS
from exchange.records.codec import decimal_text
from exchange.records.trading.order_entry import NewOrder
from exchange.records.trading.phases import TradingPhase


def find_violation(market: Market) -> str | None:
    """Return the first invariant that does not hold, with a counterexample, or None.

    Each check may rely on those before it. Together they take linear time, and change no output and no snapshot.
    """
    invariants = (
        ("price levels are sorted, and each equals the sum of its orders", _find_wrong_levels),
        ("the orders in the books and queues are exactly the participants' live orders", _find_stray_orders),
        ("a live order has open quantity, and no more than its total", _find_wrong_quantities),
        ("an order in a book is displayed, on its own side and at its own price", _find_misplaced_orders),
        ("in continuous trading, no book is crossed and no market order rests", _find_missed_trades),
        ("an instrument that is delisted or has ended has no orders", _find_orders_after_the_end),
        ("an order waits for funds exactly if its participant's credit lists it as parked", _find_stranded_orders),
        ("reserved credit equals what the open orders need", _find_wrong_reservations),
        ("the open lots that limits count equal those of the orders", _find_wrong_open_lots),
        ("the published price bands and auction ends are those that apply", _find_unpublished_bands),
    )
    for statement, find_counterexamples in invariants:
        if counterexample := next(find_counterexamples(market), None):
            return f"{counterexample} (invariant: {statement})"
    return None


def _find_wrong_levels(market: Market) -> Iterator[str]:
    for symbol, instrument in market.instruments.items():
        for side in instrument.queues:
            if side.best() is None:
                continue
            by_level = groupby(side.orders(), key=attrgetter("level"))
            sums = {level: sum(order.leaves for order in orders) for level, orders in by_level}
            for level in side.levels():
                if level.lots != sums.get(level):
                    lots = f"{level.lots} lots, but its orders have {sums.get(level, 'none')}"
                    yield f"the level of {symbol} at {level.price} ticks has {lots}"
            for better, worse in pairwise(side.levels()):
                if side.sign * better.price <= side.sign * worse.price:
                    yield f"the level of {symbol} at {better.price} ticks precedes that at {worse.price}"


def _find_unpublished_bands(market: Market) -> Iterator[str]:
    for symbol, instrument in market.instruments.items():
        if (current := describe_band(market, instrument)) != instrument.band.published:
            yield f"{symbol} has {current}, but has published {instrument.band.published}"


def _find_stray_orders(market: Market) -> Iterator[str]:
    queued = {
        order: symbol
        for symbol, instrument in market.instruments.items()
        for side in instrument.queues
        for order in side.orders()
    }
    for participant, ids in market.participants.items():
        if len(ids.live) != len(ids.live_positions):
            yield f"{participant} has {len(ids.live)} live ClOrdIDs for {len(ids.live_positions)} orders"
        for order in ids.live_positions.values():
            if queued.pop(order, None) != order.attributes.symbol:
                yield f"{_name(order)} is live, but in no queue of that instrument"
            if ids.live.get(order.cl_ord_id) is not order or order.participant != participant:
                yield f"{_name(order)} cannot be found by its ClOrdID"
    for order in queued:
        yield f"{_name(order)} is queued, but not live"


def _find_wrong_quantities(market: Market) -> Iterator[str]:
    for ids in market.participants.values():
        for order in ids.live_positions.values():
            if not 0 < order.leaves <= order.attributes.quantity:
                yield f"{_name(order)} has {order.leaves} of {order.attributes.quantity} lots open"


def _find_misplaced_orders(market: Market) -> Iterator[str]:
    for instrument in market.instruments.values():
        for order in instrument.book.orders():
            attributes = order.attributes
            own_side, _ = instrument.sides[attributes.side]
            limit = attributes.price or order.market_bound
            if order.level.side is not own_side:
                yield f"{_name(order)} is on the wrong side"
            if not order.level.price == order.price == limit:
                yield f"{_name(order)} has a limit of {limit} ticks, but rests at {order.level.price}"
            if attributes.order_type in STOP_TYPES:
                yield f"{_name(order)} is in the book before its trigger"
            if order.displayed <= 0:
                yield f"{_name(order)} displays nothing"


def _find_missed_trades(market: Market) -> Iterator[str]:
    for symbol, instrument in market.instruments.items():
        if instrument.phase is not TradingPhase.CONTINUOUS:
            continue
        book, waiting = instrument.book, instrument.waiting
        bid, ask = book.bids.best(), book.asks.best()
        if bid is not None and ask is not None and bid >= ask:
            yield f"{symbol} has a bid at {bid} ticks and an offer at {ask}"
        for side in (book.bids, book.asks, waiting.market_buys, waiting.market_sells):
            for order in side.orders():
                if order.attributes.order_type == MARKET:
                    yield f"{_name(order)} is a market order"


def _find_orders_after_the_end(market: Market) -> Iterator[str]:
    for instrument in market.instruments.values():
        if instrument.has_ended or instrument.phase is TradingPhase.DELISTED:
            for order in instrument.orders():
                yield f"{_name(order)} is still live"


def _find_stranded_orders(market: Market) -> Iterator[str]:
    listed: dict[int, str] = {}
    for participant, credit in market.credit.items():
        new_orders = [position for position, parked in credit.parked.items() if isinstance(parked.request, NewOrder)]
        listed |= dict.fromkeys([*new_orders, *credit.parked_stops], participant)
    for instrument in market.instruments.values():
        for queue in (instrument.waiting.parked, instrument.waiting.parked_stops):
            for order in queue.orders():
                if listed.pop(order.position, None) != order.participant:
                    yield f"{_name(order)} waits, but no funds would release it"
    for position, participant in listed.items():
        yield f"order {position} of {participant} is listed as parked, but does not wait"


def _find_wrong_reservations(market: Market) -> Iterator[str]:
    """Recompute all reservations from the live orders, as a restore does, and yield those that differ."""
    funds = Funds(market.instruments, market.fees, market.positions)
    for participant, credit in market.credit.items():
        ids = market.participants[participant]
        expected = funds.credit[participant] = Credit(credit.since, ids)
        expected.estimates = dict(credit.estimates)
        for order in ids.live_positions.values():
            if order.position not in credit.parked:
                funds.reserve(order, order.leaves)
        for asset in credit.budgets | expected.budgets:
            reserved, needed = credit.budgets.get(asset, Budget()).reserved, expected.budgets[asset].reserved
            if reserved != needed:
                yield f"{participant} has reserved {_format(reserved)} {asset}, but its orders need {_format(needed)}"


def _find_wrong_open_lots(market: Market) -> Iterator[str]:
    for symbol, open_lots in market.open_lots.items():
        instrument = market.instruments[symbol]
        queues = (queue for queue in instrument.queues if queue is not instrument.waiting.parked)
        expected = OpenLots(order for queue in queues for order in queue.orders())
        for participant, is_buy in open_lots.sides | expected.sides:
            counted, actual = (it.sides.get((participant, is_buy), OwnOrders()).lots for it in (open_lots, expected))
            if counted != actual:
                orders = f"the {'buys' if is_buy else 'sells'} of {participant} in {symbol}"
                yield f"{orders} count as {counted} lots, but have {actual}"


def _name(order: Order) -> str:
    return f"order {order.position} of {order.participant} in {order.attributes.symbol}"


def _format(exact: int) -> str:
    sign = "-" if exact < 0 else ""
    return sign + decimal_text(abs(exact), EXACT_DECIMALS).decode().rstrip("0").removesuffix(".")
