"""The ledger service without its transport. It needs only stream clients and an event loop."""

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from exchange.ledger.footprint import ACCOUNT, Footprint, Subject
from exchange.ledger.service.errors import (
    InvalidRequestError,
    LedgerError,
    OutcomeUnknownError,
    OverloadedError,
    TooLargeError,
    UnavailableError,
)
from exchange.ledger.service.follower import CommitFollower, ComputeFollower
from exchange.ledger.service.limits import LedgerServiceLimits
from exchange.ledger.service.pipeline import SubmissionPipeline, WaitLevel
from exchange.ledger.service.queries import BackwardCursor, LedgerQueries, PacedReader
from exchange.ledger.service.view import LedgerView, restore_view
from exchange.records.codec import MAX_PAYLOAD_BYTES, encode
from exchange.records.ledger.names import TRANSACTIONS, operations_stream
from exchange.records.ledger.operations import (
    Chain,
    Forced,
    FreezeAccount,
    Reversal,
    Submission,
    SubmissionWithOptions,
    read_options,
)
from exchange.records.ledger.transactions import Status, Transaction
from exchange.records.partitions import CLEARING
from exchange.runtime.fair_queue import FairQueue
from exchange.runtime.reasons import reason_of
from exchange.runtime.times import SECOND_NS, MonotonicSeconds, UtcNs
from exchange.streams.api import DURABLE, SEQUENCED, StreamClient, Subscription, retry_until_connected
from exchange.telemetry.status import LedgerIndexes, LedgerStatus

_SOLE_HOLDER = "the caller"
_SHUTTING_DOWN = "the ledger service is shutting down"
_CATCH_UP_DELAY_S = 0.001
"""The delay between publishing a batch and applying the view's deferred transactions (see view.py).

The delay lets the event loop send the batch first. The view then catches up while the transactors execute the batch.
"""


class Receipt(NamedTuple):
    """One transaction for each submission, in order. If `provisional` is set, they are not known to be durable."""

    transactions: list[Transaction]
    provisional: bool


