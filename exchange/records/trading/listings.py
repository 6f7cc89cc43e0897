"""The current listing of each symbol in one symbol partition, derived from its `refdata` stream."""

from collections.abc import Iterable

from ordinal.exchange.records.trading.reference_data import (
    InstrumentAdded,
    InstrumentChanged,
    InstrumentDelisted,
    InstrumentRelisted,
    Listing,
    RefdataRecord,
)


class Listings:
    """The instruments of one symbol partition after `records`. A symbol is in `listed` or `delisted`, never both."""

    def __init__(self, records: Iterable[RefdataRecord | None] = ()) -> None:
        self.listed: dict[str, Listing] = {}
        """The current settings of each listed instrument, by symbol."""
        self.delisted: dict[str, InstrumentDelisted] = {}
        self.latest: dict[str, Listing] = {}
        """The latest settings of each listed or delisted instrument."""
        for record in records:
            self.apply(record)

    def apply(self, record: RefdataRecord | None) -> bool:
        """Apply the next record of the stream. Return whether it listed, changed or delisted an instrument."""
        match record:
            case InstrumentAdded() | InstrumentRelisted() if record.symbol not in self.listed:
                self.listed[record.symbol] = self.latest[record.symbol] = record
                self.delisted.pop(record.symbol, None)
            case InstrumentChanged() if record.symbol in self.listed:
                self.listed[record.symbol] = self.latest[record.symbol] = record
            case InstrumentDelisted() if record.symbol in self.listed:
                del self.listed[record.symbol]
                self.delisted[record.symbol] = record
            case _:
                return False
        return True
