"""Runs the rules of a sandbox: reads its clients' requests, and publishes each step as a record (decision 132)."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Protocol

from ordinal.exchange.matching.order_types import ACCEPTED
from ordinal.exchange.partitioners.user_partitioner import split_tape_record
from ordinal.exchange.records.codec import encode, try_decode
from ordinal.exchange.records.positions import End, Position, StreamEnd
from ordinal.exchange.records.trading import scripts, trade_tape
from ordinal.exchange.records.trading.entities import DEFAULT_SYMBOL_PARTITION
from ordinal.exchange.records.trading.ids import format_exec_id
from ordinal.exchange.records.trading.order_entry import (
    CancelOrder,
    HeldRequest,
    NewOrder,
    ReplaceOrder,
    StatusRequest,
    decode_order_stream,
)
from ordinal.exchange.records.trading.scripts import FillOrder, ReleaseRequest, ScriptStep, decode_script_step
from ordinal.exchange.records.trading.trade_tape import (
    CommandRejected,
    ConnectionStateReported,
    OrderRejected,
    OrderReport,
    RequestRejected,
    StatusReport,
    TapePayload,
    decode_tape,
)
from ordinal.exchange.streams.api import SEQUENCED, ReadRun, StreamClient
from ordinal.exchange.telemetry.log import logger
from ordinal.gateway.fix.dictionary.tags import Tag
from ordinal.gateway.messages.rejects import format_request_reject
from ordinal.sandbox.orders import ClientOrder, ClientOrders, Request
from ordinal.sandbox.rules import ACCEPT, FAULT_ACTIONS, Rules, Step
from ordinal.sandbox.script import OrderEndedError, Script, StepError, check_fill_quantity
from ordinal.sandbox.wire import MAX_REQUEST_BYTES, Field, parse_request

MAX_WAITING_SCRIPTS = 10_000
"""Maximum requests whose rules wait for a later step. A further order is rejected."""
_PARTITION = DEFAULT_SYMBOL_PARTITION
_INJECTED_REJECT = Step(do="reject", reason=11)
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


class RuleDriver:
    """Runs one step at a time, so that the same requests get the same answers.

    The steps of a request that have no delay all precede those of the next request.
    """

    def __init__(self, client: StreamClient, rules: Rules, sessions: Sessions) -> None:
        self.rules = rules
        self.orders = ClientOrders()
        self._client = client
        self._sessions = sessions
        self._writer = client.publication(_PARTITION, scripts.STREAM, None, from_end=True)
        self._subscription = client.subscribe(_PARTITION, self, SEQUENCED, Position(0))
        self._received: deque[Request | ClientOrder] = deque()
        """Requests, and the orders that a cancel on disconnect has missed."""
        self._waiting: set[asyncio.Task[None]] = set()
        self._turn = asyncio.Lock()
        self._progress = asyncio.Event()
        self._steps_read = 0
        self._last_step = self._last_cause = -1
        """The position of the last step read, and the cause of the last tape record."""
        self._answer: TapePayload | None = None
        """The last tape record that the last step has caused."""
        self._last_reports: dict[str, Field] = {}
        """By session, a field that identifies its latest report."""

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
                self._steps_read, self._last_step = self._steps_read + 1, position
                if isinstance(step := decode_script_step(payload), ReleaseRequest):
                    self.orders.on_release(position, step)
            elif run.stream.startswith("orders/"):
                held = try_decode(decode_order_stream, payload)
                if isinstance(held, HeldRequest):
                    self._received.append(self.orders.on_held(position, run.stream, held))

    def on_level(self, end: End) -> None:
        """See SubscriptionHandler."""
        self._progress.set()

    def _on_tape_record(self, record: TapePayload) -> None:
        self._last_cause = record.cause
        if record.cause == self._last_step:
            self._answer = record
        self.orders.on_tape_record(record)
        if isinstance(record, ConnectionStateReported):
            self._received += self.orders.on_connection_state(record)
        for report in split_tape_record(record):
            if isinstance(report, RequestRejected):
                self._last_reports[report.session] = Tag.CL_ORD_ID, report.cl_ord_id.encode("latin-1", "replace")
            elif isinstance(report, OrderReport | OrderRejected) and not isinstance(report, StatusReport):
                exec_id = format_exec_id(_PARTITION, report.cause, report.ordinal)
                self._last_reports[report.session] = Tag.EXEC_ID, exec_id.encode()

    async def _wait_until(self, is_reached: Callable[[], object]) -> None:
        while not is_reached():
            self._progress.clear()
            await self._progress.wait()

    def _has_outcomes(self) -> bool:
        return self._steps_read == self._writer.next and self._last_cause >= self._last_step

    async def publish(self, step: ScriptStep) -> TapePayload | None:
        """Publish a record, and return the last tape record that it has caused. The caller must have the turn."""
        self._answer = None
        self._writer.stage([encode(step)])
        await self._wait_until(self._has_outcomes)
        return self._answer

    # --- requests

    async def catch_up(self) -> None:
        """Read the log of an earlier run. Its unanswered requests then get the rules again."""
        await self._writer.wait_open()
        await self._read_to_end()
        self._last_reports.clear()  # no fault must wait for a report that the earlier run has sent

    async def wait_until_idle(self) -> None:
        """Wait until the requests that are sequenced now have had their steps without a delay."""
        await self._read_to_end()
        await self._wait_until(lambda: not self._received)
        async with self._turn:
            pass

    async def _read_to_end(self) -> None:
        end = (await self._client.state(_PARTITION, ())).end
        await self._wait_until(lambda: self._subscription.end >= end and self._has_outcomes())

    async def run(self) -> None:
        """Apply the rules to each request until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                await self._wait_until(lambda: self._received)
                request = self._received.popleft()
                if isinstance(request, ClientOrder):
                    await self._cancel_on_disconnect(request)
                    continue
                script = Script(request, request.order, self.rules.settings)
                async with self._turn:
                    for held in self.orders.list_held_for_mass_cancel(request):
                        await self.publish(script.release(held))
                    steps = () if request.is_answered else self._select_steps(request)
                    steps = await self._run_until_delay(script, request.session, steps)
                if steps:
                    task = tasks.create_task(self._run_later(script, request.session, steps))
                    self._waiting.add(task)
                    task.add_done_callback(self._waiting.discard)

    async def _cancel_on_disconnect(self, order: ClientOrder) -> None:
        async with self._turn:
            if order.is_open:
                script = Script(None, order, self.rules.settings)
                await self._run_until_delay(script, order.entry.session, (_CANCEL_ON_DISCONNECT,))

    def _select_steps(self, request: Request) -> Sequence[Step]:
        subject = request.subject
        is_order = isinstance(subject, NewOrder)
        if not isinstance(subject, NewOrder | CancelOrder | ReplaceOrder | StatusRequest):
            return (ACCEPT,)  # a mass request, or one that the venue rejects
        if is_order and self._sessions.count_order(request.session):
            return (_INJECTED_REJECT,)
        problem = ""
        if not request.message:
            problem = f"the message is longer than {MAX_REQUEST_BYTES} bytes"
        elif len(self._waiting) >= MAX_WAITING_SCRIPTS:
            problem = f"{MAX_WAITING_SCRIPTS} requests wait for a later step; send fewer, or shorten the delays"
        if problem:
            return (Step(do="reject", text=problem) if isinstance(subject, NewOrder | ReplaceOrder) else ACCEPT,)
        fields = parse_request(request.message)
        if request.order is not None and not is_order:
            fields = parse_request(request.order.entry.message) | fields
        return self.rules.select_steps(fields)

    async def _run_later(self, script: Script, session: str, steps: Sequence[Step]) -> None:
        while steps:
            await asyncio.sleep(float(steps[0].after))
            async with self._turn:
                steps = await self._run_until_delay(script, session, steps, has_waited=True)

    async def _run_until_delay(
        self, script: Script, session: str, steps: Sequence[Step], has_waited: bool = False
    ) -> Sequence[Step]:
        """Run the steps that are due, and return the rest. A step that fails ends its script."""
        for index, step in enumerate(steps):
            if float(step.after) and not (has_waited and index == 0):
                return steps[index:]
            try:
                await self._run_step(script, session, step)
            except StepError as error:
                self._sessions.add_event(session, f"the rule ends at its step {step.do}: {error}")
                if not isinstance(error, OrderEndedError):
                    log.warning("step failed", session=session, step=step.do, reason=str(error))
                if script.request is not None and not script.request.is_answered:
                    await self._run_step(script, session, ACCEPT)  # the venue answers, such as that it is too late
                break
        return ()

    async def _run_step(self, script: Script, session: str, step: Step) -> None:
        if step.do in FAULT_ACTIONS:
            await self._sessions.inject(session, step, self._last_reports.pop(session, None))
            return
        for record in script.plan(step):
            if isinstance(record, FillOrder):
                assert script.order is not None
                if (phase := self.orders.get_phase(script.order)) not in ACCEPTED:
                    raise StepError(f"the instrument is {phase.name.lower()}; it can be filled only while it trades")
            if isinstance(answer := await self.publish(record), CommandRejected):
                raise StepError(format_request_reject(answer.reject_reason, answer.detail))

    # --- manual control

    async def run_manual_step(self, order: ClientOrder, step: Step) -> None:
        """Run a step for an order, or for its oldest unanswered request. Raises StepError."""
        async with self._turn:
            requests = (order.entry, *order.changes) if order.is_acknowledged else ()
            script = Script(next((it for it in requests if not it.is_answered), None), order, self.rules.settings)
            check_fill_quantity(order, step)
            await self._run_step(script, order.entry.session, step)

    async def enter_order(self, order: NewOrder) -> str:
        """Enter an order of the counterparty in the real book. Return the text of its reject, or an empty string."""
        name = scripts.COUNTERPARTY
        async with self._turn:
            answer = await self.publish(ReleaseRequest(name, None, b"", None, name, None, order))
        return format_request_reject(answer.reject_reason, answer.detail) if isinstance(answer, OrderRejected) else ""
