"""The transactor: turns each input record of the clearing partition into one transaction."""

from collections.abc import Callable, Iterator, Mapping
from typing import TypeVar

from msgspec.structs import replace

from ordinal.exchange.decoding.decoder import Part
from ordinal.exchange.ledger.state import hash_reference
from ordinal.exchange.ledger.transactor.budgets import allocate_budget
from ordinal.exchange.ledger.transactor.builder import RejectedError, TransactionBuilder
from ordinal.exchange.ledger.transactor.deduplication import FirstUse
from ordinal.exchange.ledger.transactor.functions import TRADE_FEE
from ordinal.exchange.ledger.transactor.ledger import Ledger
from ordinal.exchange.ledger.transactor.operations import (
    close_hold,
    execute_operation,
    execute_refdata,
)
from ordinal.exchange.ledger.transactor.plain import build_plain_trade, build_plain_transfer
from ordinal.exchange.ledger.transactor.trades import book_market_record
from ordinal.exchange.records.codec import encode, try_decode
from ordinal.exchange.records.ledger.credit import RISK, decode_allocation
from ordinal.exchange.records.ledger.names import OPERATIONS_PREFIX, TRADES_PREFIX, TRANSACTIONS, TRANSACTOR
from ordinal.exchange.records.ledger.operations import Transfer, decode_ledger_refdata, decode_submission
from ordinal.exchange.records.ledger.trades import TradeExecuted, decode_market_record
from ordinal.exchange.records.ledger.transactions import (
    MAX_TRANSACTION_BYTES,
    NO_DETAILS,
    Alert,
    AlertReason,
    AnyOperation,
    Details,
    Entry,
    ExpireHold,
    Status,
    Transaction,
    next_transaction_id,
)
from ordinal.exchange.records.platform import epochs, venue_time
from ordinal.exchange.records.positions import Destination, Outputs
from ordinal.exchange.records.trading import clock, reference_data
from ordinal.times import UtcNs

VERSION = 6
"""Increment this when output or snapshot bytes change for any input (docs/internals/decoder-versions.md)."""

_Record = TypeVar("_Record")
_Outcome = tuple[Status, Details]
_OK = Status.OK  # looking up an enum member is slow

_NAMED_INPUTS = (RISK, clock.STREAM, reference_data.STREAM, epochs.LOSS_STREAM, venue_time.STREAM)
_UNIX_USERS = "user:"
_MALFORMED = Status.MALFORMED, "the record is malformed, or does not belong in its stream"
_QUARANTINED = Status.QUARANTINED, "the operator quarantined the record, which had no effect"
_TOO_LARGE = f"the transaction exceeds {MAX_TRANSACTION_BYTES} bytes; split it"


