"""The matcher: reads a symbol partition's orders and requests and writes its trade tape.

Orders match in price-time priority and trade at the resting order's price. One `apply` call returns all the output of
one input record: the acceptance or replacement, then the trades, then the cancel of any remainder that may not rest.
The full rules are in docs/members/rules.md.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from exchange.decoding.snapshot import Part
from exchange.records.codec import MAX_INT, decode, encode, encode_with_notional
from exchange.records.kinds import Kind
from exchange.records.platform import epochs, projection
from exchange.records.record import Destination, Draft, Outputs, Record
from exchange.records.trading import clock, heartbeat, operator_commands, reference_data, trade_tape
from exchange.records.trading.cancel_reasons import CancelReason
from exchange.records.trading.connection_state import (
    GATEWAY_STREAMS,
    DisconnectCompleted,
    SessionConnected,
    SessionDisconnected,
)
from exchange.records.trading.operator_commands import (
    CancelOnBehalf,
    InstrumentHalted,
    InstrumentResumed,
    decode_operator_command,
)
from exchange.records.trading.order_entry import NO_ORDER, PossDupRequest
from exchange.records.trading.reference_data import (
    AccountAdded,
    DayEndSet,
    InstrumentAdded,
    LimitSet,
    ParticipantAdded,
    decode_reference_data,
)
from exchange.records.trading.reject_reasons import ADMISSION_REJECTS, RejectReason
from exchange.records.trading.routes import split_route
from exchange.symbol_partition.book.instrument import Instrument
from exchange.symbol_partition.book.order_attributes import (
    ACCOUNT,
    CL_ORD_ID,
    ORDER_POSITION,
    ORDER_TYPE,
    PARTICIPANT,
    PRICE,
    QUANTITY,
    SESSION,
    SIDE,
    TIME_IN_FORCE,
    OrderAttributes,
    replaced,
)
from exchange.symbol_partition.book.order_book import BookSide, Order
from exchange.symbol_partition.matching import tape_payloads
from exchange.symbol_partition.matching.accounts import Accounts
from exchange.symbol_partition.matching.cl_ord_ids import REMEMBERED_ORDERS, ClOrdIds
from exchange.symbol_partition.matching.connection_tracker import ConnectionTracker, Disconnect
from exchange.symbol_partition.matching.live_orders import select_disconnected_orders, select_orders, sort_for_reporting
from exchange.symbol_partition.matching.order_lookup import ResolvedOrder, resolve_live_order, resolve_order
from exchange.symbol_partition.matching.order_routes import OrderRoutes
from exchange.symbol_partition.matching.poss_dup import NEW_ORDER_KINDS, decode_poss_dup_request, is_stale
from exchange.symbol_partition.matching.quarantined_requests import encode_quarantine_reject
from exchange.symbol_partition.matching.reject_details import describe_limit, describe_mismatch
from exchange.symbol_partition.matching.scoped_requests import OrdersInScope, decode_scoped_request
from exchange.symbol_partition.matching.tape_payloads import UNSOLICITED, Cause, OrderSource, Requester
from exchange.symbol_partition.matching.trading_day import TradingDay
from exchange.symbol_partition.order_rules import (
    FILL_OR_KILL,
    GOOD_TILL_CANCEL,
    LIMIT,
    MARKET,
    decode_connection_record,
    decode_gateway_alive,
    decode_input,
    is_cancel_order,
    is_invalid_order,
    is_invalid_request,
    is_mass_request,
    is_new_order,
    is_replace_order,
    is_status_request,
    validate_market_state,
    validate_order_attributes,
    validate_replace_attributes,
)

VERSION = 1
"""Increment when the output or snapshot bytes of the matcher change (docs/internals/decoder-versions.md)."""


# Plain ints in module globals, for speed: kinds are compared and encoded for every record.
_NEW_ORDER = int(Kind.NEW_ORDER)
_CANCEL_ORDER = int(Kind.CANCEL_ORDER)
_REPLACE_ORDER = int(Kind.REPLACE_ORDER)
_STATUS_REQUEST = int(Kind.STATUS_REQUEST)
_ORDER_ACCEPTED = int(Kind.ORDER_ACCEPTED)
_TRADE = int(Kind.TRADE)
_TAPE = trade_tape.STREAM

_REJECTED_REQUESTS = {
    int(Kind.INVALID_CANCEL): Kind.CANCEL_REJECTED,
    int(Kind.INVALID_REPLACE): Kind.REPLACE_REJECTED,
}

_IGNORED_STREAMS = (_TAPE, heartbeat.STREAM, "streams")
_ORDER_STREAMS = "orders/"
_MASS_REQUESTS = (int(Kind.MASS_CANCEL), int(Kind.MASS_STATUS_REQUEST))
_CL_ORD_ID_NOT_CONSUMED = ADMISSION_REJECTS | {RejectReason.DUPLICATE_CL_ORD_ID}
"""Reject reasons that do not consume the request's ClOrdID."""
_SNAPSHOT_FORMAT = 8
_MILLISECOND = 1_000_000
_STATE = "state"


