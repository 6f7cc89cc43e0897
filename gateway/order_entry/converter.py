"""Converts orders, cancels, replaces, status requests and mass requests to order stream records. Sans-I/O.

The gateway never answers an order itself. A request that cannot be routed or converted is still sequenced, and a
matcher rejects it (architecture, rejections). The session sends a Reject(3) only for a violation of FIX 4.4, or for an
identifier that is too long. Text is decoded as Latin-1, which preserves every byte.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from msgspec import structs

from exchange.records.trading.entities import Units
from exchange.records.trading.ids import split_order_id
from exchange.records.trading.order_entry import (
    NO_ORDER,
    SIDE_CODES,
    CancelOrder,
    InvalidCancel,
    InvalidOrder,
    InvalidReplace,
    MassCancel,
    MassScope,
    MassStatusRequest,
    NewOrder,
    OrderAttributes,
    OrderStreamPayload,
    OrderType,
    PossDupRequest,
    RefusedReplace,
    ReplaceOrder,
    ReplyRoute,
    Side,
    StatusRequest,
    TimeInForce,
    set_options,
)
from exchange.records.trading.reject_reasons import ADMISSION_REJECTS, UNIT_REJECTS, RejectReason
from exchange.reference.venue_state import VenueState
from exchange.runtime.times import SECOND_NS
from gateway.fix.codec.fields import MAX_ECHO_BYTES, Fields, encode_fields, parse_timestamp
from gateway.fix.codec.messages import ROUTING_TAGS, ApplicationMessage, SlowPathRequest
from gateway.fix.dictionary.tags import (
    NEW_ORDER_SINGLE,
    ORDER_CANCEL_REPLACE_REQUEST,
    ORDER_CANCEL_REQUEST,
    ORDER_MASS_CANCEL_REQUEST,
    ORDER_MASS_STATUS_REQUEST,
    ORDER_STATUS_REQUEST,
    Tag,
)
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.messages.dictionary.echo import ECHO_BYTES, encode_echo
from gateway.messages.dictionary.inbound import ZERO, describe_unsupported_field
from gateway.messages.value_texts import ORDER_TYPE_CODES, SECURITY_ID_SOURCES
from gateway.order_entry.field_parsers import (
    PRICE_REJECTIONS,
    QUANTITY_REJECTIONS,
    InvalidTermError,
    SupportedValues,
    UnitParser,
    ValueParser,
    lacks_options,
    parse_instructions,
)

SINGLE_REQUEST_TYPES = frozenset(
    (NEW_ORDER_SINGLE, ORDER_CANCEL_REQUEST, ORDER_CANCEL_REPLACE_REQUEST, ORDER_STATUS_REQUEST)
)
"""The message types that concern a single order."""

MASS_REQUEST_TYPES = frozenset((ORDER_MASS_CANCEL_REQUEST, ORDER_MASS_STATUS_REQUEST))
"""The message types that concern multiple orders."""

SingleRequest = NewOrder | InvalidOrder | CancelOrder | InvalidCancel | ReplaceOrder | InvalidReplace | StatusRequest
"""The record for a message of one of SINGLE_REQUEST_TYPES."""

# Maps every valid Side(54) to the side that the venue puts in its reports. H (sell undisclosed) becomes 7
# (undisclosed), because reports are rendered as FIX 4.4, which lacks H.
_FIX_SIDES = {code: side for side, code in SIDE_CODES.items()} | {b"H": 7}
_LIMIT = int(OrderType.LIMIT)
_PRICED_TYPES = frozenset((_LIMIT, int(OrderType.STOP_LIMIT)))
_PRICED_TYPES_IN_REPLACE = _PRICED_TYPES | {int(OrderType.MARKET_TO_LIMIT)}
_ECHOED_AMOUNT = re.compile(rb"-?\d{1,30}(?:\.\d{1,30})?")
_CURRENCY_PAIR = re.compile(rb"(\w{3,})/\w{3,}")
IDENTIFIER_BYTES = 64
"""Maximum length of an identifier. A longer one causes Reject 373=5.

It applies to:
- ClOrdID(11), OrigClOrdID(41), OrderID(37), Account(1), Symbol(55) and SelfMatchPreventionID(2362).
- Routing fields, such as SenderSubID(50) and OnBehalfOfCompID(115).
- Request IDs, such as OrdStatusReqID(790), TradeRequestID(568) and ApplReqID(1346).
"""


@dataclass(frozen=True, slots=True)
class SessionReject:
    """A FIX 4.4 violation or an overlong identifier, to be answered with Reject(3).

    `tag` is RefTagID(371). `detail` may be empty.
    """

    reject_reason: SessionRejectReason
    tag: bytes
    detail: str


class ReferenceView(Protocol):
    """The instruments of one symbol partition. After a change, call `RequestConverter.forget_listings`."""

    @property
    def state(self) -> VenueState:
        """The partition's reference data."""


