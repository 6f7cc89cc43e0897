"""The matcher: reads a symbol partition's orders and requests and writes its trade tape.

This module decodes each record and passes it to a handler. Handlers validate, the Executor matches orders,
LiveOrders rests and ends them, and the TapeWriter collects the output. All state is in the Market.
"""

from collections.abc import Iterator, Mapping

from msgspec import structs

from exchange.decoding.decoder import Part
from exchange.matching.auctions import indicate
from exchange.matching.cl_ord_ids import ResolvedOrder, list_cl_ord_ids, resolve_order
from exchange.matching.executor import Executor
from exchange.matching.handlers.close_outs import CloseOutHandler
from exchange.matching.handlers.connections import ConnectionStateHandler
from exchange.matching.handlers.credit import CreditHandler
from exchange.matching.handlers.listings import ListingHandler
from exchange.matching.handlers.mass_requests import MassRequestHandler
from exchange.matching.handlers.operator_commands import AmendmentHandler, OperatorHandler
from exchange.matching.handlers.orders import OrderHandler, OrdersInScope
from exchange.matching.handlers.phases import PhaseHandler
from exchange.matching.handlers.scripts import ScriptHandler
from exchange.matching.handlers.stops import StopHandler
from exchange.matching.instrument import TradedInstrument
from exchange.matching.invariants import find_violation
from exchange.matching.live_orders import LiveOrders
from exchange.matching.market import Market, OrderSource
from exchange.matching.price_band import AWAITED
from exchange.matching.public_bands import publish_bands
from exchange.matching.shared_values import LARGE_ORDERS
from exchange.matching.snapshot import restore_market, snapshot_market
from exchange.matching.tape_writer import Activity, TapeWriter
from exchange.matching.volatility import restart_extensions
from exchange.records.amounts import pack_amount
from exchange.records.codec import encode, try_decode
from exchange.records.platform import epochs, projection, venue_time
from exchange.records.positions import Destination, Outputs
from exchange.records.trading import (
    clock,
    market_data,
    moved_orders,
    operator_commands,
    reference_data,
    scripts,
    trade_tape,
)
from exchange.records.trading.credit import CREDIT, BlockOrders
from exchange.records.trading.entities import Participant
from exchange.records.trading.moved_orders import ClOrdIdsMoved, LastPriceMoved, PositionsMoved
from exchange.records.trading.operator_commands import (
    AmendTrade,
    CloseOut,
    KillSwitchSet,
    ResetBudgets,
    SuspendBudgets,
    decode_operator_command,
)
from exchange.records.trading.order_entry import (
    GATEWAY_STREAMS,
    ORDER_STREAMS,
    CancelOrder,
    ChangeRequest,
    DisconnectCompleted,
    HeldRequest,
    InvalidOrder,
    InvalidRequest,
    MassCancel,
    MassRequest,
    MassStatusRequest,
    NewOrder,
    PossDupRequest,
    ReplaceOrder,
    ScopedStatusRequest,
    SessionConnected,
    SessionDisconnected,
    SessionRecord,
    StatusRequest,
    decode_gateway_alive,
    decode_order_stream,
    unwrap,
)
from exchange.records.trading.reference_data import (
    CalendarSet,
    InstrumentDelisted,
    InstrumentSet,
    LimitSet,
    ParticipantSet,
    ResultAnnounced,
    ResultWithdrawn,
    SafeModeSet,
    decode_reference_data,
)
from exchange.records.trading.reject_reasons import Reject, RejectReason
from exchange.runtime.times import UtcNs

VERSION = 19
"""The matcher's version.

Increment it when the matcher's output or snapshot bytes change (docs/internals/decoder-versions.md).
"""

_IGNORED_STREAMS = (trade_tape.STREAM, clock.HEARTBEAT_STREAM, market_data.STREAM, "streams")
_STREAMS_WITH_DEADLINES = (reference_data.STREAM, venue_time.STREAM)
"""The streams whose records can change a deadline: the day end, the schedule or an auction's end.

Operator commands can do so too, and are checked separately.
"""

_QUARANTINED = Reject(RejectReason.QUARANTINED)

_RareRequest = StatusRequest | InvalidOrder | InvalidRequest | MassCancel | MassStatusRequest | ScopedStatusRequest
_RareRecord = _RareRequest | HeldRequest | SessionConnected | SessionDisconnected | DisconnectCompleted


