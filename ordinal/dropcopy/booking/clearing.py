"""Reads clearing records from a CSV file."""

import csv
import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from exchange.runtime.times import UtcNs
from ordinal.dropcopy.booking.entry import Action, BookingError, JournalEntry, sum_fees
from ordinal.dropcopy.booking.fields import (
    SIDES,
    build_error,
    parse_amount,
    parse_choice,
    parse_currency,
    parse_optional_text,
    parse_quantity,
    parse_text,
    parse_time,
)
from ordinal.dropcopy.config import DropCopyConfig
from ordinal.dropcopy.database.schema import Fees
from ordinal.dropcopy.errors import InvalidInputError, reason_of

_REQUIRED = ("exec_id", "transact_time", "account", "symbol", "side", "quantity", "price")
_OPTIONAL = (
    "liquidity",
    "fee",
    "fee_currency",
    "trade_id",
    "order_id",
    "action",
    "ref_exec_id",
    "ref_time",
    "account_hex",
    "function_fee",
    "function_fee_base",
)
"""The optional columns of a clearing file.

Ordinal's trade file has `function_fee` and `function_fee_base`. They are accepted but ignored, because a drop copy does
not report the fees that ledger functions charge.
"""
_ACTIONS: dict[str, Action] = {
    "": "fill",
    "fill": "fill",
    "bust": "bust",
    "correction": "correction",
    "settlement": "settlement",
}
_SIDES = {"buy": "buy", "sell": "sell", **SIDES}
_LIQUIDITY = {"": "", "add": "add", "remove": "remove", "1": "add", "2": "remove"}
_HEX = re.compile(r"0x((?:[0-9a-f]{2})+)")
_ISO_TIME = re.compile(r"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d)(\.\d+)?(Z|[+-][\d:]+)")


def read_clearing_records(path: Path, config: DropCopyConfig) -> Iterator[tuple[int, JournalEntry, dict[str, str]]]:
    """Yield each record with its line number and columns. Raise InvalidInputError at the first invalid line."""
    line = 1
    try:
        # FIX messages are decoded as Latin-1 too, so an identifier with the same bytes compares equal.
        with path.open(encoding="latin-1", newline="") as file:
            if file.read(3) != "\xef\xbb\xbf":  # spreadsheets write a byte order mark
                file.seek(0)
            reader = csv.reader(file, strict=True)
            header = [name.strip() for name in next(reader, [])]
            if not {*_REQUIRED} <= {*header} <= {*_REQUIRED, *_OPTIONAL} or len({*header}) != len(header):
                allowed = f"required: {','.join(_REQUIRED)}; optional: {','.join(_OPTIONAL)}"
                form = "expected CSV in UTF-8, with commas between the columns"
                raise BookingError(f"the header is {','.join(header)[:200]!a}; {form}; {allowed}")
            for values in filter(None, reader):
                line = reader.line_num
                if len(values) != len(header):
                    cause = "the file may be cut off" if len(values) < len(header) else "quote a value with a comma"
                    raise BookingError(f"found {len(values)} values; expected {len(header)}; {cause}")
                # A plain strip() would also remove the bytes 0x85 and 0xA0, which may be part of a UTF-8 character.
                stripped = (value.strip(" \t") for value in values)
                columns = dict(zip(header, stripped, strict=True))
                yield line, parse_record(columns, config), columns
    except BookingError as error:
        raise InvalidInputError(f"{path}:{line}: {reason_of(error)}") from None
    except (OSError, csv.Error) as error:
        raise InvalidInputError(f"{path}: {reason_of(error)}; expected a regular CSV file") from error


def parse_record(record: dict[str, str], config: DropCopyConfig) -> JournalEntry:
    """Convert the columns of one line to a report. Raise BookingError for an invalid value."""
    action = parse_choice("action", record.get("action", "").lower(), _ACTIONS)
    if action == "settlement":
        return _parse_settlement(record)
    entry = JournalEntry(
        action=action,
        exec_id=parse_text("exec_id", record["exec_id"]),
        side=parse_choice("side", record["side"].lower(), _SIDES),
        liquidity=parse_choice("liquidity", record.get("liquidity", "").lower(), _LIQUIDITY),
        account=parse_optional_text("account", _read_account(record)) or "",
        symbol=parse_text("symbol", record["symbol"]),
        transact_time=_parse_any_time("transact_time", record["transact_time"]),
        order_id=parse_optional_text("order_id", record.get("order_id")),
        member=record.get("member", ""),  # no column of a file: `reconcile --member` adds it
    )
    if action != "bust":
        entry.quantity = parse_quantity("quantity", record["quantity"], action)
        entry.price = parse_amount("price", record["price"])
        if record.get("fee") and config.booking.fees == "reported":
            entry.reported_fee = _parse_fees(record["fee"], record.get("fee_currency", ""))
    if action != "fill":
        entry.ref_exec_id = parse_text("ref_exec_id", record.get("ref_exec_id"))
        entry.ref_time = _parse_any_time("ref_time", record["ref_time"]) if record.get("ref_time") else None
        if entry.ref_exec_id == entry.exec_id:
            entry.exec_id += f"/{action}"
    elif record.get("ref_exec_id"):
        raise BookingError("ref_exec_id is set on a fill; set action to bust or correction")
    elif config.profile.pairing == "trade_id":
        entry.trade_id = parse_optional_text("trade_id", record.get("trade_id"))
    return entry


def _parse_settlement(record: dict[str, str]) -> JournalEntry:
    for name in ("account", "side", "quantity"):
        if record[name]:
            raise build_error(name, record[name], "a settlement closes every position in its symbol; leave it empty")
    exec_id, symbol = parse_text("exec_id", record["exec_id"]), parse_text("symbol", record["symbol"])
    price, time = parse_amount("price", record["price"]), _parse_any_time("transact_time", record["transact_time"])
    return JournalEntry(
        action="settlement",
        exec_id=exec_id,
        side="",
        liquidity="",
        account="",
        symbol=symbol,
        price=price,
        transact_time=time,
    )


def _read_account(record: dict[str, str]) -> str:
    """Return the account as FIX reports it.

    A CSV cell cannot hold every account unchanged. The column `account_hex` then has its bytes, and takes precedence.
    """
    if not (text := record.get("account_hex")):
        return record["account"]
    if not (match := _HEX.fullmatch(text)):
        raise build_error("account_hex", text, "expected 0x and two lowercase hexadecimal digits for each byte")
    return bytes.fromhex(match[1]).decode("latin-1")


def _parse_fees(text: str, default_currency: str) -> Fees:
    """Parse `2.5`, `2.5 USD` or `0.001 BTC + 90 USDT`."""
    parts = (part.strip().partition(" ") for part in text.split("+"))
    return sum_fees(
        (parse_currency("fee", currency or default_currency), parse_amount("fee", amount))
        for amount, _, currency in parts
    )


def _parse_any_time(name: str, value: str) -> UtcNs:
    if iso := _ISO_TIME.fullmatch(value):
        with suppress(ValueError, OverflowError):
            seconds, fraction, zone = iso.groups("")
            value = f"{datetime.fromisoformat(seconds + zone).astimezone(UTC):%Y%m%d-%H:%M:%S}{fraction}"
    return parse_time(name, value)
