"""Converts orders and order requests (D, F, G and H) to records for a session's order streams. Sans-I/O.

The gateway never answers an order itself. A request that cannot be routed or converted is still sequenced, and a
matcher rejects it (architecture, rejections). The session sends a Reject(3) only for a violation of FIX 4.4. Text is
decoded as Latin-1, which preserves every byte.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from exchange.records.codec import decode, encode
from exchange.records.decimal_text import decimal_text
from exchange.records.kinds import Kind
from exchange.records.trading.order_entry import (
    NO_ORDER,
    SIDE_CODES,
    InvalidRequest,
    MassScope,
    OrderType,
    Side,
    TimeInForce,
    cancel_order,
    invalid_cancel,
    invalid_order,
    invalid_replace,
    mass_cancel,
    mass_status_request,
    poss_dup_request,
    replace_order,
    status_request,
)
from exchange.records.trading.reference_data import Units
from exchange.records.trading.reject_reasons import RejectReason
from gateway.fix.codec.fields import (
    DECIMAL_DIGITS,
    MAX_ECHO_BYTES,
    Fields,
    NotANumberError,
    OffUnitError,
    parse_timestamp,
    parse_units,
    parse_unsigned,
)
from gateway.fix.codec.messages import ApplicationMessage, SlowPathRequest
from gateway.fix.codec.order_tags import ZERO, describe_unsupported_field
from gateway.fix.codec.routing import ROUTING_TAGS
from gateway.fix.dictionary.tags import (
    NEW_ORDER_SINGLE,
    ORDER_CANCEL_REPLACE_REQUEST,
    ORDER_CANCEL_REQUEST,
    ORDER_MASS_CANCEL_REQUEST,
    ORDER_MASS_STATUS_REQUEST,
    ORDER_STATUS_REQUEST,
)
from gateway.fix.instant import NANOSECONDS_PER_SECOND
from gateway.fix.limits import DEFAULT_LIMITS
from gateway.fix.reject_reasons import SessionRejectReason

APPLICATION_TYPES = frozenset(
    (NEW_ORDER_SINGLE, ORDER_CANCEL_REQUEST, ORDER_CANCEL_REPLACE_REQUEST, ORDER_STATUS_REQUEST)
)
"""The message types that concern a single order."""

MASS_REQUEST_TYPES = frozenset((ORDER_MASS_CANCEL_REQUEST, ORDER_MASS_STATUS_REQUEST))
"""The message types that concern multiple orders."""

_SIDES = {b"%d" % side: int(side) for side in Side}
# Reports are rendered as FIX 4.4, which lacks H (sell undisclosed). A reject of 54=H has 54=7 (undisclosed).
_FIX_SIDES = {code: side for side, code in SIDE_CODES.items()} | {b"H": 7}
_ORDER_TYPES = {b"%d" % order_type: int(order_type) for order_type in OrderType}
_TIMES_IN_FORCE = {b"%d" % time_in_force: int(time_in_force) for time_in_force in TimeInForce}
_LIMIT = int(OrderType.LIMIT)
# Only resting orders can be replaced. Checking this here gives it precedence over price errors (docs/members/rules.md).
_RESTING_ORDER_TYPES = {b"%d" % _LIMIT: _LIMIT}
_RESTING_TIMES_IN_FORCE = {b"%d" % time: int(time) for time in (TimeInForce.DAY, TimeInForce.GOOD_TILL_CANCEL)}
_NEW_ORDER = int(Kind.NEW_ORDER)
_CURRENCY_PAIR = re.compile(rb"(\w{3,})/\w{3,}")
_ALLOWED_NUMBERS_TEXT = b"allowed: above 0, at most %d digits" % DECIMAL_DIGITS
_MAX_CACHED_VALUES = 16_384


@dataclass(frozen=True, slots=True)
class SessionReject:
    """A FIX 4.4 violation, to be answered with Reject(3). `tag` is RefTagID(371); `detail` may be empty."""

    reject_reason: SessionRejectReason
    tag: bytes
    detail: str


class ReferenceView(Protocol):
    """The instruments of one symbol partition. Entries are added but never changed."""

    @property
    def instruments(self) -> Mapping[str, Units]:
        """Tick and lot sizes by symbol."""


class _Listing(NamedTuple):
    """A symbol's partition and units, with caches of parsed prices and quantities."""

    partition: str
    symbol: str
    units: Units
    ticks: dict[bytes, int]
    lots: dict[bytes, int]
    base_currency: bytes
    """EUR for the symbol EUR/USD; empty if the symbol is not a currency pair."""


