"""Examples that other venues have published, run against the matcher. Each table names its source.

`5@10` is 5 lots at 10 ticks, and `mkt` and `mtl` stand for the price of a market and a market-to-limit order.
`T/M 5@10` is a trade of incoming order T with resting order M. `2(+8)@10` displays 2 lots and hides 8.
"""

from typing import Any

import pytest

from exchange.records.trading.order_entry import (
    OrderOptions,
    OrderType,
    SelfTradeMode,
    order_stream,
)
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.trade_tape import (
    AuctionIndicated,
    CancelReason,
    OrderAccepted,
    OrderCanceled,
    OrderChange,
    OrderDisplayed,
    OrderReduced,
    Trade,
)
from tests.kit.records import UNITS, instrument_set, new_order, participant_set, phase_set
from tests.kit.symbol_partition import BUY, SELL, SEQ_INDEX, EmptyPartition

MODES = {
    "newest": SelfTradeMode.CANCEL_NEWEST,
    "oldest": SelfTradeMode.CANCEL_OLDEST,
    "both": SelfTradeMode.CANCEL_BOTH,
    "decrement": SelfTradeMode.DECREMENT,
}


class ExampleMarket(EmptyPartition):
    """One instrument. The matcher is restored from a snapshot after every order."""

    def __init__(self, reference_price: int | None = None) -> None:
        super().__init__()
        options = {"reference_ticks": reference_price}
        self.put("refdata", instrument_set("ALFA", UNITS, 100_000, **options))
        self.leaves: dict[str, int] = {}
        self.displayed: dict[int, int] = {}

    def enter(self, text: str) -> list[Any]:
        """Enter an order such as `A buy 5@10 stop=9`. Without `owner`, it has a participant of its own."""
        name, side, terms, *more = text.split()
        extras = dict(each.split("=") for each in more)
        quantity, price = terms.split("@")
        if "stop" in extras:
            order_type = OrderType.STOP if price == "mkt" else OrderType.STOP_LIMIT
        else:
            order_type = {"mkt": OrderType.MARKET, "mtl": OrderType.MARKET_TO_LIMIT}.get(price, OrderType.LIMIT)
        options = OrderOptions(
            stop_price=int(extras.get("stop", 0)),
            max_floor=int(extras.get("peak", 0)),
            self_trade_mode=MODES.get(extras.get("stp", "")),
        )
        order = new_order(
            name,
            BUY if side == "buy" else SELL,
            quantity=int(quantity),
            price=int(price) if price.isdigit() else None,
            order_type=order_type,
            options=None if options == OrderOptions() else options,
            sequence_index=SEQ_INDEX,
        )
        owner = extras.get("owner", f"FIRM{name}")
        self.put("refdata", participant_set(owner))
        tape = self.put(order_stream(owner, f"{owner}-1"), order)
        assert isinstance(tape[0], OrderAccepted), tape
        self.restart()
        return tape

    def run(self, orders: str) -> str:
        """Enter orders, and describe their trades and the quantities that they lose without a trade."""
        events = []
        for record in [record for text in orders.split("; ") for record in self.enter(text)]:
            if isinstance(record, OrderChange):
                self.show(record.order_position, record.display)
            match record:
                case Trade(maker=maker, taker=taker):
                    events.append(f"{taker.cl_ord_id}/{maker.cl_ord_id} {record.quantity}@{record.price}")
                    self.leaves |= {half.cl_ord_id: half.leaves_qty for half in (maker, taker)}
                    self.show(maker.order_position, record.maker_display)
                    self.show(taker.order_position, record.taker_display)
                case OrderAccepted():
                    self.leaves[record.cl_ord_id] = record.leaves_qty
                case OrderDisplayed():
                    self.displayed[record.order_position] = record.quantity
                case OrderCanceled(reason=CancelReason.SELF_TRADE) | OrderReduced():
                    events.append(f"{record.cl_ord_id} loses {self.leaves[record.cl_ord_id] - record.leaves_qty}")
                    self.leaves[record.cl_ord_id] = record.leaves_qty
                case OrderCanceled():
                    events.append(f"{record.cl_ord_id} {record.reason.name} {self.leaves[record.cl_ord_id]}")
        return ", ".join(events)

    def show(self, position: int, display: tuple[int, int] | None) -> None:
        self.displayed[position] = 0 if display is None else display[1]

    def describe_book(self) -> str:
        """Describe the resting orders in priority order, with the displayed quantities that the tape gives."""
        book, sides = self.matcher.instruments["ALFA"].book, []
        for name, side in (("bids", book.bids), ("asks", book.asks)):
            orders = []
            for order in side.orders():
                displayed = self.displayed[order.position]
                hidden = f"(+{order.leaves - displayed})" if displayed != order.leaves else ""
                orders.append(f"{order.cl_ord_id} {displayed}{hidden}@{order.price}")
            sides += [f"{name} {', '.join(orders)}"] * bool(orders)
        return "; ".join(sides)


