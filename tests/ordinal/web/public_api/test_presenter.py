"""Candles of the intervals that the feed does not store, and the encoding of updates."""

import asyncio
import json
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, get_args

import msgspec
import pytest
from msgspec.structs import astuple

from exchange.fairness.turns import Share, get_turns
from exchange.market_data.backlog import SharedOutput
from exchange.market_data.state import DisplayedLevel, MarketState
from exchange.market_data.updates import apply_records
from exchange.records.trading.bands import AuctionEnd, Band, BandRejects
from exchange.records.trading.market_data import (
    BandChanged,
    BookChanged,
    IndicationChanged,
    InstrumentRedefined,
    OpenInterestChanged,
    PhaseChanged,
    PublicTradeAmended,
    TermsChanged,
    TradingDayStarted,
)
from exchange.records.trading.order_entry import Side
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import InstrumentDelisted
from exchange.records.trading.terms import Terms
from exchange.reference.venue_state import VenueState
from ordinal.api.public_messages import Candle, Interval, Status, Subscribe
from ordinal.web.public_api.presenter import MarketPresenter, present_phase
from ordinal.web.public_api.ranges import PageQuery, Place, present_latest_candles
from ordinal.web.public_api.subscriptions import (
    FRAGMENT_BYTES,
    Pace,
    WebSocketSubscriber,
    assign_to_queue,
    send_heartbeats,
    send_updates,
)
from ordinal.web.public_api.whole_books import WholeBooks
from tests.kit.records import book_changed, instrument_defined, instrument_set, public_trade

UNITS = (1, 0, 1, 0)


class Session(WebSocketSubscriber):
    """Reads at once. `sent` gets each message other than a reply."""

    def __init__(self, sent: list[bytes], address: str = "") -> None:
        super().__init__(SharedOutput(), lambda: sent.extend(self.read()), 1, address)

    def handle(self, request: Any, market: MarketPresenter) -> Callable[[], bytes]:
        encode = super().handle(request, market)
        self.backlog.clear()
        next(self._sequences)  # that of the reply
        return lambda: b"{%b}" % encode()

    def read(self) -> Iterator[bytes]:
        message = b""
        for frame in iter(self.pop, None):
            message = frame.data if frame.is_first else message + frame.data
            if frame.is_last:
                yield message


def trade(second: int, price: int) -> BookChanged:
    time = second * 10**9
    return book_changed(
        "ALFA",
        cause=second,
        time=time,
        trade=public_trade(cause=second, number=0, time=time, price=price, quantity=2, aggressor=Side.BUY, units=UNITS),
    )


def build_market(*records: BookChanged | TradingDayStarted) -> MarketPresenter:
    state = MarketState("sym-1")
    apply_records(state, (instrument_defined("ALFA", units=UNITS), *records))
    return MarketPresenter(state.instruments, {"sym-1": state}, ())


def list_latest(market: MarketPresenter, interval: Interval) -> list[Candle]:
    return present_latest_candles(
        market, PageQuery("ALFA", interval, start=0, before=Place(10**20), limit=1_000)
    ).candles


def test_longer_candles_are_merged_from_shorter_ones() -> None:
    market = build_market(trade(5, 10), trade(6, 14), trade(7, 8), trade(9, 11), trade(20, 12))
    assert list(map(astuple, list_latest(market, "5s"))) == [
        ("1970-01-01T00:00:05.000000Z", "10", "14", "8", "11", "8", 4),
        ("1970-01-01T00:00:20.000000Z", "12", "12", "12", "12", "2", 1),
    ]


def test_partly_dropped_candle_is_omitted() -> None:
    market = build_market(*(trade(second, 10) for second in range(902)))
    first = list_latest(market, "5s")[0]
    assert (first.start, first.trades) == ("1970-01-01T00:00:05.000000Z", 5)


def test_candles_ahead_of_the_last_trade_are_omitted() -> None:
    market = build_market(trade(5, 10), trade(10**7, 11), trade(6, 12))
    assert [candle.close for candle in list_latest(market, "1s")] == ["10", "12"]


