"""`ordinal book` rebuilds the book at any position from the log alone."""

from io import StringIO
from pathlib import Path

import pytest
from msgspec import json
from rich.console import Console

from exchange.hosting.book_socket import BookView, PriceLevel
from exchange.records.codec import encode
from exchange.records.positions import End
from exchange.records.trading.operator_commands import InstrumentHalted
from exchange.records.trading.order_entry import (
    OrderOptions,
    OrderType,
    Side,
)
from exchange.records.trading.phases import TradingPhase
from ordinal.errors import UnreachableError, UsageError
from ordinal.history.book import print_book, view_book
from ordinal.history.venue_log import observer_config, read_log
from tests.kit.configs import demo_venue
from tests.kit.logs import REFDATA, write_log
from tests.kit.records import new_order, phase_set

ORDERS = "orders/ACME/ACME-1"


def order(seq_num: int, side: Side, quantity: int, price: int) -> bytes:
    return encode(new_order(f"C{seq_num}", side, quantity=quantity, price=price, msg_seq_num=seq_num))


ENTERED = [
    order(1, Side.BUY, 7, 1040),
    order(2, Side.SELL, 100, 1060),
    order(3, Side.SELL, 20, 1060),
    order(4, Side.SELL, 5, 1055),
    order(5, Side.BUY, 15, 1060),
]
FIRST = 6
"""Position of the first order, after the reference data and two stream bindings."""


async def write_orders(directory: Path) -> None:
    halt = encode(InstrumentHalted("ALFA", "ops", "test"))
    await write_log(directory, [*REFDATA, ("sym-1", ORDERS, None, ENTERED), ("sym-1", "operator", None, [halt])])


def view(
    directory: Path, symbol: str = "ALFA", as_of: int | None = None, durable: dict[str, End] | None = None
) -> BookView:
    return view_book(
        demo_venue(),
        read_log(observer_config(demo_venue(), directory)),
        durable or {},
        symbol,
        as_of,
        lambda name, done, total: None,
    )


async def test_a_book_is_shown_as_of_any_position(tmp_path: Path) -> None:
    await write_orders(tmp_path)
    bid = PriceLevel("10.40", "7", 1)
    books = {position: view(tmp_path, as_of=position) for position in (0, FIRST, FIRST + 1, FIRST + 4, FIRST + 5)}
    assert books == {
        0: BookView("ALFA", End(0), (), (), halted=False),
        FIRST: BookView("ALFA", End(FIRST), (), (), halted=False),
        FIRST + 1: BookView("ALFA", End(FIRST + 1), (bid,), (), halted=False),
        FIRST + 4: BookView(
            "ALFA", End(FIRST + 4), (bid,), (PriceLevel("10.55", "5", 1), PriceLevel("10.60", "120", 2)), halted=False
        ),
        FIRST + 5: BookView("ALFA", End(FIRST + 5), (bid,), (PriceLevel("10.60", "110", 2),), halted=False),
    }


async def test_the_default_is_the_durable_end(tmp_path: Path) -> None:
    await write_orders(tmp_path)
    assert view(tmp_path).position == FIRST + 7
    assert view(tmp_path).halted
    assert view(tmp_path, durable={"sym-1": End(FIRST + 1)}) == view(tmp_path, as_of=FIRST + 1)


async def test_json_has_decimal_text_with_best_prices_first(tmp_path: Path) -> None:
    await write_orders(tmp_path)
    assert json.decode(json.encode(view(tmp_path, as_of=FIRST + 4))) == {
        "symbol": "ALFA",
        "position": FIRST + 4,
        "halted": False,
        "bids": [{"price": "10.40", "quantity": "7", "orders": 1}],
        "asks": [{"price": "10.55", "quantity": "5", "orders": 1}, {"price": "10.60", "quantity": "120", "orders": 2}],
    }
    assert json.decode(json.encode(view(tmp_path)))["halted"] is True


async def test_table_shows_bids_and_asks_side_by_side(tmp_path: Path) -> None:
    await write_orders(tmp_path)
    assert [render(view(tmp_path, as_of=FIRST + 4)), render(view(tmp_path)), render(view(tmp_path, as_of=4))] == [
        [
            "ALFA at position 10",
            "orders  quantity    bid    ask  quantity  orders",
            "     1         7  10.40  10.55         5       1",
            "                         10.60       120       2",
        ],
        [
            "ALFA at position 13, halted",
            "orders  quantity    bid    ask  quantity  orders",
            "     1         7  10.40  10.60       110       2",
        ],
        [
            "ALFA at position 4",
            "orders  quantity      bid      ask  quantity  orders",
            "                  no bids  no asks",
        ],
    ]


async def test_hidden_quantity_and_stops_are_shown_apart_from_the_book(tmp_path: Path) -> None:
    iceberg = new_order("C1", Side.BUY, quantity=100, price=1040, options=OrderOptions(max_floor=10))
    stop = new_order(
        "C2", Side.BUY, quantity=5, order_type=OrderType.STOP, options=OrderOptions(stop_price=1100), msg_seq_num=2
    )
    orders = [encode(iceberg), encode(stop)]
    phase = encode(phase_set(TradingPhase.CLOSING_AUCTION, who="ops", why="test"))
    await write_log(tmp_path, [*REFDATA, ("sym-1", ORDERS, None, orders), ("sym-1", "operator", None, [phase])])
    assert [" ".join(line.split()) for line in render(view(tmp_path))] == [
        "ALFA at position 10, closing auction",
        "orders quantity bid ask quantity orders",
        "1 10 10.40 no asks",
        "hidden quantity: 90 to buy, 0 to sell",
        "stops and other orders outside the book: 1",
    ]


def render(book: BookView) -> list[str]:
    out = StringIO()
    print_book(book, Console(file=out, width=100))
    return [line.rstrip() for line in out.getvalue().splitlines()]


async def test_unknown_symbol_position_or_venue_is_rejected(tmp_path: Path) -> None:
    await write_orders(tmp_path)
    with pytest.raises(UsageError) as unknown:
        view(tmp_path, "NOPE")
    assert unknown.value.lines == (f"{demo_venue().file}: no instrument NOPE; allowed: ALFA",)
    with pytest.raises(UsageError) as beyond:
        view(tmp_path, as_of=14)
    assert beyond.value.lines == ("--as-of: 14 is beyond the end of sym-1; allowed: 0 to 13",)
    with pytest.raises(UnreachableError):
        view(tmp_path / "none")
