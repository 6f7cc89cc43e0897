"""The reference matcher's fees and credit checks. It recomputes each reservation from the live orders.

It writes no budget reports, because no response to a member depends on them.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from decimal import Decimal
from fractions import Fraction
from math import ceil, floor
from typing import Any, NamedTuple

from msgspec import structs

from exchange.matching.quotas import VISITS_PER_RECORD
from exchange.records.trading.credit import GrantBudget, RevokeBudget
from exchange.records.trading.entities import Units
from exchange.records.trading.fees import Fee, SymmetricRate
from exchange.records.trading.order_entry import NewOrder, ReplaceOrder, SelfTradeMode
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import CancelReason, OrderAccepted, OrderCanceled, OrderExpired, Trade
from tests.exchange.matching.oracle_books import (
    ANY_TEXT,
    BUY,
    FILL_OR_KILL,
    MARKET,
    SECOND,
    SELL,
    STOP,
    UNSOLICITED,
    Place,
    SlowOrder,
    sign,
)
from tests.exchange.matching.oracle_limits import EXACT, SlowLimits, quantity_of, value

WHOLE_RATE = 10**8
MAX_WAIT = 5 * SECOND
MAX_PARKED = 2_000
SHORT_SEARCH = VISITS_PER_RECORD
MUST_WAIT = RejectReason.CREDIT_UNAVAILABLE
"""A request with this reason is parked, unless too many are."""


@dataclass
class SlowBudget:
    """What was granted of an asset, less what was spent and returned."""

    amount: Fraction = Fraction()
    last_grant: GrantBudget | None = None
    refused_through: int = -1


@dataclass
class SlowParked:
    """A request that waits, with the position of the order that it enters or replaces."""

    position: int
    time: int
    participant: str
    session: str
    request: NewOrder | ReplaceOrder
    order_position: int


@dataclass
class SlowAccount:
    """The budgets of a participant whose check was turned on at position `since`."""

    since: int
    budgets: defaultdict[str, SlowBudget] = field(default_factory=lambda: defaultdict(SlowBudget))
    blocked_through: int = -1
    granted_since_block: set[str] = field(default_factory=set)
    """The assets that the ledger has granted since it last blocked the account."""


class Interest(NamedTuple):
    """Lots that an order in a collateralized contract may trade at a price, or at any. `owed` adds to their fee."""

    order: SlowOrder
    price: int | None
    lots: int
    owed: Fraction = Fraction()


class SlowCredit(SlowLimits):
    """Adds fees, budgets and parked requests to the books."""

    def __init__(self) -> None:
        super().__init__()
        self.checked: dict[str, SlowAccount] = {}
        self.quote_scales: dict[str, int] = {}
        self.carried_fees: defaultdict[tuple[str, str], Fraction] = defaultdict(Fraction)
        self.parked: list[SlowParked] = []
        """Of all participants, oldest first."""
        self.released: SlowParked | None = None
        """The parked request that is being handled again."""
        self.late_acks: dict[int, OrderAccepted] = {}
        """The acknowledgements of the parked orders that the current input has ended."""
        self.shortfall = ""
        """The detail of the last credit reject."""

    # Fees

    def rate(self, order: SlowOrder, role: str) -> Fraction:
        """Return the share of a trade's value that an order pays as the "maker" or the "taker"."""
        own = getattr(self.limits[order.participant], f"{role}_fees")
        default = getattr(self.instruments[order.symbol].options, f"{role}_fee")
        return Fraction(own.get(order.symbol, own.get("*", default)) or 0) / 100

    def fill(self, maker: SlowOrder, taker: SlowOrder, price: int, lots: int, is_auction: bool = False) -> Trade:
        record = super().fill(maker, taker, price, lots, is_auction)
        asset, scale = self.instruments[maker.symbol].options.quote_asset, self.quote_scales[maker.symbol]
        orders, unit, worth = {"maker": maker, "taker": taker}, Fraction(1, 10**scale), value(maker.units, price, lots)
        rates = {
            role: max(0, self.rate(it, "maker")) if is_auction else self.rate(it, role) for role, it in orders.items()
        }
        instrument = self.instruments[maker.symbol]
        stated: dict[str, Any] = {role: int(rate * WHOLE_RATE) for role, rate in rates.items()}
        if instrument.options.fee_basis == "symmetric":
            stated = {role: SymmetricRate(rate, instrument.max_price) for role, rate in stated.items()}
        paid: dict[str, Fraction] = {}
        is_self_trade = maker.participant == taker.participant
        for role, order in orders.items():
            exact = exact_fee(stated[role], maker.units, price, lots)
            rounded = int(exact / unit) * unit
            carried = self.carried_fees[order.participant, asset] + exact - rounded
            if not self.is_collateralized(order):
                leeway = self.leeway(order, worth, rounded)
            else:
                leeway = 0 if is_self_trade else self.leeway_in_contract(order, price, lots, rounded)
            extra = max(0, min(carried, leeway) // unit) if rates[role] > 0 else 0
            self.reached["carried fee"] += extra > 0
            paid[role] = rounded + extra * unit
            self.carried_fees[order.participant, asset] = carried - extra * unit
        for role, order in orders.items():
            bounds = [-self.carried_fees[order.participant, asset], sum(paid.values())]
            returned = max(0, min(bounds + [paid[role]] * (rates[role] > 0)) // unit) if rates[role] else 0
            self.reached["carried rebate"] += returned > 0
            paid[role] -= returned * unit
            self.carried_fees[order.participant, asset] += returned * unit
        for role, order in orders.items():
            fee = Fee(pack(int(paid[role] / unit)), scale, asset, stated[role]) if rates[role] else None
            record = structs.replace(record, **{role: structs.replace(getattr(record, role), fee=fee)})
            if self.is_collateralized(order):
                self.budget_of(order).amount += (0 if is_self_trade else self.freed_by(order, price, lots)) - max(
                    0, paid[role]
                )
                self.reached[
                    "collateralized " + ("auction" if is_auction else "self-trade" if is_self_trade else "fill")
                ] += 1
            elif order.participant in self.checked:
                self.budget_of(order).amount -= principal(order, price, lots) + max(0, paid[role]) * (order.side == BUY)
        self.trades[-1].record = record
        return record

    def leeway(self, order: SlowOrder, worth: Fraction, fee: Fraction) -> Fraction:
        """Return the funds from which an order that has just traded can pay carried fees."""
        if order.side != BUY or order.participant not in self.checked:
            return worth - fee
        spare = self.unused(order.participant, self.spent_asset(order)) - worth - fee
        if order.place != Place.INCOMING or not order.leaves:
            return spare
        if order.order_type != MARKET:
            return spare - self.cost(order, order.limit, order.leaves)
        if order.cum_qty < minimum_of(order):
            return Fraction()
        offers = [it for it in self.opposite(order) if order.accepts_price(it.price, order.entry_bound)]
        near = [it for it in offers if it.price in list(dict.fromkeys(it.price for it in offers))[:SHORT_SEARCH]]
        is_deep = len(near) < len(offers) and sum(it.leaves for it in near) < order.leaves
        rest = self.sweep_cost(order, near, order.leaves)
        return spare if is_deep or rest > spare else spare - rest

    def leeway_in_contract(self, order: SlowOrder, price: int, lots: int, fee: Fraction) -> Fraction:
        """Return the same for a collateralized contract: the cash that no position or order needs after the fill."""
        change = self.freed_by(order, price, lots) - fee
        if order.place != Place.INCOMING or not order.leaves:
            return change + self.unused(order.participant, self.spent_asset(order))
        if order.order_type != MARKET:
            return change + self.unused_with(Interest(order, order.limit, order.leaves))
        if order.cum_qty < minimum_of(order):
            return Fraction()
        spare = change + self.unused_with(Interest(order, price, order.leaves))
        return spare if spare >= 0 else change + self.unused(order.participant, self.spent_asset(order))

    def carry_amendment(self, participant: str, fee: Fee, terms: tuple[Units, int, int], sign: int) -> None:
        """Add to the carried sum what the fee of a corrected trade leaves out, or take that of its old terms away."""
        exact = exact_fee(fee.rate, *terms)
        self.carried_fees[participant, fee.asset] += sign * (exact - Fraction(int(fee.amount), 10**fee.decimals))

    # Collateral

    def is_collateralized(self, order: SlowOrder) -> bool:
        return self.instruments[order.symbol].options.max_price is not None

    def collateral(self, symbol: str, position: Fraction) -> Fraction:
        return Fraction(self.instruments[symbol].options.max_price) * max(0, -position)

    def freed_by(self, order: SlowOrder, price: int, lots: int) -> Fraction:
        """Return what the fill that an order has just had adds to the cash outside the collateral, before its fee."""
        position = self.position_in(order.symbol, order.participant)
        earlier = position + sign(order.side) * quantity_of(order.units, lots)
        locked = self.collateral(order.symbol, position) - self.collateral(order.symbol, earlier)
        return sign(order.side) * value(order.units, price, lots) - locked

    def reserved_in_contract(self, participant: str, symbol: str, interests: list[Interest]) -> Fraction:
        """Return the cash that a participant's orders in one contract need beyond its collateral."""
        instrument, position = self.instruments[symbol], self.position_in(symbol, participant)
        buys, sells = Fraction(), -Fraction(instrument.options.max_price) * position
        for order, price, lots, owed in (it for it in interests if it.order.symbol == symbol):
            worth = value(order.units, price or (instrument.max_price if order.side == BUY else 0), lots)
            fee = worth * max(0, self.rate(order, "maker"), self.rate(order, "taker"))
            payout = value(order.units, instrument.max_price, lots)
            if order.side == BUY:
                buys += worth + fee + owed
                sells += max(0, worth + fee - payout)
            else:
                sells += payout - worth + fee + owed
        return max(0, buys, sells) - self.collateral(symbol, position)

    def list_interests(self, orders: list[SlowOrder]) -> list[Interest]:
        return [Interest(it, limit_or_bound(it), it.leaves) for it in orders if self.is_collateralized(it)]

    def unused_with(self, added: Interest, replaced: SlowOrder | None = None) -> Fraction:
        return self.unused(added.order.participant, self.spent_asset(added.order), replaced, added)

    # Reservations

    def spent_asset(self, order: SlowOrder) -> str:
        listing = self.instruments[order.symbol].options
        return listing.quote_asset if order.side == BUY or self.is_collateralized(order) else listing.base_asset

    def budget_of(self, order: SlowOrder) -> SlowBudget:
        return self.checked[order.participant].budgets[self.spent_asset(order)]

    def cost(self, order: SlowOrder, price: int, lots: int) -> Fraction:
        """Return the most that a fill can spend."""
        rate = max(0, self.rate(order, "maker"), self.rate(order, "taker")) if order.side == BUY else 0
        return principal(order, price, lots) * (1 + rate)

    def estimate_price(self, order: SlowOrder) -> int:
        """Return the price at which an order without a limit or bound is reserved now, or 0."""
        instrument = self.instruments[order.symbol]
        if order.terms.stop_price:
            return order.terms.stop_price
        offers = [offer.limit for offer in self.queue(order.symbol, SELL)]
        return next(filter(None, [instrument.indication[0], instrument.reference_price, *offers]), 0)

    def estimate_again(self, orders: list[SlowOrder]) -> None:
        for order in orders:
            if order.leaves and order.limit is None:
                order.estimate = self.estimate_price(order)

    def reservation(self, order: SlowOrder) -> Fraction:
        return self.cost(order, limit_or_bound(order) or order.estimate, order.leaves)

    def reserving(self, participant: str, asset: str) -> list[SlowOrder]:
        """Return the orders that reserve part of a budget, by OrderID."""
        return [order for order in self.open_orders(participant) if self.spent_asset(order) == asset]

    def unused(self, participant: str, asset: str, without: SlowOrder | None = None, *added: Interest) -> Fraction:
        """Return the part of a budget that is neither spent nor reserved, optionally for other orders."""
        orders = [order for order in self.reserving(participant, asset) if order is not without]
        reserved = sum(self.reservation(order) for order in orders if not self.is_collateralized(order))
        interests = [*self.list_interests(orders), *added]
        for symbol in {it.order.symbol for it in interests}:
            reserved += self.reserved_in_contract(participant, symbol, interests)
        return self.checked[participant].budgets[asset].amount - reserved

    # Market buys

    def is_limited_by_funds(self, order: SlowOrder) -> bool:
        spends_cash = order.side == BUY or self.is_collateralized(order)
        return order.participant in self.checked and order.order_type == MARKET and spends_cash

    def count_affordable(self, order: SlowOrder, price: int | None) -> int:
        if self.is_collateralized(order):
            sizes = range(order.leaves, 0, -1)
            return next((lots for lots in sizes if self.unused_with(Interest(order, price, lots)) >= 0), 0)
        return max(0, self.unused(order.participant, self.spent_asset(order))) // self.cost(order, price, 1)

    def sweep_cost(self, order: SlowOrder, makers: list[SlowOrder], lots: int) -> Fraction:
        total = Fraction()
        for maker in makers:
            total += self.cost(order, maker.limit, min(lots, maker.leaves))
            lots -= min(lots, maker.leaves)
        return total

    def cancel_unfunded(self, market_buys: list[SlowOrder], price: int) -> list[Any]:
        """Reserve an auction's market buys at its price, and cancel those whose budgets do not allow that."""
        unfunded = []
        for order in filter(self.is_limited_by_funds, market_buys):
            if self.is_collateralized(order):
                continue  # it has reserved its worst case
            available = self.unused(order.participant, self.spent_asset(order)) + self.reservation(order)
            if self.cost(order, price, order.leaves) > available:
                unfunded.append(order)
            else:
                order.estimate = price
        self.reached["unfunded in an auction"] += len(unfunded)
        return [self.mark_canceled(order, UNSOLICITED, self.explain_unfunded(order)) for order in unfunded]

    def explain_unfunded(self, order: SlowOrder) -> CancelReason:
        since = order.position if order.parked_since is None else order.parked_since[0]
        if self.budget_of(order).refused_through >= since:
            return CancelReason.INSUFFICIENT_CREDIT
        return CancelReason.INSUFFICIENT_CREDIT_IN_PARTITION

    def find_wanted(self, order: SlowOrder, bound: int | None) -> Fraction:
        """Return the funds for which a market buy waits in continuous trading."""
        instrument, offers, mode = self.instruments[order.symbol], self.opposite(order), self.prevention_of(order)
        band = instrument.band if instrument.options.volatility_auction_s and offers else None
        own = [it for it in self.orders if it.leaves and it.participant == order.participant and it.side != BUY]
        if band and bound and (bound > band[-1] or offers[0].price < band[0]):
            return self.cost(order, bound, order.leaves)
        if offers and (
            (band and offers[0].price < band[0])
            or (mode and minimum_of(order))
            or (mode == SelfTradeMode.CANCEL_OLDEST and any(it.symbol == order.symbol for it in own))
        ):
            return self.cost(order, min(bound or 2**63, offers[-1].limit), order.leaves)
        return self.sweep_cost(order, [it for it in offers if order.accepts_price(it.price, bound)], order.leaves)

    def parked_stops_of(self, participant: str) -> list[SlowOrder]:
        stops = [it for it in self.orders if it.leaves and it.place == Place.PARKED_STOP]
        return sorted((it for it in stops if it.participant == participant), key=lambda it: it.priority)

    def must_park_stop(self, order: SlowOrder, position: int) -> bool:
        if order.participant not in self.checked or (order.order_type, order.side) != (STOP, BUY):
            return False
        if self.instruments[order.symbol].phase != TradingPhase.CONTINUOUS or self.is_collateralized(order):
            return False
        if self.parked_stops_of(order.participant)[:1] not in ([], [order]):
            return True
        available = self.unused(order.participant, self.spent_asset(order)) + self.reservation(order)
        is_covered = self.find_wanted(order, order.stop_bound) <= available
        return not is_covered and position > self.budget_of(order).refused_through

    # The check

    def find_needs(self, order: SlowOrder) -> tuple[Fraction, Fraction | float]:
        """Return the funds that an order must have, and those for which it waits."""
        if self.is_limited_by_funds(order) and not self.waits(order):
            bound = self.price_bound(order)
            makers = [maker for maker in self.opposite(order) if order.accepts_price(maker.price, bound)]
            least = order.leaves if order.time_in_force == FILL_OR_KILL else order.terms.min_qty or 1
            wanted = self.find_wanted(order, bound) or self.cost(order, 1, 1)
            return self.sweep_cost(order, makers, least), wanted
        price = order.limit or order.stop_bound or self.estimate_price(order)
        if order.side == BUY and not price:
            return self.cost(order, 1, order.leaves), float("inf")
        return self.cost(order, price, order.leaves), self.cost(order, price, order.leaves)

    def find_needs_in_contract(self, order: SlowOrder, replaced: SlowOrder | None) -> tuple[Fraction, Fraction]:
        """Return the same for an order in a collateralized contract."""
        available = self.unused(order.participant, self.spent_asset(order), replaced)

        def need(price: int | None, lots: int) -> Fraction:
            return available - self.unused_with(Interest(order, price, lots, self.overdue_fees(order)), replaced)

        if order.order_type != MARKET or self.waits(order):
            return (need(limit_or_bound(order), order.leaves),) * 2
        if not (makers := self.opposite(order)):
            return Fraction(), Fraction()
        worst = self.price_bound(order)
        if (
            order.accepts_price(makers[-1].limit, worst)
            and not self.instruments[order.symbol].options.volatility_auction_s
        ):
            worst = makers[-1].limit
        return need(makers[0].limit, minimum_of(order) or 1), need(worst, order.leaves)

    def overdue_fees(self, order: SlowOrder) -> Fraction:
        unit = Fraction(1, 10 ** self.quote_scales[order.symbol])
        return max(0, self.carried_fees[order.participant, self.spent_asset(order)] // unit - 1) * unit

    def validate_credit(self, order: SlowOrder, replaced: SlowOrder | None = None) -> Iterator[RejectReason]:
        """Check a new order, or the state that a replace that loses priority would give to the order `replaced`."""
        if order.participant not in self.checked:
            if self.is_collateralized(order):
                yield RejectReason.CREDIT_CHECK_REQUIRED
            return
        if self.is_collateralized(order):
            if self.spent_asset(order) not in self.checked[order.participant].granted_since_block:
                yield MUST_WAIT
            required, wanted = self.find_needs_in_contract(order, replaced)
            self.reached["order that needs no cash"] += not wanted
        else:
            overdue = self.overdue_fees(order) if order.side == BUY else 0
            required, wanted = (need + overdue for need in self.find_needs(order))
        available = self.unused(order.participant, self.spent_asset(order), replaced)
        position = self.position if self.released is None else self.released.position
        if wanted > available and position > self.budget_of(order).refused_through:
            yield MUST_WAIT
        is_behind = any(parked.position < position for parked in self.parked_of(order.participant))
        if is_behind or self.parked_stops_of(order.participant):
            prices = (order.price, replaced.price) if replaced and order.quantity <= replaced.quantity else (None,)
            if None in prices or order.accepts_price(replaced.price):
                yield MUST_WAIT
            self.reached["retreat overtakes parked requests"] += 1
        if required > available:
            self.shortfall = describe_shortfall(self.budget_of(order).last_grant, required, available)
            yield RejectReason.INSUFFICIENT_CREDIT

    # Parking

    def parked_of(self, participant: str) -> list[SlowParked]:
        return [parked for parked in self.parked if parked.participant == participant]

    def parked_replaces(self, participant: str) -> dict[str, int]:
        replaces = [parked for parked in self.parked_of(participant) if isinstance(parked.request, ReplaceOrder)]
        return {parked.request.cl_ord_id: parked.order_position for parked in replaces}

    def park(self, participant: str, session: str, request: NewOrder | ReplaceOrder, order_position: int) -> bool:
        """Park a request, or return False if there is no room."""
        if len(self.parked_of(participant)) >= MAX_PARKED:
            self.reached["too many parked"] += 1
            return False
        self.parked.append(
            self.released or SlowParked(self.position, self.now, participant, session, request, order_position)
        )
        self.parked.sort(key=lambda parked: parked.position)
        return True

    def end_order(self, order: SlowOrder, status: int) -> None:
        if order.place == Place.PARKED:
            (parked,) = (each for each in self.parked if each.position == order.position)
            self.parked.remove(parked)
            request, order.options = parked.request, parked.request.attributes.options
            ack = OrderAccepted(*self.report(order), request.sequence_index, request.msg_seq_num)
            self.late_acks[order.position] = ack
            self.reached["parked order ends"] += 1
        super().end_order(order, status)

    def add_late_acks(self, records: list[Any]) -> list[Any]:
        """Acknowledge each order that has ended while it was parked, just before that report."""
        tape = []
        for record in records:
            if isinstance(record, OrderCanceled | OrderExpired) and record.order_position in self.late_acks:
                tape.append(self.late_acks.pop(record.order_position))
            tape.append(record)
        return tape

    # The ledger's instructions

    def on_recall(self, participant: str, asset: str) -> None:
        if participant in self.checked and (unused := self.unused(participant, asset)) > 0:
            budget = self.checked[participant].budgets[asset]
            budget.amount, budget.refused_through = budget.amount - unused, -1

    def on_revocation(self, revocation: RevokeBudget) -> None:
        self.checked[revocation.account].budgets[revocation.asset].amount -= Fraction(int(revocation.amount), EXACT)

    def on_block(self, participant: str, reason: CancelReason = CancelReason.INSUFFICIENT_CREDIT) -> list[Any]:
        """Cancel all orders that are not parked."""
        return self.cancel_each(self.open_orders(participant), reason)

    def cancel_each(self, orders: list[SlowOrder], reason: CancelReason) -> list[Any]:
        return [structs.replace(self.mark_canceled(order, UNSOLICITED, reason), ends_event=True) for order in orders]

    def on_grant(self, grant: GrantBudget) -> list[Any]:
        """Apply a grant. After a short one, cancel the newest orders that are not covered."""
        budget, tape = self.checked[grant.account].budgets[grant.asset], []
        budget.amount, budget.last_grant = budget.amount + Fraction(int(grant.amount), EXACT), grant
        if grant.request > self.checked[grant.account].blocked_through:
            self.checked[grant.account].granted_since_block.add(grant.asset)
        if grant.is_short:
            budget.refused_through = grant.request
            for order in reversed(self.reserving(grant.account, grant.asset)):
                if self.unused(grant.account, grant.asset) < 0 and not self.only_closes(order):
                    tape += self.cancel_each([order], CancelReason.INSUFFICIENT_CREDIT)
                    self.reached["uncovered in a contract" if self.is_collateralized(order) else "uncovered"] += 1
        return tape

    def only_closes(self, order: SlowOrder) -> bool:
        """Return whether an order and its participant's others in the same contract need no cash."""
        interests = self.list_interests(self.open_orders(order.participant))
        return self.is_collateralized(order) and not self.reserved_in_contract(
            order.participant, order.symbol, interests
        )


def limit_or_bound(order: SlowOrder) -> int | None:
    """Return the worst price at which an order that waits can trade, or None if any."""
    return order.limit or (order.stop_bound if order.order_type == STOP else None)


def principal(order: SlowOrder, price: int, lots: int) -> Fraction:
    """Return the amount that an order spends on a fill, without fees."""
    return value(order.units, price, lots) if order.side == BUY else quantity_of(order.units, lots)


def exact_fee(rate: int | SymmetricRate, units: Units, price: int, lots: int) -> Fraction:
    """Return a fee to the precision with which its fraction is carried."""
    share = Fraction(rate) if isinstance(rate, int) else rate.rate * max(0, 1 - Fraction(price, rate.max_price))
    return Fraction(int(value(units, price, lots) * share / WHOLE_RATE * EXACT), EXACT)


def reprice(fee: Fee, units: Units, price: int, lots: int) -> Fee:
    """Return a fee at the same rate for these terms, rounded towards zero."""
    amount = int(exact_fee(fee.rate, units, price, lots) * 10**fee.decimals)
    return structs.replace(fee, amount=pack(amount))


def pack(amount: int) -> int | str:
    return amount if abs(amount) < 2**63 else str(amount)


def minimum_of(order: SlowOrder) -> int:
    return order.quantity if order.time_in_force == FILL_OR_KILL else order.terms.min_qty


def describe_shortfall(grant: GrantBudget, required: Fraction, available: Fraction) -> str:
    if grant.is_frozen:
        return ANY_TEXT
    amounts = ceil(required * 10**grant.scale), floor(max(0, available) * 10**grant.scale)
    return "required {:f} {asset}, available {:f} {asset}".format(
        *(Decimal(f"{amount}e-{grant.scale}") for amount in amounts), asset=grant.asset
    )
