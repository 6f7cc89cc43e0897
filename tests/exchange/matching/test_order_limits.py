"""Tries every limit on every way to enter or change an order. To test a new limit, add a row to LIMITS.

Each way asks for the same order: DUNE buys 10 ALFA at 1.00. The limit is set as late as possible, after the order to be
replaced has entered and while a request waits for funds. The matcher then restarts from its snapshot.

Two circumstances change what a limit measures. An iceberg may display only a peak of 5. And ALFA may be a
collateralized contract in which DUNE is short 10, so that the order closes its position.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

import pytest

from exchange.records.trading.entities import Instrument, Participant
from exchange.records.trading.operator_commands import KillScope
from exchange.records.trading.order_entry import (
    OrderOptions,
    OrderType,
    TimeInForce,
)
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import LimitSet, SafeModeSet
from exchange.records.trading.rules import Rules
from exchange.records.trading.scripts import STREAM as SCRIPT
from exchange.records.trading.trade_tape import CancelReason, OrderCanceled
from ordinal.admin.entities.risk_controls import CONTROLS, OWN_TERMS
from tests.kit.records import (
    account_set,
    grant_budget,
    instrument_set,
    kill_switch_set,
    new_order,
    participant_set,
    phase_set,
    poss_dup_request,
    release_request,
    replace_order,
    revoke_budget,
)
from tests.kit.symbol_partition import BUY, DAY, FOK, IOC, SCALES, SELL, SymbolPartition, exact, trades

ORDERS = "orders/DUNE/DUNE-1"
BUDGET_CENTS = 10_000
PEAK = 5

RESTING = {
    "limit": (OrderType.LIMIT, DAY),
    "iceberg": (OrderType.LIMIT, DAY),
    "iceberg with a peak": (OrderType.LIMIT, DAY),
    "post-only": (OrderType.LIMIT, DAY),
    "limit in an auction": (OrderType.LIMIT, DAY),
    "at the close": (OrderType.LIMIT, TimeInForce.AT_THE_CLOSE),
    "stop": (OrderType.STOP, DAY),
    "stop-limit": (OrderType.STOP_LIMIT, DAY),
}
TRADING = {
    "IOC": (OrderType.LIMIT, IOC),
    "FOK": (OrderType.LIMIT, FOK),
    "market": (OrderType.MARKET, DAY),
    "market-to-limit": (OrderType.MARKET_TO_LIMIT, DAY),
}
KINDS = RESTING | TRADING | {"market in an auction": (OrderType.MARKET, DAY)}
REPLACES = {"raised": (5, 100), "repriced": (10, 98), "raised and repriced": (5, 98), "reduced": (20, 100)}
"""The quantity and the price of the order before each kind of replace."""
PEAK_REPLACES = {"peak raised": 2, "peak lowered": 8, "peak added": 0}
"""The MaxFloor of the order before each kind of replace that changes nothing else."""


class Way(NamedTuple):
    kind: str
    change: str = "new"
    route: str = "direct"
    position: str = "flat"


OPENING_WAYS = [
    *(Way(kind, "new", route) for kind in KINDS for route in ("direct", "parked")),
    *(Way(kind, change) for kind in RESTING for change in REPLACES),
    *(Way("limit", change, route) for change in ("new", *REPLACES) for route in ("resent", "sandbox")),
    *(Way("limit", change, "parked") for change in REPLACES if change != "reduced"),  # a reduction does not wait
    *(Way("market in an auction", change) for change in ("raised", "reduced")),
    *(Way("iceberg with a peak", change) for change in PEAK_REPLACES),
]
WAYS = [*OPENING_WAYS, *(way._replace(position="closing") for way in OPENING_WAYS)]


class Trial(SymbolPartition):
    """One request of DUNE, which is credit-checked and has one other open order."""

    def __init__(self, way: Way, **instrument_keys: Any) -> None:
        self._tape: list[Any] = []
        super().__init__()
        self._way = way
        self._instrument_keys: dict[str, Any] = {}
        self._participant_keys: dict[str, Any] = {}
        if way.position == "closing":
            instrument_keys = {"cash_settled": True, "max_price": "2"}
        self.set_instrument(price_band="50", **instrument_keys)
        if instrument_keys:
            self.resume()
        self.set_participant(credit_check=True)
        self._grant("USD", BUDGET_CENTS)
        self._grant("BETA", 1)
        self.order("DUNE-1", "other", SELL, 1, 1, symbol="BETA")
        last_price = 100 if way.kind == "market in an auction" else 95
        if way.position == "closing":
            self._sell_short(last_price)
        else:
            self.order("ACME-1", "last", SELL, 1, last_price)
            self.order("BOLT-1", "last", BUY, 1, last_price)
        if way.kind in TRADING:
            self.order("ACME-1", "offer", SELL, 10, 100)
        if way.kind.endswith("in an auction"):
            self.put("operator", phase_set(TradingPhase.REOPENING_AUCTION))
        if way.change in PEAK_REPLACES:
            self.put(ORDERS, self._build_order("old", 10, 100, PEAK_REPLACES[way.change]))
        elif way.change != "new":
            self.put(ORDERS, self._build_order("old", *REPLACES[way.change]))
        if way.route == "parked":
            self.order("DUNE-1", "unfunded", SELL, 1, 1, symbol="BETA")  # later requests wait behind it
            self._send()

    def put(self, stream: str, request: Any) -> list[Any]:
        records = super().put(stream, request)
        self._tape += records
        return records

    def set_instrument(self, **keys: Any) -> None:
        self._instrument_keys |= keys
        self.put("refdata", instrument_set("ALFA", **self._instrument_keys))

    def set_participant(self, **keys: Any) -> None:
        self._participant_keys |= keys
        self.put("refdata", participant_set("DUNE", **self._participant_keys))

    def set_venue(self, *, max_open_orders: int) -> None:
        self.put("refdata", LimitSet("max_open_orders", max_open_orders))

    def set_funds(self, *, cents: int) -> None:
        self.put("credit", revoke_budget("DUNE", amount=exact(BUDGET_CENTS - cents), request=self.next_position))

    def set_account(self, *, owner: str) -> None:
        self.put("refdata", account_set("HOUSE", owner))

    def set_controls(self, *, kill_switch: bool = False, safe_mode: bool = False, halt: bool = False) -> None:
        if kill_switch:
            self.put("operator", kill_switch_set(KillScope.PARTICIPANT, "DUNE"))
        if safe_mode:
            self.put("refdata", SafeModeSet(True))
        if halt:
            self.halt()

    def finish(self) -> str:
        """Complete the request, without further funds. Return "accepted", or the reason for which it has failed."""
        self.restart()
        if self._way.route != "parked":
            self._send()
        self._grant("BETA", 0)
        self._grant("USD", 0)
        if CancelReason.KILL_SWITCH in self._list_cancels("tried"):
            return "KILL_SWITCH"  # a parked order is acknowledged before its cancel
        if self._way.change == "peak raised" and CancelReason.INSUFFICIENT_CREDIT in self._list_cancels("old"):
            return "INSUFFICIENT_CREDIT"  # the old order costs as much, and is canceled while the replace waits
        response = next(record for record in self._tape if getattr(record, "cl_ord_id", "") == "tried")
        return response.reject_reason.name if hasattr(response, "reject_reason") else "accepted"

    def _list_cancels(self, cl_ord_id: str) -> list[CancelReason]:
        return [it.reason for it in self._tape if isinstance(it, OrderCanceled) and it.cl_ord_id == cl_ord_id]

    def _sell_short(self, price: int) -> None:
        self.put("refdata", participant_set("ACME", credit_check=True))  # a collateralized contract requires it
        self._grant("USD", BUDGET_CENTS, "ACME")
        self.order("ACME-1", "last", BUY, 10, price)
        assert trades(self.order("DUNE-1", "last", SELL, 10, price)) == [("last", "last", price, 10)]
        self._grant("USD", 10 * (200 - price))  # replaces the cash that has become collateral

    def _grant(self, asset: str, amount: int, participant: str = "DUNE") -> None:
        granted = exact(amount, asset)
        grant = grant_budget(
            participant,
            amount=granted,
            asset=asset,
            scale=SCALES[asset],
            request=self.next_position,
            is_short=not amount,
        )
        self.put("credit", grant)

    def _build_order(self, cl_ord_id: str, quantity: int, price: int, peak: int = PEAK) -> Any:
        order_type, time_in_force = KINDS[self._way.kind]
        options = {
            "iceberg": OrderOptions(max_floor=quantity),
            "iceberg with a peak": OrderOptions(max_floor=peak) if peak else None,
            "post-only": OrderOptions(post_only=True),
            "stop": OrderOptions(stop_price=price),
            "stop-limit": OrderOptions(stop_price=price),
        }.get(self._way.kind)
        return new_order(
            cl_ord_id,
            BUY,
            quantity=quantity,
            price=price,
            order_type=order_type,
            time_in_force=time_in_force,
            account="HOUSE",
            options=options,
        )

    def _send(self) -> None:
        request = self._build_order("tried", 10, 100)
        if self._way.change != "new":
            order_type, options = request.attributes.order_type, request.attributes.options
            request = replace_order(
                "tried", orig_cl_ord_id="old", quantity=10, price=100, order_type=order_type, options=options
            )
        if self._way.route == "resent":
            request = poss_dup_request(request, orig_sending_time=self.now, sending_time=self.now)
        if self._way.route == "sandbox":
            self.put(SCRIPT, release_request("DUNE", session="DUNE-1", request=request))
        else:
            self.put(ORDERS, request)


class Limit(NamedTuple):
    """A key, with a value that just allows the order and one that does not.

    `exempt` has the kinds, changes, routes and positions that docs/reference/rules.md exempts from it.
    `for_peak` has the two values for an iceberg with a peak, if the limit measures that instead of the whole order.
    """

    setter: Callable[..., None]
    key: str
    allowing: object
    forbidding: object
    reason: str
    exempt: tuple[str, ...] = ()
    for_peak: tuple[object, object] | None = None

    def applies_to(self, way: Way) -> bool:
        if self.for_peak and way.kind == "iceberg with a peak":
            return True  # not even a closing order may have a peak that is too small
        is_parked_market_order = (way.kind, way.change, way.route) == ("market in an auction", "new", "parked")
        is_counted_again = self.key == "max_open_orders" and is_parked_market_order
        return is_counted_again or set(way).isdisjoint(self.exempt)

    def find_value(self, way: Way, *, allows: bool) -> object:
        allowing, forbidding = self.allowing, self.forbidding
        if self.for_peak and way.kind == "iceberg with a peak":
            allowing, forbidding = self.for_peak
        return allowing if allows else forbidding


WITHOUT_PRICE = ("market", "market-to-limit", "market in an auction")
KEEPING_PRIORITY = ("reduced", "peak lowered", "peak added")
ADDING_NO_QUANTITY = ("repriced", "reduced", *PEAK_REPLACES)
ANY_REPLACE = (*REPLACES, *PEAK_REPLACES)
WITHOUT_BAND = (*KEEPING_PRIORITY, "stop", "stop-limit", "limit in an auction", *WITHOUT_PRICE)
NOT_COUNTED = ("IOC", "FOK", "market", "parked", *ANY_REPLACE)
WITHOUT_FUNDS = (*KEEPING_PRIORITY, "market", "closing")

LIMITS = [
    Limit(Trial.set_controls, "kill_switch", False, True, "KILL_SWITCH"),
    Limit(Trial.set_controls, "safe_mode", False, True, "SAFE_MODE"),
    Limit(Trial.set_instrument, "largest_order", 10, 9, "QUANTITY_TOO_LARGE", exempt=ADDING_NO_QUANTITY),
    Limit(Trial.set_account, "owner", "DUNE", "ACME", "UNKNOWN_ACCOUNT", exempt=ANY_REPLACE),
    Limit(Trial.set_controls, "halt", False, True, "INSTRUMENT_HALTED", exempt=KEEPING_PRIORITY),
    Limit(Trial.set_instrument, "price_band", "6", "5", "PRICE_OUTSIDE_BAND", exempt=WITHOUT_BAND),
    Limit(
        Trial.set_instrument,
        "min_notional",
        "10",
        "10.01",
        "NOTIONAL_TOO_SMALL",
        exempt=("closing",),
        for_peak=("5", "5.01"),
    ),
    Limit(Trial.set_participant, "max_notional", "10", "9.99", "NOTIONAL_TOO_LARGE", exempt=KEEPING_PRIORITY),
    Limit(Trial.set_participant, "max_open_orders", 2, 1, "TOO_MANY_OPEN_ORDERS", exempt=NOT_COUNTED),
    Limit(Trial.set_venue, "max_open_orders", 2, 1, "TOO_MANY_OPEN_ORDERS", exempt=NOT_COUNTED),
    Limit(Trial.set_instrument, "max_position", 10, 9, "POSITION_LIMIT", exempt=(*ADDING_NO_QUANTITY, "closing")),
    Limit(Trial.set_funds, "cents", 1_000, 999, "INSUFFICIENT_CREDIT", exempt=WITHOUT_FUNDS),
]
"""In the order of the reject precedence."""

OTHER_CONTROLS = {
    "they set the funds": ("credit_check", "credit_lines"),
    "they set the fees": ("maker_fee", "taker_fee", "maker_fees", "taker_fees", "fee_basis"),
    "they affect matching": ("price_protection", "reference_price", "volatility_auction_s", "self_trade_prevention"),
    "they end a contract": ("closes_at", "min_settlement_delay_s"),
}
"""The risk controls of instruments and participants that are not limits on an order, by the reason."""


def try_order(way: Way, limit: Limit, *, allows: bool) -> str:
    trial = Trial(way)
    limit.setter(trial, **{limit.key: limit.find_value(way, allows=allows)})
    return trial.finish()


@pytest.mark.long
@pytest.mark.parametrize("limit", LIMITS, ids=lambda limit: limit.key)
def test_limit_applies_to_every_way_to_enter_or_change_an_order(limit: Limit) -> None:
    assert {way: try_order(way, limit, allows=True) for way in WAYS} == dict.fromkeys(WAYS, "accepted")
    expected = {way: limit.reason if limit.applies_to(way) else "accepted" for way in WAYS}
    assert {way: try_order(way, limit, allows=False) for way in WAYS} == expected


@pytest.mark.parametrize(("max_price", "outcome"), [("1.00", "accepted"), ("0.99", "PRICE_ABOVE_MAXIMUM")])
def test_max_price_applies_to_every_way_to_state_a_price(max_price: str, outcome: str) -> None:
    """This limit cannot change, so it is set first."""
    same_price = ("raised", "reduced", *PEAK_REPLACES)
    ways = [way for way in OPENING_WAYS if way.kind not in WITHOUT_PRICE and way.change not in same_price]
    outcomes = {way: Trial(way, cash_settled=True, max_price=max_price).finish() for way in ways}
    assert outcomes == dict.fromkeys(ways, outcome)


@pytest.mark.parametrize("kind", ["limit", "iceberg"])
@pytest.mark.parametrize("change", ["new", "raised and repriced"])
def test_new_orders_and_replaces_have_the_same_precedence(kind: str, change: str) -> None:
    way = Way(kind, change)
    limits = [limit for limit in LIMITS if limit.applies_to(way)]
    for index, first in enumerate(limits):
        trial = Trial(way)
        for limit in limits[index:]:
            limit.setter(trial, **{limit.key: limit.forbidding})
        assert trial.finish() == first.reason


@pytest.mark.parametrize(
    ("rules", "outcome"), [(Rules.RELEASE_1_4, "TOO_MANY_OPEN_ORDERS"), (Rules.RELEASE_1_3, "accepted")]
)
def test_market_order_is_counted_if_an_auction_begins_while_it_waits_for_funds(rules: Rules, outcome: str) -> None:
    trial = Trial(Way("market", route="parked"))
    trial.set_rules(rules)
    trial.set_participant(max_open_orders=1)
    trial.put("operator", phase_set(TradingPhase.REOPENING_AUCTION))
    assert trial.finish() == outcome


def test_every_risk_control_is_tried_or_limits_no_order() -> None:
    others = {key for keys in OTHER_CONTROLS.values() for key in keys}
    for setter, controls in (
        (Trial.set_instrument, {*CONTROLS[Instrument]}),
        (Trial.set_participant, {*CONTROLS[Participant], *OWN_TERMS}),
    ):
        tried = {limit.key for limit in LIMITS if limit.setter is setter}
        assert controls - tried - others == set(), "add a row to LIMITS, or the key to OTHER_CONTROLS"