# Buys, sells and the reference price; then the price, the volume, the surplus and what each buy and sell order gets.
# "Xetra" is section 13.1.2 of Deutsche Börse, Xetra Release 14.0, Market Model Equities (2013). The fills per order,
# and reference prices that decide nothing, follow from our rules.
AUCTIONS = {
    # Xetra, example 1.
    "most volume": (
        "200@202 200@201 300@200", "100@200 200@198 400@197", 198,
        200, 700, (0, None), [200, 200, 300], [100, 200, 400],
    ),
    # Binance DEX, Match Steps and Examples, example 3.
    "least surplus": (
        "300@102 100@100 200@99 300@98", "250@98 250@97 1000@96", 100,
        96, 900, (100, SELL), [300, 100, 200, 300], [0, 0, 900],
    ),
    # Not published: the previous example has the same result without the surplus rule.
    "least surplus against the reference price": (
        "100@52 30@50", "100@50 10@52", 50,
        52, 100, (10, SELL), [100, 0], [100, 0],
    ),
    # Xetra, example 2, and the variant of its hedging scenario with market orders.
    "buyers left over": (
        "400@202 200@201", "300@199 200@198", 199,
        201, 500, (100, BUY), [400, 100], [300, 200],
    ),
    "sellers left over": (
        "250@mkt 150@199 50@mkt", "300@mkt 200@198", 201,
        198, 450, (50, SELL), [250, 150, 50], [300, 150],
    ),
    # Xetra, examples 4a and 5b.
    "reference price at the edge of the range": (
        "100@mkt 100@199", "100@mkt 100@202", 199,
        199, 100, (100, BUY), [100, 0], [100, 0],
    ),
    "reference price above the range": (
        "300@202 200@201", "300@199 200@198", 202,
        201, 500, (0, None), [300, 200], [300, 200],
    ),
    # The rule in Xetra's section 13.1.1 gives 200 for these two. Its examples 4b and 5a print the nearest limit.
    "reference price between the surpluses": (
        "100@mkt 100@199", "100@mkt 100@202", 200,
        200, 100, (0, None), [100, 0], [100, 0],
    ),
    "reference price in a range without surplus": (
        "300@202 200@201", "300@199 200@198", 200,
        200, 500, (0, None), [300, 200], [300, 200],
    ),
    # Xetra, example 6, example 7 without its hidden order, and the example of a partial execution.
    "market orders only": ("900@mkt", "800@mkt", 200, 200, 800, (100, BUY), [800], [800]),
    "no cross": ("80@199", "80@201", 200, None, 0, (0, None), [0], [0]),
    "equal limits": ("300@200 300@200", "400@200", 200, 200, 400, (200, BUY), [300, 100], [400]),
}  # fmt: skip


@pytest.mark.parametrize("name", AUCTIONS)
def test_auction_has_the_published_result(name: str) -> None:
    buys, sells, reference_price, price, volume, surplus, buys_get, sells_get = AUCTIONS[name]
    market = ExampleMarket(reference_price)
    market.put("operator", phase_set(TradingPhase.OPENING_AUCTION))
    for side, orders in (("buy", buys), ("sell", sells)):
        for number, terms in enumerate(orders.split()):
            market.enter(f"{side}{number} {side} {terms}")
    indicated = [
        (record.price, record.volume, (record.surplus, record.surplus_side))
        for record in market.put("clock", None)
        if isinstance(record, AuctionIndicated)
    ]
    assert indicated == [(price, volume, surplus)] or (price is None and indicated == [])
    tape = market.put("operator", phase_set(TradingPhase.CONTINUOUS))
    trades = [record for record in tape if isinstance(record, Trade) and record.is_auction]
    assert {trade.price for trade in trades} == {price} - {None}
    assert sum(trade.quantity for trade in trades) == volume
    for side, expected in (("buy", buys_get), ("sell", sells_get)):
        fills = [(half.cl_ord_id, trade.quantity) for trade in trades for half in (trade.maker, trade.taker)]
        names = [f"{side}{number}" for number in range(len(expected))]
        assert [sum(lots for filled, lots in fills if filled == name) for name in names] == expected


THREE_BIDS = "A buy 12@12 owner=X; B buy 13@11 owner=X; C buy 81@10 owner=X"
CASCADE_START = ("Y sell 500@10; Z buy 500@11", "Z/Y 500@10", "")
CASCADE = (
    "P sell 1000@12; Q sell 1000@13; R sell 1000@14; M buy 500@11; T sell 500@11",
    "T/M 500@11, A/P 500@12, B/P 500@12, C/Q 500@13, D/Q 500@13, E/R 500@14, F/R 500@14",
    "",
)

