"""The checkers' input: the final log, read with the product's log reader, and the observations made during the run."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction
from functools import cached_property
from typing import Any

from exchange.decoding.decoder import Decoder
from exchange.ledger.state import LedgerState
from exchange.records.ledger.names import TRANSACTIONS
from exchange.records.ledger.transactions import Transaction, decode_transaction
from exchange.records.partitions import CLEARING
from exchange.records.positions import Record
from exchange.records.registry import decode_record
from exchange.records.trading.credit import CREDIT
from exchange.records.trading.entities import find_recipient
from exchange.records.trading.reference_data import STREAM as REFERENCE_DATA
from exchange.records.trading.reference_data import InstrumentSet
from exchange.records.trading.trade_tape import STREAM as TAPE
from exchange.records.trading.trade_tape import TapePayload, Trade, decode_tape
from exchange.records.trading.user_stream import UserStreamPayload, decode_user_stream
from exchange.streams.local.storage.log_reader import LogReader
from exchange.streams.local.storage.segment import read_blocks
from gateway.messages.execution_report import render
from gateway.sessions.delivery.dispatcher import ControlReport, recipients
from tests.simulation.drop_copy_clients import DropCopyClient
from tests.simulation.fix_client import ReportBody, body_of
from tests.simulation.ledger_clients import LedgerUser
from tests.simulation.members import Member
from tests.simulation.subscriber import Subscriber

ObservedRecord = tuple[str, int, int, bytes]
"""Stream, stream position, sequencing time and payload of a record."""


@dataclass(frozen=True)
class Evidence:
    """The data of a finished run.

    `records` holds every partition in full. `extents` gives, for each position, the log offset at which its block ends
    and the synced offset when that block was sealed. `durable` holds the records that the observer received, by
    partition and position. `decoders` lists the replicas running at the end as (partition, position, decoder).
    `view` is the final state of the ledger service. `held_from` is that of the ResultDesk.
    """

    records: Mapping[str, Sequence[Record]]
    extents: Mapping[str, Sequence[tuple[int, int]]]
    durable: Mapping[str, Mapping[int, ObservedRecord]]
    decoders: Sequence[tuple[str, int, Decoder]]
    members: Sequence[Member]
    drop_copies: Sequence[DropCopyClient]
    ledger_users: Sequence[LedgerUser]
    view: LedgerState
    subscriber: Subscriber
    held_from: int | None

    def symbol_partitions(self) -> list[str]:
        """Return the names of the symbol partitions."""
        return [name for name in self.records if name.startswith("sym-")]

    def user_partitions(self) -> list[str]:
        """Return the names of the user partitions."""
        return [name for name in self.records if name.startswith("user-")]

    def stream(self, partition: str, name: str) -> list[Record]:
        """Return the records of one stream."""
        return [record for record in self.records[partition] if record.stream == name]

    @cached_property
    def transactions(self) -> list[Transaction]:
        """The ledger's transactions, in stream order."""
        return [decode_transaction(record.payload) for record in self.stream(CLEARING, TRANSACTIONS)]

    @cached_property
    def max_prices(self) -> dict[str, Fraction]:
        """Those of the collateralized contracts, as the operator has published them."""
        listings = (it.operation.instrument for it in self.transactions if isinstance(it.operation, InstrumentSet))
        return {it.symbol: Fraction(it.max_price) for it in listings if it.max_price is not None}

    def find_input(self, transaction: Transaction) -> Record:
        """Return the record that a transaction responds to."""
        return self._clearing_records[transaction.source, transaction.source_position]

    @cached_property
    def _clearing_records(self) -> dict[tuple[str, int], Record]:
        return {(record.stream, record.stream_position): record for record in self.records[CLEARING]}

    def list_events(self, partition: str) -> list[tuple[int, Any]]:
        """Return the reference data, budget instructions and tape, each with the position at which it took effect.

        An input follows the trades of an uncross that was due at its record, because a deadline comes first.
        """
        inputs = (each for each in self.records[partition] if each.stream in (REFERENCE_DATA, CREDIT))
        outputs = [output for _, output in self.tape(partition)]
        last_uncrossed = {it.cause: it.ordinal for it in outputs if isinstance(it, Trade) and it.is_auction}
        events: list[tuple[int, int, Any]] = [(output.cause, output.ordinal, output) for output in outputs]
        events += ((it.position, last_uncrossed.get(it.position, -1), decode_record(it.payload)) for it in inputs)
        return [(position, event) for position, _, event in sorted(events, key=lambda it: it[:2])]

    def tape(self, partition: str) -> list[tuple[Record, TapePayload]]:
        """Return the trade tape's records with their decoded payloads."""
        return [(record, decode_tape(record.payload)) for record in self.stream(partition, TAPE)]

    @cached_property
    def user_records(self) -> list[tuple[str, str, UserStreamPayload]]:
        """Every record of the user partitions as (symbol partition, participant, payload)."""
        found = []
        for partition in self.user_partitions():
            for record in self.records[partition]:
                source, slash, participant = record.stream.partition("/")
                if slash:
                    found.append((source, participant, decode_user_stream(record.payload)))
        return found

    @cached_property
    def reports(self) -> dict[str, set[ReportBody]]:
        """Every report that the log has for each session, as a member reads it."""
        reports: dict[str, set[ReportBody]] = {}
        for source, _, report in self.user_records:
            if not isinstance(report, ControlReport):
                for session, _ in recipients(report):
                    _, body = render(report, source, session)
                    tags = dict(field.split(b"=", 1) for field in body.split(b"\x01")[:-1])
                    reports.setdefault(find_recipient(session), set()).add(body_of(tags))
        return reports


def read_evidence(log: LogReader, **observed: Any) -> Evidence:
    """Read the log and combine it with the run's observations."""
    extents: dict[str, list[tuple[int, int]]] = {name: [] for name in log.partitions}
    for segment in log.segments:
        for offset, header, _ in read_blocks(log.disk, segment, segment.base):
            extent = offset + header.size, header.synced
            extents[log.table.partitions[header.partition].name] += [extent] * header.record_count
    return Evidence({name: list(log.records(name)) for name in log.partitions}, extents, **observed)
