"""The feed against the matcher's displayed book, for every order type and phase.

The orders are dense around one price, so that refills, stops, self-trades and auctions meet in single events.
"""

import random
from typing import Any

import pytest
from msgspec.structs import asdict

from exchange.market_data.decoder import MarketDataDecoder
from exchange.records.codec import encode
from exchange.records.trading.clock import MatcherHeartbeat
from exchange.records.trading.market_data import MarketDataRecord
from exchange.records.trading.operator_commands import (
    OPERATOR_PHASES,
    InstrumentHalted,
    InstrumentResumed,
)
from exchange.records.trading.order_entry import (
    OrderAttributes,
    OrderOptions,
    OrderType,
    SelfTradeMode,
    Side,
    TimeInForce,
)
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import LimitSet
from exchange.records.trading.trade_tape import Trade
from tests.exchange.market_data.market import Market
from tests.exchange.market_data.subscriber import book_of
from tests.kit.decoders import decode_snapshot, encode_snapshot
from tests.kit.records import (
    UNITS,
    amend_trade,
    cancel_order,
    instrument_set,
    new_order,
    order_attributes,
    participant_set,
    phase_set,
    replace_order,
)

pytestmark = pytest.mark.long

SECOND = 10**9


class RandomMarket(Market):
    """Restores the decoder and delivers heartbeats at random, also between the tape records of one input."""

    def __init__(self, seed: int) -> None:
        super().__init__()
        self.choice = random.Random(seed)
        self.trades: list[Trade] = []
        options = {
            "price_band_bps": 300,
            "protection_ticks": 5 if seed % 3 else None,
            "volatility_auction_s": seed % 2 or None,
        }
        self.put("refdata", instrument_set("ALFA", UNITS, 10_000, **options))
        self.put("refdata", LimitSet("remembered_trades", 100))
        for participant in ("ACME", "BOLT"):
            self.put("refdata", participant_set(participant))
        self.publish()

    def decode(self, stream: str, payload: bytes, position: int | None = None) -> list[MarketDataRecord]:
        records = super().decode(stream, payload, position)
        if self.choice.random() < 0.1:
            records += super().decode("heartbeat", encode(MatcherHeartbeat(1, self.now)))
        if self.choice.random() < 0.03:
            snapshot = decode_snapshot(encode_snapshot(self.decoder.snapshot()))
            self.decoder = MarketDataDecoder("sym-1")
            self.decoder.restore(snapshot)
        return records

    def step(self) -> list[Any]:
        """Sequence one random input, and return its tape records."""
        choice, instrument = self.choice, self.matcher.instruments["ALFA"]
        kind, live = choice.random(), list(instrument.orders())
        if kind < 0.05:
            self.time_offset += SECOND
            return self.put("clock", None)
        if kind < 0.07 or (kind < 0.12 and instrument.phase is not TradingPhase.CONTINUOUS):
            phases = [phase_set(phase) for phase in sorted(OPERATOR_PHASES)]
            halts = [InstrumentHalted("ALFA", "jane", ""), *[InstrumentResumed("ALFA", "jane", "")] * 2]
            return self.put("operator", choice.choice([*phases, *halts]))
        if kind < 0.14 and self.trades:
            trade = choice.choice(self.trades[-20:])
            return self.put(
                "operator", amend_trade(trade.cause, trade_number=trade.number, quantity=choice.choice("01"))
            )
        cl_ord_id = f"C{self.next_position}"
        if kind > 0.4 or not live:
            participant = choice.choice(("ACME", "BOLT"))
            request = new_order(cl_ord_id, **asdict(self._draw_order()), msg_seq_num=self.next_position)
            return self.put(f"orders/{participant}/{participant}-1", request)
        order, new = choice.choice(live), self._draw_order()
        old, stream = order.attributes, f"orders/{order.participant}/{order.session}"
        if kind < 0.22:
            return self.put(
                stream,
                cancel_order(cl_ord_id, orig_cl_ord_id=order.cl_ord_id, side=old.side, msg_seq_num=self.next_position),
            )
        time_in_force = choice.choice((None, None, new.time_in_force))
        price = choice.choice((old.price, new.price))
        options = choice.choice((None, new.options))
        return self.put(
            stream,
            replace_order(
                cl_ord_id,
                orig_cl_ord_id=order.cl_ord_id,
                side=old.side,
                quantity=new.quantity,
                price=price,
                order_type=old.order_type,
                time_in_force=time_in_force,
                options=options,
                msg_seq_num=self.next_position,
            ),
        )

    def _draw_order(self) -> OrderAttributes:
        choice = self.choice
        order_type = choice.choice((*OrderType, *[OrderType.LIMIT] * 6))
        time_in_force = choice.choice((*TimeInForce, *[TimeInForce.DAY] * 10))
        quantity, is_limit = choice.choice((*range(1, 30), 400)), order_type is OrderType.LIMIT
        # A gateway rejects a minimum on an order that can rest.
        is_immediate = time_in_force in (TimeInForce.IMMEDIATE_OR_CANCEL, TimeInForce.FILL_OR_KILL)
        may_have_minimum = is_immediate or order_type in (OrderType.MARKET, OrderType.STOP)
        options = OrderOptions(
            min_qty=choice.randint(1, quantity) if may_have_minimum and choice.random() < 0.2 else 0,
            stop_price=choice.randint(96, 104) if order_type in (OrderType.STOP, OrderType.STOP_LIMIT) else 0,
            max_floor=choice.randint(1, min(quantity, 4)) if is_limit and choice.random() < 0.3 else 0,
            post_only=is_limit and choice.random() < 0.05,
            expire_time=self.now + 2 * SECOND if time_in_force is TimeInForce.GOOD_TILL_DATE else 0,
            self_trade_mode=choice.choice(list(SelfTradeMode)) if choice.random() < 0.25 else None,
        )
        price = choice.randint(96, 104) if is_limit or order_type is OrderType.STOP_LIMIT else None
        side = choice.choice((Side.BUY, Side.SELL))
        return order_attributes(
            side,
            quantity=quantity,
            price=price,
            order_type=order_type,
            time_in_force=time_in_force,
            options=None if options == OrderOptions() else options,
        )


