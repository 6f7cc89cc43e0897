"""Market data requests and messages, without I/O. Every strict message is validated with the stock dictionary."""

import random
import re
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest
import quickfix

from exchange.market_data.backlog import SharedOutput
from exchange.market_data.state import MarketState
from exchange.market_data.updates import apply_records
from exchange.records.trading.bands import AuctionEnd, Band, BandRejects
from exchange.records.trading.entities import Identifiers, Units
from exchange.records.trading.market_data import (
    BandChanged,
    BookChanged,
    HaltExplained,
    IndicationChanged,
    InstrumentDefined,
    InstrumentRedefined,
    MarketDataRecord,
    MarketHeartbeat,
    OpenInterestChanged,
    PhaseChanged,
    PublicTradeAmended,
    TermsChanged,
    TradingDayStarted,
)
from exchange.records.trading.order_entry import Side
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.terms import Terms
from gateway.fix.codec.fields import FieldViolation
from gateway.fix.codec.framing import FrameEncoder
from gateway.fix.codec.messages import ApplicationMessage, Message
from gateway.fix.codec.parser import split_fields
from gateway.fix.dictionary.tags import LAST_FIX_4_4_TAG, Version
from gateway.limits import DEFAULT_GATEWAY_LIMITS
from gateway.market_data.encoder import MarketDataEncoder
from gateway.market_data.requests import RequestRejectedError
from gateway.market_data.subscriber import FixSubscriber, SharedMarket, render_reject
from gateway.messages.dictionary.inbound import VENUE_DICTIONARIES
from gateway.messages.dictionary.message_table import Port
from gateway.messages.dictionary.translation import translate_message
from gateway.messages.dictionary.wire_format import Dialect, select_wire_format
from tests.gateway.market_data.books import BID, OFFER, RebuiltBook, parse_refresh
from tests.kit.dictionaries import Dictionaries, own_dictionaries, stock_dictionaries, stock_of
from tests.kit.records import book_changed, instrument_defined, public_trade

NOW = 1_767_603_600_123_456_000
"""2026-01-05 09:00:00.123456 UTC."""
AT = "272=20260105|273=09:00:00.123456|"
UNITS = (1, 2, 1, 0)
BOOK = "267=2|269=0|269=1|"
ALFA = "146=1|55=ALFA|"
STATISTICS = "269=4|269=7|269=8|"


def define(symbol: str) -> InstrumentDefined:
    return instrument_defined(symbol, base_asset=symbol)


def level(side: Side, price: int, quantity: int, symbol: str = "ALFA", time: int = NOW) -> BookChanged:
    return book_changed(symbol, cause=7, time=time, levels=((side, price, quantity, min(quantity, 1)),))


def trade(price: int, quantity: int, number: int = 0, units: Units = UNITS) -> BookChanged:
    return book_changed(
        "ALFA",
        cause=7,
        time=NOW,
        trade=public_trade(
            cause=7, number=number, time=NOW, price=price, quantity=quantity, aggressor=Side.SELL, units=units
        ),
    )


class Client:
    """A FixSubscriber on a market with ALFA and BETA. Its methods return the messages sent, as text."""

    def __init__(
        self,
        version: Version = Version.FIX_4_4,
        extended: Dictionaries | None = None,
        entries_bytes: int = 60_000,
        decimals: int | None = None,
        **limits: int,
    ) -> None:
        self.state = MarketState("sym-1")
        self.market = SharedMarket(self.state.instruments, {"sym-1": self.state})
        dialect = Dialect.EXTENDED if extended else Dialect.STRICT
        self._format = select_wire_format(version.begin_string, dialect, decimals)
        self._dictionaries = extended or stock_dictionaries(version)
        self.encoder = MarketDataEncoder(self._format, entries_bytes, SharedOutput())
        self.subscriber = FixSubscriber(self.market, self.encoder, replace(DEFAULT_GATEWAY_LIMITS, **limits))
        self.publish(define("ALFA"), define("BETA"))

    def request(self, msg_type: str, body: str) -> list[str]:
        dictionary = VENUE_DICTIONARIES[self._format.begin_string.encode()]
        fields = split_fields(f"35={msg_type}|{body}".replace("|", "\x01").encode(), dictionary)
        assert not isinstance(fields, FieldViolation), fields
        message = ApplicationMessage(2, msg_type.encode(), fields, 1)
        try:
            replies = self.subscriber.on_request(message, NOW)
        except RequestRejectedError as error:
            replies = [render_reject(message, error.reason)]
        return self._validate(replies) + self.read_due()

    def publish(self, *records: MarketDataRecord, room_bytes: int = 2**30) -> list[str]:
        """Without room, the client counts as too slow."""
        updates = apply_records(self.state, records)
        self.market.listed |= dict.fromkeys(self.state.instruments, "sym-1")
        self.encoder.clear()
        sent = self._validate(self.subscriber.on_updates(updates, room_bytes, NOW))
        self.subscriber.schedule_refreshes()
        if not room_bytes:
            self.subscriber.conflate()
        return sent + self.read_due() if room_bytes else sent

    def read_due(self) -> list[str]:
        sent = []
        while self.subscriber.has_pending:
            sent += self._validate(self.subscriber.pop_pending(NOW))
        return sent

    def _validate(self, sent: Iterable[Message]) -> list[str]:
        frames = FrameEncoder(self._format.begin_string.encode(), b"ORDINAL", b"ACME-MD", self._format.decimals)
        texts = []
        for msg_type, body in (translate_message(self._format, *message) for message in sent):
            frame = frames.frame(msg_type, 2, NOW, body).decode("latin-1")
            message = quickfix.Message(frame, *self._dictionaries, True)
            quickfix.DataDictionary.validate(message, *self._dictionaries)
            # QuickFIX writes group members in dictionary order, so this also proves the order within entries.
            assert parse_order(message.toString()) == parse_order(frame)
            texts.append(f"35={msg_type.decode()}|{body.decode().replace(chr(1), '|')}")
        return texts


def parse_order(frame: str) -> list[list[int]]:
    return [list(entry) for entry in parse_refresh(frame)[1]]