def test_instrument_snapshot_and_update_have_the_closing_prices() -> None:
    market, sent = build_market(trade(5, 10), TradingDayStarted(6 * 10**9), trade(7, 11)), []
    session = Session(sent)
    snapshot = json.loads(session.handle(Subscribe("ALFA"), market)())
    assert (snapshot["previous_close"], snapshot["close"]) == ("10", None)
    closed = PhaseChanged("ALFA", 8, 0, TradingPhase.CLOSED)
    send_updates([session], apply_records(market.partitions["sym-1"], [closed]), market, SharedOutput())
    assert [(update["previous_close"], update["close"]) for update in map(json.loads, sent)] == [("10", "11")]
    instrument = market.get_presenter("ALFA").present_instrument()
    assert (instrument.previous_close, instrument.close) == ("10", "11")


def test_new_trading_day_clears_the_statistics_of_subscribers() -> None:
    market, sent = build_market(trade(5, 10)), []
    session = Session(sent)
    assert json.loads(session.handle(Subscribe("ALFA"), market)())["statistics"]["last"] == "10"
    send_updates(
        [session], apply_records(market.partitions["sym-1"], [TradingDayStarted(10**10)]), market, SharedOutput()
    )
    assert list(map(json.loads, sent)) == [
        {
            "sequence": 2, "type": "update", "symbol": "ALFA", "book_sequence": 2, "previous_book_sequence": 1,
            "position": 6, "time": "1970-01-01T00:00:10.000000Z", "status": "continuous", "changes": [], "trades": [],
            "amended_trades": [], "statistics": None, "close": None, "previous_close": "10", "indication": None,
            "closes_at": None, "open_interest": None, "announced_price": None, "settles_at": None,
            "settlement_price": None, "status_reason": None, "band": None, "auction_end": None,
        }
    ]  # fmt: skip


def test_update_has_the_phase_the_indication_and_busted_trades() -> None:
    market, sent = build_market(trade(5, 10)), []
    session = Session(sent)
    session.handle(Subscribe("ALFA"), market)
    for record in (
        PhaseChanged("ALFA", 6, 0, TradingPhase.CLOSING_AUCTION),
        IndicationChanged("ALFA", cause=7, time=0, price=11, volume=30, imbalance=5, imbalance_side=Side.SELL),
        PublicTradeAmended(
            "ALFA",
            cause=8,
            time=0,
            trade=public_trade(cause=5, number=0, time=5 * 10**9, price=10, quantity=0, units=UNITS),
            candles={},
            statistics=None,
            previous_close=None,
            earlier_trade=None,
        ),
    ):
        send_updates([session], apply_records(market.partitions["sym-1"], [record]), market, SharedOutput())
    phase, indicated, busted = map(json.loads, sent)
    assert (phase["status"], phase["indication"]) == ("closing_auction", None)
    assert indicated["indication"] == {"price": "11", "volume": "30", "imbalance": "5", "imbalance_side": "sell"}
    assert busted["amended_trades"] == [
        {"id": "sym-1-5-T0", "time": "1970-01-01T00:00:05.000000Z", "price": "10", "quantity": "0", "aggressor": None}
    ]
    assert (busted["statistics"], market.get_presenter("ALFA").present_trades(10).trades) == (None, [])


def test_every_message_has_the_band_and_the_end_of_an_auction() -> None:
    market, sent = build_market(), []
    session = Session(sent)
    session.handle(Subscribe("ALFA"), market)
    wide, end = (
        Band(UNITS, lowest=80, highest=120, rejects=BandRejects.NOTHING, follows_bps=None, max_price=None),
        AuctionEnd(60 * 10**9, is_extended=True),
    )
    for records in (
        [
            BandChanged(
                "ALFA",
                cause=4,
                time=0,
                band=Band(UNITS, lowest=95, highest=105, rejects=BandRejects.OUTSIDE, follows_bps=500, max_price=106),
                auction_end=None,
            )
        ],
        [trade(5, 104)],
        [
            PhaseChanged("ALFA", 6, 0, TradingPhase.VOLATILITY_AUCTION),
            BandChanged("ALFA", cause=6, time=0, band=wide, auction_end=end),
        ],
    ):
        send_updates([session], apply_records(market.partitions["sym-1"], records), market, SharedOutput())
    in_auction = (
        {"low": "80", "high": "120", "rejects": "nothing"},
        {"time": "1970-01-01T00:01:00.000000Z", "extended": True},
    )
    assert [(it["band"], it["auction_end"]) for it in map(json.loads, sent)] == [
        ({"low": "95", "high": "105", "rejects": "outside"}, None),
        ({"low": "99", "high": "106", "rejects": "outside"}, None),
        in_auction,
    ]
    presenter = market.get_presenter("ALFA")
    for message in (presenter.present_instrument(), presenter.present_book(1), presenter.present_snapshot(1)):
        assert msgspec.to_builtins((message.band, message.auction_end)) == in_auction


