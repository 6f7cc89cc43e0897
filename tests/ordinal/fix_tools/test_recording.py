"""Parsing and validation of recorded flow."""

from pathlib import Path

import pytest

from ordinal.errors import UsageError
from ordinal.fix_tools.replay.formats import CancelEvent, NewEvent, ReplaceEvent, Row
from ordinal.fix_tools.replay.recording import open_recording
from ordinal.fix_tools.requests import FixSide, FixTimeInForce

LOBSTER_NAME = "BRK.B_2012-06-21_34200000_57600000_message_10.csv"
HEADER = b"time,action,order_id,symbol,side,quantity,price,time_in_force\n"


def read(directory: Path, data: bytes, name: str = LOBSTER_NAME, symbol: str | None = None) -> list[Row]:
    (directory / name).write_bytes(data)
    with open_recording(directory / name, symbol) as recording:
        count, rows = recording.validate(lambda *_: None), list(recording.read_rows())
    assert count == len(rows)
    return rows


def read_errors(directory: Path, data: bytes, name: str = LOBSTER_NAME) -> list[str]:
    with pytest.raises(UsageError) as raised:
        read(directory, data, name)
    return [line.removeprefix(str(directory / name)) for line in raised.value.lines]


def test_lobster_rows_give_totals_that_include_executed_shares(tmp_path: Path) -> None:
    data = (
        b"\xef\xbb\xbf1.5,1,7,100,105000,-1,null\r\n\r\n2,4,7,30,105000,-1\r\n3,2,7,20,105000,-1\r\n4,2,7,50,105000,-1"
    )
    assert read(tmp_path, data) == [
        Row(1, 1.5, NewEvent(order_id="7", symbol="BRK.B", side=FixSide.SELL, quantity="100", price="10.5000")),
        Row(
            3,
            2,
            NewEvent(
                order_id="",
                symbol="BRK.B",
                side=FixSide.BUY,
                quantity="30",
                price="10.5000",
                time_in_force=FixTimeInForce.IOC,
            ),
        ),
        Row(4, 3, ReplaceEvent("7", "80")),
        Row(5, 4, CancelEvent("7")),
    ]


def test_csv_columns_may_be_quoted_and_in_any_order(tmp_path: Path) -> None:
    data = b'\xef\xbb\xbf"Price",side,quantity,order_id,action,time\r\n"1.5", BUY,0.25,"a,b",New,0\r\n'
    assert read(tmp_path, data, symbol="X") == [
        Row(2, 0, NewEvent(order_id="a,b", symbol="X", side=FixSide.BUY, quantity="0.25", price="1.5"))
    ]


@pytest.mark.parametrize(
    ("data", "error"),
    [
        (b"", ": no rows; allowed: a LOBSTER message file, or a CSV with a header and rows"),
        (HEADER, ": no rows"),
        (b"1,1,7,100,105000,1\nnoon,1,8,100,105000,1", ':2: time: "noon" is not allowed; allowed: seconds as'),
        (b"1,8,7,100,105000,1", ':1: type: "8" is not allowed; allowed: 1 to 7'),
        (b"1,1,,100,105000,1", ":1: order id: missing; allowed: an integer"),
        (b"1,1,7,0,105000,1", ':1: size: "0" is not allowed; allowed: a positive integer'),
        (b"1,1,7,100,10.5,1", ':1: price: "10.5" is not allowed; allowed: the price times 10000'),
        (b"1,1,7,100,105000,0", ':1: direction: "0" is not allowed; allowed: 1 (buy) or -1 (sell)'),
        (b"5859400,200,5853300,18", ':1: number of fields: "4" is not allowed; allowed: 6 or 7'),
        (b"\x1f\x8b\x08", ":1: not UTF-8 text; decompress or convert the file"),
        (b"1" * 5000, ":1: no end of line; allowed: lines of up to 4096 bytes"),
        (b"1,1,7,100,105000,1\r2,3,7,100,105000,1\r", ":1: no end of line"),
        (b"x,1,7,100,105000,1\n", ':1: time: "x" is not allowed'),
        (b"time,account\n", ':1: column: "account" is not allowed; allowed: time, action, '),
        (b"time,action\n", ":1: column order_id: missing; allowed: a header with at least time, action, "),
        (HEADER + b"0,new,a,X,buy,1", ':2: number of fields: "6" is not allowed; allowed: 8, as in the header'),
        (HEADER + b"0,add,a,X,buy,1,1,", ':2: action: "add" is not allowed; allowed: new, replace or cancel'),
        (HEADER + b"0,new,a,,buy,1,1,", ":2: symbol: missing; allowed: 1 to 32 printable ASCII"),
        (HEADER + b"0,new,a,X\x0154=2,buy,1,1,", ':2: symbol: "X\\x0154=2" is not allowed'),
        (HEADER + b"0,new,a,X,bid,1,1,", ':2: side: "bid" is not allowed; allowed: buy or sell'),
        (HEADER + b"0,new,a,X,buy,,1,", ":2: quantity: missing; allowed: a positive decimal number"),
        (HEADER + b"0,new,a,X,buy,1,0.00,", ':2: price: "0.00" is not allowed; allowed: a positive decimal number'),
        (HEADER + b"0,new,a,X,buy,1,1,gtd", ':2: time_in_force: "gtd" is not allowed; allowed: day, gtc, ioc, fok'),
        (HEADER + b"0,cancel,,,,,,", ":2: order_id: missing; allowed: the order_id of an earlier new order"),
        (HEADER + b"0,cancel,a,,,5,,", ':2: quantity: "5" is not allowed; allowed: empty in a cancel'),
        (HEADER + b"0,replace,a,,,,,", ":2: quantity: missing; allowed: a new quantity, a new price or both"),
        (HEADER + b"0,replace,a,,,5,,gtc", ':2: time_in_force: "gtc" is not allowed; allowed: empty in a replace'),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_error_has_the_line_the_field_and_the_remedy(tmp_path: Path, data: bytes, error: str) -> None:
    [line] = read_errors(tmp_path, data)
    assert line.startswith(error)


def test_validation_stops_after_ten_errors(tmp_path: Path) -> None:
    errors = read_errors(tmp_path, b"1,9,7,100,105000,1\n" * 50)
    assert errors[9:] == [
        ':10: type: "9" is not allowed; allowed: 1 to 7',
        ": stopped after 10 invalid rows; nothing was sent",
    ]


def test_a_renamed_lobster_file_needs_a_symbol(tmp_path: Path) -> None:
    [line] = read_errors(tmp_path, b"1,1,7,100,105000,1", "messages.csv")
    assert line.endswith("; pass --symbol")
