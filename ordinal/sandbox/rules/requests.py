"""A message from a client, as the rules see it. Sans-I/O.

The gateway publishes each request as a HeldRequest, which the matcher ignores until a step releases it. If the gateway
could not parse a message, the proxy wraps it in an OrderStatusRequest, so that it still reaches the rules.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple

from msgspec.structs import replace

from exchange.records.trading.entities import find_token_name
from exchange.records.trading.order_entry import (
    CancelOrder,
    HeldRequest,
    InvalidCancel,
    InvalidOrder,
    InvalidReplace,
    MemberRequest,
    NewOrder,
    PossDupRequest,
    RefusedReplace,
    ReplaceOrder,
    SessionRecord,
    Side,
    StatusRequest,
    unwrap,
)
from exchange.records.trading.order_entry import Request as RoutedRecord
from exchange.records.trading.reject_reasons import ADMISSION_REJECTS, REJECT_CATEGORIES, RejectCategory, RejectReason
from gateway.fix.codec.fields import Fields
from gateway.fix.dictionary.tags import (
    NEW_ORDER_LIST,
    Tag,
    Version,
)
from ordinal.sandbox.groups import Field, split_group
from ordinal.sandbox.rules.rules import KINDS, Kind, Step
from ordinal.sandbox.wire import (
    MAX_REQUEST_BYTES,
    NO_SYMBOL,
    WRAPPER_ID,
    Frame,
    encode_all,
    encode_original,
    find_unreadable_tag,
    index_fields,
    split_fields,
)

MAX_LIST_BYTES = 1024 * 1024
"""The maximum total size of the orders in a NewOrderList. The list's shared fields count once for each order."""
_TOO_LONG = f"the message is longer than {MAX_REQUEST_BYTES} bytes"
_SMALL_MESSAGE_BYTES = 2_048
_VERSIONS = frozenset(version.begin_string.encode() for version in Version)

_KINDS_OF_RECORDS: dict[type, Kind] = {
    **dict.fromkeys((NewOrder, InvalidOrder), "order"),
    **dict.fromkeys((CancelOrder, InvalidCancel), "cancel"),
    **dict.fromkeys((ReplaceOrder, InvalidReplace, RefusedReplace), "replace"),
}
"""The kind of a request by the type of its record, for when the original message is not available."""


class Address(NamedTuple):
    """The recipient of a message. `route` has the header fields that route a reply back to a request's sender."""

    participant: str
    session: str
    route: bytes = b""


