"""Renders market data messages in one wire format, and caches them for all sessions with that format. Sans-I/O.

Reports are built as FIX 4.4 and then translated for each session. Market data is not, because that would repeat the
work for every subscriber. It is rendered directly, with the optional tags that the message table lists for the format.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import IntEnum
from itertools import compress, islice
from typing import Final, NamedTuple

from exchange.market_data.backlog import TRADE_BYTES, TRADES_PER_MESSAGE, SharedOutput
from exchange.market_data.state import DisplayedLevel, InstrumentState
from exchange.market_data.updates import InstrumentUpdate, UpdateAction
from exchange.records.codec import decimal_text
from exchange.records.trading.entities import Identifiers
from exchange.records.trading.market_data import PublicTrade
from exchange.records.trading.order_entry import Side
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.terms import Terms
from exchange.runtime.times import UtcNs
from gateway.fix.codec.fields import MICROSECOND_DECIMALS, timestamp_text
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.tags import (
    BY_BEGIN_STRING,
    INCREMENTAL_REFRESH,
    SECURITY_LIST,
    SECURITY_STATUS,
    SNAPSHOT_FULL_REFRESH,
    TRADING_SESSION_STATUS,
    Tag,
)
from gateway.market_data.requests import TRADING_SESSION_ID, EntryType, View
from gateway.messages.dictionary.message_table import fields, messages, walk_tags
from gateway.messages.dictionary.wire_format import Dialect, WireFormat
from gateway.messages.news import auction_end_news, halt_news
from gateway.messages.value_texts import SECURITY_ID_SOURCES, UNIT_TEXTS, UnitTexts

_ENTRY_TYPE_OF_SIDE: Final = {Side.BUY: EntryType.BID, Side.SELL: EntryType.OFFER}
_STATISTICS: Final = (EntryType.OPEN, EntryType.HIGH, EntryType.LOW, EntryType.VOLUME)
_INDICATION: Final = (EntryType.AUCTION_PRICE, EntryType.IMBALANCE)
_CLOSE_FLAG: Final = "286=0\x01"
_FINAL_FLAG: Final = "286=2\x01"
_CONTINUED: Final = "\x0158=CONTINUED"


class ListResult(IntEnum):
    """SecurityRequestResult(560)."""

    VALID = 0
    UNSUPPORTED = 1
    NO_INSTRUMENTS = 2
    UNAVAILABLE = 4


class MessageSeries:
    """The messages of a snapshot or a burst of trades. Each is rendered when a session first needs it (decision 176).

    The iterator `messages` yields pairs of a message and whether another message follows.
    """

    def __init__(self, messages: Iterator[tuple[Message, bool]]) -> None:
        self._messages = messages
        self._rendered = [next(messages)]

    def render(self, index: int) -> tuple[Message, bool]:
        """Return a message, and whether another follows. Call this for each index in order."""
        if index == len(self._rendered):
            self._rendered.append(next(self._messages))
        return self._rendered[index]


class Increments(NamedTuple):
    """The messages of one update for one view, and their approximate size in bytes.

    `trades` is set if the update has more than TRADES_PER_MESSAGE trades, and the view includes trades. It has separate
    messages with all of the trades except the last. Those are sent before `messages`, and are shared between views.
    """

    messages: list[Message]
    size: int
    trades: MessageSeries | None = None

    def render(self) -> Iterator[Message]:
        """Yield the messages."""
        index, has_more = 0, True
        while self.trades is not None and has_more:
            message, has_more = self.trades.render(index)
            index += 1
            yield message
        yield from self.messages


class MarketDataEncoder:
    """Renders messages with at most `entries_bytes` of entries each. Call `clear` whenever the feed changes.

    Snapshots and increments are shared, so they lack the first fields, which differ between subscriptions. The caller
    gets those from `format_prefix`.
    """

    def __init__(self, wire_format: WireFormat, entries_bytes: int, output: SharedOutput) -> None:
        self.output = output
        edition = BY_BEGIN_STRING[wire_format.begin_string], Dialect(wire_format.dialect)
        tags = {it.msg_type: frozenset(b"%d" % tag for tag in walk_tags(it.parts)) for it in messages(*edition)}
        self._snapshot_tags, self._increment_tags, self._list_tags = tags["W"], tags["X"], tags.get("y", frozenset())
        self._status_tags = tags["f"]
        values = {b"%d" % field.number: field.values for field in fields(*edition)}
        self._previous_close_flag = "286=4\x01" if "4" in values[Tag.OPEN_CLOSE_SETTL_FLAG] else ""
        self._expected_flag = "286=3\x01" if "3" in values[Tag.OPEN_CLOSE_SETTL_FLAG] else ""
        self.entry_types: Mapping[bytes, EntryType] = {
            value.encode(): EntryType(value) for value in values[Tag.MD_ENTRY_TYPE]
        }
        """The entry types of this FIX version, by value."""
        self.has_terms_in_status = Tag.MATURITY_DAY in self._status_tags
        self.entries_bytes = entries_bytes
        self._dropped_decimals = MICROSECOND_DECIMALS - wire_format.decimals
        self._snapshots: dict[tuple[str, View], MessageSeries] = {}
        self._increments: dict[tuple[str, View], Increments] = {}
        self._trades: dict[str, MessageSeries] = {}

    def clear(self) -> None:
        """Discard the cached messages."""
        self._snapshots.clear()
        self._increments.clear()
        self._trades.clear()

    def format_prefix(self, request_id: bytes, instrument: InstrumentState, previous: int | None) -> bytes:
        """Format the first fields of a snapshot (W) or an incremental refresh (X).

        For an X, `previous` is the book sequence number of the subscription's previous message about this instrument.
        For a W, it is None.
        """
        if Tag.APPL_SEQ_NUM not in self._snapshot_tags:
            return b"262=%b\x01" % request_id
        last = b"" if previous is None else b"1350=%d\x01" % previous
        symbol = instrument.definition.symbol.encode("latin-1")
        return b"1180=%b\x011181=%d\x01%b262=%b\x01" % (symbol, instrument.sequence, last, request_id)

    # --- snapshots

    def render_snapshot(self, instrument: InstrumentState, view: View, book_time: UtcNs) -> MessageSeries:
        """Return a MarketDataSnapshotFullRefresh(W). Levels that do not fit follow in X messages, as new entries."""
        key = instrument.definition.symbol, view
        if key not in self._snapshots:
            self._snapshots[key] = MessageSeries(self._render_snapshot(instrument, view, book_time))
        return self._snapshots[key]

    def _render_snapshot(
        self, instrument: InstrumentState, view: View, book_time: UtcNs
    ) -> Iterator[tuple[Message, bool]]:
        """Render the W at once, and the X messages with the remaining levels only when they are needed.

        The levels are copied now, because the book may change before then.
        """
        texts, symbol = UNIT_TEXTS[instrument.definition.units], f"55={instrument.definition.symbol}\x01"
        head, summary, time = symbol, [], self._format_entry_time(book_time)
        if Tag.LAST_UPDATE_TIME in self._snapshot_tags:
            head += f"779={self._format_time(book_time)}\x01"
        if EntryType.TRADE in view.entry_types:
            head += _format_total_volume(instrument, self._snapshot_tags)
            last_trade = instrument.summary.trades[-1:]
            summary += [self._format_trade(instrument, it, "", self._snapshot_tags) for it in last_trade]
        if instrument.summary.statistics is not None:
            wanted = filter(view.entry_types.__contains__, _STATISTICS)
            summary += [f"269={entry_type}\x01{_format_statistic(entry_type, instrument)}" for entry_type in wanted]
        if EntryType.CLOSE in view.entry_types:
            closes = self._list_closes(instrument)
            summary += [self._format_close(trade, "", flag) for trade, flag in closes if trade is not None]
        for entry_type in filter(view.entry_types.__contains__, _INDICATION):
            if values := _format_indication(entry_type, instrument):
                summary.append(f"269={entry_type}\x01{values}")
        if EntryType.SETTLEMENT in view.entry_types and (values := self._format_result(instrument.terms)):
            summary.append(f"269=6\x01{values}")
        if EntryType.OPEN_INTEREST in view.entry_types and instrument.open_interest is not None:
            summary.append(f"269=C\x01271={instrument.open_interest}\x01")
        levels = [
            (f"269={entry_type}\x01", instrument.ladder(side).top(view.depth))
            for side, entry_type in _ENTRY_TYPE_OF_SIDE.items()
            if entry_type in view.entry_types
        ]
        entries = (start + _format_level(level, texts, time) for start, side in levels for level in side)
        first = next(split_by_size(entries, self.entries_bytes - sum(map(len, summary))), [])
        remaining = sum(len(side) for _, side in levels) - len(first)
        body = head.encode("latin-1") + _encode_entries(first + summary, is_continued=remaining > 0)
        increments = _format_new_levels(levels, len(first), symbol, texts, time)
        return _continue_snapshot(body, split_by_size(increments, self.entries_bytes), remaining)

    # --- increments

    def render_increments(self, update: InstrumentUpdate, view: View) -> Increments:
        """Return the MarketDataIncrementalRefresh(X) messages of an update. There are none if the view is unchanged."""
        key = update.instrument.definition.symbol, view
        if key not in self._increments:
            is_burst = EntryType.TRADE in view.entry_types and len(update.trades) > TRADES_PER_MESSAGE
            own_trades = update.trades[-1:] if is_burst else update.trades
            messages = self._encode_increments(self._format_changes(update, view, own_trades))
            increments = Increments(messages, sum(len(body) for _, body in messages))
            self.output.end += increments.size
            self._increments[key] = self._add_trades(increments, update) if is_burst else increments
        return self._increments[key]

    def _add_trades(self, increments: Increments, update: InstrumentUpdate) -> Increments:
        symbol, size = update.instrument.definition.symbol, len(update.trades) * TRADE_BYTES
        if symbol not in self._trades:
            self._trades[symbol] = MessageSeries(self._render_trades(update.instrument, update.trades[:-1]))
            self.output.end += size
        return Increments(increments.messages, increments.size + size, self._trades[symbol])

    def _render_trades(self, instrument: InstrumentState, trades: list[PublicTrade]) -> Iterator[tuple[Message, bool]]:
        symbol, remaining = f"55={instrument.definition.symbol}\x01", len(trades)
        entries = ("279=0\x01" + self._format_trade(instrument, it, symbol, self._increment_tags) for it in trades)
        for part in split_by_size(entries, self.entries_bytes):
            remaining -= len(part)
            yield (INCREMENTAL_REFRESH, _encode_entries(part, is_continued=True)), remaining > 0

    def _format_changes(self, update: InstrumentUpdate, view: View, trades: list[PublicTrade]) -> list[str]:
        instrument, wanted = update.instrument, view.entry_types
        texts, symbol = UNIT_TEXTS[instrument.definition.units], f"55={instrument.definition.symbol}\x01"
        entries = []
        if EntryType.TRADE in wanted and (update.trades or update.amendments):
            tags = self._increment_tags
            entries += ["279=0\x01" + self._format_trade(instrument, it, symbol, tags) for it in trades]
            for amended in update.amendments:
                action = UpdateAction.CHANGE if amended.trade.quantity else UpdateAction.DELETE
                trade = self._format_trade(instrument, amended.trade, symbol, tags)
                entries.append(f"279={action}\x01{trade}")
            entries[-1] += _format_total_volume(instrument, tags)
        time = self._format_entry_time(instrument.time)
        for action, side, level in update.level_changes(view.depth):
            if (entry_type := _ENTRY_TYPE_OF_SIDE[side]) in wanted:
                is_delete = action is UpdateAction.DELETE
                values = (
                    f"270={texts.prices[level.price]}\x01{time}" if is_delete else _format_level(level, texts, time)
                )
                entries.append(f"279={action}\x01269={entry_type}\x01{symbol}{values}")
        if update.is_new_statistics:
            entries += [
                f"279=2\x01269={entry_type}\x01{symbol}"
                if instrument.summary.statistics is None
                else f"279=0\x01269={entry_type}\x01{symbol}{_format_statistic(entry_type, instrument)}"
                for entry_type in _STATISTICS
                if entry_type in wanted
            ]
        if EntryType.CLOSE in wanted:
            changed = compress(self._list_closes(instrument), (update.is_new_previous_close, update.is_new_close))
            entries += [f"279={0 if it else 2}\x01{self._format_close(it, symbol, flag)}" for it, flag in changed]
        if update.is_new_indication:
            for entry_type in filter(wanted.__contains__, _INDICATION):
                values = _format_indication(entry_type, instrument)
                entries.append(f"279={0 if values else 2}\x01269={entry_type}\x01{symbol}{values}")
        if EntryType.SETTLEMENT in wanted and update.is_new_result:
            values = self._format_result(instrument.terms)
            entries.append(f"279={0 if values else 2}\x01269=6\x01{symbol}{values}")
        if EntryType.OPEN_INTEREST in wanted and update.is_new_open_interest:
            size = "" if instrument.open_interest is None else f"271={instrument.open_interest}\x01"
            entries.append(f"279={0 if size else 2}\x01269=C\x01{symbol}{size}")
        return entries

    def _format_result(self, terms: Terms) -> str:
        """Format the settlement price entry of a contract: its final price, or else its announced price.

        An announced price comes with the time at which it will be paid, unless the payment is on hold.
        """
        if terms.settlement_price is not None:
            return f"270={terms.settlement_price}\x01{_FINAL_FLAG}"
        if terms.announced_price is None:
            return ""
        if terms.settles_at is None:
            return f"270={terms.announced_price}\x01{self._expected_flag}"
        return f"270={terms.announced_price}\x01{self._format_entry_time(terms.settles_at)}{self._expected_flag}"

    def _encode_increments(self, entries: Iterable[str]) -> list[Message]:
        parts = list(split_by_size(entries, self.entries_bytes))
        return [(INCREMENTAL_REFRESH, _encode_entries(part, is_continued=part is not parts[-1])) for part in parts]

    def _list_closes(self, instrument: InstrumentState) -> list[tuple[PublicTrade | None, str]]:
        """Return the previous close and the day's close, each with its OpenCloseSettlFlag(286)."""
        return [(instrument.summary.previous_close, self._previous_close_flag), (instrument.summary.close, _CLOSE_FLAG)]

    def _format_close(self, trade: PublicTrade | None, symbol: str, flag: str) -> str:
        """Format a closing price entry with the price and time of `trade`, or without them if it is None."""
        if trade is None:
            return f"269=5\x01{symbol}{flag}"
        price = UNIT_TEXTS[trade.units].prices[trade.price]
        return f"269=5\x01{symbol}270={price}\x01{self._format_entry_time(trade.time)}{flag}"

    def _format_trade(
        self, instrument: InstrumentState, trade: PublicTrade, symbol: str, tags: frozenset[bytes]
    ) -> str:
        texts = UNIT_TEXTS[trade.units]
        trade_id = f"278={instrument.format_trade_id(trade)}\x01" if Tag.MD_ENTRY_ID in tags else ""
        aggressor = f"2446={trade.aggressor}\x01" if Tag.AGGRESSOR_SIDE in tags and trade.aggressor else ""
        return (
            f"269=2\x01{trade_id}{symbol}270={texts.prices[trade.price]}\x01271={texts.quantities[trade.quantity]}\x01"
            f"{self._format_entry_time(trade.time)}{aggressor}"
        )

    def _format_entry_time(self, time_ns: UtcNs) -> str:
        """Format MDEntryDate(272) and MDEntryTime(273).

        They are the only tags for the time of an entry that every stock dictionary allows.
        """
        date, _, time = self._format_time(time_ns).partition("-")
        return f"272={date}\x01273={time}\x01"

    def _format_time(self, time_ns: UtcNs) -> str:
        text = timestamp_text(time_ns).decode()
        return text[: -self._dropped_decimals].rstrip(".") if self._dropped_decimals else text

    # --- reference data

    def render_status(self, request_id: bytes, instrument: InstrumentState, is_unsolicited: bool) -> list[Message]:
        """Return a SecurityStatus(f), followed by a News with the auction's end or the halt's reason, if any."""
        status = render_security_status(request_id, instrument, is_unsolicited, self._status_tags)
        if (end := instrument.auction_end) is not None:
            return [status, auction_end_news(instrument.definition.symbol, end)]
        if instrument.phase is not TradingPhase.HALTED or instrument.halt_reason is None:
            return [status]
        return [status, halt_news(instrument.definition.symbol, instrument.halt_reason)]

    def render_list(
        self, request_id: bytes, instruments: Sequence[InstrumentState], result: ListResult, now_ns: UtcNs
    ) -> list[Message]:
        """Return a SecurityList(y) in as many fragments as it needs. `now_ns` makes SecurityResponseID(322) unique."""
        parts = list(split_by_size(map(self._format_definition, instruments), self.entries_bytes)) or [[]]
        fragments = []
        for number, part in enumerate(parts, 1):
            is_last = "Y" if number == len(parts) else "N"
            body = f"322={now_ns}-{number}\x01560={result}\x01393={len(instruments)}\x01893={is_last}\x01"
            body += f"146={len(part)}\x01{''.join(part)}" if part else ""
            fragments.append((SECURITY_LIST, b"320=%b\x01%b" % (request_id, body.encode("latin-1"))))
        return fragments

    def _format_definition(self, instrument: InstrumentState) -> str:
        definition = instrument.definition
        texts = UNIT_TEXTS[definition.units]
        tick, largest = texts.prices[1], texts.quantities[definition.max_order_qty]
        has_rules = Tag.MIN_PRICE_INCREMENT in self._list_tags
        increment, maximum = (f"969={tick}\x01", f"1140={largest}\x01") if has_rules else ("", "")
        text = f"tick size {tick}; largest order {largest}; quoted in {definition.quote_asset}"
        terms, maturity, limit = instrument.terms, "", ""
        if terms.max_price is not None:
            text += f"; maximum price {terms.max_price}"
            limit = f"1149={terms.max_price}\x01" if has_rules else ""
        if terms.max_position is not None:
            text += f"; maximum position {terms.max_position}"
        if terms.closes_at is not None:
            date, _, time = timestamp_text(terms.closes_at).decode().partition(".")[0].partition("-")
            text += f"; closes at {date}-{time} UTC"
            maturity = f"541={date}\x01" + (f"1079={time}Z\x01" if has_rules else "")
        if definition.min_notional is not None:
            text += f"; minimum notional {decimal_text(*definition.min_notional).decode()}"
        if instrument.phase is TradingPhase.DELISTED:
            text = "delisted"
        identity = f"55={definition.symbol}\x01{_format_identifiers(definition.identifiers)}"
        rules = f"{limit}{maximum}561={texts.quantities[1]}\x01"
        return f"{identity}{maturity}{increment}{_format_description(instrument)}{rules}58={text}\x01"


