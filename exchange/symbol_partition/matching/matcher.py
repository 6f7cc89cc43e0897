"""The matcher: a symbol partition's orders and requests in, its tape out.

Orders match by price, then by arrival, and trade at the price of the order that rested. One input record's whole
consequence is what one `apply` returns: the acceptance or replacement, then its trades, then the cancel of what may not
rest. docs/members/rules.md says the rules in full.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from exchange.decoding.snapshot import Part
from exchange.records.codec import decode, encode, encode_with_notional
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
from exchange.records.trading.operator_commands import CancelOnBehalf, InstrumentHalted, InstrumentResumed
from exchange.records.trading.order_entry import NO_ORDER, PossDupRequest
from exchange.records.trading.reference_data import AccountAdded, DayEndSet, InstrumentAdded, LimitSet, ParticipantAdded
from exchange.records.trading.reject_reasons import REJECTED_AT_THE_GATE, RejectReason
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
from exchange.symbol_partition.matching.live_orders import asked_about, disconnected, in_order
from exchange.symbol_partition.matching.operator_commands import decode_operator_command
from exchange.symbol_partition.matching.order_lookup import ResolvedOrder, find_target, live_target
from exchange.symbol_partition.matching.order_routes import OrderRoutes
from exchange.symbol_partition.matching.poss_dup import ORDERS, decode_poss_dup_request, is_stale
from exchange.symbol_partition.matching.quarantined_requests import validate_unread
from exchange.symbol_partition.matching.reject_details import describe_limit, describe_mismatch
from exchange.symbol_partition.matching.scoped_requests import OrdersInScope, question_in_scope
from exchange.symbol_partition.matching.tape_payloads import NOBODY, Cause, OrderSource, Requester
from exchange.symbol_partition.matching.trading_day import TradingDay
from exchange.symbol_partition.order_rules import (
    FILL_OR_KILL,
    GOOD_TILL_CANCEL,
    LARGEST_INT,
    LIMIT,
    MARKET,
    decode_gateway_alive,
    decode_input,
    decode_presence,
    is_cancel_order,
    is_invalid_order,
    is_invalid_request,
    is_mass_request,
    is_new_order,
    is_replace_order,
    is_status_request,
    validate_replacement_terms,
    validate_terms,
    validate_the_moment,
)
from exchange.symbol_partition.reference_data import decode_reference_data

VERSION = 1
"""Increment when the output or snapshot bytes of the matcher change (docs/internals/decoder-versions.md)."""


# Plain ints, and local names for what every order touches: the kinds are compared and encoded for each record.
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

_NOT_READ = (_TAPE, heartbeat.STREAM, "streams")
_ORDER_STREAMS = "orders/"
_MASS_REQUESTS = (int(Kind.MASS_CANCEL), int(Kind.MASS_STATUS_REQUEST))
_USE_NO_ID = REJECTED_AT_THE_GATE | {RejectReason.DUPLICATE_CL_ORD_ID}
"""A request rejected so leaves its ClOrdID as it was."""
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
        self._stall_timeout_ns = LARGEST_INT
        self.instruments: dict[str, Instrument] = {}
        """By symbol, in creation order; for others to read."""
        self._participants: dict[str, ClOrdIds] = {}
        self._accounts = Accounts()
        self._remembered_orders = REMEMBERED_ORDERS
        self._day = TradingDay()
        self._presences = ConnectionTracker()
        self._routes = OrderRoutes()
        # By stream name; derived from the name and the participants, so it is no part of the state.
        self._sources: dict[str, OrderSource] = {}

    def reads(self, stream: str) -> bool:
        """Everything but its own tape, what projections repeat, and the records that bind stream numbers to names."""
        return stream not in _NOT_READ and not stream.startswith(projection.STREAMS)

    def apply(self, record: Record) -> Sequence[Draft]:
        """The tape records that one input record causes; none for reference data and foreign streams."""
        return [Draft(*destination, payload) for destination, payload in self.outputs(*record)]

    def outputs(
        self, position: int, stream: str, stream_position: int, event_time: int, now: int, payload: bytes
    ) -> Outputs:
        """What `apply` gives, from the fields of a record; see exchange.decoding.decoder.Decoder."""
        source = self._sources.get(stream)
        if source is None:
            if not stream.startswith(_ORDER_STREAMS):
                told = self._take_from_the_venue(position, now, stream, payload)
                if told and self._routes.live:
                    told = self._routes.add(told, position, ())
                if stream == clock.STREAM and payload == clock.TICK_PAYLOAD:
                    return (*told, self._acknowledge_tick(stream_position, now))
                return told
            source = self._find_source(stream)
            if source is None:
                return self._alone(tape_payloads.input_rejected(Cause(position, now), stream))
        fields = decode_input(payload)
        route = b""
        if type(fields[-1]) is bytes:
            fields, route = split_route(fields)
            if route:
                self._routes.live[position] = route
                self._routes.participants.add(source.participant)
        kind = fields[0]
        if now - event_time > self._stall_timeout_ns and _is_order_or_replace(fields):
            told = self._reject_late(Cause(position, now), event_time, source, fields)
        elif kind == _NEW_ORDER and is_new_order(fields):
            told = self._enter(position, now, source, fields)
        elif kind == _CANCEL_ORDER and is_cancel_order(fields):
            told = self._cancel(position, now, source, fields)
        elif kind == _REPLACE_ORDER and is_replace_order(fields):
            told = self._replace(position, now, source, fields)
        elif kind == _STATUS_REQUEST and is_status_request(fields):
            told = self._tell_status(Cause(position, now), source, fields)
        else:
            told = self._take_rarer(Cause(position, now), event_time, stream, source, fields)
        if route or (self._routes.live and kind != _NEW_ORDER and source.participant in self._routes.participants):
            return self._routes.add(told, position, () if source.ids is None else source.ids.live_positions)
        return told

    def reject_quarantined(
        self, position: int, stream: str, stream_position: int, event_time: int, now: int, payload: bytes
    ) -> Outputs:
        """What a quarantined record is answered with; see exchange.decoding.decoder.Decoder."""
        outputs = self._alone(validate_unread(Cause(position, now), stream, payload, self._participants))
        if stream == clock.STREAM and payload == clock.TICK_PAYLOAD:
            # A replica that did not crash on this tick has already published the heartbeat.
            return (*outputs, self._acknowledge_tick(stream_position, now))
        return outputs

    # Inputs other than members' requests

    def _take_from_the_venue(self, position: int, now: int, stream: str, payload: bytes) -> Outputs:
        """Reference data, ticks, the operator's commands, and what gateways and sequencers say of themselves."""
        if stream == clock.STREAM:
            return self._tick(Cause(position, now)) if payload == clock.TICK_PAYLOAD else ()
        if stream == operator_commands.STREAM:
            return self._alone_if(self._obey(Cause(position, now), payload))
        if stream == reference_data.STREAM:
            self._take_reference_data(payload, now)
        elif stream == epochs.STREAM:
            if decode_input(payload)[0] == Kind.EPOCH_BEGAN:
                self._presences.epoch_began()
        elif stream.startswith(GATEWAY_STREAMS):
            alive = decode_gateway_alive(payload)
            if alive is None:
                return self._alone(tape_payloads.input_rejected(Cause(position, now), stream))
            self._presences.hear(stream.removeprefix(GATEWAY_STREAMS), alive.life)
        return ()

    def _tick(self, cause: Cause) -> Outputs:
        """Time has passed: a day may end with it, and the grace of sessions that were disconnected."""
        outputs: list[tuple[Destination, bytes]] = []
        if self._day.ends(cause.now):
            outputs = self._expire(cause)
            self._restate(cause, outputs)
        disconnects = self._presences.tick(cause.now)
        if disconnects:
            self._cancel_disconnected(cause, disconnects, outputs)
        return outputs

    def _acknowledge_tick(self, tick: int, now: int) -> tuple[Destination, bytes]:
        return self._to_heartbeats, encode(heartbeat.MatcherHeartbeat(Kind.MATCHER_HEARTBEAT, tick, now))

    def _take_reference_data(self, payload: bytes, now: int) -> None:
        added = decode_reference_data(payload)
        if isinstance(added, InstrumentAdded):
            if added.symbol not in self.instruments:
                self.instruments[added.symbol] = Instrument(
                    added.symbol, added.units, added.largest_order, added.price_band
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
            self._stall_timeout_ns = min(added.value * _MILLISECOND, LARGEST_INT)

    def _obey(self, cause: Cause, payload: bytes) -> bytes | None:
        """What a command of the operator causes; None for one that is not for matchers."""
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
            # One trade far off would otherwise keep everybody away from the true price (docs/members/rules.md, halts).
            instrument.lift_band()
        return tape_payloads.instrument_state_changed(cause, symbol, halted)

    def _cancel_on_behalf(self, cause: Cause, order_position: int) -> bytes:
        reject_reason = RejectReason.UNKNOWN_ORDER
        for ids in self._participants.values():
            order = ids.live_positions.get(order_position)
            if order is not None:
                order.level.side.remove(order)
                instrument = self.instruments[order.level.side.symbol]
                return self._end_canceled(cause, NOBODY, instrument, order, CancelReason.OPERATOR)
            if ids.ended_order(order_position) is not None:
                reject_reason = RejectReason.ORDER_ENDED
        return tape_payloads.command_rejected(cause, reject_reason, str(order_position))

    def _expire(self, cause: Cause) -> list[tuple[Destination, bytes]]:
        """A day has ended: end all Day orders, by instrument, bids before asks, in their priority."""
        outputs: list[tuple[Destination, bytes]] = []
        for instrument in self.instruments.values():
            for side in (instrument.book.bids, instrument.book.asks):
                of_the_day = [order for order in side.orders() if order.terms[TIME_IN_FORCE] < GOOD_TILL_CANCEL]
                for order in of_the_day:
                    side.remove(order)
                    terms = order.terms
                    payload = tape_payloads.expired(cause, len(outputs), instrument.symbol, instrument.units, order)
                    order.owner.end(terms[CL_ORD_ID], terms[ORDER_POSITION], payload, self._remembered_orders)
                    outputs.append((self._to_tape, payload))
        return outputs

    def _restate(self, cause: Cause, outputs: list[tuple[Destination, bytes]]) -> None:
        """All that is left lives on, good till cancel: tell of it behind `outputs`, in the order of `_expire`."""
        for instrument in self.instruments.values():
            for side in (instrument.book.bids, instrument.book.asks):
                for order in side.orders():
                    payload = tape_payloads.restated(cause, len(outputs), instrument.symbol, instrument.units, order)
                    outputs.append((self._to_tape, payload))

    def _find_source(self, stream: str) -> OrderSource | None:
        """The entrance of a stream named `orders/<participant>/<session>`, None if that is not its form."""
        parts = stream.split("/")
        if len(parts) != 3 or not parts[1] or not parts[2]:
            return None
        _, participant, session = parts
        source = OrderSource(participant, session, self._participants.get(participant))
        if source.ids is not None:
            self._sources[stream] = source
        return source

    # Orders

    def _enter(self, position: int, now: int, source: OrderSource, fields: tuple[Any, ...]) -> Outputs:
        """A NewOrder: reject it, or accept it, trade it, and let the remainder rest or end."""
        (
            _, session_epoch, msg_seq_num, cl_ord_id, account, symbol, side, order_type, time_in_force, quantity, price,
        ) = fields  # fmt: skip
        participant, session, ids = source
        if ids is None:
            return self._reject(Cause(position, now), source, fields, RejectReason.UNKNOWN_PARTICIPANT)
        if ids.knows(cl_ord_id):
            return self._reject(Cause(position, now), source, fields, RejectReason.DUPLICATE_CL_ORD_ID)
        instrument = self.instruments.get(symbol)
        if instrument is None:
            return self._reject(Cause(position, now), source, fields, RejectReason.UNKNOWN_SYMBOL)
        if order_type == MARKET:
            price = None
        reject_reason = validate_terms(order_type, time_in_force, price, quantity, instrument)
        if reject_reason is None and self._accounts.owners and not self._accounts.allow(participant, account):
            reject_reason = RejectReason.UNKNOWN_ACCOUNT
        if reject_reason is None and (instrument.halted or instrument.price_band is not None):
            reject_reason = validate_the_moment(price, instrument)
        if reject_reason is not None:
            is_account = reject_reason is RejectReason.UNKNOWN_ACCOUNT
            detail = account if is_account else describe_limit(reject_reason, instrument, quantity, price)
            return self._reject(Cause(position, now), source, fields, reject_reason, detail)
        # The order of the fields is that of OrderAccepted and that of TradeHalf.
        accepted = (
            _ORDER_ACCEPTED, position, 0, now, participant, session, session_epoch, msg_seq_num, position, cl_ord_id,
            account, symbol, instrument.units, side, order_type, time_in_force, quantity, price,
        )  # fmt: skip
        terms = (
            participant, session, position, cl_ord_id, account, side, order_type, time_in_force, quantity, price,
        )  # fmt: skip
        outputs = [(self._to_tape, encode(accepted))]
        own, opposite = instrument.sides[side]
        if time_in_force == FILL_OR_KILL and not opposite.holds(price, quantity):
            fills: Sequence[tuple[Order, int]] = ()
        else:
            fills = opposite.take(price, quantity)
        if fills:
            leaves, notional = self._trade(position, now, instrument, terms, quantity, 0, fills, outputs)
        else:
            leaves, notional = quantity, 0
        if leaves and order_type == LIMIT and time_in_force <= GOOD_TILL_CANCEL:
            order = Order(price, leaves, notional, terms, ids)
            own.add(order)
            ids.rest(cl_ord_id, position, order)
        elif leaves:
            order = Order(price or 0, leaves, notional, terms, ids)
            self._end_remainder(Cause(position, now), instrument, order, outputs)
        else:
            ids.remember(cl_ord_id, position, outputs[-1][1], self._remembered_orders)
        return outputs

    def _trade(
        self,
        position: int,
        now: int,
        instrument: Instrument,
        terms: OrderAttributes,
        leaves: int,
        notional: int,
        fills: Sequence[tuple[Order, int]],
        outputs: list[tuple[Destination, bytes]],
    ) -> tuple[int, int]:
        """Add a Trade per fill and end the makers that are filled.

        `leaves` and `notional` are the taker's before; returns what they are then.
        """
        to_tape, routes = self._to_tape, self._routes
        symbol = instrument.symbol
        units = instrument.units
        quantity = terms[QUANTITY]
        price = 0
        for number, (maker, lots) in enumerate(fills, 1):
            price = maker.price
            leaves -= lots
            notional += price * lots
            maker_terms = maker.terms
            maker_leaves = maker.leaves
            # The order of the fields is that of Trade and of TradeHalf.
            trade = (
                _TRADE, position, 2 * number - 1, now, number, symbol, units, price, lots,
                (*maker_terms, maker_terms[QUANTITY] - maker_leaves, maker_leaves, maker.notional),
                (*terms, quantity - leaves, leaves, notional),
            )  # fmt: skip
            payload = encode_with_notional(trade)
            outputs.append((to_tape, routes.trade(trade, payload) if routes.live else payload))
            if not maker_leaves:
                maker.owner.end(maker_terms[CL_ORD_ID], maker_terms[ORDER_POSITION], payload, self._remembered_orders)
        if instrument.price_band is not None:
            instrument.move_band(price)
        return leaves, notional

    def _end_remainder(
        self, cause: Cause, instrument: Instrument, order: Order, outputs: list[tuple[Destination, bytes]]
    ) -> None:
        """End what an order may not rest with, as a market order or by its time in force."""
        terms = order.terms
        if terms[TIME_IN_FORCE] == FILL_OR_KILL:
            reason = CancelReason.FILL_OR_KILL
        elif terms[ORDER_TYPE] == MARKET:
            reason = CancelReason.MARKET_REMAINDER
        else:
            reason = CancelReason.IMMEDIATE_REMAINDER
        ordinal = 2 * len(outputs) - 1  # behind one report for the acceptance and two for each trade
        payload = tape_payloads.canceled(cause, ordinal, NOBODY, instrument.symbol, instrument.units, order, reason)
        outputs.append((self._to_tape, payload))
        order.owner.remember(terms[CL_ORD_ID], cause.position, payload, self._remembered_orders)

    def _reject(
        self, cause: Cause, source: OrderSource, fields: tuple[Any, ...], reject_reason: RejectReason, detail: str = ""
    ) -> Outputs:
        """Reject the order whose fields these are: NewOrder and InvalidOrder begin alike."""
        if source.ids is not None and reject_reason not in _USE_NO_ID:
            source.ids.remember(fields[3], NO_ORDER, None, self._remembered_orders)
        instrument = self.instruments.get(fields[5]) if fields[0] == _NEW_ORDER else None
        units = None if instrument is None else instrument.units
        return self._alone(tape_payloads.order_rejected(cause, source, fields, units, reject_reason, detail))

    # Requests on an order

    def _cancel(self, position: int, now: int, source: OrderSource, fields: tuple[Any, ...]) -> Outputs:
        """A CancelOrder: take its order out of the book, or say why not."""
        _, session_epoch, msg_seq_num, cl_ord_id, orig_cl_ord_id, order_position, symbol, side = fields
        cause = Cause(position, now)
        ids = source.ids
        target = None if ids is None else find_target(ids, orig_cl_ord_id, order_position)
        reject_reason = _validate_request(source, cl_ord_id) or _validate_target(target, symbol, side)
        if reject_reason is not None:
            detail = describe_mismatch(reject_reason, target)
            return self._reject_request(Kind.CANCEL_REJECTED, cause, source, fields, target, reject_reason, detail)
        assert ids is not None and target is not None and target.order is not None
        order = target.order
        order.level.side.remove(order)
        ids.remember(cl_ord_id, target.position, None, self._remembered_orders)
        instrument = self.instruments[symbol]
        asked = (source.session, session_epoch, msg_seq_num, cl_ord_id)
        return self._alone(self._end_canceled(cause, asked, instrument, order, CancelReason.REQUESTED))

    def _end_canceled(
        self,
        cause: Cause,
        asked: Requester,
        instrument: Instrument,
        order: Order,
        reason: CancelReason,
        ordinal: int = 0,
    ) -> bytes:
        """The OrderCanceled of an order that was taken out of the book; it is what is remembered of it."""
        payload = tape_payloads.canceled(cause, ordinal, asked, instrument.symbol, instrument.units, order, reason)
        terms = order.terms
        order.owner.end(terms[CL_ORD_ID], terms[ORDER_POSITION], payload, self._remembered_orders)
        return payload

    def _replace(self, position: int, now: int, source: OrderSource, fields: tuple[Any, ...]) -> Outputs:
        """A ReplaceOrder: give its order new terms, in its place or behind all others; or say why not."""
        cl_ord_id, orig_cl_ord_id, order_position = fields[3:6]
        symbol, side, _, time_in_force, quantity, price = fields[7:]
        cause = Cause(position, now)
        target = None if source.ids is None else find_target(source.ids, orig_cl_ord_id, order_position)
        reject_reason = self._validate_replacement(source, fields, target)
        if reject_reason is not None:
            detail = describe_mismatch(reject_reason, target)
            if not detail and symbol in self.instruments:
                detail = describe_limit(reject_reason, self.instruments[symbol], quantity, price)
            return self._reject_request(Kind.REPLACE_REJECTED, cause, source, fields, target, reject_reason, detail)
        assert target is not None and target.order is not None
        instrument = self.instruments[symbol]
        quantity, price = _fill_omitted(target, quantity, price)
        enters = _enters_again(target, quantity, price)
        if time_in_force is None:
            time_in_force = target.terms[TIME_IN_FORCE]
        # What has traded cannot be taken back: a new total below it is what has traded (docs/members/rules.md, replacing).
        terms = replaced(target.terms, cl_ord_id, side, time_in_force, max(quantity, target.cumulative), price)
        payload = tape_payloads.replaced(cause, source, fields, instrument.units, target, terms, not enters)
        outputs = [(self._to_tape, payload)]
        target.order.owner.supersede(
            target.terms[CL_ORD_ID], cl_ord_id, target.position, target.order, self._remembered_orders
        )
        if source.session == terms[SESSION] and self._routes.live:
            self._routes.replace(target.position, position)
        if enters:
            self._enter_again(cause, instrument, target, terms, outputs)
        else:
            self._reduce(target, terms, payload)
        return outputs

    def _validate_replacement(
        self, source: OrderSource, fields: tuple[Any, ...], target: ResolvedOrder | None
    ) -> RejectReason | None:
        account, symbol, side, order_type, time_in_force, quantity, price = fields[6:]
        reject_reason = _validate_request(source, fields[3])
        instrument = self.instruments.get(symbol)
        if reject_reason is None and instrument is not None:
            reject_reason = validate_replacement_terms(order_type, time_in_force, price, quantity, instrument)
        reject_reason = reject_reason or _validate_target(target, symbol, side, account)
        if reject_reason is not None:
            return reject_reason
        assert target is not None and instrument is not None
        quantity, price = _fill_omitted(target, quantity, price)
        # What keeps its place enters nothing: it is judged by neither a halt nor the band.
        return validate_the_moment(price, instrument) if _enters_again(target, quantity, price) else None

    def _reduce(self, target: ResolvedOrder, terms: OrderAttributes, payload: bytes) -> None:
        """Give a target its new terms where it stands; it leaves the book when no more than it traded is wanted.

        `payload` is its OrderReplaced.
        """
        order = target.order
        assert order is not None
        lots = target.terms[QUANTITY] - terms[QUANTITY]
        if lots < order.leaves:
            order.terms = terms
            order.level.side.reduce(order, lots)
        else:
            order.level.side.remove(order)
            order.owner.end(terms[CL_ORD_ID], target.position, payload, self._remembered_orders)

    def _enter_again(
        self,
        cause: Cause,
        instrument: Instrument,
        target: ResolvedOrder,
        terms: OrderAttributes,
        outputs: list[tuple[Destination, bytes]],
    ) -> None:
        """A replaced order that has lost its place trades like a new one, with what it has traded already."""
        order = target.order
        assert order is not None
        order.level.side.remove(order)
        own, opposite = instrument.sides[terms[SIDE]]
        leaves = terms[QUANTITY] - target.cumulative
        notional = target.notional
        fills = opposite.take(terms[PRICE], leaves)
        if fills:
            leaves, notional = self._trade(*cause, instrument, terms, leaves, notional, fills, outputs)
        if leaves:
            order.terms, order.price, order.leaves, order.notional = terms, terms[PRICE], leaves, notional
            own.add(order)
        else:
            order.owner.end(terms[CL_ORD_ID], target.position, outputs[-1][1], self._remembered_orders)

    def _tell_status(
        self, cause: Cause, source: OrderSource, fields: tuple[Any, ...], scope: OrdersInScope | None = None
    ) -> Outputs:
        """A StatusRequest: what the sequence says of the order, up to here. Nothing changes, no id is used.

        An order that a drop copy does not have in its `scope` is answered as one that never was.
        """
        _, _, _, _, cl_ord_id, order_position, symbol, side = fields
        by_order_id = order_position is not None  # which says all: the answer has the order's own symbol and side
        if source.ids is None:
            reject_reason = RejectReason.UNKNOWN_PARTICIPANT
        elif symbol not in self.instruments and not by_order_id:
            reject_reason = RejectReason.UNKNOWN_SYMBOL
        else:
            target = find_target(source.ids, cl_ord_id, order_position)
            if target is None or not (scope is None or scope.have(target.terms)):
                reject_reason = RejectReason.UNKNOWN_ORDER
            elif not target.matches(symbol, side) and not by_order_id:
                reject_reason = RejectReason.ORDER_MISMATCH
            else:
                units = self.instruments[target.symbol].units
                return self._alone(tape_payloads.status(cause, source, fields, units, target))
        return self._alone(tape_payloads.status_unknown(cause, source, fields, reject_reason))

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
        """Reject the cancel or the replacement whose fields these are; its id is used all the same."""
        if source.ids is not None and reject_reason not in _USE_NO_ID:
            source.ids.remember(fields[3], NO_ORDER, None, self._remembered_orders)
        payload = tape_payloads.request_rejected(kind, cause, source, fields, target, reject_reason, detail)
        return self._alone(payload)

    # Many orders at once

    def _answer_mass_request(
        self, cause: Cause, source: OrderSource, fields: tuple[Any, ...], scope: OrdersInScope | None = None
    ) -> Outputs:
        """A MassCancel or a MassStatusRequest: cancel or tell of what lives now, then say how much that was.

        With the `scope` of a drop copy, of the orders in it alone.
        """
        kind, session_epoch, msg_seq_num, request_id, _, symbol, side, whole_participant = fields[:8]
        cancels = kind == Kind.MASS_CANCEL
        reject_reason, detail = self._validate_mass_request(source, fields)
        ids = source.ids
        if cancels and ids is not None and reject_reason not in _USE_NO_ID:
            ids.remember(request_id, NO_ORDER, None, self._remembered_orders)
        outputs: list[tuple[Destination, bytes]] = []
        if reject_reason is None:
            assert ids is not None
            session = None if whole_participant else source.session
            asked_for = asked_about(ids, session, symbol, side)
            if scope is not None:
                asked_for = [order for order in asked_for if scope.have(order.terms)]
            orders = in_order(asked_for, self.instruments)
            if cancels:
                asked = (source.session, session_epoch, msg_seq_num, request_id)
                self._cancel_all(cause, asked, orders, CancelReason.MASS_CANCEL, outputs)
            else:
                for target in map(live_target, orders):
                    units = self.instruments[target.symbol].units
                    payload = tape_payloads.listed(cause, len(outputs), source, fields, units, target)
                    outputs.append((self._to_tape, payload))
        count = len(outputs)
        payload = tape_payloads.mass_answered(cause, count, source, fields, count, reject_reason, detail)
        outputs.append((self._to_tape, payload))
        return outputs

    def _validate_mass_request(self, source: OrderSource, fields: tuple[Any, ...]) -> tuple[RejectReason | None, str]:
        """Why a request on many orders is rejected, with the gateway's detail. A status request uses no id."""
        kind, symbol, found, detail = fields[0], fields[5], fields[9], fields[10]
        if found in REJECTED_AT_THE_GATE:
            return RejectReason(found), detail
        if source.ids is None:
            return RejectReason.UNKNOWN_PARTICIPANT, ""
        if kind == Kind.MASS_CANCEL and source.ids.knows(fields[3]):
            return RejectReason.DUPLICATE_CL_ORD_ID, ""
        if found is not None:
            return RejectReason(found), detail
        return (None, "") if symbol is None or symbol in self.instruments else (RejectReason.UNKNOWN_SYMBOL, symbol)

    def _cancel_all(
        self,
        cause: Cause,
        asked: Requester,
        orders: Sequence[Order],
        reason: CancelReason,
        outputs: list[tuple[Destination, bytes]],
    ) -> None:
        """Take live orders out of the book, each with a report of its own behind `outputs`."""
        for order in orders:
            side = order.level.side
            side.remove(order)
            payload = self._end_canceled(cause, asked, self.instruments[side.symbol], order, reason, len(outputs))
            outputs.append((self._to_tape, payload))

    def _cancel_disconnected(
        self, cause: Cause, disconnects: Sequence[Disconnect], outputs: list[tuple[Destination, bytes]]
    ) -> None:
        """Cancel what goes with disconnects, and say for each that it is done here."""
        by_participant: dict[str, dict[str, Disconnect]] = {}
        for disconnect in disconnects:
            by_participant.setdefault(disconnect.participant, {})[disconnect.session] = disconnect
        orders = [
            order
            for participant, sessions in by_participant.items()
            if participant in self._participants
            for order in disconnected(self._participants[participant], sessions)
        ]
        self._cancel_all(cause, NOBODY, in_order(orders, self.instruments), CancelReason.CANCEL_ON_DISCONNECT, outputs)
        for participant, session, _, _ in disconnects:
            presence = self._presences.of(participant, session)
            told = tape_payloads.connection_state_reported(cause, len(outputs), participant, session, presence)
            outputs.append((self._to_tape, told))

    def _take_presence(
        self,
        cause: Cause,
        event_time: int,
        source: OrderSource,
        record: SessionConnected | SessionDisconnected | DisconnectCompleted,
    ) -> Outputs:
        """What a gateway says of a session's connection. It is answered with what this partition makes of it."""
        participant, session, _ = source
        if isinstance(record, DisconnectCompleted):
            # While this partition was away the member may have gone on: what it has sent since is not concerned.
            asked_at = min(event_time, cause.now)
            disconnect = self._presences.complete(participant, session, record, asked_at)
            if disconnect is not None:
                outputs: list[tuple[Destination, bytes]] = []
                self._cancel_disconnected(cause, (disconnect,), outputs)
                return outputs
            presence = self._presences.of(participant, session)
        elif isinstance(record, SessionConnected):
            presence = self._presences.begin(cause.position, participant, session, record)
        else:
            presence = self._presences.end(participant, session, record)
        return self._alone(tape_payloads.connection_state_reported(cause, 0, participant, session, presence))

    # What comes seldom in an order stream

    def _take_rarer(
        self, cause: Cause, event_time: int, stream: str, source: OrderSource, fields: tuple[Any, ...]
    ) -> Outputs:
        """Requests on many orders, presences, what was sent before, and what is rejected."""
        if fields[0] in _MASS_REQUESTS and is_mass_request(fields):
            return self._answer_mass_request(cause, source, fields)
        presence = decode_presence(fields)
        if presence is not None:
            return self._take_presence(cause, event_time, source, presence)
        question = question_in_scope(fields)
        if question is not None:
            answer = self._tell_status if question[0][0] == _STATUS_REQUEST else self._answer_mass_request
            return answer(cause, source, *question)
        again = decode_poss_dup_request(fields)
        if again is not None:
            return self._take_again(cause, event_time, stream, source, again)
        return self._reject_invalid(cause, stream, source, fields)

    def _take_again(
        self, cause: Cause, event_time: int, stream: str, source: OrderSource, again: PossDupRequest
    ) -> Outputs:
        """A request that the member has sent before, or may have: to be done once, and not long after."""
        fields, ids = again.request, source.ids
        _, session_epoch, msg_seq_num, cl_ord_id = fields[:4]
        is_order = fields[0] in ORDERS
        if is_order and again.may_be_known and ids is not None and find_target(ids, cl_ord_id, None) is not None:
            # PossResend(97)=Y asks for no second order but for the state of the first (FIX 4.4 vol. 2, PossResend).
            by_id = (_STATUS_REQUEST, session_epoch, msg_seq_num, None, cl_ord_id, None, *fields[5:7])
            return self._tell_status(cause, source, by_id)
        if _is_held_back(fields):
            return self._reject_invalid(cause, stream, source, fields)
        if cause.now - event_time > self._stall_timeout_ns and _is_order_or_replace(fields):
            return self._reject_late(cause, event_time, source, fields)
        canceled_at = self._presences.canceled_at(source.participant, source.session)
        if _validate_request(source, cl_ord_id) is None and is_stale(again, cause.now, canceled_at):
            return self._reject_order_or_replace(cause, source, fields, RejectReason.STALE_ORDER)
        if fields[0] == _NEW_ORDER:
            return self._enter(*cause, source, fields)
        if fields[0] == _REPLACE_ORDER:
            return self._replace(*cause, source, fields)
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
        if fields[0] in ORDERS:
            return self._reject(cause, source, fields, reject_reason, detail)
        target = None if source.ids is None else find_target(source.ids, *fields[4:6])
        return self._reject_request(Kind.REPLACE_REJECTED, cause, source, fields, target, reject_reason, detail)

    def _reject_invalid(self, cause: Cause, stream: str, source: OrderSource, fields: tuple[Any, ...]) -> Outputs:
        """What a gateway could not route or convert, or what no gateway writes."""
        if fields[0] == Kind.INVALID_ORDER and is_invalid_order(fields):
            return self._reject(cause, source, fields, *_validate_invalid(source, fields))
        rejected = _REJECTED_REQUESTS.get(fields[0]) if is_invalid_request(fields) else None
        if rejected is None:
            return self._alone(tape_payloads.input_rejected(cause, stream))
        target = None if source.ids is None else find_target(source.ids, *fields[4:6])
        return self._reject_request(rejected, cause, source, fields, target, *_validate_invalid(source, fields))

    def _alone(self, payload: bytes) -> Outputs:
        return ((self._to_tape, payload),)

    def _alone_if(self, payload: bytes | None) -> Outputs:
        return () if payload is None else self._alone(payload)

    # State

    def snapshot(self) -> Iterator[Part]:
        """Instruments and participants in creation order, orders in priority order, and the pages of ids."""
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
                self._presences.state(),
                list(self._accounts.owners.items()),
                [
                    (
                        instrument.symbol,
                        instrument.units,
                        instrument.largest_order,
                        instrument.price_band,
                        instrument.last_price,
                        instrument.halted,
                        [(order.terms, order.leaves, order.notional) for order in instrument.book.bids.orders()],
                        [(order.terms, order.leaves, order.notional) for order in instrument.book.asks.orders()],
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
        """Take the state of a snapshot. ValueError if it is of a format that this version does not read."""
        state = decode(parts[_STATE])
        if state[0] != _SNAPSHOT_FORMAT:
            raise ValueError(f"matcher snapshot of format {state[0]}; this version reads {_SNAPSHOT_FORMAT}")
        _, self._remembered_orders, self._day.time_of_day, self._day.next_end = state[:4]
        presences, accounts, instruments, participants, routes, self._stall_timeout_ns = state[4:]
        self._routes.live.update(routes)
        self._presences.restore(presences)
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
        for terms, leaves, notional in states:
            ids = self._participants[terms[PARTICIPANT]]
            order = Order(terms[PRICE], leaves, int(notional), terms, ids)
            side.add(order)
            ids.rest(terms[CL_ORD_ID], terms[ORDER_POSITION], order)
            if terms[ORDER_POSITION] in self._routes.live:
                self._routes.participants.add(terms[PARTICIPANT])


def _fill_omitted(target: ResolvedOrder, quantity: int | None, price: int | None) -> tuple[int, int]:
    """Return a replace request's total quantity and price, with the order's current value for an omitted one."""
    terms = target.terms
    return terms[QUANTITY] if quantity is None else quantity, terms[PRICE] if price is None else price


def _enters_again(target: ResolvedOrder, quantity: int, price: int) -> bool:
    """Whether a replacement loses the order's place: at another price, or for more; unless it ends the order."""
    terms = target.terms
    return quantity > target.cumulative and (price != terms[PRICE] or quantity > terms[QUANTITY])


def _validate_request(source: OrderSource, cl_ord_id: str) -> RejectReason | None:
    """Why a request is rejected, whatever order it names. An unknown symbol the gateway has found."""
    if source.ids is None:
        return RejectReason.UNKNOWN_PARTICIPANT
    return RejectReason.DUPLICATE_CL_ORD_ID if source.ids.knows(cl_ord_id) else None


def _is_order_or_replace(fields: tuple[Any, ...]) -> bool:
    """Return whether a record is a well-formed new order or replace."""
    return is_new_order(fields) if fields[0] == _NEW_ORDER else fields[0] == _REPLACE_ORDER and is_replace_order(fields)


def _is_held_back(fields: tuple[Any, ...]) -> bool:
    """Whether a gateway has not let an order or a replacement through."""
    return fields[0] not in (_NEW_ORDER, _REPLACE_ORDER) and fields[-2] in REJECTED_AT_THE_GATE


def _validate_invalid(source: OrderSource, fields: tuple[Any, ...]) -> tuple[RejectReason, str]:
    """The gateway's rejection with its detail, unless one comes before it that only the matcher knows."""
    found = RejectReason(fields[-2])
    reject_reason = None if found in REJECTED_AT_THE_GATE else _validate_request(source, fields[3])
    return (found, fields[-1]) if reject_reason is None else (reject_reason, "")


def _validate_target(
    target: ResolvedOrder | None, symbol: str, side: int, account: str | None = None
) -> RejectReason | None:
    """Why a request may not change what it names. `account` is None when the request names none."""
    if target is None:
        return RejectReason.UNKNOWN_ORDER
    if not target.matches(symbol, side):
        return RejectReason.ORDER_MISMATCH
    if account is not None and target.terms[ACCOUNT] != account:
        return RejectReason.ORDER_MISMATCH
    if target.order is None:
        return RejectReason.ORDER_ENDED
    return RejectReason.SUPERSEDED_CL_ORD_ID if target.superseded else None
