"""Converts the feed's state, which is in ticks, lots and nanoseconds, to the JSON types of the public API. Sans-I/O."""

from collections.abc import Callable, Collection, Mapping
from functools import partial
from itertools import groupby
from typing import Any, NamedTuple, cast

from msgspec.structs import asdict, replace

from exchange.market_data.backlog import TRADES_PER_MESSAGE
from exchange.market_data.state import DisplayedLevel, InstrumentState, MarketState
from exchange.market_data.summary import CANDLES_KEPT, Candle, TradeSummary
from exchange.market_data.updates import InstrumentUpdate, LevelChange, UpdateAction
from exchange.record_text import price_text, quantity_text, time_text
from exchange.records.codec import decimal_text
from exchange.records.trading.entities import Units
from exchange.records.trading.ids import format_trade_id
from exchange.records.trading.market_data import PublicTrade
from exchange.records.trading.order_entry import Side
from exchange.records.trading.phases import TradingPhase
from exchange.reference.venue_state import VenueState
from exchange.runtime.times import SECOND_NS
from ordinal.api import public_messages as messages
from ordinal.api.errors import ApiError
from ordinal.http.routes import encode_slice

SLICE_LEVELS = 1_000
"""The most price levels of one side that are presented at once."""
Step = Callable[[], None]
"""A function that adds the next slice of price levels to a book that was returned without them."""

INTERVALS: Mapping[messages.Interval, tuple[int, int]] = {
    "1s": (1, 1), "5s": (5, 1), "15s": (15, 1), "30s": (30, 1),
    "1m": (60, 60), "5m": (300, 60), "15m": (900, 60), "30m": (1_800, 60),
    "1h": (3_600, 3_600), "4h": (14_400, 3_600), "1d": (86_400, 3_600),
}  # fmt: skip
"""For each candle interval: its length, and the length of the stored candles from which it is built, in seconds."""

_SNAPSHOT_TRADES = 50
_SIDES: Mapping[Side, messages.Side] = {Side.BUY: "buy", Side.SELL: "sell"}
_ACTIONS: Mapping[UpdateAction, messages.Action] = {
    UpdateAction.NEW: "new",
    UpdateAction.CHANGE: "change",
    UpdateAction.DELETE: "delete",
}


class MarketPresenter(NamedTuple):
    """The feed's state at one moment: instruments by symbol, and partitions by name.

    `venue` is the reference data. It is needed for contracts from before release 1.1, whose terms the feed lacks.

    If `later` is a list, books are returned without their levels. Steps that add the levels are appended to `later`,
    and the caller must run them.
    """

    instruments: Mapping[str, InstrumentState]
    partitions: Mapping[str, MarketState]
    stale_partitions: Collection[str]
    venue: VenueState | None = None
    later: list[Step] | None = None
    run_suffix: str = ""
    """The text that a sandbox appends to the partition name in each ID. It is empty in any other venue."""

    def get_presenter(self, symbol: str) -> InstrumentPresenter:
        """Return the presenter of an instrument. Raise ApiError if there is no such symbol."""
        instrument = self.instruments.get(symbol)
        if instrument is None:
            raise ApiError("unknown_symbol", f"no instrument {symbol!r}; GET /api/v1/instruments lists the symbols")
        partition, is_stale = self.partitions[instrument.partition], instrument.partition in self.stale_partitions
        return InstrumentPresenter(instrument, partition, is_stale, self.later, self.venue, self.run_suffix)

    def list_traded(self, symbol: str) -> list[InstrumentState]:
        """Return an instrument's state in each partition where it has traded. Raises as `get_presenter` does."""
        self.get_presenter(symbol)
        states = (partition.instruments.get(symbol) for partition in self.partitions.values())
        return [state for state in states if state is not None and state.summary.trades]

    def has_traded_elsewhere(self, symbol: str) -> bool:
        """Return whether an instrument has trades in a partition that it has left."""
        return any(state is not self.instruments[symbol] for state in self.list_traded(symbol))

    def has_ended(self, symbol: str) -> bool:
        """Return whether the feed shows an instrument as delisted. The plan log says so before trading stops."""
        return self.instruments[symbol].phase is TradingPhase.DELISTED

    def list_stale_symbols(self) -> list[str]:
        """Return the symbols whose books may be out of date."""
        return [symbol for symbol, each in self.instruments.items() if each.partition in self.stale_partitions]


