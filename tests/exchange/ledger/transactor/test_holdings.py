"""The average price and the PnL of a position, from a transactor's state to the valuation."""

from decimal import Decimal
from itertools import count

import pytest
from msgspec.structs import astuple, replace

from exchange.ledger.service.queries import LedgerQueries
from exchange.records.ledger.operations import DefineAsset, Deposit, Withdrawal
from exchange.records.ledger.trades import SettleContract, TradeBusted, TradeCorrected, TradeExecuted
from exchange.records.trading.entities import Token
from exchange.records.trading.rules import LATEST_RULES, RULES, Rules
from ordinal.api.admin_messages import Position
from ordinal.api.ledger.presenter import Presenter
from ordinal.web.valuation import Prices, value_balances
from tests.kit.clearing_partition import TRADE, TRADES, funded
from tests.kit.records import instrument_set


class Desk:
    """ACME trades ALFA with BOLT. The mark is 120 USD, and 1 EUR is 2 USD."""

    def __init__(self, rules: int = LATEST_RULES) -> None:
        self.partition = funded(rules, ACME=1_000_000)
        self.partition.set_limit("remembered_trades", 100)
        self.partition.submit(DefineAsset("ALFA", 0))
        self.marks = {"USD": Decimal(1), "ALFA": Decimal(120), "EUR": Decimal(2)}
        self._causes = count(1)

    def trade(self, quantity: int, price: int, **changes: object) -> TradeExecuted:
        """Buy or, for a negative quantity, sell."""
        sides = {"buyer": "BOLT", "seller": "ACME"} if quantity < 0 else {}
        terms = {"cause": next(self._causes), "quantity": abs(quantity), "price": price * 100}
        trade = replace(TRADE, **terms | sides | changes)
        self.partition.put(TRADES, trade)
        return trade

    def amend(self, schema: type[TradeBusted | TradeCorrected], trade: TradeExecuted, **changes: int) -> None:
        assert not self.partition.put(TRADES, schema(*astuple(replace(trade, **changes))))[0].status

    def read(self, account: str = "ACME", asset: str = "ALFA") -> str:
        """Restart, and return the quantity, the average price, and the unrealized, realized and whole PnL."""
        position = self._value(account)[asset]
        fields = position.quantity, position.average_price, position.unrealized_pnl, position.realized_pnl, position.pnl
        return " ".join(it or "-" for it in fields)

    def _value(self, account: str) -> dict[str, Position]:
        self.partition.restart()
        queries = LedgerQueries(self.partition.transactor.ledger.state, _read_nothing)
        presenter = Presenter(queries.scales, {}, Token(name="operator", role="administrator"))
        balances = presenter.present_balances(queries.balances(account))
        holdings = {asset: presenter.present_holding(asset, it) for asset, it in queries.holdings(account).items()}
        valuation = value_balances(account, balances, holdings, Prices("USD", 2, self.marks))
        positions = {it.asset: it for it in (*valuation.positions, *valuation.closed_positions)}
        if None not in (parts := [positions[it].pnl if it in positions else None for it in holdings]):
            assert sum(Decimal(it or 0) for it in parts) == Decimal(valuation.pnl)
        return positions


async def _read_nothing(first: int) -> list[bytes]:
    raise AssertionError("a valuation must not read the log")


def test_average_follows_increases_and_starts_again_at_a_reversal() -> None:
    desk = Desk()
    for quantity, price, expected in (
        (10, 100, "10 100 200.00 0.00 200.00"),
        (20, 110, "30 106.66666667 400.00 0.00 400.00"),
        (-15, 130, "15 106.66666667 200.00 350.00 550.00"),
        (-20, 140, "-5 140 100.00 850.00 950.00"),
        (-5, 150, "-10 145 250.00 850.00 1100.00"),
        (10, 146, "0 - 0.00 840.00 840.00"),
    ):
        desk.trade(quantity, price)
        assert desk.read() == expected
    assert desk.read("BOLT") == "0 - 0.00 -840.00 -840.00"


