"""Prices, equity and PnL, the ranking and the leaderboard."""

import asyncio
import json
from collections.abc import Iterator
from decimal import Decimal

import pytest

from ordinal.client.admin_messages import Position, Standing, Valuation
from ordinal.exchange.market_data.state import InstrumentState
from ordinal.exchange.records.trading.market_data import InstrumentDefined, PublicTrade
from ordinal.gateway.ledger_api.responses import Balance
from ordinal.web.valuation import Prices, find_prices, rank_by_pnl, select_currency, sum_balances, value_balances
from tests.kit.configs import write_demo
from tests.kit.operations import admin, administer
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_until

CENTS = (1, 2, 1, 0)


def traded(pair: str, cents: int | None, time: int = 1) -> InstrumentState:
    instrument = InstrumentState("sym-1", InstrumentDefined(pair, CENTS, 100, None, *pair.split("/")))
    if cents is not None:
        instrument.summary.add([PublicTrade(1, 1, time, cents, 1, None, CENTS)])
    return instrument


def balance(total: str, net_deposits: str) -> Balance:
    return Balance(total=total, held="0", reserved="0", available=total, credit_line="0", net_deposits=net_deposits)


def test_prices_follow_the_shortest_chain_and_then_the_latest_trade() -> None:
    instruments = [
        traded("ALFA/USD", 1100, time=3), traded("ALFA/USD", 1000, time=2), traded("ALFA/EUR", 100, time=4),
        traded("USD/EUR", 80), traded("SAP/EUR", 2000), traded("NEW/USD", None), traded("SONY/JPY", 500),
    ]  # fmt: skip
    assert select_currency(instruments[:4]) == "EUR"
    assert select_currency(instruments[:3]) == "USD"
    assert find_prices(instruments, "USD") == {"USD": 1, "ALFA": 11, "EUR": Decimal("1.25"), "SAP": 25}


def test_deposits_are_not_pnl_and_an_asset_without_a_price_counts_as_zero() -> None:
    prices = Prices("USD", 2, {"USD": Decimal(1), "ALFA": Decimal("10.005")})
    balances = {
        "ALFA": balance("90", "100"), "GONE": balance("0", "0"), "NEW": balance("5", "5"),
        "USD": balance("110.00", "0.00"),
    }  # fmt: skip
    assert value_balances("ACME", balances, prices) == Valuation(
        "ACME", "USD", "1010.45", "1000.50", "9.95",
        [
            Position("ALFA", "90", "100", "10.005", "900.45"), Position("NEW", "5", "5", None, None),
            Position("USD", "110.00", "0.00", "1", "110.00"),
        ],
    )  # fmt: skip
    assert sum_balances("ACME", balances, prices).unpriced == 1
    assert sum_balances("ACME", {"ALFA": balance("-0.0001", "0")}, prices).pnl == "0.00"
    assert sum_balances("ACME", {"USD": balance(f"{10**36}.01", f"{10**36}.00")}, prices).pnl == "0.01"


def test_equal_pnl_shares_a_rank() -> None:
    pnl = {"D": "-1.00", "C": "9.00", "B": "10.00", "A": "9.00"}
    ranked = rank_by_pnl(Standing(0, name, "", "", text, 0) for name, text in pnl.items())
    assert [(each.rank, each.participant) for each in ranked] == [(1, "B"), (2, "A"), (2, "C"), (4, "D")]


async def trade(venue: RunningVenue) -> None:
    acme, bolt, crux = [await venue.logged_on(name) for name in ("ACME-1", "BOLT-1", "CRUX-1")]
    for buyer, terms in ((acme, "40 BETA 9.90"), (crux, "1 BETA 10.10")):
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


def test_valuation_and_ranking_commands(venue: RunningVenue) -> None:
    assert administer(venue, "valuation", "ACME").splitlines() == [
        "asset  quantity  net_deposits  price   value",
        "BETA         40             0  10.10  404.00",
        "USD      604.00       1000.00      1  604.00",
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
