"""Generates state-aware random inputs: most requests refer to an existing order, with boundary prices and quantities.

The same code generates long programs from a seed, and short shrinkable ones under Hypothesis.
"""

import random
from datetime import date, timedelta
from decimal import Decimal
from fractions import Fraction
from typing import Any

from msgspec import structs

from exchange.record_text import price_text, time_text
from exchange.records.kinds import Kind
from exchange.records.platform.epochs import EpochBegan
from exchange.records.trading.credit import BlockOrders, RecallBudget
from exchange.records.trading.moved_orders import ClOrdIdsMoved, LastPriceMoved, PositionsMoved
from exchange.records.trading.operator_commands import (
    OPERATOR_PHASES,
    CancelOnBehalf,
    InstrumentHalted,
    InstrumentResumed,
    KillScope,
    ResetBudgets,
    SessionReset,
)
from exchange.records.trading.order_entry import (
    NO_ORDER,
    DisconnectCompleted,
    GatewayAlive,
    MassCancel,
    MassScope,
    MassStatusRequest,
    NewOrder,
    OrderOptions,
    ReplaceOrder,
    Request,
    ScopedStatusRequest,
    SelfTradeMode,
    SessionDisconnected,
    gateway_stream,
    order_stream,
)
from exchange.records.trading.phases import Schedule, TradingPhase, ZoneOffsets
from exchange.records.trading.reference_data import (
    InstrumentDelisted,
    InstrumentSet,
    LimitSet,
    PaymentHeld,
    ResultAnnounced,
    ResultWithdrawn,
    SafeModeSet,
)
from exchange.records.trading.reject_reasons import RejectReason
from tests.exchange.matching.oracle import GATEWAY_REFUSALS, SlowMatcher
from tests.exchange.matching.oracle_books import (
    AT_THE_CLOSE,
    AT_THE_OPENING,
    GOOD_TILL_DATE,
    MARKET_TO_LIMIT,
    NO_TERMS,
    SECOND,
    STOP,
    STOP_LIMIT,
    SlowOrder,
)
from tests.exchange.matching.oracle_limits import EXACT
from tests.kit.records import (
    UNITS,
    account_set,
    amend,
    amend_trade,
    bust_trade,
    calendar_set,
    cancel_order,
    day_end_at,
    grant_budget,
    instrument_set,
    invalid_cancel,
    invalid_order,
    invalid_replace,
    kill_switch_set,
    new_order,
    participant_set,
    phase_set,
    poss_dup_request,
    refuse,
    replace_order,
    revoke_budget,
    session_connected,
    status_request,
    without_terms,
)
from tests.kit.symbol_partition import BUY, DAY, FOK, GTC, IOC, LIMIT, MARKET, SELL, SEQ_INDEX

LARGEST_ORDER = 30
SESSIONS = ("ACME-1", "ACME-2", "BOLT-1") * 8 + ("CRUX-1", "CRUX-1", "NOBODY-1")
SELLS = (SELL, 5, 6)
SIDES = (BUY, BUY, BUY, *SELLS)
ROUTES = (b"", b"57=DESK\x01", b"128=FIRM\x01")
BANDS = (None, None, 150, 333, 500, 20_000)
ALL_UNITS = (UNITS, (5, 1, 1, 0), (1, 2, 25, 2))
CONTRACT_UNITS = (UNITS, (5, 3, 1, 0), (1, 2, 25, 2))
"""Their ticks are close, because `max_price` never changes."""
SCALES = {"USD": 2, "ALFA": 2, "BETA": 0}
RATES = ("0", "0.1", "0.1", "2.5", "-0.02", "-1")
TIMES_IN_FORCE = (DAY, DAY, DAY, GTC, GTC, GTC, IOC, FOK)
FEATURES = ("stop", "iceberg", "prevention", "post-only", "market-to-limit", "expiry", "auction only", "minimum")
A_DAY = 86_400 * SECOND

Step = tuple[int, str, Any]
"""Nanoseconds that pass before an input, its stream, and its record (None for a tick)."""
HALT: Step = 0, "operator", InstrumentHalted("ALFA", "jane", "")
RESUME: Step = 0, "operator", InstrumentResumed("ALFA", "jane", "")


def phase_step(phase: TradingPhase, duration_s: int = 0) -> Step:
    return 0, "operator", phase_set(phase, duration_s=duration_s)


