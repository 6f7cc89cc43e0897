"""Orders and requests on them (D, F, G and H) into records of a session's order streams. Pure.

The gateway routes and converts, and never answers an order itself: what it cannot route or convert goes as a record to
a symbol partition, whose matcher rejects it (architecture, rejections). Only a message that breaks FIX 4.4 is answered by
the session, with Reject(3). Text travels byte for byte, one character a byte (Latin-1).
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
    replace_order,
    sent_again,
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
    whole_number,
)
from gateway.fix.codec.messages import ApplicationMessage, SlowPathRequest
from gateway.fix.codec.order_tags import ZERO, term_not_offered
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
"""What an order-entry session takes that is about one order."""

MASS_REQUEST_TYPES = frozenset((ORDER_MASS_CANCEL_REQUEST, ORDER_MASS_STATUS_REQUEST))
"""What an order-entry session takes that is about many orders."""

_SIDES = {b"%d" % side: int(side) for side in Side}
# Reports are rendered as FIX 4.4, which lacks H (sell undisclosed). A reject of 54=H has 54=7 (undisclosed).
_FIX_SIDES = {code: side for side, code in SIDE_CODES.items()} | {b"H": 7}
_ORDER_TYPES = {b"%d" % order_type: int(order_type) for order_type in OrderType}
_TIMES_IN_FORCE = {b"%d" % time_in_force: int(time_in_force) for time_in_force in TimeInForce}
_LIMIT = int(OrderType.LIMIT)
# What is replaced rests: rejected here, another type or time comes before a fault of the price (docs/members/rules.md).
_RESTING_ORDER_TYPES = {b"%d" % _LIMIT: _LIMIT}
_RESTING_TIMES_IN_FORCE = {b"%d" % time: int(time) for time in (TimeInForce.DAY, TimeInForce.GOOD_TILL_CANCEL)}
_NEW_ORDER = int(Kind.NEW_ORDER)
_CURRENCY_PAIR = re.compile(rb"(\w{3,})/\w{3,}")
_ALLOWED_NUMBERS_TEXT = b"allowed: above 0, at most %d digits" % DECIMAL_DIGITS
_NUMBERS_KEPT = 16_384


@dataclass(frozen=True, slots=True)
class SessionReject:
    """The message breaks FIX 4.4: to be answered with Reject(3). `tag` is RefTagID(371); `detail` may be empty."""

    reject_reason: SessionRejectReason
    tag: bytes
    detail: str


class ReferenceView(Protocol):
    """What is known of one symbol partition's instruments. Entries are added and never changed."""

    @property
    def instruments(self) -> Mapping[str, Units]:
        """Symbol to units."""


class _Listing(NamedTuple):
    """Where a symbol trades, its units, and the numbers of price and quantity texts that were read before."""

    partition: str
    symbol: str
    units: Units
    ticks: dict[bytes, int]
    lots: dict[bytes, int]
    base_currency: bytes
    """EUR for the symbol EUR/USD; empty if the symbol is not a currency pair."""


class _NumberRejections(NamedTuple):
    """What is said of a price or a quantity that cannot be converted."""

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


class _InvalidError(Exception):
    """Leaves this file as a record."""

    def __init__(self, reject_reason: RejectReason, value: bytes = b"", explanation: bytes = b"") -> None:
        super().__init__(reject_reason.name)
        self.reject_reason = reject_reason
        self.detail = b"; ".join(filter(None, (value[:MAX_ECHO_BYTES], explanation))).decode("latin-1")