class _NumberRejections(NamedTuple):
    """The reject reasons for an invalid price or quantity."""

    missing: RejectReason
    malformed: RejectReason
    off_unit: RejectReason
    unit: bytes


_PRICE_REJECTIONS = _NumberRejections(
    RejectReason.PRICE_MISSING, RejectReason.PRICE_MALFORMED, RejectReason.PRICE_OFF_TICK, b"tick"
)
_QUANTITY_REJECTIONS = _NumberRejections(
    RejectReason.QUANTITY_MISSING, RejectReason.QUANTITY_MALFORMED, RejectReason.QUANTITY_OFF_LOT, b"lot"
)
_WRONG_SIDE = SessionReject(SessionRejectReason.VALUE_INCORRECT, b"54", "Side must be 1, 2, 5 or 6")
_SCOPES = {
    ORDER_MASS_CANCEL_REQUEST: (b"530", {b"%X" % scope: scope for scope in range(1, 13)}),
    ORDER_MASS_STATUS_REQUEST: (b"585", {b"%d" % scope: scope for scope in range(1, 11)}),
}
"""The tag with the scope of a mass request, and a map from its FIX values to the integers stored in records."""
_REQUEST_IDENTIFIERS = (b"11", b"41", b"55", b"37", b"1", b"790")


class _InvalidRequestError(Exception):
    """An invalid request. This module catches it and produces a record for the matcher to reject."""

    def __init__(self, reject_reason: RejectReason, value: bytes = b"", explanation: bytes = b"") -> None:
        super().__init__(reject_reason.name)
        self.reject_reason = reject_reason
        self.detail = b"; ".join(filter(None, (value[:MAX_ECHO_BYTES], explanation))).decode("latin-1")


