"""The matcher's snapshot.

One part holds the main state, and another the ConnectionTracker. Each closed page of the ClOrdID history and of the
trade history is an immutable part.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Final

import msgspec

from exchange.decoding.decoder import Part
from exchange.matching.budgets import Credit, CreditSnapshot
from exchange.matching.cl_ord_ids import AmendedTotals, ClOrdIds, GenerationSnapshot
from exchange.matching.connection_tracker import ConnectionTracker
from exchange.matching.fee_rates import FeeRatesSnapshot
from exchange.matching.id_aging import AgingState
from exchange.matching.instrument import Auction, AuctionPrice, Starter, TradedInstrument
from exchange.matching.market import AppliedSchedule, Market
from exchange.matching.order_book import Order
from exchange.matching.positions import PositionsSnapshot
from exchange.matching.price_band import HELD, Confirmation, ReferencePrice
from exchange.matching.public_bands import describe_band
from exchange.matching.quotas import Quotas
from exchange.matching.shared_values import create_sharer
from exchange.matching.trade_history import TradeHistorySnapshot
from exchange.matching.trading_day import TradingDay
from exchange.records.amounts import WideAmount, pack_amount
from exchange.records.codec import DECODE_ERRORS
from exchange.records.trading.entities import ParticipantLimits, Units
from exchange.records.trading.moved_orders import LastPriceMoved
from exchange.records.trading.operator_commands import KillSwitchSet
from exchange.records.trading.order_entry import NO_ORDER, OrderAttributes, ReplyRoute, SelfTradeMode
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import PaymentHeld, ResultAnnounced
from exchange.records.trading.rules import FIRST_RULES
from exchange.records.trading.terms import NO_TERMS, Terms
from exchange.records.trading.trade_tape import Notional, pack_notional
from exchange.runtime.times import UtcNs

_STATE = "state"
_CONNECTIONS = "connections"
"""The name of the part that holds the ConnectionTracker.