_WRONG_SIDE = SessionReject(SessionRejectReason.VALUE_INCORRECT, Tag.SIDE, "Side must be 1, 2, 5 or 6")
_MISSING_SYMBOL = SessionReject(SessionRejectReason.REQUIRED_TAG_MISSING, Tag.SYMBOL, "")
_NO_SYMBOL = b"[N/A]"
_IDENTIFIER_KINDS = {source.encode(): kind for kind, source in SECURITY_ID_SOURCES.items()}
_EXCHANGE_SYMBOL = b"8"
"""The value of SecurityIDSource(22) that means that SecurityID(48) holds the venue's own symbol."""
_SCOPES = {
    ORDER_MASS_CANCEL_REQUEST: (Tag.MASS_CANCEL_REQUEST_TYPE, {b"%X" % scope: scope for scope in range(1, 13)}),
    ORDER_MASS_STATUS_REQUEST: (Tag.MASS_STATUS_REQ_TYPE, {b"%d" % scope: scope for scope in range(1, 11)}),
}
"""By MsgType: the tag that holds a mass request's scope, and a map from its FIX values to the integers in records."""
_REQUEST_IDENTIFIERS = (
    Tag.CL_ORD_ID,
    Tag.ORIG_CL_ORD_ID,
    Tag.SYMBOL,
    Tag.ORDER_ID,
    Tag.ACCOUNT,
    Tag.ORD_STATUS_REQ_ID,
    Tag.SELF_MATCH_PREVENTION_ID,
)


_SIDES = SupportedValues(RejectReason.UNSUPPORTED_SIDE, {b"%d" % side: side for side in Side})
_ON_CLOSE_TYPES = {b"5": int(OrderType.MARKET), b"B": _LIMIT}
"""Maps the OrdType(40) values market on close and limit on close to the order types market and limit.

FIX 4.2 uses these values in place of TimeInForce(59)=7.
"""
_ORDER_TYPES = SupportedValues(
    RejectReason.UNSUPPORTED_ORDER_TYPE,
    {code.encode(): value for value, code in ORDER_TYPE_CODES.items()} | _ON_CLOSE_TYPES,
)
_ON_CLOSE_TIMES_IN_FORCE = SupportedValues(
    RejectReason.UNSUPPORTED_TIME_IN_FORCE, dict.fromkeys((b"0", b"7"), int(TimeInForce.AT_THE_CLOSE))
)
_TIMES_IN_FORCE = SupportedValues(RejectReason.UNSUPPORTED_TIME_IN_FORCE, {b"%d" % it: int(it) for it in TimeInForce})
_IMMEDIATE = (TimeInForce.IMMEDIATE_OR_CANCEL, TimeInForce.FILL_OR_KILL)
# The times in force that a replace of a limit order may have. IOC and FOK are excluded, because an IOC or FOK order
# never rests. This reject takes precedence over price errors (rules.md). The gateway finds those errors before the
# matcher sees the request, so it must check the time in force too, and do so first.
_RESTING_TIMES_IN_FORCE = SupportedValues(
    RejectReason.UNSUPPORTED_TIME_IN_FORCE, {code: it for code, it in _TIMES_IN_FORCE.items() if it not in _IMMEDIATE}
)


class _Listing:
    """A symbol's partition, and the parsers of its prices and quantities."""

    def __init__(self, partition: str, symbol: bytes, state: VenueState, has_ledger: bool) -> None:
        self.partition = partition
        self.symbol = symbol.decode("latin-1")
        latest = state.last_settings[self.symbol]
        tick_mantissa, tick_decimals, lot_mantissa, lot_decimals = self.units = latest.units
        self.is_revised = self.symbol in state.revised
        self.identifier_kinds = [kind for kind, _ in latest.identifiers.items()]
        self.ticks = UnitParser(tick_mantissa, tick_decimals, PRICE_REJECTIONS)
        self.lots = UnitParser(lot_mantissa, lot_decimals, QUANTITY_REJECTIONS)
        self.option_values = ValueParser(latest.units, self.lots)
        self.currencies: tuple[bytes, ...] = ()
        """The allowed values of Currency(15), the usual one first. Without a ledger, only a pair has known ones."""
        if pair := _CURRENCY_PAIR.fullmatch(symbol):
            # For a currency pair, Currency(15) is the currency of OrderQty(38) (FIX 4.4 vol. 7, Foreign Exchange).
            self.currencies = (pair[1],)
        elif has_ledger:  # a pair can also have a symbol such as BTC-USD
            self.currencies = latest.quote_asset.encode(), latest.base_asset.encode()


