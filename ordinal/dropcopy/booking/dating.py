"""Keeps the journal's column `trade_date`, by which the views and the commands find a day's fills."""

import json
from collections.abc import Iterable
from datetime import date, time, timedelta
from time import time_ns
from zoneinfo import ZoneInfo

from sqlalchemy import ColumnElement, Connection, func, select, update

from ordinal.dropcopy.booking.entry import JournalEntry, decode_time, encode_time
from ordinal.dropcopy.database.change_feed import announce_rebuild
from ordinal.dropcopy.database.schema import booking_settings, fill_journal
from ordinal.dropcopy.trade_dates import UTC_DATES, TradeDates

SETTINGS_KEY = "trade_dates"
"""Where `booking_settings` has the day end and the time zone by which the stored entries are dated."""
_ENTRY = fill_journal.c


def date_entries(entries: Iterable[JournalEntry], dates: TradeDates) -> None:
    """Set each entry's trade date. An amendment gets that of its fill, once the fill is known."""
    start, end, text = b"", b"", ""
    for entry in entries:
        if not start <= entry.sort_key < end:
            if not entry.sort_key:
                continue
            day = dates.find_date(decode_time(entry.sort_key))
            (start, end), text = _find_keys(dates, day), day.isoformat()
        entry.trade_date = text


def read_stored_dates(connection: Connection) -> TradeDates:
    """Return the rule by which the stored entries are dated. An edited config differs until its consumer starts."""
    stored = json.loads(connection.scalar(select(booking_settings.c.settings)) or "{}").get(SETTINGS_KEY)
    return TradeDates(time.fromisoformat(stored[0]), ZoneInfo(stored[1])) if stored else UTC_DATES


def is_on_date(stored: TradeDates, dates: TradeDates, day: date) -> ColumnElement[bool]:
    """Return an indexed condition for the entries of a trade date, even if they are dated by the rule `stored`."""
    start, end = _find_keys(dates, day)
    first, last = (stored.find_date(moment).isoformat() for moment in (decode_time(start), decode_time(end) - 1))
    return _ENTRY.trade_date.between(first, last) & (_ENTRY.sort_key >= start) & (_ENTRY.sort_key < end)


def redate_journal(connection: Connection, dates: TradeDates) -> None:
    """Date all entries by a new rule, before that is stored. Members' consumers get the books again if any moves."""
    if (stored := read_stored_dates(connection)) == dates:
        return
    days: set[date] = set()
    first_date = select(func.min(_ENTRY.trade_date))
    text = connection.scalar(first_date)
    while text:
        start, end = stored.find_period(date.fromisoformat(text))
        first, last = dates.find_date(start), dates.find_date(end - 1)
        days.update(first + timedelta(offset) for offset in range((last - first).days + 1))
        text = connection.scalar(first_date.where(_ENTRY.trade_date > text))
    moved = 0
    for day in sorted(days):
        has_moved = is_on_date(stored, dates, day) & (_ENTRY.trade_date != day.isoformat())
        moved += connection.execute(update(fill_journal).where(has_moved).values(trade_date=day.isoformat())).rowcount
    if moved:
        announce_rebuild(connection, time_ns())


def _find_keys(dates: TradeDates, day: date) -> tuple[bytes, bytes]:
    start, end = dates.find_period(day)
    return encode_time(max(start, 0)), encode_time(max(end, 0))
