"""Enters orders and quotes for HOUSE, the sandbox's built-in counterparty, on request of the sandbox's API."""

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from decimal import Decimal
from typing import Annotated

from msgspec import Struct

from exchange.matching.order_types import ACCEPTED
from exchange.record_text import price_text
from exchange.records.tables import ACCEPTS_INTEGER, Problem, Table, not_allowed
from exchange.records.trading.entities import Units
from exchange.records.trading.order_entry import Side
from exchange.records.trading.scripts import ReleaseRequest
from exchange.runtime.patterns import matching
from gateway.order_entry.field_parsers import (
    PRICE_REJECTIONS,
    QUANTITY_REJECTIONS,
    InvalidTermError,
    UnitParser,
)
from ordinal.api.errors import ApiError
from ordinal.sandbox.orders.instruments import Description, Use, parse_name
from ordinal.sandbox.orders.quotes import QUOTE_SIZE, build_order, build_withdrawal
from ordinal.sandbox.venue import SandboxVenue
from ordinal.sandbox.wire import from_wire_text

_FEED_WAIT_S, _POLL_S = 2.0, 0.002
_Price = Annotated[str, matching(r"[0-9]{1,9}(\.[0-9]{1,9})?", "a price above 0, such as 1.0832"), ACCEPTS_INTEGER]


class QuotePrices(Table, frozen=True, kw_only=True):
    """The prices of a quote. One of them may be omitted."""

    bid: _Price | None = None
    ask: _Price | None = None

    def find_problems(self) -> Iterator[Problem]:
        if self.bid is None and self.ask is None:
            yield Problem("bid", "missing; a quote needs a bid, an ask or both")
        elif self.bid is not None and self.ask is not None and Decimal(self.ask) <= Decimal(self.bid):
            yield not_allowed("ask", self.ask, "a price above the bid")


class Quote(Struct, frozen=True):
    """The best prices of HOUSE in an instrument. `symbol` is its name as it was given."""

    symbol: str
    bid: str | None
    ask: str | None


async def enter_orders(venue: SandboxVenue, orders: list[str]) -> None:
    """Enter all orders that are valid, and raise ApiError if any is not."""
    terms, rejects = [_split_order(text) for text in orders], []
    symbols = await venue.proxy.first_use.open_instruments([(named, Use.QUOTE) for _, _, named, _ in terms])
    for text, (side, quantity, _, price), symbol in zip(orders, terms, symbols, strict=True):
        units = _find_units(venue, symbol)
        try:
            ticks, lots = _count_ticks(price, units), _count_lots(quantity, units)
        except InvalidTermError as error:
            rejects.append(f"{text}: {error.reject_reason.name} ({from_wire_text(error.detail)})")
            continue
        if reject := await _publish(venue, [build_order(symbol, side, lots, ticks, units, is_quote=False)]):
            rejects.append(f"{text}: {reject}")
    await _wait_for_market_data(venue, symbols)
    if rejects:
        raise ApiError("rejected", "; ".join(rejects[:100]))


def check_orders(orders: list[str]) -> None:
    """Raise ApiError if an order is malformed."""
    for text in orders:
        _split_order(text)


def _split_order(text: str) -> tuple[Side, bytes, Description, bytes]:
    match text.encode().split(maxsplit=2):
        case [b"buy" | b"sell" as side, quantity, rest] if b" " in rest.strip():
            name, price = rest.rsplit(maxsplit=1)
            return Side.BUY if side == b"buy" else Side.SELL, quantity, parse_name(name.decode()), price
    raise ApiError("rejected", f"{text[:100]!r} is not an order; allowed: buy|sell QUANTITY SYMBOL PRICE")