# Each row has the orders as they arrive, what happens, and the book afterwards.
CONTINUOUS = {
    # Binance Spot API, Self Trade Prevention FAQ, scenarios B to F, in lots and ticks of 0.1.
    "cancel oldest": [
        (f"{THREE_BIDS}; T sell 30@10 owner=X stp=oldest", "A loses 12, B loses 13, C loses 81", "asks T 30@10"),
    ],
    "cancel newest": [
        (f"{THREE_BIDS}; T sell 30@10 owner=X stp=newest", "T loses 30", "bids A 12@12, B 13@11, C 81@10"),
    ],
    "cancel both": [("A buy 10@10 owner=X; T sell 30@10 owner=X stp=both", "A loses 10, T loses 30", "")],
    "the incoming order's mode decides": [
        ("A buy 10@10 owner=X stp=oldest; T sell 10@10 owner=X stp=newest", "T loses 10", "bids A 10@10"),
    ],
    "cancel oldest with a market order": [
        ("A buy 10@10 owner=X; T sell 10@mkt owner=X stp=oldest", "A loses 10, T MARKET_REMAINDER 10", ""),
    ],
    # The same FAQ, scenario G. The second row applies Coinbase Exchange's rule for equal sizes.
    "decrement": [
        ("A buy 6@2 owner=X; T sell 2@2 owner=X stp=decrement", "A loses 2, T loses 2", "bids A 4@2"),
        ("U sell 4@2 owner=X stp=decrement", "A loses 4, U loses 4", ""),
    ],
    # Xetra, section 13.2.2.2.
    "icebergs": [
        (
            "S sell 500@203; A buy 6000@202; B buy 2000@201; I sell 50000@201 peak=10000",
            "I/A 6000@202, I/B 2000@201",
            "asks I 2000(+40000)@201, S 500@203",
        ),
        ("C buy 5000@mkt", "C/I 2000@201, C/I 3000@201", "asks I 7000(+30000)@201, S 500@203"),
        (
            "J sell 30000@201 peak=5000; D buy 14000@mkt",
            "D/I 7000@201, D/J 5000@201, D/I 2000@201",
            "asks I 8000(+20000)@201, J 5000(+20000)@201, S 500@203",
        ),
        (
            "K sell 2000@201; E buy 23000@mkt",
            "E/I 8000@201, E/J 5000@201, E/K 2000@201, E/I 8000@201",
            "asks I 2000(+10000)@201, J 5000(+15000)@201, S 500@203",
        ),
    ],
    "market-to-limit": [
        ("A buy 1000@203; B buy 1000@202; T sell 3000@mtl", "T/A 1000@203", "bids B 1000@202; asks T 2000@203"),
    ],
    # CME Globex, stop with protection, bid example, as a stop-limit order. The sizes of A, E and T are not published.
    "stop-limit": [
        (
            "A sell 1@133000; B sell 2@133025; C sell 3@133200; D sell 2@133225; E sell 5@133375; "
            "S buy 10@133300 stop=133000; T buy 1@133000",
            "T/A 1@133000, S/B 2@133025, S/C 3@133200, S/D 2@133225",
            "bids S 3@133300; asks E 5@133375",
        ),
    ],
    # The tests of ArjunVachhani/order-matcher, time priority of buy stops.
    "cascade of stop-limit orders": [
        CASCADE_START,
        (
            "A buy 500@12 stop=11; B buy 500@12 stop=11; C buy 500@13 stop=12; D buy 500@13 stop=12; "
            "E buy 500@14 stop=13; F buy 500@14 stop=13",
            "",
            "",
        ),
        CASCADE,
    ],
    "cascade of stop orders": [
        CASCADE_START,
        (
            "A buy 500@mkt stop=11; B buy 500@mkt stop=11; C buy 500@mkt stop=12; D buy 500@mkt stop=12; "
            "E buy 500@mkt stop=13; F buy 500@mkt stop=13",
            "",
            "",
        ),
        CASCADE,
    ],
}


@pytest.mark.parametrize("name", CONTINUOUS)
def test_continuous_trading_has_the_published_result(name: str) -> None:
    market = ExampleMarket()
    for orders, events, book in CONTINUOUS[name]:
        assert (market.run(orders), market.describe_book()) == (events, book)


def test_decrement_restates_the_order_quantity() -> None:
    """Binance leaves the quantity at 6, but FIX requires OrderQty to equal CumQty plus LeavesQty."""
    market = ExampleMarket()
    market.enter("A buy 6@2 owner=X")
    (reduced,) = [each for each in market.enter("T sell 2@2 owner=X stp=decrement") if isinstance(each, OrderReduced)]
    assert (reduced.cl_ord_id, reduced.attributes.quantity, reduced.cum_qty, reduced.leaves_qty) == ("A", 4, 0, 4)