def _format_description(instrument: InstrumentState) -> str:
    """Format the instrument's name and description as SecurityDesc(107), on one line. Return "" if it has neither."""
    text = ": ".join(filter(None, (instrument.definition.name, instrument.terms.description))).replace("\n", " ")
    return f"107={text.encode('latin-1', 'replace').decode('latin-1')}\x01" if text else ""


def _format_identifiers(identifiers: Identifiers) -> str:
    """Format the first identifier as SecurityID(48), and the others in the group NoSecurityAltID(454).

    A FIGI always goes in the group, because the stock dictionaries have no SecurityIDSource(22) value for it.
    """
    text, others = "", []
    for kind, value in identifiers.items():
        if text or kind == "figi":
            others.append(f"455={value}\x01456={SECURITY_ID_SOURCES[kind]}\x01")
        else:
            text = f"48={value}\x0122={SECURITY_ID_SOURCES[kind]}\x01"
    return f"{text}454={len(others)}\x01{''.join(others)}" if others else text


def affects_view(update: InstrumentUpdate, view: View) -> bool:
    """Return whether an update has any entry for a view, without rendering it."""
    wanted = view.entry_types
    if (update.trades or update.amendments) and EntryType.TRADE in wanted:
        return True
    if update.is_new_indication and not wanted.isdisjoint(_INDICATION):
        return True
    if update.is_new_statistics and not wanted.isdisjoint(_STATISTICS):
        return True
    if EntryType.CLOSE in wanted and (update.is_new_close or update.is_new_previous_close):
        return True
    if EntryType.SETTLEMENT in wanted and update.is_new_result:
        return True
    if EntryType.OPEN_INTEREST in wanted and update.is_new_open_interest:
        return True
    return any(_ENTRY_TYPE_OF_SIDE[side] in wanted for side in update.changed_sides(view.depth))


