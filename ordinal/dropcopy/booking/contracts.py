"""Ensures that all fills of one symbol are in the same contract, so that different contracts are never netted."""

from collections.abc import Collection

import msgspec
from sqlalchemy import Connection, delete, select

from ordinal.dropcopy.booking.entry import CONFLICTING_CONTRACT, BookingError, Entry
from ordinal.dropcopy.database.bulk import insert_rows, is_among
from ordinal.dropcopy.database.schema import contracts

_SECURITY_ID = "48"
_DISTINGUISHING_TAGS = ("65", "201", "202")
"""SymbolSfx, PutOrCall and StrikePrice. A fill that lacks one is in another contract than a fill that has it."""


class Contracts:
    """The values of `profile.contract_tags` that each symbol's fills have reported, within one transaction."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._known: dict[str, dict[str, str]] = {}
        self._changed: set[str] = set()

    def load(self, symbols: Collection[str]) -> None:
        """Load the symbols of the reports that will be added."""
        query = select(contracts).where(is_among(self._connection, contracts.c.symbol, symbols))
        for symbol, fields in self._connection.execute(query):
            self._known.setdefault(symbol, msgspec.json.decode(fields))

    def add(self, report: Entry, compared_tags: Collection[str]) -> None:
        """Remember what a report says about its contract. Raise BookingError if earlier fills said otherwise."""
        reported, known = report.contract, self._known.get(report.symbol)
        if reported is None or reported == known:
            return
        if known is not None:
            tags = known.keys() & reported.keys()
            if report.action == "fill" and _SECURITY_ID not in tags:
                tags.update(_DISTINGUISHING_TAGS)
            if differing := [tag for tag in compared_tags if tag in tags and known.get(tag) != reported.get(tag)]:
                now, before = (_describe(fields, differing) for fields in (reported, known))
                raise BookingError(
                    f"ExecID {report.exec_id} has {now}, but earlier fills of {report.symbol} have {before}; to keep"
                    " the contracts apart, add these tags to profile.symbol_tag and run `rebuild`",
                    CONFLICTING_CONTRACT,
                )
        if (merged := (known or {}) | reported) != known:
            self._known[report.symbol] = merged
            self._changed.add(report.symbol)

    def flush(self) -> None:
        """Write the changes."""
        if self._changed:
            connection = self._connection
            connection.execute(delete(contracts).where(is_among(connection, contracts.c.symbol, self._changed)))
            rows = [(name, msgspec.json.encode(self._known[name], order="sorted").decode()) for name in self._changed]
            insert_rows(connection, contracts, rows)


def _describe(fields: dict[str, str], tags: list[str]) -> str:
    return ", ".join(f"{tag}={fields[tag][:64]}" if tag in fields else f"no tag {tag}" for tag in tags)
