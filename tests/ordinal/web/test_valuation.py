"""Prices, equity and PnL, the ranking and the leaderboard."""

import asyncio
import json
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

import pytest

from exchange.market_data.state import InstrumentState, MarketState
from exchange.records.trading.market_data import MarkChanged
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import InstrumentDelisted, ResultAnnounced
from exchange.records.trading.terms import Terms
from exchange.reference.venue_state import VenueState
from ordinal.api.admin_messages import Position, Standing, Valuation
from ordinal.api.ledger.responses import Balance
from ordinal.web.valuation import (
    Prices,
    find_prices,
    list_marks,
    list_results,
    rank_by_pnl,
    select_currency,
    sum_balances,
    value_balances,
)
from tests.kit.configs import write_demo
from tests.kit.operations import admin, administer
from tests.kit.records import instrument_defined, instrument_set
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_until

CENTS = (1, 2, 1, 0)


def traded(pair: str, price: str | None, volume: str = "1", since_listing: str = "1", **state: Any) -> InstrumentState:
    mark = MarkChanged(pair, time=1, price=price, volume=volume, traded=since_listing)
    base, quote = pair.split("/")
    return InstrumentState(
        "sym-1", instrument_defined(pair, max_order_qty=100, base_asset=base, quote_asset=quote), mark=mark, **state
    )


def price_all(*instruments: InstrumentState, **results: str) -> dict[str, Decimal]:
    """Return the prices in USD. A symbol that is repeated has moved to another partition."""
    markets = [MarketState("sym-1", {it.definition.symbol: it}) for it in instruments]
    return find_prices(list_marks(markets, {f"{name}/USD": it for name, it in results.items()}), "USD")


def balance(total: str, net_deposits: str) -> Balance:
    return Balance(total=total, held="0", reserved="0", available=total, credit_line="0", net_deposits=net_deposits)


def test_prices_follow_the_shortest_chain_and_then_the_most_volume() -> None:
    instruments = [
        traded("ALFA/USD", "11"), traded("ALFA/EUR", "1", "500"), traded("USD/EUR", "0.8", "10"),
        traded("EUR/USD", "900", "7"), traded("SAP/EUR", "20"), traded("NEW/USD", None), traded("SONY/JPY", "5"),
    ]  # fmt: skip
    assert select_currency(instruments[:4]) == "EUR"
    assert select_currency(instruments[:1] + instruments[2:4]) == "USD"
    assert price_all(*instruments) == {"USD": 1, "ALFA": 11, "EUR": Decimal("1.25"), "SAP": 25}


def test_a_moved_instrument_keeps_its_mark_until_it_has_traded_as_much_again() -> None:
    old = traded("JAR/USD", "700", "20", phase=TradingPhase.DELISTED)
    assert price_all(traded("JAR/USD", None), old)["JAR"] == 700
    assert price_all(traded("JAR/USD", "2000", "19", "19"), old)["JAR"] == 700
    assert price_all(traded("JAR/USD", "750", "5", "20"), old)["JAR"] == 750


def test_a_contract_with_a_result_is_worth_that_whatever_its_trades() -> None:
    prices = price_all(traded("JAR/USD", "700"), traded("RAIN/USD", None), JAR="0", RAIN="1")
    assert prices == {"USD": 1, "JAR": 0, "RAIN": 1}


@pytest.mark.parametrize("result", [ResultAnnounced("RAIN", "1", 1), InstrumentDelisted("RAIN", settlement_price="1")])
def test_a_result_is_secret_while_the_contract_can_trade(result: ResultAnnounced | InstrumentDelisted) -> None:
    venue = VenueState()
    venue.apply(instrument_set("RAIN", cash_settled=True, partition="sym-2"))
    venue.apply(result)
    markets = {"sym-1": MarketState("sym-1", {"RAIN": traded("RAIN/USD", "0.4", phase=TradingPhase.DELISTED)})}
    assert list_results(venue, markets) == {}  # it has moved, and the feed of its new partition is behind
    markets["sym-2"] = MarketState("sym-2", {"RAIN": traded("RAIN/USD", "0.4")})
    assert list_results(venue, markets) == {}
    for end in ({"terms": Terms(announced_price="1")}, {"phase": TradingPhase.DELISTED}):
        markets["sym-2"].instruments["RAIN"] = traded("RAIN/USD", "0.4", "1", "1", **end)
        assert list_results(venue, markets) == {"RAIN": "1"}


