"""Trades and candles of a time range, from the feed and from the tapes of real matchers."""

import pickle
from collections import Counter, defaultdict
from collections.abc import Iterator
from datetime import datetime, timedelta
from itertools import count
from random import Random
from typing import Any

import msgspec
import pytest

from exchange.decoding.checkpoints import stored_snapshot as snapshots
from exchange.market_data import summary
from exchange.market_data.decoder import MarketDataDecoder
from exchange.market_data.feed import select_updates
from exchange.market_data.state import InstrumentState
from exchange.market_data.updates import InstrumentUpdate
from exchange.matching.matcher import Matcher
from exchange.records.codec import Payload, encode
from exchange.records.platform.checkpoints import Checkpoint, checkpoint_stream, snapshot_stream
from exchange.records.platform.venue_time import ClockAccepted
from exchange.records.positions import Record
from exchange.records.trading.entities import Units
from exchange.records.trading.operator_commands import InstrumentResumed
from exchange.records.trading.order_entry import order_stream
from exchange.records.trading.reference_data import InstrumentDelisted
from exchange.streams.api import HistoryRemovedError, StoredPartition
from ordinal.api.errors import ApiError
from ordinal.http.schemas import decode_parameters
from ordinal.web.public_api import ranges, run_tape_query
from ordinal.web.public_api.presenter import MarketPresenter
from ordinal.web.public_api.server import ROUTES
from tests.kit.records import UNITS, amend_trade, bust_trade, instrument_set, new_order, participant_set, rules_set
from tests.kit.symbol_partition import BUY, SELL

pytestmark = pytest.mark.long

MIDNIGHT = datetime.fromisoformat("2030-01-01T00:00:00Z")
HOUR, DAY_S = 3_600, 86_400