def test_snapshot_and_increment_in_fix_4_4() -> None:
    client = Client()
    client.publish(level(Side.BUY, 990, 10), level(Side.BUY, 991, 5), level(Side.SELL, 1001, 7), trade(995, 3))
    assert client.request("V", f"262=M1|263=1|264=0|265=1|267=7|269=0|269=1|269=2|{STATISTICS}269=B|{ALFA}") == [
        f"35=W|262=M1|55=ALFA|268=8|269=0|270=9.91|271=5|{AT}346=1|269=0|270=9.90|271=10|{AT}346=1|"
        f"269=1|270=10.01|271=7|{AT}346=1|"
        "269=2|270=9.95|271=3|272=20260105|273=09:00:00.123456|269=4|270=9.95|269=7|270=9.95|269=8|270=9.95|269=B|271=3|"
    ]
    assert client.publish(trade(991, 5, 1), level(Side.BUY, 991, 0), level(Side.BUY, 990, 4)) == [
        "35=X|262=M1|268=7|279=0|269=2|278=sym-1-7-T1|55=ALFA|270=9.91|271=5|272=20260105|273=09:00:00.123456|"
        f"279=2|269=0|55=ALFA|270=9.91|{AT}279=1|269=0|55=ALFA|270=9.90|271=4|{AT}346=1|279=0|269=4|55=ALFA|270=9.95|"
        "279=0|269=7|55=ALFA|270=9.95|279=0|269=8|55=ALFA|270=9.91|279=0|269=B|55=ALFA|271=8|"
    ]
    assert client.publish(TradingDayStarted(NOW)) == [
        "35=X|262=M1|268=4|279=2|269=4|55=ALFA|279=2|269=7|55=ALFA|279=2|269=8|55=ALFA|279=2|269=B|55=ALFA|"
    ]


def test_fix_4_2_has_milliseconds_and_volume_in_387() -> None:
    client = Client(Version.FIX_4_2)
    client.publish(trade(995, 3))
    assert client.request("V", f"262=M1|263=1|264=1|267=1|269=2|{ALFA}") == [
        "35=W|262=M1|55=ALFA|387=3|268=1|269=2|270=9.95|271=3|272=20260105|273=09:00:00.123|"
    ]
    assert client.publish(trade(991, 5, 1)) == [
        "35=X|262=M1|268=1|279=0|269=2|278=sym-1-7-T1|55=ALFA|270=9.91|271=5|272=20260105|273=09:00:00.123|387=8|"
    ]
    assert client.request("V", f"262=M2|263=0|264=1|267=1|269=B|{ALFA}") == [
        "35=Y|262=M2|281=8|58=MD_UNSUPPORTED_ENTRY_TYPE: MDEntryType(269) is not supported "
        "(B; allowed: 0 1 2 4 5 6 7 8)|"
    ]


def test_fix_5_0_chains_book_sequence_numbers_across_filtered_updates() -> None:
    client = Client(Version.FIX_5_0_SP2)
    client.publish(level(Side.BUY, 990, 10))
    assert client.request("V", f"262=M1|263=1|264=1|{BOOK}{ALFA}") == [
        f"35=W|1180=ALFA|1181=1|262=M1|55=ALFA|779=20260105-09:00:00.123456|268=1|269=0|270=9.90|271=10|{AT}346=1|"
    ]
    assert client.publish(level(Side.BUY, 980, 1)) == []
    assert client.publish(level(Side.BUY, 990, 4)) == [
        f"35=X|1180=ALFA|1181=3|1350=1|262=M1|268=1|279=1|269=0|55=ALFA|270=9.90|271=4|{AT}346=1|"
    ]


@pytest.mark.parametrize("version", [Version.FIX_4_4, Version.FIX_5_0_SP2])
def test_extended_dialect_has_the_aggressor_side(version: Version, tmp_path: Path) -> None:
    client = Client(version, own_dictionaries(version, Dialect.EXTENDED, tmp_path, Port.MARKET_DATA), entries_bytes=1)
    client.request("V", f"262=M1|263=1|264=1|267=1|269=2|{ALFA}")
    entry = "268=1|279=0|269=2|278=sym-1-7-T{}|55=ALFA|270=9.91|271=5|272=20260105|273=09:00:00.123456|"
    assert client.publish(trade(991, 5, 0), trade(991, 5, 1)) == [
        f"35=X|1180=ALFA|1181=2|1350=0|262=M1|{entry.format(0)}58=CONTINUED|2446=2|",
        f"35=X|1180=ALFA|1181=2|1350=2|262=M1|{entry.format(1)}2446=2|",
    ]


@pytest.mark.parametrize("version", Version)
def test_empty_book_has_a_snapshot_without_entries(version: Version) -> None:
    client = Client(version)
    sent = client.request("V", f"262=M1|263=0|264=0|{BOOK}146=3|55=BETA|55=ALFA|55=BETA|")
    assert [(fields[55], entries) for fields, entries in map(parse_refresh, sent)] == [("BETA", []), ("ALFA", [])]
    assert client.publish(level(Side.BUY, 990, 10)) == []
    assert client.subscriber.subscription_count == 0


MIDNIGHT = 1_767_657_600_000_000_000
"""The start of 2026-01-06 in UTC."""


def list_times(sent: list[str]) -> list[list[str]]:
    """Return the times of each message's entries, in the format of TransactTime(60)."""
    return [[f"{entry[272]}-{entry[273]}" for entry in entries] for _, entries in map(parse_refresh, sent)]


@pytest.mark.parametrize(
    ("version", "decimals", "before", "after"),
    [
        (Version.FIX_4_2, None, "20260105-23:59:59.999", "20260106-00:00:00.000"),
        (Version.FIX_4_4, None, "20260105-23:59:59.999999", "20260106-00:00:00.000000"),
        (Version.FIX_4_4, 0, "20260105-23:59:59", "20260106-00:00:00"),
        (Version.FIX_5_0_SP2, None, "20260105-23:59:59.999999", "20260106-00:00:00.000000"),
    ],
)
def test_every_level_has_the_time_of_its_books_last_event(
    version: Version, decimals: int | None, before: str, after: str
) -> None:
    client = Client(version, decimals=decimals)
    client.publish(level(Side.BUY, 990, 1), level(Side.SELL, 995, 1, time=MIDNIGHT - 1))
    client.publish(level(Side.BUY, 990, 1, "BETA", time=MIDNIGHT))
    assert list_times(client.request("V", f"262=M1|263=1|264=1|265=1|{BOOK}{ALFA}")) == [[before, before]]
    assert list_times(client.request("V", f"262=M2|263=1|264=0|265=0|{BOOK}{ALFA}")) == [[before, before]]
    # The last event lies outside the top of the book.
    events = level(Side.BUY, 990, 0, time=MIDNIGHT - 1), level(Side.SELL, 999, 1, time=MIDNIGHT)
    delete, full_refresh = list_times(client.publish(*events))
    assert (delete, full_refresh) == ([after], [after, after])