@pytest.mark.parametrize("seed", range(6))
def test_feed_has_the_displayed_book_and_nothing_else(seed: int) -> None:
    market, kinds = RandomMarket(seed), set()
    public, instrument = market.state.instruments["ALFA"], market.matcher.instruments["ALFA"]
    for _ in range(2_000):
        before, sequence = (book_of(market.matcher, "ALFA"), instrument.phase), public.sequence
        tape = market.step()
        market.trades += (record for record in tape if isinstance(record, Trade))
        names = {type(record).__name__ for record in tape}
        kinds |= names
        for record in market.unread:
            market.state.apply(record)
            is_crossed = any(bid.price >= ask.price for bid in public.bids.top(1) for ask in public.asks.top(1))
            assert market.state.is_mid_event or public.phase is not TradingPhase.CONTINUOUS or not is_crossed
        market.unread.clear()
        assert not market.state.is_mid_event, tape
        after = book_of(market.matcher, "ALFA"), instrument.phase
        assert ((public.bids.top(), public.asks.top()), public.phase) == after, tape
        is_public = names & {"Trade", "TradeAmended", "AuctionIndicated", "InstrumentStateChanged"}
        if before == after and not is_public and "OrderCanceled" not in names:
            assert public.sequence == sequence, tape
    assert market.state == market.decoder.state
    assert any(trade.is_auction for trade in market.trades)
    assert kinds >= {
        "OrderTriggered",
        "OrderReduced",
        "OrderExpired",
        "AuctionIndicated",
        "TradeAmended",
    }