class LedgerService:
    """Writes the stream `operations/<process>` and maintains a view of the committed transactions.

    `clients` maps each partition to a client, which the caller starts, watches for failure and closes. `clock` returns
    monotonic seconds, and defaults to the event loop's.
    """

    def __init__(
        self,
        clients: Mapping[str, StreamClient],
        process: str,
        limits: LedgerServiceLimits,
        clock: Callable[[], MonotonicSeconds] | None = None,
    ) -> None:
        self._clients = clients
        self._client = clients[CLEARING]
        self.limits = limits
        self._clock = clock or asyncio.get_running_loop().time
        self._publication = self._client.publication(CLEARING, operations_stream(process), None, from_end=True)
        self._pipeline = SubmissionPipeline(self._publication, limits)
        self._reader = PacedReader(self._client, limits, self._clock)
        self._view = LedgerView()
        self._progress = asyncio.Event()
        self._computed = ComputeFollower(self._pipeline)
        self._committed = CommitFollower(self._view, self._pipeline, self._progress.set)
        self._subscription: Subscription | None = None
        self._admission = FairQueue()
        self._waiting: Counter[str] = Counter()
        """The number of requests that wait to submit, by token holder."""
        self._is_closing = False
        self._failures = Counter({error.code: 0 for error in (UnavailableError, OverloadedError, OutcomeUnknownError)})

    async def start(self) -> None:
        """Restore the view and subscribe to the transactions.

        The service becomes ready once it has caught up, even if no transactor is running.
        """
        first = await retry_until_connected(lambda: restore_view(self._view, self._clients))
        streams = (TRANSACTIONS,)
        state = await retry_until_connected(lambda: self._client.state(CLEARING, streams))
        self._committed.initial_index = state.durable_stream_ends.get(TRANSACTIONS, 0)
        self._client.subscribe(CLEARING, self._computed, SEQUENCED, None, streams, TRANSACTIONS.__eq__)
        self._subscription = self._client.subscribe(
            CLEARING, self._committed, DURABLE, first, streams, TRANSACTIONS.__eq__
        )

    async def drain(self) -> None:
        """Reject further requests, and wait until the operations in flight are committed."""
        self._reject_new_requests()
        while self._pipeline.in_flight:
            await self._wait_for_progress()

    def close(self) -> None:
        """Reject further requests, and fail those in flight with OutcomeUnknownError."""
        self._reject_new_requests()
        self._pipeline.abandon(_SHUTTING_DOWN)

    def _reject_new_requests(self) -> None:
        self._is_closing = True
        self._progress.set()

    async def _wait_for_progress(self) -> None:
        self._progress.clear()
        await self._progress.wait()

    # --- reading

    @property
    def not_ready_reason(self) -> str:
        """Why the service is not ready, or "" if it is."""
        if self._is_closing:
            return _SHUTTING_DOWN
        if not self._client.connected:
            return "the ledger service is not connected to its sequencer"
        if self._subscription is None:
            return "the ledger service is loading a checkpoint"
        if (applied := self._view.count) < self._committed.required_index:
            return f"the ledger service is catching up: transaction {applied} of {self._committed.required_index}"
        return "" if self._publication.is_open else f"the ledger service is opening {self._publication.name}"

    def check_ready(self) -> None:
        """Raise UnavailableError unless the service is ready."""
        if reason := self.not_ready_reason:
            raise UnavailableError(f"{reason}; retry later")

    def open_queries(self, holder: str) -> LedgerQueries:
        """Return the queries for one request of a token holder. Raises UnavailableError unless the service is ready."""
        self.check_ready()
        read = partial(self._reader.read, holder)
        return LedgerQueries(self._view.state, read, self._reader.turns, holder)

    @property
    def scales(self) -> Mapping[str, int]:
        """The number of decimal places of each asset. Unlike a query, this does not apply deferred transactions."""
        return self._view.scales

    @property
    def time(self) -> UtcNs | None:
        """The time of the latest transaction that queries reflect, or None if none has followed the checkpoint."""
        return self._view.time

    @property
    def has_seen_too_old(self) -> bool:
        """Whether an operation was too old since the service started, which shows that references are forgotten."""
        return self._committed.activity.statuses[Status.TOO_OLD] > 0

    @property
    def indexes(self) -> LedgerIndexes:
        """The ids of the latest computed, committed and readable transactions.

        The committed and the readable id differ only while the view catches up after a restart. At other times, the
        view applies all committed transactions before it is read.
        """
        state = self._view.state
        commit = max(state.last_id, state.find_last_id(self._committed.initial_index))
        return LedgerIndexes(max(commit, state.find_last_id(self._computed.index)), commit, state.last_id)

    def status(self) -> LedgerStatus:
        """Return the service's status. The process that runs the service fills in the remaining fields."""
        state, oldest = self._view.state, self._pipeline.oldest_submitted_at
        return LedgerStatus(
            ready=not self.not_ready_reason,
            reason=self.not_ready_reason,
            indexes=self.indexes,
            position=0 if self._subscription is None else self._subscription.end,
            in_flight=self._pipeline.in_flight,
            in_flight_age_ns=0 if oldest is None else int((self._clock() - oldest) * SECOND_NS),
            waiting_requests=self._waiting.total(),
            accounts=len(state.accounts),
            holds=len(state.holds),
            transactions={status.name.lower(): self._committed.activity.statuses[status] for status in Status},
            alerts=state.count_alerts(),
            failed_submissions=dict(self._failures),
            log_reads=self._reader.reads,
            overdrawn=len(state.overdrawn),
            assets=len(state.assets),
            functions=len(state.functions),
        )

    # --- submitting

    async def submit(
        self,
        submissions: Sequence[Submission],
        wait: WaitLevel = WaitLevel.READABLE,
        holder: str = _SOLE_HOLDER,
        authorize: Callable[[], object] = lambda: None,
    ) -> Receipt:
        """Submit operations in order, and return their transactions once all have reached `wait`.

        Each operation succeeds or is rejected on its own. The call waits while the pipeline is full.

        After OutcomeUnknownError or a cancellation, any part of the batch may still be executed. After any other
        LedgerError, nothing was submitted. `authorize` is called just before the operations are published, and can
        raise an exception to stop them.
        """
        try:
            return Receipt(await self._submit(submissions, wait, holder, authorize), wait is WaitLevel.COMPUTED)
        except LedgerError as error:
            self._failures[error.code] += 1
            raise

    async def _submit(
        self, submissions: Sequence[Submission], wait: WaitLevel, holder: str, authorize: Callable[[], object]
    ) -> list[Transaction]:
        answer, count = None, _count_operations(submissions)
        try:
            async with asyncio.timeout(self.limits.ledger_timeout_ms / 1000):
                payloads = await self._admit(submissions, count, holder)
                authorize()
                answer = self._pipeline.publish(payloads, wait, self._clock(), count)
                asyncio.get_running_loop().call_later(_CATCH_UP_DELAY_S, self._view.catch_up)
                return await answer
        except TimeoutError:
            limit = f"within {self.limits.ledger_timeout_ms} ms (ledger_timeout_ms)"
            if answer is None:
                raise OverloadedError(f"nothing was submitted {limit}; retry later, or with a smaller batch") from None
            raise OutcomeUnknownError(f"the operations were not {wait} {limit}") from None

    async def _admit(self, submissions: Sequence[Submission], count: int, holder: str) -> list[bytes]:
        """Wait until the pipeline has room, and return the encoded submissions.

        The caller must publish them before its next await, or another request could take the room.
        """
        allowed = self.limits.ledger_batch_operations
        if not 1 <= count <= allowed:
            error = TooLargeError if submissions else InvalidRequestError
            raise error(f"operations: {count} in one request; allowed: 1 to {allowed}")
        self.check_ready()
        is_freeze = count == 1 and type(submissions[0].operation) is FreezeAccount
        if is_freeze and self._pipeline.in_flight < 2 * self.limits.ledger_in_flight_operations:
            # Let a single freeze skip the queue, and allow it twice the in-flight limit. It is urgent, and must not
            # wait behind a batch of payouts.
            return _encode_submissions(submissions)
        if (waiting := self._waiting[holder]) >= self.limits.ledger_waiting_requests:
            raise OverloadedError(f"{waiting} requests of {holder} are waiting (ledger_waiting_requests); retry later")
        self._waiting[holder] += 1
        try:
            payloads = _encode_submissions(self._order_freezes(await self._complete_reversals(submissions, holder)))
            size, allowed = sum(map(len, payloads)), self.limits.ledger_in_flight_bytes
            if size > allowed:
                raise TooLargeError(f"operations: {size} bytes in one request; allowed: {allowed}")
            # Wait for room one request at a time. Otherwise small batches could keep taking the room that a large one
            # is waiting for.
            async with self._admission.take_turn(holder):
                while not self._is_closing and not self._pipeline.has_room(count, size):
                    await self._wait_for_progress()
        finally:
            self._waiting[holder] -= 1
        self.check_ready()
        return payloads

    async def _complete_reversals(self, submissions: Sequence[Submission], holder: str) -> Sequence[Submission]:
        ids = find_original_ids(submissions)
        if not ids:
            return submissions
        cursor, reversals = BackwardCursor(self._view.state, partial(self._reader.read, holder)), {}
        size, allowed = 0, self.limits.ledger_in_flight_bytes
        for original, repeats in sorted(Counter(ids).items(), reverse=True):
            # If the transaction to reverse is computed but not committed yet, wait until the view has it. Otherwise its
            # entries could not be copied into the reversal, and the transactor would reject the reversal. That reject
            # would use up the reference, so a retry would fail too.
            while not self._is_closing and self._is_only_computed(original):
                await self._wait_for_progress()
            exists = self._view.state.find_position(original) is not None
            reversals[original] = (await cursor.fetch(original)).reversal() if exists else Reversal(original)
            # Check the size here, before the submissions are built. Adding the legs can make a request a thousand times
            # larger.
            size += repeats * len(encode(reversals[original]))
            if size > allowed:
                raise TooLargeError(f"operations: the reversed entries exceed {allowed} bytes; send smaller batches")
        return [replace_reversals(submission, reversals) for submission in submissions]

    def _order_freezes(self, submissions: Sequence[Submission]) -> Sequence[Submission]:
        """Set `in_order` on each freeze that follows an operation on the same account in this request.

        A freeze normally overtakes the account's waiting operations. But if a request pays out an account and then
        freezes it, the payout must come first.
        """
        if not any(type(each.operation) is FreezeAccount for each in submissions):
            return submissions
        state = self._view.state
        ordered: list[Submission] = []
        earlier: set[Subject] = set()

        def find_parties(name: str) -> tuple[str, ...]:
            return (state.holds[name].source, state.holds[name].target) if name in state.holds else ()

        for each in submissions:
            operation = each.operation
            if isinstance(operation, FreezeAccount) and (ACCOUNT, operation.account) in earlier:
                options = replace(read_options(each), in_order=True)
                ordered.append(SubmissionWithOptions(operation, each.reference, each.submitter, each.memo, options))
            else:
                ordered.append(each)
            earlier.update(Footprint(operation, find_parties, state.assets).subjects)
        return ordered

    def _is_only_computed(self, transaction_id: int) -> bool:
        state = self._view.state
        return state.last_id < transaction_id <= state.find_last_id(self._computed.index)