class RequestConverter:
    """Converts requests to records, and chooses their symbol partitions.

    A cancel, replace or status request goes to the partition that its OrderID(37) names, if there is one. Other
    requests are routed by symbol.

    `references` maps each symbol partition to its reference data, and may grow at run time. Fields are checked in the
    order of the reject precedence (docs/reference/rules.md).
    """

    def __init__(self, references: Mapping[str, ReferenceView], has_ledger: bool = False) -> None:
        self._references = references
        self._has_ledger = has_ledger
        self._listings: dict[bytes, _Listing] = {}

    def forget_listings(self) -> None:
        """Discard the cached routes and units, because an instrument was listed, changed or delisted."""
        self._listings.clear()

    def find_units(self, symbol: bytes) -> Units:
        """Return an instrument's tick size and lot size. Raises InvalidTermError if there is no such instrument."""
        return self._require_listing(symbol).units

    def convert(
        self,
        home_partition: str,
        message: ApplicationMessage,
        route: ReplyRoute = b"",
        unsupported: bytes | None = None,
    ) -> tuple[str, SingleRequest] | SessionReject:
        """Convert one of SINGLE_REQUEST_TYPES to (symbol partition, record), or to a session reject.

        Raises ValueError for any other MsgType. The session has already validated the required tags and
        TransactTime(60).

        `unsupported` is the description of an unsupported field that the caller has found, or None. If it is set, an
        order or replace is converted to a record that the matcher will reject.
        """
        msg_type, fields = message.msg_type, message.fields
        if Tag.SECURITY_ID in fields:
            try:
                self._resolve_security_id(fields)
            except InvalidTermError as error:
                return self._reject_security_id(home_partition, message, route, error)
        elif Tag.SYMBOL not in fields:
            return _MISSING_SYMBOL
        if msg_type == NEW_ORDER_SINGLE:
            return self._convert_order(home_partition, message, route, unsupported)
        if msg_type not in SINGLE_REQUEST_TYPES:
            raise ValueError(f"MsgType {msg_type!r} is not an order entry message")
        reject = self._validate_request(msg_type, fields)
        if reject is not None:
            return reject
        listing = self._find_listing(fields[Tag.SYMBOL])
        partition = self._partition_of(fields, home_partition if listing is None else listing.partition)
        if msg_type == ORDER_STATUS_REQUEST:
            return partition, _build_status_request(partition, message, route)
        try:
            listing = listing or self._require_listing(fields[Tag.SYMBOL])
            return partition, _build_change_request(partition, message, route, listing, unsupported)
        except InvalidTermError as error:
            return partition, _build_invalid_request(partition, message, route, error.reject_reason, error.detail)

    def convert_slow_path(
        self,
        home_partition: str,
        message: ApplicationMessage,
        stale_after_s: int,
        reject_reason: RejectReason | None = None,
        route: ReplyRoute = b"",
        echo_tags: Collection[bytes] = (),
    ) -> tuple[str, SingleRequest | PossDupRequest] | SessionReject:
        """Convert like `convert`, and also handle unsupported fields, failed admission and possible duplicates.

        `reject_reason` is set if an order or replace has failed admission, and the matcher then rejects it. The record
        still goes to the partition that `convert` chooses. A later resend may pass admission, and would go there. That
        partition must have the original, to recognize the resend as already sequenced (architecture, sessions).

        The record of a rejected replace keeps the requested terms. The matcher needs them, because it still reduces or
        cancels the order if the replace asked for less risk (a refused replace).

        A possible duplicate is wrapped in a PossDupRequest, so that the matcher can report on the original order. The
        matcher rejects a resend that is older than `stale_after_s` seconds, unless that is 0. The FIX session has
        already checked that a resend has OrigSendingTime(122).
        """
        msg_type, fields = message.msg_type, message.fields
        is_slow_path = isinstance(message, SlowPathRequest)
        unsupported = (
            describe_unsupported_field(msg_type, fields, echo_tags) if is_slow_path and reject_reason is None else None
        )
        outcome = self.convert(home_partition, message, route, unsupported)
        if isinstance(outcome, SessionReject):
            return outcome
        partition, request = outcome
        if reject_reason is not None:
            refused = _build_invalid_request(partition, message, route, reject_reason, "")
            if isinstance(request, ReplaceOrder):
                refused = RefusedReplace(**structs.asdict(refused), terms=request)
            request = refused
        if not is_slow_path or isinstance(request, CancelOrder | InvalidCancel | StatusRequest):
            return partition, request
        orig_sending_time = (
            parse_timestamp(fields[Tag.ORIG_SENDING_TIME]) if fields.get(Tag.POSS_DUP_FLAG) == b"Y" else None
        )
        poss_resend = msg_type == NEW_ORDER_SINGLE and fields.get(Tag.POSS_RESEND) == b"Y"
        if orig_sending_time is None and not poss_resend:
            return partition, request
        sending_time, stale_after = parse_timestamp(fields[Tag.SENDING_TIME]), stale_after_s * SECOND_NS
        return partition, PossDupRequest(orig_sending_time, sending_time, stale_after, poss_resend, request)

    def convert_mass_request(
        self,
        home_partition: str,
        message: ApplicationMessage,
        whole_participant: bool = False,
        route: ReplyRoute = b"",
    ) -> tuple[tuple[str, ...], MassCancel | MassStatusRequest] | SessionReject:
        """Convert one of MASS_REQUEST_TYPES to (symbol partitions, record), or to a session reject.

        `whole_participant` entitles the session to act on the orders of all sessions of its participant. A request with
        an unknown symbol, or an unsupported scope, side or field, goes only to the home partition, which rejects it.
        """
        msg_type, fields = message.msg_type, message.fields
        reject = self._validate_mass_request(msg_type, fields)
        if reject is not None:
            return reject
        cancels = msg_type == ORDER_MASS_CANCEL_REQUEST
        scope_tag, scopes = _SCOPES[msg_type]
        scope = scopes[fields[scope_tag]]
        side = _SIDES.get(fields.get(Tag.SIDE, b""))
        targets, reject_reason, detail = tuple(self._references), None, ""
        try:
            if scope not in tuple(MassScope):
                raise InvalidTermError(RejectReason.UNSUPPORTED_SCOPE, fields[scope_tag])
            if scope == MassScope.SYMBOL:
                if Tag.SECURITY_ID in fields:
                    self._resolve_security_id(fields)
                targets = (self._require_listing(fields[Tag.SYMBOL]).partition,)
            if Tag.SIDE in fields:
                side = _SIDES[fields[Tag.SIDE]]
            if unsupported := describe_unsupported_field(msg_type, fields):
                raise InvalidTermError(RejectReason.UNSUPPORTED_TERM, explanation=unsupported)
        except InvalidTermError as error:
            targets, reject_reason, detail = (home_partition,), error.reject_reason, error.detail
        schema: type[MassCancel | MassStatusRequest] = MassCancel if cancels else MassStatusRequest
        return targets, schema(
            sequence_index=message.sequence_index,
            msg_seq_num=message.msg_seq_num,
            route=route,
            request_id=fields[Tag.CL_ORD_ID if cancels else Tag.MASS_STATUS_REQ_ID].decode("latin-1"),
            scope=scope,
            symbol=_get_text(fields, Tag.SYMBOL) if scope == MassScope.SYMBOL else None,
            side=side,
            whole_participant=whole_participant,
            targets=targets,
            reject_reason=reject_reason,
            detail=detail,
        )

    def _validate_mass_request(self, msg_type: bytes, fields: Fields) -> SessionReject | None:
        tag, scopes = _SCOPES[msg_type]
        if fields[tag] not in scopes:
            return SessionReject(SessionRejectReason.VALUE_INCORRECT, tag, "1 or 7")
        if Tag.SIDE in fields and fields[Tag.SIDE] not in _FIX_SIDES:
            return _WRONG_SIDE
        if scopes[fields[tag]] == MassScope.SYMBOL and Tag.SYMBOL not in fields and Tag.SECURITY_ID not in fields:
            return _MISSING_SYMBOL
        return self._validate_lengths(fields, (Tag.CL_ORD_ID, Tag.MASS_STATUS_REQ_ID, Tag.SYMBOL))

    def _convert_order(
        self, home_partition: str, message: ApplicationMessage, route: ReplyRoute, unsupported: bytes | None
    ) -> tuple[str, SingleRequest] | SessionReject:
        """Convert a NewOrderSingle(D).

        Checks are inlined for speed. A plain limit order whose price and quantity are cached calls no Python helper.
        """
        fields = message.fields
        cl_ord_id, account, symbol = fields[Tag.CL_ORD_ID], fields.get(Tag.ACCOUNT), fields[Tag.SYMBOL]
        if fields[Tag.SIDE] not in _FIX_SIDES:
            return _WRONG_SIDE
        limit = IDENTIFIER_BYTES
        is_too_long = len(cl_ord_id) > limit or len(symbol) > limit or (account is not None and len(account) > limit)
        if is_too_long and (reject := self._validate_lengths(fields, (Tag.CL_ORD_ID, Tag.SYMBOL, Tag.ACCOUNT))):
            return reject
        is_plain = lacks_options(fields)
        if not is_plain and len(fields.get(Tag.SELF_MATCH_PREVENTION_ID, b"")) > IDENTIFIER_BYTES:
            return _build_too_long(Tag.SELF_MATCH_PREVENTION_ID)
        try:
            listing = self._listings.get(symbol) or self._require_listing(symbol)
            side = _SIDES[fields[Tag.SIDE]]
            order_type = _ORDER_TYPES[fields[Tag.ORD_TYPE]]
            # TimeInForce absent means day (FIX 4.4 vol. 3, TimeInForce).
            times_in_force = _ON_CLOSE_TIMES_IN_FORCE if fields[Tag.ORD_TYPE] in _ON_CLOSE_TYPES else _TIMES_IN_FORCE
            time_in_force = times_in_force[fields.get(Tag.TIME_IN_FORCE, b"0")]
            if unsupported or order_type != _LIMIT or (listing.currencies and Tag.CURRENCY in fields):
                _check_supported(fields, listing, order_type in _PRICED_TYPES, unsupported)
            instructions = None if is_plain else parse_instructions(fields)
            price = listing.ticks[fields.get(Tag.PRICE)] if order_type in _PRICED_TYPES else None
            quantity = listing.lots[fields.get(Tag.ORDER_QTY)]
            options = None if is_plain else listing.option_values.add_to(instructions, fields)
        except InvalidTermError as error:
            partition = home_partition
            if error.reject_reason in UNIT_REJECTS and self._listings[symbol].is_revised:
                # An invalid order normally goes to the home partition. But this instrument's settings have changed, so
                # the order may be a resend of one that was valid with the old tick or lot size. Send it to the symbol's
                # partition, which can recognize the ClOrdID of the original.
                partition = self._listings[symbol].partition
            return partition, _build_invalid_request(partition, message, route, error.reject_reason, error.detail)
        account_text = None if account is None else account.decode("latin-1")
        attributes = OrderAttributes(
            account_text, listing.symbol, side, order_type, time_in_force, quantity, price, options
        )
        order = NewOrder(
            message.sequence_index, message.msg_seq_num, route, cl_ord_id.decode("latin-1"), attributes, listing.units
        )
        return listing.partition, order

    def _validate_request(self, msg_type: bytes, fields: Fields) -> SessionReject | None:
        """Check a request's side and identifiers. These checks need no knowledge of the order that it refers to."""
        if fields[Tag.SIDE] not in _FIX_SIDES:
            return _WRONG_SIDE
        if reject := self._validate_lengths(fields, _REQUEST_IDENTIFIERS):
            return reject
        # FIX 4.4 requires OrigClOrdID, but an OrderID is enough to identify the order.
        is_change = msg_type in (ORDER_CANCEL_REQUEST, ORDER_CANCEL_REPLACE_REQUEST)
        if is_change and Tag.ORIG_CL_ORD_ID not in fields and Tag.ORDER_ID not in fields:
            return SessionReject(SessionRejectReason.REQUIRED_TAG_MISSING, Tag.ORIG_CL_ORD_ID, "")
        return None

    def _partition_of(self, fields: Fields, otherwise: str) -> str:
        """Return the partition that the request's OrderID names.

        Return `otherwise` if the request has no OrderID, or if the OrderID names no known partition.
        """
        order_id = fields.get(Tag.ORDER_ID)
        if order_id is None:
            return otherwise
        named = split_order_id(order_id.decode("latin-1"))[0]
        return named if named in self._references else otherwise

    def validate_routing(self, fields: Fields) -> SessionReject | None:
        """Check the length of the routing fields, which are stored for the life of the order."""
        return self._validate_lengths(fields, sorted(ROUTING_TAGS))

    def _validate_lengths(self, fields: Fields, tags: Sequence[bytes]) -> SessionReject | None:
        for tag in tags:
            if len(fields.get(tag, b"")) > IDENTIFIER_BYTES:
                return _build_too_long(tag)
        return None

    def _resolve_security_id(self, fields: Fields) -> None:
        """Look up the instrument of a request's SecurityID(48), and set Symbol(55). Raises InvalidTermError.

        If the request also has a symbol, the SecurityID must not contradict it. An unknown SecurityID counts as a
        contradiction only if the symbol's instrument has an identifier of the same kind, such as an ISIN. Otherwise an
        unknown SecurityID is ignored, and the symbol is used.
        """
        symbol = fields.setdefault(Tag.SYMBOL, _NO_SYMBOL)
        security_id, source = fields[Tag.SECURITY_ID], fields.get(Tag.SECURITY_ID_SOURCE, b"")
        kind = _IDENTIFIER_KINDS.get(source, "")
        if source == _EXCHANGE_SYMBOL:
            identified = security_id if self._find_listing(security_id) else None
        else:
            identified = self._find_symbol(kind, security_id)
        if identified is not None and symbol in (_NO_SYMBOL, identified):
            fields[Tag.SYMBOL] = identified
            return
        named = b"SecurityID(48)=%b" % security_id[:MAX_ECHO_BYTES]
        if symbol == _NO_SYMBOL:
            explanation = b"no instrument has %b with SecurityIDSource(22)=%b" % (named, source or b"absent")
            raise InvalidTermError(RejectReason.UNKNOWN_SYMBOL, explanation=explanation)
        listing = self._find_listing(symbol)
        if identified is not None or (listing is not None and kind in listing.identifier_kinds):
            explanation = b"%b contradicts Symbol(55); correct or omit one of them" % named
            raise InvalidTermError(RejectReason.UNSUPPORTED_TERM, explanation=explanation)

    def _find_symbol(self, kind: str, security_id: bytes) -> bytes | None:
        """Return the symbol that has this identifier, or None. A listed instrument is preferred to a delisted one."""
        symbol, key = None, (kind, security_id.decode("latin-1"))
        for reference in self._references.values():
            holder = reference.state.identifiers.get(key)
            if holder is not None and (symbol is None or holder in reference.state.instruments):
                symbol = holder
        return None if symbol is None else symbol.encode()

    def _reject_security_id(
        self, home_partition: str, message: ApplicationMessage, route: ReplyRoute, error: InvalidTermError
    ) -> tuple[str, SingleRequest] | SessionReject:
        """Build the record of a request whose SecurityID(48) is unknown or contradicts its symbol."""
        fields = message.fields
        if reject := self._validate_request(message.msg_type, fields):
            return reject
        listing = self._find_listing(fields[Tag.SYMBOL])
        partition = self._partition_of(fields, home_partition if listing is None else listing.partition)
        # No kind of record describes an invalid status request. So build a normal status request, with a symbol that
        # does not exist. The matcher then answers that the order is unknown.
        if message.msg_type == ORDER_STATUS_REQUEST:
            return partition, structs.replace(_build_status_request(partition, message, route), symbol="[N/A]")
        return partition, _build_invalid_request(partition, message, route, error.reject_reason, error.detail)

    def _find_listing(self, symbol: bytes) -> _Listing | None:
        """Look up a symbol's listing. Only known symbols are cached, so unknown ones use no memory.

        A delisted symbol is still routed to its last partition, which rejects new orders and knows the earlier ones.

        When an instrument moves to another partition, the gateway may read the new listing before the old delisting.
        Both partitions then seem to list it. Either may be chosen, because the old partition just rejects the orders.
        """
        if listing := self._listings.get(symbol):
            return listing
        name = symbol.decode("latin-1")
        known = {partition: it.state for partition, it in self._references.items() if name in it.state.last_settings}
        if not known:
            return None
        partition = max(known, key=lambda each: _rank_listing(known[each], name))
        return self._listings.setdefault(symbol, _Listing(partition, symbol, known[partition], self._has_ledger))

    def _require_listing(self, symbol: bytes) -> _Listing:
        if listing := self._find_listing(symbol):
            return listing
        if self._find_listing(symbol.upper()):
            symbol = b"%b; %b is one" % (symbol, symbol.upper())
        raise InvalidTermError(RejectReason.UNKNOWN_SYMBOL, symbol)


