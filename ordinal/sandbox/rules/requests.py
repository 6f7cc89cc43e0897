"""A message from a client, as the rules see it. Sans-I/O.

The gateway publishes each request as a HeldRequest, which the matcher ignores until a step releases it. A message that
the gateway cannot read is wrapped in a status request by the proxy. If it is also no order, cancel, replace or status
request, it is called free: the venue expects no answer to it.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import TYPE_CHECKING, Literal

from ordinal.exchange.records.trading.entities import find_token_name
from ordinal.exchange.records.trading.order_entry import (
    CancelOrder,
    HeldRequest,
    InvalidCancel,
    InvalidOrder,
    InvalidReplace,
    MemberRequest,
    NewOrder,
    OrdStatus,
    ReplaceOrder,
    SessionRecord,
    Side,
    StatusRequest,
    unwrap,
)
from ordinal.exchange.records.trading.order_entry import Request as RoutedRecord
from ordinal.exchange.records.trading.reject_reasons import ADMISSION_REJECTS, RejectReason
from ordinal.gateway.fix.codec.fields import Fields
from ordinal.gateway.fix.dictionary.tags import (
    MULTILEG_ORDER_CANCEL_REPLACE,
    NEW_ORDER_CROSS,
    NEW_ORDER_LIST,
    NEW_ORDER_MULTILEG,
    NEW_ORDER_SINGLE,
    ORDER_CANCEL_REPLACE_REQUEST,
    ORDER_CANCEL_REQUEST,
    ORDER_STATUS_REQUEST,
    Tag,
    Version,
)
from ordinal.sandbox.envelope import Address
from ordinal.sandbox.groups import Field, split_group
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

if TYPE_CHECKING:
    from ordinal.sandbox.orders.kept import KeptOrder
    from ordinal.sandbox.orders.orders import ClientOrder
    from ordinal.sandbox.rules.rules import Step

MAX_LIST_BYTES = 1024 * 1024
"""Maximum size of a list's orders together. Each of them has the fields that they share."""
_TOO_LONG = f"the message is longer than {MAX_REQUEST_BYTES} bytes"
_SMALL_MESSAGE_BYTES = 2_048
_VERSIONS = frozenset(version.begin_string.encode() for version in Version)

Kind = Literal["order", "cancel", "replace", "status", "other"]
KINDS: dict[bytes, Kind] = {
    **dict.fromkeys((NEW_ORDER_SINGLE, NEW_ORDER_MULTILEG, NEW_ORDER_LIST, NEW_ORDER_CROSS), "order"),
    **dict.fromkeys((ORDER_CANCEL_REPLACE_REQUEST, MULTILEG_ORDER_CANCEL_REPLACE), "replace"),
    ORDER_CANCEL_REQUEST: "cancel",
    ORDER_STATUS_REQUEST: "status",
}
"""The messages about orders, by MsgType."""
_KINDS_OF_RECORDS: dict[type, Kind] = {
    **dict.fromkeys((NewOrder, InvalidOrder), "order"),
    **dict.fromkeys((CancelOrder, InvalidCancel), "cancel"),
    **dict.fromkeys((ReplaceOrder, InvalidReplace), "replace"),
}
"""The same for a request without its message."""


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
    is_wrapped: bool = False
    """Whether the gateway could not read the message itself."""
    order: "ClientOrder | None" = None
    """The order that it is about, if the matcher can represent that."""
    kept: "list[KeptOrder]" = field(default_factory=list)
    """Otherwise, the orders that it is about. Only a list or a cross has several."""
    is_duplicate: bool = False
    """Whether its ClOrdID has been used, in a case that the matcher would not notice, or by another mass cancel."""
    exceeds_limits: bool = False
    """Whether its quantity is too large for the matcher."""
    problem: str = ""
    """Why it is too large for the rules, if it is."""
    steps: "tuple[Step, ...]" = ()
    """The steps of its rule, if that was selected before the request reached the driver's queue."""
    is_answered: bool = False
    is_pending: bool = False
    """Whether it has been reported as pending."""

    @property
    def terms(self) -> Sequence[Field]:
        """The fields of the original."""
        return _parse(self.message)[0]

    @property
    def fields(self) -> Fields:
        """The first value of each tag."""
        return _parse(self.message)[1]

    @property
    def first_order(self) -> "ClientOrder | KeptOrder | None":
        """The order that it is about, of either kind, or the first of several."""
        return self.kept[0] if self.kept else self.order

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
        """BeginString(8), which a log of release 1.0 does not have."""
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
        """The symbol in its record, which is the venue's if the gateway has read the message."""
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
    def is_free(self) -> bool:
        """Whether only the rules know the message, so that it may have any number of answers, or none."""
        return self.is_wrapped and self.kind == "other"

    @property
    def is_from_token(self) -> bool:
        """Whether the member API has sent it. That API knows only the matcher's reports (decision 207)."""
        return find_token_name(self.session) is not None

    @property
    def is_refused(self) -> bool:
        """Whether the gateway has refused it, for example because of a throttle that the session was declared with."""
        return getattr(self.subject, "reject_reason", None) in ADMISSION_REJECTS