def split_by_size(texts: Iterable[str], limit: int) -> Iterator[list[str]]:
    """Split texts into lists of at most `limit` characters. A longer text gets a list of its own."""
    part: list[str] = []
    size = 0
    for text in texts:
        size += len(text)
        if size > limit and part:
            yield part
            part, size = [], len(text)
        part.append(text)
    if part:
        yield part


def _format_new_levels(
    levels: list[tuple[str, list[DisplayedLevel]]], skipped: int, symbol: str, texts: UnitTexts, time: str
) -> Iterator[str]:
    """Yield the levels as new entries, except for the first `skipped` of them.

    `levels` has a pair for each side of the book: its encoded MDEntryType(269), and its levels.
    """
    for start, level in islice(((start, level) for start, side in levels for level in side), skipped, None):
        yield f"279=0\x01{start}{symbol}{_format_level(level, texts, time)}"


def _continue_snapshot(body: bytes, parts: Iterator[list[str]], remaining: int) -> Iterator[tuple[Message, bool]]:
    """Yield a snapshot's W, and then an X for each of `parts`. Pair each message with whether another follows.

    `body` is the body of the W. `remaining` is the total number of entries in `parts`.
    """
    yield (SNAPSHOT_FULL_REFRESH, body), remaining > 0
    for part in parts:
        remaining -= len(part)
        yield (INCREMENTAL_REFRESH, _encode_entries(part, is_continued=remaining > 0)), remaining > 0


