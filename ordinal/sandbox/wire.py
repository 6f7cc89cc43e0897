"""Adapts the messages of any client to the venue, and the venue's messages to that client. Sans-I/O.

Only well-formed frames are changed. A garbled one passes as it is, so the sandbox never repairs a client's mistake.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from operator import itemgetter
from typing import NamedTuple

from exchange.records.trading.order_entry import SIDE_CODES, Side
from exchange.records.trading.reject_reasons import RejectReason
from gateway.fix.codec.fields import Fields, encode_tags, parse_unsigned
from gateway.fix.codec.framing import TRAILERS, checksum
from gateway.fix.codec.garbled import has_trailer
from gateway.fix.dictionary.tags import (
    ADMIN_MSG_TYPES,
    CREDENTIAL_TAGS,
    DATA_TAGS,
    EXECUTION_REPORT,
    HEADER_TAGS,
    LOGON,
    NEW_ORDER_SINGLE,
    ORDER_CANCEL_REPLACE_REQUEST,
    ORDER_CANCEL_REQUEST,
    ORDER_MASS_CANCEL_REQUEST,
    ORDER_MASS_STATUS_REQUEST,
    ORDER_STATUS_REQUEST,
    Tag,
)
from gateway.fix.session.settings import Limits
from gateway.messages.dictionary.echo import NOT_IN_REPORTS, PATCH_TAG, REPORT_TAGS
from gateway.messages.dictionary.field_table import FIELDS, expand_ranges
from gateway.messages.dictionary.inbound import BASIC_TAGS, OPTION_TAGS, is_user_defined
from gateway.messages.rejects import REJECT_MAPPINGS
from gateway.order_entry.converter import IDENTIFIER_BYTES
from ordinal.history.messages import split_message
from ordinal.http.tokens import DEMO
from ordinal.sandbox.groups import Field, add_members

VENUE_COMP_ID = "ORDINAL"
MAX_REQUEST_BYTES = 16_384
"""Maximum size of an order, also in a list, and of a cancel, replace or status request. A longer order is rejected."""

DUPLICATE_TEXT = f"DUPLICATE_CL_ORD_ID: {REJECT_MAPPINGS[RejectReason.DUPLICATE_CL_ORD_ID].sentence}".encode()
"""The venue's Text(58) for a duplicate ClOrdID, which the sandbox's own rejects use too.

