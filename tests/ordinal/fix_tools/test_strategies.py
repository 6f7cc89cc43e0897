"""The bots' decisions, without a venue."""

from random import Random

import pytest

from gateway.fix.codec.fields import Fields
from ordinal.fix_tools.bots.market_model import BotInstrument, MarketModel
from ordinal.fix_tools.bots.strategies import Strategy, make_market, take_liquidity
from ordinal.fix_tools.bots.trader import Trader
from ordinal.fix_tools.requests import Cancel, FixSide, FixTimeInForce, NewOrderSingle, Request

INSTRUMENT = BotInstrument("DLTA", (1, 2, 1, 0), 10**6, price=1000, volatility=1.0, size=10)


def parse(text: str) -> Fields:
    return dict(field.encode().split(b"=", 1) for field in text.split("|"))


class Bot:
    def __init__(self, strategy: Strategy = make_market, seed: int = 1) -> None:
        self.market, self.trader = MarketModel(INSTRUMENT, seed, 1000.5), Trader("p")
        self._strategy, self._random = strategy, Random(seed)

    def step(self, elapsed_s: float = 0.25) -> list[Request]:
        self.market.advance(elapsed_s)
        self._strategy(self.trader, self.market, self._random, elapsed_s)
        return self.trader.take_requests()

    def fill(self, order: NewOrderSingle, price: str = "") -> None:
        report = f"35=8|150=F|39=2|11={order.cl_ord_id}|32={order.quantity}|31={price or order.price}"
        self.trader.on_message(parse(report))

    def confirm(self, cancel: Cancel) -> None:
        self.trader.on_message(parse(f"35=8|150=4|39=4|11={cancel.cl_ord_id}|41={cancel.orig_cl_ord_id}"))

    def enter(self, lots: int = 10) -> NewOrderSingle:
        self.trader.enter(self.market, FixSide.SELL, 1001, lots, FixTimeInForce.DAY)
        [order] = self.trader.take_requests()
        assert isinstance(order, NewOrderSingle)
        return order


@pytest.mark.parametrize("strategy", [make_market, take_liquidity])
def test_the_seed_determines_the_requests(strategy: Strategy) -> None:
    first, again, other = ([bot.step() for _ in range(50)] for bot in (Bot(strategy, seed) for seed in (1, 1, 2)))
    assert first == again != other


@pytest.mark.long
def test_a_maker_keeps_a_ladder_that_never_crosses_itself() -> None:
    bot, resting = Bot(), dict[str, NewOrderSingle]()
    for _ in range(4000):
        for request in bot.step():
            if isinstance(request, Cancel):
                del resting[request.orig_cl_ord_id]
                bot.confirm(request)
            else:
                assert isinstance(request, NewOrderSingle)
                resting[request.cl_ord_id] = request
            bids, asks = ([float(it.price) for it in resting.values() if it.side is side] for side in FixSide)
            assert max(bids, default=0) < min(asks, default=99)
        assert {sum(it.side is side for it in resting.values()) for side in FixSide} <= {9, 10, 11}


@pytest.mark.parametrize("strategy", [make_market, take_liquidity])
def test_a_silent_venue_gets_a_bounded_number_of_orders(strategy: Strategy) -> None:
    bot = Bot(strategy)
    assert sum(isinstance(request, NewOrderSingle) for _ in range(4000) for request in bot.step()) <= 54


def test_a_maker_whose_offers_are_all_lifted_stops_at_the_position_limit() -> None:
    bot = Bot()
    for _ in range(500):
        for request in bot.step():
            if isinstance(request, Cancel):
                bot.confirm(request)
            elif isinstance(request, NewOrderSingle) and request.side is FixSide.SELL:
                bot.fill(request)
    assert bot.trader.positions == {"DLTA": -10_000}


def test_a_long_taker_only_sells() -> None:
    bot = Bot(take_liquidity)
    bot.trader.positions["DLTA"] = 1000
    assert {request.side for _ in range(100) for request in bot.step() if isinstance(request, NewOrderSingle)} == {
        FixSide.SELL
    }


@pytest.mark.parametrize(("lots", "fair_value"), [(1, 1001.4975), (100, 1100.25), (900, 1200)])
def test_a_fill_moves_the_fair_value_according_to_its_size(lots: int, fair_value: float) -> None:
    bot = Bot()
    bot.fill(bot.enter(lots), "12.00")
    assert bot.market.fair_value == pytest.approx(fair_value)


def test_the_fair_value_reverts_to_the_configured_price() -> None:
    market = MarketModel(INSTRUMENT, 1, 5000)
    for _ in range(4 * 3600):
        market.advance(1)
    assert 900 < market.fair_value < 1100


def test_a_band_reject_moves_the_fair_value_into_the_band() -> None:
    bot = Bot()
    text = "PRICE_OUTSIDE_BAND: Price(44) is too far from the reference price (10.01; allowed: 45.00 to 55.00)"
    assert bot.trader.on_message(parse(f"35=8|150=8|39=8|11={bot.enter().cl_ord_id}|58={text}")) == "PRICE_OUTSIDE_BAND"
    assert bot.market.fair_value == 4528