def _encode_entries(entries: list[str], is_continued: bool) -> bytes:
    """Encode the group NoMDEntries(268).

    FIX has no flag for a W or X that continues in the next message. The last entry's Text(58) says so instead.
    """
    if is_continued:
        # Insert Text(58) before AggressorSide(2446). In the standard order, no other field of our entries comes after
        # Text.
        before, tag, after = entries[-1][:-1].partition("\x012446=")
        entries = [*entries[:-1], f"{before}{_CONTINUED}{tag}{after}\x01"]
    return f"268={len(entries)}\x01{''.join(entries)}".encode("latin-1")


def _format_level(level: DisplayedLevel, texts: UnitTexts, time: str) -> str:
    return f"270={texts.prices[level.price]}\x01271={texts.quantities[level.quantity]}\x01{time}346={level.orders}\x01"


def _format_statistic(entry_type: EntryType, instrument: InstrumentState) -> str:
    day, texts = instrument.summary.statistics, UNIT_TEXTS[instrument.summary.units]
    assert day is not None
    if entry_type is EntryType.VOLUME:
        return f"271={texts.quantities[day.volume]}\x01"
    price = {EntryType.OPEN: day.open, EntryType.HIGH: day.high, EntryType.LOW: day.low}[entry_type]
    return f"270={texts.prices[price]}\x01"


