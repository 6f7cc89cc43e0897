"""Runs the rules of a sandbox: reads its clients' requests, and publishes each step as a record (decision 132)."""

import asyncio
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from typing import Protocol

from ordinal.exchange.matching.order_types import ACCEPTED
from ordinal.exchange.partitioners.user_partitioner import split_tape_record
from ordinal.exchange.records.codec import MAX_PAYLOAD_BYTES, encode, try_decode
from ordinal.exchange.records.positions import End, Position, StreamEnd
from ordinal.exchange.records.trading import scripts, trade_tape
from ordinal.exchange.records.trading.entities import DEFAULT_SYMBOL_PARTITION, find_token_name
from ordinal.exchange.records.trading.ids import format_exec_id
from ordinal.exchange.records.trading.order_entry import (
    CancelOrder,
    HeldRequest,
    InvalidOrder,
    InvalidReplace,
    MassCancel,
    MassRequest,
    decode_order_stream,
)
from ordinal.exchange.records.trading.reject_reasons import RejectReason
from ordinal.exchange.records.trading.scripts import FillOrder, ReleaseRequest, ScriptStep, decode_script_step
from ordinal.exchange.records.trading.trade_tape import (
    CommandRejected,
    ConnectionStateReported,
    OrderRejected,
    OrderReport,
    RequestRejected,
    StatusReport,
    StatusUnknown,
    TapePayload,
    decode_tape,
)
from ordinal.exchange.streams.api import SEQUENCED, ReadRun, StreamClient
from ordinal.exchange.telemetry.log import logger
from ordinal.gateway.clock import instant
from ordinal.gateway.fix.dictionary.tags import ORDER_STATUS_REQUEST, Tag
from ordinal.gateway.messages.dictionary.echo import ENVELOPE_TAG
from ordinal.gateway.messages.rejects import format_request_reject
from ordinal.sandbox.envelope import Address
from ordinal.sandbox.groups import Field
from ordinal.sandbox.orders.instruments import Instruments
from ordinal.sandbox.orders.orders import ClientOrder, ClientOrders, Order, as_kept, follow
from ordinal.sandbox.orders.script import Script, check_fill_quantity
from ordinal.sandbox.rules.requests import Request, build_free_request
from ordinal.sandbox.rules.rules import ACCEPT, FAULT_ACTIONS, Rules, Step
from ordinal.sandbox.rules.steps import (
    FIX_ONLY,
    NotLoggedOnError,
    OrderEndedError,
    StepError,
    explain_fix_only,
    list_changes,
)
from ordinal.sandbox.wire import Frame, index_fields

MAX_WAITING_SCRIPTS = 10_000
"""Maximum requests whose rules wait for a later step. A further order is rejected."""
MAX_UNANSWERED_REQUESTS = 100_000
"""Maximum requests that have no answer, such as after a `silent` step. A further order is rejected."""
MAX_QUEUED_REQUESTS = 1_000
"""With this many requests of a session that the rules have yet to see, the proxy stops reading from its client."""
MAX_KEPT_ORDERS = 100_000
"""Maximum orders that the sandbox keeps itself, including those that have ended. A further one is rejected."""
_REQUESTS_PER_TURN = 100
_FOLLOW_AT_ONCE = ("accept", "fill", "cancel", "expire", "silent")
"""The steps that need not wait for the order's acceptance, because they have no effect without it."""
_PARTITION = DEFAULT_SYMBOL_PARTITION
_INJECTED_REJECT = Step(do="reject", reason=11)
_DUPLICATE_REJECT = Step(do="reject", reason=6, text="DUPLICATE_CL_ORD_ID: the ClOrdID has been used; send a new one")
_CANCEL_ON_DISCONNECT = Step(
    do="cancel", text="CANCEL_ON_DISCONNECT: the session that entered the order was disconnected"
)
log = logger()