class OrderEntry:
    """Converts requests to records, and routes them by OrderID if present, otherwise by symbol.

    `references` maps each symbol partition to its reference data, and may grow at run time.
    """

    def __init__(
        self, references: Mapping[str, ReferenceView], identifier_bytes: int = DEFAULT_LIMITS.identifier_bytes
    ) -> None:
        self._references = references
        self._identifier_bytes = identifier_bytes
        self._listings: dict[bytes, _Listing] = {}

    def convert(
        self, home_partition: str, message: ApplicationMessage, unsupported: bytes | None = None
    ) -> tuple[str, bytes] | SessionReject:
        """Convert one of APPLICATION_TYPES to (symbol partition, payload), or to a session reject.

        The session has already validated the required tags and TransactTime(60). If `unsupported` describes an
        unsupported field, an order or replace is rejected. Raises ValueError for any other MsgType.
        """
        msg_type = message.msg_type
        if msg_type == NEW_ORDER_SINGLE:
            return self._new_order(home_partition, message, unsupported)
        if msg_type not in APPLICATION_TYPES:
            raise ValueError(f"MsgType {msg_type!r} is not an order entry message")
        reject = self._validate_request(msg_type, message.fields)
        if reject is not None:
            return reject
        if msg_type == ORDER_CANCEL_REQUEST:
            return self._cancel(home_partition, message)
        if msg_type == ORDER_CANCEL_REPLACE_REQUEST:
            return self._replace(home_partition, message, unsupported)
        return self._status(home_partition, message)

    def convert_slow_path(
        self, home_partition: str, order: SlowPathRequest, stale_after_s: int, reject_reason: RejectReason | None = None
    ) -> tuple[str, bytes] | SessionReject:
        """Convert an order or replace that is a possible duplicate or has unsupported fields. See `convert`.

        The matcher rejects a resend older than `stale_after_s` seconds; 0 disables this. The session has checked that a
        resend has OrigSendingTime(122). A `reject_reason` works as in `reject`, but the record is still flagged as a
        possible duplicate, so that the matcher can report the status of the original.
        """
        fields = order.fields
        is_poss_dup = fields.get(b"43") == b"Y"
        orig_sending_time = parse_timestamp(fields[b"122"]) if is_poss_dup else None
        if reject_reason is None:
            routed = self.convert(home_partition, order, describe_unsupported_field(order.msg_type, fields))
        else:
            routed = self.reject(home_partition, order, reject_reason)
        poss_resend = order.msg_type == NEW_ORDER_SINGLE and fields.get(b"97") == b"Y"
        if isinstance(routed, SessionReject) or not (is_poss_dup or poss_resend):
            return routed
        partition, payload = routed
        account = fields.get(b"1")
        return partition, encode(
            poss_dup_request(
                None if account is None else account.decode("latin-1"),
                fields[b"55"].decode("latin-1"),
                orig_sending_time,
                parse_timestamp(fields[b"52"]),
                stale_after_s * NANOSECONDS_PER_SECOND,
                poss_resend,
                decode(payload),
            )
        )

    def reject(
        self, home_partition: str, message: ApplicationMessage, reject_reason: RejectReason, detail: str = ""
    ) -> tuple[str, bytes] | SessionReject:
        """Convert a NewOrderSingle(D) or replace (G) that failed admission to a record for the matcher to reject.

        `reject_reason` is one of ADMISSION_REJECTS. The record goes to the message's normal partition, so that a
        resend, which might pass admission, is recognized as already sequenced (architecture, sessions). Raises
        ValueError for any other MsgType.
        """
        routed = self.convert(home_partition, message)
        if isinstance(routed, SessionReject):
            return routed
        partition, _ = routed
        if message.msg_type == ORDER_CANCEL_REPLACE_REQUEST:
            return _rejected_request(partition, invalid_replace, message, reject_reason, detail)
        if message.msg_type == NEW_ORDER_SINGLE:
            return partition, _rejected_order(message, reject_reason, detail)
        raise ValueError(f"MsgType {message.msg_type!r} is not subject to admission rejects")

    def convert_mass_request(
        self,
        home_partition: str,
        message: ApplicationMessage,
        whole_participant: bool = False,
        reject_reason: RejectReason | None = None,
    ) -> tuple[tuple[str, ...], bytes] | SessionReject:
        """Convert one of MASS_REQUEST_TYPES to (symbol partitions, payload), or to a session reject.

        `whole_participant` entitles the session to act on all sessions of its participant. With a `reject_reason`, one
        of ADMISSION_REJECTS, every target partition rejects the request; see `reject` for why. The home partition
        rejects a request that cannot be routed.
        """
        msg_seq_num, msg_type, fields, sequence_index = message
        reject = self._validate_mass_request(msg_type, fields)
        if reject is not None:
            return reject
        cancels = msg_type == ORDER_MASS_CANCEL_REQUEST
        scope_tag, scopes = _SCOPES[msg_type]
        scope = scopes[fields[scope_tag]]
        symbol = fields[b"55"].decode("latin-1") if scope == MassScope.SYMBOL else None
        targets, detail = tuple(self._references), ""
        try:
            if scope not in tuple(MassScope):
                raise _InvalidRequestError(RejectReason.UNSUPPORTED_SCOPE, fields[scope_tag])
            if symbol is not None:
                targets = ((self._listings.get(fields[b"55"]) or self._find(fields[b"55"])).partition,)
            _check_side(fields)
            if unsupported := describe_unsupported_field(msg_type, fields):
                raise _InvalidRequestError(RejectReason.UNSUPPORTED_TERM, explanation=unsupported)
        except _InvalidRequestError as error:
            targets = (home_partition,)
            if reject_reason is None:
                reject_reason, detail = error.reject_reason, error.detail
        request = (mass_cancel if cancels else mass_status_request)(
            sequence_index,
            msg_seq_num,
            fields[b"11" if cancels else b"584"].decode("latin-1"),
            scope,
            symbol,
            _SIDES.get(fields.get(b"54", b"")),
            whole_participant,
            targets,
            reject_reason,
            detail,
        )
        return targets, encode(request)

    def _validate_mass_request(self, msg_type: bytes, fields: Fields) -> SessionReject | None:
        tag, scopes = _SCOPES[msg_type]
        if fields[tag] not in scopes:
            return SessionReject(SessionRejectReason.VALUE_INCORRECT, tag, "1 or 7")
        if b"54" in fields and fields[b"54"] not in _FIX_SIDES:
            return _WRONG_SIDE
        if scopes[fields[tag]] == MassScope.SYMBOL and b"55" not in fields:
            return SessionReject(SessionRejectReason.REQUIRED_TAG_MISSING, b"55", "")
        identifiers = (b"11", b"584", b"55")
        if any(len(fields.get(tag, b"")) > self._identifier_bytes for tag in identifiers):
            return self._too_long(fields, identifiers)
        return None

    def _new_order(
        self, home_partition: str, message: ApplicationMessage, unsupported: bytes | None
    ) -> tuple[str, bytes] | SessionReject:
        msg_seq_num, _, fields, sequence_index = message
        cl_ord_id = fields[b"11"]
        account = fields.get(b"1")
        symbol = fields[b"55"]
        side = _SIDES.get(fields[b"54"])
        if side is None and fields[b"54"] not in _FIX_SIDES:
            return _WRONG_SIDE
        limit = self._identifier_bytes
        if len(cl_ord_id) > limit or len(symbol) > limit or (account is not None and len(account) > limit):
            return self._too_long(fields, (b"11", b"55", b"1"))
        cl_ord_id_text = cl_ord_id.decode("latin-1")
        account_text = None if account is None else account.decode("latin-1")
        try:
            listing = self._listings.get(symbol) or self._find(symbol)
            # Fast path: a limit order whose price and quantity are cached.
            order_type = _ORDER_TYPES.get(fields[b"40"])
            time_in_force = _TIMES_IN_FORCE.get(fields.get(b"59", b"0"))
            quantity = listing.lots.get(fields.get(b"38", b""))
            price = listing.ticks.get(fields.get(b"44", b""))
            is_uncached = side is None or time_in_force is None or quantity is None or price is None
            if order_type != _LIMIT or is_uncached or unsupported or (listing.base_currency and b"15" in fields):
                order_type, time_in_force, quantity, price = _parse_attributes(
                    fields, listing, _ORDER_TYPES, _TIMES_IN_FORCE, unsupported
                )
        except _InvalidRequestError as error:
            return home_partition, _rejected_order(message, error.reject_reason, error.detail)
        # The order of the fields is that of NewOrder.
        order = (
            _NEW_ORDER, sequence_index, msg_seq_num, cl_ord_id_text, account_text, listing.symbol, side, order_type,
            time_in_force, quantity, price,
        )  # fmt: skip
        return listing.partition, encode(order)

    def _validate_request(self, msg_type: bytes, fields: Fields) -> SessionReject | None:
        """Validate the fields of a cancel, replace or status request that do not depend on the order."""
        if fields[b"54"] not in _FIX_SIDES:
            return _WRONG_SIDE
        if any(len(fields.get(tag, b"")) > self._identifier_bytes for tag in _REQUEST_IDENTIFIERS):
            return self._too_long(fields, _REQUEST_IDENTIFIERS)
        # FIX 4.4 requires OrigClOrdID, but an OrderID is enough to identify the order.
        if msg_type != ORDER_STATUS_REQUEST and b"41" not in fields and b"37" not in fields:
            return SessionReject(SessionRejectReason.REQUIRED_TAG_MISSING, b"41", "")
        return None

    def _cancel(self, home_partition: str, message: ApplicationMessage) -> tuple[str, bytes]:
        msg_seq_num, _, fields, sequence_index = message
        symbol = fields[b"55"]
        partition = home_partition
        try:
            listing = self._listings.get(symbol) or self._find(symbol)
            partition = listing.partition
            _check_side(fields)
        except _InvalidRequestError as error:
            partition = self._partition_of(fields, partition)
            return _rejected_request(partition, invalid_cancel, message, error.reject_reason, error.detail)
        partition = self._partition_of(fields, listing.partition)
        return partition, encode(
            cancel_order(
                sequence_index,
                msg_seq_num,
                fields[b"11"].decode("latin-1"),
                fields.get(b"41", b"").decode("latin-1"),
                order_position(fields.get(b"37"), partition),
                listing.symbol,
                _FIX_SIDES[fields[b"54"]],
            )
        )

    def _replace(
        self, home_partition: str, message: ApplicationMessage, unsupported: bytes | None
    ) -> tuple[str, bytes]:
        msg_seq_num, _, fields, sequence_index = message
        symbol = fields[b"55"]
        partition = self._partition_of(fields, home_partition)
        try:
            listing = self._listings.get(symbol) or self._find(symbol)
            partition = self._partition_of(fields, listing.partition)
            order_type, time_in_force, quantity, price = _parse_attributes(
                fields, listing, _RESTING_ORDER_TYPES, _RESTING_TIMES_IN_FORCE, unsupported, is_replace=True
            )
        except _InvalidRequestError as error:
            return _rejected_request(partition, invalid_replace, message, error.reject_reason, error.detail)
        account = fields.get(b"1")
        return partition, encode(
            replace_order(
                sequence_index,
                msg_seq_num,
                fields[b"11"].decode("latin-1"),
                fields.get(b"41", b"").decode("latin-1"),
                order_position(fields.get(b"37"), partition),
                None if account is None else account.decode("latin-1"),
                listing.symbol,
                _FIX_SIDES[fields[b"54"]],
                order_type,
                time_in_force if b"59" in fields else None,
                quantity,
                price,
            )
        )

    def _status(self, home_partition: str, message: ApplicationMessage) -> tuple[str, bytes]:
        msg_seq_num, _, fields, sequence_index = message
        symbol, request_id = fields[b"55"], fields.get(b"790")
        try:
            partition = (self._listings.get(symbol) or self._find(symbol)).partition
        except _InvalidRequestError:
            partition = home_partition
        partition = self._partition_of(fields, partition)
        return partition, encode(
            status_request(
                sequence_index,
                msg_seq_num,
                None if request_id is None else request_id.decode("latin-1"),
                fields[b"11"].decode("latin-1"),
                order_position(fields.get(b"37"), partition),
                symbol.decode("latin-1"),
                _FIX_SIDES[fields[b"54"]],
            )
        )

    def _partition_of(self, fields: Fields, otherwise: str) -> str:
        """Return the partition named in the request's OrderID, which holds the order's state, or `otherwise`."""
        order_id = fields.get(b"37")
        if order_id is None:
            return otherwise
        named = order_id.rpartition(b"-")[0].decode("latin-1")
        return named if named in self._references else otherwise

    def validate_routing(self, fields: Fields) -> SessionReject | None:
        """Check the length of the routing fields, which are stored for the life of the order."""
        if any(len(fields.get(tag, b"")) > self._identifier_bytes for tag in ROUTING_TAGS):
            return self._too_long(fields, sorted(ROUTING_TAGS))
        return None

    def _too_long(self, fields: Fields, tags: Sequence[bytes]) -> SessionReject:
        tag = next(tag for tag in tags if len(fields.get(tag, b"")) > self._identifier_bytes)
        return SessionReject(SessionRejectReason.VALUE_INCORRECT, tag, f"longer than {self._identifier_bytes} bytes")

    def _find(self, symbol: bytes) -> _Listing:
        """Look up a symbol's listing. Only known symbols are cached, so unknown ones use no memory."""
        text = symbol.decode("latin-1")
        for partition, reference in self._references.items():
            units = reference.instruments.get(text)
            if units is not None:
                pair = _CURRENCY_PAIR.fullmatch(symbol)
                listing = self._listings[symbol] = _Listing(partition, text, units, {}, {}, pair[1] if pair else b"")
                return listing
        upper = symbol.upper()
        if any(upper.decode("latin-1") in reference.instruments for reference in self._references.values()):
            symbol = b"%b; %b is one" % (symbol, upper)
        raise _InvalidRequestError(RejectReason.UNKNOWN_SYMBOL, symbol)