class Matcher:
    """The decoder of kind `matcher` for one symbol partition; see exchange.decoding.decoder.Decoder."""

    kind = "matcher"
    version = str(VERSION)

    def __init__(self, partition: str) -> None:
        self._to_tape = (partition, _TAPE)
        self._to_heartbeats = (partition, heartbeat.STREAM)
        self._stall_timeout_ns = MAX_INT
        self.instruments: dict[str, Instrument] = {}
        """Instruments by symbol, in creation order. Read-only for callers."""
        self._participants: dict[str, ClOrdIds] = {}
        self._accounts = Accounts()
        self._remembered_orders = REMEMBERED_ORDERS
        self._day = TradingDay()
        self._connections = ConnectionTracker()
        self._routes = OrderRoutes()
        # A cache keyed by stream name. It is derived data, so snapshots omit it.
        self._sources: dict[str, OrderSource] = {}

    def reads(self, stream: str) -> bool:
        """Return True except for the matcher's own output, projections and stream bindings."""
        return stream not in _IGNORED_STREAMS and not stream.startswith(projection.STREAMS)

    def apply(self, record: Record) -> Sequence[Draft]:
        """Return the output of one input record. Reference data and unrelated streams produce none."""
        return [Draft(*destination, payload) for destination, payload in self.outputs(*record)]

    def outputs(
        self, position: int, stream: str, stream_position: int, event_time: int, now: int, payload: bytes
    ) -> Outputs:
        """Process one record, passed as separate fields; see exchange.decoding.decoder.Decoder."""
        source = self._sources.get(stream)
        if source is None:
            if not stream.startswith(_ORDER_STREAMS):
                outputs = self._on_venue_record(position, now, stream, payload)
                if outputs and self._routes.live:
                    outputs = self._routes.add(outputs, position, ())
                if stream == clock.STREAM and payload == clock.TICK_PAYLOAD:
                    return (*outputs, self._acknowledge_tick(stream_position, now))
                return outputs
            source = self._find_source(stream)
            if source is None:
                return self._tape_output(tape_payloads.input_rejected(Cause(position, now), stream))
        fields = decode_input(payload)
        route = b""
        if type(fields[-1]) is bytes:
            fields, route = split_route(fields)
            if route:
                self._routes.live[position] = route
                self._routes.participants.add(source.participant)
        kind = fields[0]
        if now - event_time > self._stall_timeout_ns and _is_order_or_replace(fields):
            outputs = self._reject_late(Cause(position, now), event_time, source, fields)
        elif kind == _NEW_ORDER and is_new_order(fields):
            outputs = self._on_new_order(position, now, source, fields)
        elif kind == _CANCEL_ORDER and is_cancel_order(fields):
            outputs = self._on_cancel(position, now, source, fields)
        elif kind == _REPLACE_ORDER and is_replace_order(fields):
            outputs = self._on_replace(position, now, source, fields)
        elif kind == _STATUS_REQUEST and is_status_request(fields):
            outputs = self._on_status_request(Cause(position, now), source, fields)
        else:
            outputs = self._on_infrequent_record(Cause(position, now), event_time, stream, source, fields)
        if route or (self._routes.live and kind != _NEW_ORDER and source.participant in self._routes.participants):
            return self._routes.add(outputs, position, () if source.ids is None else source.ids.live_positions)
        return outputs

    def reject_quarantined(
        self, position: int, stream: str, stream_position: int, event_time: int, now: int, payload: bytes
    ) -> Outputs:
        """Return the reject for a quarantined record; see exchange.decoding.decoder.Decoder."""
        outputs = self._tape_output(encode_quarantine_reject(Cause(position, now), stream, payload, self._participants))
        if stream == clock.STREAM and payload == clock.TICK_PAYLOAD:
            # A replica that did not crash on this tick has already published the heartbeat.
            return (*outputs, self._acknowledge_tick(stream_position, now))
        return outputs

    # Inputs other than members' requests

    def _on_venue_record(self, position: int, now: int, stream: str, payload: bytes) -> Outputs:
        """Handle reference data, clock ticks, operator commands, epochs and gateway heartbeats."""
        if stream == clock.STREAM:
            return self._on_tick(Cause(position, now)) if payload == clock.TICK_PAYLOAD else ()
        if stream == operator_commands.STREAM:
            return self._optional_tape_output(self._apply_operator_command(Cause(position, now), payload))
        if stream == reference_data.STREAM:
            self._on_reference_data(payload, now)
        elif stream == epochs.STREAM:
            if decode_input(payload)[0] == Kind.EPOCH_BEGAN:
                self._connections.on_epoch_began()
        elif stream.startswith(GATEWAY_STREAMS):
            alive = decode_gateway_alive(payload)
            if alive is None:
                return self._tape_output(tape_payloads.input_rejected(Cause(position, now), stream))
            self._connections.on_gateway_alive(stream.removeprefix(GATEWAY_STREAMS), alive.instance_id)
        return ()

    def _on_tick(self, cause: Cause) -> Outputs:
        """Handle a clock tick, which may end the trading day or a disconnected session's grace period."""
        outputs: list[tuple[Destination, bytes]] = []
        if self._day.roll_over(cause.now):
            outputs = self._expire(cause)
            self._restate(cause, outputs)
        disconnects = self._connections.tick(cause.now)
        if disconnects:
            self._cancel_disconnected(cause, disconnects, outputs)
        return outputs

    def _acknowledge_tick(self, tick: int, now: int) -> tuple[Destination, bytes]:
        return self._to_heartbeats, encode(heartbeat.MatcherHeartbeat(Kind.MATCHER_HEARTBEAT, tick, now))

    def _on_reference_data(self, payload: bytes, now: int) -> None:
        added = decode_reference_data(payload)
        if isinstance(added, InstrumentAdded):
            if added.symbol not in self.instruments:
                self.instruments[added.symbol] = Instrument(
                    added.symbol, added.units, added.max_order_qty, added.options.price_band_bps
                )
        elif isinstance(added, ParticipantAdded):
            if added.participant not in self._participants:
                self._participants[added.participant] = ClOrdIds()
        elif isinstance(added, AccountAdded):
            self._accounts.add(added.account, added.participant)
        elif isinstance(added, DayEndSet):
            self._day.set(added.time_of_day, now)
        elif isinstance(added, LimitSet) and added.name == "remembered_orders":
            self._remembered_orders = added.value
        elif isinstance(added, LimitSet) and added.name == reference_data.STALL_TIMEOUT_MS:
            self._stall_timeout_ns = min(added.value * _MILLISECOND, MAX_INT)

    def _apply_operator_command(self, cause: Cause, payload: bytes) -> bytes | None:
        """Apply an operator command. Return its tape record, or None if the command is not for the matcher."""
        command = decode_operator_command(payload)
        if command is None:
            return tape_payloads.input_rejected(cause, operator_commands.STREAM)
        if isinstance(command, InstrumentHalted | InstrumentResumed):
            return self._set_halted(cause, command.symbol, isinstance(command, InstrumentHalted))
        if isinstance(command, CancelOnBehalf):
            return self._cancel_on_behalf(cause, command.order_position)
        return None

    def _set_halted(self, cause: Cause, symbol: str, halted: bool) -> bytes:
        instrument = self.instruments.get(symbol)
        if instrument is None:
            return tape_payloads.command_rejected(cause, RejectReason.UNKNOWN_SYMBOL, symbol)
        if instrument.halted == halted:
            state = "is halted already" if halted else "is not halted"
            return tape_payloads.command_rejected(cause, RejectReason.NOTHING_TO_DO, f"{symbol} {state}")
        instrument.halted = halted
        if not halted:
            # Otherwise one outlier trade would block orders at the true price (docs/members/rules.md, halts).
            instrument.lift_band()
        return tape_payloads.instrument_state_changed(cause, symbol, halted)

    def _cancel_on_behalf(self, cause: Cause, order_position: int) -> bytes:
        reject_reason = RejectReason.UNKNOWN_ORDER
        for ids in self._participants.values():
            order = ids.live_positions.get(order_position)
            if order is not None:
                order.level.side.remove(order)
                instrument = self.instruments[order.level.side.symbol]
                return self._retire_canceled(cause, UNSOLICITED, instrument, order, CancelReason.OPERATOR)
            if ids.find_terminal_record(order_position) is not None:
                reject_reason = RejectReason.ORDER_ENDED
        return tape_payloads.command_rejected(cause, reject_reason, str(order_position))

    def _expire(self, cause: Cause) -> list[tuple[Destination, bytes]]:
        """Expire all Day orders: by instrument, bids before asks, in price-time priority."""
        outputs: list[tuple[Destination, bytes]] = []
        for instrument in self.instruments.values():
            for side in (instrument.book.bids, instrument.book.asks):
                day_orders = [order for order in side.orders() if order.attributes[TIME_IN_FORCE] < GOOD_TILL_CANCEL]
                for order in day_orders:
                    side.remove(order)
                    attributes = order.attributes
                    payload = tape_payloads.expired(cause, len(outputs), instrument.symbol, instrument.units, order)
                    order.owner.retire(
                        attributes[CL_ORD_ID], attributes[ORDER_POSITION], payload, self._remembered_orders
                    )
                    outputs.append((self._to_tape, payload))
        return outputs

    def _restate(self, cause: Cause, outputs: list[tuple[Destination, bytes]]) -> None:
        """Append a restatement of each remaining (GTC) order to `outputs`, in the same order as `_expire`."""
        for instrument in self.instruments.values():
            for side in (instrument.book.bids, instrument.book.asks):
                for order in side.orders():
                    payload = tape_payloads.restated(cause, len(outputs), instrument.symbol, instrument.units, order)
                    outputs.append((self._to_tape, payload))

    def _find_source(self, stream: str) -> OrderSource | None:
        """Parse a stream name of the form `orders/<participant>/<session>`. Return None for any other form."""
        parts = stream.split("/")
        if len(parts) != 3 or not parts[1] or not parts[2]:
            return None
        _, participant, session = parts
        source = OrderSource(participant, session, self._participants.get(participant))
        if source.ids is not None:
            self._sources[stream] = source
        return source

    # Orders

    def _on_new_order(self, position: int, now: int, source: OrderSource, fields: tuple[Any, ...]) -> Outputs:
        """Validate a NewOrder, match it, and rest or cancel the remainder."""
        (
            _, sequence_index, msg_seq_num, cl_ord_id, account, symbol, side, order_type, time_in_force, quantity,
            price,
        ) = fields  # fmt: skip
        participant, session, ids = source
        if ids is None:
            return self._reject(Cause(position, now), source, fields, RejectReason.UNKNOWN_PARTICIPANT)
        if ids.is_used(cl_ord_id):
            return self._reject(Cause(position, now), source, fields, RejectReason.DUPLICATE_CL_ORD_ID)
        instrument = self.instruments.get(symbol)
        if instrument is None:
            return self._reject(Cause(position, now), source, fields, RejectReason.UNKNOWN_SYMBOL)
        if order_type == MARKET:
            price = None
        reject_reason = validate_order_attributes(order_type, time_in_force, price, quantity, instrument)
        if reject_reason is None and self._accounts.owners and not self._accounts.allows(participant, account):
            reject_reason = RejectReason.UNKNOWN_ACCOUNT
        if reject_reason is None and (instrument.halted or instrument.price_band is not None):
            reject_reason = validate_market_state(price, instrument)
        if reject_reason is not None:
            is_account = reject_reason is RejectReason.UNKNOWN_ACCOUNT
            detail = account if is_account else describe_limit(reject_reason, instrument, quantity, price)
            return self._reject(Cause(position, now), source, fields, reject_reason, detail)
        # Field order must match OrderAccepted and TradeHalf respectively.
        accepted = (
            _ORDER_ACCEPTED, position, 0, now, participant, session, sequence_index, msg_seq_num, position, cl_ord_id,
            account, symbol, instrument.units, side, order_type, time_in_force, quantity, price,
        )  # fmt: skip
        attributes = (
            participant, session, position, cl_ord_id, account, side, order_type, time_in_force, quantity, price,
        )  # fmt: skip
        outputs = [(self._to_tape, encode(accepted))]
        own, opposite = instrument.sides[side]
        if time_in_force == FILL_OR_KILL and not opposite.can_fill(price, quantity):
            fills: Sequence[tuple[Order, int]] = ()
        else:
            fills = opposite.match(price, quantity)
        if fills:
            leaves, notional = self._record_trades(position, now, instrument, attributes, quantity, 0, fills, outputs)
        else:
            leaves, notional = quantity, 0
        if leaves and order_type == LIMIT and time_in_force <= GOOD_TILL_CANCEL:
            order = Order(price, leaves, notional, attributes, ids)
            own.add(order)
            ids.add_live(cl_ord_id, position, order)
        elif leaves:
            order = Order(price or 0, leaves, notional, attributes, ids)
            self._cancel_remainder(Cause(position, now), instrument, order, outputs)
        else:
            ids.remember(cl_ord_id, position, outputs[-1][1], self._remembered_orders)
        return outputs

    def _record_trades(
        self,
        position: int,
        now: int,
        instrument: Instrument,
        attributes: OrderAttributes,
        leaves: int,
        notional: int,
        fills: Sequence[tuple[Order, int]],
        outputs: list[tuple[Destination, bytes]],
    ) -> tuple[int, int]:
        """Append a Trade for each fill and retire the makers that are completely filled.

        Takes the taker's `leaves` and `notional` before the fills and returns their values afterwards.
        """
        to_tape, routes = self._to_tape, self._routes
        symbol = instrument.symbol
        units = instrument.units
        quantity = attributes[QUANTITY]
        price = 0
        for number, (maker, lots) in enumerate(fills, 1):
            price = maker.price
            leaves -= lots
            notional += price * lots
            maker_attributes = maker.attributes
            maker_leaves = maker.leaves
            # Field order must match Trade and TradeHalf.
            trade = (
                _TRADE, position, 2 * number - 1, now, number, symbol, units, price, lots,
                (*maker_attributes, maker_attributes[QUANTITY] - maker_leaves, maker_leaves, maker.notional),
                (*attributes, quantity - leaves, leaves, notional),
            )  # fmt: skip
            payload = encode_with_notional(trade)
            outputs.append((to_tape, routes.trade(trade, payload) if routes.live else payload))
            if not maker_leaves:
                maker.owner.retire(
                    maker_attributes[CL_ORD_ID], maker_attributes[ORDER_POSITION], payload, self._remembered_orders
                )
        if instrument.price_band is not None:
            instrument.move_band(price)
        return leaves, notional

    def _cancel_remainder(
        self, cause: Cause, instrument: Instrument, order: Order, outputs: list[tuple[Destination, bytes]]
    ) -> None:
        """Cancel the unfilled remainder of a market, IOC or FOK order."""
        attributes = order.attributes
        if attributes[TIME_IN_FORCE] == FILL_OR_KILL:
            reason = CancelReason.FILL_OR_KILL
        elif attributes[ORDER_TYPE] == MARKET:
            reason = CancelReason.MARKET_REMAINDER
        else:
            reason = CancelReason.IMMEDIATE_REMAINDER
        ordinal = 2 * len(outputs) - 1  # follows one report for the acceptance and two for each trade
        payload = tape_payloads.canceled(
            cause, ordinal, UNSOLICITED, instrument.symbol, instrument.units, order, reason
        )
        outputs.append((self._to_tape, payload))
        order.owner.remember(attributes[CL_ORD_ID], cause.position, payload, self._remembered_orders)

    def _reject(
        self, cause: Cause, source: OrderSource, fields: tuple[Any, ...], reject_reason: RejectReason, detail: str = ""
    ) -> Outputs:
        """Reject a NewOrder or an InvalidOrder, which have the same leading fields."""
        if source.ids is not None and reject_reason not in _CL_ORD_ID_NOT_CONSUMED:
            source.ids.remember(fields[3], NO_ORDER, None, self._remembered_orders)
        instrument = self.instruments.get(fields[5]) if fields[0] == _NEW_ORDER else None
        units = None if instrument is None else instrument.units
        return self._tape_output(tape_payloads.order_rejected(cause, source, fields, units, reject_reason, detail))

    # Cancel, replace and status requests

    def _on_cancel(self, position: int, now: int, source: OrderSource, fields: tuple[Any, ...]) -> Outputs:
        """Handle a CancelOrder: remove the order from the book, or reject the request."""
        _, sequence_index, msg_seq_num, cl_ord_id, orig_cl_ord_id, order_position, symbol, side = fields
        cause = Cause(position, now)
        ids = source.ids
        target = None if ids is None else resolve_order(ids, orig_cl_ord_id, order_position)
        reject_reason = _validate_request(source, cl_ord_id) or _validate_target(target, symbol, side)
        if reject_reason is not None:
            detail = describe_mismatch(reject_reason, target)
            return self._reject_request(Kind.CANCEL_REJECTED, cause, source, fields, target, reject_reason, detail)
        assert ids is not None and target is not None and target.order is not None
        order = target.order
        order.level.side.remove(order)
        ids.remember(cl_ord_id, target.position, None, self._remembered_orders)
        instrument = self.instruments[symbol]
        requester = (source.session, sequence_index, msg_seq_num, cl_ord_id)
        return self._tape_output(self._retire_canceled(cause, requester, instrument, order, CancelReason.REQUESTED))

    def _retire_canceled(
        self,
        cause: Cause,
        requester: Requester,
        instrument: Instrument,
        order: Order,
        reason: CancelReason,
        ordinal: int = 0,
    ) -> bytes:
        """Retire an order that was removed from the book, and return its OrderCanceled."""
        payload = tape_payloads.canceled(cause, ordinal, requester, instrument.symbol, instrument.units, order, reason)
        attributes = order.attributes
        order.owner.retire(attributes[CL_ORD_ID], attributes[ORDER_POSITION], payload, self._remembered_orders)
        return payload

    def _on_replace(self, position: int, now: int, source: OrderSource, fields: tuple[Any, ...]) -> Outputs:
        """Handle a ReplaceOrder: amend the order, with or without loss of time priority, or reject the request."""
        cl_ord_id, orig_cl_ord_id, order_position = fields[3:6]
        symbol, side, _, time_in_force, quantity, price = fields[7:]
        cause = Cause(position, now)
        target = None if source.ids is None else resolve_order(source.ids, orig_cl_ord_id, order_position)
        reject_reason = self._validate_replacement(source, fields, target)
        if reject_reason is not None:
            detail = describe_mismatch(reject_reason, target)
            if not detail and symbol in self.instruments:
                detail = describe_limit(reject_reason, self.instruments[symbol], quantity, price)
            return self._reject_request(Kind.REPLACE_REJECTED, cause, source, fields, target, reject_reason, detail)
        assert target is not None and target.order is not None
        instrument = self.instruments[symbol]
        quantity, price = _default_omitted(target, quantity, price)
        loses_priority = _loses_priority(target, quantity, price)
        if time_in_force is None:
            time_in_force = target.attributes[TIME_IN_FORCE]
        # Fills cannot be undone, so the new total is at least CumQty (docs/members/rules.md, replacing).
        attributes = replaced(
            target.attributes, cl_ord_id, side, time_in_force, max(quantity, target.cumulative), price
        )
        payload = tape_payloads.replaced(
            cause, source, fields, instrument.units, target, attributes, not loses_priority
        )
        outputs = [(self._to_tape, payload)]
        target.order.owner.supersede(
            target.attributes[CL_ORD_ID], cl_ord_id, target.position, target.order, self._remembered_orders
        )
        if source.session == attributes[SESSION] and self._routes.live:
            self._routes.replace(target.position, position)
        if loses_priority:
            self._reenter(cause, instrument, target, attributes, outputs)
        else:
            self._amend_in_place(target, attributes, payload)
        return outputs

    def _validate_replacement(
        self, source: OrderSource, fields: tuple[Any, ...], target: ResolvedOrder | None
    ) -> RejectReason | None:
        account, symbol, side, order_type, time_in_force, quantity, price = fields[6:]
        reject_reason = _validate_request(source, fields[3])
        instrument = self.instruments.get(symbol)
        if reject_reason is None and instrument is not None:
            reject_reason = validate_replace_attributes(order_type, time_in_force, price, quantity, instrument)
        reject_reason = reject_reason or _validate_target(target, symbol, side, account)
        if reject_reason is not None:
            return reject_reason
        assert target is not None and instrument is not None
        quantity, price = _default_omitted(target, quantity, price)
        # A replace that keeps time priority adds nothing to the book, so halts and price bands do not apply.
        return validate_market_state(price, instrument) if _loses_priority(target, quantity, price) else None

    def _amend_in_place(self, target: ResolvedOrder, attributes: OrderAttributes, payload: bytes) -> None:
        """Amend an order in place. Remove it from the book if the new quantity is already filled.

        `payload` is its OrderReplaced.
        """
        order = target.order
        assert order is not None
        lots = target.attributes[QUANTITY] - attributes[QUANTITY]
        if lots < order.leaves:
            order.attributes = attributes
            order.level.side.reduce(order, lots)
        else:
            order.level.side.remove(order)
            order.owner.retire(attributes[CL_ORD_ID], target.position, payload, self._remembered_orders)

    def _reenter(
        self,
        cause: Cause,
        instrument: Instrument,
        target: ResolvedOrder,
        attributes: OrderAttributes,
        outputs: list[tuple[Destination, bytes]],
    ) -> None:
        """Match a replaced order that lost time priority like a new order, keeping its earlier fills."""
        order = target.order
        assert order is not None
        order.level.side.remove(order)
        own, opposite = instrument.sides[attributes[SIDE]]
        leaves = attributes[QUANTITY] - target.cumulative
        notional = target.notional
        fills = opposite.match(attributes[PRICE], leaves)
        if fills:
            leaves, notional = self._record_trades(*cause, instrument, attributes, leaves, notional, fills, outputs)
        if leaves:
            order.attributes, order.price, order.leaves, order.notional = (
                attributes,
                attributes[PRICE],
                leaves,
                notional,
            )
            own.add(order)
        else:
            order.owner.retire(attributes[CL_ORD_ID], target.position, outputs[-1][1], self._remembered_orders)

    def _on_status_request(
        self, cause: Cause, source: OrderSource, fields: tuple[Any, ...], scope: OrdersInScope | None = None
    ) -> Outputs:
        """Handle a StatusRequest: report the order's current status. No state changes and no ClOrdID is consumed.

        An order outside a drop-copy session's `scope` is reported as unknown.
        """
        _, _, _, _, cl_ord_id, order_position, symbol, side = fields
        by_order_id = order_position is not None  # OrderID is sufficient: the request's symbol and side are ignored
        if source.ids is None:
            reject_reason = RejectReason.UNKNOWN_PARTICIPANT
        elif symbol not in self.instruments and not by_order_id:
            reject_reason = RejectReason.UNKNOWN_SYMBOL
        else:
            target = resolve_order(source.ids, cl_ord_id, order_position)
            if target is None or not (scope is None or scope.includes(target.attributes)):
                reject_reason = RejectReason.UNKNOWN_ORDER
            elif not target.matches(symbol, side) and not by_order_id:
                reject_reason = RejectReason.ORDER_MISMATCH
            else:
                units = self.instruments[target.symbol].units
                return self._tape_output(tape_payloads.status(cause, source, fields, units, target))
        return self._tape_output(tape_payloads.status_unknown(cause, source, fields, reject_reason))

    def _reject_request(
        self,
        kind: Kind,
        cause: Cause,
        source: OrderSource,
        fields: tuple[Any, ...],
        target: ResolvedOrder | None,
        reject_reason: RejectReason,
        detail: str = "",
    ) -> Outputs:
        """Reject a cancel or replace. For most reasons this still consumes its ClOrdID."""
        if source.ids is not None and reject_reason not in _CL_ORD_ID_NOT_CONSUMED:
            source.ids.remember(fields[3], NO_ORDER, None, self._remembered_orders)
        payload = tape_payloads.request_rejected(kind, cause, source, fields, target, reject_reason, detail)
        return self._tape_output(payload)

    # Mass requests and cancel on disconnect

    def _on_mass_request(
        self, cause: Cause, source: OrderSource, fields: tuple[Any, ...], scope: OrdersInScope | None = None
    ) -> Outputs:
        """Handle a MassCancel or MassStatusRequest: cancel or list the matching live orders, then report the count.

        `scope` restricts the request to the orders visible to a drop-copy session.
        """
        kind, sequence_index, msg_seq_num, request_id, _, symbol, side, whole_participant = fields[:8]
        cancels = kind == Kind.MASS_CANCEL
        reject_reason, detail = self._validate_mass_request(source, fields)
        ids = source.ids
        if cancels and ids is not None and reject_reason not in _CL_ORD_ID_NOT_CONSUMED:
            ids.remember(request_id, NO_ORDER, None, self._remembered_orders)
        outputs: list[tuple[Destination, bytes]] = []
        if reject_reason is None:
            assert ids is not None
            session = None if whole_participant else source.session
            selected = select_orders(ids, session, symbol, side)
            if scope is not None:
                selected = [order for order in selected if scope.includes(order.attributes)]
            orders = sort_for_reporting(selected, self.instruments)
            if cancels:
                requester = (source.session, sequence_index, msg_seq_num, request_id)
                self._cancel_all(cause, requester, orders, CancelReason.MASS_CANCEL, outputs)
            else:
                for target in map(resolve_live_order, orders):
                    units = self.instruments[target.symbol].units
                    payload = tape_payloads.listed(cause, len(outputs), source, fields, units, target)
                    outputs.append((self._to_tape, payload))
        count = len(outputs)
        payload = tape_payloads.mass_response(cause, count, source, fields, count, reject_reason, detail)
        outputs.append((self._to_tape, payload))
        return outputs

    def _validate_mass_request(self, source: OrderSource, fields: tuple[Any, ...]) -> tuple[RejectReason | None, str]:
        """Return a mass request's reject reason (None if valid) and detail. A status request's ID may be reused."""
        kind, symbol, gateway_reason, detail = fields[0], fields[5], fields[9], fields[10]
        if gateway_reason in ADMISSION_REJECTS:
            return RejectReason(gateway_reason), detail
        if source.ids is None:
            return RejectReason.UNKNOWN_PARTICIPANT, ""
        if kind == Kind.MASS_CANCEL and source.ids.is_used(fields[3]):
            return RejectReason.DUPLICATE_CL_ORD_ID, ""
        if gateway_reason is not None:
            return RejectReason(gateway_reason), detail
        return (None, "") if symbol is None or symbol in self.instruments else (RejectReason.UNKNOWN_SYMBOL, symbol)

    def _cancel_all(
        self,
        cause: Cause,
        requester: Requester,
        orders: Sequence[Order],
        reason: CancelReason,
        outputs: list[tuple[Destination, bytes]],
    ) -> None:
        """Cancel live orders, appending one report per order to `outputs`."""
        for order in orders:
            side = order.level.side
            side.remove(order)
            payload = self._retire_canceled(
                cause, requester, self.instruments[side.symbol], order, reason, len(outputs)
            )
            outputs.append((self._to_tape, payload))

    def _cancel_disconnected(
        self, cause: Cause, disconnects: Sequence[Disconnect], outputs: list[tuple[Destination, bytes]]
    ) -> None:
        """Cancel the orders covered by `disconnects`, then report each session's connection state."""
        by_participant: dict[str, dict[str, Disconnect]] = {}
        for disconnect in disconnects:
            by_participant.setdefault(disconnect.participant, {})[disconnect.session] = disconnect
        orders = [
            order
            for participant, sessions in by_participant.items()
            if participant in self._participants
            for order in select_disconnected_orders(self._participants[participant], sessions)
        ]
        self._cancel_all(
            cause, UNSOLICITED, sort_for_reporting(orders, self.instruments), CancelReason.CANCEL_ON_DISCONNECT, outputs
        )
        for participant, session, _, _ in disconnects:
            connection = self._connections.state_of(participant, session)
            payload = tape_payloads.connection_state_reported(cause, len(outputs), participant, session, connection)
            outputs.append((self._to_tape, payload))

    def _on_connection_record(
        self,
        cause: Cause,
        event_time: int,
        source: OrderSource,
        record: SessionConnected | SessionDisconnected | DisconnectCompleted,
    ) -> Outputs:
        """Apply a gateway's connection record and report the resulting connection state."""
        participant, session, _ = source
        if isinstance(record, DisconnectCompleted):
            # Use the gateway's time: requests that the member sent while this partition was down are not stale.
            requested_at = min(event_time, cause.now)
            disconnect = self._connections.complete(participant, session, record, requested_at)
            if disconnect is not None:
                outputs: list[tuple[Destination, bytes]] = []
                self._cancel_disconnected(cause, (disconnect,), outputs)
                return outputs
            connection = self._connections.state_of(participant, session)
        elif isinstance(record, SessionConnected):
            connection = self._connections.on_connected(cause.position, participant, session, record)
        else:
            connection = self._connections.on_disconnected(participant, session, record)
        return self._tape_output(tape_payloads.connection_state_reported(cause, 0, participant, session, connection))

    # Infrequent order stream records

    def _on_infrequent_record(
        self, cause: Cause, event_time: int, stream: str, source: OrderSource, fields: tuple[Any, ...]
    ) -> Outputs:
        """Handle mass and scoped requests, connection records, possible duplicates and invalid requests."""
        if fields[0] in _MASS_REQUESTS and is_mass_request(fields):
            return self._on_mass_request(cause, source, fields)
        record = decode_connection_record(fields)
        if record is not None:
            return self._on_connection_record(cause, event_time, source, record)
        scoped = decode_scoped_request(fields)
        if scoped is not None:
            handle = self._on_status_request if scoped[0][0] == _STATUS_REQUEST else self._on_mass_request
            return handle(cause, source, *scoped)
        poss_dup = decode_poss_dup_request(fields)
        if poss_dup is not None:
            return self._on_poss_dup(cause, event_time, stream, source, poss_dup)
        return self._reject_invalid(cause, stream, source, fields)

    def _on_poss_dup(
        self, cause: Cause, event_time: int, stream: str, source: OrderSource, poss_dup: PossDupRequest
    ) -> Outputs:
        """Handle a possible duplicate: execute it at most once, and only if it is not stale."""
        fields, ids = poss_dup.request, source.ids
        _, sequence_index, msg_seq_num, cl_ord_id = fields[:4]
        is_order = fields[0] in NEW_ORDER_KINDS
        if is_order and poss_dup.poss_resend and ids is not None and resolve_order(ids, cl_ord_id, None) is not None:
            # PossResend(97)=Y on a known order gets its status, not a second order (FIX 4.4 vol. 2, PossResend).
            by_id = (_STATUS_REQUEST, sequence_index, msg_seq_num, None, cl_ord_id, None, *fields[5:7])
            return self._on_status_request(cause, source, by_id)
        if _is_admission_reject(fields):
            return self._reject_invalid(cause, stream, source, fields)
        if cause.now - event_time > self._stall_timeout_ns and _is_order_or_replace(fields):
            return self._reject_late(cause, event_time, source, fields)
        canceled_at = self._connections.canceled_at(source.participant, source.session)
        if _validate_request(source, cl_ord_id) is None and is_stale(poss_dup, cause.now, canceled_at):
            return self._reject_order_or_replace(cause, source, fields, RejectReason.STALE_ORDER)
        if fields[0] == _NEW_ORDER:
            return self._on_new_order(*cause, source, fields)
        if fields[0] == _REPLACE_ORDER:
            return self._on_replace(*cause, source, fields)
        return self._reject_invalid(cause, stream, source, fields)

    def _reject_late(self, cause: Cause, event_time: int, source: OrderSource, fields: tuple[Any, ...]) -> Outputs:
        """Reject an order or a replace that was sequenced more than the stall timeout after the gateway received it."""
        reject_reason = _validate_request(source, fields[3])
        if reject_reason is not None:
            return self._reject_order_or_replace(cause, source, fields, reject_reason)
        delay_ms, limit_ms = (cause.now - event_time) // _MILLISECOND, self._stall_timeout_ns // _MILLISECOND
        detail = f"delay {delay_ms} ms, limit {limit_ms} ms"
        return self._reject_order_or_replace(cause, source, fields, RejectReason.LATE_ORDER, detail)

    def _reject_order_or_replace(
        self, cause: Cause, source: OrderSource, fields: tuple[Any, ...], reject_reason: RejectReason, detail: str = ""
    ) -> Outputs:
        if fields[0] in NEW_ORDER_KINDS:
            return self._reject(cause, source, fields, reject_reason, detail)
        target = None if source.ids is None else resolve_order(source.ids, *fields[4:6])
        return self._reject_request(Kind.REPLACE_REJECTED, cause, source, fields, target, reject_reason, detail)

    def _reject_invalid(self, cause: Cause, stream: str, source: OrderSource, fields: tuple[Any, ...]) -> Outputs:
        """Reject a request that the gateway could not route or convert, or a malformed record."""
        if fields[0] == Kind.INVALID_ORDER and is_invalid_order(fields):
            return self._reject(cause, source, fields, *_choose_reject_reason(source, fields))
        rejected = _REJECTED_REQUESTS.get(fields[0]) if is_invalid_request(fields) else None
        if rejected is None:
            return self._tape_output(tape_payloads.input_rejected(cause, stream))
        target = None if source.ids is None else resolve_order(source.ids, *fields[4:6])
        return self._reject_request(rejected, cause, source, fields, target, *_choose_reject_reason(source, fields))

    def _tape_output(self, payload: bytes) -> Outputs:
        return ((self._to_tape, payload),)

    def _optional_tape_output(self, payload: bytes | None) -> Outputs:
        return () if payload is None else self._tape_output(payload)

    # State

    def snapshot(self) -> Iterator[Part]:
        """Yield the state (instruments and participants in creation order, orders by priority) and ClOrdID pages."""
        yield Part(_STATE, False, self._encode_state)
        for participant, ids in self._participants.items():
            yield from ids.older.parts(participant)
            yield from ids.younger.parts(participant)

    def _encode_state(self) -> bytes:
        return encode_with_notional(
            (
                _SNAPSHOT_FORMAT,
                self._remembered_orders,
                self._day.time_of_day,
                self._day.next_end,
                self._connections.state(),
                list(self._accounts.owners.items()),
                [
                    (
                        instrument.symbol,
                        instrument.units,
                        instrument.largest_order,
                        instrument.price_band,
                        instrument.last_price,
                        instrument.halted,
                        [(order.attributes, order.leaves, order.notional) for order in instrument.book.bids.orders()],
                        [(order.attributes, order.leaves, order.notional) for order in instrument.book.asks.orders()],
                    )
                    for instrument in self.instruments.values()
                ],
                [
                    (participant, ids.older.state(), ids.younger.state())
                    for participant, ids in self._participants.items()
                ],
                list(self._routes.live.items()),
                self._stall_timeout_ns,
            )
        )

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore the state from a snapshot. Raises ValueError if its format is unsupported."""
        state = decode(parts[_STATE])
        if state[0] != _SNAPSHOT_FORMAT:
            raise ValueError(f"matcher snapshot has format {state[0]}; this version reads format {_SNAPSHOT_FORMAT}")
        _, self._remembered_orders, self._day.time_of_day, self._day.next_end = state[:4]
        connections, accounts, instruments, participants, routes, self._stall_timeout_ns = state[4:]
        self._routes.live.update(routes)
        self._connections.restore(connections)
        for account, participant in accounts:
            self._accounts.add(account, participant)
        for participant, older, younger in participants:
            ids = self._participants[participant] = ClOrdIds()
            ids.older.restore(participant, older, parts)
            ids.younger.restore(participant, younger, parts)
        for symbol, units, largest_order, price_band, last_price, halted, bids, asks in instruments:
            instrument = self.instruments[symbol] = Instrument(symbol, units, largest_order, price_band)
            instrument.halted = halted
            if last_price is not None:
                instrument.move_band(last_price)
            self._restore_orders(instrument.book.bids, bids)
            self._restore_orders(instrument.book.asks, asks)

    def _restore_orders(self, side: BookSide, states: Sequence[tuple[Any, ...]]) -> None:
        for attributes, leaves, notional in states:
            ids = self._participants[attributes[PARTICIPANT]]
            order = Order(attributes[PRICE], leaves, int(notional), attributes, ids)
            side.add(order)
            ids.add_live(attributes[CL_ORD_ID], attributes[ORDER_POSITION], order)
            if attributes[ORDER_POSITION] in self._routes.live:
                self._routes.participants.add(attributes[PARTICIPANT])


def _default_omitted(target: ResolvedOrder, quantity: int | None, price: int | None) -> tuple[int, int]:
    """Return a replace request's total quantity and price, with the order's current value for an omitted one."""
    attributes = target.attributes
    return attributes[QUANTITY] if quantity is None else quantity, attributes[PRICE] if price is None else price


def _loses_priority(target: ResolvedOrder, quantity: int, price: int) -> bool:
    """Return whether a replace loses time priority: the order stays live with a new price or a higher quantity."""
    attributes = target.attributes
    return quantity > target.cumulative and (price != attributes[PRICE] or quantity > attributes[QUANTITY])


def _validate_request(source: OrderSource, cl_ord_id: str) -> RejectReason | None:
    """Check the participant and ClOrdID; return the reject reason or None. The gateway checks the symbol."""
    if source.ids is None:
        return RejectReason.UNKNOWN_PARTICIPANT
    return RejectReason.DUPLICATE_CL_ORD_ID if source.ids.is_used(cl_ord_id) else None


def _is_order_or_replace(fields: tuple[Any, ...]) -> bool:
    """Return whether a record is a well-formed new order or replace."""
    return is_new_order(fields) if fields[0] == _NEW_ORDER else fields[0] == _REPLACE_ORDER and is_replace_order(fields)


def _is_admission_reject(fields: tuple[Any, ...]) -> bool:
    """Return whether the gateway's admission checks rejected an order or replace."""
    return fields[0] not in (_NEW_ORDER, _REPLACE_ORDER) and fields[-2] in ADMISSION_REJECTS


def _choose_reject_reason(source: OrderSource, fields: tuple[Any, ...]) -> tuple[RejectReason, str]:
    """Return the gateway's reject reason and detail, unless the matcher finds a reason of higher precedence."""
    gateway_reason = RejectReason(fields[-2])
    reject_reason = None if gateway_reason in ADMISSION_REJECTS else _validate_request(source, fields[3])
    return (gateway_reason, fields[-1]) if reject_reason is None else (reject_reason, "")


def _validate_target(
    target: ResolvedOrder | None, symbol: str, side: int, account: str | None = None
) -> RejectReason | None:
    """Return why the order cannot be canceled or replaced, or None. `account` is None if the request omits it."""
    if target is None:
        return RejectReason.UNKNOWN_ORDER
    if not target.matches(symbol, side):
        return RejectReason.ORDER_MISMATCH
    if account is not None and target.attributes[ACCOUNT] != account:
        return RejectReason.ORDER_MISMATCH
    if target.order is None:
        return RejectReason.ORDER_ENDED
    return RejectReason.SUPERSEDED_CL_ORD_ID if target.superseded else None