@pytest.mark.parametrize("reject", ["35=8|150=8|39=8|11=p-1", "35=j|379=p-1"])
def test_a_reject_pauses_the_market_for_two_seconds(reject: str) -> None:
    bot = Bot()
    bot.enter()
    assert bot.trader.on_message(parse(f"{reject}|58=CODE: text")) == "CODE"
    paused = []
    for _ in range(2):
        bot.market.advance(1)
        paused.append(bot.market.is_paused)
    assert (paused, bot.market.fair_value, bot.trader.list_orders(bot.market, FixSide.SELL)) == (
        [True, False],
        1000.5,
        [],
    )


@pytest.mark.parametrize(
    ("report", "remaining"),
    [("35=8|150=C|39=C|11=p-1", 0), ("35=9|39=2|11=p-2|41=p-1", 0), ("35=8|150=4|39=4|11=old-1", 1), ("35=B", 1)],
)
def test_an_order_is_forgotten_when_it_ends(report: str, remaining: int) -> None:
    bot = Bot()
    bot.enter()
    assert bot.trader.on_message(parse(report)) == ""
    assert len(bot.trader.list_orders(bot.market, FixSide.SELL)) == remaining


def test_bots_adopt_the_sizes_that_a_reject_names() -> None:
    bot = Bot()
    bot.fill(bot.enter(20))
    bot.enter(30)
    for text in (
        "PRICE_OFF_TICK: Price(44) is not a multiple of the tick (10.01; tick size 0.05)",
        "QUANTITY_OFF_LOT: OrderQty(38) is not a multiple of the lot (3; lot size 10)",
        "QUANTITY_TOO_LARGE: OrderQty(38) exceeds the maximum size (100; allowed: 10 to 50)",
    ):
        bot.trader.on_message(parse(f"35=8|150=8|39=8|11={bot.enter().cl_ord_id}|58={text}"))
    assert [(order.price, order.leaves) for order in bot.trader.list_orders(bot.market, FixSide.SELL)] == [(200, 3)]
    assert (bot.trader.positions["DLTA"], round(bot.market.fair_value)) == (-2, 200)
    bot.trader.enter(bot.market, FixSide.BUY, 199, 7, FixTimeInForce.DAY)
    assert [(order.quantity, order.price) for order in bot.trader.take_requests()] == [("50", "9.95")]


@pytest.mark.parametrize(("min_notional", "quantities"), [("50", ["10"]), ("500.5", ["56"]), ("200000", [])])
def test_bots_reach_the_minimum_notional_or_send_nothing(min_notional: str, quantities: list[str]) -> None:
    bot = Bot()
    text = f"NOTIONAL_TOO_SMALL: the order's value is below the minimum (value 10.01 USD, limit {min_notional} USD)"
    bot.trader.on_message(parse(f"35=8|150=8|39=8|11={bot.enter(1).cl_ord_id}|58={text}"))
    bot.trader.enter(bot.market, FixSide.BUY, 1000, 10, FixTimeInForce.DAY)
    assert [order.quantity for order in bot.trader.take_requests()] == quantities


CONTRACT = BotInstrument("RAIN", (1, 2, 1, 0), 1000, price=95, volatility=3.0, size=100, max_price=100)


def trade_contract(strategy: Strategy = make_market) -> Bot:
    bot = Bot(strategy)
    bot.market = MarketModel(CONTRACT.limit_position(500), 1, 95)
    return bot


@pytest.mark.parametrize("strategy", [make_market, take_liquidity])
def test_orders_stay_within_a_contracts_prices_and_position_limit(strategy: Strategy) -> None:
    bot, prices = trade_contract(strategy), set()
    for _ in range(300):
        for request in bot.step():
            if isinstance(request, Cancel):
                bot.confirm(request)
            elif isinstance(request, NewOrderSingle):
                prices.add(float(str(request.price)))
                bot.fill(request)
                assert abs(bot.trader.positions["RAIN"]) <= 500
    assert min(prices) > 0 and max(prices) == 1


def reject(bot: Bot, order: Request, text: str) -> None:
    assert isinstance(order, NewOrderSingle)
    bot.trader.on_message(parse(f"35=8|150=8|39=8|11={order.cl_ord_id}|58={text}"))


def test_a_reject_reveals_the_position_of_an_earlier_run() -> None:
    bot = trade_contract()
    for _ in range(3):
        bot.trader.enter(bot.market, FixSide.SELL, 96, 10, FixTimeInForce.DAY)
    reject(
        bot, bot.trader.take_requests()[1], "POSITION_LIMIT: beyond the limit: short 405 with all open sells, limit 400"
    )
    assert (bot.trader.positions["RAIN"], bot.market.instrument.position_limit) == (-385, 400)


def test_a_lack_of_cash_halves_the_size_and_the_end_of_a_contract_pauses_the_bots() -> None:
    bot = trade_contract()
    first, second, third, *_ = bot.step()
    for order in (first, second):
        reject(bot, order, "INSUFFICIENT_CREDIT: no funds")
    assert bot.market.instrument.size == 5
    reject(bot, third, "CONTRACT_CLOSED: trading has ended")
    bot.market.advance(14)
    assert bot.market.is_paused
    bot.market.advance(1)
    assert not bot.market.is_paused
