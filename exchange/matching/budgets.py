"""A credit-checked participant's state in one symbol partition (docs/internals/credit.md). Amounts are exact."""

from collections import OrderedDict, defaultdict
from typing import NamedTuple

import msgspec

from exchange.matching.cl_ord_ids import ClOrdIds
from exchange.matching.instrument import TradedInstrument
from exchange.matching.order_book import Order
from exchange.records.amounts import Amount, pack_amount
from exchange.records.trading.entities import RATE_DECIMALS
from exchange.records.trading.order_entry import NewOrder, ReplaceOrder, Side
from exchange.runtime.times import UtcNs

_WHOLE: int = 10**RATE_DECIMALS
_BUY = Side.BUY  # looking up an enum member is slow


class Budget(msgspec.Struct, gc=False):
    """The `amount` of one asset that a participant may still spend, of which its live orders have `reserved` a part.

    `reserved` can exceed `amount` for a moment, when an operator's action has lowered the funds or raised the cost.
    """

    amount: int = 0
    reserved: int = 0
    scale: int = 0
    """The decimal places of the asset, which come with each grant."""
    requested_at: UtcNs = 0
    """The time of the request that the ledger has yet to answer, or 0."""
    refused_through: int = -1
    """The position of the last request to which the ledger answered that it has no more free funds.

    An order up to this position that lacks funds is rejected. A later one asks again, because funds may have arrived.
    """
    is_frozen: bool = False

    @property
    def unused(self) -> int:
        """What new orders may use."""
        return self.amount - self.reserved


class Claim(NamedTuple):
    """What an order in a collateralized contract can lose if the contract pays 0, and if it pays its `max_price`."""

    at_zero: int
    at_max: int


NO_CLAIM = Claim(0, 0)


class Exposure:
    """The claims of a participant's live orders in one collateralized contract. See collateral.py for the rule."""

    __slots__ = ("_at_max", "_at_zero", "_claims", "reserved")

    def __init__(self) -> None:
        self._claims: dict[int, Claim] = {}
        self._at_zero = self._at_max = 0
        """The sums of the claims."""
        self.reserved = 0
        """What the orders reserve of the budget together."""

    @property
    def is_empty(self) -> bool:
        """Whether no order has a claim."""
        return not self._claims

    def set_claim(self, order: Order, claim: Claim | None) -> None:
        """Replace the claim of an order. None removes it."""
        self._at_zero, self._at_max = self._add_up(order, claim or NO_CLAIM)
        if claim is None:
            self._claims.pop(order.position, None)
        else:
            self._claims[order.position] = claim

    def find_reservation(self, payout: int, without: Order | None = None, added: Claim = NO_CLAIM) -> int:
        """Return what the orders must reserve, which is the requirement minus the position's collateral.

        `payout` is what the position gets if the contract pays its `max_price`.

        The claim of the order `without` is left out, and the claim `added` is included.
        """
        at_zero, at_max = self._add_up(without, added)
        uncovered = at_max - payout
        requirement = at_zero if at_zero > uncovered else uncovered
        return requirement + payout if payout < 0 else requirement

    def _add_up(self, without: Order | None, added: Claim) -> tuple[int, int]:
        at_zero, at_max = self._at_zero + added.at_zero, self._at_max + added.at_max
        if without is not None and (removed := self._claims.get(without.position)):
            return at_zero - removed.at_zero, at_max - removed.at_max
        return at_zero, at_max