@dataclass(slots=True, eq=False)
class Request:
    """A client's message at a position, with the record that the matcher would need to execute it.

    `message` is the original, from MsgType(35) on. It is empty if it was too long.
    """

    position: int
    participant: str
    session: str
    record: MemberRequest
    message: bytes
    kind: Kind = "other"
    is_unreadable: bool = False
    """Whether the gateway has not parsed the message, because the proxy wrapped or intercepted it."""
    order_keys: tuple[str, ...] = ()
    """The keys of the orders that the request is about."""
    is_duplicate: bool = False
    """Whether its ClOrdID has been used."""
    exceeds_limits: bool = False
    """Whether its quantity is too large for the matcher."""
    problem: str = ""
    """If the request is too large for the rules, the text of its reject."""
    steps: tuple[Step, ...] = ()
    """The steps of its rule, if that was selected before the request reached the driver's queue."""
    is_answered: bool = False

    @property
    def terms(self) -> Sequence[Field]:
        """The fields of the original message, in order."""
        return parse_message(self.message)[0]

    @property
    def fields(self) -> Fields:
        """The first value of each tag."""
        return parse_message(self.message)[1]

    @property
    def subject(self) -> SessionRecord:
        """The record without the wrapper of a possible duplicate."""
        return unwrap(self.record)

    @property
    def key(self) -> str:
        """The ID of the order that it enters, in the sandbox's API."""
        return f"request-{self.position}"

    @property
    def msg_type(self) -> bytes:
        """MsgType(35)."""
        return self.fields.get(Tag.MSG_TYPE, b"")

    @property
    def version(self) -> bytes:
        """BeginString(8). It defaults to FIX 4.4, because a log of release 1.0 does not have it."""
        version = self.fields.get(Tag.BEGIN_STRING, b"")
        return version if version in _VERSIONS else Version.FIX_4_4.encode()

    @property
    def cl_ord_id(self) -> str:
        """ClOrdID(11)."""
        if self.message:
            return self.fields.get(Tag.CL_ORD_ID, b"").decode("latin-1")
        return getattr(self.subject, "cl_ord_id", "")

    @property
    def symbol(self) -> str:
        """The symbol in the record. It is the venue's symbol, unless the message `is_unreadable`."""
        subject = self.subject
        return subject.attributes.symbol if isinstance(subject, NewOrder) else getattr(subject, "symbol", None) or ""

    @property
    def route(self) -> bytes:
        """The header fields of a reply."""
        subject = self.subject
        assert isinstance(subject, RoutedRecord)
        return subject.route

    @property
    def sender(self) -> Address:
        """Where a reply goes."""
        return Address(self.participant, self.session, self.route)

    @property
    def needs_answer(self) -> bool:
        """Whether the request still needs an answer.

        A message that is not about orders and that the gateway has not parsed never does. A rule may send it any number
        of replies, or none.
        """
        return not (self.is_answered or (self.is_unreadable and self.kind == "other"))

    @property
    def is_from_token(self) -> bool:
        """Whether the request came from the member API, which sees only the matcher's reports (decision 132)."""
        return find_token_name(self.session) is not None

    @property
    def is_refused(self) -> bool:
        """Whether the gateway has refused it, for example because of a throttle that the session was declared with."""
        return getattr(self.subject, "reject_reason", None) in ADMISSION_REJECTS

    @property
    def is_refused_replace(self) -> bool:
        """Whether this is a replace that the gateway refused due to load. It can still reduce or cancel its order."""
        subject = self.subject
        return isinstance(subject, InvalidReplace) and REJECT_CATEGORIES[subject.reject_reason] is RejectCategory.LOAD

    def change(self, **fields: object) -> None:
        """Change fields of the subject."""
        subject = replace(self.subject, **fields)
        assert isinstance(subject, MemberRequest)
        self.record = replace(self.record, request=subject) if isinstance(self.record, PossDupRequest) else subject

    def ask_for_status(self) -> None:
        """Turn a resent order into a status request for the original order with the same ClOrdID."""
        subject, self.kind = self.subject, "status"
        self.record = StatusRequest(
            sequence_index=subject.sequence_index,
            msg_seq_num=subject.msg_seq_num,
            route=self.route,
            request_id=None,
            cl_ord_id=self.cl_ord_id,
            order_position=None,
            symbol=self.symbol,
            side=Side.BUY,
        )


def parse_message(message: bytes) -> tuple[Sequence[Field], Fields]:
    """Return a message's fields, and the first value of each tag.

    Requests keep only their bytes and use this cache, because parsed fields take ten times the memory.
    """
    return _split_small(message) if len(message) <= _SMALL_MESSAGE_BYTES else _split_large(message)


def _split(message: bytes) -> tuple[Sequence[Field], Fields]:
    terms = split_fields(message)
    return terms, index_fields(terms)


_split_small, _split_large = lru_cache(maxsize=4_096)(_split), lru_cache(maxsize=64)(_split)


def read_request(position: int, stream: str, record: HeldRequest) -> Request:
    """Return the request of a record in an order stream."""
    _, participant, session = stream.split("/")
    # The proxy forwards a message unchanged if it looks garbled. XmlData(213) may then be the client's own data, and
    # not the original message that the proxy normally puts there.
    is_original = record.message.startswith(b"35=") and record.message.endswith(b"\x01")
    request = Request(position, participant, session, record.request, record.message if is_original else b"")
    request.kind = KINDS.get(request.msg_type) or _KINDS_OF_RECORDS.get(type(request.subject), "other")
    if request.message and request.kind != "status" and Tag.CL_ORD_ID not in request.fields:
        request.kind = "other"
    if isinstance(wrapper := record.request, StatusRequest) and wrapper.cl_ord_id == WRAPPER_ID.decode():
        request.problem = "" if request.kind == "other" else _explain_excess_size(request)
        request.kind = "other" if request.problem else request.kind
        request.is_unreadable, request.record = True, _build_record(request, wrapper)
    if not request.message:
        request.problem = _TOO_LONG
    return request


