"""Runs the rules of a sandbox: reads its clients' requests, and publishes each step as a record (decision 132).

The driver reads the whole symbol partition. For each held request, it selects a rule, and publishes the rule's steps to
the `script` stream. The matcher executes those records, and the driver learns the outcomes from the trade tape. A
published record is *finished* once the driver has read all the tape records that it caused.
"""

import asyncio
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from typing import Protocol

from exchange.partitioners.user_partitioner import split_tape_record
from exchange.records.codec import MAX_PAYLOAD_BYTES, encode, try_decode
from exchange.records.positions import End, Position, StreamEnd
from exchange.records.trading import scripts, trade_tape
from exchange.records.trading.entities import DEFAULT_SYMBOL_PARTITION, find_token_name
from exchange.records.trading.ids import format_exec_id
from exchange.records.trading.order_entry import (
    HeldRequest,
    InvalidOrder,
    InvalidReplace,
    MassCancel,
    MassRequest,
    decode_order_stream,
)
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.scripts import ReleaseRequest, ScriptStep, SendMessage, decode_script_step
from exchange.records.trading.trade_tape import (
    BandSet,
    CommandRejected,
    ConnectionStateReported,
    OrderRejected,
    OrderReport,
    RequestRejected,
    ScriptedMessage,
    StatusReport,
    TapePayload,
    decode_tape,
)
from exchange.streams.api import SEQUENCED, ReadRun, StreamClient
from exchange.telemetry.log import logger
from gateway.clock import instant
from gateway.fix.dictionary.tags import ORDER_STATUS_REQUEST, Tag
from gateway.messages.rejects import format_request_reject
from ordinal.sandbox.groups import Field
from ordinal.sandbox.orders.instruments import Instruments
from ordinal.sandbox.orders.order import Order
from ordinal.sandbox.orders.orders import ClientOrders
from ordinal.sandbox.orders.rule_run import WAIT, Publication, RuleRun
from ordinal.sandbox.orders.state_machine import Stage
from ordinal.sandbox.rules.requests import Address, Request, build_unlogged_request
from ordinal.sandbox.rules.rules import ACCEPT, FAULT_ACTIONS, Rules, Step
from ordinal.sandbox.rules.steps import (
    FIX_ONLY,
    NotLoggedOnError,
    OrderEndedError,
    StepError,
    explain_fix_only,
    list_changes,
)
from ordinal.sandbox.wire import DUPLICATE_TEXT, Frame, from_wire_text, index_fields

MAX_WAITING_RULES = 10_000
"""The most requests whose rules can be waiting for a delayed step. Further orders are rejected."""
MAX_UNANSWERED_REQUESTS = 100_000
"""Maximum requests that have no answer, such as after a `silent` step. A further order is rejected."""
MAX_QUEUED_REQUESTS = 1_000
"""The number of a session's requests queued for the rules at which the proxy stops reading from the client."""
MAX_FIX_ONLY_ORDERS = 100_000
"""Maximum FIX-only orders, including those that have ended. A further one is rejected."""
_REQUESTS_PER_TURN = 100
_WITH_EXEC_ID = (OrderReport, OrderRejected, ScriptedMessage)
_PARTITION = DEFAULT_SYMBOL_PARTITION
_INJECTED_REJECT = Step(do="reject", reason=11)
_DUPLICATE_REJECT = Step(do="reject", reason=6, text=DUPLICATE_TEXT.decode())
_OTHER_REASON = 99
"""The ExecRestatementReason(378) "other", which the matcher sends for a mass cancel or a cancel on disconnect."""
_MARKET_OPTION = 8
_REPLACE_REFUSED = Step(
    do="cancel",
    reason=_MARKET_OPTION,
    text="REPLACE_REFUSED: the order could have traded on terms that the refused replace does not allow",
)
_CANCEL_ON_DISCONNECT = Step(
    do="cancel", reason=_OTHER_REASON, text="CANCEL_ON_DISCONNECT: the session that entered the order was disconnected"
)
log = logger()