class OrderEntry:
    """Routes orders by symbol, and requests by the OrderID that they name, if any.

    `references` maps each symbol partition to what is known of it, growing while we run.
    """

    def __init__(
        self, references: Mapping[str, ReferenceView], identifier_bytes: int = DEFAULT_LIMITS.identifier_bytes
    ) -> None:
        self._references = references
        self._identifier_bytes = identifier_bytes
        self._listings: dict[bytes, _Listing] = {}

    def convert(
        self, home_partition: str, message: ApplicationMessage, not_offered: bytes | None = None
    ) -> tuple[str, bytes] | SessionReject:
        """(symbol partition, record payload) of one of APPLICATION_TYPES, or the Reject(3) it deserves.

        The session has checked that the required tags are there and that TransactTime(60) is one. An order or a
        replacement with a term that is `not_offered` is rejected. Raises ValueError for another MsgType: the session has
        none.
        """
        msg_type = message.msg_type
        if msg_type == NEW_ORDER_SINGLE:
            return self._new_order(home_partition, message, not_offered)
        if msg_type not in APPLICATION_TYPES:
            raise ValueError(f"MsgType {msg_type!r} is no order entry")
        reject = self._fault_of_request(msg_type, message.fields)
        if reject is not None:
            return reject
        if msg_type == ORDER_CANCEL_REQUEST:
            return self._cancel(home_partition, message)
        if msg_type == ORDER_CANCEL_REPLACE_REQUEST:
            return self._replace(home_partition, message, not_offered)
        return self._status(home_partition, message)

    def convert_unusual(
        self, home_partition: str, order: SlowPathRequest, stale_after_s: int, reject_reason: RejectReason | None = None
    ) -> tuple[str, bytes] | SessionReject:
        """As `convert`, of an order or a replacement that was sent before, or has terms that are not offered.

        `stale_after_s` is the age in seconds above which the matcher rejects what comes again; 0: none. The session has
        checked that this has an OrigSendingTime(122). With a `reject_reason` the gateway does not let it through, as in
        `reject`: the matcher still has to know that it may have come before, and then tells what became of it.
        """
        fields = order.fields
        is_again = fields.get(b"43") == b"Y"
        first_sent = parse_timestamp(fields[b"122"]) if is_again else None
        if reject_reason is None:
            routed = self.convert(home_partition, order, term_not_offered(order.msg_type, fields))
        else:
            routed = self.reject(home_partition, order, reject_reason)
        may_be_known = order.msg_type == NEW_ORDER_SINGLE and fields.get(b"97") == b"Y"
        if isinstance(routed, SessionReject) or not (is_again or may_be_known):
            return routed
        partition, payload = routed
        account = fields.get(b"1")
        return partition, encode(
            sent_again(
                None if account is None else account.decode("latin-1"),
                fields[b"55"].decode("latin-1"),
                first_sent,
                parse_timestamp(fields[b"52"]),
                stale_after_s * NANOSECONDS_PER_SECOND,
                may_be_known,
                decode(payload),
            )
        )

    def reject(
        self, home_partition: str, message: ApplicationMessage, reject_reason: RejectReason, detail: str = ""
    ) -> tuple[str, bytes] | SessionReject:
        """A NewOrderSingle(D) or a replacement (G) that the gateway does not let through, for the matcher to reject.

        `reject_reason` is one of REJECTED_AT_THE_GATE. The record goes where the message itself would have gone: there a
        resend of it, which might be let through, is found to be sequenced already (architecture, sessions).
        Raises ValueError for another MsgType: nothing else is held up.
        """
        routed = self.convert(home_partition, message)
        if isinstance(routed, SessionReject):
            return routed
        partition, _ = routed
        if message.msg_type == ORDER_CANCEL_REPLACE_REQUEST:
            return _rejected_by(partition, invalid_replace, message, reject_reason, detail)
        if message.msg_type == NEW_ORDER_SINGLE:
            return partition, _rejected_order(message, reject_reason, detail)
        raise ValueError(f"MsgType {message.msg_type!r} is not rejected at the gate")

    def convert_mass_request(
        self,
        home_partition: str,
        message: ApplicationMessage,
        whole_participant: bool = False,
        reject_reason: RejectReason | None = None,
    ) -> tuple[tuple[str, ...], bytes] | SessionReject:
        """(symbol partitions, the payload that each of them is to get) of one of MASS_REQUEST_TYPES, or its Reject(3).

        `whole_participant` is the session's entitlement to speak for all of its participant's sessions. With `reject_reason`,
        one of REJECTED_AT_THE_GATE, every partition rejects it that would have answered, for the reason that `reject`
        gives; what cannot be routed is rejected by the home partition.
        """
        msg_seq_num, msg_type, fields, session_epoch = message
        reject = self._fault_of_mass_request(msg_type, fields)
        if reject is not None:
            return reject
        cancels = msg_type == ORDER_MASS_CANCEL_REQUEST
        scope_tag, scopes = _SCOPES[msg_type]
        scope = scopes[fields[scope_tag]]
        symbol = fields[b"55"].decode("latin-1") if scope == MassScope.SYMBOL else None
        targets, detail = tuple(self._references), ""
        try:
            if scope not in tuple(MassScope):
                raise _InvalidError(RejectReason.UNSUPPORTED_SCOPE, fields[scope_tag])
            if symbol is not None:
                targets = ((self._listings.get(fields[b"55"]) or self._find(fields[b"55"])).partition,)
            _check_side(fields)
            if not_offered := term_not_offered(msg_type, fields):
                raise _InvalidError(RejectReason.UNSUPPORTED_TERM, explanation=not_offered)
        except _InvalidError as error:
            targets = (home_partition,)
            if reject_reason is None:
                reject_reason, detail = error.reject_reason, error.detail
        request = (mass_cancel if cancels else mass_status_request)(
            session_epoch,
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

    def _fault_of_mass_request(self, msg_type: bytes, fields: Fields) -> SessionReject | None:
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
        self, home_partition: str, message: ApplicationMessage, not_offered: bytes | None
    ) -> tuple[str, bytes] | SessionReject:
        msg_seq_num, _, fields, session_epoch = message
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
            # The usual case, a limit order whose numbers were read before, in as few steps as it takes.
            order_type = _ORDER_TYPES.get(fields[b"40"])
            time_in_force = _TIMES_IN_FORCE.get(fields.get(b"59", b"0"))
            quantity = listing.lots.get(fields.get(b"38", b""))
            price = listing.ticks.get(fields.get(b"44", b""))
            is_uncached = side is None or time_in_force is None or quantity is None or price is None
            if order_type != _LIMIT or is_uncached or not_offered or (listing.base_currency and b"15" in fields):
                order_type, time_in_force, quantity, price = _terms(
                    fields, listing, _ORDER_TYPES, _TIMES_IN_FORCE, not_offered
                )
        except _InvalidError as error:
            return home_partition, _rejected_order(message, error.reject_reason, error.detail)
        # The order of the fields is that of NewOrder.
        order = (
            _NEW_ORDER, session_epoch, msg_seq_num, cl_ord_id_text, account_text, listing.symbol, side, order_type,
            time_in_force, quantity, price,
        )  # fmt: skip
        return listing.partition, encode(order)

    def _fault_of_request(self, msg_type: bytes, fields: Fields) -> SessionReject | None:
        """What is wrong with a request on an order, whatever order it names."""
        if fields[b"54"] not in _FIX_SIDES:
            return _WRONG_SIDE
        if any(len(fields.get(tag, b"")) > self._identifier_bytes for tag in _REQUEST_IDENTIFIERS):
            return self._too_long(fields, _REQUEST_IDENTIFIERS)
        # FIX 4.4 requires OrigClOrdID, but an OrderID says all that it could.
        if msg_type != ORDER_STATUS_REQUEST and b"41" not in fields and b"37" not in fields:
            return SessionReject(SessionRejectReason.REQUIRED_TAG_MISSING, b"41", "")
        return None

    def _cancel(self, home_partition: str, message: ApplicationMessage) -> tuple[str, bytes]:
        msg_seq_num, _, fields, session_epoch = message
        symbol = fields[b"55"]
        partition = home_partition
        try:
            listing = self._listings.get(symbol) or self._find(symbol)
            partition = listing.partition
            _check_side(fields)
        except _InvalidError as error:
            partition = self._partition_of(fields, partition)
            return _rejected_by(partition, invalid_cancel, message, error.reject_reason, error.detail)
        partition = self._partition_of(fields, listing.partition)
        return partition, encode(
            cancel_order(
                session_epoch,
                msg_seq_num,
                fields[b"11"].decode("latin-1"),
                fields.get(b"41", b"").decode("latin-1"),
                order_position(fields.get(b"37"), partition),
                listing.symbol,
                _FIX_SIDES[fields[b"54"]],
            )
        )

    def _replace(
        self, home_partition: str, message: ApplicationMessage, not_offered: bytes | None
    ) -> tuple[str, bytes]:
        msg_seq_num, _, fields, session_epoch = message
        symbol = fields[b"55"]
        partition = self._partition_of(fields, home_partition)
        try:
            listing = self._listings.get(symbol) or self._find(symbol)
            partition = self._partition_of(fields, listing.partition)
            order_type, time_in_force, quantity, price = _terms(
                fields, listing, _RESTING_ORDER_TYPES, _RESTING_TIMES_IN_FORCE, not_offered, is_replace=True
            )
        except _InvalidError as error:
            return _rejected_by(partition, invalid_replace, message, error.reject_reason, error.detail)
        account = fields.get(b"1")
        return partition, encode(
            replace_order(
                session_epoch,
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
        msg_seq_num, _, fields, session_epoch = message
        symbol, request_id = fields[b"55"], fields.get(b"790")
        try:
            partition = (self._listings.get(symbol) or self._find(symbol)).partition
        except _InvalidError:
            partition = home_partition
        partition = self._partition_of(fields, partition)
        return partition, encode(
            status_request(
                session_epoch,
                msg_seq_num,
                None if request_id is None else request_id.decode("latin-1"),
                fields[b"11"].decode("latin-1"),
                order_position(fields.get(b"37"), partition),
                symbol.decode("latin-1"),
                _FIX_SIDES[fields[b"54"]],
            )
        )

    def _partition_of(self, fields: Fields, otherwise: str) -> str:
        """The symbol partition that a request's OrderID names, if any: only there the order's true state is known."""
        order_id = fields.get(b"37")
        if order_id is None:
            return otherwise
        named = order_id.rpartition(b"-")[0].decode("latin-1")
        return named if named in self._references else otherwise

    def fault_of_route(self, fields: Fields) -> SessionReject | None:
        """What is wrong with whom a message names beside its session: an order keeps them as long as it lives."""
        if any(len(fields.get(tag, b"")) > self._identifier_bytes for tag in ROUTING_TAGS):
            return self._too_long(fields, sorted(ROUTING_TAGS))
        return None

    def _too_long(self, fields: Fields, tags: Sequence[bytes]) -> SessionReject:
        tag = next(tag for tag in tags if len(fields.get(tag, b"")) > self._identifier_bytes)
        return SessionReject(SessionRejectReason.VALUE_INCORRECT, tag, f"longer than {self._identifier_bytes} bytes")

    def _find(self, symbol: bytes) -> _Listing:
        """Where a symbol trades. Only known symbols are remembered, so that strange ones cost no memory."""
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
        raise _InvalidError(RejectReason.UNKNOWN_SYMBOL, symbol)


def _rejected_order(message: ApplicationMessage, reject_reason: RejectReason, detail: str) -> bytes:
    """A NewOrderSingle(D) for a matcher to reject."""
    msg_seq_num, _, fields, session_epoch = message
    account = fields.get(b"1")
    return encode(
        invalid_order(
            session_epoch,
            msg_seq_num,
            fields[b"11"].decode("latin-1"),
            None if account is None else account.decode("latin-1"),
            fields[b"55"].decode("latin-1"),
            _FIX_SIDES[fields[b"54"]],
            reject_reason,
            detail,
        )
    )


def _rejected_by(
    partition: str,
    invalid: Callable[..., InvalidRequest],
    message: ApplicationMessage,
    reject_reason: RejectReason,
    detail: str,
) -> tuple[str, bytes]:
    """A cancel or a replacement for the matcher of `partition` to reject."""
    msg_seq_num, _, fields, session_epoch = message
    return partition, encode(
        invalid(
            session_epoch,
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


def _terms(
    fields: Fields,
    listing: _Listing,
    order_types: Mapping[bytes, int],
    times_in_force: Mapping[bytes, int],
    not_offered: bytes | None,
    is_replace: bool = False,
) -> tuple[int, int, int | None, int | None]:
    """(order type, time in force, lots, ticks or None). Rejections come in the order of `RejectReason`'s members.

    A replace request may omit Price(44) and OrderQty(38). An omitted value is returned as None.
    """
    _check_side(fields)
    order_type = order_types.get(fields[b"40"])
    if order_type is None:
        raise _InvalidError(RejectReason.UNSUPPORTED_ORDER_TYPE, fields[b"40"], _list_allowed(order_types))
    # TimeInForce absent means day (FIX 4.4 vol. 3, TimeInForce).
    time_in_force = times_in_force.get(fields.get(b"59", b"0"))
    if time_in_force is None:
        raise _InvalidError(RejectReason.UNSUPPORTED_TIME_IN_FORCE, fields[b"59"], _list_allowed(times_in_force))
    not_offered = not_offered or _find_conflict(fields, listing, order_type)
    if not_offered is not None:
        raise _InvalidError(RejectReason.UNSUPPORTED_TERM, explanation=not_offered)
    mantissa, decimals, lot_mantissa, lot_decimals = listing.units
    price = quantity = None
    if order_type == _LIMIT and (b"44" in fields or not is_replace):
        price = _units_of(fields.get(b"44"), mantissa, decimals, listing.ticks, _PRICE_REJECTIONS)
    if b"38" in fields or not is_replace:
        quantity = _units_of(fields.get(b"38"), lot_mantissa, lot_decimals, listing.lots, _QUANTITY_REJECTIONS)
    return order_type, time_in_force, quantity, price


def _check_side(fields: Fields) -> None:
    side = fields.get(b"54")
    if side is not None and side not in _SIDES:
        raise _InvalidError(RejectReason.UNSUPPORTED_SIDE, side, _list_allowed(_SIDES))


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


def _units_of(
    text: bytes | None, mantissa: int, decimals: int, known: dict[bytes, int], rejections: _NumberRejections
) -> int:
    """A positive decimal text as a number of units; `known` holds what texts read before meant."""
    if text is None:
        raise _InvalidError(rejections.missing)
    number = known.get(text)
    if number is not None:
        return number
    try:
        number = parse_units(text, mantissa, decimals)
    except NotANumberError:
        raise _InvalidError(rejections.malformed, text, _ALLOWED_NUMBERS_TEXT) from None
    except OffUnitError:
        unit_size = b"%b size %b" % (rejections.unit, decimal_text(mantissa, decimals))
        raise _InvalidError(rejections.off_unit, text, unit_size) from None
    if not number:
        raise _InvalidError(rejections.malformed, text, _ALLOWED_NUMBERS_TEXT)
    return _keep(known, text, number)


def _keep(numbers: dict[bytes, int], text: bytes, number: int) -> int:
    """Remember what a sound text means, in a cache that is emptied when it is full."""
    if len(numbers) >= _NUMBERS_KEPT:
        numbers.clear()
    numbers[text] = number
    return number


def order_position(order_id: bytes | None, symbol_partition: str) -> int | None:
    """The position in an OrderID(37) `<symbol partition>-<position>`: None when absent, NO_ORDER for any other text."""
    if order_id is None:
        return None
    partition, _, position = order_id.rpartition(b"-")
    if partition.decode("latin-1") != symbol_partition or (position.startswith(b"0") and position != b"0"):
        return NO_ORDER
    return whole_number(position, DECIMAL_DIGITS)