def _count_operations(submissions: Sequence[Submission]) -> int:
    """Return the number of operations, counting each operation of a chain.

    The limits on this number exist to bound the transactor's work, because trades queue behind that work. A chain costs
    as much as all its operations together.
    """
    return sum([len(each.operation.operations) or 1 if type(each.operation) is Chain else 1 for each in submissions])


def _encode_submissions(submissions: Sequence[Submission]) -> list[bytes]:
    try:
        payloads = list(map(encode, submissions))
    except (OverflowError, UnicodeEncodeError) as error:
        raise InvalidRequestError(f"operations: a value cannot be stored: {reason_of(error)}") from error
    if len(largest := max(payloads, key=len)) > MAX_PAYLOAD_BYTES:
        raise TooLargeError(
            f"operations[{payloads.index(largest)}]: {len(largest)} bytes; allowed: {MAX_PAYLOAD_BYTES}"
        )
    return payloads


def find_original_ids(submissions: Sequence[Submission]) -> list[int]:
    """Return the ids of the transactions that the submissions reverse, including chained and forced reversals."""
    ids = []
    for submission in submissions:
        operation = submission.operation
        if type(operation) is Forced:
            operation = operation.operation
        if type(operation) is Reversal:
            ids.append(operation.transaction)
        elif type(operation) is Chain:
            ids.extend(chained.transaction for chained in operation.operations if isinstance(chained, Reversal))
    return ids


def replace_reversals(submission: Submission, reversals: Mapping[int, Reversal]) -> Submission:
    """Replace each reversal in a submission with its version in `reversals`, which has the legs from the log.

    Any legs that the caller has supplied are discarded. They could be forged, and the transactor would book them
    without checking them against the original transaction.
    """
    match submission.operation:
        case Reversal(transaction=original):
            return replace(submission, operation=reversals[original])
        case Forced(operation=Reversal(transaction=original)):
            return replace(submission, operation=Forced(reversals[original]))
        case Chain(operations=operations):
            chained = (reversals[each.transaction] if isinstance(each, Reversal) else each for each in operations)
            return replace(submission, operation=Chain(tuple(chained)))
    return submission
