"""Parses the enumerated and decimal fields of orders and replaces, and their optional attributes. Sans-I/O.

The optional attributes, or *options*, are only parsed here. The matcher decides whether they suit the order type, the
time in force and the trading phase.

Options are parsed in two steps, to follow the precedence of rejects. `parse_instructions` runs before the price and
quantity are parsed, because an unsupported instruction takes precedence over errors in those. `ValueParser.add_to` runs
afterwards.
"""

from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Final, NamedTuple

from msgspec.structs import replace

from exchange.records.codec import MAX_INT, decimal_text
from exchange.records.trading.entities import Session, Units
from exchange.records.trading.order_entry import OrderOptions, SelfTradeMode
from exchange.records.trading.reject_reasons import RejectReason
from exchange.runtime.times import UtcNs
from gateway.fix.codec.fields import (
    DECIMAL_DIGITS,
    MAX_ECHO_BYTES,
    Fields,
    NotANumberError,
    OffUnitError,
    parse_timestamp,
    parse_units,
)
from gateway.fix.dictionary.tags import Tag
from gateway.messages.dictionary.inbound import OPTION_TAGS, ZERO

_ALLOWED_NUMBERS_TEXT = b"allowed: above 0, at most %d digits" % DECIMAL_DIGITS
_MAX_CACHED_VALUES = 16_384


class InvalidTermError(Exception):
    """An invalid request. The converter catches it and produces a record for the matcher to reject."""

    def __init__(self, reject_reason: RejectReason, value: bytes = b"", explanation: bytes = b"") -> None:
        super().__init__(reject_reason.name)
        self.reject_reason = reject_reason
        self.detail = b"; ".join(filter(None, (value[:MAX_ECHO_BYTES], explanation))).decode("latin-1")


class SupportedValues[Value: int](dict[bytes, Value]):
    """Maps a field's supported FIX values to the values in records. An unsupported value raises InvalidTermError."""

    def __init__(self, reject_reason: RejectReason, values: Mapping[bytes, Value]) -> None:
        super().__init__(values)
        self._reject_reason = reject_reason

    def __missing__(self, text: bytes) -> Value:
        raise InvalidTermError(self._reject_reason, text, b"allowed: " + b", ".join(self))


class _NumberRejections(NamedTuple):
    """The reject reasons for an invalid price or quantity."""

    missing: RejectReason
    malformed: RejectReason
    off_unit: RejectReason
    unit: bytes


PRICE_REJECTIONS = _NumberRejections(
    RejectReason.PRICE_MISSING, RejectReason.PRICE_MALFORMED, RejectReason.PRICE_OFF_TICK, b"tick"
)
QUANTITY_REJECTIONS = _NumberRejections(
    RejectReason.QUANTITY_MISSING, RejectReason.QUANTITY_MALFORMED, RejectReason.QUANTITY_OFF_LOT, b"lot"
)
STOP_PRICE_REJECTIONS = _NumberRejections(
    RejectReason.INVALID_STOP_PRICE, RejectReason.INVALID_STOP_PRICE, RejectReason.INVALID_STOP_PRICE, b"tick"
)
MAX_FLOOR_REJECTIONS = _NumberRejections(
    RejectReason.INVALID_MAX_FLOOR, RejectReason.INVALID_MAX_FLOOR, RejectReason.INVALID_MAX_FLOOR, b"lot"
)


class UnitParser(dict[bytes | None, int]):
    """Maps a positive decimal to ticks or lots. An invalid value, or None, raises InvalidTermError.

    Values are parsed on first use and cached. The cache is cleared when it is full.
    """

    def __init__(self, mantissa: int, decimals: int, rejections: _NumberRejections) -> None:
        super().__init__()
        self._mantissa = mantissa
        self._decimals = decimals
        self._rejections = rejections

    def __missing__(self, text: bytes | None) -> int:
        rejections = self._rejections
        if text is None:
            raise InvalidTermError(rejections.missing)
        try:
            number = parse_units(text, self._mantissa, self._decimals)
        except NotANumberError:
            raise InvalidTermError(rejections.malformed, text, _ALLOWED_NUMBERS_TEXT) from None
        except OffUnitError:
            unit_size = b"%b size %b" % (rejections.unit, decimal_text(self._mantissa, self._decimals))
            raise InvalidTermError(rejections.off_unit, text, unit_size) from None
        if not number:
            raise InvalidTermError(rejections.malformed, text, _ALLOWED_NUMBERS_TEXT)
        if len(self) >= _MAX_CACHED_VALUES:
            self.clear()
        self[text] = number
        return number


lacks_options: Final = OPTION_TAGS.isdisjoint
"""Return whether a message's fields have none of OPTION_TAGS, the tags that map to OrderOptions.

This is a bound method instead of a function, to save a Python call for every order.
"""

_SELF_TRADE_MODES: Final = {b"%d" % mode: mode for mode in SelfTradeMode}
_SELF_TRADE_CODES: Final = {mode.name.lower(): code for code, mode in _SELF_TRADE_MODES.items()}
_POST_ONLY: Final = b"6"
_EXEC_INSTS: Final = frozenset((b"1", b"5", _POST_ONLY))
"""The accepted values of ExecInst(18). Not held (1) and held (5) are instructions to a broker, and are ignored."""
_STOP_TYPES: Final = (b"3", b"4")
_NO_OPTIONS: Final = OrderOptions()


