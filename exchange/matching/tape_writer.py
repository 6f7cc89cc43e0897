"""Builds the tape records of one input record, and numbers the reports. Counts orders and trades for monitoring."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from decimal import Decimal

import msgspec
from msgspec import structs

from exchange.decoding.trade_window import TradeWindow
from exchange.matching.band_rejects import BandRejectCounter
from exchange.matching.cl_ord_ids import ResolvedOrder
from exchange.matching.connection_tracker import ConnectionState
from exchange.matching.fee_rates import Fees
from exchange.matching.instrument import AuctionPrice, TradedInstrument
from exchange.matching.market import OrderSource
from exchange.matching.order_book import MakerFill, Order, OrderQueue
from exchange.records.codec import encode
from exchange.records.positions import Destination
from exchange.records.trading import trade_tape
from exchange.records.trading.bands import AuctionEnd, Band
from exchange.records.trading.credit import BudgetReport, PositionConverted
from exchange.records.trading.entities import Instrument, Units
from exchange.records.trading.operator_commands import KillSwitchSet
from exchange.records.trading.order_entry import (
    CancelOrder,
    ChangeRequest,
    InvalidCancel,
    InvalidOrder,
    MassCancel,
    MassRequest,
    MassStatusRequest,
    NewOrder,
    OrderAttributes,
    OrdStatus,
    ReplyRoute,
    Request,
    Side,
    StatusRequest,
)
from exchange.records.trading.reject_reasons import Reject, RejectReason
from exchange.records.trading.scripts import SendMessage
from exchange.records.trading.trade_tape import (
    AuctionIndicated,
    BandSet,
    BudgetReported,
    CancelReason,
    CancelRejected,
    CommandRejected,
    ConnectionStateReported,
    ContractSettled,
    Display,
    InputRejected,
    InstrumentStateChanged,
    KillSwitchChanged,
    ListingChanged,
    MassCanceled,
    MassStatusReported,
    Notional,
    OpenInterestCounted,
    OrderAccepted,
    OrderCanceled,
    OrderCapped,
    OrderChange,
    OrderDisplayed,
    OrderExpired,
    OrderListed,
    OrderReduced,
    OrderRejected,
    OrderReplaced,
    OrderRestated,
    OrderRestricted,
    OrderRetreated,
    OrderStatus,
    OrderTriggered,
    PositionSettled,
    ReplaceRejected,
    Requester,
    ScriptedMessage,
    StatusUnknown,
    TapeRecord,
    TermsSet,
    Trade,
    TradeAmended,
    TradeHalf,
    pack_notional,
)
from exchange.runtime.times import UtcNs

_encode_into = msgspec.msgpack.Encoder().encode_into


class Activity:
    """Counts of orders and trades for monitoring, by symbol, since the matcher was created or restored.

    They affect neither its output nor its snapshot.
    """

    def __init__(self) -> None:
        self.orders: defaultdict[str, int] = defaultdict(int)
        """Accepted new orders."""
        self.trades: defaultdict[str, int] = defaultdict(int)
        self.lots: defaultdict[tuple[str, Units], int] = defaultdict(int)
        """Traded lots, by symbol and by the units at the time of the trade."""
        self.band_rejects = BandRejectCounter(self.orders, self.trades)

    def sum_volumes(self) -> dict[str, Decimal]:
        """Return the traded quantity by symbol, in the unit of OrderQty(38)."""
        volumes: dict[str, Decimal] = {}
        for (symbol, (_, _, mantissa, decimals)), lots in self.lots.items():
            volumes[symbol] = volumes.get(symbol, 0) + Decimal(lots * mantissa).scaleb(-decimals)
        return volumes


class TapeWriter:
    """Appends tape records to the output of the current input record, in the order of the calls.

    The writer numbers the reports of each input record. That number is the field `ordinal`, and becomes the last part
    of the ExecID. A response carries the reply route of its request. A report of a change to an order carries the
    order's route.

    The ClOrdID history keeps each order's terminal record. So a method that can write such a record returns the encoded
    payload.

    The frequent records are built with positional arguments, which are faster than keywords.
    """

    def __init__(self, partition: str, instruments: Mapping[str, TradedInstrument], window: TradeWindow) -> None:
        self._remember_trade = window.add
        self._destination = (partition, trade_tape.STREAM)
        self._instruments = instruments
        self._buffer = bytearray()
        self._last: TapeRecord | None = None
        """The last record written, which `end_entry` may still revise. None if it cannot be revised."""
        self.activity = Activity()
        self.begin(0, 0)

    def begin(self, cause: int, now: UtcNs) -> list[tuple[Destination, bytes]]:
        """Start on the input at position `cause`, sequenced at `now`. Return the list that collects its output."""
        self.cause = cause
        self.now = now
        self._ordinal = self._trades = 0
        self._outputs: list[tuple[Destination, bytes]] = []
        return self._outputs

    # Changes to orders

    def write_accepted(self, order: Order, request: NewOrder, display: Display | None = None) -> None:
        """Write an OrderAccepted.

        If the whole order joins the book at once, pass `display`, and do not call `end_entry`.

        This method runs for every order, so it inlines `_order_fields` and `_append`.
        """
        self._last = record = OrderAccepted(
            self.cause,
            self._ordinal,
            self.now,
            order.participant,
            order.session,
            order.route,
            order.position,
            order.cl_ord_id,
            order.attributes,
            request.units,
            0,  # cum_qty
            order.leaves,
            0,  # notional
            request.sequence_index,
            request.msg_seq_num,
            display=display,
            ends_event=display is not None,
        )
        _encode_into(record, self._buffer)
        self._outputs.append((self._destination, b"" + self._buffer))
        self._ordinal += 1
        self.activity.orders[order.attributes.symbol] += 1

    def write_trade(self, fill: MakerFill, taker: Order, units: Units, fees: Fees, is_auction: bool = False) -> bytes:
        """Write a Trade. It counts as two reports, one for each side. Both orders must already include the fill."""
        maker, price, lots, leaves, notional = fill
        maker_fee, taker_fee = fees
        self._trades += 1
        activity, symbol = self.activity, maker.attributes.symbol
        activity.trades[symbol] += 1
        activity.lots[symbol, units] += lots
        maker_half = TradeHalf(
            maker.participant,
            maker.session,
            maker.route,
            maker.position,
            maker.cl_ord_id,
            maker.attributes,
            maker.attributes.quantity - leaves,
            leaves,
            pack_notional(notional),
            maker_fee,
        )
        taker_half = TradeHalf(
            taker.participant,
            taker.session,
            taker.route,
            taker.position,
            taker.cl_ord_id,
            taker.attributes,
            taker.attributes.quantity - taker.leaves,
            taker.leaves,
            pack_notional(taker.notional),
            taker_fee,
        )
        record = Trade(
            self.cause,
            self._ordinal,
            self.now,
            self._trades,
            units,
            price,
            lots,
            maker_half,
            taker_half,
            is_auction,
            maker_display=_find_display(maker) if leaves else None,
            taker_display=_find_display(taker) if is_auction else None,
            ends_event=not (is_auction or taker.leaves),
        )
        payload = self._append(record, 2)
        self._remember_trade(symbol, payload)
        return payload

    def write_late_trade(self, ended: Order, other: Order, units: Units) -> None:
        """Write a Trade for a sandbox's late fill of the terminal order `ended`, for the whole quantity of `other`.

        Both orders must already include the fill.
        """
        maker, taker = (
            TradeHalf(
                participant=it.participant,
                session=it.session,
                route=it.route,
                order_position=it.position,
                cl_ord_id=it.cl_ord_id,
                attributes=it.attributes,
                cum_qty=it.cum_qty,
                leaves_qty=0,
                notional=pack_notional(it.notional),
            )
            for it in (ended, other)
        )
        record = Trade(
            *self._header(),
            number=1,
            units=units,
            price=other.price,
            quantity=other.cum_qty,
            maker=maker,
            taker=taker,
            ends_event=True,
        )
        self._remember_trade(record.symbol, self._append(record, 2))

    def write_canceled(
        self, order: Order, reason: CancelReason, requester: Requester | None, ends_event: bool
    ) -> bytes:
        """Write an OrderCanceled. A mass cancel calls this for every order, so it inlines `_order_fields`."""
        attributes = order.attributes
        record = OrderCanceled(
            self.cause,
            self._ordinal,
            self.now,
            order.participant,
            order.session,
            order.route,
            order.position,
            order.cl_ord_id,
            attributes,
            self._instruments[attributes.symbol].units,
            attributes.quantity - order.leaves,
            0,  # leaves_qty
            pack_notional(order.notional),
            requester,
            reason,
            ends_event=ends_event,
        )
        return self._append(record)

    def write_replaced(
        self, order: Order, requester: Requester, orig_cl_ord_id: str, keeps_priority: bool, enters_anew: bool
    ) -> bytes:
        """Write an OrderReplaced for an order that already has its new attributes.

        `enters_anew` means that the order has lost its priority, and is about to be matched like a new one.
        """
        fields = self._order_fields(order, order.leaves)
        display = None if enters_anew else _find_display(order)
        return self._append(
            OrderReplaced(
                *fields, requester, orig_cl_ord_id, keeps_priority, display=display, ends_event=not enters_anew
            )
        )

    def write_expired(self, order: Order, ends_event: bool) -> bytes:
        """Write an OrderExpired."""
        return self._append(OrderExpired(*self._order_fields(order, 0), ends_event=ends_event))

    def write_restated(self, order: Order) -> None:
        """Write an OrderRestated."""
        self._append(OrderRestated(*self._order_fields(order, order.leaves)))

    def write_triggered(self, order: Order) -> None:
        """Write an OrderTriggered for a stop that has already been turned into a market or limit order."""
        self._append(OrderTriggered(*self._order_fields(order, order.leaves)))

    def write_reduced(self, order: Order, is_resting: bool) -> None:
        """Write an OrderReduced for an order that self-trade prevention has just decremented."""
        display = _find_display(order) if is_resting else None
        self._append(OrderReduced(*self._order_fields(order, order.leaves), display=display))

    def write_capped(self, order: Order) -> None:
        """Write an OrderCapped for an order outside the book that has just been reduced because of `max_notional`."""
        self._append(OrderCapped(*self._order_fields(order, order.leaves), ends_event=True))

    def write_restricted(self, order: Order) -> None:
        """Write an OrderRestricted for a live order that a refused cancel/replace has just reduced."""
        fields = self._order_fields(order, order.leaves)
        self._append(OrderRestricted(*fields, display=_find_display(order), ends_event=True))

    def write_retreated(self, order: Order) -> None:
        """Write an OrderRetreated for a live order that a waiting cancel/replace has just changed."""
        fields = self._order_fields(order, order.leaves)
        self._append(OrderRetreated(*fields, display=_find_display(order), ends_event=True))

    def end_entry(self, order: Order) -> None:
        """End the tape event of an incoming order that stays live, and state what the order displays.

        If the last record written is about this order, add both facts to that record and encode it again. This saves
        every reader of the tape an extra record. Otherwise write an OrderDisplayed, if the order is in the book.
        """
        last, display = self._last, _find_display(order)
        if isinstance(last, OrderChange) and last.order_position == order.position:
            self._rewrite_last(structs.replace(last, display=display, ends_event=True))
        elif isinstance(last, Trade):  # this order is the taker
            self._rewrite_last(structs.replace(last, taker_display=display, ends_event=True))
        elif display is not None:
            self.write_displayed(order)
        elif isinstance(last, OrderChange) and not last.ends_event:  # a market order has met its own in an auction
            self._rewrite_last(structs.replace(last, ends_event=True))

    def _rewrite_last(self, record: TapeRecord) -> None:
        self._last, self._outputs[-1] = record, (self._destination, encode(record))

    def write_displayed(self, order: Order) -> None:
        """Write an OrderDisplayed for an order in the book. It is not a report, so `ordinal` does not advance."""
        symbol, side = order.attributes.symbol, order.attributes.side
        self._append(OrderDisplayed(*self._header(), order.position, symbol, side, order.price, order.displayed), 0)

    # Responses

    def write_listed(self, source: OrderSource, request: MassStatusRequest, orders: Iterable[Order]) -> None:
        """Write an OrderListed for each of the live `orders`.

        There may be many, so this method inlines `_order_fields` and `_append`.
        """
        new, partly_filled = OrdStatus.NEW, OrdStatus.PARTLY_FILLED
        for order in orders:
            attributes = order.attributes
            cum_qty = attributes.quantity - order.leaves
            record = OrderListed(
                self.cause,
                self._ordinal,
                self.now,
                order.participant,
                source.session,
                request.route,
                order.position,
                order.cl_ord_id,
                attributes,
                self._instruments[attributes.symbol].units,
                cum_qty,
                order.leaves,
                pack_notional(order.notional),
                request.sequence_index,
                request.msg_seq_num,
                request.request_id,
                (attributes.options and attributes.options.status) or (partly_filled if cum_qty else new),
            )
            self._outputs.append((self._destination, encode(record)))
            self._ordinal += 1
        self._last = None

    def write_status(self, source: OrderSource, request: StatusRequest, target: ResolvedOrder) -> None:
        """Write an OrderStatus."""
        fields = self._order_fields(target.order, target.order.leaves if target.terminal_status is None else 0)
        record = OrderStatus(
            *fields, request.sequence_index, request.msg_seq_num, request.request_id, target.ord_status
        )
        units = target.terminal_units or record.units
        self._append(structs.replace(record, session=source.session, route=request.route, units=units))

    def write_status_unknown(self, source: OrderSource, request: StatusRequest, reason: RejectReason) -> None:
        """Write a StatusUnknown."""
        fields = self._response_fields(source, request)
        self._append(
            StatusUnknown(*fields, request.request_id, request.cl_ord_id, request.symbol, request.side, reason)
        )

    def write_order_rejected(
        self, source: OrderSource, request: NewOrder | InvalidOrder, reject: Reject, parked_at: int | None = None
    ) -> None:
        """Write an OrderRejected. For a NewOrder in a known symbol, it echoes the attributes in the order's units."""
        echoed = request.attributes if isinstance(request, NewOrder) else request
        attributes = units = None
        if isinstance(request, NewOrder) and echoed.symbol in self._instruments:
            attributes, units = request.attributes, request.units
        record = OrderRejected(
            *self._response_fields(source, request),
            cl_ord_id=request.cl_ord_id,
            account=echoed.account,
            symbol=echoed.symbol,
            side=echoed.side,
            attributes=attributes,
            units=units,
            reject_reason=reject.reason,
            detail=reject.detail,
            amounts=b"" if isinstance(request, NewOrder) else request.amounts,
            parked_at=parked_at,
        )
        self._append(record)

    def write_change_rejected(
        self, source: OrderSource, request: ChangeRequest, target: ResolvedOrder | None, reject: Reject
    ) -> None:
        """Write a CancelRejected or ReplaceRejected. `target` is None if the order is unknown."""
        schema = CancelRejected if isinstance(request, (CancelOrder, InvalidCancel)) else ReplaceRejected
        record = schema(
            *self._response_fields(source, request),
            cl_ord_id=request.cl_ord_id,
            orig_cl_ord_id=request.orig_cl_ord_id,
            order_position=None if target is None else target.order.position,
            ord_status=None if target is None else target.ord_status,
            account=None if target is None else target.order.attributes.account,
            reject_reason=reject.reason,
            detail=reject.detail,
        )
        self._append(record)

    def write_mass_response(
        self, source: OrderSource, request: MassRequest, orders: int, reject: Reject | None
    ) -> None:
        """Write the MassCanceled or MassStatusReported that ends a mass request.

        `orders` is the number of orders that the request has canceled or listed.
        """
        schema = MassCanceled if isinstance(request, MassCancel) else MassStatusReported
        record = schema(
            *self._response_fields(source, request),
            request_id=request.request_id,
            scope=request.scope,
            symbol=request.symbol,
            side=request.side,
            whole_participant=request.whole_participant,
            targets=request.targets,
            orders=orders,
            reject_reason=None if reject is None else reject.reason,
            detail="" if reject is None else reject.detail,
        )
        self._append(record)

    # Venue events

    def write_connection_state(self, participant: str, session: str, connection: ConnectionState) -> None:
        """Write a ConnectionStateReported."""
        record = ConnectionStateReported(
            *self._header(),
            participant=participant,
            session=session,
            route=b"",
            fencing_token=connection.fencing_token,
            canceled_for=connection.canceled_for,
            good_till_cancel=connection.canceled_good_till_cancel,
        )
        self._append(record)

    def write_phase(self, instrument: TradedInstrument) -> None:
        """Write an InstrumentStateChanged with the instrument's current phase."""
        self._append(InstrumentStateChanged(*self._header(), instrument.symbol, instrument.phase))

    def write_indicated(self, symbol: str, outcome: AuctionPrice | None) -> None:
        """Write an AuctionIndicated. It is not a report, so `ordinal` does not advance."""
        price, volume, surplus = outcome or (None, 0, 0)
        side = None
        if surplus:
            side = Side.BUY if surplus > 0 else Side.SELL
        record = AuctionIndicated(
            *self._header(), symbol, price, pack_notional(volume), pack_notional(abs(surplus)), side
        )
        self._append(record, 0)

    def write_listing(self, instrument: TradedInstrument, listing: Instrument) -> None:
        """Write a ListingChanged with the instrument's current settings."""
        record = ListingChanged(
            *self._header(),
            symbol=instrument.symbol,
            phase=instrument.phase,
            units=instrument.units,
            max_order_qty=instrument.max_order_qty,
            price_band_bps=instrument.band.width_bps,
            base_asset=instrument.base_asset,
            quote_asset=instrument.quote_asset,
            min_notional=instrument.min_notional,
            name=listing.name,
            identifiers=listing.identifiers,
        )
        self._append(record)

    def write_trade_amended(self, record: TradeAmended) -> None:
        """Write a TradeAmended, which counts as two reports.

        The caller builds it with `ordinal=0`, so it must be the first report of the current input.
        """
        self._append(record, 2)

    def write_kill_switch(self, command: KillSwitchSet, orders: int) -> None:
        """Write a KillSwitchChanged. `orders` is the number of orders that the switch has just canceled."""
        self._append(KillSwitchChanged(*self._header(), command.scope, command.name, command.active, orders))

    def write_scripted_message(self, step: SendMessage) -> None:
        """Write a ScriptedMessage."""
        record = ScriptedMessage(
            *self._header(),
            step.participant,
            step.session,
            step.route,
            step.message,
            step.overrides,
            step.is_verbatim,
            step.is_copied,
        )
        self._append(record)

    def write_command_rejected(self, reason: RejectReason, detail: str) -> None:
        """Write a CommandRejected."""
        self._append(CommandRejected(*self._header(), reason, detail))

    def write_input_rejected(self, stream: str, detail: str = "not a valid record for this stream") -> None:
        """Write an InputRejected."""
        self._append(InputRejected(*self._header(), stream, detail))

    def write_budget_report(self, report: BudgetReport) -> None:
        """Write a BudgetReported. It is not a report, so `ordinal` does not advance."""
        self._append(BudgetReported(*self._header(), report), 0)

    def write_terms(self, instrument: TradedInstrument) -> None:
        """Write a TermsSet. It is not a report, so `ordinal` does not advance."""
        self._append(TermsSet(*self._header(), instrument.symbol, instrument.terms), 0)

    def write_band(self, symbol: str, band: Band | None, auction_end: AuctionEnd | None) -> None:
        """Write a BandSet. It is not a report, so `ordinal` does not advance."""
        self._append(BandSet(*self._header(), symbol, band, auction_end), 0)

    def write_open_interest(self, instrument: TradedInstrument) -> None:
        """Write an OpenInterestCounted. It is not a report, so `ordinal` does not advance."""
        self._append(OpenInterestCounted(*self._header(), instrument.symbol, instrument.open_interest), 0)

    def write_settled(self, symbol: str, price: tuple[int, int]) -> None:
        """Write a ContractSettled."""
        self._append(ContractSettled(*self._header(), symbol, price))

    def write_position_settled(self, converted: PositionConverted) -> None:
        """Write a PositionSettled."""
        record = PositionSettled(
            *self._header(),
            converted.account,
            converted.asset,
            converted.position,
            converted.price,
            converted.payment,
            converted.quote,
        )
        self._append(record)

    def _append(self, record: TapeRecord, reports: int = 1) -> bytes:
        # Encode into a buffer and copy it, instead of calling `encode`. The result of `encode` has up to 50% spare
        # capacity, which would waste memory in each payload that the ClOrdID history keeps.
        _encode_into(record, self._buffer)
        payload = b"" + self._buffer  # faster than calling `bytes`
        self._outputs.append((self._destination, payload))
        self._ordinal += reports
        self._last = record
        return payload

    def _header(self) -> tuple[int, int, int]:
        """Return the fields of TapeRecord."""
        return self.cause, self._ordinal, self.now

    def _response_fields(
        self, source: OrderSource, request: Request
    ) -> tuple[int, int, int, str, str, ReplyRoute, int, int]:
        """Return the fields of Response."""
        return (
            self.cause,
            self._ordinal,
            self.now,
            source.participant,
            source.session,
            request.route,
            request.sequence_index,
            request.msg_seq_num,
        )

    def _order_fields(
        self, order: Order, leaves_qty: int
    ) -> tuple[int, int, int, str, str, ReplyRoute, int, str, OrderAttributes, Units, int, int, Notional]:
        """Return the fields of OrderReport."""
        attributes = order.attributes
        return (
            self.cause,
            self._ordinal,
            self.now,
            order.participant,
            order.session,
            order.route,
            order.position,
            order.cl_ord_id,
            attributes,
            self._instruments[attributes.symbol].units,
            attributes.quantity - order.leaves,
            leaves_qty,
            pack_notional(order.notional),
        )


def _find_display(order: Order) -> Display | None:
    """Return the price and quantity that an order displays, or None if it is filled or waits outside the book.

    An order with leaves must already have been placed, in the book or in a waiting queue.
    """
    if not order.leaves or isinstance(order.level.side, OrderQueue):
        return None
    return order.price, order.displayed