def add_echo(
    partition: str, record: OrderStreamPayload, message: ApplicationMessage, tags: Sequence[bytes]
) -> OrderStreamPayload:
    """Copy the message's fields with the given `tags` into an order or replace, so that its reports echo them.

    If the fields exceed ECHO_BYTES, return an invalid request instead, which the matcher will reject.
    """
    echo, request = encode_echo(message.fields, tags), record.request if isinstance(record, PossDupRequest) else record
    if len(echo) <= ECHO_BYTES:
        if isinstance(request, NewOrder | ReplaceOrder):
            request = set_options(request, echo=echo)
        elif isinstance(request, InvalidOrder) and request.reject_reason not in ADMISSION_REJECTS:
            request = structs.replace(request, amounts=request.amounts + echo)
    elif isinstance(request, NewOrder | ReplaceOrder):
        listed = b", ".join(tag for tag in tags if tag in message.fields).decode()
        detail = f"the echoed tags {listed} take {len(echo)} bytes; send at most {ECHO_BYTES}"
        request = _build_invalid_request(partition, message, request.route, RejectReason.UNSUPPORTED_TERM, detail)
    return structs.replace(record, request=request) if isinstance(record, PossDupRequest) else request


def _build_too_long(tag: bytes) -> SessionReject:
    return SessionReject(SessionRejectReason.VALUE_INCORRECT, tag, f"longer than {IDENTIFIER_BYTES} bytes")