def test_every_phase_is_a_documented_status() -> None:
    assert set(map(present_phase, TradingPhase)) == set(get_args(Status))


async def test_whole_book_is_presented_in_slices_as_of_one_moment() -> None:
    market, session = build_market(), Session([])
    asks, request = market.instruments["ALFA"].asks, Subscribe("ALFA", 0)
    for price in range(1, 2_501):
        asks.set(DisplayedLevel(price, 1, 1))
    share = Share(get_turns().authenticated.find_peer("ana"))
    async with WholeBooks(lambda: market).open_market(request, "127.0.0.1", share) as opened:
        encode_reply = session.handle(request, opened)
        assert opened.later
        asyncio.get_running_loop().call_soon(asks.set, DisplayedLevel(2_500, 0, 0))
    assert len(asks.prices) == 2_499
    assert [int(level["price"]) for level in json.loads(encode_reply())["asks"]] == [*range(1, 2_501)]


def test_update_follows_each_step_in_the_life_of_a_contract() -> None:
    market, sent = build_market(), []
    session = Session(sent)
    session.handle(Subscribe("ALFA"), market)()
    for record in (
        TermsChanged("ALFA", 1, Terms(closes_at=10**9)),
        OpenInterestChanged("ALFA", 2, "7"),
        TermsChanged("ALFA", 3, Terms(announced_price="0", settles_at=2 * 10**9)),
        TermsChanged("ALFA", 4, Terms(announced_price="0")),
        TermsChanged("ALFA", 5, Terms(settlement_price="1")),
    ):
        send_updates([session], apply_records(market.partitions["sym-1"], [record]), market, SharedOutput())
    keys = "book_sequence", "closes_at", "open_interest", "announced_price", "settles_at", "settlement_price"
    assert [[update[key] for key in keys] for update in map(json.loads, sent)] == [
        [1, "1970-01-01T00:00:01.000000Z", None, None, None, None],
        [2, "1970-01-01T00:00:01.000000Z", "7", None, None, None],
        [3, None, "7", "0", "1970-01-01T00:00:02.000000Z", None],
        [4, None, "7", "0", None, None],
        [5, None, "0", None, None, "1"],
    ]


@pytest.mark.parametrize(("partition", "price"), [("sym-1", "1"), ("sym-2", None)])
def test_the_partition_that_a_contract_has_left_does_not_reveal_its_result(partition: str, price: str | None) -> None:
    venue = VenueState()
    venue.apply(instrument_set("ALFA", cash_settled=True, partition=partition))
    venue.apply(InstrumentDelisted("ALFA", settlement_price="1"))
    market = build_market()._replace(venue=venue)
    market.instruments["ALFA"].enter_phase(TradingPhase.DELISTED)
    assert market.get_presenter("ALFA").present_instrument().settlement_price == price


