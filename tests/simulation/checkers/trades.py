"""Checks properties of trades that hold under any auction or expiry rules, and that all readers follow amendments.

A trade respects its phase, safe mode, its contract's end and both orders' limits and expiry. The fills and fees that
stand in each member's FIX reports and the trades of the public feed are those that stand on the tape.
"""

from collections.abc import Iterable
from fractions import Fraction

from exchange.market_data.decoder import MarketDataDecoder
from exchange.records.trading.entities import find_recipient
from exchange.records.trading.order_entry import Side, TimeInForce
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import (
    InstrumentSet,
    ResultAnnounced,
    ResultWithdrawn,
    SafeModeSet,
    decode_reference_data,
)
from exchange.records.trading.trade_tape import InstrumentStateChanged, Trade, TradeAmended
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.checkers.payments import read_fee, read_quantity
from tests.simulation.fix_client import ReportBody

_Standing = dict[tuple[int, int], Trade | TradeAmended]
"""The last record of each trade that is not busted, by cause and number."""
_Fill = tuple[str, Fraction, Fraction, Fraction]
"""The trade ID, the price in cents, the quantity and the fee."""


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first wrong trade, or reader that disagrees with the tape."""
    fills: dict[str, list[_Fill]] = {member.name: [] for member in evidence.members}
    for partition in evidence.symbol_partitions():
        standing, phases = _check_tape(evidence, partition)
        _check_safe_mode(evidence, partition)
        _check_feed(evidence, partition, standing, phases)
        for (cause, number), trade in standing.items():
            for half in (trade.maker, trade.taker):
                terms = Fraction(trade.price), read_quantity(trade), read_fee(half)
                fills[find_recipient(half.session)].append((f"{partition}-{cause}-T{number}", *terms))
    for member in evidence.members:
        found, expected = _find_standing_fills(member.stored_reports), sorted(fills[member.name])
        assert found == expected, f"{member.name} has the fills {found}, expected {expected}"


def _check_tape(evidence: Evidence, partition: str) -> tuple[_Standing, dict[str, TradingPhase]]:
    standing: _Standing = {}
    phases: dict[str, TradingPhase] = {}
    uncross_prices: dict[str, int] = {}
    refdata = (decode_reference_data(record.payload) for record in evidence.stream(partition, "refdata"))
    closing_times = {
        it.instrument.symbol: it.instrument.closing_time for it in refdata if isinstance(it, InstrumentSet)
    }
    announced: set[str] = set()
    for _, record in evidence.list_events(partition):
        if isinstance(record, ResultAnnounced):
            announced.add(record.symbol)
        elif isinstance(record, ResultWithdrawn):
            announced.discard(record.symbol)
        elif isinstance(record, InstrumentStateChanged):
            phases[record.symbol] = record.phase
            uncross_prices.pop(record.symbol, None)
        elif isinstance(record, Trade):
            standing[record.cause, record.number] = record
            is_continuous = phases.get(record.symbol, TradingPhase.CONTINUOUS) is TradingPhase.CONTINUOUS
            assert is_continuous != record.is_auction, f"in phase {phases.get(record.symbol)}: {record}"
            if not is_continuous:
                assert uncross_prices.setdefault(record.symbol, record.price) == record.price, f"two prices: {record}"
            assert record.symbol not in announced, f"after the result was announced: {record}"
            closes_at = closing_times[record.symbol]
            assert closes_at is None or record.transact_time < closes_at, f"after the closing time: {record}"
            _check_orders(record)
        elif isinstance(record, TradeAmended):
            key = record.trade_cause, record.trade_number
            assert key in standing, f"amends a trade that does not stand: {record}"
            standing[key] = record
            if not record.quantity:
                del standing[key]
    assert not uncross_prices, f"{partition}: an uncross did not end its auction: {uncross_prices}"
    return standing, phases


def _check_safe_mode(evidence: Evidence, partition: str) -> None:
    """The record that enters safe mode causes no trade, and the one that leaves it may."""
    changes = {at: it.active for at, it in evidence.list_events(partition) if isinstance(it, SafeModeSet)}
    for _, record in evidence.tape(partition):
        if isinstance(record, Trade):
            latest = max((position for position in changes if position <= record.cause), default=None)
            assert latest is None or not changes[latest], f"in safe mode: {record}"


def _check_orders(trade: Trade) -> None:
    for order in (trade.maker.attributes, trade.taker.attributes):
        if order.price is not None:
            improvement = order.price - trade.price if order.side == Side.BUY else trade.price - order.price
            assert improvement >= 0, f"beyond a limit price: {trade}"
        if order.options is not None and order.options.expire_time:
            assert trade.transact_time < order.options.expire_time, f"after ExpireTime: {trade}"
        if order.time_in_force in (TimeInForce.AT_THE_OPENING, TimeInForce.AT_THE_CLOSE):
            assert trade.is_auction, f"an auction order traded continuously: {trade}"


def _check_feed(evidence: Evidence, partition: str, standing: _Standing, phases: dict[str, TradingPhase]) -> None:
    assert evidence.subscriber.feed is not None
    market = evidence.subscriber.feed.markets[partition]
    if _ends_mid_event(evidence, partition):
        return
    for symbol, instrument in market.instruments.items():
        assert instrument.phase is phases.get(symbol, TradingPhase.CONTINUOUS), f"public {symbol}: {instrument.phase}"
        found = [(each.key, each.price, each.quantity) for each in instrument.summary.trades]
        expected = [(key, each.price, each.quantity) for key, each in standing.items() if each.symbol == symbol]
        assert found == expected, f"public trades of {symbol}: {found}, expected {expected}"


def _ends_mid_event(evidence: Evidence, partition: str) -> bool:
    """Return whether the last clock tick caused an event, which the feed withholds because nothing ends it."""
    return any(
        isinstance(decoder, MarketDataDecoder) and decoder.state.is_mid_event
        for name, _, decoder in evidence.decoders
        if name == partition
    )


def _find_standing_fills(reports: Iterable[ReportBody]) -> list[_Fill]:
    """Return the fills, following ExecRefID(19) as a member does."""
    executions = {tags[b"17"]: tags for tags in map(dict, reports) if tags.get(b"150") in (b"F", b"G", b"H")}
    amended = [tags[b"19"] for tags in executions.values() if tags[b"150"] != b"F"]
    assert len(amended) == len(executions.keys() & amended), f"ExecRefIDs are unknown or repeated: {sorted(amended)}"
    return sorted(
        (tags[b"527"].decode(), 100 * _read(tags[b"31"]), _read(tags[b"32"]), _read(tags.get(b"12", b"0")))
        for exec_id, tags in executions.items()
        if tags[b"150"] != b"H" and exec_id not in amended
    )


def _read(text: bytes) -> Fraction:
    return Fraction(text.decode())
