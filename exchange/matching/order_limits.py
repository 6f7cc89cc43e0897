"""The checks that an order must pass, whether it is new or the result of a cancel/replace.

Both kinds of request go through `OrderLimits.check`, also when they are resent or have waited for funds. A new check
there thus applies to all of them, unless it makes an explicit exception. The checks are in the order of the reject
precedence (docs/reference/rules.md).

Some checks reject a replace that is invalid in itself, whatever the state of the market. Add such a check to both
`check` and `check_terms`. For speed, `check` repeats these checks instead of calling `check_terms`.

Two other limits are also shared by orders and replaces, but come elsewhere in the reject precedence. `largest_order` is
checked earlier, in `validate_order_attributes`. Funds are checked later, in `CreditHandler.check`.
"""

from msgspec import structs

from exchange.matching.budgets import ParkedRequest
from exchange.matching.instrument import TradedInstrument
from exchange.matching.market import Market, OrderSource
from exchange.matching.max_notional import check_max_notional
from exchange.matching.order_book import Order
from exchange.matching.order_types import LIMIT, MARKET, MARKET_TO_LIMIT
from exchange.matching.order_validation import (
    NO_OPTIONS,
    build_reject,
    can_stay_open,
    check_max_price,
    check_min_notional,
    check_min_qty,
    find_peak,
    validate_against_market,
    validate_band,
    validate_options,
)
from exchange.matching.positions import check_max_position
from exchange.matching.tape_writer import TapeWriter
from exchange.records.trading.order_entry import NewOrder, OrderAttributes, ReplaceOrder, Side
from exchange.records.trading.reject_reasons import Reject, RejectReason