def _format_indication(entry_type: EntryType, instrument: InstrumentState) -> str:
    """Format the values of an auction price or imbalance entry, or nothing if no auction would trade."""
    indication, texts = instrument.indication, UNIT_TEXTS[instrument.definition.units]
    if indication is None or indication.price is None:
        return ""
    if entry_type is EntryType.AUCTION_PRICE:
        return f"270={texts.prices[indication.price]}\x01271={texts.quantities[int(indication.volume)]}\x01"
    side = {Side.BUY: "277=P\x01", Side.SELL: "277=Q\x01", None: ""}[indication.imbalance_side]
    return f"271={texts.quantities[int(indication.imbalance)]}\x01{side}"


def _format_total_volume(instrument: InstrumentState, tags: frozenset[bytes]) -> str:
    """Format TotalVolumeTraded(387), which FIX 4.2 has instead of a volume entry."""
    if Tag.TOTAL_VOLUME_TRADED not in tags:
        return ""
    day = instrument.summary.statistics
    volume, units = (0, instrument.definition.units) if day is None else (day.volume, instrument.summary.units)
    return f"387={UNIT_TEXTS[units].quantities[volume]}\x01"


class TradingSessionStatus(IntEnum):
    """TradSesStatus(340)."""

    HALTED = 1
    OPEN = 2
    CLOSED = 3
    PRE_OPEN = 4
    PRE_CLOSE = 5