def _rejected_order(message: ApplicationMessage, reject_reason: RejectReason, detail: str) -> bytes:
    """Encode a NewOrderSingle(D) for a matcher to reject."""
    msg_seq_num, _, fields, sequence_index = message
    account = fields.get(b"1")
    return encode(
        invalid_order(
            sequence_index,
            msg_seq_num,
            fields[b"11"].decode("latin-1"),
            None if account is None else account.decode("latin-1"),
            fields[b"55"].decode("latin-1"),
            _FIX_SIDES[fields[b"54"]],
            reject_reason,
            detail,
        )
    )


def _rejected_request(
    partition: str,
    invalid: Callable[..., InvalidRequest],
    message: ApplicationMessage,
    reject_reason: RejectReason,
    detail: str,
) -> tuple[str, bytes]:
    """Encode a cancel or replace for the matcher of `partition` to reject."""
    msg_seq_num, _, fields, sequence_index = message
    return partition, encode(
        invalid(
            sequence_index,
            msg_seq_num,
            fields[b"11"].decode("latin-1"),
            fields.get(b"41", b"").decode("latin-1"),
            order_position(fields.get(b"37"), partition),
            fields[b"55"].decode("latin-1"),
            _FIX_SIDES[fields[b"54"]],
            reject_reason,
            detail,
        )
    )


