"""The fees of fills (docs/venue/fees.md, decision 134).

A fill reports its fee as a whole number of minor units, but the exact fee, before rounding, usually has a fraction. If
the fraction were dropped, a member could size its fills to pay 1 cent for every 1.99 that it owes. The matcher
therefore keeps the **carried** sum for each participant and asset: the exact fees minus the reported fees. For example,
in cents:

    Exact fee   Reported   Carried
         1.96          1      0.96
         1.96          2      0.92
         1.96          2      0.88

When the carried sum reaches a whole unit, that unit is added to the fee of a fill. But the order has not reserved funds
for it. So the unit is charged only if the participant is certain to have the funds, and otherwise stays in the sum.

The sum can become negative: through rebates, or through the bust of a fill whose fraction a later fill has paid. The
venue then owes the participant, and pays whole units back at later fills. It pays them only out of the fees of the same
trade, so that no trade lowers the venue's fee account.
"""

from msgspec import structs

from exchange.matching.budgets import NO_CLAIM
from exchange.matching.fee_rates import Fees
from exchange.matching.instrument import TradedInstrument
from exchange.matching.market import Market
from exchange.matching.order_book import Order
from exchange.matching.order_types import MARKET, find_minimum
from exchange.matching.quotas import VISITS_PER_RECORD
from exchange.records.amounts import EXACT_UNITS, pack_amount, to_exact
from exchange.records.trading.entities import Units
from exchange.records.trading.fees import Fee, SymmetricRate, apply_rate, compute_fee
from exchange.records.trading.order_entry import Side
from exchange.records.trading.trade_tape import TradeAmended, TradeHalf

_BUY = Side.BUY  # looking up an enum member is slow


def charge_fees(
    market: Market, instrument: TradedInstrument, maker: Order, taker: Order, price: int, lots: int, is_auction: bool
) -> Fees:
    """Return the fees of a trade of `lots` at `price` ticks, and carry their fractions forward.

    Call it after the fill has reduced both orders' `leaves`, and before their reservations and budgets change.
    In an auction, both pay their maker rate. Neither gets a rebate, because no taker's fee would pay for it.
    """
    maker_rate, _ = market.fees.find(maker.participant, instrument)
    takers_maker_rate, taker_rate = market.fees.find(taker.participant, instrument)
    if is_auction:
        maker_rate, taker_rate = max(0, maker_rate), max(0, takers_maker_rate)
    if not market.rules.carries_all_fee_fractions:
        maker_fee = _carry_only_zero_fee(market, maker, maker_rate, price, lots, is_live=True)
        return maker_fee, _carry_only_zero_fee(market, taker, taker_rate, price, lots, is_live=is_auction)
    maker_fee = taker_fee = None
    makers_sum = takers_sum = 0
    if maker_rate:
        maker_fee, makers_sum = _collect(market, instrument, maker, taker, maker_rate, price, lots)
    if taker_rate:
        taker_fee, takers_sum = _collect(market, instrument, taker, maker, taker_rate, price, lots)
    if makers_sum < 0 or takers_sum < 0:
        if maker_fee is not None:
            maker_fee = _pay_back(market, maker, maker_fee, taker_fee)
        if taker_fee is not None:
            taker_fee = _pay_back(market, taker, taker_fee, maker_fee)
    return maker_fee, taker_fee


def amend_carried(market: Market, amended: TradeAmended, old_halves: tuple[TradeHalf, TradeHalf]) -> None:
    """Adjust the carried sums for a bust or correction. `old_halves` have the fees that the ledger will refund."""
    if not market.rules.carries_all_fee_fractions:
        return
    for old, new in zip(old_halves, (amended.maker, amended.taker), strict=True):
        if old.fee is None or new.fee is None:
            continue
        change = -_find_unreported(old.fee, amended.old_price, amended.old_quantity, amended.units)
        if amended.quantity:
            change += _find_unreported(new.fee, amended.price, amended.quantity, amended.units)
        key = old.participant, old.fee.asset
        market.fees.carried[key] = market.fees.carried.get(key, 0) + change