class Matcher:
    """The decoder of kind `matcher` for one symbol partition; see exchange.decoding.decoder.Decoder."""

    kind = "matcher"
    version = str(VERSION)

    def __init__(self, partition: str) -> None:
        self._partition = partition
        self._to_heartbeats = (partition, clock.HEARTBEAT_STREAM)
        self._market = market = Market()
        self._tape = tape = TapeWriter(partition, market.instruments, market.trades.window)
        live = LiveOrders(market, tape)
        executor = Executor(market, tape, live)
        self._credit = CreditHandler(market, tape, live, executor)
        self._stops = StopHandler(market, tape, live, executor, self._credit)
        self._orders = OrderHandler(market, tape, live, executor, self._stops, self._credit)
        self._mass_requests = MassRequestHandler(market, tape, live)
        self._connections = ConnectionStateHandler(market, tape, live)
        self._amendments = AmendmentHandler(partition, market, tape, live, self._credit)
        self._phases = PhaseHandler(market, tape, live, executor, self._stops)
        self._operator = OperatorHandler(market, tape, live, self._phases)
        self._close_outs = CloseOutHandler(partition, market, tape, executor, self._stops, self._credit)
        self._listings = ListingHandler(market, tape, live, self._credit, self._phases)
        self._scripts = ScriptHandler(market, tape, live, executor, self._orders, self._mass_requests, self._amendments)
        # A cache of each order stream's source, by stream name. It is derived data, so snapshots omit it.
        self._sources: dict[str, OrderSource] = {}

    @property
    def instruments(self) -> Mapping[str, TradedInstrument]:
        """The instruments by symbol, in creation order and including the delisted ones, for inspection."""
        return self._market.instruments

    @property
    def halted_symbols(self) -> list[str]:
        """The symbols of the halted instruments, for inspection."""
        return [symbol for symbol, each in self.instruments.items() if each.phase is trade_tape.TradingPhase.HALTED]

    @property
    def kill_switches(self) -> list[KillSwitchSet]:
        """The commands that activated the active kill switches, for inspection."""
        return list(self._market.kill_switches.values())

    @property
    def suspended_participants(self) -> list[str]:
        """The participants whose budgets are suspended, for inspection."""
        return [name for name, credit in self._market.credit.items() if credit.is_suspended]

    def export_cl_ord_ids(self, symbol: str) -> Iterator[ClOrdIdsMoved]:
        """Yield the ClOrdIDs that a delisted instrument takes along to its new partition.

        There is one record for each participant. Its size is not limited.
        """
        for participant, ids in self._market.participants.items():
            yield ClOrdIdsMoved(symbol, self._partition, participant, *list_cl_ord_ids(ids, symbol))

    def export_positions(self, symbol: str) -> PositionsMoved | None:
        """Return the positions that an instrument takes along to its new partition, or None if none are counted.

        The size of the record is not limited.
        """
        market = self._market
        if market.positions.since is None:
            return None
        quantities = {name: pack_amount(market.positions.find_own(symbol, name)) for name in market.participants}
        return PositionsMoved(symbol, self._partition, quantities, symbol not in market.positions.incomplete)

    def export_last_price(self, symbol: str) -> LastPriceMoved | None:
        """Return the prices that a delisted instrument takes along, or None if it has left under older rules."""
        instrument = self.instruments.get(symbol)
        if instrument is None or not (reference := instrument.reference).departures:
            return None
        _, price = self._market.find_last_trade(instrument)
        operator_price = reference.operator_price
        return LastPriceMoved(
            symbol=symbol,
            departures=reference.departures,
            assets=instrument.assets,
            price=None if price is None else pack_amount(price),
            reference_price=None if operator_price is None else pack_amount(operator_price * instrument.tick),
            awaits_trade=reference.confirmation is AWAITED,
        )

    @property
    def activity(self) -> Activity:
        """The counts of orders and trades since this matcher was created, for inspection."""
        return self._tape.activity

    @property
    def blocked_by_band(self) -> dict[str, int]:
        """The symbols in which the price band blocks trading, each with the number of participants it has rejected."""
        return self.activity.band_rejects.list_blocked(self.instruments, self._tape.now)

    def is_in_use(self, symbol: str) -> bool:
        """Return whether an instrument has an open order, or an open interest that is nonzero or unknown.

        Return False for an unknown symbol.
        """
        instrument, positions = self.instruments.get(symbol), self._market.positions
        return instrument is not None and (any(instrument.orders()) or positions.count_open_interest(symbol) != "0")

    def count_resting_orders(self) -> int:
        """Return the number of live orders. This is cheap, because it does not iterate over them."""
        return sum(len(ids.live) for ids in self._market.participants.values())

    def find_violation(self) -> str | None:
        """Describe the first invariant that the state breaks, if any. This reads every live order."""
        return find_violation(self._market)

    def reads(self, stream: str) -> bool:
        """Return whether the matcher reads a stream.

        It reads all except its own output, market data, projections and stream bindings.
        """
        return stream not in _IGNORED_STREAMS and not stream.startswith(projection.STREAMS)

    def apply(
        self, position: int, stream: str, stream_position: int, event_time: UtcNs, now: UtcNs, payload: bytes
    ) -> Outputs:
        """Return all the output of one input record. Unrelated streams produce none."""
        outputs = self._tape.begin(position, now)
        source = self._sources.get(stream) or self._find_source(stream)
        if source is None:
            if stream == clock.STREAM and payload == clock.TICK_PAYLOAD:
                self._on_tick(stream_position, now)
                publish_bands(self._market, self._tape)
                outputs.append(self._acknowledge_tick(stream_position, now))
            else:
                self._on_venue_record(stream, payload, now)
                if stream in _STREAMS_WITH_DEADLINES or operator_commands.is_command_stream(stream):
                    self._market.next_deadline = 0
                publish_bands(self._market, self._tape)
            return outputs
        if now >= self._market.next_deadline:
            self._phases.apply_deadlines()
        # The most frequent kinds come first. A `match` statement would be slower.
        record = try_decode(decode_order_stream, payload)
        if isinstance(record, NewOrder):
            self._orders.on_new_order(source, record, now - event_time)
        elif isinstance(record, CancelOrder):
            self._orders.on_cancel(source, record)
        elif isinstance(record, ReplaceOrder):
            self._orders.on_replace(source, record, now - event_time)
        elif isinstance(record, PossDupRequest):
            self._orders.on_poss_dup(source, record, now - event_time)
        elif record is None:
            self._tape.write_input_rejected(stream)
        else:
            self._on_rare_record(source, record, event_time)
        if self._market.changed_bands:
            publish_bands(self._market, self._tape)
        return outputs

    def reject_quarantined(
        self, position: int, stream: str, stream_position: int, event_time: UtcNs, now: UtcNs, payload: bytes
    ) -> Outputs:
        """Return the output for a quarantined record; see exchange.decoding.decoder.Decoder.

        The output starts with a reject. A record of the credit stream also suspends the budgets that it may affect,
        under the rule `suspends_budgets`. A clock tick still gets its heartbeat.
        """
        outputs = self._tape.begin(position, now)
        _write_quarantine_reject(self._market, self._tape, stream, payload)
        if stream == CREDIT and self._market.rules.suspends_budgets:
            for participant in self._credit.list_affected(payload):
                self._suspend(participant)
            publish_bands(self._market, self._tape)
        if stream == clock.STREAM and payload == clock.TICK_PAYLOAD:
            # Acknowledge the clock tick although it is quarantined. A replica that did not crash on this tick has
            # already published the heartbeat, and both replicas must produce the same stream.
            outputs.append(self._acknowledge_tick(stream_position, now))
        return outputs

    def snapshot(self) -> Iterator[Part]:
        """Yield the parts of a snapshot."""
        return snapshot_market(self._market)

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore the state from a snapshot. Raises ValueError if its format is unsupported."""
        restore_market(self._market, parts)

    def _on_tick(self, tick: int, now: UtcNs) -> None:
        self._market.is_large = self.count_resting_orders() >= LARGE_ORDERS
        self._phases.apply_deadlines()
        self._connections.on_tick(now)
        for participant, credit in self._market.credit.items():
            if credit.parked or credit.parked_stops:
                self._orders.release(participant, credit)
        for instrument in self._market.instruments.values():
            if instrument.must_run_stops:
                self._stops.run(instrument)
        for instrument in self._market.instruments.values():
            if instrument.auction is not None:
                indicate(instrument, self._tape)
        self._credit.on_tick()
        self._listings.on_tick()
        if self._market.scheduled_phase is not trade_tape.TradingPhase.CLOSED:
            self._market.id_aging.on_tick(tick, self._market.day.find_date(now), self._market.remembered_orders)

    def _on_rare_record(self, source: OrderSource, record: _RareRecord, event_time: UtcNs) -> None:
        """Dispatch a session's status requests, mass requests, invalid requests and connection states."""
        if isinstance(record, StatusRequest):
            self._orders.on_status(source, record)
        elif isinstance(record, InvalidOrder | InvalidRequest):
            self._orders.on_invalid(source, record)
        elif isinstance(record, MassCancel):
            self._mass_requests.on_cancel(source, record)
        elif isinstance(record, MassStatusRequest):
            self._mass_requests.on_status(source, record)
        elif isinstance(record, ScopedStatusRequest):
            scope = OrdersInScope(frozenset(record.accounts), frozenset(record.sessions))
            if isinstance(record.request, StatusRequest):
                self._orders.on_status(source, record.request, scope)
            else:
                self._mass_requests.on_status(source, record.request, scope)
        elif not isinstance(record, HeldRequest):
            self._connections.on_record(source, record, event_time)

    def _on_venue_record(self, stream: str, payload: bytes, now: UtcNs) -> None:
        """Dispatch any record other than a session's record or a clock tick, such as reference data or a command."""
        if stream == reference_data.STREAM:
            self._on_reference_data(payload, now)
        elif stream == moved_orders.STREAM:
            self._listings.on_moved_orders(payload)
        elif stream == CREDIT:
            self._on_credit_instruction(payload)
        elif operator_commands.is_command_stream(stream):
            self._on_command(stream, payload)
        elif stream == scripts.STREAM:
            self._on_script_step(payload)
        elif stream == venue_time.STREAM:
            self._on_venue_time(payload, now)
        elif stream == epochs.STREAM:
            if isinstance(try_decode(epochs.decode_epoch_record, payload), epochs.EpochBegan):
                self._market.connections.on_epoch_began()
                restart_extensions(self._market, now)
        elif stream.startswith(GATEWAY_STREAMS):
            if alive := try_decode(decode_gateway_alive, payload):
                self._market.connections.on_gateway_alive(stream.removeprefix(GATEWAY_STREAMS), alive.instance_id)
            else:
                self._tape.write_input_rejected(stream)
        elif stream.startswith(ORDER_STREAMS):  # an order stream whose name lacks a participant or session
            self._tape.write_input_rejected(stream)

    def _on_reference_data(self, payload: bytes, now: UtcNs) -> None:
        record = decode_reference_data(payload)
        if isinstance(record, InstrumentSet):
            self._listings.on_set(record)
        elif isinstance(record, InstrumentDelisted):
            self._listings.on_delisted(record)
        elif isinstance(record, ResultAnnounced):
            self._listings.on_announced(record)
        elif isinstance(record, ResultWithdrawn):
            self._listings.on_withdrawn(record)
        elif isinstance(record, LimitSet) and record.name == reference_data.REMEMBERED_TRADES:
            self._market.trades.window.set_limit(record.value)
        elif isinstance(record, CalendarSet):
            self._phases.on_schedule(record.schedule)
        elif isinstance(record, SafeModeSet):
            self._phases.set_safe_mode(record.active)
        self._market.apply_reference_data(record, now)
        if self._market.positions.since is None and self._market.rules.counts_positions:
            self._market.positions.start(self._tape.cause, self._market.instruments)
        if isinstance(record, ParticipantSet):
            self._on_participant(record.participant)

    def _on_credit_instruction(self, payload: bytes) -> None:
        self._apply_due_deadlines()
        if instruction := self._credit.on_instruction(payload):
            block = instruction if isinstance(instruction, BlockOrders) else None
            self._orders.release(instruction.account, self._market.credit[instruction.account], block)

    def _on_venue_time(self, payload: bytes, now: UtcNs) -> None:
        if step := venue_time.measure_step_back_ns(payload, now):
            self._market.day.set_back(now)
            self._market.connections.set_back(now)
            self._phases.set_back(step)

    def _on_command(self, stream: str, payload: bytes) -> None:
        command = decode_operator_command(payload)
        if command is None or (isinstance(command, CloseOut) and not self._market.rules.has_close_outs):
            self._tape.write_input_rejected(stream)
        elif isinstance(command, CloseOut):
            self._apply_due_deadlines()
            self._close_outs.on_command(command)
        elif isinstance(command, AmendTrade):
            self._amendments.on_command(command)
        elif isinstance(command, SuspendBudgets | ResetBudgets):
            self._on_budget_command(command)
        else:
            self._operator.on_command(command, stream == operator_commands.PENDING_STREAM)

    def _on_budget_command(self, command: SuspendBudgets | ResetBudgets) -> None:
        participant = command.participant
        if participant not in self._market.participants:
            self._tape.write_command_rejected(RejectReason.UNKNOWN_PARTICIPANT, participant)
        elif isinstance(command, SuspendBudgets):
            self._suspend(participant)
        else:
            if participant in self._market.credit:
                self._suspend(participant)  # cancel its orders first, because the reset empties the budgets
            self._credit.reset(participant)

    def _suspend(self, participant: str) -> None:
        self._orders.release(participant, self._credit.suspend(participant))

    def _on_script_step(self, payload: bytes) -> None:
        step = try_decode(scripts.decode_script_step, payload)
        if step is None:
            self._tape.write_input_rejected(scripts.STREAM)
            return
        self._apply_due_deadlines()
        self._scripts.on_step(step)

    def _on_participant(self, participant: Participant) -> None:
        if participant.name in self._market.credit:
            # This record may turn the credit check off, which executes parked orders. So first apply any expiry or
            # phase change that is due.
            self._phases.apply_deadlines()
        if ended := self._credit.on_participant(participant):
            self._orders.release(participant.name, ended)

    def _apply_due_deadlines(self) -> None:
        if self._tape.now >= self._market.next_deadline:
            self._phases.apply_deadlines()

    def _find_source(self, stream: str) -> OrderSource | None:
        source = self._market.find_source(stream)
        if source is not None and source.ids is not None:  # do not cache an unknown participant, which may be added
            self._sources[stream] = source
        return source

    def _acknowledge_tick(self, tick: int, now: UtcNs) -> tuple[Destination, bytes]:
        return self._to_heartbeats, encode(clock.MatcherHeartbeat(tick, now))