Compare the whole text to recognize this reject, because a rule's text may start with the same code.
"""

WRAPPER_ID = b"SANDBOX-WRAPPER"
"""The ClOrdID that marks an OrderStatusRequest as a wrapper, which carries another message through the gateway."""

_TRAILER = re.compile(rb"\x0110=[0-9]{3}\x01")
_HEAD = re.compile(rb"8=FIX[^\x01]{0,8}\x019=0*([0-9]{1,9})\x01")
_DATA_START = re.compile(rb"\x01(?:%b)=([0-9]{1,9})\x01[0-9]+=" % b"|".join(DATA_TAGS))
_TRAILER_BYTES = len(TRAILERS[0])
_FRAME = re.compile(rb"8=(FIX[^\x01]*)\x019=0*([0-9]{1,9})\x01(35=.*\x01)(10=[0-9]{3}\x01)", re.DOTALL)
_FIELD = re.compile(rb"([^=\x01]*)=?([^\x01]*)\x01")
_TAG_OF = itemgetter(0)
_SECRET_TAGS = b"|".join(CREDENTIAL_TAGS - {Tag.USERNAME})
_SECRET = re.compile(rb"(\x01(?:%b)=)[^\x01]+" % _SECRET_TAGS)
_UNDELIMITED_SECRET = re.compile(rb"((?:%b)=).+" % _SECRET_TAGS, re.DOTALL)
_MAX_FRAME_BYTES = 128 * 1024
"""The length at which buffered input is forwarded even though it has no CheckSum."""
NO_SYMBOL = b"[N/A]"
UNPRICED_TYPES = (b"1", b"3", b"5")
"""The values of OrdType(40) that have no limit: market, stop, and market on close."""

_IDENTIFYING_TAGS = frozenset(
    (
        Tag.CL_ORD_ID,
        Tag.ORIG_CL_ORD_ID,
        Tag.ORDER_ID,
        Tag.ACCOUNT,
        Tag.SYMBOL,
        Tag.SIDE,
    )
)
_ORDER_TAGS = BASIC_TAGS | OPTION_TAGS
_VENUE_TAGS = {
    NEW_ORDER_SINGLE: _ORDER_TAGS - {Tag.ORIG_CL_ORD_ID, Tag.ORDER_ID},
    ORDER_CANCEL_REPLACE_REQUEST: _ORDER_TAGS,
    ORDER_CANCEL_REQUEST: _IDENTIFYING_TAGS | {Tag.TRANSACT_TIME},
    ORDER_STATUS_REQUEST: _IDENTIFYING_TAGS - {Tag.ORIG_CL_ORD_ID} | {Tag.ORD_STATUS_REQ_ID},
}
"""By MsgType, the tags of a request that the venue acts on."""
_MASS_REQUESTS = (ORDER_MASS_CANCEL_REQUEST, ORDER_MASS_STATUS_REQUEST)
_REQUIRED_TAGS = {
    NEW_ORDER_SINGLE: (Tag.CL_ORD_ID, Tag.SIDE, Tag.TRANSACT_TIME, Tag.ORD_TYPE),
    ORDER_CANCEL_REPLACE_REQUEST: (Tag.CL_ORD_ID, Tag.SIDE, Tag.TRANSACT_TIME, Tag.ORD_TYPE),
    ORDER_CANCEL_REQUEST: (Tag.CL_ORD_ID, Tag.SIDE, Tag.TRANSACT_TIME),
    ORDER_STATUS_REQUEST: (Tag.CL_ORD_ID, Tag.SIDE),
}
"""By MsgType, the tags that the gateway requires. A request that lacks one is wrapped, and left to the rules."""
_READABLE_VALUES = {
    Tag.SIDE: frozenset(SIDE_CODES.values()),
    **{tag: frozenset(map(str.encode, FIELDS[tag].values)) for tag in (Tag.ORD_TYPE, Tag.TIME_IN_FORCE)},
}
DATA_FIELD_TAGS = frozenset((*DATA_TAGS, *DATA_TAGS.values()))
_SOMETIMES_KEPT = frozenset((Tag.EXEC_INST, Tag.PRICE))
"""The tags that are passed to the venue only sometimes: ExecInst if post-only, and Price if the type has a limit."""
_ALWAYS_KEPT = {
    msg_type: frozenset(tags).union(HEADER_TAGS) - DATA_FIELD_TAGS - _SOMETIMES_KEPT
    for msg_type, tags in _VENUE_TAGS.items()
}
"""By MsgType, the tags that are always passed to the venue."""
_NEVER_ECHOED = REPORT_TAGS.union(
    HEADER_TAGS, CREDENTIAL_TAGS, DATA_FIELD_TAGS, (Tag.SELF_MATCH_PREVENTION_INSTRUCTION, PATCH_TAG)
)
_AFTER_LEG_ORDER_QTY = frozenset(expand_ranges(["564-565", "587-588", "654", "683", "690", "1366"]))
"""The tags of a leg that precede LegOrderQty(685) in an order of QuickFIX/J, and must follow it in a report."""
_EXEC_TYPES_OF_FIX_4_2 = {b"1": b"H", b"2": b"G", b"3": b"I"}
"""By ExecTransType(20), the ExecType(150) of later versions."""
_FILLS_OF_FIX_4_2 = (b"1", b"2")
_IGNORED_IN_LOGON = CREDENTIAL_TAGS.union(DATA_FIELD_TAGS, [Tag.TEST_MESSAGE_INDICATOR])
_ONLY_IN_FIX_4_2 = "47 76 109 205 439 440"
_FOREIGN_TAGS = {
    begin_string: frozenset(expand_ranges(tags.split())) - REPORT_TAGS
    for begin_string, tags in (
        (b"FIX.4.2", "209 218 220-222 224-229 232-236 239-257 305-318 423 435 436 447-4999"),
        (b"FIX.4.4", f"{_ONLY_IN_FIX_4_2} 209 522 685 768-771 957-4999"),
        (b"FIXT.1.1", _ONLY_IN_FIX_4_2),
    )
}
"""By FIX version, the tags that its ExecutionReport does not allow, but that an order in another version may echo.