class Market:
    """Two partitions with their decoders. It is also their History. Times are in seconds since MIDNIGHT."""

    def __init__(self, checkpoint_trades: int = 0) -> None:
        self.checkpoint_trades = checkpoint_trades
        """The calls of `trade` between checkpoints, or 0 for none."""
        self.tape_reads = self._trades = 0
        self.second = 0
        self.removed_before = 0
        """The tapes' records before this time are removed."""
        self.tape_queries = 0
        self.stale: tuple[str, ...] = ()
        self._home, self._units, self._ids = "sym-1", UNITS, count()
        self._decoders = {name: (Matcher(name), MarketDataDecoder(name)) for name in ("sym-1", "sym-2")}
        self._streams: dict[str, dict[str, list[Record]]] = {
            name: defaultdict(list) for name in (*self._decoders, "command", "state")
        }
        self._ends: Counter[str] = Counter()
        for name in self._decoders:
            self.put("refdata", rules_set(), name)
            for record in (participant_set("ACME"), participant_set("BOLT"), instrument_set(f"OTHER-{name}")):
                self.put("refdata", record, name)
        self.put("refdata", instrument_set("ALFA"))

    def put(self, stream: str, record: Payload | bytes, partition: str = "") -> None:
        partition = partition or self._home
        records, time = self._streams[partition][stream], to_ns(self.second)
        payload = record if isinstance(record, bytes) else encode(record)
        records.append(stored := Record(self._ends[partition], stream, len(records), time, time, payload))
        self._ends[partition] += 1
        readers = [decoder for decoder in self._decoders.get(partition, ()) if decoder.reads(stream)]
        for (_, to_stream), output in [output for decoder in readers for output in decoder.apply(*stored)]:
            self.put(to_stream, output, partition)

    def trade(self, second: int, *prices: int, symbol: str = "ALFA") -> int:
        """Let one order trade a lot at each of the ascending prices. Return its position."""
        self.second = second
        units = self._units if symbol == "ALFA" else UNITS
        for name, side, quantity, price in (
            *(("ACME", SELL, 1, price) for price in prices),
            ("BOLT", BUY, len(prices), prices[-1]),
        ):
            position, number = self._ends[self._home], next(self._ids)
            order = new_order(
                f"o{number}", side, quantity=quantity, price=price, symbol=symbol, units=units, msg_seq_num=number
            )
            self.put(order_stream(name, name), order)
        self._trades += 1
        if self.checkpoint_trades and self._trades % self.checkpoint_trades == 0:
            for partition in self._decoders:
                self.checkpoint(partition)
        return position

    def checkpoint(self, partition: str) -> None:
        """Store the state of a market data decoder."""
        replica = "marketdata", partition, "a"

        def store(pieces: list[bytes]) -> tuple[int, int]:
            first = len(self._streams["state"][snapshot_stream(*replica)])
            for piece in pieces:
                self.put(snapshot_stream(*replica), piece, "state")
            return first, len(pieces)

        parts = [
            snapshots.StoredPart(it.name, it.digest, *store(snapshots.split_into_records(it.name, it.data)))
            for it in map(snapshots.encode_part, self._decoders[partition][1].snapshot())
        ]
        contents_position, contents_pieces = store(snapshots.contents_records(parts))
        record = Checkpoint(
            *replica,
            version="8",
            source_digest="",
            input_end=self._ends[partition],
            outputs=[],
            first_part_position=0,
            contents_position=contents_position,
            contents_pieces=contents_pieces,
            digest=snapshots.digest_of(parts),
        )
        self.put(checkpoint_stream(*replica), record, "command")

    def damage_checkpoints(self) -> None:
        for records in self._streams["state"].values():
            records[:] = [record._replace(payload=b"") for record in records]

    def move(self, second: int, target: str, units: Units = UNITS) -> None:
        self.second = second
        self.put("refdata", InstrumentDelisted("ALFA", moved_to=target))
        self._home, self._units = target, units
        self.put("refdata", instrument_set("ALFA", units, halted=True))
        self.put("operator", InstrumentResumed("ALFA", "jane", "move"))

    @property
    def partitions(self) -> dict[str, StoredPartition]:
        ends = {name: {stream: len(it) for stream, it in streams.items()} for name, streams in self._streams.items()}
        return {name: StoredPartition(1, self._ends[name], ends[name]) for name in ends}

    def stream_records(self, partition: str, stream: str, first: int = 0) -> Iterator[Record]:
        for record in self._streams[partition][stream][first:]:
            if stream == "tape" and record.sequencing_time < to_ns(self.removed_before):
                raise HistoryRemovedError("removed")
            self.tape_reads += stream == "tape"
            yield record

    def get(self, name: str, **parameters: object) -> dict[str, Any]:
        """Answer one request as the server does."""
        route = next(route for route in ROUTES if route.path.endswith(name))
        states = {name: decoder.state for name, (_, decoder) in self._decoders.items()}
        served: dict[str, InstrumentState] = {}
        changes = [InstrumentUpdate(each) for state in states.values() for each in state.instruments.values()]
        select_updates(served, states.values(), changes)
        texts = [(key, str(value)) for key, value in {"symbol": "ALFA", **parameters}.items() if value is not None]
        try:
            page = route.handler(
                MarketPresenter(served, states, self.stale), decode_parameters(texts, route.parameters, {})
            )
        except ranges.NotInFeedError as error:
            self.tape_queries += 1
            page = run_tape_query.read_page(self, pickle.loads(pickle.dumps(error.query)))
        return msgspec.json.decode(msgspec.json.encode(page))

    def read(self, name: str, start: int = 0, end: int | None = None, **parameters: object) -> list[str]:
        """Return all rows of a range as text, after "removed" if the older ones are."""
        times = {"start": start, "end": end}
        parameters |= {
            key: (MIDNIGHT + timedelta(seconds=it)).isoformat() for key, it in times.items() if it is not None
        }
        rows, cursor = [], None
        for _ in range(100):
            page = self.get(name, **parameters, cursor=cursor)
            rows[:0] = map(describe, page[name])
            assert page["has_more"] == (page["next"] is not None or page["history_removed"])
            if (cursor := page["next"]) is None:
                return ["removed"] * page["history_removed"] + rows
        raise AssertionError("the pages do not end")


def to_ns(second: int) -> int:
    return (int(MIDNIGHT.timestamp()) + second) * 10**9


