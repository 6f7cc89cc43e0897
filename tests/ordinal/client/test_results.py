"""What the member's client does without a venue: rounding, the bounds of a range, and DataFrames."""

import pickle
import pprint
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal

import msgspec
import pandas
import pytest

import ordinal
from ordinal import ApiError, Balance, Book, Candle, Instrument, Level, to_frame
from ordinal.client import member
from ordinal.client.market_data import Moment, Number, format_bound

COIN = Instrument("COIN", base="COIN", quote="USD", tick=Decimal("0.05"), lot=Decimal("0.001"), min_notional=None)
NOON = datetime(2030, 1, 31, 12, tzinfo=UTC)


@pytest.mark.parametrize(
    ("price", "buy", "sell"),
    [
        ("10.01", "10.00", "10.05"),
        (10.04, "10.00", "10.05"),
        (10, "10.00", "10.00"),
        (0.1 + 0.2, "0.30", "0.30"),
        (10.15 - 10, "0.15", "0.15"),
        (Decimal("0.300000000001"), "0.30", "0.35"),
    ],
)
def test_a_price_is_never_rounded_to_a_worse_one(price: Number, buy: str, sell: str) -> None:
    assert (str(COIN.round_price(price, "buy")), str(COIN.round_price(price, "sell"))) == (buy, sell)


def test_a_quantity_is_never_rounded_to_a_larger_one() -> None:
    rounded = [str(COIN.round_quantity(each)) for each in ("1.0019", 0.29 * 100, -1.0019, 0.0009)]
    assert rounded == ["1.001", "29.000", "-1.001", "0.000"]


@pytest.mark.parametrize(("price", "side"), [(None, "buy"), (float("nan"), "buy"), ("inf", "sell"), (1, "bid")])
def test_rounding_rejects_what_is_no_price_or_side(price: Number, side: str) -> None:
    with pytest.raises(ApiError, match=r"^invalid_request: .*(is not a number|allowed: buy, sell)"):
        COIN.round_price(price, side)


@pytest.mark.parametrize(
    ("moment", "start", "end"),
    [
        (date(2030, 1, 31), "2030-01-31T00:00:00+00:00", "2030-02-01T00:00:00+00:00"),
        ("2030-01-31", "2030-01-31T00:00:00+00:00", "2030-02-01T00:00:00+00:00"),
        ("2030-01-31T12:00Z", "2030-01-31T12:00:00+00:00", "2030-01-31T12:00:00+00:00"),
        (NOON.astimezone(timezone(timedelta(hours=2))), "2030-01-31T14:00:00+02:00", "2030-01-31T14:00:00+02:00"),
    ],
)
def test_a_range_includes_the_whole_of_a_day(moment: Moment, start: str, end: str) -> None:
    assert (format_bound("start", moment), format_bound("end", moment)) == (start, end)


@pytest.mark.parametrize("moment", [NOON.replace(tzinfo=None), "2030-01-31 12:00", "noon", 1_900_000_000])
def test_a_time_needs_a_zone(moment: Moment) -> None:
    with pytest.raises(ApiError, match=r"^invalid_request: start: .* allowed: a time with a zone"):
        format_bound("start", moment)


def test_every_result_type_is_exported_and_is_a_row() -> None:
    assert [getattr(ordinal, name) for name in ordinal.__all__] == [getattr(member, name) for name in member.__all__]
    structs = [each for each in vars(member).values() if isinstance(each, msgspec.StructMeta)]
    assert [it for it in structs if it.__name__ in member.__all__ and not hasattr(it, "__dataclass_fields__")] == []


def test_a_row_is_still_a_struct() -> None:
    candle = Candle(NOON, *map(Decimal, "12345"), 6)
    assert msgspec.json.decode(msgspec.json.encode(candle), type=Candle) == pickle.loads(pickle.dumps(candle)) == candle
    assert msgspec.structs.replace(candle, trades=7).trades == 7
    assert pprint.pformat(candle, width=20) == repr(candle)


def test_balances_and_levels_make_frames() -> None:
    balances = to_frame({"USD": Balance(*map(Decimal, ("10.5", "0", "2", "8.5", "0")))})
    assert (balances.loc["USD", "available"], set(map(str, balances.dtypes))) == (8.5, {"float64"})
    book = Book("COIN", bids=[Level(Decimal("9.95"), Decimal(3))], asks=[], last=None, status="continuous", stale=False)
    assert to_frame(book.bids).to_dict("list") == {"price": [9.95], "quantity": [3.0]}
    assert pandas.DataFrame(book.bids).to_dict("list") == {"price": [Decimal("9.95")], "quantity": [3]}
    assert to_frame(book.asks).empty
    books = to_frame([book])
    assert (str(books["last"].dtype), str(books["time"].dt.tz)) == ("float64", "UTC")
    with pytest.raises(TypeError, match=r"a Book is not a list; pass a list such as book\.bids"):
        to_frame(book)
