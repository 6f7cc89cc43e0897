"""The reference data that a venue's symbol partitions hold."""

from collections.abc import Iterator, Mapping, Sequence
from typing import TypeVar

from ordinal.admin.operator_peer import OperatorPeer
from ordinal.config.venue import Venue
from ordinal.errors import ConfigError
from ordinal.exchange.records.trading.reference_data import (
    CONFIG,
    STREAM,
    InstrumentAdded,
    InstrumentDelisted,
    InstrumentRelisted,
    Listing,
    Listings,
    RefdataRecord,
    SessionAdded,
    SessionConfigured,
    decode_reference_data,
)
from ordinal.exchange.reference.session_directory import SessionDirectory

_Record = TypeVar("_Record", bound=RefdataRecord)


class PublishedData:
    """The `refdata` records of each symbol partition, and the instruments and sessions that result from them."""

    def __init__(self, records: Mapping[str, Sequence[RefdataRecord]]) -> None:
        self.records = records
        self.instruments: dict[str, tuple[str, Listing]] = {}
        """The partition and the settings of each listed instrument, by symbol."""
        self.sessions: dict[str, tuple[str, SessionAdded | SessionConfigured]] = {}
        """The home partition and the definition of each session, by name."""
        self.disabled_sessions: set[str] = set()
        for partition, stream in records.items():
            self.instruments |= {symbol: (partition, entry) for symbol, entry in Listings(stream).listed.items()}
            directory = SessionDirectory()
            for record in stream:
                directory.apply(record)
            self.sessions |= {name: (partition, entry) for name, entry in directory.definitions.items()}
            self.disabled_sessions |= directory.disabled

    def find(self, kind: type[_Record]) -> Iterator[_Record]:
        """Yield the records of one kind, partition by partition."""
        return (record for stream in self.records.values() for record in stream if isinstance(record, kind))

    def last_listing(self, symbol: str) -> Listing | None:
        """Return the last settings of a symbol in a partition that has listed it, or None if none has."""
        records = (record for stream in self.records.values() for record in stream if isinstance(record, Listing))
        return [None, *(record for record in records if record.symbol == symbol)][-1]

    def is_listed_by_config(self, symbol: str) -> bool:
        """Return whether the config, rather than a command, began the current listing of a listed instrument."""
        stream = self.records[self.instruments[symbol][0]]
        listings = (record for record in stream if isinstance(record, InstrumentAdded | InstrumentRelisted))
        return [record.who for record in listings if record.symbol == symbol][-1] == CONFIG

    def is_moving(self, symbol: str) -> bool:
        """Return whether a reload has delisted an instrument for a move, but has not listed it again.

        Records of different partitions have no order, so this counts the two halves of all moves.
        """
        begun = sum(record.symbol == symbol and record.moved_to is not None for record in self.find(InstrumentDelisted))
        ended = sum(record.symbol == symbol and record.who == CONFIG for record in self.find(InstrumentRelisted))
        return begun > ended


def decode_records(venue: Venue, partition: str, payloads: Sequence[bytes]) -> list[RefdataRecord]:
    """Decode a `refdata` stream. Raise ConfigError for a record that this version cannot read."""
    records = [record for record in map(decode_reference_data, payloads) if record is not None]
    if len(records) < len(payloads):
        # A later version or an unknown writer produced the record, so its effect on trading is unknown.
        raise ConfigError(f"{venue.file}: {partition} holds reference data that this version cannot read")
    return records


async def read_published(venue: Venue, peer: OperatorPeer, partitions: Sequence[str]) -> PublishedData:
    """Read the reference data of `partitions`. The config's other symbol partitions count as empty."""
    records: dict[str, list[RefdataRecord]] = {partition: [] for partition in venue.symbol_partitions}
    for partition in partitions:
        records[partition] = decode_records(venue, partition, await peer.read(partition, STREAM))
    return PublishedData(records)


async def lock_published(venue: Venue, peer: OperatorPeer, partitions: Sequence[str]) -> PublishedData:
    """Read the reference data as `read_published` does, and lock out other writers until the peer closes."""
    for partition in partitions:
        await peer.open(partition, STREAM)
    return await read_published(venue, peer, partitions)