def _parse_attributes(
    fields: Fields,
    listing: _Listing,
    order_types: Mapping[bytes, int],
    times_in_force: Mapping[bytes, int],
    unsupported: bytes | None,
    is_replace: bool = False,
) -> tuple[int, int, int | None, int | None]:
    """Return (order type, time in force, lots, ticks or None). Checks run in the order of `RejectReason`.

    A replace request may omit Price(44) and OrderQty(38). An omitted value is returned as None.
    """
    _check_side(fields)
    order_type = order_types.get(fields[b"40"])
    if order_type is None:
        raise _InvalidRequestError(RejectReason.UNSUPPORTED_ORDER_TYPE, fields[b"40"], _list_allowed(order_types))
    # TimeInForce absent means day (FIX 4.4 vol. 3, TimeInForce).
    time_in_force = times_in_force.get(fields.get(b"59", b"0"))
    if time_in_force is None:
        raise _InvalidRequestError(RejectReason.UNSUPPORTED_TIME_IN_FORCE, fields[b"59"], _list_allowed(times_in_force))
    unsupported = unsupported or _find_conflict(fields, listing, order_type)
    if unsupported is not None:
        raise _InvalidRequestError(RejectReason.UNSUPPORTED_TERM, explanation=unsupported)
    mantissa, decimals, lot_mantissa, lot_decimals = listing.units
    price = quantity = None
    if order_type == _LIMIT and (b"44" in fields or not is_replace):
        price = _to_units(fields.get(b"44"), mantissa, decimals, listing.ticks, _PRICE_REJECTIONS)
    if b"38" in fields or not is_replace:
        quantity = _to_units(fields.get(b"38"), lot_mantissa, lot_decimals, listing.lots, _QUANTITY_REJECTIONS)
    return order_type, time_in_force, quantity, price


