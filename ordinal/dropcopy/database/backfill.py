"""Gives the entries that release 2.0 has booked their trade dates, and the labels that are still in the log."""

from itertools import pairwise
from typing import Any

from sqlalchemy import Connection, Row, bindparam, func, select, update

from exchange.runtime.times import DAY_NS
from gateway.fix.dictionary.tags import Tag
from ordinal.dropcopy.database.schema import dropcopy_log, fill_journal
from ordinal.dropcopy.labels import read_label, read_parties
from ordinal.dropcopy.trade_dates import UTC_DATES

_PAGE_ROWS = 2000
_BUYS = ("1", "3", "B")  # Side(54)
_ENTRY = fill_journal.c


def backfill_journal(connection: Connection) -> None:
    """Update every entry, in bounded memory. The dates are those of a config without `day_end`."""
    message = select(dropcopy_log.c.raw).where(dropcopy_log.c.position == _ENTRY.log_position).scalar_subquery()
    query = select(_ENTRY.id, _ENTRY.action, _ENTRY.side, _ENTRY.order_id, _ENTRY.sort_key, message.label("raw"))
    dates: dict[int, str] = {}
    after = 0
    while page := connection.execute(query.where(_ENTRY.id > after).order_by(_ENTRY.id).limit(_PAGE_ROWS)).all():
        values = []
        for row in page:
            day = int.from_bytes(row.sort_key[:8]) // DAY_NS
            if day not in dates:
                dates[day] = UTC_DATES.find_date(day * DAY_NS).isoformat()
            values.append({"entry": row.id, "trade_date": dates[day] if row.sort_key else None, **_read_labels(row)})
        connection.execute(update(fill_journal).where(_ENTRY.id == bindparam("entry")), values)
        after = page[-1].id
    for name in ("client", "trader"):
        _inherit_label(connection, name)


def _inherit_label(connection: Connection, name: str) -> None:
    """Give a correction that lacks a label that of the correction which it amends, as booking does."""
    target = fill_journal.alias().c
    amended = target.fill_id == _ENTRY.fill_id, target.exec_id == _ENTRY.ref_exec_id
    label = select(func.max(target[name])).where(*amended).scalar_subquery()
    lacking = _ENTRY.fill_id.is_not(None), _ENTRY.action == "correction", _ENTRY[name].is_(None), label.is_not(None)
    while connection.execute(update(fill_journal).where(*lacking).values({name: label})).rowcount:
        pass  # each round follows one more link of a chain of corrections


def _read_labels(entry: Row[*tuple[Any, ...]]) -> dict[str, str | None]:
    fields = _select_side(entry) if entry.action in ("fill", "correction") and entry.raw else []
    client, trader = read_parties(fields)
    cl_ord_id = "\x01".join(value for tag, value in fields if tag == Tag.CL_ORD_ID and entry.action == "fill")
    return {"client_order_id": read_label(cl_ord_id), "client": client, "trader": trader}


def _select_side(entry: Row[*tuple[Any, ...]]) -> list[tuple[bytes, str]]:
    """Return the fields of the entry's message, or only those of its side if the message has several."""
    parts = (field.partition(b"=") for field in entry.raw.split(b"\x01"))
    fields = [(tag, value.decode("latin-1")) for tag, _, value in parts]
    starts = [index for index, (tag, _) in enumerate(fields) if tag == Tag.SIDE]
    if len(starts) < 2:
        return fields
    sides = [
        fields[start:end]
        for start, end in pairwise([*starts, len(fields)])
        if (fields[start][1] in _BUYS) == (entry.side == "buy")
        and dict(fields[start:end]).get(Tag.ORDER_ID) in (None, entry.order_id)
    ]
    return sides[0] if len(sides) == 1 else []