def test_rest_of_a_snapshot_keeps_its_time_while_the_book_changes() -> None:
    sent = start_deep_snapshot().publish(level(Side.BUY, 988, 5, time=MIDNIGHT))
    assert list_times(sent) == [["20260105-09:00:00.123456"]] * 2 + [["20260106-00:00:00.000000"]]


def test_late_start_of_a_trading_day_does_not_turn_back_the_time_of_a_book() -> None:
    client = Client()
    client.publish(trade(990, 1))
    client.request("V", f"262=M1|263=1|264=0|{BOOK}{ALFA}")
    sent = client.publish(level(Side.BUY, 990, 1, time=MIDNIGHT + 5_000), TradingDayStarted(MIDNIGHT))
    assert list_times(sent) == [["20260106-00:00:00.000005"]]


def test_book_without_events_has_the_time_of_the_feed_and_not_that_of_the_gateway() -> None:
    client = Client(Version.FIX_5_0_SP2)
    client.publish(MarketHeartbeat(NOW - 2_000_000_000))
    assert client.request("V", f"262=M1|263=0|264=0|{BOOK}{ALFA}") == [
        "35=W|1180=ALFA|1181=0|262=M1|55=ALFA|779=20260105-08:59:58.123456|268=0|"
    ]


def test_level_that_moves_into_view_is_sent() -> None:
    client = Client()
    client.publish(*(level(Side.BUY, price, 1) for price in range(991, 996)))
    client.request("V", f"262=M1|263=1|264=3|265=1|{BOOK}{ALFA}")
    assert client.publish(level(Side.BUY, 995, 0)) == [
        f"35=X|262=M1|268=2|279=2|269=0|55=ALFA|270=9.95|{AT}279=0|269=0|55=ALFA|270=9.92|271=1|{AT}346=1|"
    ]
    assert client.publish(level(Side.BUY, 996, 2)) == [
        f"35=X|262=M1|268=2|279=2|269=0|55=ALFA|270=9.92|{AT}279=0|269=0|55=ALFA|270=9.96|271=2|{AT}346=1|"
    ]
    assert client.publish(level(Side.BUY, 991, 9)) == []


def test_full_refresh_is_sent_only_when_the_view_changes() -> None:
    client = Client()
    client.publish(level(Side.BUY, 990, 1))
    client.request("V", f"262=M1|263=1|264=1|265=0|267=1|269=0|{ALFA}")
    assert client.publish(level(Side.BUY, 980, 1), level(Side.SELL, 999, 1)) == []
    assert client.publish(level(Side.BUY, 990, 0)) == [f"35=W|262=M1|55=ALFA|268=1|269=0|270=9.80|271=1|{AT}346=1|"]


def test_full_refreshes_and_conflated_updates_are_not_rendered_with_the_update() -> None:
    """The feed calls every session in one turn of the event loop, whereas pending snapshots are paced."""
    client = Client()
    client.request("V", f"262=M1|263=1|264=0|265=0|{BOOK}{ALFA}")
    client.request("V", f"262=M2|263=1|264=0|265=1|{BOOK}146=1|55=BETA|")
    client.publish(level(Side.BUY, 980, 1, "BETA"), room_bytes=0)
    with patch("gateway.market_data.encoder._format_level", side_effect=AssertionError):
        updates = apply_records(client.state, [level(Side.BUY, 990, 1)])
        assert client.subscriber.on_updates(updates, 2**30, NOW) == []
        assert client.publish(level(Side.BUY, 980, 2, "BETA"), room_bytes=0) == []
    assert client.read_due()[1:] == [
        f"35=W|262=M2|55=BETA|268=1|269=0|270=9.80|271=2|{AT}346=1|",
        f"35=W|262=M1|55=ALFA|268=1|269=0|270=9.90|271=1|{AT}346=1|",
    ]


@pytest.mark.parametrize("version", [Version.FIX_4_4, Version.FIX_5_0_SP2])
def test_every_message_for_a_request_reverses_its_routing_fields(version: Version) -> None:
    client, route = Client(version), "50=DESK|115=FUND|"
    sent = client.request("V", f"{route}262=M1|263=1|264=0|{BOOK}{ALFA}")
    sent += client.request("V", f"{route}262=M2|263=2|")
    sent += client.request("e", f"{route}324=S1|55=ALFA|263=1|")
    sent += client.request("e", f"{route}324=S2|55=NONE|263=1|")
    sent += client.request("x", f"{route}320=L1|559=4|")
    sent += client.request("x", f"{route}320=L2|559=1|")
    sent += client.publish(level(Side.BUY, 990, 1), PhaseChanged("ALFA", 7, NOW, TradingPhase.HALTED))
    assert [text[:22] for text in sent] == [f"35={msg_type}|57=DESK|128=FUND|" for msg_type in "WYfjyyXf"]


@pytest.mark.parametrize("version", Version)
def test_every_standard_tag_of_a_request_is_parsed(version: Version) -> None:
    stock, ours = stock_of(version).messages, VENUE_DICTIONARIES[version.begin_string.encode()].messages
    for msg_type in stock.keys() & set("Vex"):
        assert {b"%d" % tag for tag in stock[msg_type] if tag <= LAST_FIX_4_4_TAG} <= ours[msg_type.encode()].tags
    assert {b"%d" % tag for tag in stock["V"][146][1]} <= ours[b"V"].groups[b"146"].tags


def test_instrument_descriptions_are_accepted_and_qualifiers_are_rejected() -> None:
    client = Client()
    text = "58=MD_UNSUPPORTED_TAG: the venue does not apply this filter or instruction (omit tag 200)|"
    request = f"262=M1|263=0|264=0|{BOOK}{ALFA}48=A|22=8|207=XORD|202=0|"
    assert client.request("V", request) == ["35=W|262=M1|55=ALFA|268=0|"]
    assert client.request("V", f"{request}200=202612|") == [f"35=Y|262=M1|{text}"]
    assert client.request("e", "324=S1|55=ALFA|200=202612|263=0|") == [f"35=j|45=2|372=e|379=S1|380=0|{text}"]
    assert client.request("x", "320=L1|559=4|200=202612|") == [f"35=j|45=2|372=x|379=L1|380=0|{text}"]