_PRICE_INDICATION, _PRE_OPEN = 5, 21
_SECURITY_STATUS: Final = {
    TradingPhase.CONTINUOUS: (17, None),
    TradingPhase.HALTED: (2, None),
    TradingPhase.DELISTED: (18, None),
    TradingPhase.CLOSED: (18, 7),
    TradingPhase.OPENING_AUCTION: (_PRE_OPEN, 2),
    TradingPhase.CLOSING_AUCTION: (_PRE_OPEN, 4),
    TradingPhase.REOPENING_AUCTION: (_PRE_OPEN, 6),
    TradingPhase.VOLATILITY_AUCTION: (_PRE_OPEN, 6),
}
"""The SecurityTradingStatus(326) and TradingSessionSubID(625) of each phase.

The sub-ID tells apart phases that have the same status. It is None if it is not sent.
"""
_SESSION_STATUS: Final = {
    TradingPhase.CONTINUOUS: TradingSessionStatus.OPEN,
    TradingPhase.OPENING_AUCTION: TradingSessionStatus.PRE_OPEN,
    TradingPhase.CLOSING_AUCTION: TradingSessionStatus.PRE_CLOSE,
    TradingPhase.REOPENING_AUCTION: TradingSessionStatus.OPEN,
    TradingPhase.VOLATILITY_AUCTION: TradingSessionStatus.OPEN,
    TradingPhase.CLOSED: TradingSessionStatus.CLOSED,
    TradingPhase.HALTED: TradingSessionStatus.HALTED,
}
"""The status of the whole trading session for each phase, in order of priority.

Instruments can be in different phases. Of those phases, the one that comes first here gives the status. So one
instrument in continuous trading makes the session OPEN.
"""