def _write_quarantine_reject(market: Market, tape: TapeWriter, stream: str, payload: bytes) -> None:
    """Reject a quarantined record without running its handler, which the record may crash.

    A member request gets its usual kind of reject, and an operator command gets a CommandRejected. Any other record
    gets an InputRejected, which has no recipient. So does a request that cannot be read or echoed.

    This function never raises, and changes no state.
    """
    if operator_commands.is_command_stream(stream):
        tape.write_command_rejected(RejectReason.QUARANTINED, "")
        return
    try:
        source = market.find_source(stream)
        rejected = source is not None and _reject_request(tape, source, unwrap(decode_order_stream(payload)))
    except Exception:  # this is a poison record, so any failure must be tolerated
        rejected = False
    if not rejected:
        tape.write_input_rejected(stream, RejectReason.QUARANTINED.name)


def _reject_request(tape: TapeWriter, source: OrderSource, request: SessionRecord) -> bool:
    """Write the response that rejects a request. Return False if no response can be written for this record."""
    if isinstance(request, NewOrder):
        # Do not echo the price or quantity, which could crash the readers of the reject too.
        attributes = request.attributes
        request = InvalidOrder(
            sequence_index=request.sequence_index,
            msg_seq_num=request.msg_seq_num,
            route=request.route,
            cl_ord_id=request.cl_ord_id,
            account=attributes.account,
            symbol=attributes.symbol,
            side=attributes.side,
            reject_reason=RejectReason.QUARANTINED,
            detail="",
        )
    if any(isinstance(field, str) and max(field, default="") > "\xff" for field in structs.astuple(request)):
        return False  # gateways write Latin-1, and could not echo other text
    match request:
        case InvalidOrder():
            tape.write_order_rejected(source, structs.replace(request, amounts=b""), _QUARANTINED)
        case ChangeRequest():
            tape.write_change_rejected(source, request, _try_resolve_order(source, request), _QUARANTINED)
        case StatusRequest():
            tape.write_status_unknown(source, request, RejectReason.QUARANTINED)
        case MassRequest():
            tape.write_mass_response(source, request, 0, _QUARANTINED)
        case _:
            return False
    return True


def _try_resolve_order(source: OrderSource, request: ChangeRequest) -> ResolvedOrder | None:
    try:
        return resolve_order(source.ids, request.orig_cl_ord_id, request.order_position)
    except Exception:  # a reject without the order's status is better than no reject
        return None