@pytest.mark.parametrize("field", ["1021=3", "271=500"])
def test_order_depth_and_size_filters_are_rejected(field: str) -> None:
    text = (
        f"58=MD_UNSUPPORTED_TAG: the venue does not apply this filter or instruction (omit tag {field.split('=')[0]})|"
    )
    assert Client(Version.FIX_5_0_SP2).request("V", f"262=M1|263=0|264=0|{BOOK}{ALFA}{field}|") == [
        f"35=Y|262=M1|{text}"
    ]


def test_request_id_is_reusable_only_after_unsubscribe() -> None:
    client = Client()
    client.request("V", f"262=M1|263=1|264=1|{BOOK}{ALFA}")
    beta = f"262=M1|263=1|264=1|{BOOK}146=1|55=BETA|"
    assert client.request("V", beta) == [
        "35=Y|262=M1|281=1|58=MD_DUPLICATE_REQUEST_ID: the request ID belongs to an active subscription (M1)|"
    ]
    assert len(client.publish(level(Side.BUY, 990, 1), level(Side.BUY, 990, 1, "BETA"))) == 1
    assert client.request("V", "262=M1|263=2|") == []
    assert client.request("V", beta) == [f"35=W|262=M1|55=BETA|268=1|269=0|270=9.90|271=1|{AT}346=1|"]
    assert client.publish(level(Side.BUY, 990, 2)) == []


REJECTS = [
    (f"263=1|264=1|{BOOK}146=2|55=ALFA|55=NONE|",
     "281=0|58=MD_UNKNOWN_SYMBOL: Symbol(55) is not listed on this venue (NONE)"),
    (f"263=1|264=1|{BOOK}146=0|", "281=0|58=MD_UNKNOWN_SYMBOL: Symbol(55) is not listed on this venue (absent)"),
    (f"263=1|264=1|{BOOK}146=2|55=ALFA|55=BETA|",
     "281=2|58=MD_TOO_MANY_SUBSCRIPTIONS: the session would have more than 1 subscriptions"),
    (f"264=1|{BOOK}{ALFA}",
     "281=4|58=MD_REQUEST_TYPE_MISSING: SubscriptionRequestType(263) is required (absent; allowed: 0 1 2)"),
    (f"263=1|264=101|{BOOK}{ALFA}",
     "281=5|58=MD_UNSUPPORTED_DEPTH: MarketDepth(264) is not supported (101; allowed: 0 to 100)"),
    (f"263=1|264=-1|{BOOK}{ALFA}",
     "281=5|58=MD_UNSUPPORTED_DEPTH: MarketDepth(264) is not supported (-1; allowed: 0 to 100)"),
    (f"263=1|264=1|265=2|{BOOK}{ALFA}",
     "281=6|58=MD_UNSUPPORTED_UPDATE_TYPE: MDUpdateType(265) is not supported (2; allowed: 0 1)"),
    (f"263=1|264=1|266=N|{BOOK}{ALFA}",
     "281=7|58=MD_UNSUPPORTED_AGGREGATION: AggregatedBook(266) is not supported (N; allowed: Y)"),
    (f"263=1|264=1|546=1|{BOOK}{ALFA}",
     "58=MD_UNSUPPORTED_TAG: the venue does not apply this filter or instruction (omit tag 546)"),
    ("263=2|", "58=MD_UNKNOWN_REQUEST_ID: no active subscription has this request ID (M1)"),
]  # fmt: skip


@pytest.mark.parametrize("version", Version)
def test_invalid_request_is_rejected_as_a_whole(version: Version) -> None:
    client = Client(version, market_data_subscriptions=1)
    for body, reject in REJECTS:
        assert client.request("V", f"262=M1|{body}") == [f"35=Y|262=M1|{reject}|"]
    assert client.publish(level(Side.BUY, 990, 1)) == []


def test_snapshot_that_is_too_large_continues_in_increments() -> None:
    client = Client(entries_bytes=150)
    client.publish(level(Side.BUY, 990, 1), level(Side.SELL, 991, 2), level(Side.SELL, 992, 3), trade(990, 1))
    assert client.request("V", f"262=M1|263=0|264=0|267=3|269=0|269=1|269=4|{ALFA}") == [
        f"35=W|262=M1|55=ALFA|268=3|269=0|270=9.90|271=1|{AT}346=1|269=1|270=9.91|271=2|{AT}346=1|"
        f"269=4|270=9.90|58=CONTINUED|",
        f"35=X|262=M1|268=1|279=0|269=1|55=ALFA|270=9.92|271=3|{AT}346=1|",
    ]


def start_deep_snapshot() -> Client:
    """Return a client that has read only the first message of a snapshot with one level in each of three."""
    client = Client(entries_bytes=40)
    client.request("V", f"262=M1|263=1|264=0|{BOOK}{ALFA}")
    client.publish(*(level(Side.BUY, price, 1) for price in (990, 989, 988)), room_bytes=0)
    assert [[msg_type for msg_type, _ in client.subscriber.pop_pending(NOW)] for _ in range(2)] == [[b"B"], [b"W"]]
    return client


def test_deep_snapshot_is_rendered_message_by_message_and_updates_follow_it() -> None:
    assert start_deep_snapshot().publish(level(Side.BUY, 988, 5)) == [
        f"35=X|262=M1|268=1|279=0|269=0|55=ALFA|270=9.89|271=1|{AT}346=1|58=CONTINUED|",
        f"35=X|262=M1|268=1|279=0|269=0|55=ALFA|270=9.88|271=1|{AT}346=1|",
        f"35=X|262=M1|268=1|279=1|269=0|55=ALFA|270=9.88|271=5|{AT}346=1|",
    ]


def test_updates_without_room_wait_for_each_view_until_it_is_unsubscribed() -> None:
    client = Client()
    for name in ("M1", "M2"):
        client.request("V", f"262={name}|263=1|264=0|{BOOK}{ALFA}")
    for quantity in (1, 2):
        updates = apply_records(client.state, [level(Side.BUY, 988, quantity)])
        client.encoder.clear()
        assert client.subscriber.on_updates(updates, 1, NOW) == []
    assert client.request("V", "262=M1|263=2|") == [
        f"35=X|262=M2|268=1|279=0|269=0|55=ALFA|270=9.88|271=1|{AT}346=1|",
        f"35=X|262=M2|268=1|279=1|269=0|55=ALFA|270=9.88|271=2|{AT}346=1|",
    ]