class RandomProgram:
    """Generates one program. The weights of the input kinds are drawn at the start, so that programs differ."""

    def __init__(self, choice: random.Random, slow: SlowMatcher) -> None:
        self.choice = choice
        self.slow = slow
        self.steps = {
            self.enter: 50,
            self.cancel: choice.choice((2, 10, 25)),
            self.replace: choice.choice((5, 25, 60)),
            self.refuse_replace: choice.choice((1, 5, 15)),
            self.set_reference_price: choice.choice((0, 1, 3)),
            self.request_status: 8,
            self.request_scoped_status: 4,
            self.send_invalid: 2,
            self.resend: choice.choice((0, 3, 10)),
            self.command: choice.choice((0, 2, 8)),
            self.tick: choice.choice((0, 0, 1, 6)),
            self.publish_reference_data: 2,
            self.change_listing: choice.choice((0, 2, 6)),
            self.set_kill_switch: choice.choice((0, 0, 2)),
            self.enter_safe_mode: choice.choice((0, 0, 0, 1)),
            self.set_calendar: choice.choice((0, 2)),
            self.send_mass_request: choice.choice((0, 1, 4)),
            self.connect_or_disconnect: choice.choice((0, 0, 10, 30)),
            self.set_phase: choice.choice((0, 0, 3, 6)),
            self.set_schedule: choice.choice((0, 0, 1)),
            self.tick_at_deadline: choice.choice((2, 6)),
            self.amend_trade: choice.choice((0, 2, 10)),
            self.set_participant: choice.choice((0, 1, 3)),
            self.change_budget: choice.choice((0, 0, 4, 12)),
        }
        self.features = {feature: choice.choice((0, 0.1, 0.2, 0.4)) for feature in FEATURES}
        """The share of the orders that use each feature."""
        self.features["prevention"] *= 2
        if choice.randrange(3) == 0:  # deep books, and long cascades of stops and refills
            self.steps[self.enter] = 400
        if self.steps[self.connect_or_disconnect]:
            self.steps[self.tick] = 20
        self.is_volatile = self.one_in(3)
        """Whether the band is so narrow that orders often meet it."""
        self.mistypes = self.one_in(2)
        """Whether some limit prices are far from the market."""
        self.has_fees = self.one_in(2)
        self.is_short_of_cash = self.steps[self.change_budget] > 0 and self.one_in(2)
        """Whether buyers get little cash and send many market orders, also in auctions."""
        if self.is_short_of_cash:
            self.steps[self.plan_auction] = self.steps[self.plan_stop] = 6
        self.planned: list[Step] = []
        """Inputs that come next, with others in between."""
        self.at_once: list[Step] = []
        """Inputs that come next, with none in between."""
        self.fencing_token = self.instance_id = 1
        self.spread = choice.choice((2, 4, 8))
        self.first_price = choice.choice((100, 100, 10, 2**62))  # four lots at 2**62 exceed 64 bits
        self.max_prices: dict[str, str] = {}
        """Those of the collateralized contracts. That of ALFA may be among the prices of its orders."""
        if self.steps[self.change_budget] and not self.one_in(3):
            self.first_price = min(100, self.first_price)
            highest = self.first_price + choice.choice((4, 6, self.first_price))
            self.max_prices = {"ALFA": f"{highest / 100:.2f}"} | ({"BETA": "60"} if self.one_in(2) else {})
            self.steps[self.plan_short_sale] = 2
        self.has_closings = self.steps[self.change_listing] > 2
        """A closed instrument trades again only after another change, so this needs many of those."""
        self.has_position_limits = self.one_in(3)
        self.steps[self.plan_dear_stop] = 0 if self.is_short_of_cash else self.steps[self.set_participant]
        self.steps[self.plan_capped_order] = 0 if self.max_prices else self.steps[self.plan_dear_stop] / 2
        if not (self.max_prices or self.is_short_of_cash) and self.one_in(2):
            plans = self.plan_extension, self.plan_cascade, self.plan_news, self.plan_refusal, self.plan_stop
            self.steps |= dict(zip(plans, (3, 4, 1, 2, 2), strict=True))
            self.steps[self.plan_mistyped_stop] = 2
        if self.max_prices or self.has_position_limits:
            self.steps[self.carry_positions] = 2

    def initial_steps(self) -> list[Step]:
        """Return the reference data needed for the first order. The rest is published later, or never."""
        records = [
            instrument_set("ALFA", UNITS, LARGEST_ORDER, **self.draw_instrument_options("ALFA")),
            participant_set("ACME", credit_check=self.draw_credit_check()),
            participant_set("BOLT", "user-2", credit_check=self.draw_credit_check()),
            LimitSet("remembered_orders", self.choice.choice((1, 2, 5, 30, 1000))),
            day_end_at(self.choice.choice((0, 54_500, 86_399))),
            LimitSet("remembered_order_days", 1),
        ]
        records += [participant_set("CRUX", credit_check=bool(self.max_prices))] * self.choice.randrange(2)
        records += [LimitSet("remembered_trades", 20)] * self.choice.randrange(2)
        return [(0, "refdata", record) for record in records]

    def step(self, position: int, now: int) -> Step:
        """Return the next input, to be sequenced at `position` and at `now` plus the step's delay."""
        self.position, self.now = position, now
        if self.at_once:
            return self.at_once.pop(0)
        if self.slow.instruments["ALFA"].halted and self.one_in(8):
            return 0, "operator", InstrumentResumed("ALFA", "jane", "")
        if self.slow.instruments["ALFA"].delisted and self.one_in(6):
            return 0, "refdata", self.draw_listing("ALFA")
        if self.slow.instruments["ALFA"].phase != TradingPhase.CONTINUOUS and self.one_in(12):
            return self.leave_phase()
        if self.slow.kill_switches and self.one_in(8):
            scope, name = self.choice.choice(self.slow.kill_switches)
            return 0, "operator", kill_switch_set(scope, name, active=False)
        if self.slow.is_in_safe_mode and self.one_in(12):
            return 0, "refdata", SafeModeSet(False)
        if self.planned and not self.one_in(4):
            return self.planned.pop(0)
        if (self.slow.parked or self.slow.parked_stops_of("BOLT")) and self.one_in(2 if self.is_short_of_cash else 4):
            return self.change_budget()
        make = self.choice.choices(list(self.steps), list(self.steps.values()))[0]
        step = make()
        if make != self.tick_at_deadline and self.one_in(40):  # a deadline passes without a clock tick
            return max(step[0], self.choice.choice((self.tick, self.tick_at_deadline))()[0]), *step[1:]
        return step

    # Members

    def one_in(self, number: int) -> bool:
        return self.choice.randrange(number) == 0

    @property
    def sequence_numbers(self) -> dict[str, int]:
        """The keywords that give a request the current position as its MsgSeqNum."""
        return {"sequence_index": SEQ_INDEX, "msg_seq_num": self.position}

    def request_step(self, session: str, request: Any) -> Step:
        if isinstance(request, NewOrder | ReplaceOrder):
            request = self.convert(request)
        if isinstance(request, Request):
            request = structs.replace(request, route=ROUTES[self.position % len(ROUTES)])
        return 0, order_stream(session.split("-")[0], session), request

    def convert(self, request: NewOrder | ReplaceOrder) -> NewOrder | ReplaceOrder:
        """Name the request's units as a gateway would, or occasionally as one that lags."""
        instrument = self.slow.instruments.get(getattr(request, "attributes", request).symbol)
        if instrument is None:
            return request
        units = self.choice.choice(ALL_UNITS) if self.one_in(30) else instrument.units
        return amend(request, units=units)

    def cl_ord_id(self, session: str) -> str:
        """Return a new ClOrdID, or occasionally a duplicate."""
        used = self.slow.used.get(session.split("-")[0])
        if used is not None and self.one_in(20):
            live = [order.cl_ord_id for order in self.slow.orders if order.leaves]
            ids = live + [cl_ord_id for cl_ord_id, _ in used.all()]
            ids += [parked.request.cl_ord_id for parked in self.slow.parked] * 5
            if ids:
                return self.choice.choice(ids)
        return f"N{self.choice.randrange(self.position) if self.one_in(30) else self.position}"

    def price(self, side: int) -> int:
        """Return a price near the reference price, with bids usually below asks, or one near the wide band's edge."""
        alfa = self.slow.instruments["ALFA"]
        center = max(self.spread, alfa.reference_price or self.first_price)
        if self.mistypes and self.one_in(12):
            band = alfa.wide_band or range(center // 2, center + 9)
            return max(
                1, min(2**63 - 1, self.choice.choice((band[0], band[-1])) + self.choice.choice((-5, -1, 0, 1, 5)))
            )
        middle = center + (-self.spread if side == BUY else self.spread) // 2
        return max(1, middle + self.choice.randrange(-self.spread, self.spread + 1))

    def enter(self) -> Step:
        session = self.choice.choice(SESSIONS)
        side = self.choice.choice(SIDES)
        symbol = self.choice.choice(("ALFA",) * 30 + ("BETA", "BETA", "NONE"))
        order_type, time_in_force, quantity, price, options = self.draw_terms(side)
        if self.one_in(15):
            order_type = self.choice.choice((*range(6), MARKET_TO_LIMIT))
            time_in_force = self.choice.randrange(9)
            if self.one_in(2):
                quantity = self.choice.choice((-1, 0, 1, LARGEST_ORDER, LARGEST_ORDER + 1))
                price = self.choice.choice((None, -1, 0, 1, 100, 2**63 - 1, 2**63))
        is_immediate = order_type in (MARKET, STOP) or time_in_force in (IOC, FOK)
        if quantity > 0 and is_immediate and (self.one_in(5) or self.uses("minimum")):
            options = structs.replace(options, min_qty=self.choice.randrange(1, quantity + 1))
        elif quantity > 0 and self.one_in(100):
            options = structs.replace(options, min_qty=self.choice.choice((1, quantity + 1)))
        account = self.choice.choice((None, "HOUSE"))
        order = new_order(
            self.cl_ord_id(session),
            side,
            quantity=quantity,
            price=price,
            symbol=symbol,
            order_type=order_type,
            time_in_force=time_in_force,
            account=account,
            options=None if options == NO_TERMS else options,
            **self.sequence_numbers,
        )
        return self.request_step(session, order)

    def uses(self, feature: str) -> bool:
        return self.choice.randrange(10) < 10 * self.features[feature]

    def draw_terms(self, side: int) -> tuple[int, int, int, int | None, OrderOptions]:
        """Return an order type, time in force, quantity, price and options that mostly go together."""
        order_type = (
            MARKET if self.one_in(2 if self.is_short_of_cash and (side == BUY or self.max_prices) else 8) else LIMIT
        )
        time_in_force = self.choice.choice(TIMES_IN_FORCE)
        price: int | None = self.price(side)
        options: dict[str, Any] = {}
        if self.uses("stop"):
            order_type, options["stop_price"] = self.choice.choice((STOP, STOP_LIMIT)), self.stop_price(side)
            price = self.price(self.choice.choice((BUY, SELL))) if order_type == STOP_LIMIT else None
            if price is not None and self.one_in(3):  # outside most bands
                price += price // 8 if side == BUY else -(price // 8)
        elif self.uses("market-to-limit"):
            order_type, price = MARKET_TO_LIMIT, None
        if self.uses("expiry"):
            time_in_force = GOOD_TILL_DATE
            options |= self.draw_expiry()
        elif self.uses("auction only"):
            is_opening = self.slow.instruments["ALFA"].phase == TradingPhase.OPENING_AUCTION
            time_in_force = AT_THE_OPENING if self.one_in(2 if is_opening else 10) else AT_THE_CLOSE
        can_rest = order_type not in (MARKET, STOP) and time_in_force not in (IOC, FOK)
        if self.uses("iceberg") and (can_rest or self.one_in(10)):
            options["max_floor"] = self.choice.randrange(1, 5)
        if self.uses("post-only") and ((can_rest and order_type == LIMIT) or self.one_in(10)):
            options["post_only"] = True
        if self.uses("prevention"):
            options |= self.draw_prevention()
        return order_type, time_in_force, self.choice.randrange(1, 16), price, OrderOptions(**options)

    def stop_price(self, side: int) -> int:
        """Return a stop price just beyond the last trade, or occasionally at it."""
        distance = self.choice.choice((0, 1, 1, 1, 2, 3))
        last_price = self.slow.instruments["ALFA"].last_price or self.first_price
        return min(2**63 - 1, max(1, last_price + (distance if side == BUY else -distance)))

    def draw_expiry(self) -> dict[str, int]:
        day = date(1970, 1, 1) + timedelta(self.slow.today()[0] + self.choice.choice((-1, 0, 0, 1, 2)))
        time = self.now + self.choice.choice((0, 1, SECOND, SECOND, A_DAY, 3 * A_DAY))
        by_time = {"expire_time": time - self.choice.choice((0, time % SECOND))}
        by_date = {"expire_date": int(f"{day:%Y%m%d}")}
        return self.choice.choices((by_time, by_date, by_time | by_date, {}), (12, 8, 1, 1))[0]

    def draw_prevention(self) -> dict[str, Any]:
        mode = self.choice.choice((None, *SelfTradeMode, SelfTradeMode.DECREMENT))
        return {"self_trade_mode": mode, "self_trade_id": self.choice.choice((None, None, None, "RED", "RED", "BLUE"))}

    def draw_changed_options(self, order: SlowOrder) -> OrderOptions | None:
        """Return the options of a replace: none, those that the order has, or new values for them."""
        options: dict[str, Any] = structs.asdict(order.terms) | {"status": None} if self.one_in(3) else {}
        if self.one_in(2 if order.terms.stop_price else 60):
            options["stop_price"] = self.choice.choice((order.terms.stop_price, self.stop_price(order.side)))
        if self.one_in(2 if order.terms.max_floor else 25):
            options["max_floor"] = self.choice.randrange(1, 5)
        if self.one_in(3 if order.time_in_force == GOOD_TILL_DATE else 40):
            options |= self.draw_expiry()
        if self.one_in(4) and self.uses("prevention"):
            options |= self.draw_prevention()
        if order.order_type == STOP and self.uses("minimum"):
            options["min_qty"] = self.choice.randrange(1, 5)
        if self.one_in(4) and self.uses("post-only"):
            options["post_only"] = True
        return None if OrderOptions(**options) == NO_TERMS else OrderOptions(**options)

    def pick_order(self, session: str) -> SlowOrder | None:
        """Pick one of the participant's orders, usually a live one."""
        own = [order for order in self.slow.orders if order.participant == session.split("-")[0]]
        live = [order for order in own if order.leaves]
        waiting = [order for order in live if order.position in {it.order_position for it in self.slow.parked}]
        if waiting and self.one_in(3):
            return self.choice.choice(waiting)
        orders = own if not live or self.one_in(5) else live
        return self.choice.choice(orders[-20:]) if orders else None

    def pick_order_ids(self, session: str, order: SlowOrder) -> tuple[str, int | None]:
        """Pick a ClOrdID and an order position to refer to the order by: current, superseded or wrong."""
        draw = self.choice.randrange(12)
        parked = [name for name, of in self.slow.parked_replaces(order.participant).items() if of == order.position]
        if parked and self.one_in(2):
            return self.choice.choice(parked), None
        rejected = [
            name for name, of in self.slow.used[order.participant].rejected_replaces.items() if of == order.position
        ]
        if rejected and self.one_in(3):
            return self.choice.choice(rejected), None
        if draw < 6:
            return order.cl_ord_id, None
        if draw < 8:
            return self.choice.choice(("", order.cl_ord_id, "ELSE")), order.position
        if draw < 11:
            used = self.slow.used[order.participant].all()
            former = [cl_ord_id for cl_ord_id, position in used if position == order.position]
            return self.choice.choice(former) if former else order.cl_ord_id, None
        return self.cl_ord_id(session), self.choice.choice((None, NO_ORDER, self.choice.randrange(self.position)))

    def target(self) -> tuple[str, SlowOrder | None, tuple[str, str, int | None], tuple[str, int]]:
        """Pick a request's session, order, IDs, and symbol and side."""
        session = self.choice.choice(SESSIONS)
        order = self.pick_order(session)
        cl_ord_id = self.cl_ord_id(session)
        if order is None:
            return session, None, (cl_ord_id, "N9", None), ("ALFA", BUY)
        symbol, side = order.symbol, order.side
        if side != BUY and self.one_in(3):
            side = self.choice.choice(SELLS)
        if self.one_in(15):
            symbol, side = self.choice.choice(("ALFA", "BETA", "NONE")), self.choice.choice(SIDES)
        return session, order, (cl_ord_id, *self.pick_order_ids(session, order)), (symbol, side)

    def cancel(self) -> Step:
        session, _, (cl_ord_id, orig_cl_ord_id, order_position), (symbol, side) = self.target()
        request = cancel_order(
            cl_ord_id,
            orig_cl_ord_id=orig_cl_ord_id,
            order_position=order_position,
            symbol=symbol,
            side=side,
            **self.sequence_numbers,
        )
        return self.request_step(session, request)

    def replace(self) -> Step:
        session, order, (cl_ord_id, orig_cl_ord_id, order_position), (symbol, side) = self.target()
        traded, quantity, price = (0, 9, 100) if order is None else (order.cum_qty, order.quantity, order.price)
        totals = (traded - 1, traded, traded + 1, quantity - 1, quantity, quantity + 1, self.choice.randrange(1, 20))
        total = None if self.one_in(5) else max(1, self.choice.choice(totals))
        new_price = self.choice.choice((price, price, None, self.price(side), self.price(side)))
        order_type, time_in_force = LIMIT, self.choice.choice((None, None, DAY, GTC))
        options = None if order is None else self.draw_changed_options(order)
        if order is not None and not self.one_in(8):
            order_type, new_price = order.order_type, None if order.price is None else new_price
            if order.terms.stop_price and self.one_in(2):
                order_type = STOP if order.price is None else STOP_LIMIT
        if options and (options.expire_time or options.expire_date) and not self.one_in(4):
            time_in_force = GOOD_TILL_DATE
        elif order is not None and order.time_in_force not in (DAY, GTC) and not self.one_in(4):
            time_in_force = self.choice.choice((None, order.time_in_force))
        account = None if order is None or self.one_in(2) else order.account
        if self.one_in(15):
            account = self.choice.choice(("HOUSE", ""))
        if self.one_in(15):
            order_type, time_in_force = self.choice.choice((MARKET, LIMIT, STOP, 5)), self.choice.randrange(9)
            new_price = self.choice.choice((None, 0, 100))
            total = self.choice.choice((-1, 0, 1, LARGEST_ORDER, LARGEST_ORDER + 1))
        request = replace_order(
            cl_ord_id,
            orig_cl_ord_id=orig_cl_ord_id,
            order_position=order_position,
            symbol=symbol,
            side=side,
            quantity=total,
            price=new_price,
            order_type=order_type,
            time_in_force=time_in_force,
            account=account,
            options=options,
            **self.sequence_numbers,
        )
        return self.request_step(session, request)

    def refuse_replace(self) -> Step:
        """Return a replace that the gateway has not passed on, with its terms or without."""
        _, stream, terms = self.replace()
        reason = self.choice.choice((*GATEWAY_REFUSALS, RejectReason.NOT_ENTITLED))
        if reason == RejectReason.NOT_ENTITLED or self.one_in(8):
            return 0, stream, without_terms(refuse(terms, reason))
        return 0, stream, refuse(terms, reason)

    def request_status(self) -> Step:
        session, _, (_, cl_ord_id, order_position), (symbol, side) = self.target()
        request_id = self.choice.choice((None, "Q1"))
        request = status_request(
            cl_ord_id,
            request_id=request_id,
            order_position=order_position,
            symbol=symbol,
            side=side,
            **self.sequence_numbers,
        )
        return self.request_step(session, request)

    def request_scoped_status(self) -> Step:
        """Return a scoped status request, for orders inside or outside the scope."""
        _, stream, inner = self.request_status() if self.one_in(2) else self.send_mass_request()
        if isinstance(inner, MassCancel):
            inner = MassStatusRequest(*structs.astuple(inner))
        accounts, sessions = self.choice.choice(((), ("HOUSE",))), self.choice.choice(((), ("ACME-1",), ("BOLT-1",)))
        return 0, stream, ScopedStatusRequest(accounts, sessions, inner)

    def send_invalid(self) -> Step:
        session, _, (cl_ord_id, orig_cl_ord_id, order_position), _ = self.target()
        reject_reason = self.choice.choice(
            (RejectReason.PRICE_OFF_TICK, RejectReason.PRICE_OFF_TICK, RejectReason.THROTTLED)
        )
        symbol, detail = self.choice.choice(("?", "ALFA")), "Price(44) 1.005"
        requests = (
            invalid_order(
                cl_ord_id,
                reject_reason,
                detail=detail,
                symbol=symbol,
                amounts=b"38=1\x0144=1.005\x01",
                **self.sequence_numbers,
            ),
            invalid_cancel(
                cl_ord_id,
                reject_reason,
                orig_cl_ord_id=orig_cl_ord_id,
                detail=detail,
                order_position=order_position,
                symbol=symbol,
                **self.sequence_numbers,
            ),
            invalid_replace(
                cl_ord_id,
                reject_reason,
                orig_cl_ord_id=orig_cl_ord_id,
                detail=detail,
                order_position=order_position,
                symbol=symbol,
                **self.sequence_numbers,
            ),
        )
        return self.request_step(session, self.choice.choice(requests))

    def resend(self) -> Step:
        """Return a resent order or replace, timed near the staleness limit or a cancel on disconnect."""
        make = self.choice.choice((self.enter, self.enter, self.replace, self.refuse_replace, self.send_invalid))
        _, stream, request = make()
        if request.kind == Kind.INVALID_CANCEL:
            return 0, stream, request
        sent_at = self.now + self.choice.choice((0, 0, -SECOND, 1, SECOND))
        ages = [0, 1, SECOND, SECOND + 1]
        if self.slow.canceled_at and self.one_in(2):
            participant, session, canceled_at = self.choice.choice(self.slow.canceled_at[-3:])
            stream = order_stream(participant, session)
            ages = [min(sent_at, self.now) - canceled_at + more for more in (-1, 0, 1)]
        orig_sending_time = None if self.one_in(4) else sent_at - max(0, self.choice.choice(ages))
        poss_resend, stale_after = self.one_in(2), self.choice.choice((0, SECOND))
        resent = poss_dup_request(
            request,
            orig_sending_time=orig_sending_time,
            sending_time=sent_at,
            stale_after=stale_after,
            poss_resend=poss_resend,
        )
        return (0, stream, resent)

    def send_mass_request(self) -> Step:
        session = self.choice.choice(SESSIONS)
        make = self.choice.choice((MassCancel, MassStatusRequest))
        symbol = self.choice.choice((None, "ALFA", "ALFA", "BETA", "NONE"))
        rejections = (RejectReason.UNKNOWN_SYMBOL, RejectReason.UNSUPPORTED_SCOPE)
        reject_reason, detail = (self.choice.choice(rejections), "why") if self.one_in(6) else (None, "")
        request = make(
            **self.sequence_numbers,
            route=b"",
            request_id=self.cl_ord_id(session),
            scope=MassScope.ALL if symbol is None else MassScope.SYMBOL,
            symbol=symbol,
            side=self.choice.choice((None, None, None, BUY, *SELLS)),
            whole_participant=self.one_in(3),
            targets=("sym-1", "sym-2"),
            reject_reason=reject_reason,
            detail=detail,
        )
        return self.request_step(session, request)

    def connect_or_disconnect(self) -> Step:
        """Return a connection record, gateway heartbeat, gateway restart or new epoch, in any order."""
        session = self.choice.choice(SESSIONS)
        gateway = self.choice.choice(("gateway-1", "gateway-1", "gateway-2"))
        near = max(1, self.fencing_token - self.choice.choice((0, 0, 0, 1, 3, 30)))
        latest = self.slow.latest(session.split("-")[0], session)
        own = near if latest is None or self.one_in(4) else latest.record.fencing_token
        draw = self.choice.randrange(16)
        if draw < 2:
            return 0, "epochs", EpochBegan("sym-1", 2, 0, ())
        if draw < 5:
            self.instance_id += self.one_in(4)
            return 0, gateway_stream(gateway), GatewayAlive(max(1, self.instance_id - self.one_in(6)))
        if draw < 8:
            return self.request_step(session, SessionDisconnected(SEQ_INDEX, self.position, own, not self.one_in(4)))
        if draw < 10:
            return self.request_step(session, DisconnectCompleted(SEQ_INDEX, self.position, near, self.one_in(2)))
        self.fencing_token += not self.one_in(10)
        connected = session_connected(
            fencing_token=self.fencing_token,
            gateway=gateway,
            instance_id=max(1, self.instance_id - self.one_in(8)),
            cancels=not self.one_in(5),
            grace_ticks=self.choice.choice((0, 1, 4)),
            good_till_cancel=self.one_in(3),
            **self.sequence_numbers,
        )
        return self.request_step(session, connected)

    # The venue

    def command(self) -> Step:
        symbol = self.choice.choice(("ALFA", "ALFA", "ALFA", "BETA"))
        positions = [order.position for order in self.slow.orders[-20:]] or [NO_ORDER]
        halted = symbol in self.slow.instruments and self.slow.instruments[symbol].halted
        toggle = InstrumentResumed if halted != self.one_in(6) else InstrumentHalted
        commands = (
            toggle(symbol, "jane", ""),
            CancelOnBehalf(self.choice.choice(positions), "jane", ""),
            CancelOnBehalf(self.choice.randrange(self.position), "jane", ""),
            SessionReset("ACME-1", "jane", ""),
        )
        return 0, "operator", self.choice.choices(commands, (6, 4, 1, 1))[0]

    def set_phase(self) -> Step:
        symbol = self.choice.choice(("ALFA",) * 6 + (None, None, "BETA", "NONE"))
        phase = self.choice.choice(OPERATOR_PHASES)
        duration_s = self.choice.choice((0, 1, 3600)) if phase.is_auction else 0
        return 0, "operator", phase_set(phase, symbol=symbol, duration_s=duration_s)

    def leave_phase(self) -> Step:
        """Return an input that is likely to end ALFA's auction or closed phase."""
        if (self.slow.instruments["ALFA"].ends_at or self.slow.schedule) and not self.one_in(3):
            return self.tick_at_deadline()
        return 0, "operator", phase_set(TradingPhase.CONTINUOUS)

    def set_schedule(self) -> Step:
        """Set a schedule with a holiday and a clock change in the next days, and a close that may be the day end."""
        if self.one_in(5):
            return 0, "refdata", calendar_set(self.slow.day_end, self.slow.zone)
        today, offset = self.now // A_DAY, self.choice.choice((0, 0, -5, 14)) * 3600
        change = (today + self.choice.randrange(3)) * 86_400 + self.choice.choice((7200, 9000)) - offset
        zone = ZoneOffsets("Zone", offset, ((change, offset + self.choice.choice((-3600, 0, 3600))),))
        holiday = date(1970, 1, 1) + timedelta(today + self.choice.randrange(3))
        schedule = Schedule(
            opening_auction=self.choice.choice((None, 0, 7200, 7200)),
            continuous=self.choice.choice((9000, 30_000)),
            closing_auction=self.choice.choice((None, 50_000, 50_000)),
            close=self.choice.choice((54_400, 54_500, 86_399)),
            zone=zone,
            weekdays=self.choice.choice((tuple(range(5)), tuple(range(7)), (2, 6))),
            holidays=(int(f"{holiday:%Y%m%d}"),),
        )
        return 0, "refdata", calendar_set(self.slow.day_end, schedule=schedule)

    def tick_at_deadline(self) -> Step:
        """Return a clock tick within a nanosecond of a transition, the end of an auction, or an ExpireTime."""
        deadlines = [time for time, _ in self.slow.list_transitions() if time >= self.now][:1]
        deadlines += [instrument.ends_at for instrument in self.slow.instruments.values() if instrument.ends_at]
        deadlines += [order.terms.expire_time for order in self.slow.orders[-9:] if order.terms.expire_time][:1]
        if not deadlines or self.one_in(3):
            return 0, "clock", None
        return max(0, self.choice.choice(deadlines) - self.now + self.choice.choice((-1, 0, 0, 1))), "clock", None

    def amend_trade(self) -> Step:
        """Return a bust or a correction, usually of a recent trade, or change the window."""
        if self.one_in(15):
            return 0, "refdata", LimitSet("remembered_trades", self.choice.choice((1, 3, 20, 1000)))
        if not self.slow.trades or self.one_in(10):
            return 0, "operator", bust_trade(self.choice.randrange(self.position))
        trade = self.choice.choice(self.slow.trades[-self.choice.choice((3, 25)) :])
        tick, tick_decimals, lot, lot_decimals = trade.record.units
        half = Decimal("0.5")
        ticks = self.choice.choice(
            (None,) * 6 + (trade.price, trade.price + 1, trade.price + 2, 1, 0, half, 2**63, 300)
        )
        lots = self.choice.choice((None, None, None, 0, 0, 1, trade.lots // 2, trade.lots, trade.lots + 1, half))
        price = None if ticks is None else f"{Decimal(ticks * tick).scaleb(-tick_decimals):f}"
        quantity = None if lots is None else f"{Decimal(lots * lot).scaleb(-lot_decimals):f}"
        cause, number = trade.key
        return 0, "operator", amend_trade(cause, trade_number=number, price=price, quantity=quantity)

    def draw_credit_check(self) -> bool:
        return bool(self.steps[self.change_budget]) and not self.one_in(8 if self.max_prices else 4)

    def set_participant(self) -> Step:
        keys: dict[str, Any] = {"credit_check": self.draw_credit_check()}
        if self.one_in(2):
            keys["max_notional"] = self.choice.choice((None, "10", "10.05", "0.9", "500"))
            keys["max_open_orders"] = self.choice.choice((None, 1, 4, 10))
            modes = (None, None, "cancel_newest", "cancel_oldest", "cancel_both", "decrement")
            keys["self_trade_prevention"] = self.choice.choice((*modes, "off"))
        if self.has_fees:
            for key in ("maker_fees", "taker_fees"):
                keys[key] = {symbol: self.choice.choice(RATES) for symbol in ("*", "ALFA", "BETA") if self.one_in(3)}
        return 0, "refdata", participant_set(self.choice.choice(("ACME", "BOLT")), **keys)

    def change_budget(self) -> Step:
        """Return a recall, or a grant that may be short, negative or stale. It is usually for a parked request."""
        account, asset = self.choice.choice(("ACME", "BOLT")), self.choice.choice(("USD", *self.slow.instruments))
        request = self.position - self.choice.choice((1, 1, 3, 40))
        if self.slow.parked and not self.one_in(5):
            parked = self.slow.parked[0]
            terms = getattr(parked.request, "attributes", parked.request)
            spends_cash = terms.side == BUY or terms.symbol in ("NONE", *self.max_prices)
            account, asset = parked.participant, "USD" if spends_cash else terms.symbol
            request = self.choice.choice((parked.position, request))
        elif (stops := self.slow.parked_stops_of(account)) and not self.one_in(5):
            asset, request = "USD", self.choice.choice((stops[0].parked_since[0], request))
        if self.one_in(25):
            return 0, "operator", ResetBudgets(account, "jane", "")
        if self.one_in(8):
            return 0, "credit", RecallBudget(account, asset, "sym-1", self.position)
        amount = self.choice.choice((-20, 0, 1, 5, 20, 20, 100)) * EXACT
        if asset == "USD":
            amount = amount * self.first_price // (1500 if self.is_short_of_cash else 100)
        if amount < 0 and self.position % 4 == 0:
            return 0, "credit", BlockOrders(account, "sym-1", request, "the ledger account is overdrawn")
        if amount < 0:
            return 0, "credit", revoke_budget(account, amount=str(-amount), asset=asset, request=request)
        is_short = self.is_short_of_cash or self.one_in(2)
        grant = grant_budget(
            account,
            amount=str(amount) if amount else 0,
            asset=asset,
            scale=SCALES[asset],
            request=request,
            is_short=is_short,
            is_frozen=is_short and self.one_in(20),
        )
        return (0, "credit", grant)

    def plan_auction(self) -> Step:
        """Start an auction in which the price may rise beyond the funds of a market buy."""
        price, lots = self.price(SELL), self.choice.randrange(1, 9)
        buy = new_order(f"B{self.position}", BUY, quantity=lots, order_type=MARKET, **self.sequence_numbers)
        sell = new_order(f"S{self.position}", SELL, quantity=9, price=price + 2, **self.sequence_numbers)
        amount = str(price * lots * EXACT // self.choice.choice((50, 100)))
        self.planned = [
            self.request_step("BOLT-1", buy),
            (0, "credit", grant_budget("BOLT", amount=amount, request=self.position + 1, is_short=True)),
            (0, "credit", RecallBudget("BOLT", "USD", "sym-1", self.position)),
            self.request_step("CRUX-1", sell),
            (0, "operator", phase_set(TradingPhase.CONTINUOUS)),
        ]
        return 0, "operator", phase_set(TradingPhase.REOPENING_AUCTION)

    def plan_stop(self) -> Step:
        """Trigger a stop buy in a book that may be dearer than its budget covers."""
        price, lots, position = min(self.price(SELL), 1_000) + 3, self.choice.randrange(1, 9), self.position
        options = OrderOptions(stop_price=price)
        stop = new_order(f"T{position}", BUY, quantity=lots, order_type=STOP, options=options, **self.sequence_numbers)
        sells = [
            new_order(f"S{position}-{at}", SELL, quantity=quantity, price=at, **self.sequence_numbers)
            for quantity, at in ((3, price), (9, price + 2))
        ]
        buy = new_order(f"B{position}", BUY, quantity=9, price=price, time_in_force=IOC, **self.sequence_numbers)
        amount = str(price * lots * EXACT // 50)
        band = {"price_band_bps": 100, "reference_ticks": price - 1, "volatility_auction_s": 2}
        fresh_book: list[Step] = [
            (0, "refdata", InstrumentDelisted("ALFA")),
            (0, "refdata", instrument_set("ALFA", UNITS, LARGEST_ORDER, **({} if self.one_in(3) else band))),
            (0, "operator", InstrumentResumed("ALFA", "jane", "")),
            (0, "refdata", participant_set("CRUX")),
        ]
        self.planned = [
            *(fresh_book if not self.max_prices and self.one_in(2) else ()),
            self.request_step("BOLT-1", stop),
            (0, "credit", grant_budget("BOLT", amount=amount, request=position + 1, is_short=True)),
            (0, "credit", RecallBudget("BOLT", "USD", "sym-1", position)),
            *(self.request_step("CRUX-1", order) for order in (*sells, buy)),
        ]
        return 0, "refdata", participant_set("BOLT", credit_check=True)

    def plan_dear_stop(self) -> Step:
        """Give a participant a `max_notional` that covers a stop buy only at its stop price, and trigger that."""
        self.plan_stop()
        stop = next(it.attributes for _, _, it in self.planned if isinstance(it, NewOrder))
        limit = stop.options.stop_price * stop.quantity
        return (
            0,
            "refdata",
            participant_set("BOLT", credit_check=bool(self.max_prices), max_notional=f"{limit / 100:.2f}"),
        )

    def plan_capped_order(self) -> Step:
        """Let a buy wait that is within `max_notional` only because it closes a position, and lower the position."""
        position, is_stop = self.position, self.one_in(2)
        if is_stop:
            buy = new_order(
                f"T{position}",
                BUY,
                quantity=9,
                order_type=STOP,
                options=OrderOptions(stop_price=10),
                **self.sequence_numbers,
            )
        else:
            buy = new_order(
                f"T{position}", BUY, quantity=9, order_type=MARKET, time_in_force=AT_THE_CLOSE, **self.sequence_numbers
            )
        trigger = [
            new_order(f"X{position}-{side}", side, quantity=1, price=10, **self.sequence_numbers)
            for side in (SELL, BUY)
        ]

        def owe(lots: int) -> Step:
            return 0, "moved-orders", PositionsMoved("ALFA", "sym-2", {"BOLT": str(-lots * EXACT) if lots else 0})

        listing = instrument_set("ALFA", UNITS, LARGEST_ORDER, price_protection="90%", reference_price="0.10")
        self.planned = [
            (0, "refdata", InstrumentDelisted("ALFA")),
            (0, "refdata", listing),
            (0, "operator", InstrumentResumed("ALFA", "jane", "")),
            owe(9),
            self.request_step("BOLT-1", buy),
            owe(self.choice.randrange(6)),
            *(self.request_step("CRUX-1", order) for order in trigger),
            (0, "operator", phase_set(TradingPhase.CLOSING_AUCTION)),
        ]
        return 0, "refdata", participant_set("BOLT", max_notional="0.9")

    def plan_short_sale(self) -> Step:
        """Sell more of a contract than the cash covers, take away the cash of a bid, and end the check of a bidder."""
        price, position = self.first_price - self.spread, self.position
        lot_cost = int((Fraction(self.max_prices["ALFA"]) - Fraction(price, 100)) * EXACT)

        def order(name: str, side: int, order_type: int, limit: int | None) -> NewOrder:
            return new_order(
                f"{name}{position}", side, quantity=9, price=limit, order_type=order_type, **self.sequence_numbers
            )

        def grant(account: str, amount: int) -> Step:
            return 0, "credit", grant_budget(account, amount=str(amount), request=position + 9, is_short=True)

        endings = (
            [(0, "credit", revoke_budget("ACME", amount=str(100 * EXACT), request=position)), grant("ACME", 1)],
            [(0, "refdata", participant_set("ACME", credit_check=is_checked)) for is_checked in (False, True)],
        )
        self.planned = [
            self.request_step("ACME-1", order("B", BUY, LIMIT, price)),
            (0, "credit", RecallBudget("BOLT", "USD", "sym-1", position)),
            grant("BOLT", 3 * lot_cost),
            self.request_step("BOLT-1", order("S", SELL, MARKET, None)),
            *self.choice.choice(endings),
        ]
        return grant("ACME", 100 * EXACT)

    def set_reference_price(self) -> Step:
        """Change only ALFA's `reference_price`."""
        alfa = self.slow.instruments["ALFA"]
        price = min(alfa.reference_price or self.first_price, 10**8) * self.choice.choice((5, 9, 10, 11, 20)) // 10
        text = None if self.one_in(8) else price_text(min(max(1, price), alfa.max_price or 10**9), alfa.units)
        return 0, "refdata", InstrumentSet(structs.replace(alfa.options, reference_price=text), False)

    def plan_in_fresh_book(self, steps: list[Step], **keys: Any) -> Step:
        """Plan some steps after ALFA has come back from another partition, with a band of 3 % around 100 ticks."""
        if self.has_fees:
            keys |= {"maker_fee": "-1", "taker_fee": "10"}
        listing = instrument_set("ALFA", UNITS, LARGEST_ORDER, price_band_bps=300, reference_ticks=100, **keys)
        crux = participant_set("CRUX")
        price = self.choice.choice((None, None, str(EXACT * 1004 // 1000)))
        reference_price = self.choice.choice((None, str(EXACT)))
        awaits_trade = reference_price is not None and self.one_in(2)
        moved = LastPriceMoved(
            "ALFA",
            departures=1_000 * self.position,
            assets=("ALFA", "USD"),
            price=price,
            reference_price=reference_price,
            awaits_trade=awaits_trade,
        )
        self.at_once = [(0, "moved-orders", moved), (0, "refdata", listing)]
        self.planned = [(0, "refdata", crux), RESUME, *steps]
        return 0, "refdata", InstrumentDelisted("ALFA")

    def limit_order(self, side: int, lots: int, price: int, stop_price: int = 0) -> Step:
        """Return a GTC order of CRUX in ALFA, which is a stop-limit order if it has a stop price."""
        order_type, options = (STOP_LIMIT, OrderOptions(stop_price=stop_price)) if stop_price else (LIMIT, None)
        cl_ord_id = f"P{self.position}-{side}-{lots}-{price}-{stop_price}"
        order = new_order(
            cl_ord_id,
            side,
            quantity=lots,
            price=price,
            order_type=order_type,
            time_in_force=GTC,
            options=options,
            **self.sequence_numbers,
        )
        return (0, order_stream("CRUX", "CRUX-1"), order)

    def plan_extension(self) -> Step:
        """Cross an auction's book at an extreme price, and end the auction in one of the ways that there are."""
        keys: dict[str, Any] = {"volatility_auction_s": self.choice.choice((2, 2, 3600))}
        if self.has_closings and self.one_in(2):
            keys["closes_at"] = time_text(self.now + self.choice.choice((1, 3)) * SECOND)
        auction = self.choice.choice([phase for phase in OPERATOR_PHASES if phase.is_auction])
        late = 0 if self.slow.day_end is None else max(0, self.until_day_end() - self.choice.choice((1, 10)) * 10**8)
        endings = (
            [phase_step(TradingPhase.CONTINUOUS)],
            [phase_step(TradingPhase.CLOSED)],
            [(late, "clock", None), phase_step(TradingPhase.CONTINUOUS)],
            [HALT, RESUME],
            [],  # the time limit or the schedule
        )
        steps = [
            phase_step(auction, self.choice.choice((0, 1))),
            self.limit_order(BUY, 5, self.choice.choice((50, 100))),
            self.limit_order(SELL, 12, 49),
            *self.choice.choice(endings),
        ]
        return self.plan_in_fresh_book(steps, **keys)

    def plan_cascade(self) -> Step:
        """Build a ladder of bids and sell stops, each step of which is within the band of the last, and set it off."""
        prices, limit = (98, 97, 96, 94, 92), self.choice.choice((50, None))
        seller = self.limit_order(SELL, 2, prices[0])
        auction = [phase_step(TradingPhase.REOPENING_AUCTION), seller]
        _, stream, sale = self.limit_order(SELL, 7, 96)
        options = OrderOptions(self_trade_mode=SelfTradeMode.CANCEL_OLDEST)
        endings = (
            [(0, stream, amend(sale, time_in_force=FOK, options=options)), seller],  # it searches the ladder
            [(0, stream, amend(sale, order_type=MARKET, quantity=9))],
            [seller],
            [seller, HALT, RESUME],
            [*auction, phase_step(TradingPhase.CONTINUOUS)],
            [*auction, *map(phase_step, (TradingPhase.CLOSED, TradingPhase.OPENING_AUCTION, TradingPhase.CONTINUOUS))],
        )
        steps = [
            *(self.limit_order(side, 1, 99) for side in (BUY, SELL)),
            *(self.limit_order(BUY, 2, price) for price in prices),
            *(self.limit_order(SELL, 2 if price > 92 else 9, limit or price - 2, price) for price in prices),
            *self.choice.choice(endings),
        ]
        return self.plan_in_fresh_book(
            steps, protection_ticks=15, volatility_auction_s=self.choice.choice((None, 2, 2))
        )

    def plan_mistyped_stop(self) -> Step:
        """Let the closing price trigger a stop-limit order whose limit is far below the band, and open again."""
        opening = [phase_step(TradingPhase.OPENING_AUCTION)] if self.one_in(2) else [HALT]
        steps = [
            phase_step(TradingPhase.CLOSING_AUCTION),
            self.limit_order(SELL, 30, 1, stop_price=110),
            *(self.limit_order(side, 1, 100) for side in (BUY, SELL)),
            phase_step(TradingPhase.CLOSED),
            *opening,
            phase_step(TradingPhase.CONTINUOUS),
        ]
        return self.plan_in_fresh_book(steps)

    def plan_news(self) -> Step:
        """Halve `reference_price`, sell to a forgotten bid and to a new one, and perhaps bust a trade."""
        listing = instrument_set("ALFA", UNITS, LARGEST_ORDER, price_band_bps=300, reference_ticks=50)
        steps = [
            self.limit_order(BUY, 2, 100),
            self.limit_order(SELL, 9, self.choice.choice((1, 50)), stop_price=100),
            (0, "refdata", listing),
            self.limit_order(BUY, 2, 50),
            self.limit_order(SELL, self.choice.choice((2, 4)), 50),
        ]
        self.steps[self.amend_trade] = 10
        return self.plan_in_fresh_book(steps)

    def plan_refusal(self) -> Step:
        """Refuse a reduction to below `min_notional`, perhaps of an order that waits for funds with a replace."""
        _, stream, order = self.limit_order(BUY, 9, 100)

        def replace(name: str, total: int) -> ReplaceOrder:
            return replace_order(
                f"{name}{self.position}", orig_cl_ord_id=order.cl_ord_id, quantity=total, **self.sequence_numbers
            )

        grant = grant_budget("CRUX", amount=str(10 * EXACT), request=self.position + 20)
        stale = poss_dup_request(
            replace("S", self.choice.choice((1, 5))), orig_sending_time=0, sending_time=self.now, stale_after=SECOND
        )
        steps = [
            (0, "refdata", participant_set("CRUX", credit_check=True)),
            (0, stream, order),
            *([] if self.one_in(3) else [(0, "credit", grant)]),
            (0, stream, replace("R", 12)),
            (0, stream, stale),
            (0, "refdata", participant_set("CRUX")),
        ]
        return self.plan_in_fresh_book(steps, min_notional="2")

    def carry_positions(self) -> Step:
        """Return the positions that a move brings, or that a bust in an earlier partition has changed."""
        names = self.choice.sample(("ACME", "BOLT", "CRUX", "NOBODY"), 2)
        quantities = {
            name: str(self.choice.choice((-20, -3, 3, 20)) * EXACT) if self.one_in(2) else 0 for name in names
        }
        return 0, "moved-orders", PositionsMoved("ALFA", self.choice.choice(("sym-2", "sym-3")), quantities)

    def draw_instrument_options(self, symbol: str) -> dict[str, Any]:
        fees = {key: self.choice.choice(RATES) for key in ("maker_fee", "taker_fee") if self.has_fees}
        terms = {"cash_settled": True, "max_price": self.max_prices[symbol]} if symbol in self.max_prices else {}
        if self.has_position_limits:
            terms["max_position"] = self.choice.choice((None, "12", "30", "60"))
        if symbol in self.max_prices:
            terms["fee_basis"] = self.choice.choice((None, "symmetric"))
        if self.one_in(4):
            terms["price_protection"] = self.choice.choice(("0.5%", "3%"))
        return fees | terms | self.draw_price_options()

    def draw_price_options(self) -> dict[str, Any]:
        if self.is_volatile:
            protection, duration_s = self.choice.choice((None, 15)), self.choice.choice((None, 2, 2))
            return {
                "price_band_bps": 100,
                "protection_ticks": protection,
                "volatility_auction_s": duration_s,
                "reference_ticks": self.choice.choice((None, min(self.first_price, 10**9))),
            }
        band, reference = self.choice.choice(BANDS), min(self.first_price, 10**9)  # a config price has 9 digits
        return {
            "price_band_bps": band,
            "protection_ticks": self.choice.choice((None, None, 1, 3, 15)),
            "reference_ticks": self.choice.choice((None, reference, reference + 3)),
            "volatility_auction_s": band and self.choice.choice((None, None, 2)),
            "min_notional": self.choice.choice((None, None, None, None, "2", "3.05")),
        }

    def draw_listing(self, symbol: str) -> Any:
        units = self.choice.choice(CONTRACT_UNITS if symbol in self.max_prices else ALL_UNITS)
        if symbol in self.slow.instruments and self.one_in(2):
            units = self.slow.instruments[symbol].units
        options = self.draw_instrument_options(symbol)
        if self.has_closings and self.one_in(2):
            options["closes_at"] = time_text(self.now + self.choice.choice((-1, 1, 3, 10, 86_400)) * SECOND)
        if self.position % 2 == 0:
            options["description"] = f"Wording {self.position}"
        return instrument_set(symbol, units, self.choice.choice((12, LARGEST_ORDER)), halted=self.one_in(3), **options)

    def change_listing(self) -> Step:
        """Return a change, a delisting, a relisting, or used and unused ClOrdIDs from another partition."""
        symbol, draw = self.choice.choice(("ALFA", "ALFA", "ALFA", "BETA")), self.choice.randrange(8)
        if draw < 3:
            known = [cl_ord_id for cl_ord_id, _ in self.slow.used["ACME"].all()[-60:]]
            ids = sorted({*known, *(f"N{self.position + offset}" for offset in range(-10, 10))})
            ids = self.choice.sample(ids, 8)
            moved = ClOrdIdsMoved(
                symbol, source="sym-2", participant="ACME", orders=tuple(ids[:5]), others=tuple(ids[5:])
            )
            return (0, "moved-orders", moved)
        if draw == 5 and self.has_closings and self.one_in(3):
            return 0, "refdata", (ResultAnnounced, PaymentHeld)[self.position % 2](symbol, "0.5", self.now + SECOND)
        if draw == 6 and symbol in self.slow.announced:
            return 0, "refdata", ResultWithdrawn(symbol, "0.5", self.now)
        if draw == 3:
            return 0, "refdata", InstrumentDelisted(symbol, moved_to="sym-2")
        if draw == 4:
            return 0, "refdata", InstrumentDelisted(symbol, settlement_price=self.choice.choice((None, "0.5")))
        return 0, "refdata", self.draw_listing(symbol)

    def enter_safe_mode(self) -> Step:
        return 0, "refdata", SafeModeSet(True)

    def set_kill_switch(self) -> Step:
        session = self.choice.choice(SESSIONS)
        switches = (KillScope.SESSION, session), (KillScope.PARTICIPANT, session.split("-")[0]), (KillScope.VENUE, "")
        scope, name = self.choice.choice(switches)
        return 0, "operator", kill_switch_set(scope, name, active=not self.one_in(6))

    def set_calendar(self) -> Step:
        """Change the day end, to a zone whose clocks change by an hour at, or shortly before, a coming day end."""
        time_of_day = self.choice.choice((None, 0, 9_000, 54_400, 86_399))
        offset = self.choice.choice((-11, -5, 0, 14)) * 3600
        day_end = (self.now // A_DAY + self.choice.randrange(3)) * 86_400 + (time_of_day or 0) - offset
        transition = day_end + self.choice.choice((-1800, 0, 1800)), offset + self.choice.choice((-3600, 3600))
        return 0, "refdata", calendar_set(time_of_day, ZoneOffsets("Zone", offset, (transition,)), self.one_in(10))

    def tick(self) -> Step:
        """Return a clock tick, often within a nanosecond of the end of day."""
        if self.slow.day_end is None or self.one_in(3):
            return self.choice.choice((0, 0, SECOND, A_DAY, 5 * A_DAY)), "clock", None
        until_day_end = self.until_day_end()
        return max(0, until_day_end + self.choice.choice((-1, 0, 1))), "clock", None

    def until_day_end(self) -> int:
        return next(end for _, end in self.slow.list_day_ends(self.now) if end >= self.now) - self.now

    def publish_reference_data(self) -> Step:
        records = (
            instrument_set("BETA", (5, 1, 1, 0), 12, **self.draw_instrument_options("BETA")),
            participant_set("CRUX", credit_check=bool(self.max_prices)),
            participant_set("ACME", "user-9", credit_check=self.draw_credit_check()),
            account_set("HOUSE", self.choice.choice(("ACME", "BOLT"))),
            account_set("DESK", "BOLT"),
            LimitSet("remembered_orders", self.choice.choice((1, 3, 50))),
            LimitSet("in_flight_orders", 1) if self.slow.ticks % 2 else LimitSet("tick_interval_ms", 200),
            LimitSet("stall_timeout_ms", self.choice.choice((999, 1000, 3000))),
            day_end_at(self.choice.choice((0, 54_400, 54_401, 54_402, 86_399))),
        )
        delay = 0
        if self.slow.day_end is not None and self.one_in(3):
            delay = self.until_day_end() + self.choice.choice((0, 1))
        return delay, "refdata", self.choice.choice(records)
