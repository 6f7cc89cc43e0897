"""Adapts the messages of any client to the venue, and the venue's messages to that client. Sans-I/O.

Only well-formed frames are changed. A garbled one passes as it is, so the sandbox never repairs a client's mistake.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from operator import itemgetter
from typing import NamedTuple

from ordinal.gateway.fix.codec.fields import Fields, encode_tags, parse_unsigned
from ordinal.gateway.fix.codec.framing import TRAILERS, checksum
from ordinal.gateway.fix.dictionary.tags import (
    CREDENTIAL_TAGS,
    DATA_TAGS,
    HEADER_TAGS,
    LOGON,
    NEW_ORDER_SINGLE,
    ORDER_CANCEL_REPLACE_REQUEST,
    ORDER_CANCEL_REQUEST,
    ORDER_STATUS_REQUEST,
    Tag,
)
from ordinal.gateway.fix.session.settings import Limits
from ordinal.gateway.http.tokens import DEMO
from ordinal.gateway.messages.dictionary.echo import ECHOED_TERMS, NOT_IN_REPORTS, REPORT_TAGS
from ordinal.gateway.messages.dictionary.field_table import expand_ranges
from ordinal.gateway.messages.dictionary.group_table import GROUPS
from ordinal.gateway.messages.dictionary.inbound import ZERO, is_user_defined
from ordinal.history.messages import split_message

VENUE_COMP_ID = "ORDINAL"
MAX_REQUEST_BYTES = 16_384
"""Maximum size of an order, cancel, replace or status request. A longer order is rejected."""

Field = tuple[bytes, bytes]

_TRAILER = re.compile(rb"\x0110=[0-9]{3}\x01")
_FRAME = re.compile(rb"8=(FIX[^\x01]*)\x019=0*([0-9]{1,9})\x01(35=.*\x01)(10=[0-9]{3}\x01)", re.DOTALL)
_FIELD = re.compile(rb"([^=\x01]*)=?([^\x01]*)\x01")
_TAG_OF = itemgetter(0)
_SECRET = re.compile(rb"(\x01(?:%b)=)[^\x01]+" % b"|".join(CREDENTIAL_TAGS - {Tag.USERNAME}))
_MAX_FRAME_BYTES = 128 * 1024
"""Input without a CheckSum is forwarded once it is this long."""
_NO_SYMBOL = b"[N/A]"

_IDENTIFYING_TAGS = frozenset((
    Tag.CL_ORD_ID, Tag.ORIG_CL_ORD_ID, Tag.ORDER_ID, Tag.ACCOUNT, Tag.SYMBOL, Tag.SIDE,
))  # fmt: skip
_ORDER_TAGS = _IDENTIFYING_TAGS.union((
    Tag.TRANSACT_TIME, Tag.ORDER_QTY, Tag.ORD_TYPE, Tag.PRICE, Tag.TIME_IN_FORCE, Tag.MIN_QTY, Tag.STOP_PX,
    Tag.MAX_FLOOR, Tag.DISPLAY_QTY, Tag.EXEC_INST, Tag.EXPIRE_TIME, Tag.EXPIRE_DATE, Tag.SELF_MATCH_PREVENTION_ID,
    Tag.SELF_MATCH_PREVENTION_INSTRUCTION,
))  # fmt: skip
_VENUE_TAGS = {
    NEW_ORDER_SINGLE: _ORDER_TAGS - {Tag.ORIG_CL_ORD_ID, Tag.ORDER_ID},
    ORDER_CANCEL_REPLACE_REQUEST: _ORDER_TAGS,
    ORDER_CANCEL_REQUEST: _IDENTIFYING_TAGS | {Tag.TRANSACT_TIME},
    ORDER_STATUS_REQUEST: _IDENTIFYING_TAGS - {Tag.ORIG_CL_ORD_ID} | {Tag.ORD_STATUS_REQ_ID},
}
"""By MsgType, the tags of a request that the venue acts on."""
_DATA_FIELD_TAGS = frozenset((*DATA_TAGS, *DATA_TAGS.values()))
_NEVER_ECHOED = REPORT_TAGS.union(NOT_IN_REPORTS, HEADER_TAGS, CREDENTIAL_TAGS, _DATA_FIELD_TAGS)
_IGNORED_IN_LOGON = CREDENTIAL_TAGS.union(_DATA_FIELD_TAGS, [Tag.TEST_MESSAGE_INDICATOR])
_ONLY_IN_FIX_4_2 = "47 76 109 205 439 440"
_FOREIGN_TAGS = {
    begin_string: frozenset(expand_ranges(tags.split())) - REPORT_TAGS
    for begin_string, tags in (
        (b"FIX.4.2", "209 218 220-222 224-229 232-236 239-247 255 256 305-318 423 435 436"),
        (b"FIX.4.4", f"{_ONLY_IN_FIX_4_2} 209 522 768-771 957-4999"),
        (b"FIXT.1.1", _ONLY_IN_FIX_4_2),
    )
}
"""By version, the echoed tags of other versions that its ExecutionReport lacks, and that the venue does not remove."""
_OTHER_ORDER_TYPES = b"6 7 8 9 A C D E F G H I J L M P Q".split()
_OTHER_TIMES_IN_FORCE = b"5 8 9 A B C".split()
"""The standard values of OrdType(40) and TimeInForce(59) that the venue lacks."""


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
    """Return what `split_message` yields. It is several times faster for a message without data fields."""
    fields: list[Field] = _FIELD.findall(message)
    return fields if DATA_TAGS.keys().isdisjoint(map(_TAG_OF, fields)) else list(split_message(message))


def take_frames(buffer: bytearray, data: bytes) -> list[bytes]:
    """Add `data` to the buffer, and remove and return each piece that ends with a CheckSum."""
    searched = max(0, len(buffer) - len(b"|10=000|"))
    buffer += data
    ends = [match.end() for match in _TRAILER.finditer(buffer, searched)]
    if len(buffer) - (ends[-1] if ends else 0) > _MAX_FRAME_BYTES:
        ends.append(len(buffer))
    frames = [bytes(buffer[start:end]) for start, end in zip([0, *ends], ends, strict=False)]
    del buffer[: sum(map(len, frames))]
    return frames


def parse_frame(data: bytes) -> Frame | None:
    """Parse a piece from `take_frames`. Return None if it is garbled."""
    match = _FRAME.fullmatch(data)
    if match is None or int(match[2]) != len(match[3]) or match[4] != TRAILERS[checksum(data[: match.end(3)])]:
        return None
    return Frame(match[1], split_fields(match[3]))


def list_symbols(frame: Frame) -> list[bytes]:
    """Return the symbols that a message names. A request without one is about its SecurityID(48)."""
    symbols = [value for tag, value in frame.fields if tag == Tag.SYMBOL and value not in (b"", _NO_SYMBOL)]
    if not symbols and frame.msg_type in _VENUE_TAGS and (security_id := frame.find(Tag.SECURITY_ID)):
        return [security_id]
    return symbols


def find_stand_ins(message: bytes) -> dict[Field, bytes]:
    """Return the terms of a request that the venue lacks, each with the value that it gets instead, or with none."""
    fields, stand_ins = dict(split_fields(message)), {}
    if (order_type := fields.get(Tag.ORD_TYPE, b"")) in _OTHER_ORDER_TYPES:
        stand_ins[Tag.ORD_TYPE, order_type] = b"1" if ZERO.fullmatch(fields.get(Tag.PRICE, b"0")) else b"2"
    if (time_in_force := fields.get(Tag.TIME_IN_FORCE, b"")) in _OTHER_TIMES_IN_FORCE:
        stand_ins[Tag.TIME_IN_FORCE, time_in_force] = b"0"
    if ZERO.fullmatch(max_floor := fields.get(Tag.MAX_FLOOR, b"")):  # a hidden order
        stand_ins[Tag.MAX_FLOOR, max_floor] = b""
    return stand_ins


def find_logon_stand_ins(logon: Frame) -> dict[Field, bytes]:
    """Return the options of a Logon that the venue does not allow, each with the value that it gets instead."""
    stand_ins: dict[Field, bytes] = {}
    interval, longest = logon.find(Tag.HEART_BT_INT), Limits().heart_bt_int_max_s
    if interval.isdigit() and not 0 < parse_unsigned(interval, 9) <= longest:
        stand_ins[Tag.HEART_BT_INT, interval] = b"%d" % longest
    if (version := logon.find(Tag.DEFAULT_APPL_VER_ID)) in (b"7", b"8"):  # FIX 5.0 and its SP1
        stand_ins[Tag.DEFAULT_APPL_VER_ID, version] = stand_ins[Tag.APPL_VER_ID, version] = b"9"
    return stand_ins


def adapt_inbound(frame: Frame, renamed: Mapping[Field, bytes]) -> Frame:
    """Return a client's message as the venue accepts it. `renamed` has the venue's value for CompIDs and symbols.

    A request keeps only the tags that the venue acts on, and carries the whole original in XmlData(213).
    """
    fields = list(frame.fields)
    if frame.msg_type in _VENUE_TAGS:
        original, symbols = encode_all(fields), list_symbols(frame)
        stand_ins = find_stand_ins(original)
        fields = [field for field in fields if not _is_extra(frame, field) and stand_ins.get(field) != b""]
        renamed = {**renamed, **stand_ins}
        if symbols and frame.find(Tag.SYMBOL) in (b"", _NO_SYMBOL):
            fields = [*(field for field in fields if field[0] != Tag.SYMBOL), (Tag.SYMBOL, symbols[0])]
        if len(original) <= MAX_REQUEST_BYTES:
            fields[1:1] = (Tag.XML_DATA_LEN, b"%d" % len(original)), (Tag.XML_DATA, original)
    else:
        fields = [field for field in fields if field[0] == Tag.CANCEL_ON_DISCONNECT or not is_user_defined(field[0])]
    if frame.msg_type == LOGON:
        fields = [*(field for field in fields if field[0] not in _IGNORED_IN_LOGON), (Tag.PASSWORD, DEMO.encode())]
    return rename(Frame(frame.begin_string, fields), renamed)


def rename(frame: Frame, renamed: Mapping[Field, bytes]) -> Frame:
    """Give each field that is a key of `renamed` its new value."""
    if not renamed:
        return frame
    return Frame(frame.begin_string, [(it[0], renamed[it]) if it in renamed else it for it in frame.fields])


def omit_foreign_tags(copy: Frame) -> Frame:
    """Return the drop copy of a report in another FIX version without the echoed tags that its own version lacks."""
    foreign = _FOREIGN_TAGS[copy.begin_string]
    return Frame(copy.begin_string, [field for field in copy.fields if field[0] not in foreign])


def _is_extra(frame: Frame, field: Field) -> bool:
    """Return whether the venue must not see a field of a request. It sees a malformed one, which it rejects."""
    tag, value = field
    if not (tag.isdigit() and value) or tag.startswith(b"0"):
        return False
    if tag == Tag.EXEC_INST:
        return value != b"6"  # post-only
    if tag == Tag.PRICE and frame.find(Tag.ORD_TYPE) in (b"1", b"3", b"5"):
        return True  # many clients send a reference price with a market or stop order
    return tag in _DATA_FIELD_TAGS or not (tag in HEADER_TAGS or tag in _VENUE_TAGS[frame.msg_type])


def parse_request(message: bytes) -> Fields:
    """Return the first value of each tag of a request's original message, with the symbol that it is about."""
    frame = Frame(b"", split_fields(message))
    symbols = list_symbols(frame) if message else []
    return dict(reversed(frame.fields)) | ({Tag.SYMBOL: symbols[0]} if symbols else {})


