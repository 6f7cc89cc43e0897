"""Tries every limit on every way to enter or change an order. To test a new limit, add a row to LIMITS.

Each way asks for the same order: DUNE buys 10 ALFA at 1.00. The limit is set as late as possible, after the order to be
replaced has entered and while a request waits for funds. The matcher then restarts from its snapshot.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

import pytest

from ordinal.admin.entities.risk_controls import CONTROLS, OWN_TERMS
from ordinal.exchange.records.trading.credit import GrantBudget, RevokeBudget
from ordinal.exchange.records.trading.entities import Instrument, Participant
from ordinal.exchange.records.trading.operator_commands import KillScope, KillSwitchSet, PhaseSet
from ordinal.exchange.records.trading.order_entry import (
    OrderOptions,
    OrderType,
    PossDupRequest,
    ReplaceOrder,
    TimeInForce,
)
from ordinal.exchange.records.trading.phases import TradingPhase
from ordinal.exchange.records.trading.reference_data import LimitSet, SafeModeSet
from ordinal.exchange.records.trading.rules import Rules
from ordinal.exchange.records.trading.scripts import STREAM as SCRIPT
from ordinal.exchange.records.trading.scripts import ReleaseRequest
from ordinal.exchange.records.trading.trade_tape import CancelReason
from tests.kit.records import UNITS, account_set, instrument_set, new_order, participant_set
from tests.kit.symbol_partition import BUY, DAY, FOK, IOC, SCALES, SELL, SymbolPartition, exact

ORDERS = "orders/DUNE/DUNE-1"
BUDGET_CENTS = 10_000

RESTING = {
    "limit": (OrderType.LIMIT, DAY),
    "iceberg": (OrderType.LIMIT, DAY),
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


class Way(NamedTuple):
    kind: str
    change: str = "new"
    route: str = "direct"


WAYS = [
    *(Way(kind, "new", route) for kind in KINDS for route in ("direct", "parked")),
    *(Way(kind, change) for kind in RESTING for change in REPLACES),
    *(Way("limit", change, route) for change in ("new", *REPLACES) for route in ("resent", "sandbox")),
    *(Way("limit", change, "parked") for change in REPLACES if change != "reduced"),  # a reduction does not wait
    *(Way("market in an auction", change) for change in ("raised", "reduced")),
]


class Trial(SymbolPartition):
    """One request of DUNE, which is credit-checked and has one other open order."""

    def __init__(self, way: Way, **instrument_keys: Any) -> None:
        self._tape: list[Any] = []
        super().__init__()
        self._way = way
        self._instrument_keys: dict[str, Any] = {}
        self._participant_keys: dict[str, Any] = {}
        self.set_instrument(price_band="50", **instrument_keys)
        if instrument_keys:
            self.resume()
        self.set_participant(credit_check=True)
        self._grant("USD", BUDGET_CENTS)
        self._grant("BETA", 1)
        self.order("DUNE-1", "other", SELL, 1, 1, symbol="BETA")
        last_price = 100 if way.kind == "market in an auction" else 95
        self.order("ACME-1", "last", SELL, 1, last_price)
        self.order("BOLT-1", "last", BUY, 1, last_price)
        if way.kind in TRADING:
            self.order("ACME-1", "offer", SELL, 10, 100)
        if way.kind.endswith("in an auction"):
            self.put("operator", PhaseSet("ALFA", TradingPhase.REOPENING_AUCTION, 0, "jane", ""))
        if way.change != "new":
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
        self.put("credit", RevokeBudget("DUNE", "USD", "sym-1", self.next_position, exact(BUDGET_CENTS - cents)))

    def set_account(self, *, owner: str) -> None:
        self.put("refdata", account_set("HOUSE", owner))

    def set_controls(self, *, kill_switch: bool = False, safe_mode: bool = False, halt: bool = False) -> None:
        if kill_switch:
            self.put("operator", KillSwitchSet(KillScope.PARTICIPANT, "DUNE", True, "jane", ""))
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
        response, *later = (record for record in self._tape if getattr(record, "cl_ord_id", "") == "tried")
        if any(getattr(record, "reason", None) is CancelReason.KILL_SWITCH for record in later):
            return "KILL_SWITCH"  # a parked order is acknowledged before its cancel
        return response.reject_reason.name if hasattr(response, "reject_reason") else "accepted"

    def _grant(self, asset: str, amount: int) -> None:
        granted = exact(amount, asset)
        self.put(
            "credit",
            GrantBudget("DUNE", asset, "sym-1", self.next_position, granted, SCALES[asset], is_short=not amount),
        )

    def _build_order(self, cl_ord_id: str, quantity: int, price: int) -> Any:
        order_type, time_in_force = KINDS[self._way.kind]
        options = {
            "iceberg": OrderOptions(max_floor=quantity),
            "post-only": OrderOptions(post_only=True),
            "stop": OrderOptions(stop_price=price),
            "stop-limit": OrderOptions(stop_price=price),
        }.get(self._way.kind)
        return new_order(1, 1, cl_ord_id, "HOUSE", "ALFA", BUY, order_type, time_in_force, quantity, price, options)

    def _send(self) -> None:
        request = self._build_order("tried", 10, 100)
        if self._way.change != "new":
            order_type, options = request.attributes.order_type, request.attributes.options
            request = ReplaceOrder(
                1, 1, b"", "tried", "old", None, "ALFA", None, BUY, order_type, None, 10, 100, UNITS, options
            )
        if self._way.route == "resent":
            request = PossDupRequest(self.now, self.now, 0, False, request)
        if self._way.route == "sandbox":
            self.put(SCRIPT, ReleaseRequest("DUNE", None, b"", None, "DUNE-1", None, request))
        else:
            self.put(ORDERS, request)


class Limit(NamedTuple):
    """A key, with a value that just allows the order and one that does not.

    `exempt` has the kinds, changes and routes that docs/reference/rules.md exempts from it.
    """

    setter: Callable[..., None]
    key: str
    allowing: object
    forbidding: object
    reason: str
    exempt: tuple[str, ...] = ()

    def applies_to(self, way: Way) -> bool:
        is_counted_again = self.key == "max_open_orders" and way == Way("market in an auction", "new", "parked")
        return is_counted_again or set(way).isdisjoint(self.exempt)


WITHOUT_PRICE = ("market", "market-to-limit", "market in an auction")
WITHOUT_BAND = ("reduced", "stop", "stop-limit", "limit in an auction", *WITHOUT_PRICE)
NOT_COUNTED = ("IOC", "FOK", "market", "parked", *REPLACES)

LIMITS = [
    Limit(Trial.set_controls, "kill_switch", False, True, "KILL_SWITCH"),
    Limit(Trial.set_controls, "safe_mode", False, True, "SAFE_MODE"),
    Limit(Trial.set_instrument, "largest_order", 10, 9, "QUANTITY_TOO_LARGE", exempt=("repriced", "reduced")),
    Limit(Trial.set_account, "owner", "DUNE", "ACME", "UNKNOWN_ACCOUNT", exempt=(*REPLACES,)),
    Limit(Trial.set_controls, "halt", False, True, "INSTRUMENT_HALTED", exempt=("reduced",)),
    Limit(Trial.set_instrument, "price_band", "6", "5", "PRICE_OUTSIDE_BAND", exempt=WITHOUT_BAND),
    Limit(Trial.set_instrument, "min_notional", "10", "10.01", "NOTIONAL_TOO_SMALL"),
    Limit(Trial.set_participant, "max_notional", "10", "9.99", "NOTIONAL_TOO_LARGE", exempt=("reduced",)),
    Limit(Trial.set_participant, "max_open_orders", 2, 1, "TOO_MANY_OPEN_ORDERS", exempt=NOT_COUNTED),
    Limit(Trial.set_venue, "max_open_orders", 2, 1, "TOO_MANY_OPEN_ORDERS", exempt=NOT_COUNTED),
    Limit(Trial.set_instrument, "max_position", 10, 9, "POSITION_LIMIT", exempt=("repriced", "reduced")),
    Limit(Trial.set_funds, "cents", 1_000, 999, "INSUFFICIENT_CREDIT", exempt=("reduced", "market")),
]
"""In the order of the reject precedence."""

OTHER_CONTROLS = {
    "they set the funds": ("credit_check", "credit_lines"),
    "they set the fees": ("maker_fee", "taker_fee", "maker_fees", "taker_fees", "fee_basis"),
    "they affect matching": ("price_protection", "reference_price", "volatility_auction_s", "self_trade_prevention"),
    "they end a contract": ("closes_at", "min_settlement_delay_s"),
}
"""The risk controls of instruments and participants that are not limits on an order, by the reason."""


def try_order(way: Way, limit: Limit, value: object) -> str:
    trial = Trial(way)
    limit.setter(trial, **{limit.key: value})
    return trial.finish()


@pytest.mark.long
@pytest.mark.parametrize("limit", LIMITS, ids=lambda limit: limit.key)
def test_limit_applies_to_every_way_to_enter_or_change_an_order(limit: Limit) -> None:
    assert {way: try_order(way, limit, limit.allowing) for way in WAYS} == dict.fromkeys(WAYS, "accepted")
    expected = {way: limit.reason if limit.applies_to(way) else "accepted" for way in WAYS}
    assert {way: try_order(way, limit, limit.forbidding) for way in WAYS} == expected


@pytest.mark.parametrize(("max_price", "outcome"), [("1.00", "accepted"), ("0.99", "PRICE_ABOVE_MAXIMUM")])
def test_max_price_applies_to_every_way_to_state_a_price(max_price: str, outcome: str) -> None:
    """This limit cannot change, so it is set first."""
    ways = [way for way in WAYS if way.kind not in WITHOUT_PRICE and way.change not in ("raised", "reduced")]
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
    trial.put("operator", PhaseSet("ALFA", TradingPhase.REOPENING_AUCTION, 0, "jane", ""))
    assert trial.finish() == outcome


def test_every_risk_control_is_tried_or_limits_no_order() -> None:
    others = {key for keys in OTHER_CONTROLS.values() for key in keys}
    for setter, controls in (
        (Trial.set_instrument, {*CONTROLS[Instrument]}),
        (Trial.set_participant, {*CONTROLS[Participant], *OWN_TERMS}),
    ):
        tried = {limit.key for limit in LIMITS if limit.setter is setter}
        assert controls - tried - others == set(), "add a row to LIMITS, or the key to OTHER_CONTROLS"
