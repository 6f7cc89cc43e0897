"""The transactor: turns the input records of the clearing partition into transactions."""

from collections.abc import Callable, Iterator, Mapping

from msgspec.structs import replace

from exchange.decoding.decoder import Part
from exchange.ledger.state import hash_reference
from exchange.ledger.transactor.allocator import Allocator
from exchange.ledger.transactor.budgets import block_orders
from exchange.ledger.transactor.builder import RejectedError, TransactionBuilder
from exchange.ledger.transactor.deduplication import FirstUse
from exchange.ledger.transactor.functions import TRADE_FEE
from exchange.ledger.transactor.ledger import FundsKey, Ledger
from exchange.ledger.transactor.operations import (
    close_hold,
    execute_operation,
    execute_refdata,
)
from exchange.ledger.transactor.plain import build_plain_movement, build_plain_trade
from exchange.ledger.transactor.scheduler import MayWait, Scheduler
from exchange.ledger.transactor.settlement import (
    POSITIONS_PER_TRANSACTION,
    TRANSACTIONS_PER_STEP,
    convert_positions,
    list_holders,
)
from exchange.ledger.transactor.stream_queues import StreamQueues
from exchange.ledger.transactor.trades import book_market_record
from exchange.records.codec import encode, try_decode
from exchange.records.ledger.names import OPERATIONS_PREFIX, TRADES_PREFIX, TRANSACTIONS, TRANSACTOR, UNIX_USERS
from exchange.records.ledger.operations import (
    MAX_CLOCK_LEAD_S,
    Forced,
    FreezeAccount,
    Operation,
    Submission,
    decode_ledger_refdata,
    decode_submission,
    read_options,
)
from exchange.records.ledger.trades import (
    Contract,
    ConvertPositions,
    SettleContract,
    TradeExecuted,
    decode_market_record,
)
from exchange.records.ledger.transactions import (
    MAX_TRANSACTION_BYTES,
    NO_DETAILS,
    OWN_SOURCE,
    Alert,
    AlertReason,
    AnyOperation,
    Details,
    ExpireHold,
    Status,
    Transaction,
    next_transaction_id,
)
from exchange.records.platform import epochs, venue_time
from exchange.records.positions import Destination, Outputs
from exchange.records.trading import clock, reference_data
from exchange.records.trading.credit import BlockAccount, BudgetReport
from exchange.records.trading.reference_data import ParticipantSet
from exchange.records.trading.rules import RULES
from exchange.runtime.times import SECOND_NS, UtcNs

VERSION = 10
"""Increment this when output or snapshot bytes change for any input (docs/internals/decoder-versions.md)."""

_Outcome = tuple[Status, Details]
_OK = Status.OK  # looking up an enum member is slow

_NAMED_INPUTS = (clock.STREAM, reference_data.STREAM, epochs.LOSS_STREAM, venue_time.STREAM)
_SHARED = Details(shared=True)
_MALFORMED = Status.MALFORMED, "the record is malformed, or does not belong in its stream"
_QUARANTINED = Status.QUARANTINED, "the operator quarantined the record, or one for which it waited; it had no effect"
_TOO_LARGE = f"the transaction exceeds {MAX_TRANSACTION_BYTES} bytes; split it"