def find_overdue_fees(market: Market, participant: str, instrument: TradedInstrument) -> int:
    """Return the carried fees that a credit-checked participant's next buy must cover on top of its own cost.

    One whole minor unit may stay carried, and any further whole units are overdue. If 3.4 cents are carried, 2 are
    overdue. Without this rule, a buyer that always spends its whole budget would never pay its carried fees.

    The result has EXACT_DECIMALS decimal places, like a budget.
    """
    carried = market.fees.carried.get((participant, instrument.quote_asset), 0)
    unit = EXACT_UNITS[instrument.quote_scale]
    return (carried // unit - 1) * unit if carried > unit else 0


def _state_rate(instrument: TradedInstrument, rate: int) -> int | SymmetricRate:
    """Return a rate in the form that a Fee holds: a plain number, or a SymmetricRate if the fees are symmetric."""
    if not instrument.has_symmetric_fees:
        return rate
    assert instrument.max_price is not None
    return SymmetricRate(rate, instrument.max_price)


def _find_unreported(fee: Fee, price: int, lots: int, units: Units) -> int:
    """Return the exact fee for a fill, minus the reported one."""
    return apply_rate(fee.rate, price, lots, units) - to_exact(int(fee.amount), fee.decimals)


def _collect(
    market: Market, instrument: TradedInstrument, order: Order, other: Order, rate: int, price: int, lots: int
) -> tuple[Fee, int]:
    """Return the fee of an order's fill, and the participant's carried sum after that fill.

    The exact fee is rounded towards zero, and the fraction is added to the carried sum. Whole units of the sum are then
    moved into the fee, but never into a rebate. If a budget pays the fee, they are limited to its spare funds.
    Otherwise they are limited so that the fee does not exceed the trade's value.
    """
    asset, scale, stated_rate = instrument.quote_asset, instrument.quote_scale, _state_rate(instrument, rate)
    key, unit = (order.participant, asset), EXACT_UNITS[scale]
    exact = apply_rate(stated_rate, price, lots, instrument.units)
    amount = exact // unit if exact > 0 else -(-exact // unit)  # towards zero, like `compute_fee`
    rounded = amount * unit
    carried = market.fees.carried.get(key, 0) + exact - rounded
    if carried >= unit and rate > 0:
        value = price * lots * instrument.tick_value
        if instrument.max_price is not None and order.participant in market.credit:
            # In a self-trade, collect no carried fees. Both orders would try to pay them from the same spare funds.
            is_self_trade = other.participant == order.participant
            funds = 0 if is_self_trade else _find_spare_cash(market, order, price, lots, rounded)
        elif order.attributes.side is _BUY and order.participant in market.credit:
            funds = _find_spare_budget(market, order, lots, cost=value + rounded)
        else:
            funds = value - rounded  # the fee must not exceed the trade's value, from which a seller pays it
        if funds >= unit:
            units = (carried if carried < funds else funds) // unit
            amount, carried = amount + units, carried - units * unit
    market.fees.carried[key] = carried
    return Fee(pack_amount(amount), scale, asset, stated_rate), carried


def _pay_back(market: Market, order: Order, fee: Fee, other_fee: Fee | None) -> Fee:
    """Return `fee`, lowered by the whole minor units that the venue owes the participant.

    The venue owes them if the participant's carried sum is negative. It pays back at most what it earns from the two
    fees of this trade.
    """
    key = order.participant, fee.asset
    carried = market.fees.carried[key]
    if carried >= 0:
        return fee
    unit = EXACT_UNITS[fee.decimals]
    available = int(fee.amount) + (0 if other_fee is None else int(other_fee.amount))
    if not fee.is_rebate:
        available = min(available, int(fee.amount))  # never lower a fee below 0, which would make it a rebate
    units = min(-carried // unit, available)
    if units <= 0:
        return fee
    market.fees.carried[key] = carried + units * unit
    return structs.replace(fee, amount=pack_amount(int(fee.amount) - units))


def _find_spare_budget(market: Market, order: Order, lots: int, cost: int) -> int:
    """Return the budget that a credit-checked buyer can spare for carried fees, after it pays `cost` for `lots`.

    The funds that the unfilled part of the order still needs do not count as spare. The exception is an incoming market
    order whose remainder is too expensive for the budget, or reaches too many price levels.
    """
    funds, attributes = market.funds, order.attributes
    spare = funds.find_budget(order.participant, attributes).unused - cost
    if reservation := funds.find_reservation(order):
        return spare + reservation * lots // (order.leaves + lots)
    if not order.leaves:
        return spare
    if attributes.order_type != MARKET:
        return spare - funds.find_cost(order.participant, attributes, order.price, order.leaves)
    if order.cum_qty < find_minimum(attributes):
        return 0  # the order may need the whole budget to reach its FOK or MinQty minimum
    offers = market.instruments[attributes.symbol].book.asks
    notional, _ = offers.find_notional(order.price or None, order.leaves, VISITS_PER_RECORD)
    rest = 0 if notional is None else funds.find_cost(order.participant, attributes, 1, notional)
    # If the budget cannot fill the rest of the order anyway, set nothing aside for it. Otherwise a buyer could avoid
    # its carried fees by always sending oversized orders.
    return spare - rest if rest <= spare else spare


def _find_spare_cash(market: Market, order: Order, price: int, lots: int, fee: int) -> int:
    """Return the budget that a participant can spare for carried fees after a fill in a collateralized contract.

    The funds that the participant needs for collateral and for its open orders do not count as spare. The exception is
    an incoming market order whose remainder is too expensive for the budget. Nothing is set aside for that remainder.
    """
    collateral, attributes = market.funds.collateral, order.attributes
    is_live = order.position in market.participants[order.participant].live_positions
    if is_live or attributes.order_type != MARKET:
        rest = collateral.find_claim_at_limit(order, order.leaves)
        return collateral.find_spare(order, price, lots, fee, rest)
    if order.leaves and order.cum_qty < find_minimum(attributes):
        return 0  # the order may need the whole budget to reach its FOK or MinQty minimum
    rest = collateral.find_claim(order.participant, attributes, price, order.leaves)
    spare = collateral.find_spare(order, price, lots, fee, rest)
    # If the budget cannot fill the rest of the order even at this price, set nothing aside for it. Otherwise a
    # participant could avoid its carried fees by always sending oversized orders.
    return spare if spare >= 0 else collateral.find_spare(order, price, lots, fee, NO_CLAIM)


def _carry_only_zero_fee(market: Market, order: Order, rate: int, price: int, lots: int, is_live: bool) -> Fee | None:
    """Return the fee of a fill under the rules without `carries_all_fee_fractions`, for the replay of old logs.

    Only a fee that is rounded to 0 is carried forward, and a fill is charged at most one unit of the carried sum.
    """
    if not rate:
        return None
    instrument = market.instruments[order.attributes.symbol]
    units, value = instrument.units, price * lots * instrument.tick_value
    fee = compute_fee(_state_rate(instrument, rate), price, lots, units, instrument.quote_asset, instrument.quote_scale)
    if fee.is_rebate or fee.amount:
        return fee
    funds, leeway = market.funds, value
    if order.attributes.side is _BUY and order.participant in market.credit:
        leeway = funds.find_budget(order.participant, order.attributes).unused
        if not is_live and order.leaves and not order.price:
            leeway = 0
        elif not is_live:
            leeway -= value + funds.find_cost(order.participant, order.attributes, order.price, order.leaves)
    key, unit = (order.participant, fee.asset), to_exact(1, fee.decimals)
    carried = market.fees.carried.get(key, 0) + _find_unreported(fee, price, lots, units)
    is_due = carried >= unit and leeway >= unit
    market.fees.carried[key] = carried - unit if is_due else carried
    return structs.replace(fee, amount=1) if is_due else fee