def test_burst_of_trades_is_held_once_for_all_views_and_continues_the_sequence() -> None:
    client = Client(Version.FIX_5_0_SP2)
    for depth in (1, 2, 3):
        client.request("V", f"262=M{depth}|263=1|264={depth}|267=2|269=0|269=2|{ALFA}")
    sent = client.publish(*(trade(990, 1, number) for number in range(2_000)), level(Side.BUY, 989, 1), room_bytes=1)
    assert client.encoder.output.end // 100_000 == 2
    for depth in (1, 2, 3):
        messages = [parse_refresh(text) for text in sent if f"|262=M{depth}|" in text]
        assert [(fields[1350], fields[1181]) for fields, _ in messages] == [("0", "2001")] + [("2001", "2001")] * 3
        entries = [entry for _, entries in messages for entry in entries]
        assert [entry.get(278) for entry in entries] == [*(f"sym-1-7-T{number}" for number in range(2_000)), None]
        assert [entries[-1].get(58) for _, entries in messages] == ["CONTINUED"] * 3 + [None]


def test_session_without_room_is_conflated_and_notified() -> None:
    client = Client()
    client.request("V", f"262=M1|263=1|264=0|{BOOK}146=2|55=ALFA|55=BETA|")
    for quantity in range(1, 100):
        assert client.publish(level(Side.BUY, 990, quantity), room_bytes=0) == []
    assert client.read_due() == [
        "35=B|148=MARKET_DATA_CONFLATED|33=1|"
        "58=the session fell behind, so updates and trades were skipped; snapshots follow|",
        f"35=W|262=M1|55=ALFA|268=1|269=0|270=9.90|271=99|{AT}346=1|",
    ]