@pytest.mark.long
def test_costly_subscribers_miss_an_update_and_all_others_get_it() -> None:
    market, sent = build_market(), list[bytes]()
    for price in range(100, 1_100):
        market.instruments["ALFA"].asks.set(DisplayedLevel(price, 1, 1))

    def subscribe(address: str, depth: int) -> WebSocketSubscriber:
        subscriber = Session(sent, address)
        subscriber.handle(Subscribe("ALFA", depth), market)
        return subscriber

    costly = [subscribe("10.0.0.1", depth) for depth in range(800, 1_000)]
    same_address = [subscribe("10.0.0.1", depth) for depth in (0, 10) for _ in range(250)]
    other_address = subscribe("10.0.0.2", 1_000)
    updates = apply_records(market.partitions["sym-1"], [trade(5, 10)])
    missed = send_updates([*costly, *same_address, other_address], updates, market, SharedOutput())
    assert (len(missed), set(missed) <= set(costly)) == (113, True)
    assert [[each["price"] for each in json.loads(update)["trades"]] for update in sent] == [["10"]] * 588


def test_many_trades_continue_in_further_updates_and_amendments_come_last() -> None:
    market, sent = build_market(), list[bytes]()
    session = Session(sent)
    session.handle(Subscribe("ALFA"), market)
    trades = [trade(second, 10) for second in range(1, 1_001)]
    bust = PublicTradeAmended(
        "ALFA",
        cause=2_000,
        time=0,
        trade=public_trade(cause=5, number=0, time=5 * 10**9, price=10, quantity=0, units=UNITS),
        candles={},
        statistics=None,
        previous_close=None,
        earlier_trade=None,
    )
    send_updates([session], apply_records(market.partitions["sym-1"], [*trades, bust]), market, SharedOutput())
    keys = ("sequence", "previous_book_sequence", "book_sequence")
    assert [(*map(it.get, keys), len(it["trades"]), len(it["amended_trades"])) for it in map(json.loads, sent)] == [
        (2, 0, 1_001, 500, 0),
        (3, 1_001, 1_001, 500, 0),
        (4, 1_001, 1_001, 0, 1),
    ]


def test_heartbeat_overtakes_whole_messages_and_calls_late_books_stale() -> None:
    market, subscriber = build_market(), WebSocketSubscriber(SharedOutput(), lambda: None, 1)

    def pass_seconds(count: int) -> None:
        for _ in range(count):
            subscriber.backlog.count_second(True, 0, 0)
            send_heartbeats([subscriber], market, 0)

    subscriber.handle(Subscribe("ALFA"), market)
    subscriber.send(b'"type":"long","text":"%b"' % (b"x" * FRAGMENT_BYTES))
    subscriber.send(b'"type":"short"')
    frames = [subscriber.pop(), subscriber.pop()]
    pass_seconds(3)
    frames += iter(subscriber.pop, None)
    pass_seconds(1)
    frames += iter(subscriber.pop, None)
    lines = b"".join(frame.data + b"\n" * frame.is_last for frame in frames).splitlines()
    assert [(it["sequence"], it["type"], it.get("stale_symbols")) for it in map(json.loads, lines)] == [
        (1, "snapshot", None),
        (2, "long", None),
        (3, "heartbeat", ["ALFA"]),
        (4, "short", None),
        (5, "heartbeat", []),
    ]


def test_book_stays_stale_until_the_updates_of_its_recovery_are_sent() -> None:
    market, subscriber = build_market(), WebSocketSubscriber(SharedOutput(), lambda: None, 1)

    def read_heartbeat(market: MarketPresenter) -> list[str]:
        subscriber.send(b'"type":"update"')
        send_heartbeats([subscriber], market, 0)
        return json.loads(subscriber.pop().data)["stale_symbols"]

    subscriber.handle(Subscribe("ALFA"), market)
    assert read_heartbeat(MarketPresenter(market.instruments, {}, ("sym-1",))) == ["ALFA"]
    list(iter(subscriber.pop, None))
    assert [read_heartbeat(market), read_heartbeat(market)] == [["ALFA"], ["ALFA"]]
    list(iter(subscriber.pop, None))
    assert read_heartbeat(market) == []


def change_bid(cause: int, price: int, quantity: int) -> BookChanged:
    return book_changed("ALFA", cause=cause, time=cause, levels=((Side.BUY, price, quantity, min(quantity, 1)),))