def render_security_status(
    request_id: bytes, instrument: InstrumentState, is_unsolicited: bool, tags: frozenset[bytes]
) -> Message:
    """Return a SecurityStatus(f). `tags` has the tags that the session's FIX version allows in this message."""
    status, sub_id = _SECURITY_STATUS[instrument.phase]
    session = text = ""
    if sub_id is not None and Tag.TRADING_SESSION_SUB_ID in tags:
        session, text = f"336={TRADING_SESSION_ID.decode()}\x01625={sub_id}\x01", f"58={instrument.phase.name}\x01"
    # In FIX 4.2, this message has neither TradingSessionSubID(625) nor Text(58), so TradingSessionID(336) names the
    # phase. FIX 4.2 also lacks the status Pre-open, so an auction is sent as Price Indication.
    elif sub_id is not None:
        session = f"336={instrument.phase.name}\x01"
        status = _PRICE_INDICATION if status == _PRE_OPEN else status
    body = f"55={instrument.definition.symbol}\x01"
    # FIX 4.2 has no SecurityList(y), so a contract's closing date and description are sent in this message.
    if Tag.MATURITY_DAY in tags:
        if instrument.terms.closes_at is not None:
            date = timestamp_text(instrument.terms.closes_at).decode()
            body += f"200={date[:6]}\x01205={date[6:8]}\x01"
        body += "" if instrument.terms.description is None else _format_description(instrument)
    body += f"{session}325={'Y' if is_unsolicited else 'N'}\x01326={status}\x01"
    if (indication := instrument.indication) is not None and indication.price is not None:
        texts = UNIT_TEXTS[instrument.definition.units]
        for tag, side in ((Tag.BUY_VOLUME, Side.BUY), (Tag.SELL_VOLUME, Side.SELL)):
            imbalance = int(indication.imbalance) if indication.imbalance_side is side else 0
            body += f"{tag.decode()}={texts.quantities[int(indication.volume) + imbalance]}\x01"
        body += f"31={texts.prices[indication.price]}\x01"
    return SECURITY_STATUS, b"324=%b\x01%b" % (request_id, (body + text).encode("latin-1"))


def find_session_status(instruments: Iterable[InstrumentState]) -> TradingSessionStatus:
    """Return the trading session status of the whole venue. It is CLOSED if no instrument is listed."""
    phases = {instrument.phase for instrument in instruments}
    return next((status for phase, status in _SESSION_STATUS.items() if phase in phases), TradingSessionStatus.CLOSED)


def render_session_status(request_id: bytes, status: TradingSessionStatus, is_unsolicited: bool) -> Message:
    """Return a TradingSessionStatus(h)."""
    values = request_id, TRADING_SESSION_ID, b"Y" if is_unsolicited else b"N", status
    return TRADING_SESSION_STATUS, b"335=%b\x01336=%b\x01325=%b\x01340=%d\x01" % values