def _explain_excess_size(request: Request) -> str:
    """Return why the reports of a request's orders would be too large, or an empty string."""
    is_list = request.msg_type == NEW_ORDER_LIST
    entries = split_group(request.terms, Tag.NO_ORDERS, is_last=True)[0] if is_list else []
    sizes = [len(encode_all(entry)) for entry in entries]
    shared = len(request.message) - sum(sizes)
    if shared + max(sizes, default=0) > MAX_REQUEST_BYTES:
        return _TOO_LONG
    if shared * len(sizes) + sum(sizes) > MAX_LIST_BYTES:
        return f"the orders, each with the fields of the list, exceed {MAX_LIST_BYTES} bytes; send smaller lists"
    return ""


def build_unlogged_request(sender: Address, frame: Frame) -> Request:
    """Return the request of a message that does not pass through the log."""
    record = StatusRequest(
        sequence_index=0,
        msg_seq_num=0,
        route=sender.route,
        request_id=None,
        cl_ord_id="",
        order_position=None,
        symbol="",
        side=Side.BUY,
    )
    return Request(-1, sender.participant, sender.session, record, encode_original(frame), is_unreadable=True)


def _build_record(request: Request, wrapper: StatusRequest) -> MemberRequest:
    """Return the record with which the matcher answers a request that the gateway could not read."""
    cl_ord_id, original = request.cl_ord_id, request.fields.get(Tag.ORIG_CL_ORD_ID, b"").decode("latin-1")
    symbol = request.fields.get(Tag.SYMBOL, NO_SYMBOL).decode("latin-1")
    side = Side.SELL if request.fields.get(Tag.SIDE) == b"%d" % Side.SELL else Side.BUY
    if request.kind == "cancel":
        return CancelOrder(
            sequence_index=wrapper.sequence_index,
            msg_seq_num=wrapper.msg_seq_num,
            route=wrapper.route,
            cl_ord_id=cl_ord_id,
            orig_cl_ord_id=original,
            order_position=None,
            symbol=symbol,
            side=side,
        )
    if request.kind == "status":
        request_id = request.fields.get(Tag.ORD_STATUS_REQ_ID, b"").decode("latin-1") or None
        return StatusRequest(
            sequence_index=wrapper.sequence_index,
            msg_seq_num=wrapper.msg_seq_num,
            route=wrapper.route,
            request_id=request_id,
            cl_ord_id=cl_ord_id,
            order_position=None,
            symbol=symbol,
            side=side,
        )
    if request.kind == "other":
        return wrapper
    tag = find_unreadable_tag(Frame(request.version, request.terms)) or Tag.MSG_TYPE
    value = request.fields.get(tag, b"")[:64].decode("latin-1")
    detail = (
        f"the real book does not support {tag.decode()}={value}" if value else f"the real book needs tag {int(tag)}"
    )
    if request.kind == "replace":
        return InvalidReplace(
            sequence_index=wrapper.sequence_index,
            msg_seq_num=wrapper.msg_seq_num,
            route=wrapper.route,
            cl_ord_id=cl_ord_id,
            orig_cl_ord_id=original,
            order_position=None,
            symbol=symbol,
            side=side,
            reject_reason=RejectReason.UNSUPPORTED_TERM,
            detail=detail,
        )
    return InvalidOrder(
        sequence_index=wrapper.sequence_index,
        msg_seq_num=wrapper.msg_seq_num,
        route=wrapper.route,
        cl_ord_id=cl_ord_id,
        account=None,
        symbol=symbol,
        side=side,
        reject_reason=RejectReason.UNSUPPORTED_TERM,
        detail=detail,
    )