The tracker changes at every clock tick. Keeping it apart leaves the main part of an idle matcher unchanged.
"""
_ShareName = Callable[[str], str]
_NOT_NEEDED: Final = 0
_AWAITED: Final = None
"""The values of `BandSnapshot.confirmation` for Confirmation.NOT_NEEDED and Confirmation.AWAITED."""


class OrderSnapshot(msgspec.Struct, array_like=True, gc=False, forbid_unknown_fields=True):
    """The stored form of a live Order, in the book or outside it."""

    participant: str
    session: str
    route: ReplyRoute
    position: int
    cl_ord_id: str
    attributes: OrderAttributes
    leaves: int
    notional: Notional
    price: int


_decode_order = msgspec.msgpack.Decoder(OrderSnapshot).decode


class BandSnapshot(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """The part of an instrument's state that was added after release 1.4. The older part is in InstrumentSnapshot.

    `confirmation` belongs to the ReferencePrice, `held` to the PriceBand, and `next_phase` to the Auction.
    """

    confirmation: int | None = _NOT_NEEDED
    """The log position of the input whose trade confirmed the operator's price.

    Without such a trade, the value is `_NOT_NEEDED` or `_AWAITED`.
    """
    held: tuple[int, int] | None = None
    """The limits of a held band."""
    next_phase: TradingPhase | None = None


class InstrumentSnapshot(msgspec.Struct, forbid_unknown_fields=True):
    """An instrument with its orders; see TradedInstrument, ReferencePrice, PriceBand and Auction."""

    symbol: str
    units: Units
    max_order_qty: int
    base_asset: str
    quote_asset: str
    quote_scale: int
    fee_rates: tuple[int, int]
    min_notional: tuple[int, int] | None
    price_band: int | None
    protection: int | None
    reference_price: int | None
    volatility_auction_s: int | None
    phase: TradingPhase
    last_trade_price: int | None
    prices_start: int
    band_center: int | None
    band_start: int
    barred: dict[str, int]
    orders: msgspec.Raw
    """An encoded list of OrderSnapshot: the bids and then the asks, in price-time priority.

    A restore decodes the orders one at a time. Decoding a whole book at once would create so many temporary objects
    that the heap would stay fragmented.
    """
    peaks: dict[int, int]
    """The peak of each iceberg in the book, by order position."""
    waiting: list[tuple[int, int, OrderSnapshot]]
    """The orders outside the book, in queue order. Each is (index of its queue, its sort key in that queue, order)."""
    auction_end: UtcNs | None
    indicated: tuple[int, str, str] | None
    """The auction's last indication: (price, volume, surplus).

    The volume and the surplus are decimal text, because they can exceed 64 bits.
    """
    starter: Starter | None
    max_price: int | None = None
    max_position: int | None = None
    terms: Terms = NO_TERMS
    open_interest: str | None = None
    has_ended: bool = False
    protection_bps: int | None = None
    has_symmetric_fees: bool = False
    band: BandSnapshot | msgspec.UnsetType = msgspec.UNSET
    """Omitted if all its fields have their defaults, as they do under the rules of release 1.4.

    The snapshot then has the same bytes as one that release 1.4 wrote. The audit of an old log compares the two.
    """
    earlier_ticks: list[tuple[int, WideAmount]] | msgspec.UnsetType = msgspec.UNSET
    """This and `departures` are omitted if they are empty, for the same reason."""
    departures: int | msgspec.UnsetType = msgspec.UNSET


class MarketSnapshot(msgspec.Struct, forbid_unknown_fields=True, omit_defaults=True):
    """The changing state; see Market. `participants` holds the older and the younger generation of ClOrdIDs."""

    instruments: list[InstrumentSnapshot]
    participants: dict[str, tuple[GenerationSnapshot, GenerationSnapshot]]
    account_owners: dict[str, str]
    day: TradingDay
    remembered_orders: int
    stall_timeout_ns: int
    trades: TradeHistorySnapshot
    max_open_orders: int
    quotas: Quotas
    credit: dict[str, CreditSnapshot]
    changed_budgets: list[tuple[str, str]]
    adopted_ids: dict[str, int]
    """The number of adopted ClOrdIDs in the younger generation, for each participant that has any.

    An adopted ClOrdID came from another partition with a moved instrument (see `ClOrdIds.adopt`).
    """
    fees: FeeRatesSnapshot
    kill_switches: list[KillSwitchSet]
    limits: dict[str, ParticipantLimits]
    amended_orders: dict[str, tuple[dict[int, AmendedTotals], dict[int, AmendedTotals]]]
    """The `amended` totals of the older and the younger generation of ClOrdIDs, for each participant that has any."""
    schedule: AppliedSchedule | None
    rules: int = FIRST_RULES
    """The value of the last rules record. This field and those below have defaults, because release 1.0 lacks them."""
    connections: ConnectionTracker | None = None
    """Set only in a snapshot of release 1.0. Later releases store the tracker as a separate part."""
    positions: PositionsSnapshot | None = None
    self_trade_modes: dict[str, SelfTradeMode] = {}
    announced: dict[str, ResultAnnounced | PaymentHeld] = {}
    latest_released: int = NO_ORDER
    is_in_safe_mode: bool = False
    missed_transitions: list[str] = []
    id_aging: AgingState | None = None
    rejected_replaces: dict[str, dict[str, int]] = {}
    """`ClOrdIds.rejected_replaces`, for each participant that has any."""
    keeps_day_orders: bool = False
    lasting_orders: list[int] = []
    moved_prices: dict[str, LastPriceMoved] = {}


def snapshot_market(market: Market) -> Iterator[Part]:
    """Yield the parts of a snapshot."""
    yield Part(_STATE, immutable=False, encode=partial(_encode_state, market))
    yield Part(_CONNECTIONS, immutable=False, encode=partial(msgspec.msgpack.encode, market.connections))
    for participant, ids in market.participants.items():
        yield from ids.older.parts(participant)
        yield from ids.younger.parts(participant)
    yield from market.trades.window.parts()


def restore_market(market: Market, parts: Mapping[str, bytes]) -> None:
    """Restore a snapshot into an empty market. Raises ValueError if its format is unsupported."""
    try:
        _restore_state(market, msgspec.msgpack.decode(parts[_STATE], type=MarketSnapshot), parts)
    except DECODE_ERRORS as error:
        raise ValueError(
            f"matcher snapshot has an unsupported format ({error}); run the version that wrote it"
        ) from error


def _restore_state(market: Market, state: MarketSnapshot, parts: Mapping[str, bytes]) -> None:
    market.day, market.keeps_day_orders = state.day, state.keeps_day_orders
    market.lasting_orders, market.moved_prices = dict.fromkeys(state.lasting_orders), state.moved_prices
    market.connections = state.connections or msgspec.msgpack.decode(parts[_CONNECTIONS], type=ConnectionTracker)
    market.remembered_orders, market.stall_timeout_ns = state.remembered_orders, state.stall_timeout_ns
    market.max_open_orders, market.quotas = state.max_open_orders, state.quotas
    market.kill_switches = {switch.target: switch for switch in state.kill_switches}
    market.schedule, market.announced = state.schedule, state.announced
    market.set_rules(state.rules)
    market.latest_released = state.latest_released
    market.id_aging.state = state.id_aging
    market.is_in_safe_mode, market.missed_transitions = state.is_in_safe_mode, dict.fromkeys(state.missed_transitions)
    market.limits = state.limits
    market.fees.restore(state.fees)
    market.self_trade_modes.update(state.self_trade_modes)
    for account, participant in state.account_owners.items():
        market.accounts.add(account, participant)
    for participant, (older, younger) in state.participants.items():
        ids = market.participants[participant] = ClOrdIds()
        ids.older.restore(participant, older, parts)
        ids.younger.restore(participant, younger, parts)
        ids.younger.adopted = state.adopted_ids.get(participant, 0)
        ids.rejected_replaces = state.rejected_replaces.get(participant, {})
        ids.older.amended, ids.younger.amended = state.amended_orders.get(participant, ({}, {}))
    market.trades.restore(state.trades, parts)
    for participant, saved in state.credit.items():
        market.credit[participant] = Credit.restore(saved, market.participants[participant])
    if state.positions is not None:
        market.positions.restore(state.positions)
    share_name: _ShareName = create_sharer()
    for instrument in state.instruments:
        _restore_instrument(market, instrument, share_name)
    market.changed_bands.clear()
    # Restoring the orders has marked all their budgets as changed. Replace those marks with the saved ones.
    market.funds.changed.clear()
    market.funds.changed.update(dict.fromkeys(state.changed_budgets))


def _encode_state(market: Market) -> bytes:
    state = MarketSnapshot(
        instruments=[_snapshot_instrument(instrument) for instrument in market.instruments.values()],
        participants={name: (ids.older.state(), ids.younger.state()) for name, ids in market.participants.items()},
        account_owners=market.accounts.owners,
        day=market.day,
        keeps_day_orders=market.keeps_day_orders,
        lasting_orders=list(market.lasting_orders),
        moved_prices=market.moved_prices,
        remembered_orders=market.remembered_orders,
        id_aging=market.id_aging.state,
        stall_timeout_ns=market.stall_timeout_ns,
        max_open_orders=market.max_open_orders,
        quotas=market.quotas,
        adopted_ids={name: ids.younger.adopted for name, ids in market.participants.items() if ids.younger.adopted},
        kill_switches=list(market.kill_switches.values()),
        schedule=market.schedule,
        rules=market.rules_number,
        positions=market.positions.state(),
        announced=market.announced,
        latest_released=market.latest_released,
        is_in_safe_mode=market.is_in_safe_mode,
        missed_transitions=list(market.missed_transitions),
        limits=market.limits,
        self_trade_modes=market.self_trade_modes,
        fees=market.fees.state(),
        trades=market.trades.state(),
        amended_orders={
            name: (ids.older.amended, ids.younger.amended)
            for name, ids in market.participants.items()
            if ids.older.amended or ids.younger.amended
        },
        rejected_replaces={
            name: ids.rejected_replaces for name, ids in market.participants.items() if ids.rejected_replaces
        },
        credit={participant: credit.state() for participant, credit in market.credit.items()},
        changed_budgets=list(market.funds.changed),
    )
    return msgspec.msgpack.encode(state)


def _snapshot_order(order: Order) -> OrderSnapshot:
    return OrderSnapshot(
        order.participant,
        order.session,
        order.route,
        order.position,
        order.cl_ord_id,
        order.attributes,
        order.leaves,
        pack_notional(order.notional),
        order.price,
    )


def _snapshot_instrument(instrument: TradedInstrument) -> InstrumentSnapshot:
    book = instrument.book
    orders = msgspec.Raw(msgspec.msgpack.encode([_snapshot_order(order) for order in book.orders()]))
    peaks = dict(sorted((order.position, order.peak) for order in book.bids.icebergs | book.asks.icebergs))
    waiting = [
        (index, order.level.price, _snapshot_order(order))
        for index, queue in enumerate(instrument.waiting.queues)
        for order in queue.orders()
    ]
    auction = instrument.auction or Auction()
    indicated = None if (it := auction.indicated) is None else (it.price, str(it.volume), str(it.surplus))
    held_band = (instrument.band.lowest, instrument.band.highest) if instrument.band.state is HELD else None
    band = BandSnapshot(_snapshot_confirmation(instrument.reference), held_band, auction.next_phase)
    return InstrumentSnapshot(
        symbol=instrument.symbol,
        units=instrument.units,
        max_order_qty=instrument.max_order_qty,
        base_asset=instrument.base_asset,
        quote_asset=instrument.quote_asset,
        quote_scale=instrument.quote_scale,
        fee_rates=instrument.fee_rates,
        min_notional=instrument.min_notional,
        price_band=instrument.band.width_bps,
        protection=instrument.protection,
        reference_price=instrument.reference.operator_price,
        volatility_auction_s=instrument.volatility_auction_s,
        phase=instrument.phase,
        last_trade_price=instrument.reference.last_trade_price,
        prices_start=instrument.reference.start,
        band_center=instrument.band.center,
        band_start=instrument.band.start,
        barred=instrument.barred,
        orders=orders,
        peaks=peaks,
        waiting=waiting,
        auction_end=auction.end,
        indicated=indicated,
        starter=auction.starter,
        max_price=instrument.max_price,
        max_position=instrument.max_position,
        terms=instrument.terms,
        open_interest=instrument.open_interest,
        has_ended=instrument.has_ended,
        protection_bps=instrument.protection_bps,
        has_symmetric_fees=instrument.has_symmetric_fees,
        band=msgspec.UNSET if band == BandSnapshot() else band,
        earlier_ticks=[(at, pack_amount(tick)) for at, tick in instrument.reference.earlier_ticks] or msgspec.UNSET,
        departures=instrument.reference.departures or msgspec.UNSET,
    )


def _snapshot_confirmation(reference: ReferencePrice) -> int | None:
    if reference.confirmation is Confirmation.RECEIVED:
        return reference.confirmed_at
    return _AWAITED if reference.confirmation is Confirmation.AWAITED else _NOT_NEEDED


def _restore_prices(instrument: TradedInstrument, state: InstrumentSnapshot, saved: BandSnapshot) -> None:
    reference, band = instrument.reference, instrument.band
    reference.last_trade_price, reference.start = state.last_trade_price, state.prices_start
    reference.operator_price, reference.departures = state.reference_price, state.departures or 0
    reference.earlier_ticks = [(position, int(tick)) for position, tick in state.earlier_ticks or ()]
    if saved.confirmation is _AWAITED:
        reference.confirmation = Confirmation.AWAITED
    elif saved.confirmation != _NOT_NEEDED:
        reference.confirm(saved.confirmation)
    band.center, band.start = state.band_center, state.band_start
    band.update()
    if saved.held is not None:
        band.state = HELD
        band.lowest, band.highest = saved.held


def _restore_instrument(market: Market, state: InstrumentSnapshot, share_name: _ShareName) -> None:
    instrument = TradedInstrument(state.symbol, state.units, state.max_order_qty, state.price_band, market.rules)
    market.add_instrument(instrument)
    band = BandSnapshot() if state.band is msgspec.UNSET else state.band
    instrument.enter_phase(state.phase, state.auction_end)
    if instrument.auction is not None and state.indicated is not None:
        price, volume, surplus = state.indicated
        instrument.auction.indicated = AuctionPrice(price, int(volume), int(surplus))
    if instrument.auction is not None:
        instrument.auction.starter, instrument.auction.next_phase = state.starter, band.next_phase
    instrument.barred = state.barred
    instrument.has_auction_orders = state.phase is not TradingPhase.CONTINUOUS
    instrument.base_asset, instrument.quote_asset = state.base_asset, state.quote_asset
    instrument.quote_scale, instrument.fee_rates = state.quote_scale, state.fee_rates
    instrument.min_notional = state.min_notional
    instrument.max_price, instrument.max_position = state.max_price, state.max_position
    instrument.terms, instrument.open_interest, instrument.has_ended = state.terms, state.open_interest, state.has_ended
    market.positions.changed[state.symbol] = None
    market.track_closing_time(instrument)
    instrument.protection = state.protection
    instrument.protection_bps, instrument.has_symmetric_fees = state.protection_bps, state.has_symmetric_fees
    instrument.set_volatility_auctions(state.volatility_auction_s)
    _restore_prices(instrument, state, band)
    instrument.band.published = describe_band(market, instrument)
    for encoded in msgspec.msgpack.decode(state.orders, type=list[msgspec.Raw]):
        order = _restore_order(market, _decode_order(encoded), share_name)
        side, _ = instrument.sides[order.attributes.side]
        side.add(order)
        if order.position in state.peaks:
            side.show(order, state.peaks[order.position])
    for index, key, saved in state.waiting:
        instrument.waiting.queues[index].append(_restore_order(market, saved, share_name), key)
    instrument.must_run_stops = instrument.waiting.has_stops() or instrument.band.state is HELD
    market.count_open_lots(instrument)


def _restore_order(market: Market, saved: OrderSnapshot, share_name: _ShareName) -> Order:
    participant, session = share_name(saved.participant), share_name(saved.session)
    order = Order(participant, session, saved.route, saved.position, saved.cl_ord_id, saved.attributes)
    order.price, order.leaves, order.notional = saved.price, saved.leaves, int(saved.notional)
    market.share_values(order)
    market.participants[order.participant].add_live(order)
    credit = market.credit.get(participant)
    if credit is not None and order.position in credit.parked:
        return order
    if credit is not None:
        market.funds.reserve(order, order.leaves)
    market.track_expiry(order)
    return order