def list_default_fields(session: Session) -> list[tuple[bytes, bytes]]:
    """Return a session's default fields as (tag, value) pairs. Each is added to a new order that lacks the tag."""
    defaults = []
    if session.default_account is not None:
        defaults.append((Tag.ACCOUNT, session.default_account.encode("latin-1")))
    if session.self_trade_prevention is not None:
        defaults.append((Tag.SELF_MATCH_PREVENTION_INSTRUCTION, _SELF_TRADE_CODES[session.self_trade_prevention]))
    return defaults


def parse_instructions(fields: Fields) -> OrderOptions | None:
    """Parse ExecInst and self-trade prevention. Return None if they set no option. Raises InvalidTermError."""
    return _parse_instructions(
        fields.get(Tag.EXEC_INST),
        fields.get(Tag.SELF_MATCH_PREVENTION_INSTRUCTION),
        fields.get(Tag.SELF_MATCH_PREVENTION_ID),
    )


@lru_cache(maxsize=1_024)
def _parse_instructions(exec_inst: bytes | None, mode: bytes | None, owner: bytes | None) -> OrderOptions | None:
    exec_insts = [] if exec_inst is None else exec_inst.split(b" ")
    if exec_inst is not None and not _EXEC_INSTS.issuperset(exec_insts):
        raise _build_unsupported(b"ExecInst(18)=%b; omit it or send 1, 5 or 6", exec_inst)
    if mode is not None and mode not in _SELF_TRADE_MODES:
        raise _build_unsupported(b"SelfMatchPreventionInstruction(2964)=%b; send 1, 2, 3 or 100", mode)
    options = OrderOptions(
        post_only=_POST_ONLY in exec_insts,
        self_trade_mode=None if mode is None else _SELF_TRADE_MODES[mode],
        self_trade_id=None if owner is None else owner.decode("latin-1"),
    )
    return None if options == _NO_OPTIONS else options


class ValueParser:
    """Parses MinQty, the expiry, StopPx and MaxFloor for one instrument.

    `lots` is the instrument's parser for OrderQty(38), which is used for MinQty too.
    """

    def __init__(self, units: Units, lots: UnitParser) -> None:
        tick_mantissa, tick_decimals, lot_mantissa, lot_decimals = units
        self._lots = lots
        self._stop_prices = UnitParser(tick_mantissa, tick_decimals, STOP_PRICE_REJECTIONS)
        self._max_floors = UnitParser(lot_mantissa, lot_decimals, MAX_FLOOR_REJECTIONS)

    def add_to(self, options: OrderOptions | None, fields: Fields) -> OrderOptions | None:
        """Return `options` with any MinQty, expiry, StopPx and MaxFloor of `fields` added. Raises InvalidTermError."""
        min_qty = self._parse_min_qty(fields[Tag.MIN_QTY]) if Tag.MIN_QTY in fields else 0
        time = _parse_expire_time(fields[Tag.EXPIRE_TIME]) if Tag.EXPIRE_TIME in fields else 0
        date = _parse_expire_date(fields[Tag.EXPIRE_DATE]) if Tag.EXPIRE_DATE in fields else 0
        stop_price = self._parse_stop_price(fields) if Tag.STOP_PX in fields else 0
        max_floor = self._parse_max_floor(fields) if Tag.MAX_FLOOR in fields or Tag.DISPLAY_QTY in fields else 0
        if not (min_qty or time or date or stop_price or max_floor):
            return options
        return replace(
            options or _NO_OPTIONS,
            min_qty=min_qty,
            expire_time=time,
            expire_date=date,
            stop_price=stop_price,
            max_floor=max_floor,
        )

    def _parse_min_qty(self, text: bytes) -> int:
        if ZERO.fullmatch(text):
            return 0
        with suppress(InvalidTermError):
            return self._lots[text]
        raise _build_unsupported(b"MinQty(110)=%b; send a multiple of the lot size, at most OrderQty(38)", text)

    def _parse_stop_price(self, fields: Fields) -> int:
        if fields[Tag.ORD_TYPE] not in _STOP_TYPES and ZERO.fullmatch(fields[Tag.STOP_PX]):
            return 0
        return self._stop_prices[fields[Tag.STOP_PX]]

    def _parse_max_floor(self, fields: Fields) -> int:
        # MaxFloor=0 asks for a fully hidden order, so it must not be ignored like StopPx=0 on an order that is not a
        # stop. The lookup in `_max_floors` rejects it.
        max_floor, *others = {
            self._max_floors[fields[tag]] for tag in (Tag.MAX_FLOOR, Tag.DISPLAY_QTY) if tag in fields
        }
        if others:
            explanation = b"DisplayQty(1138) differs; send one of them"
            raise InvalidTermError(RejectReason.INVALID_MAX_FLOOR, fields[Tag.MAX_FLOOR], explanation)
        return max_floor


def _parse_expire_time(text: bytes) -> UtcNs:
    time = parse_timestamp(text)
    if not 0 < time <= MAX_INT:
        raise InvalidTermError(RejectReason.INVALID_EXPIRY, text, b"send a future time before the year 2262")
    return time


def _parse_expire_date(text: bytes) -> int:
    if parse_timestamp(text + b"-00:00:00") < 0:
        raise InvalidTermError(RejectReason.INVALID_EXPIRY, text, b"send a current or future date as YYYYMMDD")
    return int(text)


def _build_unsupported(template: bytes, value: bytes) -> InvalidTermError:
    return InvalidTermError(RejectReason.UNSUPPORTED_TERM, explanation=template % value[:MAX_ECHO_BYTES])