class Transactor:
    """Implements Decoder. `ledger` is its state, for read-only use."""

    kind = TRANSACTOR
    version = str(VERSION)

    def __init__(self, partition: str) -> None:
        self.ledger = Ledger()
        self._destination = (partition, TRANSACTIONS)
        self._allocator = Allocator(self.ledger, self._emit_own, self._on_recall, self._resume_stream)
        self._scheduler = Scheduler(self.ledger, self._allocator, self._execute)
        self._stream_queues = StreamQueues(self.ledger, self._allocator, self._execute)
        self._outputs: list[tuple[Destination, bytes]] = []
        self._position = 0
        """The partition position of the input record that is being processed. `_outputs` collects its transactions."""

    def reads(self, stream: str) -> bool:
        """Return True for operations, trades, reference data, clock ticks, data losses and changes of venue time."""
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
        """Execute a record, and return the transactions that result.

        Besides the record's own transaction, there may be others: for budget adjustments, for conversions of positions,
        and for submissions that have been waiting. A submission that must wait gets its transaction from a later call.
        """
        self._outputs, self._position = [], position
        if stream.startswith(OPERATIONS_PREFIX):
            scheduler = self._scheduler if self.ledger.state.rules.schedules_submissions else self._stream_queues
            scheduler.submit(stream, stream_position, sequencing_time, payload)
        elif stream.startswith(TRADES_PREFIX):
            self._on_market_record(stream, stream_position, sequencing_time, payload)
        elif stream == clock.STREAM:
            self._on_tick(stream_position, sequencing_time)
        else:
            self._on_venue_record(stream, stream_position, sequencing_time, payload)
        return self._outputs

    def reject_quarantined(
        self,
        position: int,
        stream: str,
        stream_position: int,
        event_time: UtcNs,
        sequencing_time: UtcNs,
        payload: bytes,
    ) -> Outputs:
        """Reject a record without executing it.

        The reject takes a transaction id, and uses up a submission's reference. A retry is thus answered as a
        duplicate, and cannot crash the transactor again. A quarantined clock tick is just skipped, and the next tick
        releases the holds that have expired.

        All waiting submissions are rejected too. One of them may be the real cause of the crash, if the quarantined
        record merely woke it.
        """
        self._outputs, self._position = [], position
        for source, queued in self._stream_queues.take_all():
            self._quarantine(source, queued.stream_position, sequencing_time, queued.payload)
        for waiting in self._scheduler.take_all():
            self._quarantine(waiting.stream, waiting.stream_position, sequencing_time, waiting.payload)
        if stream.startswith(OPERATIONS_PREFIX):
            self._quarantine(stream, stream_position, sequencing_time, payload)
        elif stream != clock.STREAM:
            self._reject_unread(stream, stream_position, sequencing_time, _QUARANTINED)
        return self._outputs

    def snapshot(self) -> Iterator[Part]:
        """Yield the parts of a snapshot."""
        return self.ledger.snapshot()

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore a new transactor from a snapshot. Raises ValueError if it has another format."""
        self.ledger.restore(parts)

    def _on_recall(self, key: FundsKey, now: UtcNs) -> None:
        self._scheduler.on_recall(key, now)

    def _resume_stream(self, stream: str, now: UtcNs, has_timed_out: bool) -> None:
        self._stream_queues.resume(stream, now, has_timed_out)

    def _quarantine(self, stream: str, stream_position: int, now: UtcNs, payload: bytes) -> None:
        self._execute(stream, stream_position, now, payload, lambda key: False, is_quarantined=True)

    def _execute(
        self,
        stream: str,
        stream_position: int,
        now: UtcNs,
        payload: bytes,
        may_wait: MayWait,
        is_quarantined: bool = False,
    ) -> FundsKey | None:
        """Execute a submission and output its transaction, or return the (account, asset) that needs a recall first."""
        ledger, submission = self.ledger, try_decode(decode_submission, payload)
        if submission is None:
            self._reject_unread(stream, stream_position, now, _MALFORMED)
            return None
        operation, options = submission.operation, read_options(submission)
        state, window = ledger.state, ledger.window
        keys = _list_reference_keys(submission, options.shared)
        if first := window.find_reference(keys, operation):
            self._skip(stream, stream_position, now, submission, _report_repeat(first))
            return None
        if options.created_at is not None and (untimely := _check_age(options.created_at, window.horizon, now)):
            self._skip(stream, stream_position, now, submission, untimely)
            return None
        bucket = hash_reference(submission.reference)
        previous_use = state.last_uses.get(bucket, 0) if keys else None
        plain_entries = () if is_quarantined else build_plain_movement(state, operation)
        if plain_entries:
            status, entries = _OK, plain_entries
            details = _SHARED if options.shared else NO_DETAILS
            if submission.memo:
                details = replace(details, memo=submission.memo)
        else:
            builder = TransactionBuilder(ledger, now)
            try:
                status, details = _OK, _run_operation(builder, operation, is_quarantined)
            except RejectedError as reject:
                if reject.lacking is not None and may_wait(reject.lacking):
                    return reject.lacking
                status, details = _reject(builder, stream, reject)
            entries = tuple(builder.entries)
            details = replace(details, memo=submission.memo, shared=options.shared)
        transaction = Transaction(
            state.last_id + 1,
            now,
            stream,
            stream_position,
            submission.reference,
            submission.submitter,
            operation,
            status,
            entries,
            details,
            previous_use,
        )
        if plain_entries:
            if keys:
                window.add_reference(keys, operation, transaction.id, _OK, options.created_at)
                state.last_uses[bucket] = transaction.id
            state.apply_entries(transaction.id, entries)
            if not state.rules.deduplicates_by_operations:
                window.count_transactions(state.count, ledger.limits.deduplication_window)
            self._outputs.append((self._destination, encode(transaction)))
        else:
            self._commit_submission(submission, transaction, keys)
        if state.rules.deduplicates_by_operations:
            is_busy = options.has_more or bool(ledger.wait_list.submissions)
            window.count_operation(now, ledger.limits.deduplication_window, is_busy)
        return None

    def _skip(self, stream: str, stream_position: int, now: UtcNs, submission: Submission, outcome: _Outcome) -> None:
        """Output the transaction of a submission that is not executed, such as a duplicate. No reference is stored."""
        status, details = outcome
        details = replace(details, memo=submission.memo, shared=read_options(submission).shared)
        transaction = Transaction(
            id=self.ledger.state.last_id + 1,
            time=now,
            source=stream,
            source_position=stream_position,
            reference=submission.reference,
            submitter=submission.submitter,
            operation=submission.operation,
            status=status,
            entries=(),
            details=details,
        )
        self._commit_submission(submission, transaction, ())

    def _commit_submission(self, submission: Submission, transaction: Transaction, new_keys: tuple[bytes, ...]) -> None:
        """Apply and output a submission's transaction, and remember its reference under `new_keys`.

        A transaction that is too large is replaced by a reject.
        """
        ledger, operation, output = self.ledger, submission.operation, encode(transaction)
        if len(output) > MAX_TRANSACTION_BYTES:
            old = transaction.details
            details = Details(functions=old.functions, text=_TOO_LARGE, memo=old.memo, shared=old.shared)
            transaction = replace(transaction, status=Status.LIMIT_EXCEEDED, entries=(), details=details)
            output = encode(transaction)
        if new_keys:
            created_at = read_options(submission).created_at
            ledger.window.add_reference(new_keys, operation, transaction.id, transaction.status, created_at)
        ledger.apply(transaction)
        self._outputs.append((self._destination, output))
        if isinstance(operation, FreezeAccount):
            self._review_budgets(operation.account, transaction.time)
        elif isinstance(operation, Forced):
            self._follow_debits(transaction)

    def _on_market_record(self, stream: str, stream_position: int, now: UtcNs, payload: bytes) -> None:
        ledger, record = self.ledger, try_decode(decode_market_record, payload)
        if record is None:
            self._reject_unread(stream, stream_position, now, _MALFORMED)
            return
        if (
            type(record) is TradeExecuted
            # The second test, of the registry, would suffice. The first is a faster way to rule out a fee function.
            and (TRADE_FEE not in ledger.state.functions or TRADE_FEE not in ledger.registry)
            and (plain := build_plain_trade(ledger.state, record))
        ):
            entries, details = plain
            reference = submitter = ""
            transaction = Transaction(
                ledger.state.last_id + 1,
                now,
                stream,
                stream_position,
                reference,
                submitter,
                record,
                _OK,
                entries,
                details,
            )
            ledger.apply(transaction)
            self._outputs.append((self._destination, encode(transaction)))
            return
        builder, partition = TransactionBuilder(ledger, now), stream.removeprefix(TRADES_PREFIX)
        try:
            book_market_record(builder, partition, record)
        except RejectedError as reject:
            self._emit(builder, stream, stream_position, record, _reject(builder, stream, reject))
            return
        self._emit(builder, stream, stream_position, record, (_OK, builder.details()))
        if type(record) is SettleContract:
            self._block_new_debtors(now)
        if Contract in map(type, builder.effects):
            self._convert_positions(now)
            if type(record) is SettleContract:
                self._revoke_owed_cash(now)
        # Rule out a trade first. It is the usual case, and comparing the type is faster than `isinstance`.
        elif type(record) is not TradeExecuted and isinstance(record, BudgetReport):
            self._allocator.on_report(partition, record, now)
            self._allocator.serve(now)

    def _on_tick(self, tick: int, now: UtcNs) -> None:
        for _ in range(self.ledger.limits.hold_expiries_per_tick):
            if (hold := self.ledger.expiries.pop_due(now)) is None:
                break
            builder = TransactionBuilder(self.ledger, now)
            close_hold(builder, hold, Status.HOLD_EXPIRED)
            self._emit(builder, clock.STREAM, tick, ExpireHold(hold.name), (_OK, builder.details()))
        self._convert_positions(now)
        self._allocator.expire()
        self._allocator.serve(now)

    def _on_venue_record(self, stream: str, stream_position: int, now: UtcNs, payload: bytes) -> None:
        builder = TransactionBuilder(self.ledger, now)
        record: AnyOperation | None = None
        try:
            if stream == epochs.LOSS_STREAM:
                record = _decode(epochs.decode_records_lost, payload)
            elif stream == venue_time.STREAM:
                record = _decode(venue_time.decode_clock_accepted, payload)
            else:
                record = _decode(decode_ledger_refdata, payload)
                execute_refdata(builder, record)
            outcome = _OK, builder.details()
        except RejectedError as reject:
            outcome = _reject(builder, stream, reject)
        self._emit(builder, stream, stream_position, record, outcome)
        if stream == venue_time.STREAM:
            self.ledger.expiries.rebuild()
            self.ledger.window.accept_clock(now)
        elif isinstance(record, ParticipantSet):  # the new settings may have lowered a credit line
            self._review_budgets(record.participant.name, now)
        elif isinstance(record, reference_data.LimitSet) and record.name == RULES:
            self._block_new_debtors(now)
            self._revoke_owed_cash(now)
        # If the rules have just changed, move the submissions that still wait in the stream queues to the scheduler.
        if self.ledger.state.rules.schedules_submissions:
            for source, queued in self._stream_queues.take_all():
                self._scheduler.submit(source, queued.stream_position, now, queued.payload)

    def _convert_positions(self, now: UtcNs) -> None:
        """Take the next step in converting the positions of settled contracts."""
        state, transactions = self.ledger.state, TRANSACTIONS_PER_STEP
        for contract in [each for each in state.contracts.values() if each.has_positions]:
            holders = list_holders(state, contract.asset, transactions * POSITIONS_PER_TRANSACTION + 1)
            is_last = False
            while transactions and not is_last:
                batch, holders = holders[:POSITIONS_PER_TRANSACTION], holders[POSITIONS_PER_TRANSACTION:]
                builder, is_last, transactions = TransactionBuilder(self.ledger, now), not holders, transactions - 1
                convert_positions(builder, contract, batch, is_last)
                self._emit_own(builder, ConvertPositions(contract.asset))
            if not transactions:
                return

    def _block_new_debtors(self, now: UtcNs) -> None:
        """Block the accounts that the last transaction has made overdrawn.

        This searches all overdrawn accounts, and not only those in the transaction's entries. A settlement has no
        entries, but can still overdraw an account: positions in the settled contract count as cash at once, before they
        are converted.
        """
        state = self.ledger.state
        for account in [account for account, since in state.overdrawn.items() if since == state.last_id]:
            self._review_budgets(account, now)

    def _revoke_owed_cash(self, now: UtcNs) -> None:
        """Revoke from budgets the cash that accounts still owe for their positions in settled contracts."""
        state = self.ledger.state
        if not state.rules.counts_unconverted_positions:
            return
        for quote in dict.fromkeys(state.contracts[name].quote for name in state.converting):
            self._allocator.revoke_uncovered([(account, quote) for account in state.budgets], now)

    def _follow_debits(self, transaction: Transaction, is_within_budgets: bool = False) -> None:
        """Block accounts and revoke budgets as necessary, after a transaction that may have taken budgeted funds.

        An ordinary submission cannot take such funds, but a trade, a settlement or a forced operation can.
        `is_within_budgets` marks a trade that both sides have paid from their budgets. Such a trade cannot leave an
        account with more budget than funds, so the search for budgets to revoke is skipped.
        """
        state, entries = self.ledger.state, transaction.entries
        if state.overdrawn:
            for account in dict.fromkeys(each.account for each in entries):
                if state.overdrawn.get(account) == transaction.id:
                    self._review_budgets(account, transaction.time)
        if not is_within_budgets:
            changed = {(each.account, each.asset): None for each in entries if each.account in state.budgets}
            self._allocator.revoke_uncovered(changed, transaction.time)

    def _review_budgets(self, account: str, now: UtcNs) -> None:
        """Revoke the budgets that an account's funds do not cover. If the account is blocked, also cancel its orders.

        The revocations must reach the matcher first. If the orders were canceled first, the matcher could accept new
        orders against the budget that it still has.
        """
        state = self.ledger.state
        partitions = state.budgets.get(account, {})
        self._allocator.revoke_uncovered({(account, asset): None for it in partitions.values() for asset in it}, now)
        builder = TransactionBuilder(self.ledger, now)
        if state.is_blocked(account):
            for partition in partitions:
                block_orders(builder, account, partition)
        if builder.effects:
            self._emit_own(builder, BlockAccount(account))

    def _reject_unread(self, stream: str, stream_position: int, now: UtcNs, reason: tuple[Status, str]) -> None:
        """Reject a record that was not decoded."""
        builder = TransactionBuilder(self.ledger, now)
        self._emit(builder, stream, stream_position, None, _reject(builder, stream, RejectedError(*reason)))

    def _emit_own(self, builder: TransactionBuilder, operation: AnyOperation) -> None:
        self._emit(builder, OWN_SOURCE, self._position, operation, (_OK, builder.details()))

    def _emit(
        self,
        builder: TransactionBuilder,
        stream: str,
        stream_position: int,
        operation: AnyOperation | None,
        outcome: _Outcome,
    ) -> None:
        """Apply and output a transaction that has no submitter."""
        builder.check_balanced()  # only a bug can make this raise, and the exception must then stop the replica
        status, details = outcome
        transaction_id, reference, submitter = next_transaction_id(self.ledger.state.last_id, operation), "", ""
        transaction = Transaction(
            transaction_id,
            builder.time,
            stream,
            stream_position,
            reference,
            submitter,
            operation,
            status,
            tuple(builder.entries),
            details,
        )
        self.ledger.apply(transaction)
        self._outputs.append((self._destination, encode(transaction)))
        if self.ledger.state.budgets and transaction.entries:
            self._follow_debits(transaction, builder.is_within_budgets)


def _decode[Record](decoder: Callable[[bytes], Record], payload: bytes) -> Record:
    record = try_decode(decoder, payload)
    if record is None:
        raise RejectedError(*_MALFORMED)
    return record


def _reject(builder: TransactionBuilder, stream: str, reject: RejectedError) -> _Outcome:
    builder.rollback()
    if stream.startswith(TRADES_PREFIX):
        builder.alerts.append(Alert(AlertReason.NOT_BOOKED, "", "", f"a trade may be missing: {reject.text}"))
    return reject.status, replace(builder.details(), text=reject.text, failed_index=reject.failed_index)


def _list_reference_keys(submission: Submission, is_shared: bool) -> tuple[bytes, ...]:
    """Return the keys under which the deduplication window stores a submission's reference.

    Each token has its own set of references, and all Unix users share one set. If a token uses the shared set too, its
    reference gets two keys, one in each set. A retry is then still recognized after the token has started or stopped
    sharing.
    """
    submitter, reference = submission.submitter, submission.reference
    if not reference:
        return ()
    if submitter.startswith(UNIX_USERS):
        return (encode((UNIX_USERS, reference)),)
    own = encode((submitter, reference))
    return (own, encode((UNIX_USERS, reference))) if is_shared else (own,)


def _run_operation(builder: TransactionBuilder, operation: Operation, is_quarantined: bool) -> Details:
    """Add an operation's entries and effects to `builder`, and return its details. Raises RejectedError."""
    if is_quarantined:
        raise RejectedError(*_QUARANTINED)
    execute_operation(builder, operation)
    return builder.details()


