"""Adds credit checks (docs/members/rules.md) to the reference matcher, for limit orders that need no rounding."""

from collections import Counter
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

from exchange.records.clearing.credit import BudgetInstruction, GrantBudget
from exchange.records.trading.order_entry import CancelOrder, NewOrder, ReplaceOrder
from exchange.records.trading.reject_reasons import RejectReason
from tests.exchange.symbol_partition.matching.oracle import BUY, SlowMatcher
from tests.simulation.hosting import CREDIT_CHECKED, QUOTE


class SlowCreditMatcher(SlowMatcher):
    """Recomputes the unused budget from all grants, returns, fills and open orders."""

    def __init__(self) -> None:
        super().__init__()
        self._received: Counter[str] = Counter()
        self._shortfall = ""

    def on_instruction(self, instruction: BudgetInstruction) -> None:
        """Apply a record of the `credit` stream."""
        if isinstance(instruction, GrantBudget):
            self._received[instruction.asset] += instruction.amount
            return
        unused = self.unused(instruction.asset)
        kept = max(0, unused - instruction.amount)
        self._received[instruction.asset] -= unused - kept + (kept // 2 if instruction.share else 0)

    def unused(self, asset: str) -> int:
        """Return the part of a budget that is neither spent nor reserved."""
        return self._received[asset] - sum(
            _cost(order, price, lots)
            for order in self.orders
            if order.participant == CREDIT_CHECKED and _spent_asset(order) == asset
            for price, lots in (*order.fills, (order.price, order.leaves))
        )

    def validate_order(self, participant: str, request: NewOrder) -> Iterator[RejectReason]:
        yield from super().validate_order(participant, request)
        if participant == CREDIT_CHECKED:
            order = request.attributes
            yield from self._validate_cost(_spent_asset(order), _cost(order, order.price, order.quantity), 0)

    def validate_request(self, participant: str, request: CancelOrder | ReplaceOrder) -> Iterator[RejectReason]:
        yield from super().validate_request(participant, request)
        if participant == CREDIT_CHECKED and isinstance(request, ReplaceOrder):
            order = self.find_order(participant, request.orig_cl_ord_id, request.order_position)
            required = _cost(order, request.price, request.quantity - order.cum_qty)
            yield from self._validate_cost(_spent_asset(order), required, _cost(order, order.price, order.leaves))

    def _validate_cost(self, asset: str, required: int, released: int) -> Iterator[RejectReason]:
        available = self.unused(asset) + released
        if required > available:
            unit = Decimal("0.01") if asset == QUOTE else 1
            self._shortfall = f"required {required * unit} {asset}, available {available * unit} {asset}"
            yield RejectReason.INSUFFICIENT_CREDIT

    def detail(self, participant: str, request: Any, reject_reason: RejectReason) -> str:
        if reject_reason == RejectReason.INSUFFICIENT_CREDIT:
            return self._shortfall
        return super().detail(participant, request, reject_reason)


def _spent_asset(order: Any) -> str:
    return QUOTE if order.side == BUY else order.symbol


def _cost(order: Any, price: int, lots: int) -> int:
    return price * lots if order.side == BUY else lots
