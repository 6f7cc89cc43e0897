"""Parses the enumerated and decimal fields of orders. Sans-I/O."""

from collections.abc import Mapping
from typing import NamedTuple, TypeVar

from ordinal.exchange.records.decimal_text import decimal_text
from ordinal.exchange.records.trading.reject_reasons import RejectReason
from ordinal.gateway.fix.codec.fields import DECIMAL_DIGITS, MAX_ECHO_BYTES, NotANumberError, OffUnitError, parse_units

_ALLOWED_NUMBERS_TEXT = b"allowed: above 0, at most %d digits" % DECIMAL_DIGITS
_MAX_CACHED_VALUES = 16_384
_Value = TypeVar("_Value", bound=int)


class InvalidRequestError(Exception):
    """An invalid request. The converter catches it and produces a record for the matcher to reject."""

    def __init__(self, reject_reason: RejectReason, value: bytes = b"", explanation: bytes = b"") -> None:
        super().__init__(reject_reason.name)
        self.reject_reason = reject_reason
        self.detail = b"; ".join(filter(None, (value[:MAX_ECHO_BYTES], explanation))).decode("latin-1")


class SupportedValues(dict[bytes, _Value]):
    """Maps the supported FIX values of a field to those stored in records. Any other raises InvalidRequestError."""

    def __init__(self, reject_reason: RejectReason, values: Mapping[bytes, _Value]) -> None:
        super().__init__(values)
        self._reject_reason = reject_reason

    def __missing__(self, text: bytes) -> _Value:
        raise InvalidRequestError(self._reject_reason, text, b"allowed: " + b", ".join(self))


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
STOP_PRICE_REJECTIONS = _NumberRejections(*(RejectReason.INVALID_STOP_PRICE,) * 3, b"tick")
MAX_FLOOR_REJECTIONS = _NumberRejections(*(RejectReason.INVALID_MAX_FLOOR,) * 3, b"lot")


class UnitParser(dict[bytes | None, int]):
    """Maps a positive decimal to ticks or lots. An invalid value, or None, raises InvalidRequestError.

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
            raise InvalidRequestError(rejections.missing)
        try:
            number = parse_units(text, self._mantissa, self._decimals)
        except NotANumberError:
            raise InvalidRequestError(rejections.malformed, text, _ALLOWED_NUMBERS_TEXT) from None
        except OffUnitError:
            unit_size = b"%b size %b" % (rejections.unit, decimal_text(self._mantissa, self._decimals))
            raise InvalidRequestError(rejections.off_unit, text, unit_size) from None
        if not number:
            raise InvalidRequestError(rejections.malformed, text, _ALLOWED_NUMBERS_TEXT)
        if len(self) >= _MAX_CACHED_VALUES:
            self.clear()
        self[text] = number
        return number