def _rank_listing(state: VenueState, symbol: str) -> tuple[bool, bool]:
    """Return a sort key for choosing among the partitions that know a symbol. The highest key wins.

    From best to worst: the symbol is listed there, it was delisted there, or it was moved away from there.
    """
    delisting = state.delisted.get(symbol)
    return delisting is None, delisting is not None and delisting.moved_to is None


def _build_change_request(
    partition: str, message: ApplicationMessage, route: ReplyRoute, listing: _Listing, unsupported: bytes | None
) -> CancelOrder | ReplaceOrder:
    """Build the record of a cancel or replace. Raises InvalidTermError."""
    fields = message.fields
    shared = _parse_change_fields(partition, message, route)
    side = _SIDES[fields[Tag.SIDE]]
    if message.msg_type == ORDER_CANCEL_REQUEST:
        return CancelOrder(*shared, side)
    order_type = _ORDER_TYPES[fields[Tag.ORD_TYPE]]
    times_in_force = _RESTING_TIMES_IN_FORCE if order_type == _LIMIT else _TIMES_IN_FORCE
    if fields[Tag.ORD_TYPE] in _ON_CLOSE_TYPES:
        time_in_force: int | None = _ON_CLOSE_TIMES_IN_FORCE[fields.get(Tag.TIME_IN_FORCE, b"0")]
    else:
        time_in_force = times_in_force[fields[Tag.TIME_IN_FORCE]] if Tag.TIME_IN_FORCE in fields else None
    is_priced, is_plain = order_type in _PRICED_TYPES_IN_REPLACE, lacks_options(fields)
    _check_supported(fields, listing, is_priced, unsupported)
    instructions = None if is_plain else parse_instructions(fields)
    # Treat Price(44)=0 on a market-to-limit order as no price. A client may enter such an order with Price(44)=0, and
    # then repeat that field in a replace.
    has_price = (
        is_priced and Tag.PRICE in fields and (order_type in _PRICED_TYPES or not ZERO.fullmatch(fields[Tag.PRICE]))
    )
    price = listing.ticks[fields[Tag.PRICE]] if has_price else None
    quantity = listing.lots[fields[Tag.ORDER_QTY]] if Tag.ORDER_QTY in fields else None
    options = None if is_plain else listing.option_values.add_to(instructions, fields)
    account = _get_text(fields, Tag.ACCOUNT)
    return ReplaceOrder(*shared, account, side, order_type, time_in_force, quantity, price, listing.units, options)