class Sessions(Protocol):
    """The part of the proxy that the driver uses. Each method takes the name of a session."""

    def count_order(self, session: str) -> bool:
        """Count an order, and return whether a fault rejects it."""

    async def inject(self, session: str, step: Step, last_report: Field | None) -> None:
        """Apply a fault step once the report with the field `last_report` has passed. Raises StepError."""

    def add_event(self, session: str, text: str) -> None:
        """Add an event to the message log."""

    def find_dialect(self, session: str) -> str:
        """Return the dialect of its messages."""

    def send_directly(self, session: str, record: ScriptStep) -> bool:
        """Send a carrier's message to a market data or drop copy session. Return False for one for order entry."""


@dataclass(slots=True)
class _Lane:
    """The queue of one session. Whoever runs its steps holds the lock `turn`."""

    received: deque[Request | tuple[Order, Step]] = field(default_factory=deque)
    """Requests, and the orders that the matcher would have ended if it had them, each with the step that does so."""
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    is_running: bool = False
    waits_for_client: bool = False


@dataclass(slots=True)
class _Run:
    """A script that runs for a session. `error` is set if the matcher has rejected a step that nobody waited for."""

    script: Script
    session: str
    is_manual: bool = False
    error: StepError | None = None


@dataclass(slots=True)
class _Published:
    """A record of the script stream. `answer` is the last tape record that it has caused."""

    position: int = -1
    answer: TapePayload | None = None
    unawaited: tuple[_Run, Step] | None = None
    is_applied: bool = False
    """Whether the orders already show its result, which does not depend on the matcher."""