def test_deposits_are_not_pnl_and_an_asset_without_a_price_counts_as_zero() -> None:
    prices = Prices("USD", 2, {"USD": Decimal(1), "ALFA": Decimal("10.005")})
    balances = {
        "ALFA": balance("90", "100"), "GONE": balance("0", "0"), "NEW": balance("5", "5"),
        "USD": balance("110.00", "0.00"),
    }  # fmt: skip
    assert value_balances("ACME", balances, {}, prices) == Valuation(
        "ACME",
        currency="USD",
        equity="1010.45",
        net_deposits="1000.50",
        pnl="9.95",
        positions=[
            Position(
                asset="ALFA",
                quantity="90",
                net_deposits="100",
                price="10.005",
                value="900.45",
                collateral="0",
                available="90",
            ),
            Position(
                asset="NEW", quantity="5", net_deposits="5", price=None, value=None, collateral="0", available="5"
            ),
            Position(
                asset="USD",
                quantity="110.00",
                net_deposits="0.00",
                price="1",
                value="110.00",
                collateral="0",
                available="110.00",
            ),
        ],
    )
    assert sum_balances("ACME", balances, prices).unpriced == 1
    assert sum_balances("ACME", {"ALFA": balance("-0.0001", "0")}, prices).pnl == "0.00"
    assert sum_balances("ACME", {"USD": balance(f"{10**36}.01", f"{10**36}.00")}, prices).pnl == "0.01"


def test_equal_pnl_shares_a_rank() -> None:
    pnl = {"D": "-1.00", "C": "9.00", "B": "10.00", "A": "9.00"}
    ranked = rank_by_pnl(
        Standing(rank=0, participant=name, equity="", net_deposits="", pnl=text, unpriced=0)
        for name, text in pnl.items()
    )
    assert [(each.rank, each.participant) for each in ranked] == [(1, "B"), (2, "A"), (2, "C"), (4, "D")]


async def trade(venue: RunningVenue) -> None:
    acme, bolt, crux = [await venue.logged_on(name) for name in ("ACME-1", "BOLT-1", "CRUX-1")]
    for buyer, terms in ((acme, "40 BETA 9.90"), (crux, "50 BETA 10.10"), (bolt, "100 BETA 10.80")):
        await buyer.order("b", f"buy {terms}")
        await bolt.order(f"s{terms[0]}", f"sell {terms}")
        await buyer.until("|150=F|")
    for member in (acme, bolt, crux):
        await member.log_off()


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("valuation")
    config = write_demo(directory, market_data=True, clearing=True, layout="single")
    with running_venue(directory / "data", config) as running:
        running.output("ledger", "deposit", "ACME", "1005", "USD")
        running.output("ledger", "transfer", "ACME", "BOLT", "5", "USD")
        asyncio.run(trade(running))
        wait_until(lambda: running.http("/api/v1/operator/ranking")[1], lambda text: '"pnl":"8.00"' in text)
        yield running


@pytest.mark.long
def test_valuation_and_ranking_commands(venue: RunningVenue) -> None:
    assert administer(venue, "valuation", "ACME").splitlines() == [
        "asset  quantity  net_deposits  price   value  average_price   pnl",
        "BETA         40             0  10.10  404.00            9.9  8.00",
        "USD      604.00       1000.00      1  604.00              -     -",
        "equity 1008.00, net deposits 1000.00, PnL 8.00 USD",
    ]
    assert json.loads(administer(venue, "ranking", "--search", "bol", "--json")) == {
        "members": [
            {"rank": 3, "participant": "BOLT", "equity": "-3.00", "net_deposits": "5.00", "pnl": "-8.00", "unpriced": 0}
        ],
        "total": 1,
        "currency": "USD",
    }
    assert "members are shown; pass --all" in admin(venue, "ranking", "--limit", "1")[1]
    assert "are shown" not in admin(venue, "ranking", "--limit", "1", "--all")[1]
    assert admin(venue, "valuation", "@fees")[0] == 2


@pytest.mark.long
def test_leaderboard_has_only_public_members_ranked_among_themselves(venue: RunningVenue) -> None:
    def wait_for(total: int, query: str = "") -> object:
        def read() -> dict[str, object]:
            return json.loads(venue.http(f"/api/v1/leaderboard{query}")[1])

        return wait_until(read, lambda body: body["total"] == total)["members"]

    assert wait_for(0) == []
    assert admin(venue, "leaderboard", "show", "ACME", "NONE")[0] == 2
    administer(venue, "leaderboard", "show")
    assert wait_for(3, "?limit=1") == [{"rank": 1, "participant": "ACME", "pnl": "8.00"}]
    administer(venue, "leaderboard", "hide", "ACME")
    assert wait_for(2, "?offset=1") == [{"rank": 2, "participant": "BOLT", "pnl": "-8.00"}]