class OrderLimits:
    """Checks a well-formed order against the state of the market, and the limits of its instrument and participant."""

    def __init__(self, market: Market, tape: TapeWriter) -> None:
        self._market = market
        self._tape = tape

    def check(
        self,
        source: OrderSource,
        request: NewOrder | ReplaceOrder,
        attributes: OrderAttributes,
        instrument: TradedInstrument,
        is_plain: bool,
        parked: ParkedRequest | None,
        replaced: Order | None = None,
        keeps_priority: bool = False,
    ) -> Reject | None:
        """Return the first reason to reject a request that would give an order these attributes, or None.

        `parked` is given for a new order that has waited for funds. `replaced` is the live order that a cancel/replace
        changes.

        `keeps_priority` is true for a replace that keeps the order's time priority. Such a replace adds nothing to the
        book, so it is exempt from most checks. This lets a member reduce an order even during a halt, or after a limit
        was lowered.

        This method runs for every order. For speed, it calls the check of a limit only if that limit is set.
        """
        market, participant, account = self._market, source.participant, attributes.account
        if not is_plain and (reject := self._check_options(request, attributes, instrument)):
            return reject
        if instrument.max_price is not None and (reject := check_max_price(attributes, instrument)):
            return reject
        if account is not None and replaced is None and not market.accounts.allows(participant, account):
            return Reject(RejectReason.UNKNOWN_ACCOUNT, account)

        reason = None
        if not is_plain:
            reason = validate_against_market(attributes if replaced is None else _as_priced(attributes), instrument)
        elif not instrument.band.lowest <= (attributes.price or 0) <= instrument.band.highest:
            reason = validate_band(attributes, instrument)
        if reason is not None and not keeps_priority:
            if reason is RejectReason.PRICE_OUTSIDE_BAND:
                self._tape.activity.band_rejects.add(instrument, participant, attributes, self._tape.now)
            stated = request if isinstance(request, ReplaceOrder) else attributes
            return build_reject(reason, instrument, stated.quantity, stated.price)

        if (
            instrument.min_notional is not None
            and (reject := check_min_notional(attributes, instrument))
            and not self._may_be_small(participant, attributes, replaced)
        ):
            return reject

        max_open_orders = market.max_open_orders
        if market.limits and not keeps_priority and (own_limits := market.limits.get(participant)):
            if reject := check_max_notional(market, participant, attributes, self._tape.now, replaced):
                return reject
            max_open_orders = own_limits.max_open_orders or max_open_orders
        if replaced is None and (parked is None or self._is_counted_again(attributes)):
            assert source.ids is not None
            open_orders = len(source.ids.live)
            if open_orders >= max_open_orders and can_stay_open(attributes, instrument):
                return Reject(RejectReason.TOO_MANY_OPEN_ORDERS, f"open {open_orders}, limit {max_open_orders}")

        if instrument.max_position is not None and (reject := self._check_position(participant, attributes, replaced)):
            return reject
        if instrument.max_price is not None and replaced is None and participant not in market.credit:
            return Reject(RejectReason.CREDIT_CHECK_REQUIRED)
        return None

    def check_terms(
        self, request: ReplaceOrder, attributes: OrderAttributes, instrument: TradedInstrument
    ) -> Reject | None:
        """Return a reject if a cancel/replace has invalid options or a price above `max_price`, otherwise None.

        Such a replace is invalid in itself, whatever the state of the market. `check` makes these checks too.
        """
        # An expiry that has passed does not make the request invalid, because it may only have been slow to arrive.
        # Clear the stated expiry, so that it is not compared with the clock. Whether it fits the TimeInForce is still
        # checked, from `attributes`.
        if request.options is not None:
            request = structs.replace(request, options=structs.replace(request.options, expire_time=0, expire_date=0))
        reject = self._check_options(request, attributes, instrument)
        return reject or (None if instrument.max_price is None else check_max_price(attributes, instrument))

    def _check_options(
        self, request: NewOrder | ReplaceOrder, attributes: OrderAttributes, instrument: TradedInstrument
    ) -> Reject | None:
        if attributes.options is not None and attributes.options.is_scripted:
            return None  # options only affect matching, and a scripted order is never matched
        if isinstance(request, NewOrder):
            named, is_replace = attributes.options or NO_OPTIONS, False
        else:
            named, is_replace = request.options or NO_OPTIONS, True
        if reject := check_min_qty(attributes, named, instrument, is_replace):
            return reject
        now = self._tape.now
        reason = validate_options(attributes, named, now, self._market.day.find_date(now) if named.expire_date else 0)
        return None if reason is None else Reject(reason)

    def _is_counted_again(self, attributes: OrderAttributes) -> bool:
        """Return whether to check `max_open_orders` again for an order that has waited for funds.

        A market order in continuous trading is exempt from that limit, because it never rests. But if an auction has
        begun during its wait, it will rest, so it must be checked again.
        """
        return attributes.order_type == MARKET and self._market.rules.counts_market_order_after_wait

    def _check_position(self, participant: str, attributes: OrderAttributes, replaced: Order | None) -> Reject | None:
        """Check `max_position`, if the request adds to the participant's open lots."""
        added_lots = attributes.quantity - (0 if replaced is None else replaced.attributes.quantity)
        if added_lots <= 0:
            return None
        market, symbol = self._market, attributes.symbol
        lots = market.open_lots[symbol].count(participant, attributes.side) + added_lots
        position = market.positions.net[symbol].get(participant, 0)
        return check_max_position(market.instruments[symbol], attributes, position, lots)

    def _may_be_small(self, participant: str, attributes: OrderAttributes, replaced: Order | None) -> bool:
        """Return whether a request is exempt from `min_notional`.

        These requests are exempt:
        - An order or a replace that exactly closes a position in a collateralized contract.
        - A replace that ends its order.
        - A replace that keeps the order's time priority, and lowers neither its quantity nor its peak.

        Other reductions are not exempt. A member could otherwise enter a valid order, and then reduce it to any size.
        """
        if replaced is None:
            return self._closes_position(participant, attributes, attributes.quantity)
        old = replaced.attributes
        is_reduced = attributes.quantity < old.quantity or find_peak(attributes) < find_peak(old)
        ends_order = attributes.quantity <= replaced.cum_qty
        if ends_order or (replaced.keeps_priority(attributes) and not is_reduced):
            return True
        return self._closes_position(participant, attributes, attributes.quantity - old.quantity)

    def _closes_position(self, participant: str, attributes: OrderAttributes, added_lots: int) -> bool:
        """Return whether a request exactly closes the participant's position in a collateralized contract.

        That is so if the participant's open lots on the request's side, plus `added_lots`, would bring the position to
        0. An iceberg that hides part of its quantity does not qualify.

        Such a request is exempt from `min_notional`. The holder of a small position could otherwise never close it.
        """
        market, instrument = self._market, self._market.instruments[attributes.symbol]
        if instrument.max_price is None or find_peak(attributes) < attributes.quantity:
            return False
        lots = market.open_lots[instrument.symbol].count(participant, attributes.side) + added_lots
        position = market.positions.net[instrument.symbol].get(participant, 0)
        return lots * instrument.lot_quantity == (-position if attributes.side is Side.BUY else position)


def _as_priced(attributes: OrderAttributes) -> OrderAttributes:
    """Return the attributes to check in a cancel/replace.

    A live market-to-limit order already has its price, so it is checked as a limit order.
    """
    return structs.replace(attributes, order_type=LIMIT) if attributes.order_type == MARKET_TO_LIMIT else attributes