def _check_age(created_at: UtcNs, horizon: UtcNs | None, now: UtcNs) -> _Outcome | None:
    """Return a reject if `created_at` is too old or too far in the future. Otherwise return None.

    The caller has not found the operation's reference in the deduplication window. Too old means at or before the
    horizon. Such an operation may be a retry whose reference has been forgotten.
    """
    if horizon is not None and created_at <= horizon:
        text = (
            "the ledger has forgotten the references from the time of created_at, so it may have executed this already;"
            " look up the reference and, only if it is unused, repeat the operation with the current time"
        )
        return Status.TOO_OLD, Details(text=text)
    if created_at - now > MAX_CLOCK_LEAD_S * SECOND_NS:
        lead = f"{(created_at - now) // SECOND_NS} s ahead of venue time; allowed: up to {MAX_CLOCK_LEAD_S} s"
        return Status.CREATED_IN_FUTURE, Details(text=f"created_at is {lead}, so check both clocks")
    return None


def _report_repeat(first: FirstUse) -> _Outcome:
    if first.is_same_operation:
        return Status.DUPLICATE, Details(first_id=first.id, first_status=first.status)
    text = f"transaction {first.id} used this reference for a different operation; choose a new reference"
    return Status.REFERENCE_CONFLICT, Details(text=text, first_id=first.id, first_status=first.status)
