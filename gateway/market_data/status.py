"""Renders SecurityStatus(f) and TradingSessionStatus(h) from the instruments' trading phases. Sans-I/O."""

from collections.abc import Iterable
from enum import IntEnum
from typing import Final

from ordinal.exchange.market_data.state import InstrumentState
from ordinal.exchange.records.trading.order_entry import Side
from ordinal.exchange.records.trading.trade_tape import TradingPhase
from ordinal.gateway.fix.codec.messages import Message
from ordinal.gateway.fix.dictionary.tags import SECURITY_STATUS, TRADING_SESSION_STATUS
from ordinal.gateway.market_data.requests import TRADING_SESSION_ID
from ordinal.gateway.messages.value_texts import UNIT_TEXTS


class SessionStatus(IntEnum):
    """TradSesStatus(340)."""

    HALTED = 1
    OPEN = 2
    CLOSED = 3
    PRE_OPEN = 4
    PRE_CLOSE = 5


_PRICE_INDICATION, _PRE_OPEN = 5, 21
_SECURITY_STATUS: Final = {
    TradingPhase.CONTINUOUS: (17, None),
    TradingPhase.HALTED: (2, None),
    TradingPhase.DELISTED: (18, None),
    TradingPhase.CLOSED: (18, 7),
    TradingPhase.OPENING_AUCTION: (_PRE_OPEN, 2),
    TradingPhase.CLOSING_AUCTION: (_PRE_OPEN, 4),
    TradingPhase.REOPENING_AUCTION: (_PRE_OPEN, 6),
    TradingPhase.VOLATILITY_AUCTION: (_PRE_OPEN, 6),
}
"""SecurityTradingStatus(326), and TradingSessionSubID(625) where that alone does not identify the phase."""
_SESSION_STATUS: Final = {
    TradingPhase.CONTINUOUS: SessionStatus.OPEN,
    TradingPhase.OPENING_AUCTION: SessionStatus.PRE_OPEN,
    TradingPhase.CLOSING_AUCTION: SessionStatus.PRE_CLOSE,
    TradingPhase.REOPENING_AUCTION: SessionStatus.OPEN,
    TradingPhase.VOLATILITY_AUCTION: SessionStatus.OPEN,
    TradingPhase.CLOSED: SessionStatus.CLOSED,
    TradingPhase.HALTED: SessionStatus.HALTED,
}
"""The first of these phases that any instrument is in determines the status of the trading session."""


def render_security_status(
    request_id: bytes, instrument: InstrumentState, is_unsolicited: bool, tags: frozenset[int]
) -> Message:
    """Return a SecurityStatus(f). `tags` are those that the message has in the session's FIX version."""
    status, sub_id = _SECURITY_STATUS[instrument.phase]
    session = text = ""
    if sub_id is not None and 625 in tags:
        session, text = f"336={TRADING_SESSION_ID.decode()}\x01625={sub_id}\x01", f"58={instrument.phase.name}\x01"
    elif sub_id is not None:  # FIX 4.2 has neither those tags nor the status Pre-open
        session, status = f"336={instrument.phase.name}\x01", _PRICE_INDICATION if status == _PRE_OPEN else status
    body = f"55={instrument.definition.symbol}\x01{session}325={'Y' if is_unsolicited else 'N'}\x01326={status}\x01"
    if (indication := instrument.indication) is not None and indication.price is not None:
        texts = UNIT_TEXTS[instrument.definition.units]
        for tag, side in ((330, Side.BUY), (331, Side.SELL)):
            imbalance = int(indication.imbalance) if indication.imbalance_side is side else 0
            body += f"{tag}={texts.quantities[int(indication.volume) + imbalance]}\x01"
        body += f"31={texts.prices[indication.price]}\x01"
    return SECURITY_STATUS, b"324=%b\x01%b" % (request_id, (body + text).encode("latin-1"))


def find_session_status(instruments: Iterable[InstrumentState]) -> SessionStatus:
    """Return the status of the whole venue. Without a listed instrument, it is closed."""
    phases = {instrument.phase for instrument in instruments}
    return next((status for phase, status in _SESSION_STATUS.items() if phase in phases), SessionStatus.CLOSED)


def render_session_status(request_id: bytes, status: SessionStatus, is_unsolicited: bool) -> Message:
    """Return a TradingSessionStatus(h)."""
    values = request_id, TRADING_SESSION_ID, b"Y" if is_unsolicited else b"N", status
    return TRADING_SESSION_STATUS, b"335=%b\x01336=%b\x01325=%b\x01340=%d\x01" % values