class SlowSession:
    """Drives a slow subscription as the server does."""

    def __init__(self, *records: BookChanged) -> None:
        self.market, self.sent, self._pending = build_market(*records), [], []
        self.session = Session(self.sent)
        self.session.handle(Subscribe("ALFA", slow=True), self.market)

    def publish(self, *records: Any) -> None:
        for record in records:
            updates = apply_records(self.market.partitions["sym-1"], [record])
            send_updates([self.session], updates, self.market, SharedOutput())
            self._pending.append(updates["ALFA"])

    def end_interval(self) -> list[dict[str, Any]]:
        """Send the slow update, and return all messages since the previous one."""
        merged = {"ALFA": self._pending[0].merge(self._pending[1:])} if self._pending else {}
        send_updates([self.session], merged, self.market, SharedOutput(), Pace.SLOW)
        assign_to_queue([self.session], Pace.SLOW)
        messages, self.sent[:], self._pending = list(map(json.loads, self.sent)), [], []
        return messages


def test_slow_subscription_gets_the_net_changes_and_every_trade() -> None:
    slow = SlowSession(change_bid(1, 10, 5))
    slow.publish(change_bid(2, 9, 1))
    assert [update["book_sequence"] for update in slow.end_interval()] == [2]
    slow.publish(change_bid(3, 10, 7), trade(4, 11), change_bid(5, 8, 1), change_bid(6, 10, 5), change_bid(7, 8, 0))
    slow.publish(change_bid(8, 9, 0), trade(9, 12), PhaseChanged("ALFA", 10, 0, TradingPhase.HALTED))
    (update,) = slow.end_interval()
    assert [(change["action"], change["price"]) for change in update["changes"]] == [("delete", "9")]
    assert [each["price"] for each in update["trades"]] == ["11", "12"]
    assert (update["previous_book_sequence"], update["book_sequence"], update["status"]) == (2, 10, "halted")


def test_slow_subscription_gets_a_snapshot_after_a_change_of_the_tick_size() -> None:
    slow = SlowSession(change_bid(1, 10, 5))
    slow.end_interval()
    coarser = instrument_defined("ALFA", units=(5, 0, 1, 0))
    slow.publish(change_bid(2, 10, 0), InstrumentRedefined(coarser, 2, 2, TradingPhase.CONTINUOUS), change_bid(3, 3, 1))
    assert [(it["type"], it["bids"]) for it in slow.end_interval()] == [
        ("snapshot", [{"price": "15", "quantity": "1", "orders": 1}])
    ]


def test_address_with_most_subscriptions_is_served_in_a_queue_until_it_has_fewer() -> None:
    market = build_market()
    addresses = ["192.0.2.1"] * 5 + ["192.0.2.2", "192.0.2.3", "192.0.2.4"]
    subscribers = [WebSocketSubscriber(SharedOutput(), lambda: None, 1, address) for address in addresses]
    for subscriber in subscribers:
        subscriber.handle(Subscribe("ALFA"), market)
        list(iter(subscriber.pop, None))

    def list_served(pace: Pace) -> list[int]:
        send_updates(
            subscribers, apply_records(market.partitions["sym-1"], [trade(1, 10)]), market, SharedOutput(), pace
        )
        return [len(list(iter(subscriber.pop, None))) for subscriber in subscribers]

    assert assign_to_queue(subscribers, Pace.HEAVY)
    assert (list_served(Pace.PROMPT), list_served(Pace.HEAVY)) == ([0] * 5 + [1] * 3, [1] * 5 + [0] * 3)
    del subscribers[:4]
    assert not assign_to_queue(subscribers, Pace.HEAVY)
    assert list_served(Pace.PROMPT) == [1] * 4


def test_no_subscriber_is_always_served_first() -> None:
    market, served = build_market(), list[int]()
    subscribers = [WebSocketSubscriber(SharedOutput(), partial(served.append, depth), 1) for depth in (1, 10)]
    for subscriber, depth in zip(subscribers, (1, 10), strict=True):
        subscriber.handle(Subscribe("ALFA", depth), market)
    for second in range(40):
        send_updates(
            subscribers, apply_records(market.partitions["sym-1"], [trade(second, 10)]), market, SharedOutput()
        )
    assert set(served[::2]) == {1, 10}