class Sessions(Protocol):
    """The part of the proxy that the driver uses. Each method takes the name of a session."""

    def count_order(self, session: str) -> bool:
        """Count an order, and return whether a fault rejects it."""

    async def inject(self, session: str, step: Step, last_report: Field | None) -> None:
        """Apply a fault step, after the report that has the field `last_report` has reached the proxy.

        Raises StepError.
        """

    def add_event(self, session: str, text: str) -> None:
        """Add an event to the message log."""

    def send_directly(self, record: SendMessage) -> bool:
        """Send a message to a market data or drop copy session. Return False for an order-entry session."""


@dataclass(slots=True)
class _Queue:
    """The pending work of one session. A task must hold the lock `turn` while it runs the session's steps."""

    received: deque[Request | tuple[Order, Step]] = field(default_factory=deque)
    """The work in order of arrival. An item is a request, or an order with the step that ends it.

    The second kind is for an expiry or a cancel on disconnect of an order that the matcher does not have.
    """
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    is_running: bool = False
    waits_for_client: bool = False


@dataclass(slots=True)
class _Published:
    """A published record, with the step that caused it. `answer` is the last tape record that resulted from it."""

    order: Order | None
    source: tuple[RuleRun, Step] | None
    is_applied: bool
    """Whether the record was fully applied to the orders when it was published, and so is skipped when read back."""
    position: int = -1
    answer: TapePayload | None = None