async def set_quote(venue: SandboxVenue, name: str, prices: QuotePrices) -> Quote:
    """Replace the orders of HOUSE in an instrument with a bid and an ask. Raises ApiError."""
    await venue.wait_until_idle()  # orders that were already sent must trade at the old quote
    (symbol,) = await venue.proxy.first_use.open_instruments([(parse_name(name), Use.QUOTE)])
    if (phase := venue.driver.orders.get_phase(symbol)) not in ACCEPTED:
        raise ApiError("conflict", f"{name} is {phase.name.lower()}; it can be quoted only while it trades")
    units, records = _find_units(venue, symbol), [build_withdrawal(symbol)]
    instrument = (await venue.operator.read_state()).last_settings[symbol]
    _, _, lot, lot_decimals = units
    lots = min(instrument.max_order_qty, max(1, QUOTE_SIZE * 10**lot_decimals // lot))
    for key, side, price in (("bid", Side.BUY, prices.bid), ("ask", Side.SELL, prices.ask)):
        try:
            if price is not None:
                records.append(
                    build_order(symbol, side, lots, _count_ticks(price.encode(), units), units, is_quote=True)
                )
        except InvalidTermError as error:
            allowed = f"a multiple above 0 of the tick size {price_text(1, units)}"
            raise ApiError("invalid_request", f"{key} {price}: not allowed; allowed: {allowed}") from error
    if reject := await _publish(venue, records):
        await _publish(venue, [build_withdrawal(symbol)])
        raise ApiError("rejected", f"{reject}; {name} now has no quote")
    await _wait_for_market_data(venue, [symbol])
    return _present_quote(venue, symbol, name)


async def withdraw_quote(venue: SandboxVenue, name: str) -> Quote:
    """Cancel the orders of HOUSE in an instrument, if there are any. Raises ApiError."""
    await venue.wait_until_idle()
    if listing := venue.proxy.first_use.instruments.find(parse_name(name), Use.QUOTE):
        await _publish(venue, [build_withdrawal(listing.symbol)])
        await _wait_for_market_data(venue, [listing.symbol])
    return Quote(name, None, None)


def list_quotes(venue: SandboxVenue) -> list[Quote]:
    """Return the quotes, in the order of their names."""
    listings = venue.proxy.first_use.instruments.by_symbol.values()
    quotes = [_present_quote(venue, it.symbol, it.quoted_as) for it in listings if it.quoted_as]
    return sorted((quote for quote in quotes if quote.bid or quote.ask), key=lambda quote: quote.symbol)


def _present_quote(venue: SandboxVenue, symbol: str, name: str) -> Quote:
    bid, ask = (venue.driver.orders.house.find_best(symbol, side) for side in (Side.BUY, Side.SELL))
    return Quote(name, *(None if it is None else price_text(it.attributes.price or 0, it.units) for it in (bid, ask)))


def _find_units(venue: SandboxVenue, symbol: str) -> Units:
    return venue.proxy.gateway.order_entry.converter.find_units(symbol.encode())


def _count_ticks(price: bytes, units: Units) -> int:
    tick, tick_decimals, _, _ = units
    return UnitParser(tick, tick_decimals, PRICE_REJECTIONS)[price]


def _count_lots(quantity: bytes, units: Units) -> int:
    _, _, lot, lot_decimals = units
    return UnitParser(lot, lot_decimals, QUANTITY_REJECTIONS)[quantity]


async def _wait_for_market_data(venue: SandboxVenue, symbols: Iterable[str]) -> None:
    """Wait until market data shows the orders of HOUSE. A test may request a snapshot right after setting a price."""
    shown, changed_at = venue.proxy.gateway.market_data.market.instruments, venue.driver.orders.house.changed_at
    with suppress(TimeoutError):
        async with asyncio.timeout(_FEED_WAIT_S):
            for symbol, time in [(it, changed_at[it]) for it in changed_at.keys() & symbols]:
                while symbol not in shown or shown[symbol].time < time:  # noqa: ASYNC110
                    await asyncio.sleep(_POLL_S)


async def _publish(venue: SandboxVenue, records: Sequence[ReleaseRequest]) -> str:
    return await asyncio.shield(venue.driver.publish_for_house(records))