def _parse_change_fields(
    partition: str, message: ApplicationMessage, route: ReplyRoute
) -> tuple[int, int, ReplyRoute, str, str, int | None, str]:
    """Return the constructor arguments that all subclasses of ChangeRequest share."""
    fields = message.fields
    cl_ord_id, orig_cl_ord_id = (
        fields[Tag.CL_ORD_ID].decode("latin-1"),
        fields.get(Tag.ORIG_CL_ORD_ID, b"").decode("latin-1"),
    )
    position, symbol = _parse_order_position(fields, partition), fields[Tag.SYMBOL].decode("latin-1")
    return message.sequence_index, message.msg_seq_num, route, cl_ord_id, orig_cl_ord_id, position, symbol


def _parse_order_position(fields: Fields, partition: str) -> int | None:
    """Return the order's position in its symbol partition, which is part of OrderID(37).

    The result is None if the request has no OrderID. It is NO_ORDER if the OrderID is malformed or names another
    partition.
    """
    if Tag.ORDER_ID not in fields:
        return None
    named, position = split_order_id(fields[Tag.ORDER_ID].decode("latin-1"))
    return position if named == partition else NO_ORDER


def _build_status_request(partition: str, message: ApplicationMessage, route: ReplyRoute) -> StatusRequest:
    fields = message.fields
    return StatusRequest(
        message.sequence_index,
        message.msg_seq_num,
        route,
        request_id=_get_text(fields, Tag.ORD_STATUS_REQ_ID),
        cl_ord_id=fields[Tag.CL_ORD_ID].decode("latin-1"),
        order_position=_parse_order_position(fields, partition),
        symbol=fields[Tag.SYMBOL].decode("latin-1"),
        side=_FIX_SIDES[fields[Tag.SIDE]],
    )