def describe(row: dict[str, Any]) -> str:
    second = (datetime.fromisoformat(row.get("time") or row["start"]) - MIDNIGHT) // timedelta(seconds=1)
    keys = ("price",) if "price" in row else ("open", "high", "low", "close", "volume")
    return f"{second}: " + " ".join(row[key] for key in keys)


@pytest.fixture(params=[1, 2, 1_000], ids="limit-{}".format)
def limit(request: pytest.FixtureRequest) -> int:
    return request.param


@pytest.fixture(params=[(3, 0), (3, 1), (100_000, 0), (100_000, 2)], ids="steps-{0[0]}-checkpoints-{0[1]}".format)
def market(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Market:
    """A market whose feed keeps three trades, and three candles of each stored interval."""
    for module in (summary, ranges):
        monkeypatch.setattr(module, "RECENT_TRADES", 3)
    for seconds in summary.CANDLES_KEPT:
        monkeypatch.setitem(summary.CANDLES_KEPT, seconds, 3)
    monkeypatch.setattr(run_tape_query, "PAGE_STEPS", request.param[0])
    monkeypatch.setattr(run_tape_query, "_READ_RECORDS", 5)
    return Market(request.param[1])


def test_a_range_has_every_trade_once_and_no_other(market: Market, limit: int) -> None:
    market.trade(10, 100)
    market.trade(20, 101, 102, 103)
    market.trade(25, 900, symbol="OTHER-sym-1")
    market.trade(DAY_S, 104, 105)
    market.trade(DAY_S, 106, 107)
    trades = ["10: 1.00", "20: 1.01", "20: 1.02", "20: 1.03", *(f"86400: 1.0{digit}" for digit in "4567")]
    assert market.read("trades", limit=limit) == trades
    assert market.read("trades", 20, DAY_S, limit=limit) == trades[1:4]
    assert market.read("trades", 11, 20, limit=limit) == market.read("trades", 20, 20, limit=limit) == []
    assert market.read("trades", DAY_S, limit=limit) == trades[4:]


def test_a_range_that_the_feed_has_needs_no_tape(market: Market) -> None:
    for second in range(1, 6):
        market.trade(second, 100 + second)
    assert market.read("trades", 4) == ["4: 1.04", "5: 1.05"]
    assert market.read("candles", 4, interval="1s") == ["4: 1.04 1.04 1.04 1.04 1", "5: 1.05 1.05 1.05 1.05 1"]
    assert market.read("candles", 4, interval="1d") == ["0: 1.01 1.05 1.01 1.05 5"]
    assert market.tape_queries == 0


def test_a_feed_that_is_behind_answers_only_for_the_time_that_it_has(market: Market) -> None:
    market.trade(1, 101)
    market.trade(2, 102)
    market.stale = ("sym-1",)
    assert market.read("trades", 0, 2) == ["1: 1.01"]
    for name, end in (("trades", 3), ("candles", 2)):
        with pytest.raises(ApiError, match=r"^not_ready: .* complete only up to 2030-01-01T00:00:02"):
            market.read(name, 0, end)


def test_candles_are_whole_however_old_they_are(market: Market, limit: int) -> None:
    for day in range(3):
        for hour, price in ((1, 105), (5, 109), (6, 101), (23, 103)):
            market.trade(day * DAY_S + hour * HOUR, price + 100 * day)
    days = ["0: 1.05 1.09 1.01 1.03 4", "86400: 2.05 2.09 2.01 2.03 4", "172800: 3.05 3.09 3.01 3.03 4"]
    assert market.read("candles", interval="1d", limit=limit) == days
    assert market.read("candles", 6 * HOUR, DAY_S + 1, interval="1d", limit=limit) == days[:2]
    assert market.read("candles", DAY_S, 2 * DAY_S, interval="1d", limit=limit) == days[1:2]
    assert market.read("candles", 4 * HOUR, 8 * HOUR, interval="4h", limit=limit) == ["14400: 1.09 1.09 1.01 1.01 2"]


def test_latest_daily_candles_go_beyond_the_feed_unless_it_is_stale(market: Market) -> None:
    for day in range(5):
        market.trade(day * DAY_S, 100 + day)
    page = market.get("candles", interval="1d", limit=366)
    assert page == market.get("candles", interval="1d", limit=366, start="1970-01-01T00:00:00Z")
    assert [candle["close"] for candle in page["candles"]][-4:] == ["1.01", "1.02", "1.03", "1.04"]
    market.stale = ("sym-1",)
    page = market.get("candles", interval="1d", limit=366)
    assert ([candle["close"] for candle in page["candles"]], page["has_more"]) == (["1.02", "1.03", "1.04"], True)


def test_latest_short_candles_need_no_tape_and_can_be_continued(market: Market) -> None:
    for hour in range(5):
        market.trade(hour * HOUR, 100 + hour)
    page = market.get("candles", interval="1h")
    assert ([candle["close"] for candle in page["candles"]], market.tape_queries) == (["1.02", "1.03", "1.04"], 0)
    assert market.get("candles", interval="1h", cursor=page["next"])["candles"][-1]["close"] == "1.01"


def test_latest_candles_include_the_trades_of_other_partitions(market: Market) -> None:
    market.trade(1, 100)
    market.move(2, "sym-2")
    market.trade(3, 109)
    market.move(4, "sym-1")
    market.trade(5, 101)
    assert [candle["close"] for candle in market.get("candles", interval="1s")["candles"]] == ["1.00", "1.09", "1.01"]
    assert list(map(describe, market.get("candles", interval="1m")["candles"])) == ["0: 1.00 1.09 1.00 1.01 3"]


def test_old_trades_have_their_later_busts_and_corrections(market: Market, limit: int) -> None:
    busted, corrected = market.trade(1, 100), market.trade(2, 101, 102)
    for second in range(60, 300, 60):
        market.trade(second, 110)
    for cause, number, price, quantity in (
        (busted, 1, None, "0"),
        (corrected, 2, "1.50", None),
        (corrected, 2, "1.40", None),
        (corrected, 2, "1.405", None),  # rejected
    ):
        market.put("operator", amend_trade(cause, trade_number=number, price=price, quantity=quantity, why="error"))
    assert market.read("trades", 0, 60, limit=limit) == ["2: 1.01", "2: 1.40"]
    assert market.read("candles", 0, 60, interval="1m", limit=limit) == ["0: 1.01 1.40 1.01 1.40 2"]


def test_a_range_follows_an_instrument_through_its_moves(market: Market, limit: int) -> None:
    market.trade(1, 100)
    market.trade(61, 101)
    market.move(62, "sym-2", (1, 3, 1, 0))
    market.trade(63, 1_005, 1_025)
    assert market.get("trades")["has_more"]
    market.move(64, "sym-1")
    market.trade(65, 103)
    market.move(66, "sym-2")
    market.trade(121, 104)
    assert market.read("trades", limit=limit) == [
        "1: 1.00", "61: 1.01", "63: 1.005", "63: 1.025", "65: 1.03", "121: 1.04",
    ]  # fmt: skip
    assert market.read("candles", 60, 120, interval="1m", limit=limit) == ["60: 1.010 1.030 1.005 1.030 4"]
    assert market.read("candles", interval="1d", limit=limit) == ["0: 1.000 1.040 1.000 1.040 6"]


def test_removed_history_is_reported_only_if_the_range_needs_it(market: Market, limit: int) -> None:
    for second in (1, 2, 16, 17, 31, 32, 46, 47, 48):
        market.trade(second, 100 + second)
    market.removed_before = 17
    kept = ["17: 1.17", "31: 1.31", "32: 1.32", "46: 1.46", "47: 1.47", "48: 1.48"]
    assert market.read("trades", limit=limit) == ["removed", *kept]
    assert market.read("trades", 18, limit=limit) == kept[1:]
    assert market.read("trades", 0, 10, limit=limit) == ["removed"]
    whole = ["30: 1.31 1.32 1.31 1.32 2", "45: 1.46 1.48 1.46 1.48 3"]
    if market.checkpoint_trades == 1:
        assert market.read("candles", interval="15s", limit=limit) == ["removed", "15: 1.16 1.17 1.16 1.17 2", *whole]
    market.damage_checkpoints()
    assert market.read("candles", interval="15s", limit=limit) == ["removed", *whole]
    assert market.read("candles", interval="1m", limit=limit) == ["0: 1.01 1.48 1.01 1.48 9"]


def test_an_instrument_that_is_newer_than_the_removed_history_lacks_nothing(market: Market) -> None:
    market.trade(1, 900, symbol="OTHER-sym-1")
    market.move(2, "sym-2")
    market.trade(1, 900, symbol="OTHER-sym-2")
    market.removed_before = 2
    market.trade(3, 900, symbol="OTHER-sym-2")
    market.put("refdata", instrument_set("BETA"))
    market.trade(4, 101, 102, 103, 104, symbol="BETA")
    assert market.read("trades", symbol="BETA") == ["4: 1.01", "4: 1.02", "4: 1.03", "4: 1.04"]


@pytest.mark.parametrize("later_trades", range(5))
def test_setting_the_time_back_loses_no_trade(market: Market, limit: int, later_trades: int) -> None:
    for second in (1, DAY_S, DAY_S + 1, DAY_S + 2):
        market.trade(second, 100)
    market.second = 10
    market.put("_time", ClockAccepted(to_ns(DAY_S + 2), "jane", "wrong clock"))
    for second in range(11, 11 + later_trades):
        market.trade(second, 101)
    later = [f"{second}: 1.01" for second in range(11, 11 + later_trades)]
    assert market.read("trades", limit=limit) == ["1: 1.00", "86400: 1.00", "86401: 1.00", "86402: 1.00", *later]
    candles = market.read("candles", interval="1s", limit=limit)
    assert [candle.partition(":")[0] for candle in candles] == ["1", *(trade.partition(":")[0] for trade in later)]


def test_a_daily_chart_is_one_page_that_does_not_read_the_trades(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(summary.CANDLES_KEPT, HOUR, 20)
    market = Market(checkpoint_trades=2)
    causes = [market.trade(half * 12 * HOUR, *range(100, 120)) for half in range(80)]
    market.put("operator", bust_trade(causes[0], why="error"))
    market.put("operator", amend_trade(causes[3], trade_number=20, price="1.50", why="error"))
    page = market.get("candles", interval="1d", start=MIDNIGHT.isoformat())
    assert list(map(describe, page["candles"])) == [
        "0: 1.01 1.19 1.00 1.19 39",
        "86400: 1.00 1.50 1.00 1.50 40",
        *(f"{day * DAY_S}: 1.00 1.19 1.00 1.19 40" for day in range(2, 40)),
    ]
    assert page["next"] is None
    assert market.tape_reads < 200  # of 3,280


@pytest.mark.parametrize("seed", range(4))
def test_checkpoints_and_tapes_give_the_same_candles(market: Market, seed: int) -> None:
    random, causes, home = Random(seed), [market.trade(0, 100)], "sym-1"
    for _ in range(40):
        event = random.choices(["trade", "amend", "move", "set back"], [20, 8, 2, 1])[0]
        if event == "trade":
            second = market.second + random.choice([1, 40, HOUR, 9 * HOUR])
            causes.append(market.trade(second, *sorted(random.sample(range(100, 120), 2))))
        elif event == "amend":
            price, quantity = random.choice([(None, "0"), ("1.30", None), ("0.90", None)])
            command = amend_trade(
                random.choice(causes), trade_number=random.choice([1, 2]), price=price, quantity=quantity, why="error"
            )
            market.put("operator", command)
        elif event == "move":
            home = "sym-2" if home == "sym-1" else "sym-1"
            market.move(market.second + 1, home, random.choice([UNITS, (1, 3, 1, 0)]))
        else:
            now = market.second
            causes.append(market.trade(now + 2 * DAY_S, 150))
            market.second = now + 1
            for partition in ("sym-1", "sym-2"):
                market.put("_time", ClockAccepted(to_ns(now + 2 * DAY_S), "jane", "wrong clock"), partition)
    stored = {interval: market.read("candles", interval=interval) for interval in ("1s", "5m", "1h", "1d")}
    market.damage_checkpoints()
    assert {interval: market.read("candles", interval=interval) for interval in stored} == stored