def encode_echo(message: bytes, omitted: Iterable[int], previous: bytes = b"") -> bytes:
    """Encode the fields of an order's original message that the venue would not report, in their original order.

    For a replace, `previous` is the order's echo. A term in it must be echoed again, or it would outlast the replace.
    Its other fields are kept unless the replace has their tags.
    """
    terms = {tag for tag, _ in (*find_stand_ins(message), *split_message(previous)) if tag in ECHOED_TERMS}
    frame = Frame(b"", split_fields(message))
    echoed = _list_echoed(frame, _add_members(encode_tags(omitted)), {*terms, Tag.SELF_MATCH_PREVENTION_ID})
    replaced = _add_members([tag for tag, _ in frame.fields]).union(ECHOED_TERMS, [Tag.PRICE])
    return encode_all([*echoed, *(field for field in split_message(previous) if field[0] not in replaced)])


def append_echo(fields: bytes, echo: bytes) -> bytes:
    """Return encoded fields, followed by those of `echo` whose tags they lack."""
    present = dict(split_message(fields))
    return fields + encode_all(field for field in split_message(echo) if field[0] not in present)


def _add_members(tags: Collection[bytes]) -> set[bytes]:
    """Return the tags, with the members of each repeating group that one of them counts."""
    return set(tags).union(*(_add_members(GROUPS[tag].tags) for tag in tags if tag in GROUPS))


def _list_echoed(frame: Frame, omitted: set[bytes], included: set[bytes]) -> Iterator[Field]:
    for field in frame.fields:
        tag = field[0]
        is_unreported = tag in (Tag.EXEC_INST, Tag.PRICE) or tag not in _NEVER_ECHOED
        if tag not in omitted and (tag in included or (is_unreported and _is_extra(frame, field))):
            yield field


def mask_credentials(data: bytes) -> bytes:
    """Return a frame for the message log: with its user name, but without its secrets."""
    return _SECRET.sub(rb"\1***", data)