@pytest.mark.long
@pytest.mark.parametrize("version", Version)
def test_random_subscriptions_equal_the_book_after_every_update(version: Version) -> None:
    rng, client = random.Random(1), Client(version, entries_bytes=300)
    books: dict[str, RebuiltBook] = {}
    for step in range(120):
        middle, instrument = rng.randint(995, 1005), client.state.instruments["ALFA"]
        records = [level(Side.BUY, price, 0) for price in instrument.bids.prices if price >= middle]
        records += [level(Side.SELL, price, 0) for price in instrument.asks.prices if price <= middle]
        for side, sign in ((Side.BUY, -1), (Side.SELL, 1)) * 3:
            records.append(level(side, middle + sign * rng.randint(1, 12), rng.randint(0, 3)))
        sent = client.publish(*records, room_bytes=rng.choice((1, 2**30, 2**30)))
        if step % 15 == 0:
            book = books[f"M{step}"] = RebuiltBook((0, 1, 3, 10)[step // 15 % 4])
            sent += client.request("V", f"262=M{step}|263=1|264={book.depth}|265={int(step != 60)}|{BOOK}{ALFA}")
        for fields, entries in map(parse_refresh, sent):
            if fields[35] != "B":
                books[fields[262]].apply(fields, entries)
        for book in books.values():
            for side, ladder in ((BID, instrument.bids), (OFFER, instrument.asks)):
                expected = [(f"{it.price / 100:.2f}", str(it.quantity), 1) for it in ladder.top(book.depth)]
                assert book.levels(side) == expected


@pytest.mark.parametrize("version", Version)
def test_security_status_follows_halts_until_unsubscribed(version: Version) -> None:
    client = Client(version)
    assert client.request("e", "324=S1|55=ALFA|263=1|") == ["35=f|324=S1|55=ALFA|325=N|326=17|"]
    assert client.publish(level(Side.BUY, 990, 1)) == []
    assert client.publish(PhaseChanged("ALFA", 7, NOW, TradingPhase.HALTED)) == ["35=f|324=S1|55=ALFA|325=Y|326=2|"]
    assert client.request("e", "324=S1|55=ALFA|263=2|") == []
    assert client.publish(PhaseChanged("ALFA", 8, NOW, TradingPhase.CONTINUOUS)) == []
    assert client.request("e", "324=S2|55=NONE|263=0|") == [
        "35=j|45=2|372=e|379=S2|380=2|58=MD_UNKNOWN_SYMBOL: Symbol(55) is not listed on this venue (NONE)|"
    ]


@pytest.mark.parametrize("version", Version)
def test_the_reason_for_a_halt_follows_its_security_status(version: Version) -> None:
    client, news = Client(version), "35=B|148=HALT_REASON|33=1|58=ALFA news pending|"
    client.request("e", "324=S1|55=ALFA|263=1|")
    halt = HaltExplained("ALFA", "news pending"), enter(TradingPhase.HALTED)
    assert client.publish(*halt) == ["35=f|324=S1|55=ALFA|325=Y|326=2|", news]
    assert client.request("e", "324=S2|55=ALFA|263=0|") == ["35=f|324=S2|55=ALFA|325=N|326=2|", news]
    assert client.publish(enter(TradingPhase.CONTINUOUS)) == ["35=f|324=S1|55=ALFA|325=Y|326=17|"]


@pytest.mark.parametrize(("version", "rules"), [(Version.FIX_4_4, ""), (Version.FIX_5_0_SP2, "969=0.01|1140=1000|")])
def test_security_list_is_fragmented_and_announces_new_instruments(version: Version, rules: str) -> None:
    client = Client(version, entries_bytes=100)
    terms = f"{rules}561=1|58=tick size 0.01; largest order 1000; quoted in USD|"
    assert client.request("x", "320=L1|559=4|263=1|") == [
        f"35=y|320=L1|322={NOW}-1|560=0|393=2|893=N|146=1|55=ALFA|{terms}",
        f"35=y|320=L1|322={NOW}-2|560=0|393=2|893=Y|146=1|55=BETA|{terms}",
    ]
    assert client.publish(define("GAMA")) == [f"35=y|320=L1|322={NOW}-1|560=0|393=1|893=Y|146=1|55=GAMA|{terms}"]
    assert client.request("x", "320=L2|559=0|55=BETA|") == [
        f"35=y|320=L2|322={NOW}-1|560=0|393=1|893=Y|146=1|55=BETA|{terms}"
    ]
    client.market.listed["DLTA"] = "sym-1"
    for body, result in (("559=1|", 1), ("559=0|55=NONE|", 2), ("559=4|", 4)):
        assert client.request("x", f"320=L2|{body}") == [f"35=y|320=L2|322={NOW}-1|560={result}|393=0|893=Y|"]


def test_snapshot_of_a_new_instrument_waits_for_the_feed() -> None:
    client = Client()
    client.market.listed["GAMA"] = "sym-1"
    assert client.request("V", f"262=M1|263=0|264=0|{BOOK}146=1|55=GAMA|") == []
    assert client.publish(define("GAMA")) == ["35=W|262=M1|55=GAMA|268=0|"]


def test_notices_are_repeated_after_a_gap_fill() -> None:
    client = Client()
    client.market.stale = ["sym-1"]
    assert client.read_due() == ["35=B|148=MARKET_DATA_STALE|33=1|58=ALFA BETA|"]
    client.market.stale = []
    assert client.read_due() == ["35=B|148=MARKET_DATA_CURRENT|33=1|58=ALFA BETA|"]
    client.subscriber.on_gap_fill()
    assert client.read_due() == ["35=B|148=MARKET_DATA_CURRENT|33=1|58=ALFA BETA|"]


def test_subscriptions_continue_across_a_change_of_units_and_report_a_delisting() -> None:
    client = Client()
    client.publish(trade(991, 3))
    client.request("V", f"262=M1|263=1|264=0|267=3|269=2|269=8|269=B|{ALFA}")
    client.request("x", "320=L1|559=4|263=1|")
    client.request("e", "324=S1|55=ALFA|263=1|")
    changed = instrument_defined("ALFA", units=(5, 2, 10, 0), max_order_qty=7, min_notional=(250, 2))
    head = f"35=y|320=L1|322={NOW}-1|560=0|393=1|893=Y|146=1|55=ALFA|561=10|"
    assert client.publish(InstrumentRedefined(changed, 8, NOW, TradingPhase.HALTED)) == [
        f"{head}58=tick size 0.05; largest order 70; quoted in USD; minimum notional 2.50|",
        "35=f|324=S1|55=ALFA|325=Y|326=2|",
    ]
    assert client.publish(trade(200, 2, 1, changed.units)) == [
        "35=X|262=M1|268=3|279=0|269=2|278=sym-1-7-T1|55=ALFA|270=10.00|271=20|272=20260105|273=09:00:00.123456|"
        "279=0|269=8|55=ALFA|270=9.91|279=0|269=B|55=ALFA|271=23|"
    ]
    assert client.request("V", f"262=M2|263=0|264=0|267=1|269=2|{ALFA}") == [
        "35=W|262=M2|55=ALFA|268=1|269=2|270=10.00|271=20|272=20260105|273=09:00:00.123456|"
    ]
    assert client.publish(PhaseChanged("ALFA", 9, NOW, TradingPhase.DELISTED)) == [
        f"{head}58=delisted|",
        "35=f|324=S1|55=ALFA|325=Y|326=18|",
    ]
    assert "|146=1|55=BETA|" in client.request("x", "320=L2|559=4|")[0]


def enter(phase: TradingPhase, symbol: str = "ALFA") -> PhaseChanged:
    return PhaseChanged(symbol, 7, NOW, phase)


INDICATION = IndicationChanged("ALFA", cause=7, time=NOW, price=995, volume=30, imbalance=5, imbalance_side=Side.SELL)


@pytest.mark.parametrize(
    ("version", "auction", "text", "closed"),
    [
        (Version.FIX_4_2, "336=OPENING_AUCTION|325=Y|326=5|", "", "336=CLOSED|325=Y|326=18|"),
        (Version.FIX_4_4, "336=1|625=2|325=Y|326=21|", "58=OPENING_AUCTION|", "336=1|625=7|325=Y|326=18|58=CLOSED|"),
        (
            Version.FIX_5_0_SP2,
            "336=1|625=2|325=Y|326=21|",
            "58=OPENING_AUCTION|",
            "336=1|625=7|325=Y|326=18|58=CLOSED|",
        ),
    ],
)
def test_security_status_has_the_phase_and_the_indication(
    version: Version, auction: str, text: str, closed: str
) -> None:
    client, head = Client(version), "35=f|324=S|55=ALFA|"
    client.request("e", "324=S|55=ALFA|263=1|")
    assert client.publish(enter(TradingPhase.OPENING_AUCTION)) == [head + auction + text]
    assert client.publish(INDICATION) == [f"{head}{auction}330=30|331=35|31=9.95|{text}"]
    assert client.publish(enter(TradingPhase.CLOSED)) == [head + closed]
    for phase in TradingPhase:
        assert len(client.publish(enter(phase))) == 1


BAND = BandChanged(
    "ALFA",
    cause=6,
    time=NOW,
    band=Band(UNITS, lowest=9_500, highest=10_500, rejects=BandRejects.OUTSIDE, follows_bps=500, max_price=None),
    auction_end=None,
)
BAND_NEWS = "35=B|148=PRICE_BAND|33=1|58=ALFA {}|"


def describe_band(low: str, high: str) -> str:
    return BAND_NEWS.format(f"low {low} high {high} rejects outside follows_bps 500")


@pytest.mark.parametrize("version", Version)
def test_news_after_the_status_have_the_band_and_the_end_of_an_auction(version: Version) -> None:
    client, wide = (
        Client(version),
        Band(UNITS, lowest=8_000, highest=12_000, rejects=BandRejects.NOTHING, follows_bps=None, max_price=None),
    )
    client.publish(BAND)
    assert client.request("e", "324=S|55=ALFA|263=1|")[1:] == [describe_band("95.00", "105.00")]
    started = BandChanged(
        "ALFA", cause=8, time=NOW, band=wide, auction_end=AuctionEnd(NOW + 60 * 10**9, is_extended=False)
    )
    assert client.publish(enter(TradingPhase.VOLATILITY_AUCTION), started)[1:] == [
        "35=B|148=AUCTION_END|33=1|58=ALFA time 20260105-09:01:00.123456 extended N|",
        BAND_NEWS.format("low 80.00 high 120.00 rejects nothing"),
    ]
    assert client.publish(
        BandChanged("ALFA", cause=9, time=NOW, band=wide, auction_end=AuctionEnd(NOW + 120 * 10**9, is_extended=True))
    )[1:] == ["35=B|148=AUCTION_END|33=1|58=ALFA time 20260105-09:02:00.123456 extended Y|"]
    halted = client.publish(
        enter(TradingPhase.HALTED), BandChanged("ALFA", cause=10, time=NOW, band=None, auction_end=None)
    )
    assert halted[1:] == [BAND_NEWS.format("none")]
    client.subscriber.on_gap_fill()
    assert client.read_due()[2:] == [BAND_NEWS.format("none")]


def test_small_moves_of_the_band_are_sent_once_a_second() -> None:
    def count_second() -> list[str]:
        client.subscriber.send_bands()
        return client.read_due()

    client = Client()
    client.publish(BAND)
    client.request("e", "324=S|55=ALFA|263=1|")
    assert client.publish(trade(10_000, 1)) == []
    assert client.publish(trade(10_020, 1)) == [describe_band("95.19", "105.21")]
    assert client.publish(trade(10_040, 1)) + client.publish(trade(10_060, 1)) == []
    assert client.request("e", "324=T|55=ALFA|263=0|")[1:] == [describe_band("95.57", "105.63")]
    assert count_second() == [describe_band("95.57", "105.63")]
    assert client.publish(trade(10_200, 1)) == [describe_band("96.90", "107.10")]
    assert count_second() == []
    assert client.publish(trade(10_220, 1)) == [describe_band("97.09", "107.31")]
    client.publish(trade(10_240, 1))
    client.request("e", "324=S|55=ALFA|263=2|")
    assert count_second() == []


def test_indication_entries_are_set_and_cleared() -> None:
    client = Client(Version.FIX_5_0_SP2)
    client.publish(enter(TradingPhase.OPENING_AUCTION), INDICATION)
    (snapshot,) = client.request("V", f"262=M|263=1|264=0|267=2|269=Q|269=A|{ALFA}")
    assert snapshot.endswith("|268=2|269=Q|270=9.95|271=30|269=A|271=5|277=Q|")
    (update,) = client.publish(
        IndicationChanged("ALFA", cause=8, time=NOW, price=996, volume=35, imbalance=0, imbalance_side=None)
    )
    assert update.endswith("|268=2|279=0|269=Q|55=ALFA|270=9.96|271=35|279=0|269=A|55=ALFA|271=0|")
    (update,) = client.publish(enter(TradingPhase.CONTINUOUS))
    assert update.endswith("|268=2|279=2|269=Q|55=ALFA|279=2|269=A|55=ALFA|")
    client = Client()
    client.request("V", f"262=M|263=1|264=0|267=1|269=A|{ALFA}")
    assert client.publish(INDICATION) == ["35=X|262=M|268=1|279=0|269=A|55=ALFA|271=5|277=Q|"]


@pytest.mark.parametrize("version", Version)
def test_correction_changes_a_trade_and_bust_deletes_it(version: Version) -> None:
    def amend(price: int, quantity: int) -> list[str]:
        amended = public_trade(cause=7, time=NOW, price=price, quantity=quantity)
        statistics = (NOW, price, price, price, price, quantity, 1) if quantity else None
        (update,) = client.publish(
            PublicTradeAmended(
                "ALFA",
                cause=9,
                time=NOW,
                trade=amended,
                candles={},
                statistics=statistics,
                previous_close=None,
                earlier_trade=None,
            )
        )
        return [field for field in update.split("|") if field[:4] in ("279=", "278=", "270=", "271=")]

    client = Client(version)
    client.publish(trade(995, 3, 1))
    client.request("V", f"262=M|263=1|264=0|267=2|269=2|269=7|{ALFA}")
    assert amend(990, 2) == ["279=1", "278=sym-1-7-T1", "270=9.90", "271=2", "279=0", "270=9.90"]
    assert amend(990, 0) == ["279=2", "278=sym-1-7-T1", "270=9.90", "271=0", "279=2"]


@pytest.mark.parametrize("version", Version)
def test_closing_price_becomes_the_previous_close(version: Version) -> None:
    def entries(sent: list[str]) -> list[str]:
        return [re.sub(r"273=09:00:00[.0-9]*\|", "", message.partition("|268=")[2]) for message in sent]

    client, previous = Client(version), "" if version is Version.FIX_4_2 else "286=4|"
    assert entries(client.request("V", f"262=M|263=1|264=0|267=1|269=5|{ALFA}")) == ["0|"]
    assert client.publish(trade(995, 3)) == []
    assert entries(client.publish(enter(TradingPhase.CLOSED))) == ["1|279=0|269=5|55=ALFA|270=9.95|272=20260105|286=0|"]
    assert entries(client.publish(TradingDayStarted(NOW))) == [
        f"2|279=0|269=5|55=ALFA|270=9.95|272=20260105|{previous}279=2|269=5|55=ALFA|286=0|"
    ]
    assert client.publish(TradingDayStarted(NOW), enter(TradingPhase.CONTINUOUS), trade(990, 1, 1)) == []
    client.publish(enter(TradingPhase.CLOSED))
    assert entries(client.request("V", f"262=N|263=0|264=0|267=1|269=5|{ALFA}")) == [
        f"2|269=5|270=9.95|272=20260105|{previous}269=5|270=9.90|272=20260105|286=0|"
    ]


@pytest.mark.parametrize("version", Version)
def test_trading_session_status_summarizes_the_instruments(version: Version) -> None:
    client = Client(version)
    client.market.listed["GAMA"] = "sym-1"
    assert client.request("g", "335=T|336=1|263=1|") == []
    assert client.publish(define("GAMA"), enter(TradingPhase.DELISTED, "GAMA")) == ["35=h|335=T|336=1|325=N|340=2|"]
    assert client.publish(enter(TradingPhase.HALTED, "BETA")) == []
    for phase, status in (("CLOSING_AUCTION", 5), ("CLOSED", 3), ("OPENING_AUCTION", 4), ("HALTED", 1)):
        assert client.publish(enter(TradingPhase[phase])) == [f"35=h|335=T|336=1|325=Y|340={status}|"]
    assert client.request("g", "335=T|263=2|") == client.publish(enter(TradingPhase.CONTINUOUS)) == []
    (reject,) = client.request("g", "335=T|336=3|263=0|")
    assert reject.startswith("35=j|45=2|372=g|379=T|380=0|")


def test_list_has_the_name_and_the_identifiers() -> None:
    client = Client()
    client.request("x", "320=L1|559=4|263=1|")
    identifiers = Identifiers(isin="GB00BH4HKS39", ric="A.L", figi="BBG000C6K6G9")
    changed = instrument_defined("ALFA", max_order_qty=7, name="Alfa \u20ac", identifiers=identifiers)
    (listed,) = client.publish(InstrumentRedefined(changed, 8, NOW, TradingPhase.HALTED))
    assert "|55=ALFA|48=GB00BH4HKS39|22=4|454=2|455=A.L|456=5|455=BBG000C6K6G9|456=S|107=Alfa ?|561=1|" in listed


@pytest.mark.parametrize("version", Version)
def test_result_is_a_settlement_entry_that_is_expected_until_it_is_paid(version: Version) -> None:
    client = Client(version)
    assert client.request("V", f"262=M1|263=1|264=0|267=1|269=6|{ALFA}")[0].endswith("268=0|")
    (announced,) = client.publish(TermsChanged("ALFA", NOW, Terms(announced_price="0", settles_at=NOW)))
    time = "123|" if version is Version.FIX_4_2 else "123456|286=3|"
    assert announced.endswith(f"268=1|279=0|269=6|55=ALFA|270=0|272=20260105|273=09:00:00.{time}")
    assert client.request("V", f"262=M2|263=0|264=0|267=1|269=6|{ALFA}")[0].endswith(f"273=09:00:00.{time}")
    assert (
        client.publish(TermsChanged("ALFA", NOW, Terms(description="Rain", announced_price="0", settles_at=NOW))) == []
    )
    (held,) = client.publish(TermsChanged("ALFA", NOW, Terms(announced_price="0")))
    assert held.endswith("279=0|269=6|55=ALFA|270=0|" + ("" if version is Version.FIX_4_2 else "286=3|"))
    (withdrawn,) = client.publish(TermsChanged("ALFA", NOW, Terms()))
    assert withdrawn.endswith("268=1|279=2|269=6|55=ALFA|")
    (paid,) = client.publish(TermsChanged("ALFA", NOW, Terms(settlement_price="0.5")))
    assert paid.endswith("268=1|279=0|269=6|55=ALFA|270=0.5|286=2|")


@pytest.mark.parametrize("version", [Version.FIX_4_4, Version.FIX_5_0_SP2])
def test_open_interest_is_an_entry_while_it_is_known(version: Version) -> None:
    client = Client(version)
    client.publish(OpenInterestChanged("ALFA", NOW, "0"))
    assert client.request("V", f"262=M1|263=1|264=0|267=1|269=C|{ALFA}")[0].endswith("268=1|269=C|271=0|")
    assert client.publish(OpenInterestChanged("ALFA", NOW, "7"))[0].endswith("268=1|279=0|269=C|55=ALFA|271=7|")
    assert client.publish(OpenInterestChanged("ALFA", NOW, None))[0].endswith("268=1|279=2|269=C|55=ALFA|")


def test_each_version_has_the_terms_of_a_contract() -> None:
    changed = TermsChanged(
        "ALFA",
        NOW,
        Terms(cash_settled=True, description="Rain\nat noon", max_price="1", max_position="50", closes_at=NOW),
    )
    text = "58=tick size 0.01; largest order 1000; quoted in USD; maximum price 1; maximum position 50; "
    text += "closes at 20260105-09:00:00 UTC|"
    for version, fields in (
        (Version.FIX_4_4, "107=Rain at noon|"),
        (Version.FIX_5_0_SP2, "1079=09:00:00Z|969=0.01|107=Rain at noon|1149=1|1140=1000|"),
    ):
        client = Client(version)
        client.request("x", "320=L1|559=0|55=ALFA|263=1|")
        assert client.publish(changed)[0].endswith(f"146=1|55=ALFA|541=20260105|{fields}561=1|{text}")
    client = Client(Version.FIX_4_2)
    client.request("e", "324=S1|55=ALFA|263=1|")
    assert client.publish(changed) == ["35=f|324=S1|55=ALFA|200=202601|205=05|107=Rain at noon|325=Y|326=17|"]


def queue_trade(client: Client) -> None:
    client.encoder.clear()
    assert client.subscriber.on_updates(apply_records(client.state, [trade(100, 1)]), 0, NOW) == []


def pass_seconds(client: Client, count: int) -> None:
    for _ in range(count):
        client.subscriber.backlog.count_second(True, 0, 0)
        client.subscriber.check_lateness()


def read_notices(client: Client) -> list[str]:
    """Return the MsgType of each pending message or, for a notice, its kind and first line."""
    return [" ".join(re.findall(r"(?:^35=(?!B)|148=MARKET_DATA_|\|33=.\|58=)([^|]*)", it)) for it in client.read_due()]


def test_subscriber_that_stays_slightly_behind_gets_snapshots_and_notices() -> None:
    client = Client()
    client.request("V", f"262=A|263=1|264=0|265=1|267=1|269=2|{ALFA}")
    client.request("V", f"262=B|263=1|264=0|265=0|{BOOK}146=1|55=BETA|")
    queue_trade(client)
    client.subscriber.on_updates(apply_records(client.state, [level(Side.BUY, 1, 1, "BETA")]), 0, NOW)
    client.subscriber.schedule_refreshes()
    client.market.stale = ["sym-1"]
    sent = []
    for _ in range(6):
        queue_trade(client)
        sent += [msg_type for msg_type, _ in client.subscriber.pop_pending(NOW)]
    assert sent == [b"X", b"X", b"W", b"X", b"B", b"X"]


def test_book_is_stale_until_neither_its_link_nor_its_partition_is_behind() -> None:
    client = Client()
    client.request("V", f"262=A|263=1|264=0|265=1|267=1|269=2|{ALFA}")
    queue_trade(client)
    pass_seconds(client, 3)
    assert read_notices(client) == ["STALE ALFA", "X"]
    client.market.stale = ["sym-1"]
    assert read_notices(client) == ["STALE ALFA BETA"]
    client.market.stale = []
    assert read_notices(client) == ["STALE ALFA", "CURRENT BETA"]
    client.subscriber.on_gap_fill()
    pass_seconds(client, 1)
    assert "CURRENT ALFA" not in read_notices(client), "the new snapshot must come first"
    pass_seconds(client, 1)
    assert read_notices(client) == ["CURRENT ALFA"]


def test_book_that_was_once_late_is_current_only_after_the_snapshot_of_a_gap_fill() -> None:
    client = Client()
    client.request("V", f"262=A|263=1|264=0|265=1|267=1|269=2|{ALFA}")
    queue_trade(client)
    pass_seconds(client, 3)
    assert read_notices(client) == ["STALE ALFA", "X"]
    pass_seconds(client, 1)
    assert read_notices(client) == ["CURRENT ALFA"]
    client.subscriber.on_gap_fill()
    first, _gap_notice, last = read_notices(client)
    assert (first, last) == ("STALE ALFA", "W")
    pass_seconds(client, 1)
    assert read_notices(client) == ["CURRENT ALFA"]