def _check_side(fields: Fields) -> None:
    side = fields.get(b"54")
    if side is not None and side not in _SIDES:
        raise _InvalidRequestError(RejectReason.UNSUPPORTED_SIDE, side, _list_allowed(_SIDES))


def _list_allowed(values: Mapping[bytes, int]) -> bytes:
    return b"allowed: " + b", ".join(values)


def _find_conflict(fields: Fields, listing: _Listing, order_type: int) -> bytes | None:
    """Describe a field that the venue cannot honor with this order type or instrument. None if there is none."""
    if order_type != _LIMIT and b"44" in fields and not ZERO.fullmatch(fields[b"44"]):
        return b"Price(44)=%b on a market order; omit it or send a limit order" % fields[b"44"][:MAX_ECHO_BYTES]
    # For a currency pair, Currency(15) is the currency of OrderQty(38) (FIX 4.4 vol. 7, Foreign Exchange).
    base = listing.base_currency
    if base and fields.get(b"15", base) != base:
        return b"Currency(15)=%b; omit it or send %b" % (fields[b"15"][:MAX_ECHO_BYTES], base)
    return None


def _to_units(
    text: bytes | None, mantissa: int, decimals: int, known: dict[bytes, int], rejections: _NumberRejections
) -> int:
    """Convert a positive decimal to ticks or lots, using the cache `known`."""
    if text is None:
        raise _InvalidRequestError(rejections.missing)
    number = known.get(text)
    if number is not None:
        return number
    try:
        number = parse_units(text, mantissa, decimals)
    except NotANumberError:
        raise _InvalidRequestError(rejections.malformed, text, _ALLOWED_NUMBERS_TEXT) from None
    except OffUnitError:
        unit_size = b"%b size %b" % (rejections.unit, decimal_text(mantissa, decimals))
        raise _InvalidRequestError(rejections.off_unit, text, unit_size) from None
    if not number:
        raise _InvalidRequestError(rejections.malformed, text, _ALLOWED_NUMBERS_TEXT)
    return _cache_value(known, text, number)


def _cache_value(numbers: dict[bytes, int], text: bytes, number: int) -> int:
    """Cache and return a parsed value. The cache is cleared when it is full."""
    if len(numbers) >= _MAX_CACHED_VALUES:
        numbers.clear()
    numbers[text] = number
    return number


def order_position(order_id: bytes | None, symbol_partition: str) -> int | None:
    """Parse the position from OrderID(37), `<symbol partition>-<position>`: None if absent, NO_ORDER if invalid."""
    if order_id is None:
        return None
    partition, _, position = order_id.rpartition(b"-")
    if partition.decode("latin-1") != symbol_partition or (position.startswith(b"0") and position != b"0"):
        return NO_ORDER
    return parse_unsigned(position, DECIMAL_DIGITS)
