"""A credit-checked participant's budgets and parked requests in one symbol partition (docs/internals/credit.md).

All amounts are exact: they are integers with EXACT_DECIMALS decimal places, and are never rounded.
"""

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
    """A participant's funds in one asset, which it may spend in this partition.

    `amount` is what the participant has not spent yet, and `reserved` is the part of `amount` that its live orders
    need. `reserved` can briefly exceed `amount`, for example after the operator has lowered the funds or raised a fee.
    """

    amount: int = 0
    reserved: int = 0
    scale: int = 0
    """The number of decimal places of the asset. Each grant states it."""
    requested_at: UtcNs = 0
    """When the matcher asked the ledger for more funds, or 0 if no such request is pending."""
    refused_through: int = -1
    """The log position of the last budget request that the ledger answered with "no more free funds".

    If an order up to this position lacks funds, it is rejected. For a later order, the matcher asks the ledger again,
    because funds may have arrived since.
    """
    is_frozen: bool = False

    @property
    def unused(self) -> int:
        """The part of the budget that new orders may use. It is negative if the reservations exceed `amount`."""
        return self.amount - self.reserved


class Claim(NamedTuple):
    """What an order in a collateralized contract can lose, in each of the contract's two extreme outcomes.

    `at_zero` is the loss if the contract pays 0, and `at_max` the loss if it pays its `max_price`.
    """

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
        """The amount of the budget that all these orders reserve together."""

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
        """Return what the orders must reserve: the requirement (see collateral.py) minus the position's collateral.

        `payout` is what the participant's position receives if the contract pays its `max_price`. It is negative for a
        short position. To try out a change, pass an order to leave out as `without`, and a claim to include as `added`.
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
    """A valid order or cancel/replace that waits for funds, or is queued behind a request that does.

    The request was sequenced at `position` and `time`. `order_position` identifies the order that it enters or
    replaces.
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
    """One participant's budgets and parked requests.

    `since` is the log position at which its credit check began, or its budgets were last reset.
    """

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
        """The budgets by asset. Looking up a new asset creates an empty budget, which is then part of the snapshot."""
        self.reservations: dict[int, int] = {}
        """What each live order reserves of its budget, by order position."""
        self.exposures: dict[str, Exposure] = {}
        """What the orders in each collateralized contract reserve together, by symbol.

        These orders have no entries in `reservations`.
        """
        self.estimates: dict[int, int] = {}
        """By order position, the estimated price in ticks at which each live market or stop buy reserves funds.

        A buy with a limit or a price bound has no entry, because it reserves funds at that price.
        """
        self.parked: OrderedDict[int, ParkedRequest] = OrderedDict()
        """The requests that wait for funds or are queued behind one that does, by log position, oldest first."""
        self.parked_stops: OrderedDict[int, ParkedStop] = OrderedDict()  # a dict is slow to find its first entry
        """The triggered stops that wait for funds, by order position. The first to be triggered comes first.

        They are retried before the parked requests.
        """
        self.is_suspended = False
        """Whether the budgets are out of use, because the matcher and the ledger may disagree about their amounts."""
        self.blocked_through = -1
        """The log position of the last budget request that the ledger's latest BlockOrders covers, or -1.

        The block rejects the orders and replaces that were parked up to this position.
        """
        self.granted_since_block: dict[str, None] = {}
        """The assets in which the ledger has granted a budget request that was made after `blocked_through`.

        The ledger grants nothing to a blocked account, so any entry shows that the block has ended.
        """

    def park(self, parked: ParkedRequest) -> None:
        """Park a request at the back of the queue. A request that is parked again after a retry goes to the front."""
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
    def restore(cls, state: CreditSnapshot, ids: ClOrdIds) -> Credit:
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
    """Return the asset that an order spends.

    A buy spends the quote asset, and a sell the base asset. In a collateralized contract, both spend the quote asset.
    """
    return instrument.quote_asset if side is _BUY or instrument.max_price is not None else instrument.base_asset


def find_lot_cost(instrument: TradedInstrument, side: Side, price: int, rate: int = 0) -> int:
    """Return how much of its budget an order spends on one lot at `price` ticks.

    For a buy, that includes the fee at `rate`. A sell only delivers the lot, and pays its fee from the proceeds.
    """
    if side is not _BUY:
        return instrument.lot_quantity
    value = price * instrument.tick_value
    return value + value * rate // _WHOLE if rate else value