class InstrumentPresenter:
    """Presents one instrument."""

    def __init__(
        self,
        instrument: InstrumentState,
        partition: MarketState,
        is_stale: bool,
        later: list[Step] | None,
        venue: VenueState | None,
        run_suffix: str,
    ) -> None:
        self._venue = venue
        self._later = later
        self._instrument = instrument
        self._summary = instrument.summary
        self._partition = partition
        self._is_stale = is_stale
        self._symbol = instrument.definition.symbol
        self._units = instrument.definition.units
        self._status = present_phase(instrument.phase)
        self._present_trade = partial(present_trade, instrument.partition + run_suffix)
        self._update_trades: tuple[list[messages.Trade], list[messages.Trade]] | None = None
        """The encoded trades and amended trades of the current update, which are the same for every depth."""

    def present_instrument(self) -> messages.Instrument:
        """Return the definition, the best prices and the statistics."""
        instrument = self._instrument
        minimum = instrument.definition.min_notional
        listing = None if self._venue is None else self._venue.last_settings.get(self._symbol)
        return messages.Instrument(
            symbol=self._symbol,
            name=instrument.definition.name,
            identifiers=dict(instrument.definition.identifiers.items()),
            partition=instrument.partition,
            status=self._status,
            status_reason=self._instrument.status_reason,
            stale=self._is_stale,
            tick=price_text(1, self._units),
            lot=quantity_text(1, self._units),
            min_notional=None if minimum is None else decimal_text(*minimum).decode(),
            base=instrument.definition.base_asset,
            quote=instrument.definition.quote_asset,
            bid=next(map(self._present_level, instrument.bids.top(1)), None),
            ask=next(map(self._present_level, instrument.asks.top(1)), None),
            statistics=self._present_statistics(),
            close=_format_price(self._summary.close),
            previous_close=_format_price(self._summary.previous_close),
            indication=self._present_indication(),
            band=self._present_band(),
            auction_end=self._present_auction_end(),
            cash_settled=instrument.terms.cash_settled or (listing is not None and listing.cash_settled),
            description=instrument.terms.description,
            max_price=instrument.terms.max_price,
            max_position=instrument.terms.max_position,
            **self._present_life(),
        )

    def present_book(self, depth: int) -> messages.Book:
        """Return the best `depth` levels of each side, or all for depth 0."""
        return messages.Book(
            symbol=self._symbol,
            book_sequence=self._instrument.sequence,
            position=self._partition.position,
            time=time_text(self._instrument.time or self._partition.time),
            status=self._status,
            status_reason=self._instrument.status_reason,
            stale=self._is_stale,
            bids=self._present_side(self._instrument.bids.top(depth)),
            asks=self._present_side(self._instrument.asks.top(depth)),
            indication=self._present_indication(),
            band=self._present_band(),
            auction_end=self._present_auction_end(),
        )

    def present_trades(self, limit: int) -> messages.Trades:
        """Return the latest `limit` trades."""
        kept, longest_candles = self._summary.trades, self._summary.candles[max(CANDLES_KEPT)]
        has_more = len(kept) > limit or sum(candle.trades for candle in longest_candles) > len(kept)
        return messages.Trades(self._symbol, list(map(self._present_trade, kept[-limit:])), has_more)

    def present_snapshot(self, depth: int) -> messages.Snapshot:
        """Return the first message of a subscription."""
        book, trades = self.present_book(depth), self.present_trades(_SNAPSHOT_TRADES).trades
        return messages.Snapshot(
            **asdict(book),
            statistics=self._present_statistics(),
            close=_format_price(self._summary.close),
            previous_close=_format_price(self._summary.previous_close),
            trades=trades,
            **self._present_life(),
        )

    def present_update(self, update: InstrumentUpdate, depth: int) -> messages.Update | None:
        """Return the message of an update for subscribers to this depth, or None if nothing has changed for them.

        Trades that do not fit into one message follow in further ones (see `list_continuations`).
        """
        changes = update.level_changes(depth)
        is_new_state = update.is_new_statistics or update.is_new_phase or update.is_new_indication
        if not (changes or is_new_state or update.is_new_terms or update.is_new_open_interest or update.is_new_band):
            return None
        if self._update_trades is None:
            self._update_trades = self._present_trades_from(update, 0)
        trades, amended_trades = self._update_trades
        return messages.Update(
            symbol=self._symbol,
            book_sequence=self._instrument.sequence,
            position=self._partition.position,
            time=time_text(self._instrument.time),
            status=self._status,
            status_reason=self._instrument.status_reason,
            changes=list(map(self._present_change, changes)),
            trades=trades,
            amended_trades=amended_trades,
            statistics=self._present_statistics(),
            close=_format_price(self._summary.close),
            previous_close=_format_price(self._summary.previous_close),
            indication=self._present_indication(),
            band=self._present_band(),
            auction_end=self._present_auction_end(),
            **self._present_life(),
        )

    def list_continuations(
        self, update: InstrumentUpdate, first: messages.Update
    ) -> list[Callable[[], messages.Update]]:
        """Return one function for each further message of an update, for the trades that did not fit into `first`.

        The functions may be called later, even after the feed's state has changed.
        """
        state = replace(first, changes=[], trades=[], amended_trades=[])

        def present(start: int) -> messages.Update:
            trades, amended_trades = self._present_trades_from(update, start)
            return replace(state, trades=trades, amended_trades=amended_trades)

        starts = range(TRADES_PER_MESSAGE, len(update.trades) + len(update.amendments), TRADES_PER_MESSAGE)
        return [partial(present, start) for start in starts]

    def _present_trades_from(
        self, update: InstrumentUpdate, start: int
    ) -> tuple[list[messages.Trade], list[messages.Trade]]:
        """Return the trades and the amended trades of one message. Amendments follow all trades."""
        end, count = start + TRADES_PER_MESSAGE, len(update.trades)
        amendments = update.amendments[max(start - count, 0) : max(end - count, 0)]
        return (
            encode_slice(list(map(self._present_trade, update.trades[start:end]))),
            encode_slice([self._present_trade(each.trade) for each in amendments]),
        )

    def _present_life(self) -> dict[str, Any]:
        """Return the fields that change while a contract goes from its listing to its settlement."""
        terms, open_interest = self._instrument.terms, self._instrument.open_interest
        price = terms.settlement_price
        venue, symbol = self._venue, self._symbol
        if self._status == "delisted" and venue is not None and symbol in venue.delisted:
            # Show the settlement price only in the contract's last partition. If the contract has moved, this state may
            # be from the old partition, while the feed of the new one is behind and has not seen trading end.
            is_last_partition = venue.last_settings[symbol].partition == self._instrument.partition
            price = venue.delisted[symbol].settlement_price if is_last_partition else None
        return {
            "closes_at": None if terms.closes_at is None else time_text(terms.closes_at),
            "open_interest": open_interest if price is None else "0",
            "announced_price": terms.announced_price if price is None else None,
            "settles_at": time_text(terms.settles_at) if price is None and terms.settles_at is not None else None,
            "settlement_price": price,
        }

    def _present_side(self, levels: list[DisplayedLevel]) -> list[messages.Level]:
        if self._later is None:
            return list(map(self._present_level, levels))
        side: list[messages.Level] = []

        def add_slice(first: int) -> None:
            side.extend(encode_slice(list(map(self._present_level, levels[first : first + SLICE_LEVELS]))))

        self._later += (partial(add_slice, first) for first in range(0, len(levels), SLICE_LEVELS))
        return side

    def _format_level(self, level: DisplayedLevel) -> tuple[str, str, int]:
        return price_text(level.price, self._units), quantity_text(level.quantity, self._units), level.orders

    def _present_level(self, level: DisplayedLevel) -> messages.Level:
        return messages.Level(*self._format_level(level))

    def _present_change(self, change: LevelChange) -> messages.Change:
        return messages.Change(_ACTIONS[change.action], _SIDES[change.side], *self._format_level(change.level))

    def _present_indication(self) -> messages.Indication | None:
        indication = self._instrument.indication
        if indication is None or indication.price is None:
            return None
        return messages.Indication(
            price=price_text(indication.price, self._units),
            volume=quantity_text(int(indication.volume), self._units),
            imbalance=quantity_text(int(indication.imbalance), self._units),
            imbalance_side=None if indication.imbalance_side is None else _SIDES[indication.imbalance_side],
        )

    def _present_band(self) -> messages.Band | None:
        if (band := self._instrument.band) is None:
            return None
        rejects = cast(messages.BandRejects, band.rejects.name.lower())
        return messages.Band(price_text(band.lowest, band.units), price_text(band.highest, band.units), rejects)

    def _present_auction_end(self) -> messages.AuctionEnd | None:
        end = self._instrument.auction_end
        return None if end is None else messages.AuctionEnd(time_text(end.time), end.is_extended)

    def _present_statistics(self) -> messages.Statistics | None:
        day = self._summary.statistics
        return None if day is None else messages.Statistics(*_format_candle(day, self._summary.units))