def _build_invalid_request(
    partition: str, message: ApplicationMessage, route: ReplyRoute, reject_reason: RejectReason, detail: str
) -> InvalidOrder | InvalidCancel | InvalidReplace:
    """Build the record of an order, cancel or replace for the matcher of `partition` to reject."""
    msg_type, fields = message.msg_type, message.fields
    side = _FIX_SIDES[fields[Tag.SIDE]]
    if msg_type == ORDER_CANCEL_REQUEST:
        return InvalidCancel(*_parse_change_fields(partition, message, route), side, reject_reason, detail)
    if msg_type == ORDER_CANCEL_REPLACE_REQUEST:
        return InvalidReplace(*_parse_change_fields(partition, message, route), side, reject_reason, detail)
    assert msg_type == NEW_ORDER_SINGLE, "a status request is not subject to admission"
    cl_ord_id, symbol = fields[Tag.CL_ORD_ID].decode("latin-1"), fields[Tag.SYMBOL].decode("latin-1")
    # An admission reject is not sent as an ExecutionReport, so it does not echo the quantity and prices.
    amounts = b"" if reject_reason in ADMISSION_REJECTS else _encode_amounts(fields)
    return InvalidOrder(
        sequence_index=message.sequence_index,
        msg_seq_num=message.msg_seq_num,
        route=route,
        cl_ord_id=cl_ord_id,
        account=_get_text(fields, Tag.ACCOUNT),
        symbol=symbol,
        side=side,
        reject_reason=reject_reason,
        detail=detail,
        amounts=amounts,
    )