class RuleDriver:
    """Runs the steps of each session in order, so that the same requests always get the same answers.

    All undelayed steps of a request run before any step of the session's next request. RuleRun decides when the driver
    must wait for the matcher.
    """

    def __init__(self, client: StreamClient, rules: Rules, sessions: Sessions, instruments: Instruments) -> None:
        self.rules = rules
        self.orders = ClientOrders(instruments)
        self._client = client
        self._sessions = sessions
        self._writer = client.publication(_PARTITION, scripts.STREAM, None, from_end=True)
        self._subscription = client.subscribe(_PARTITION, self, SEQUENCED, Position(0))
        self._queues: defaultdict[str, _Queue] = defaultdict(_Queue)
        self._tasks: asyncio.TaskGroup | None = None
        self._has_caught_up = False
        self._waiting: set[asyncio.Task[None]] = set()
        self._progress = asyncio.Event()
        self._unread: deque[_Published] = deque()
        self._unfinished: deque[_Published] = deque()
        """The published records that have been read back, but whose tape records may not all have arrived."""
        self._published = self._finished = self._last_house_step = 0
        self._last_step = self._last_cause = -1
        """The position of the last step read, and the cause of the last tape record."""
        self._last_reports: dict[str, Field] = {}
        """By session, the ExecID or ClOrdID field of its latest report. A fault step waits for that report."""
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
                published = self._unread.popleft() if self._unread else None  # None: published before a restart
                if published is not None:
                    published.position = position
                    self._unfinished.append(published)
                    if published.is_applied:
                        continue
                self.orders.on_step(position, decode_script_step(payload))
            elif run.stream.startswith("orders/"):
                record = try_decode(decode_order_stream, payload)
                if isinstance(record, HeldRequest):
                    request = self.orders.on_request(position, run.stream, record)
                    # While catching up after a restart, run the rules only for requests that still need an answer. The
                    # log does not show whether other messages were answered, so they are not answered again.
                    if self._has_caught_up or request.needs_answer:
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
            if published.order is not None:
                published.order.on_step_finished()
            if published.source is not None and isinstance(published.answer, CommandRejected):
                self._end_rule(*published.source, _explain_reject(published.answer))

    def _on_tape_record(self, record: TapePayload) -> None:
        self._last_cause = record.cause
        self._finish_through(record.cause - 1)
        if self._unfinished and self._unfinished[0].position == record.cause and not isinstance(record, BandSet):
            self._unfinished[0].answer = record
        self.orders.on_tape_record(record)
        if isinstance(record, ConnectionStateReported):
            for order in self.orders.on_connection_state(record):
                self._enqueue(record.session, (order, _CANCEL_ON_DISCONNECT))
        for report in split_tape_record(record):
            self.last_events[report.participant] = report.cause, report.ordinal
            if isinstance(report, RequestRejected):
                self._last_reports[report.session] = Tag.CL_ORD_ID, report.cl_ord_id.encode("latin-1", "replace")
            elif isinstance(report, _WITH_EXEC_ID) and not isinstance(report, StatusReport):
                exec_id = format_exec_id(_PARTITION, report.cause, report.ordinal)
                self._last_reports[report.session] = Tag.EXEC_ID, exec_id.encode()

    async def _wait_until(self, is_reached: Callable[[], object]) -> None:
        while not is_reached():
            self._progress.clear()
            await self._progress.wait()

    def _publish(
        self, record: ScriptStep, order: Order | None = None, source: tuple[RuleRun, Step] | None = None
    ) -> _Published:
        """Stage a record for the script stream. Raises StepError if it is so large that the matcher would ignore it."""
        if len(payload := encode(record)) > MAX_PAYLOAD_BYTES:
            raise StepError(f"the message needs {len(payload)} bytes in the log; allowed: {MAX_PAYLOAD_BYTES}")
        self._unread.append(published := _Published(order, source, self.orders.on_published(record, order)))
        self._published += 1
        self._writer.stage([payload])
        return published

    async def _wait_for_outcomes(self) -> None:
        """Wait until the orders show the results of the steps that have been published so far."""
        published = self._published
        await self._wait_until(lambda: self._finished >= published)

    # --- requests

    async def catch_up(self) -> None:
        """Read the log from before a restart. The rules then run again for its unanswered requests."""
        await self._writer.wait_open()
        await self._read_to_end()
        self._has_caught_up = True
        self._last_reports.clear()  # a fault must not wait for a report that was sent before the restart

    async def wait_until_idle(self, session: str | None = None) -> None:
        """Wait until the undelayed steps have run for all requests sequenced so far, of one session or of all.

        It does not wait for a session whose fault step is blocked until its client reads.
        """
        await self._read_to_end()
        queues = self._queues.values() if session is None else [self._queues[session]]
        await self._wait_until(lambda: all(it.waits_for_client or not it.is_running for it in queues))
        await self._wait_for_outcomes()

    def list_waiting_sessions(self) -> set[str]:
        """Return the sessions with a request that its rule has left unanswered, or will answer only after a delay."""
        sessions = {request.session for request in self.orders.unanswered.values() if not request.is_answered}
        return {session for session in sessions if not self._queues[session].is_running}

    async def wait_for_room(self, session: str) -> None:
        """Wait until a session has fewer than MAX_QUEUED_REQUESTS, or the driver has stopped."""
        await self._wait_until(lambda: len(self._queues[session].received) < MAX_QUEUED_REQUESTS or not self._tasks)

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
                for queue in self._queues.values():
                    self._start(queue)
                await asyncio.Event().wait()
            finally:
                self._tasks = None
                self._progress.set()

    def _enqueue(self, session: str, work: Request | tuple[Order, Step]) -> None:
        queue = self._queues[session]
        queue.received.append(work)
        self._start(queue)

    def _start(self, queue: _Queue) -> None:
        if self._tasks is not None and not queue.is_running:
            queue.is_running = True
            self._tasks.create_task(self._run_queue(queue))

    async def _run_queue(self, queue: _Queue) -> None:
        while queue.received:
            async with queue.turn:
                for _ in range(min(len(queue.received), _REQUESTS_PER_TURN)):
                    work = queue.received.popleft()
                    await (self._answer(work) if isinstance(work, Request) else self._end(*work))
            self._progress.set()
            if queue.received:
                await self._wait_for_outcomes()  # so that other sessions' steps do not queue behind a whole burst
        queue.is_running = False
        self._progress.set()

    async def _answer(self, request: Request) -> None:
        if request.is_answered:
            return
        if request.is_refused_replace:
            await self._refuse_replace(request)
            return
        run = self._open_run(request.sender, request, self.orders.list_orders(request))
        if isinstance(request.subject, MassRequest):
            await self._answer_for_missed(run, request, request.subject)
        if steps := await self._run_until_delay(run, request.steps or self._select_steps(request)):
            assert self._tasks is not None
            task = self._tasks.create_task(self._run_later(run, steps))
            self._waiting.add(task)
            task.add_done_callback(self._waiting.discard)
        if isinstance(request.subject, MassCancel):
            await self._wait_for_outcomes()  # later steps must see which orders it has canceled

    async def _refuse_replace(self, request: Request) -> None:
        """Handle a replace that the gateway has refused.

        The matcher rejects the replace, and reduces or cancels the order. A FIX-only order is always canceled.
        """
        order = next(iter(self.orders.list_orders(request)), None)
        if order is not None and order.state.stage is Stage.RECEIVED:
            await self._end(order, ACCEPT)  # the matcher does not have it yet
        await self._wait_for_outcomes()
        if order is not None and order.in_matcher is not None:
            # Identify the order by position, because the matcher may not know the ID that the request uses.
            request.change(order_position=order.in_matcher.position)
        await self._run_until_delay(self._open_run(request.sender, request, ()), (ACCEPT,))
        await self._wait_for_outcomes()  # later steps must see what is left of the order
        if order is not None and order.in_matcher is None:
            await self._end(order, _REPLACE_REFUSED)

    async def _answer_for_missed(self, run: RuleRun, request: Request, mass: MassRequest) -> None:
        """Cancel or report those orders of a mass request that the matcher will miss. The matcher handles the rest."""
        await self._wait_for_outcomes()
        if isinstance(mass, MassCancel):
            for order in self.orders.select_missed(request, mass):
                if order.state.stage is Stage.RECEIVED:
                    await self._run_alone(order, ACCEPT)
            await self._wait_for_outcomes()
            for order in self.orders.select_missed(request, mass):
                await self._run_alone(
                    order, Step(do="cancel", reason=_OTHER_REASON, text=f"MASS_CANCEL {mass.request_id}")
                )
        elif not request.is_from_token:
            await self._perform(run, ACCEPT, map(run.report_status, self.orders.select_missed(request, mass)))

    def _open_run(
        self, to: Address, request: Request | None, orders: Sequence[Order], is_manual: bool = False
    ) -> RuleRun:
        return RuleRun(self.orders, self.rules.settings, to, request, orders, is_manual)

    async def _run_alone(self, order: Order, step: Step) -> None:
        await self._run_until_delay(self._open_run(order.entry.sender, None, [order]), (step,))

    def intercept(self, sender: Address, frame: Frame) -> bool:
        """Offer the rules a request that the venue normally answers itself. Return whether a rule took it."""
        request = build_unlogged_request(sender, frame)
        request.steps = self.rules.find_steps(request.fields)
        if request.steps in ((), (ACCEPT,)) or len(self._waiting) >= MAX_WAITING_RULES:
            return False
        self._enqueue(sender.session, request)
        return True

    def run_steps(self, sender: Address, logon: Frame, steps: tuple[Step, ...]) -> None:
        """Run the steps that follow the reply to a Logon."""
        request = build_unlogged_request(sender, logon)
        request.steps = steps
        self._enqueue(sender.session, request)

    def list_tags(self, sender: Address, logon: Frame, step: Step) -> list[list[Field]]:
        """Return the `tags` of a step as a patch for the reply to a Logon. Raises StepError."""
        return list_changes(self._open_run(sender, build_unlogged_request(sender, logon), ()).resolve(step, None))

    async def _end(self, order: Order, step: Step) -> None:
        await self._wait_for_outcomes()
        if order.is_open:
            await self._run_alone(order, step)

    def _select_steps(self, request: Request) -> Sequence[Step]:
        if request.is_refused or isinstance(request.subject, MassRequest):
            return (ACCEPT,)
        if request.kind == "order" and self._sessions.count_order(request.session):
            return (_INJECTED_REJECT,)
        if request.is_duplicate:
            return (_DUPLICATE_REJECT,)
        if problem := self._find_excess(request):
            needs_no_room = request.kind in ("cancel", "status")
            return (ACCEPT if needs_no_room else Step(do="reject", text=problem),)
        if request.kind == "status" and request.msg_type != ORDER_STATUS_REQUEST:
            return (ACCEPT,)  # a resent order, which is answered with its status
        fields = request.fields
        if request.kind != "order" and (orders := self.orders.list_orders(request)):
            fields = index_fields(orders[0].state.terms) | fields
        if (token := find_token_name(request.session)) is None:
            return self.rules.select_steps(fields)
        # Bypass the rules in two cases: status requests, which the member API sends for its own use, and invalid
        # requests, for which a bot must get the venue's real reject.
        if request.kind == "status" or isinstance(request.subject, InvalidOrder | InvalidReplace):
            return (ACCEPT,)
        return _adapt_to_token(self.rules.select_steps(fields | {Tag.SENDER_COMP_ID: token.encode()}))

    def _find_excess(self, request: Request) -> str:
        """Describe the sandbox limit that keeps a request from running its rule, or return an empty string."""
        if request.problem:
            return request.problem
        if len(self._waiting) >= MAX_WAITING_RULES:
            return f"{MAX_WAITING_RULES} requests wait for a later step; send fewer, or shorten the delays"
        if len(self.orders.unanswered) > MAX_UNANSWERED_REQUESTS:
            return f"{MAX_UNANSWERED_REQUESTS} requests have no answer; answer them, or reset the sandbox"
        is_full = request.kind == "order" and self.orders.fix_only_count > MAX_FIX_ONLY_ORDERS
        if is_full and any(order.in_matcher is None for order in self.orders.list_orders(request)):
            return f"the sandbox has {MAX_FIX_ONLY_ORDERS} FIX-only orders; cancel some, or reset the sandbox"
        return ""

    # --- steps

    async def _run_later(self, run: RuleRun, steps: Sequence[Step]) -> None:
        while steps:
            await asyncio.sleep(float(steps[0].after))
            async with self._queues[run.to.session].turn:
                steps = await self._run_until_delay(run, steps, has_waited=True)
            self._progress.set()

    async def _run_until_delay(self, run: RuleRun, steps: Sequence[Step], has_waited: bool = False) -> Sequence[Step]:
        """Run the steps that are due, and return the rest. A step that fails ends its rule."""
        step = ACCEPT
        try:
            for index, step in enumerate(steps):
                if float(step.after) and not (has_waited and index == 0):
                    return steps[index:]
                await self._run_step(run, step)
        except StepError as error:
            self._end_rule(run, step, error)
            if (fallback := run.choose_fallback(error)) is not None:
                with suppress(StepError):  # another session may have ended the order meanwhile
                    await self._run_step(self._open_run(run.to, run.request, run.orders), fallback)
        return ()

    def _end_rule(self, run: RuleRun, step: Step, error: StepError) -> None:
        if run.error is None and not run.is_manual:
            self._sessions.add_event(run.to.session, f"the rule ends at its step {step.do}: {error}")
            if not isinstance(error, OrderEndedError):
                log.warning("step failed", session=run.to.session, step=step.do, reason=str(error))
        run.error = run.error or error

    async def _run_step(self, run: RuleRun, step: Step) -> None:
        """Publish the records of a step, or apply its fault. Raises StepError."""
        if run.error is not None:
            raise run.error
        if step.do in FAULT_ACTIONS:
            await self._wait_for_run(run)
            await self._inject(run, step)
        else:
            await self._perform(run, step, run.run(step))

    async def _perform(self, run: RuleRun, step: Step, actions: Iterable[Publication | None]) -> None:
        for number, action in enumerate(actions, 1):
            if action is not WAIT and not (
                isinstance(action.record, SendMessage) and self._sessions.send_directly(action.record)
            ):
                self._publish(*action, (run, step))
            if action is WAIT or not number % _REQUESTS_PER_TURN:  # other sessions must not queue behind a long list
                await self._wait_for_run(run)

    async def _wait_for_run(self, run: RuleRun) -> None:
        """Wait for the outcomes so far. Raises StepError if the matcher has rejected one of the rule's steps."""
        await self._wait_for_outcomes()
        if run.error is not None:
            raise run.error

    async def _inject(self, run: RuleRun, step: Step) -> None:
        session, queue = run.to.session, self._queues[run.to.session]
        queue.waits_for_client = True
        self._progress.set()
        try:
            await self._sessions.inject(session, step, self._last_reports.pop(session, None))
        except NotLoggedOnError as error:
            if run.is_manual:
                raise
            self._sessions.add_event(session, f"the rule continues without its step {step.do}: {error}")
        finally:
            queue.waits_for_client = False

    # --- manual control

    @asynccontextmanager
    async def _interrupt(self, session: str) -> AsyncIterator[None]:
        """Pause a session's rules between two requests, to run a manual step.

        If a fault step is blocked waiting for the client, the manual step runs at once instead.
        """
        queue = self._queues[session]
        await self._wait_until(lambda: queue.waits_for_client or not queue.turn.locked())
        async with nullcontext() if queue.waits_for_client else queue.turn:
            try:
                yield
            finally:
                self._progress.set()

    async def run_manual_step(self, order: Order, step: Step) -> None:
        """Run a step for an order, or for its oldest unanswered request. Raises StepError."""
        async with self._interrupt(order.entry.session):
            await self._wait_for_outcomes()
            requests = () if order.state.stage is Stage.PENDING else (order.entry, *order.changes)
            request = next((it for it in requests if not it.is_answered), None)
            run = self._open_run((request or order.entry).sender, request, [order], is_manual=True)
            await self._run_step(run, step)
            await self._wait_for_run(run)

    async def send(self, to: Address, step: Step) -> int:
        """Run a `send` step by hand, and return the number of its messages. Raises StepError.

        If a message has the ClOrdID of one of the session's orders or requests, it has the same effect on that order or
        request as if a rule had sent it.
        """
        async with self._interrupt(to.session):
            messages = self._open_run(to, None, ()).render(step)
            for message in messages:
                await self._wait_for_outcomes()
                cl_ord_id = Frame(b"", message).find(Tag.CL_ORD_ID).decode("latin-1")
                order = self.orders.find_sent(to, cl_ord_id)
                requests = () if order is None else (order.entry, *order.changes)
                request = next((it for it in requests if not it.is_answered and it.cl_ord_id == cl_ord_id), None)
                sender = to if order is None else (request or order.entry).sender
                run = self._open_run(sender, request, [order] if order else [], is_manual=True)
                await self._perform(run, step, [*run.send(message), WAIT])
            return len(messages)

    # --- the counterparty

    async def publish_for_house(self, records: Sequence[ReleaseRequest]) -> str:
        """Publish requests of the counterparty in one batch. Return the text of the first order's reject, if any."""
        published = self._publish_for_house(records)
        await self._wait_for_outcomes()
        rejects = (it.answer for it in published if isinstance(it.answer, OrderRejected))
        return next((format_request_reject(it.reject_reason, it.detail) for it in rejects), "")

    def _publish_for_house(self, records: Iterable[ReleaseRequest]) -> list[_Published]:
        published = [self._publish(record) for record in records]
        if published:
            self._last_house_step = self._published
        return published

    def _renew_quotes(self) -> None:
        """Restore the full size of quotes that have traded.

        This is skipped while a record for HOUSE is unfinished. That record may move a quote, and a renewal would undo
        it.
        """
        if self._tasks is not None and self._finished >= self._last_house_step:
            self._publish_for_house(self.orders.house.plan_renewals())


def _adapt_to_token(steps: Sequence[Step]) -> Sequence[Step]:
    """Adapt a rule's steps to a request from the member API.

    That API sends no response for a pending request, so `pending` becomes `silent`. A FIX-only step causes a reject.
    """
    for step in steps:
        if step.do in FIX_ONLY:  # if the step were skipped, the bot's test would pass without testing it
            return (Step(do="reject", text=f"the step {explain_fix_only(step.do)}; give its rule a `session`"),)
    return [Step(do="silent", after=step.after) if step.do == "pending" else step for step in steps]


def _explain_reject(reject: CommandRejected) -> StepError:
    if reject.reject_reason in (RejectReason.UNKNOWN_ORDER, RejectReason.ORDER_ENDED):
        return OrderEndedError("the order is not open")
    return StepError(format_request_reject(reject.reject_reason, from_wire_text(reject.detail)))