class ParkedRequest(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """A valid request that waits for funds, or behind one that does. It was sequenced at `position` and `time`.

    `order_position` identifies the order that it enters or replaces.
    """

    position: int
    time: UtcNs
    session: str
    request: NewOrder | ReplaceOrder
    order_position: int


class ParkedStop(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """The position and time at which a triggered stop began to wait for funds."""

    position: int
    time: UtcNs


class BudgetSnapshot(NamedTuple):
    """The stored form of a Budget."""

    amount: Amount
    scale: int
    requested_at: UtcNs
    refused_through: int
    is_frozen: bool


class CreditSnapshot(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """The stored form of a Credit. It omits the reservations, which are computed again from the orders."""

    since: int
    budgets: dict[str, BudgetSnapshot]
    estimates: dict[int, int]
    parked: list[ParkedRequest]
    parked_stops: dict[int, ParkedStop] = {}
    is_suspended: bool = False
    blocked_through: int = -1
    granted_since_block: dict[str, None] = {}


class Credit:
    """One participant's budgets by asset, and its parked requests. Its budgets were started at position `since`."""

    __slots__ = (
        "_ids",
        "blocked_through",
        "budgets",
        "estimates",
        "exposures",
        "granted_since_block",
        "is_suspended",
        "parked",
        "parked_stops",
        "reservations",
        "since",
    )

    def __init__(self, since: int, ids: ClOrdIds) -> None:
        self._ids = ids
        self.since = since
        self.budgets: defaultdict[str, Budget] = defaultdict(Budget)
        """By asset. A budget is empty on first use, and is part of the snapshot from then on."""
        self.reservations: dict[int, int] = {}
        """What each live order reserves of its budget, by order position."""
        self.exposures: dict[str, Exposure] = {}
        """What the orders in each collateralized contract reserve together, by symbol. They have no `reservations`."""
        self.estimates: dict[int, int] = {}
        """The price in ticks at which each live buy order without a limit is reserved, by order position."""
        self.parked: OrderedDict[int, ParkedRequest] = OrderedDict()
        """By position, oldest first."""
        self.parked_stops: OrderedDict[int, ParkedStop] = OrderedDict()  # a dict is slow to find its first entry
        """By order position, in the order in which they were triggered. They go before the parked requests."""
        self.is_suspended = False
        """Whether the budgets are out of use, because the matcher and the ledger may disagree about their amounts."""
        self.blocked_through = -1
        """The `request` of the last BlockOrders."""
        self.granted_since_block: dict[str, None] = {}
        """The assets granted for a request after `blocked_through`. Such a grant shows that the block has ended."""

    def park(self, parked: ParkedRequest) -> None:
        """Add a request at the back or, if it is older than the others, at the front."""
        is_oldest = bool(self.parked) and parked.position < next(iter(self.parked))
        self.parked[parked.position] = parked
        if is_oldest:
            self.parked.move_to_end(parked.position, last=False)
        if isinstance(parked.request, ReplaceOrder):
            self._ids.parked_replaces[parked.request.cl_ord_id] = parked.order_position

    def unpark(self, position: int) -> ParkedRequest:
        """Remove a parked request."""
        parked = self.parked.pop(position)
        if isinstance(parked.request, ReplaceOrder):
            del self._ids.parked_replaces[parked.request.cl_ord_id]
        return parked

    def state(self) -> CreditSnapshot:
        """Return the state for a snapshot."""
        budgets = {
            asset: BudgetSnapshot(pack_amount(it.amount), it.scale, it.requested_at, it.refused_through, it.is_frozen)
            for asset, it in self.budgets.items()
        }
        parked = list(self.parked.values())
        return CreditSnapshot(
            self.since,
            budgets,
            self.estimates,
            parked,
            dict(self.parked_stops),
            self.is_suspended,
            self.blocked_through,
            self.granted_since_block,
        )

    @classmethod
    def restore(cls, state: CreditSnapshot, ids: ClOrdIds) -> "Credit":
        """Rebuild the result of `state`, without the reservations."""
        credit = cls(state.since, ids)
        for asset, saved in state.budgets.items():
            credit.budgets[asset] = Budget(
                amount=int(saved.amount),
                scale=saved.scale,
                requested_at=saved.requested_at,
                refused_through=saved.refused_through,
                is_frozen=saved.is_frozen,
            )
        credit.estimates, credit.parked_stops = state.estimates, OrderedDict(state.parked_stops)
        credit.is_suspended = state.is_suspended
        credit.blocked_through, credit.granted_since_block = state.blocked_through, state.granted_since_block
        for parked in state.parked:
            credit.park(parked)
        return credit


def find_spent_asset(instrument: TradedInstrument, side: Side) -> str:
    """Return the asset that an order spends: the quote asset, or the base asset for a sell that delivers it."""
    return instrument.quote_asset if side is _BUY or instrument.max_price is not None else instrument.base_asset


def find_lot_cost(instrument: TradedInstrument, side: Side, price: int, rate: int = 0) -> int:
    """Return what one lot at `price` ticks spends, with a fee at `rate`. A seller pays its fee from the proceeds."""
    if side is not _BUY:
        return instrument.lot_quantity
    value = price * instrument.tick_value
    return value + value * rate // _WHOLE if rate else value