def test_fees_are_realized_and_neither_a_self_trade_nor_a_deposit_changes_the_average() -> None:
    desk = Desk()
    desk.trade(10, 100, buyer_fee=150, seller_fee=-50, fee_decimals=2)
    assert (desk.read(), desk.read("BOLT")) == ("10 100 200.00 -1.50 198.50", "-10 100 -200.00 0.50 -199.50")
    own = desk.trade(50, 900, seller="ACME", buyer_fee=100, seller_fee=100, fee_decimals=2)
    desk.partition.submit(Deposit("ACME", "ALFA", 100))
    desk.partition.submit(Withdrawal("ACME", "ALFA", 3))
    assert desk.read() == "107 100 200.00 -3.50 196.50"
    desk.amend(TradeBusted, own)
    assert desk.read() == "107 100 200.00 -1.50 198.50"


def test_bust_and_correction_restate_the_later_trades() -> None:
    desk = Desk()
    first, second = desk.trade(10, 100, buyer_fee=100, fee_decimals=2), desk.trade(10, 110)
    desk.trade(-15, 130)
    desk.amend(TradeCorrected, second, price=9_000, quantity=6)
    assert desk.read() == "1 96.25 23.75 505.25 529.00"
    desk.amend(TradeBusted, first)
    assert (desk.read(), desk.read("BOLT")) == ("-9 130 90.00 240.00 330.00", "9 130 -90.00 -240.00 -330.00")


def test_bust_of_an_old_trade_leaves_the_average_unknown_until_the_position_reverses() -> None:
    desk = Desk()
    trades = [desk.trade(1, 100 + number) for number in range(20)]
    assert len(desk.partition.transactor.ledger.state.holdings["ACME"]["ALFA"].recent) == 10
    desk.amend(TradeBusted, trades[10])
    assert desk.read() == "19 109.47368421 200.00 0.00 200.00"
    desk.amend(TradeBusted, trades[9])
    assert desk.read() == "18 - - - 189.00"
    desk.trade(-20, 125)
    assert desk.read() == "-2 125 10.00 279.00 289.00"


def test_settlement_realizes_the_position_also_after_a_later_bust() -> None:
    desk = Desk()
    for record in (DefineAsset("RAIN", 0), instrument_set("RAIN", cash_settled=True)):
        desk.partition.put("refdata", record)
    first, _ = (desk.trade(10, price, base="RAIN", symbol="RAIN") for price in (100, 110))
    assert desk.read(asset="RAIN") == "20 105 - 0.00 -"  # it has no mark
    desk.partition.put(TRADES, SettleContract("RAIN", 130, 0))
    desk.partition.tick()
    assert desk.read(asset="RAIN") == "0 - 0.00 500.00 500.00"
    desk.amend(TradeBusted, first)
    desk.partition.tick()
    assert desk.read(asset="RAIN") == "0 - 0.00 200.00 200.00"


def test_average_is_in_the_quote_asset_and_unknown_if_there_are_two() -> None:
    desk = Desk()
    desk.trade(10, 50, quote="EUR")
    assert desk.read() == "10 50 200.00 0.00 200.00"
    desk.trade(1_000, 3, base="EUR", symbol="EUR/USD")
    assert desk.read(asset="EUR") == "500.00 - - - -1000.00"  # some of it has paid for ALFA
    desk.trade(10, 110)
    assert desk.read() == "20 - - - 300.00"


@pytest.mark.parametrize(("earlier", "expected"), [(10, "15 - - - -"), (0, "5 110 50.00 0.00 50.00")])
def test_trades_of_release_1_0_have_no_known_cost(earlier: int, expected: str) -> None:
    desk = Desk(Rules.RELEASE_1_0)
    desk.partition.submit(Deposit("ACME", "ALFA", 1))
    desk.partition.submit(Withdrawal("ACME", "ALFA", 1))
    if earlier:
        desk.trade(earlier, 100)
    assert not desk.partition.transactor.ledger.state.holdings
    desk.partition.set_limit(RULES, LATEST_RULES)
    desk.trade(5, 110)
    assert desk.read() == expected
    desk.trade(-earlier - 6, 125)
    assert desk.read().startswith("-1 125 5.00 ")