The venue does not remove these from a drop copy, so `omit_foreign_tags` does.
"""
_SECURITY_TYPES_OF_FIX_4_2 = b"""
BA CB CD CMO CORP CP CPP CS FHA FHL FN FOR FUT GN GOVT IET MF MIO MPO MPP MPT MUNI NONE OPT PS RP RVRP SL TD USTB WAR
ZOO
"""
_VALUES_OF_FIX_4_2 = {
    Tag.SECURITY_TYPE: _SECURITY_TYPES_OF_FIX_4_2.split(),
    Tag.SECURITY_ID_SOURCE: [*expand_ranges(["1-9"])],
}
"""The values that FIX 4.2 allows in two echoed tags. Orders in later versions often have others, such as 167=MLEG."""


class Frame(NamedTuple):
    """A well-formed message. `fields` starts with MsgType(35), and has the repeated and invalid ones too."""

    begin_string: bytes
    fields: Sequence[Field]

    @property
    def msg_type(self) -> bytes:
        """MsgType(35)."""
        return self.fields[0][1]

    def find(self, tag: bytes) -> bytes:
        """Return the first value of a tag, or nothing."""
        for each, value in self.fields:
            if each == tag:
                return value
        return b""

    def encode(self) -> bytes:
        """Return the message with its BodyLength(9) and CheckSum(10)."""
        body = encode_all(self.fields)
        data = b"8=%b\x019=%d\x01%b" % (self.begin_string, len(body), body)
        return data + TRAILERS[checksum(data)]


def encode_all(fields: Iterable[Field]) -> bytes:
    """Encode fields, including those without a value."""
    return b"\x01".join([*map(b"=".join, fields), b""])


def split_fields(message: bytes) -> list[Field]:
    """Return the fields of a message. Only one with a data field, which may contain SOH, needs the slower parser."""
    fields: list[Field] = _FIELD.findall(message)
    return fields if DATA_TAGS.keys().isdisjoint(map(_TAG_OF, fields)) else list(split_message(message))


def take_frames(buffer: bytearray, data: bytes) -> list[bytes]:
    """Add `data` to the buffer, and remove and return its complete pieces.

    A piece is a message up to its CheckSum, or the garbage that precedes a message.
    """
    searched = max(0, len(buffer) - len(b"|10=000|"))
    buffer += data
    ends: list[int] = []
    while trailer := _TRAILER.search(buffer, searched):
        start, searched = ends[-1] if ends else 0, trailer.end()
        head = _HEAD.match(buffer, start)
        if head is None or _find_end(head) != searched:
            if head is not None and searched - 1 <= (data_end := _find_data_end(buffer, head, searched)):
                searched = data_end  # a data field contains another message
                continue
            ends += [it.start() for it in _HEAD.finditer(buffer, start + 1, searched) if _find_end(it) == searched][:1]
        ends.append(searched)
    rest = buffer[ends[-1] if ends else 0 :]
    if len(rest) > _MAX_FRAME_BYTES or (rest and has_trailer(bytes(rest))):  # such a trailer is malformed
        ends.append(len(buffer))
    frames = [bytes(buffer[start:end]) for start, end in zip([0, *ends], ends, strict=False)]
    del buffer[: sum(map(len, frames))]
    return frames


def _find_end(head: re.Match[bytes]) -> int:
    """Return where a message ends according to its BodyLength(9)."""
    return head.end() + int(head[1]) + _TRAILER_BYTES


def _find_data_end(buffer: bytearray, head: re.Match[bytes], before: int) -> int:
    """Return the end of the last data field that starts before `before` and fits in its message, or 0 if none does."""
    ends = (it.end() + int(it[1]) for it in _DATA_START.finditer(buffer, head.end(), before))
    return max((end for end in ends if end < _find_end(head) - _TRAILER_BYTES), default=0)


def parse_frame(data: bytes) -> Frame | None:
    """Parse a piece from `take_frames`. Return None if it is garbled."""
    match = _FRAME.fullmatch(data)
    if match is None or int(match[2]) != len(match[3]) or match[4] != TRAILERS[checksum(data[: match.end(3)])]:
        return None
    return Frame(match[1], split_fields(match[3]))


def find_unreadable_tag(frame: Frame) -> bytes:
    """Return a missing or unsupported tag that keeps the gateway from parsing a well-formed request, if any."""
    if frame.msg_type not in _VENUE_TAGS:
        return Tag.MSG_TYPE
    fields = dict(frame.fields)
    for tag in _REQUIRED_TAGS[frame.msg_type]:
        if tag not in fields:
            return tag
    for tag, values in _READABLE_VALUES.items():
        if tag in fields and fields[tag] not in values:
            return tag
    for tag in (Tag.CL_ORD_ID, Tag.ORIG_CL_ORD_ID, Tag.ORDER_ID, Tag.ACCOUNT):
        if len(fields.get(tag, b"")) > IDENTIFIER_BYTES:
            return tag
    return b"" if fields.get(Tag.SYMBOL, NO_SYMBOL) != NO_SYMBOL or Tag.SECURITY_ID in fields else Tag.SYMBOL


def find_logon_stand_ins(logon: Frame) -> dict[Field, bytes]:
    """Return the Logon fields that the venue would refuse, each with the value to send it instead."""
    stand_ins: dict[Field, bytes] = {}
    interval, longest = logon.find(Tag.HEART_BT_INT), Limits().heart_bt_int_max_s
    if interval.isdigit() and not 0 < parse_unsigned(interval, 9) <= longest:
        stand_ins[Tag.HEART_BT_INT, interval] = b"%d" % longest
    if (version := logon.find(Tag.DEFAULT_APPL_VER_ID)) in (b"7", b"8"):  # FIX 5.0 and its SP1
        stand_ins[Tag.DEFAULT_APPL_VER_ID, version] = stand_ins[Tag.APPL_VER_ID, version] = b"9"
    return stand_ins


def is_well_formed(frame: Frame) -> bool:
    """Return whether each field has a tag number and a value."""
    return all(tag.isdigit() and value and not tag.startswith(b"0") for tag, value in frame.fields)


def keep_header(frame: Frame, msg_type: bytes, body: Sequence[Field] = ()) -> Frame:
    """Return a message of another type with the header of `frame`, so that it takes the same MsgSeqNum."""
    header = (field for field in frame.fields[1:] if field[0] in HEADER_TAGS and field[0] not in DATA_FIELD_TAGS)
    return Frame(frame.begin_string, [(Tag.MSG_TYPE, msg_type), *header, *body])


def encode_original(frame: Frame) -> bytes:
    """Encode a client's message for the rules, with BeginString(8) appended so that a rule can match on it."""
    return encode_all([*frame.fields, (Tag.BEGIN_STRING, frame.begin_string)])


