"""The last trade price survives new units, a delisting and a move to another partition."""

from decimal import Decimal

import pytest

from exchange.records.trading.reference_data import InstrumentDelisted
from exchange.records.trading.rules import Rules
from tests.exchange.matching.auction_venue import Venue, stream_of
from tests.kit.records import amend_trade, bust_trade, instrument_set, new_order, participant_set
from tests.kit.symbol_partition import BUY, LIMIT, MARKET, SELL, EmptyPartition

CENT, HALF = (1, 2, 1, 0), (50, 2, 1, 0)


class Book(Venue):
    """ALFA with a price protection of 5 %, in prices instead of ticks."""

    def __init__(self, is_listed=True, **keys):
        EmptyPartition.__init__(self)
        self.restarts = True
        for name in ("ACME", "BOLT"):
            self.send("refdata", participant_set(name))
        if is_listed:
            self.list(CENT, **keys)

    def list(self, units, halted=False, **keys):
        self.units = units
        self.send("refdata", instrument_set("ALFA", units, 1_000, halted=halted, price_protection="5%", **keys))
        self.set_phase("CONTINUOUS")

    def enter(self, name, side, price):
        ticks = price and int(Decimal(price) * 100 / self.units[0])
        order_type = LIMIT if price else MARKET
        order = new_order(
            f"{name}{self.next_position}", side, quantity=1, price=ticks, order_type=order_type, units=self.units
        )
        return [it.split()[0] for it in self.send(stream_of(name), order)]

    def trade(self, price):
        self.enter("A", BUY, price)
        assert self.enter("b", SELL, price) == ["Accepted", "Trade"]
        return self.next_position - 1

    def move_to(self, target, units=CENT, **keys):
        self.send("refdata", InstrumentDelisted("ALFA", moved_to="sym-2"))
        self.export_to(target)
        target.list(units, halted=True, **keys)

    def export_to(self, target):
        target.send("moved-orders", self.matcher.export_last_price("ALFA"))

    @property
    def reference_price(self):
        ticks = self.matcher.instruments["ALFA"].reference.price
        return ticks and f"{Decimal(ticks * self.units[0]).scaleb(-2):f}"


def change_tick(book):
    book.list(HALF)
    return book


def change_lot(book):
    book.list((1, 2, 10, 0))
    return book


def list_again(book):
    book.send("refdata", InstrumentDelisted("ALFA"))
    return change_tick(book)


def move(book):
    book.move_to(target := Book(is_listed=False), HALF)
    return target


@pytest.mark.parametrize("change", [change_tick, change_lot, list_again, move])
def test_market_sell_is_protected_from_an_absurd_bid_after_a_change(change):
    book = Book()
    book.trade("60000")
    book = change(book)
    book.enter("A", BUY, "0.50")
    book.enter("A", BUY, "56999.50")
    assert book.enter("b", SELL, None) == ["Accepted", "MARKET_REMAINDER"]
    book.enter("A", BUY, "57000")
    assert book.enter("b", SELL, None) == ["Accepted", "Trade"]


def test_rules_of_2_0_forget_the_last_price():
    book = Book()
    book.set_rules(Rules.RELEASE_2_0)
    book.trade("60000")
    assert change_tick(book).reference_price is None
    book.send("refdata", InstrumentDelisted("ALFA", moved_to="sym-2"))
    assert book.matcher.export_last_price("ALFA") is None


@pytest.mark.parametrize(("price", "rounded"), [("100.24", "100.00"), ("100.25", "100.50"), ("0.01", "0.50")])
def test_last_price_is_rounded_to_the_new_tick_but_not_for_good(price, rounded):
    book = Book()
    book.trade(price)
    assert change_tick(book).reference_price == rounded
    book.list(CENT)
    assert book.reference_price == price


def test_last_price_is_forgotten_with_its_assets():
    book, target = Book(), Book(is_listed=False)
    book.trade("100")
    book.move_to(target, quote="EUR")
    book.list(CENT, quote="EUR")
    assert (book.reference_price, target.reference_price) == (None, None)


def test_band_is_wide_around_the_last_price_after_a_change():
    book = Book(price_band="5")
    book.trade("100")
    book.list(HALF, price_band="5")
    assert (book.enter("b", SELL, "79.50"), book.enter("b", SELL, "80")) == (["PRICE_OUTSIDE_BAND"], ["Accepted"])


@pytest.mark.parametrize("is_moved", [False, True])
@pytest.mark.parametrize(
    ("before", "after", "expected"), [("90", "90", "100.00"), ("90", "95", "95.00"), ("80", "80", "80.00")]
)
def test_only_a_new_or_unconfirmed_reference_price_overrules_the_last_price(before, after, expected, is_moved):
    book = target = Book(reference_price="90")
    book.trade("100")
    book.list(CENT, reference_price=before)
    if is_moved:
        book.move_to(target := Book(is_listed=False), HALF, reference_price=after)
    else:
        book.list(HALF, reference_price=after)
    assert target.reference_price == expected


def test_bust_and_correction_reach_the_trades_in_an_earlier_tick():
    book = Book()
    first, second = book.trade("100"), book.trade("10")
    third = change_tick(book).trade("20")
    prices = []
    for command in (bust_trade(third), bust_trade(second), amend_trade(first, price="101.01"), bust_trade(first)):
        book.send("operator", command)
        prices.append(book.reference_price)
    assert prices == ["10.00", "100.00", "101.00", None]


def test_bust_in_the_old_partition_reaches_the_new_one_until_that_has_a_trade():
    book = Book()
    first, second = book.trade("100"), book.trade("10")
    target = move(book)
    book.send("operator", bust_trade(second))
    book.export_to(target)
    assert target.reference_price == "100.00"
    third = target.trade("105")
    book.send("operator", amend_trade(first, price="99"))
    book.export_to(target)
    assert target.reference_price == "105.00"
    target.send("operator", bust_trade(third))
    assert target.reference_price == "99.00"


def test_partition_that_was_left_last_has_the_last_price():
    first, second, third = Book(), Book(is_listed=False), Book(is_listed=False)
    first.trade("100")
    first.move_to(second)
    second.trade("110")
    second.send("refdata", InstrumentDelisted("ALFA", moved_to="sym-3"))
    for source in (second, first):
        source.export_to(third)
    third.list(CENT, halted=True)
    assert third.reference_price == "110.00"
    third.move_to(first)
    assert first.reference_price == "110.00"
