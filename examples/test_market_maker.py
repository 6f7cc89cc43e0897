"""Tests a bot against a temporary Ordinal venue: see docs/testing/test-exchange.md.

Install the fixture, copy this file and market_maker.py into your project, and run pytest.
"""

import pytest
from market_maker import MarketMaker

ALFA = {"symbol": "ALFA", "tick": "0.01", "lot": "1", "largest_order": 1000}
pytestmark = pytest.mark.ordinal(instruments=[ALFA], book=["buy 100 ALFA 19.50", "sell 100 ALFA 20.50"])


@pytest.fixture
def maker(ordinal_venue):
    return MarketMaker(ordinal_venue.open_client("MAKER", cancel_on_disconnect=True), "ALFA")


def list_quotes(maker):
    return sorted(f"{order.side} {order.open_quantity} @ {order.price}" for order in maker.client.list_orders())


def test_a_partial_fill_lowers_the_quotes(ordinal_venue, maker):
    maker.quote()
    assert list_quotes(maker) == ["buy 10 @ 19.95", "sell 10 @ 20.05"]

    ordinal_venue.open_client("TAKER").sell("ALFA", 4)  # another member trades in the real book
    maker.wait_for_change()
    assert list_quotes(maker) == ["buy 6 @ 19.95", "sell 10 @ 20.05"]

    maker.quote()
    assert list_quotes(maker) == ["buy 10 @ 19.94", "sell 10 @ 20.05"]


def test_a_rejected_quote_is_tried_again(ordinal_venue, maker, capsys):
    reject = {"do": "reject", "text": "INSUFFICIENT_CREDIT: out of cash"}
    ordinal_venue.set_rules([{"side": "buy", "nth": 1, "steps": [reject]}])
    maker.quote()
    assert list_quotes(maker) == ["sell 10 @ 20.05"]
    assert "rejected: INSUFFICIENT_CREDIT: out of cash" in capsys.readouterr().out

    maker.wait_for_change(timeout_s=0.1)
    maker.quote()
    assert list_quotes(maker) == ["buy 10 @ 19.95", "sell 10 @ 20.05"]


def test_it_quotes_again_after_a_restart_of_the_venue(ordinal_venue, maker):
    ordinal_venue.set_rules([{"side": "buy", "nth": 1, "steps": ["accept", "fill"]}])
    maker.quote()
    maker.quote()

    ordinal_venue.restart()
    maker.wait_for_change()
    assert list_quotes(maker) == []  # the lost connection has canceled them

    maker.quote()
    assert list_quotes(maker) == ["buy 10 @ 19.94", "sell 10 @ 20.04"]


def test_it_keeps_to_its_limit_when_it_starts_with_a_position(ordinal_venue, maker):
    maker.client.buy("ALFA", 47)
    again = MarketMaker(maker.client, "ALFA")
    again.quote()
    assert list_quotes(again) == ["buy 3 @ 19.90", "sell 10 @ 20.01"]