def present_phase(phase: TradingPhase) -> messages.Status:
    """Return the name that a trading phase has in the API."""
    return cast(messages.Status, phase.name.lower())


def present_trade(partition: str, trade: PublicTrade) -> messages.Trade:
    """Return the JSON type of a partition's trade."""
    return messages.Trade(
        id=format_trade_id(partition, trade.cause, trade.number),
        time=time_text(trade.time),
        price=price_text(trade.price, trade.units),
        quantity=quantity_text(trade.quantity, trade.units),
        aggressor=None if trade.aggressor is None else _SIDES[trade.aggressor],
    )


def present_candle(candle: Candle, units: Units) -> messages.Candle:
    """Return the JSON type of a candle."""
    return messages.Candle(time_text(candle.start), *_format_candle(candle, units))


def merge_candles(summary: TradeSummary, interval: messages.Interval) -> list[Candle]:
    """Return the candles of an interval. The first is incomplete if the summary has dropped a part of it."""
    seconds, stored_seconds = INTERVALS[interval]
    # Leave out candles that start after the last trade. They date from before venue time was set back.
    now, length_ns = summary.trades[-1].time if summary.trades else 0, seconds * SECOND_NS
    stored = [candle for candle in summary.candles[stored_seconds] if candle.start <= now]
    if seconds == stored_seconds:
        return stored
    periods = groupby(stored, lambda candle: candle.start - candle.start % length_ns)
    return [Candle.merge(start, list(parts)) for start, parts in periods]


def _format_candle(candle: Candle, units: Units) -> tuple[str, str, str, str, str, int]:
    prices = candle.open, candle.high, candle.low, candle.close
    first, high, low, last = (price_text(price, units) for price in prices)
    return first, high, low, last, quantity_text(candle.volume, units), candle.trades


def _format_price(trade: PublicTrade | None) -> str | None:
    return None if trade is None else price_text(trade.price, trade.units)