def adapt_inbound(frame: Frame, renamed: Mapping[Field, bytes], is_for_rules: bool) -> Frame:
    """Adapt a client's message so that the venue accepts it. `renamed` has the venue's CompIDs and symbols.

    A request keeps only the tags that the venue acts on, and carries the whole original in XmlData(213). If the message
    `is_for_rules` but the gateway could not parse it, it is wrapped in a status request, so that it still reaches the
    rules.
    """
    fields, original = list(frame.fields), encode_original(frame)
    xml_data = (Tag.XML_DATA_LEN, b"%d" % len(original)), (Tag.XML_DATA, original)
    if is_for_rules and frame.msg_type not in ADMIN_MSG_TYPES and find_unreadable_tag(frame) and is_well_formed(frame):
        body = *xml_data, (Tag.CL_ORD_ID, WRAPPER_ID), (Tag.SYMBOL, NO_SYMBOL), (Tag.SIDE, b"%d" % Side.BUY)
        return rename(keep_header(frame, ORDER_STATUS_REQUEST, body), renamed)
    if frame.msg_type in _VENUE_TAGS:
        kept = _ALWAYS_KEPT[frame.msg_type]
        fields = [field for field in fields if field[0] in kept or not _is_extra(frame, field)]
        if frame.find(Tag.SYMBOL) in (b"", NO_SYMBOL) and (security_id := frame.find(Tag.SECURITY_ID)):
            fields = [*(field for field in fields if field[0] != Tag.SYMBOL), (Tag.SYMBOL, security_id)]
    else:
        fields = [field for field in fields if field[0] == Tag.CANCEL_ON_DISCONNECT or not is_user_defined(field[0])]
    if frame.msg_type in _MASS_REQUESTS:  # the client's own XmlData would be taken for the original
        fields = [field for field in fields if field[0] not in (Tag.XML_DATA_LEN, Tag.XML_DATA)]
    reaches_rules = frame.msg_type in _VENUE_TAGS or frame.msg_type in _MASS_REQUESTS
    if reaches_rules and len(original) <= MAX_REQUEST_BYTES and Tag.XML_DATA not in map(_TAG_OF, fields):
        fields[1:1] = xml_data
    if frame.msg_type == LOGON:
        fields = [*(field for field in fields if field[0] not in _IGNORED_IN_LOGON), (Tag.PASSWORD, DEMO.encode())]
    return rename(Frame(frame.begin_string, fields), renamed)