class Transactor:
    """Implements Decoder. `ledger` is its state, for read-only use."""

    kind = TRANSACTOR
    version = str(VERSION)

    def __init__(self, partition: str) -> None:
        self.ledger = Ledger()
        self._destination = (partition, TRANSACTIONS)

    def reads(self, stream: str) -> bool:
        """Return whether a stream holds operations, trades, allocations, reference data, losses or time."""
        return stream.startswith((OPERATIONS_PREFIX, TRADES_PREFIX)) or stream in _NAMED_INPUTS

    def apply(
        self,
        position: int,
        stream: str,
        stream_position: int,
        event_time: UtcNs,
        sequencing_time: UtcNs,
        payload: bytes,
    ) -> Outputs:
        """Execute a record and return its transaction, or the expiries that a clock tick causes."""
        if stream.startswith(OPERATIONS_PREFIX):
            return self._on_submission(stream, stream_position, sequencing_time, payload)
        if stream == clock.STREAM:
            return list(self._expire_holds(stream_position, sequencing_time))
        if stream.startswith(TRADES_PREFIX):
            return self._on_market_record(stream, stream_position, sequencing_time, payload)
        builder = TransactionBuilder(self.ledger, sequencing_time)
        record: AnyOperation | None = None
        try:
            if stream == RISK:
                record = _decode(decode_allocation, payload)
                allocate_budget(builder, record)
            elif stream == epochs.LOSS_STREAM:
                record = _decode(epochs.decode_records_lost, payload)
            elif stream == venue_time.STREAM:
                record = _decode(venue_time.decode_clock_accepted, payload)
            else:
                record = _decode(decode_ledger_refdata, payload)
                execute_refdata(builder, record)
            outcome = _OK, builder.details()
        except RejectedError as reject:
            outcome = _reject(builder, stream, reject)
        output = self._emit(builder, stream, stream_position, record, outcome)
        if stream == venue_time.STREAM:
            self.ledger.expiries.rebuild()
        return (output,)

    def reject_quarantined(
        self,
        position: int,
        stream: str,
        stream_position: int,
        event_time: UtcNs,
        sequencing_time: UtcNs,
        payload: bytes,
    ) -> Outputs:
        """Reject a record without executing it. The holds that a skipped tick would expire are left to the next one.

        Like any reject, this uses a transaction id and the reference, so a retry cannot crash the transactor again.
        """
        if stream.startswith(OPERATIONS_PREFIX):
            return self._on_submission(stream, stream_position, sequencing_time, payload, is_quarantined=True)
        if stream == clock.STREAM:
            return ()
        return self._reject_unread(stream, stream_position, sequencing_time, _QUARANTINED)

    def snapshot(self) -> Iterator[Part]:
        """Yield the parts of a snapshot."""
        return self.ledger.snapshot()

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore a new transactor from a snapshot. Raises ValueError if it has another format."""
        self.ledger.restore(parts)

    def _on_submission(
        self, stream: str, stream_position: int, now: UtcNs, payload: bytes, is_quarantined: bool = False
    ) -> Outputs:
        ledger, submission = self.ledger, try_decode(decode_submission, payload)
        if submission is None:
            return self._reject_unread(stream, stream_position, now, _MALFORMED)
        owner = _UNIX_USERS if submission.submitter.startswith(_UNIX_USERS) else submission.submitter
        operation, key = submission.operation, encode((owner, submission.reference))
        first, state = ledger.window.find_reference(key, operation), ledger.state
        entries: tuple[Entry, ...] = ()
        bucket = hash_reference(submission.reference)
        previous_use = state.last_uses.get(bucket, 0) if submission.reference and first is None else None
        if type(operation) is Transfer and first is None and not is_quarantined and not submission.memo:
            entries = build_plain_transfer(state, operation)
        if entries:
            transaction = Transaction(
                state.last_id + 1, now, stream, stream_position, submission.reference, submission.submitter,
                operation, _OK, entries, NO_DETAILS, previous_use,
            )  # fmt: skip
            if submission.reference:
                ledger.window.add_reference(key, operation, transaction.id, _OK)
                state.last_uses[bucket] = transaction.id
            state.apply_entries(transaction.id, entries)
            ledger.window.advance(state.count, ledger.limits.deduplication_window)
            return ((self._destination, encode(transaction)),)
        if first is not None:
            status, details = _report_repeat(first)
        elif is_quarantined:
            status, details = _reject(TransactionBuilder(ledger, now), stream, RejectedError(*_QUARANTINED))
        else:
            builder = TransactionBuilder(ledger, now)
            try:
                execute_operation(builder, operation)
                status, entries, details = _OK, tuple(builder.entries), builder.details()
            except RejectedError as reject:
                status, details = _reject(builder, stream, reject)
        transaction = Transaction(
            state.last_id + 1, now, stream, stream_position, submission.reference, submission.submitter,
            operation, status, entries, replace(details, memo=submission.memo), previous_use,
        )  # fmt: skip
        output = encode(transaction)
        if len(output) > MAX_TRANSACTION_BYTES:
            details = Details(functions=details.functions, text=_TOO_LARGE, memo=submission.memo)
            transaction = replace(transaction, status=Status.LIMIT_EXCEEDED, entries=(), details=details)
            output = encode(transaction)
        if first is None and submission.reference:
            ledger.window.add_reference(key, operation, transaction.id, transaction.status)
        ledger.apply(transaction)
        return ((self._destination, output),)

    def _on_market_record(self, stream: str, stream_position: int, now: UtcNs, payload: bytes) -> Outputs:
        ledger, record = self.ledger, try_decode(decode_market_record, payload)
        if record is None:
            return self._reject_unread(stream, stream_position, now, _MALFORMED)
        if (
            type(record) is TradeExecuted
            and TRADE_FEE not in ledger.registry
            and (plain := build_plain_trade(ledger.state, record))
        ):
            transaction = Transaction(
                ledger.state.last_id + 1, now, stream, stream_position, "", "", record, _OK, *plain
            )
            ledger.apply(transaction)
            return ((self._destination, encode(transaction)),)
        builder = TransactionBuilder(ledger, now)
        try:
            book_market_record(builder, stream.removeprefix(TRADES_PREFIX), record)
            outcome = _OK, builder.details()
        except RejectedError as reject:
            outcome = _reject(builder, stream, reject)
        return (self._emit(builder, stream, stream_position, record, outcome),)

    def _reject_unread(self, stream: str, stream_position: int, now: UtcNs, reason: tuple[Status, str]) -> Outputs:
        """Reject a record that was not decoded."""
        builder = TransactionBuilder(self.ledger, now)
        return (self._emit(builder, stream, stream_position, None, _reject(builder, stream, RejectedError(*reason))),)

    def _expire_holds(self, tick: int, now: UtcNs) -> Iterator[tuple[Destination, bytes]]:
        for _ in range(self.ledger.limits.hold_expiries_per_tick):
            hold = self.ledger.expiries.pop_due(now)
            if hold is None:
                return
            builder = TransactionBuilder(self.ledger, now)
            close_hold(builder, hold, Status.HOLD_EXPIRED)
            yield self._emit(builder, clock.STREAM, tick, ExpireHold(hold.name), (_OK, builder.details()))

    def _emit(
        self,
        builder: TransactionBuilder,
        stream: str,
        stream_position: int,
        operation: AnyOperation | None,
        outcome: _Outcome,
    ) -> tuple[Destination, bytes]:
        """Apply and encode a transaction that has no submitter."""
        builder.check_balanced()  # only a defect can fail this, and then the replica must stop
        status, details = outcome
        transaction = Transaction(
            id=next_transaction_id(self.ledger.state.last_id, operation),
            time=builder.time,
            source=stream,
            source_position=stream_position,
            reference="",
            submitter="",
            operation=operation,
            status=status,
            entries=tuple(builder.entries),
            details=details,
        )
        self.ledger.apply(transaction)
        return self._destination, encode(transaction)


def _decode(decoder: Callable[[bytes], _Record], payload: bytes) -> _Record:
    record = try_decode(decoder, payload)
    if record is None:
        raise RejectedError(*_MALFORMED)
    return record


def _reject(builder: TransactionBuilder, stream: str, reject: RejectedError) -> _Outcome:
    builder.rollback()
    if stream.startswith(TRADES_PREFIX):
        builder.alerts.append(Alert(AlertReason.NOT_BOOKED, "", "", f"a trade may be missing: {reject.text}"))
    return reject.status, replace(builder.details(), text=reject.text, failed_index=reject.failed_index)


def _report_repeat(first: FirstUse) -> _Outcome:
    if first.is_same_operation:
        return Status.DUPLICATE, Details(first_id=first.id, first_status=first.status)
    text = f"transaction {first.id} used this reference for a different operation; choose a new reference"
    return Status.REFERENCE_CONFLICT, Details(text=text, first_id=first.id, first_status=first.status)