def _encode_amounts(fields: Fields) -> bytes:
    """Encode OrderQty(38), Price(44) and StopPx(99) as received, for a reject to repeat.

    Omit a value that is not a simple decimal number, because the client's FIX engine might fail to parse it.
    """
    amounts = ((tag, fields.get(tag, b"")) for tag in (Tag.ORDER_QTY, Tag.PRICE, Tag.STOP_PX))
    return encode_fields(*((tag, value) for tag, value in amounts if _ECHOED_AMOUNT.fullmatch(value)))


def _get_text(fields: Fields, tag: bytes) -> str | None:
    return fields[tag].decode("latin-1") if tag in fields else None


def _check_supported(fields: Fields, listing: _Listing, is_priced: bool, unsupported: bytes | None) -> None:
    """Raise InvalidTermError if an order or replace has an unsupported field.

    That is either the field that `unsupported` describes, or a Price(44) that the order type does not allow, or a
    Currency(15) that the instrument does not allow.
    """
    currencies = listing.currencies
    if unsupported:
        explanation = unsupported
    elif not is_priced and Tag.PRICE in fields and not ZERO.fullmatch(fields[Tag.PRICE]):
        kind, remedy = (b"stop", b"stop-limit") if fields[Tag.ORD_TYPE] == b"3" else (b"market", b"limit")
        price = fields[Tag.PRICE][:MAX_ECHO_BYTES]
        explanation = b"Price(44)=%b on a %b order; omit it or send a %b order" % (price, kind, remedy)
    elif currencies and Tag.CURRENCY in fields and fields[Tag.CURRENCY] not in currencies:
        explanation = b"Currency(15)=%b; omit it or send %b" % (fields[Tag.CURRENCY][:MAX_ECHO_BYTES], currencies[0])
    else:
        return
    raise InvalidTermError(RejectReason.UNSUPPORTED_TERM, explanation=explanation)