def rename(frame: Frame, renamed: Mapping[Field, bytes]) -> Frame:
    """Give each field that is a key of `renamed` its new value."""
    if not renamed or renamed.keys().isdisjoint(frame.fields):
        return frame
    return Frame(frame.begin_string, [(it[0], renamed[it]) if it in renamed else it for it in frame.fields])


def omit_foreign_tags(copy: Frame) -> Frame:
    """Remove the echoed fields that a drop copy's FIX version lacks. The order was entered in another version."""
    foreign = _FOREIGN_TAGS[copy.begin_string]
    fields = [field for field in copy.fields if field[0] not in foreign]
    if copy.begin_string == b"FIX.4.2":
        fields = [(tag, value) for tag, value in fields if value in _VALUES_OF_FIX_4_2.get(tag, [value])]
    return Frame(copy.begin_string, fields)


def _is_extra(frame: Frame, field: Field) -> bool:
    """Return whether to hide a request's field from the venue. A malformed field is kept, to be rejected."""
    tag, value = field
    if not (tag.isdigit() and value) or tag.startswith(b"0"):
        return False
    if tag == Tag.EXEC_INST:
        return value != b"6"  # post-only
    if tag == Tag.PRICE and frame.find(Tag.ORD_TYPE) in UNPRICED_TYPES:
        return True  # many clients send a reference price with a market or stop order
    return tag in DATA_FIELD_TAGS or not (tag in HEADER_TAGS or tag in _VENUE_TAGS.get(frame.msg_type, _ORDER_TAGS))


def index_fields(fields: Sequence[Field]) -> Fields:
    """Return the first value of each tag. SecurityID(48) stands in for a missing Symbol(55)."""
    values = dict(reversed(fields))
    if Tag.SECURITY_ID in values and values.get(Tag.SYMBOL, NO_SYMBOL) == NO_SYMBOL:
        values[Tag.SYMBOL] = values[Tag.SECURITY_ID]
    return values