class RuleDriver:
    """Runs the steps of each session in order, so that the same requests get the same answers (decision 196).

    The steps of a request that have no delay all precede those of the session's next request. The driver waits for the
    outcome of a step only if the next one depends on it, so that the steps of a burst reach the matcher in batches.
    """

    def __init__(self, client: StreamClient, rules: Rules, sessions: Sessions, instruments: Instruments) -> None:
        self.rules = rules
        self.orders = ClientOrders(instruments)
        self._client = client
        self._sessions = sessions
        self._writer = client.publication(_PARTITION, scripts.STREAM, None, from_end=True)
        self._subscription = client.subscribe(_PARTITION, self, SEQUENCED, Position(0))
        self._lanes: defaultdict[str, _Lane] = defaultdict(_Lane)
        self._tasks: asyncio.TaskGroup | None = None
        self._has_caught_up = False
        self._waiting: set[asyncio.Task[None]] = set()
        self._progress = asyncio.Event()
        self._unread: deque[_Published] = deque()
        self._unfinished: deque[_Published] = deque()
        """The published records that have been read, but whose tape records may not all have been."""
        self._published = self._finished = self._last_house_step = 0
        self._last_step = self._last_cause = -1
        """The position of the last step read, and the cause of the last tape record."""
        self._last_reports: dict[str, Field] = {}
        """By session, a field that identifies its latest report."""
        self.last_events: dict[str, tuple[int, int]] = {}
        """By participant, the cause and the ordinal of its latest report."""

    # --- the partition

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """See SubscriptionHandler."""

    def on_truncated(self, cut: Position) -> Position:
        """See SubscriptionHandler. The sequencer shares the process, so no epoch ends while the driver runs."""
        return cut

    def on_records(self, run: ReadRun) -> None:
        """See SubscriptionHandler."""
        for position, payload in enumerate(run.payloads, run.position):
            if run.stream == trade_tape.STREAM:
                self._on_tape_record(decode_tape(payload))
            elif run.stream == scripts.STREAM:
                self._last_step = position
                published = self._unread.popleft() if self._unread else None  # or else an earlier run's
                if published is not None:
                    published.position = position
                    self._unfinished.append(published)
                    if published.is_applied:
                        continue
                if isinstance(step := decode_script_step(payload), ReleaseRequest):
                    self.orders.on_release(position, step)
            elif run.stream.startswith("orders/"):
                held = try_decode(decode_order_stream, payload)
                if isinstance(held, HeldRequest):
                    request = self.orders.on_held(position, run.stream, held)
                    if self._has_caught_up or not request.is_free:  # the log does not show whether it was answered
                        self._enqueue(request.session, request)

    def on_level(self, end: End) -> None:
        """See SubscriptionHandler."""
        self._finish_through(self._last_cause)
        self._renew_quotes()
        for order in self.orders.take_expired(instant().wall):  # the clock's ticks call this at least once a second
            self._enqueue(order.entry.session, (order, Step(do="expire")))
        self._progress.set()

    def _finish_through(self, cause: int) -> None:
        while self._unfinished and self._unfinished[0].position <= cause:
            published = self._unfinished.popleft()
            self._finished += 1
            if published.unawaited is not None and isinstance(published.answer, CommandRejected):
                run, step = published.unawaited
                if run.error is None:
                    run.error = _explain_reject(published.answer)
                    self._report_end(run, step, run.error)

    def _on_tape_record(self, record: TapePayload) -> None:
        self._last_cause = record.cause
        self._finish_through(record.cause - 1)
        if self._unfinished and self._unfinished[0].position == record.cause:
            self._unfinished[0].answer = record
        self.orders.on_tape_record(record)
        if isinstance(record, ConnectionStateReported):
            for order in self.orders.on_connection_state(record):
                self._enqueue(record.session, (order, _CANCEL_ON_DISCONNECT))
        for report in split_tape_record(record):
            self.last_events[report.participant] = report.cause, report.ordinal
            if isinstance(report, RequestRejected) or (isinstance(report, StatusUnknown) and _is_carrier(report)):
                self._last_reports[report.session] = Tag.CL_ORD_ID, report.cl_ord_id.encode("latin-1", "replace")
            elif isinstance(report, OrderReport | OrderRejected) and not isinstance(report, StatusReport):
                exec_id = format_exec_id(_PARTITION, report.cause, report.ordinal)
                self._last_reports[report.session] = Tag.EXEC_ID, exec_id.encode()

    async def _wait_until(self, is_reached: Callable[[], object]) -> None:
        while not is_reached():
            self._progress.clear()
            await self._progress.wait()

    def _publish(self, record: ScriptStep, order: ClientOrder | None) -> _Published:
        """Stage a record. Raises StepError for one so large that the matcher would ignore it."""
        payload, published = encode(record), _Published()
        if len(payload) > MAX_PAYLOAD_BYTES:
            raise StepError(f"the message needs {len(payload)} bytes in the log; allowed: {MAX_PAYLOAD_BYTES}")
        self._unread.append(published)
        self._published += 1
        self._writer.stage([payload])
        if order is not None:
            order.last_step = self._published
        if isinstance(record, ReleaseRequest):
            self.orders.on_answered(record.held)
            published.is_applied = self.orders.apply_kept_report(record)
        return published

    async def _wait_for_outcomes(self) -> None:
        """Wait until the orders show the results of the steps that have been published so far."""
        published = self._published
        await self._wait_until(lambda: self._finished >= published)

    async def publish(self, record: ScriptStep, order: ClientOrder | None = None) -> TapePayload | None:
        """Publish a record, which may be about an order, and return the last tape record that it has caused."""
        published = self._publish(record, order)
        await self._wait_for_outcomes()
        return published.answer

    # --- requests

    async def catch_up(self) -> None:
        """Read the log of an earlier run. Its unanswered requests then get the rules again."""
        await self._writer.wait_open()
        await self._read_to_end()
        self._has_caught_up = True
        self._last_reports.clear()  # no fault must wait for a report that the earlier run has sent

    async def wait_until_idle(self, session: str | None = None) -> None:
        """Wait until the requests that are sequenced now, of one session or all, have had their steps without a delay.

        That excludes a session whose fault step waits for its client to read.
        """
        await self._read_to_end()
        lanes = self._lanes.values() if session is None else [self._lanes[session]]
        await self._wait_until(lambda: all(it.waits_for_client or not it.is_running for it in lanes))
        await self._wait_for_outcomes()

    def list_waiting_sessions(self) -> set[str]:
        """Return the sessions that have a request which its rule has not answered, or answers only after a delay."""
        sessions = {request.session for request in self.orders.unanswered.values() if not request.is_answered}
        return {session for session in sessions if not self._lanes[session].is_running}

    async def wait_for_room(self, session: str) -> None:
        """Wait until a session has fewer than MAX_QUEUED_REQUESTS, or the driver has stopped."""
        await self._wait_until(lambda: len(self._lanes[session].received) < MAX_QUEUED_REQUESTS or not self._tasks)

    async def _read_to_end(self) -> None:
        end = (await self._client.state(_PARTITION, ())).end
        await self._wait_until(lambda: self._subscription.end >= end)
        last_step = self._last_step
        await self._wait_until(lambda: self._last_cause >= last_step)

    async def run(self) -> None:
        """Apply the rules to each request until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            self._tasks = tasks
            try:
                for lane in self._lanes.values():
                    self._start(lane)
                await asyncio.Event().wait()
            finally:
                self._tasks = None
                self._progress.set()

    def _enqueue(self, session: str, work: Request | tuple[Order, Step]) -> None:
        lane = self._lanes[session]
        lane.received.append(work)
        self._start(lane)

    def _start(self, lane: _Lane) -> None:
        if self._tasks is not None and not lane.is_running:
            lane.is_running = True
            self._tasks.create_task(self._run_lane(lane))

    async def _run_lane(self, lane: _Lane) -> None:
        while lane.received:
            async with lane.turn:
                for _ in range(min(len(lane.received), _REQUESTS_PER_TURN)):
                    work = lane.received.popleft()
                    await (self._answer(work) if isinstance(work, Request) else self._end(*work))
            self._progress.set()
            if lane.received:
                await self._wait_for_outcomes()  # other sessions' steps would otherwise queue behind a whole burst
        lane.is_running = False
        self._progress.set()

    async def _answer(self, request: Request) -> None:
        if request.is_answered:
            return
        run = _Run(self._open_script(request, request.order), request.session)
        for held in self.orders.list_held_for_mass_cancel(request):
            with suppress(StepError):  # it then waits for its own rule
                self._publish(run.script.release(held), held.order)
        if isinstance(request.subject, MassRequest):
            await self._answer_for_missed(request, request.subject)
        if steps := await self._run_until_delay(run, request.steps or self._select_steps(request)):
            assert self._tasks is not None
            task = self._tasks.create_task(self._run_later(run, steps))
            self._waiting.add(task)
            task.add_done_callback(self._waiting.discard)
        if isinstance(request.subject, MassCancel):
            await self._wait_for_outcomes()  # it changes orders that it does not name

    async def _answer_for_missed(self, request: Request, mass: MassRequest) -> None:
        """Cancel or report the orders of a mass request that the venue will miss, before it answers for the others."""
        if self.orders.kept or mass.symbol is not None:
            await self._wait_for_outcomes()
        for order in self.orders.select_missed(request):
            if isinstance(mass, MassCancel):
                cancel = Step(do="cancel", text=f"MASS_CANCEL {mass.request_id}")
                script = self._open_script(None, order, request.sender)
                await self._run_until_delay(_Run(script, order.entry.session), (cancel,))
            else:
                script = self._open_script(None, as_kept(order), request.sender)
                try:
                    self._publish(script.report_status({Tag.MASS_STATUS_REQ_ID: mass.request_id}), None)
                except StepError as error:
                    self._report_end(_Run(script, request.session), ACCEPT, error)

    def _open_script(self, request: Request | None, order: Order | None, to: Address | None = None) -> Script:
        return Script(request, order, self.rules.settings, self.orders.find_quote, self._sessions.find_dialect, to)

    def intercept(self, sender: Address, frame: Frame) -> bool:
        """Answer a request that the venue would serve, if a rule names it. Return whether one does."""
        request = build_free_request(sender, frame)
        request.steps = self.rules.find_steps(request.fields)
        if request.steps in ((), (ACCEPT,)) or len(self._waiting) >= MAX_WAITING_SCRIPTS:
            return False
        self._enqueue(sender.session, request)
        return True

    def run_steps(self, sender: Address, logon: Frame, steps: tuple[Step, ...]) -> None:
        """Run the steps that follow the reply to a Logon."""
        request = build_free_request(sender, logon)
        request.steps = steps
        self._enqueue(sender.session, request)

    def list_tags(self, sender: Address, logon: Frame, step: Step) -> list[list[Field]]:
        """Return the `tags` of a step as a patch for the reply to a Logon. Raises StepError."""
        return list_changes(self._open_script(build_free_request(sender, logon), None).resolve(step, None))

    async def _end(self, order: Order, step: Step) -> None:
        await self._wait_for_outcomes()
        if order.is_open:
            run = _Run(self._open_script(None, order), order.entry.session)
            await self._run_until_delay(run, (step,))

    def _select_steps(self, request: Request) -> Sequence[Step]:
        if request.is_refused or isinstance(request.subject, MassRequest):
            return (ACCEPT,)
        if request.kind == "order" and self._sessions.count_order(request.session):
            return (_INJECTED_REJECT,)
        if request.is_duplicate:
            return (_DUPLICATE_REJECT,)
        if problem := self._find_excess(request):
            needs_no_room = request.kind in ("cancel", "status") and not request.is_free
            return (ACCEPT if needs_no_room else Step(do="reject", text=problem),)
        if request.kind == "status" and request.msg_type != ORDER_STATUS_REQUEST:
            return (ACCEPT,)  # an order that is resent
        order, fields = request.first_order, request.fields
        if order is not None and order.entry is not request:
            fields = index_fields(order.terms) | fields
        if (token := find_token_name(request.session)) is None:
            return self.rules.select_steps(fields)
        # The member API sends status requests for its own needs, and its clients get the venue's own rejects.
        if request.kind == "status" or isinstance(request.subject, InvalidOrder | InvalidReplace):
            return (ACCEPT,)
        return _adapt_to_token(self.rules.select_steps(fields | {Tag.SENDER_COMP_ID: token.encode()}))

    def _find_excess(self, request: Request) -> str:
        """Return the limit for which a request cannot have its rule, or an empty string."""
        if request.problem:
            return request.problem
        if len(self._waiting) >= MAX_WAITING_SCRIPTS:
            return f"{MAX_WAITING_SCRIPTS} requests wait for a later step; send fewer, or shorten the delays"
        if len(self.orders.unanswered) > MAX_UNANSWERED_REQUESTS:
            return f"{MAX_UNANSWERED_REQUESTS} requests have no answer; answer them, or reset the sandbox"
        if request.kind == "order" and request.kept and len(self.orders.kept) > MAX_KEPT_ORDERS:
            return f"the sandbox keeps {MAX_KEPT_ORDERS} orders; cancel some, or reset the sandbox"
        return ""

    # --- steps

    async def _run_later(self, run: _Run, steps: Sequence[Step]) -> None:
        while steps:
            await asyncio.sleep(float(steps[0].after))
            async with self._lanes[run.session].turn:
                steps = await self._run_until_delay(run, steps, has_waited=True)
            self._progress.set()

    async def _run_until_delay(self, run: _Run, steps: Sequence[Step], has_waited: bool = False) -> Sequence[Step]:
        """Run the steps that are due, and return the rest. A step that fails ends its script."""
        script, step = run.script, ACCEPT
        try:
            for index, step in enumerate(steps):
                if float(step.after) and not (has_waited and index == 0):
                    return steps[index:]
                await self._run_step(run, step, is_last=index == len(steps) - 1)
        except StepError as error:
            if run.error is None:
                self._report_end(run, step, error)
            if (fallback := script.choose_fallback(error)) is not None:
                with suppress(StepError):  # another session may have ended the order meanwhile
                    await self._run_step(_Run(script, run.session), fallback, is_last=True)
        finally:
            if script.order is not None:
                script.order.drop_assumption()
        return ()

    def _report_end(self, run: _Run, step: Step, error: StepError) -> None:
        self._sessions.add_event(run.session, f"the rule ends at its step {step.do}: {error}")
        if not isinstance(error, OrderEndedError):
            log.warning("step failed", session=run.session, step=step.do, reason=str(error))

    async def _run_step(self, run: _Run, step: Step, is_last: bool = False) -> None:
        """Publish the records of a step. Unless it `is_last`, the order then shows its result. Raises StepError."""
        script, order = run.script, run.script.order
        if step.do in FAULT_ACTIONS or (order is not None and self._needs_outcomes(script, order, step, is_last)):
            await self._wait_for_order(order)
        if run.error is not None:
            raise run.error
        if step.do in FAULT_ACTIONS:
            await self._inject(run, step)
            return
        if script.kept or step.do == "send" or order is None or script.exceeds_matcher(step):
            if step.do == "fill":
                for kept in script.kept:
                    self._check_phase(kept.entry.symbol)
            await self._publish_own(run, script.plan(step))
            return
        is_entry = order.entry is script.request and not run.is_manual
        for record in script.plan(step):
            if isinstance(record, FillOrder):
                self._check_phase(order.attributes.symbol)
            published = self._publish(record, order)
            is_assumed = is_entry and order.assume_success(record)
            if is_assumed or (is_last and _ends_step(script, step, record)):
                published.unawaited = run, step
                continue
            await self._wait_for_order(order)
            if isinstance(published.answer, CommandRejected):
                raise _explain_reject(published.answer)

    async def _publish_own(self, run: _Run, records: Iterable[ScriptStep]) -> None:
        """Publish records whose messages the sandbox has written. Wait only if the log must first update an order."""
        script = run.script
        for number, record in enumerate(records, 1):
            if self._sessions.send_directly(run.session, record):
                continue
            published = self._publish(record, script.order)
            is_awaited = not published.is_applied and (script.order is not None or script.kept)
            if is_awaited or not number % _REQUESTS_PER_TURN:  # other sessions must not queue behind a long list
                await self._wait_for_order(script.order)
            if isinstance(published.answer, CommandRejected):
                raise _explain_reject(published.answer)

    def _check_phase(self, symbol: str) -> None:
        if (phase := self.orders.get_phase(symbol)) not in ACCEPTED:
            raise StepError(f"the instrument is {phase.name.lower()}; it can be filled only while it trades")

    def _needs_outcomes(self, script: Script, order: ClientOrder, step: Step, is_last: bool) -> bool:
        """Return whether the records of a step depend on the results of the steps that are under way."""
        if order.assumed_leaves is not None:
            needs_order_id = any("{order_id" in str(value) for value in (step.tags or {}).values())
            return step.do not in _FOLLOW_AT_ONCE or needs_order_id or script.exceeds_matcher(step)
        if not order.entry.is_answered:
            return False
        request, options = script.request, order.attributes.options
        if is_last and step == ACCEPT and request is not None and not request.is_answered:
            # The matcher alone decides on the answer.
            if isinstance(request.subject, CancelOrder) and order.find_status() is None:
                return False
        elif options is None or not options.is_scripted:
            return True  # any order in the book may trade with this one
        return order.last_step > self._finished

    async def _wait_for_order(self, order: ClientOrder | None) -> None:
        """Wait for the outcomes so far, and for those of steps that another session runs for the order meanwhile."""
        if order is not None:
            order.drop_assumption()
        await self._wait_for_outcomes()
        await self._wait_until(lambda: order is None or order.last_step <= self._finished)

    async def _inject(self, run: _Run, step: Step) -> None:
        session, lane = run.session, self._lanes[run.session]
        lane.waits_for_client = True
        self._progress.set()
        try:
            await self._sessions.inject(session, step, self._last_reports.pop(session, None))
        except NotLoggedOnError as error:
            if run.is_manual:
                raise
            self._sessions.add_event(session, f"the rule continues without its step {step.do}: {error}")
        finally:
            lane.waits_for_client = False

    # --- manual control

    @asynccontextmanager
    async def _interrupt(self, session: str) -> AsyncIterator[None]:
        """Run between two requests of a session, or at once if a fault of its rule waits for the client."""
        lane = self._lanes[session]
        await self._wait_until(lambda: lane.waits_for_client or not lane.turn.locked())
        async with nullcontext() if lane.waits_for_client else lane.turn:
            try:
                yield
            finally:
                self._progress.set()

    async def run_manual_step(self, order: Order, step: Step) -> Order:
        """Run a step for an order, or for its oldest unanswered request, and return the order. Raises StepError."""
        async with self._interrupt(order.entry.session):
            await self._wait_for_order(order if isinstance(order, ClientOrder) else None)
            order = follow(order)
            is_pending_new = not order.is_acknowledged and bool(order.order_id)
            requests = () if is_pending_new else (order.entry, *order.changes)
            script = self._open_script(next((it for it in requests if not it.is_answered), None), order)
            check_fill_quantity(order, step)
            script.check_units(step)
            await self._run_step(_Run(script, order.entry.session, is_manual=True), step)
            return follow(order)

    async def send(self, to: Address, step: Step) -> int:
        """Run a `send` step by hand, and return the number of its messages. Raises StepError.

        A message with the ClOrdID of one of the session's orders or requests counts as it would in a rule for that.
        """
        async with self._interrupt(to.session):
            messages = self._open_script(None, None, to).render(step)
            for message in messages:
                await self._wait_for_outcomes()
                cl_ord_id = Frame(b"", message).find(Tag.CL_ORD_ID).decode("latin-1")
                order = self.orders.find_sent(to, cl_ord_id)
                requests = () if order is None else (order.entry, *order.changes)
                request = next((it for it in requests if not it.is_answered and it.cl_ord_id == cl_ord_id), None)
                script = self._open_script(request, order, to)
                await self._publish_own(_Run(script, to.session), [script.send(message)])
            await self._wait_for_outcomes()
            return len(messages)

    # --- the counterparty

    async def publish_for_house(self, records: Sequence[ReleaseRequest]) -> str:
        """Publish requests of the counterparty in one batch. Return the text of the first order's reject, if any."""
        published = self._publish_for_house(records)
        await self._wait_for_outcomes()
        rejects = (it.answer for it in published if isinstance(it.answer, OrderRejected))
        return next((format_request_reject(it.reject_reason, it.detail) for it in rejects), "")

    def _publish_for_house(self, records: Iterable[ReleaseRequest]) -> list[_Published]:
        published = [self._publish(record, None) for record in records]
        if published:
            self._last_house_step = self._published
        return published

    def _renew_quotes(self) -> None:
        """Restore the quotes that have traded. That waits for any move under way, which it would otherwise undo."""
        if self._tasks is not None and self._finished >= self._last_house_step:
            self._publish_for_house(self.orders.house.plan_renewals())


def _adapt_to_token(steps: Sequence[Step]) -> Sequence[Step]:
    """Return the steps of a rule for a request of the member API, which does not reply while that is pending."""
    for step in steps:
        if step.do in FIX_ONLY:  # without it, the bot's test would pass without having tested anything
            return (Step(do="reject", text=f"the step {explain_fix_only(step.do)}; give its rule a `session`"),)
    return [Step(do="silent", after=step.after) if step.do == "pending" else step for step in steps]


def _ends_step(script: Script, step: Step, record: ScriptStep) -> bool:
    """Return whether the rest of a step is independent of a record's outcome. It may depend on an order's entry."""
    if not isinstance(record, ReleaseRequest):
        return True
    is_own = script.request is not None and record.held == script.request.position
    return is_own and step.do in ("accept", "match", "reject")


def _is_carrier(report: StatusUnknown) -> bool:
    return b"%b=" % ENVELOPE_TAG in report.route


def _explain_reject(reject: CommandRejected) -> StepError:
    if reject.reject_reason in (RejectReason.UNKNOWN_ORDER, RejectReason.ORDER_ENDED):
        return OrderEndedError("the order is not open")
    return StepError(format_request_reject(reject.reject_reason, reject.detail))
