"""Builds reports, and runs the trade consumer over them."""

import json

from sqlalchemy import select, update

from ordinal.dropcopy.booking.queries import (
    describe_pending_amendment,
    read_fills,
    read_order_mismatches,
    read_positions,
)
from ordinal.dropcopy.consumers.trades import TradeConsumer
from ordinal.dropcopy.database.schema import consumer_watermarks, source
from ordinal.dropcopy.database.store import Database
from tests.ordinal.dropcopy.rig import NOW, append, drain, make_config

NOON = "20260105-12:00:00"
NEXT_WEEK = "20260112-12:00:00"


def frame(text: str) -> bytes:
    return f"{text}|".replace("|", "\x01").encode("latin-1")


def fill(exec_id: str, quantity: object = 10, price: object = 100, extra: str = "", time: str = NOON) -> bytes:
    """Return an ExecutionReport. A negative quantity is a sale. `extra` replaces fields; an empty value removes one."""
    side = 2 if str(quantity).startswith("-") else 1
    text = (
        f"35=8|37=O1|17={exec_id}|150=F|55=ALFA|54={side}|32={str(quantity).lstrip('-')}|31={price}|60={time}|{extra}"
    )
    fields = dict(field.split("=") for field in text.split("|") if field)
    return frame("|".join(f"{tag}={value}" for tag, value in fields.items() if value))


def bust(exec_id: str, reference: str, extra: str = "", time: str = NOON) -> bytes:
    return fill(exec_id, 0, 0, f"150=H|19={reference}|{extra}", time)


def correct(exec_id: str, reference: str, quantity: object, price: object, extra: str = "", time: str = NOON) -> bytes:
    return fill(exec_id, quantity, price, f"150=G|19={reference}|{extra}", time)


def wrap(message: bytes, before: str = "<RTRF>", after: str = "</RTRF>") -> bytes:
    """Return an XMLnonFIX(n) message with a whole FIX message in its XmlData."""
    data = before.encode() + frame("8=FIX.4.2|9=99") + message + frame("10=000") + after.encode()
    return frame(f"35=n|212={len(data)}") + b"213=" + data + b"\x01"


def describe_position(position: dict) -> str:
    fees = " + ".join(f"{amount} {name}".rstrip() for name, amount in position["fees_by_currency"].items())
    return " ".join([*list(position.values())[:5], fees or "0"])


class Books:
    def __init__(self, database: Database, name: str = "generic", instrument: object = (), **profile: object) -> None:
        self.database = database
        self.config = make_config(profile={"name": name, **profile}, instrument=instrument)

    def consume(self, *frames: bytes, now: int = NOW) -> tuple[int, str | None]:
        append(self.database, *frames)
        return drain(self.database, TradeConsumer(self.config), now=now)

    def book(self, *frames: bytes, now: int = NOW) -> list[str]:
        assert self.consume(*frames, now=now)[1] is None, self.stop_detail()
        return self.positions()

    def positions(self) -> list[str]:
        """Return `account symbol quantity average_price realized_pnl fees` for each net position."""
        with self.database.read() as connection:
            return list(map(describe_position, read_positions(connection, self.config)))

    def mismatches(self) -> list[str]:
        with self.database.read() as connection:
            return read_order_mismatches(connection)

    def fills(self, columns: str = "exec_id", **filters) -> list[str]:
        with self.database.read() as connection:
            return [" ".join(str(row[name]) for name in columns.split()) for row in read_fills(connection, **filters)]

    def pending(self) -> str | None:
        with self.database.read() as connection:
            return describe_pending_amendment(connection)

    def stop_detail(self) -> str | None:
        with self.database.read() as connection:
            return connection.scalar(select(consumer_watermarks.c.stop_detail))


def announce(database: Database, *members: str) -> None:
    """Store a feed state that has a stream of each member."""
    state = json.dumps({"streams": {f"sym-1/{member}": {} for member in members}})
    with database.write() as connection:
        connection.execute(update(source).values(feed_state=state))