def to_fix_4_4(message: Sequence[Field]) -> Sequence[Field]:
    """Convert the ExecType(150) of a FIX 4.2 ExecutionReport to FIX 4.4. Any other message is returned unchanged."""
    values = dict(message)
    if values[Tag.MSG_TYPE] != EXECUTION_REPORT or Tag.EXEC_TYPE not in values:
        return message
    exec_type = b"F" if values[Tag.EXEC_TYPE] in _FILLS_OF_FIX_4_2 else values[Tag.EXEC_TYPE]
    exec_type = _EXEC_TYPES_OF_FIX_4_2.get(values.get(Tag.EXEC_TRANS_TYPE, b""), exec_type)
    return [(tag, exec_type if tag == Tag.EXEC_TYPE else value) for tag, value in message if tag != Tag.EXEC_TRANS_TYPE]


def list_echoed(terms: Sequence[Field], omitted: tuple[int, ...], added: tuple[int, ...]) -> list[Field]:
    """Return the fields of an order that the venue would not report, in their original order.

    `omitted` and `added` are the settings `omit_tags` and `echo_tags`.
    """
    excluded = _list_excluded(omitted, added)
    echoed: list[Field] = []
    for field in terms:
        if field[0] not in excluded:
            at = len(echoed)
            while field[0] == Tag.LEG_ORDER_QTY and at and echoed[at - 1][0] in _AFTER_LEG_ORDER_QTY:
                at -= 1
            echoed.insert(at, field)
    return echoed


@lru_cache(maxsize=8)
def _list_excluded(omitted: tuple[int, ...], added: tuple[int, ...]) -> frozenset[bytes]:
    return _NEVER_ECHOED.union(NOT_IN_REPORTS - add_members(encode_tags(added)), add_members(encode_tags(omitted)))


def encode_echo(
    terms: Sequence[Field], omitted: tuple[int, ...], added: tuple[int, ...], previous: bytes = b""
) -> bytes:
    """Encode the order's fields that the matcher's reports must echo; see `list_echoed`.

    For a replace, `previous` is the order's current echo. Its fields are kept, unless the replace has the same tags. If
    it has an ExecInst(18), the ExecInst of the replace is always echoed, so that the old value does not persist.
    """
    frame, before = Frame(b"", terms), split_fields(previous)
    unreported = [
        field
        for field in terms
        if field[0] in _SOMETIMES_KEPT
        and int(field[0]) not in omitted
        and (_is_extra(frame, field) or (field[0] == Tag.EXEC_INST and Tag.EXEC_INST in dict(before)))
    ]
    if before:
        replaced = add_members(tag for tag, _ in terms).union(_SOMETIMES_KEPT)
        before = [field for field in before if field[0] not in replaced]
    return encode_all([*unreported, *list_echoed(terms, omitted, added), *before])


def append_echo(fields: bytes, echo: bytes) -> bytes:
    """Return encoded fields, followed by those of `echo` whose tags they lack."""
    present = dict(split_fields(fields))
    return fields + encode_all(field for field in split_fields(echo) if field[0] not in present)


def mask_credentials(data: bytes) -> bytes:
    """Return a frame for the message log: with its user name, but without its secrets."""
    pattern = _SECRET if b"\x01" in data else _UNDELIMITED_SECRET
    return pattern.sub(lambda secret: secret[1] + b"***", data)


def decode_text(value: bytes) -> str:
    """Return a field's value for a person or a rule. It is UTF-8 or, if that is impossible, Latin-1."""
    try:
        return value.decode()
    except UnicodeError:
        return value.decode("latin-1")


def to_wire_text(text: str) -> str:
    """Return a user's text as records hold a field's value: UTF-8 bytes, with one Latin-1 character per byte."""
    return text.encode().decode("latin-1")


def from_wire_text(text: str) -> str:
    """Reverse `to_wire_text`."""
    return decode_text(text.encode("latin-1", "replace"))