def _parse(message: bytes) -> tuple[Sequence[Field], Fields]:
    """Parse a recent message only once. Each order would need ten times the memory if it kept the result."""
    return _split_small(message) if len(message) <= _SMALL_MESSAGE_BYTES else _split_large(message)


def _split(message: bytes) -> tuple[Sequence[Field], Fields]:
    terms = split_fields(message)
    return terms, index_fields(terms)


_split_small, _split_large = lru_cache(maxsize=4_096)(_split), lru_cache(maxsize=64)(_split)


def read_request(position: int, stream: str, held: HeldRequest) -> Request:
    """Return the request of a record in an order stream."""
    _, participant, session = stream.split("/")
    # What the proxy takes for garbled reaches the gateway as it is, so the message may be a client's own XmlData(213).
    is_original = held.message.startswith(b"35=") and held.message.endswith(b"\x01")
    request = Request(position, participant, session, held.request, held.message if is_original else b"")
    request.kind = KINDS.get(request.msg_type) or _KINDS_OF_RECORDS.get(type(request.subject), "other")
    if request.message and request.kind != "status" and Tag.CL_ORD_ID not in request.fields:
        request.kind = "other"
    if isinstance(wrapper := held.request, StatusRequest) and wrapper.cl_ord_id == WRAPPER_ID.decode():
        request.problem = "" if request.kind == "other" else _check_size(request)
        request.kind = "other" if request.problem else request.kind
        request.is_wrapped, request.record = True, _build_record(request, wrapper)
    if not request.message:
        request.problem = _TOO_LONG
    return request


def _check_size(request: Request) -> str:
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


def build_free_request(sender: Address, frame: Frame) -> Request:
    """Return the request of a message that does not pass through the log."""
    record = StatusRequest(0, 0, sender.route, None, "", None, "", Side.BUY)
    return Request(-1, sender.participant, sender.session, record, encode_original(frame), is_wrapped=True)


def _build_record(request: Request, wrapper: StatusRequest) -> MemberRequest:
    """Return the record with which the matcher answers a request that the gateway could not read."""
    head = wrapper.sequence_index, wrapper.msg_seq_num, wrapper.route
    cl_ord_id, original = request.cl_ord_id, request.fields.get(Tag.ORIG_CL_ORD_ID, b"").decode("latin-1")
    symbol = request.fields.get(Tag.SYMBOL, NO_SYMBOL).decode("latin-1")
    side = Side.SELL if request.fields.get(Tag.SIDE) == b"%d" % Side.SELL else Side.BUY
    if request.kind == "cancel":
        return CancelOrder(*head, cl_ord_id, original, None, symbol, side)
    if request.kind == "status":
        request_id = request.fields.get(Tag.ORD_STATUS_REQ_ID, b"").decode("latin-1") or None
        return StatusRequest(*head, request_id, cl_ord_id, None, symbol, side)
    if request.kind == "other":
        return wrapper
    tag = find_unreadable_tag(Frame(request.version, request.terms)) or Tag.MSG_TYPE
    value = request.fields.get(tag, b"")[:64].decode("latin-1")
    detail = (
        f"the real book does not support {tag.decode()}={value}" if value else f"the real book needs tag {int(tag)}"
    )
    if request.kind == "replace":
        return InvalidReplace(*head, cl_ord_id, original, None, symbol, side, RejectReason.UNSUPPORTED_TERM, detail)
    return InvalidOrder(*head, cl_ord_id, None, symbol, side, RejectReason.UNSUPPORTED_TERM, detail)


def find_pending_status(changes: Iterable[Request], without: Request | None) -> OrdStatus | None:
    """Return the status that an order's pending cancels and replaces give it, once `without` is answered."""
    pending = {change.kind for change in changes if change.is_pending and change is not without}
    if not pending:
        return None
    return OrdStatus.PENDING_CANCEL if "cancel" in pending else OrdStatus.PENDING_REPLACE
