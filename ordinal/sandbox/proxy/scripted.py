"""Turns the gateway's output for a scripted step into the message that the client gets. Sans-I/O.

The gateway numbers, stores, resends and copies a ScriptedMessage like any report, but does not parse it. It sends a
wrapper with a private MsgType, which has the real message in XmlData(213). This module unwraps that message, and
applies any patch (see `patches`).
"""

from collections.abc import Sequence

from gateway.fix.dictionary.tags import (
    ADMIN_MSG_TYPES,
    EXECUTION_REPORT,
    HEADER_TAGS,
    ORDER_CANCEL_REJECT,
    REJECT,
    SEQUENCE_RESET,
    Tag,
)
from gateway.messages.dictionary.echo import PATCH_TAG, restrict_to_fix_4_4
from gateway.messages.dictionary.field_table import expand_ranges
from gateway.messages.dictionary.translation import translate_message
from gateway.messages.dictionary.wire_format import Dialect, select_wire_format
from gateway.messages.execution_report import TRANSLATED_MESSAGE, VERBATIM_MESSAGE
from ordinal.sandbox.groups import Field
from ordinal.sandbox.patches import apply_patch, decode_patch
from ordinal.sandbox.release_1_1 import read_old_field
from ordinal.sandbox.rules.steps import DEFAULT_REASONS
from ordinal.sandbox.wire import DATA_FIELD_TAGS, Frame, encode_all, split_fields, to_fix_4_4

_SEQUENCE_TAGS = (Tag.APPL_ID, Tag.APPL_SEQ_NUM)
_SOURCE_TAGS = (Tag.NO_HOPS, Tag.HOP_COMP_ID, Tag.HOP_REF_ID, *_SEQUENCE_TAGS)
"""The fields with which a drop copy names its user stream. They depend on the FIX version and the dialect."""
_RESEND_TAGS = (Tag.POSS_DUP_FLAG, Tag.ORIG_SENDING_TIME)
_REASON_RANGES = {
    Tag.ORD_REJ_REASON: ("0-8", "0-11 13-15 99", "0-16 18-29 99"),
    Tag.CXL_REJ_REASON: ("0-3", "0-6 99", "0-8 18 99"),
    Tag.EXEC_RESTATEMENT_REASON: ("0-5", "0-10 99", "0-20 99"),
    Tag.BUSINESS_REJECT_REASON: ("0-5", "0-7", "0-10 18"),
}
"""The values of each reason field in FIX 4.2, 4.4 and 5.0 SP2."""
_FOREIGN_REASONS = {
    begin_string: frozenset(
        (tag, value)
        for tag, ranges in _REASON_RANGES.items()
        for value in {*expand_ranges(ranges[-1].split())}.difference(expand_ranges(ranges[index].split()))
    )
    for index, begin_string in enumerate((b"FIX.4.2", b"FIX.4.4", b"FIXT.1.1"))
}
"""By FIX version, the reason codes that exist only in later versions. They are replaced by the default reason.

A code that no version has is a broker's own, and is sent unchanged.
"""


def complete_message(frame: Frame, dialect: str, is_copy: bool) -> Frame:
    """Unwrap and patch a message from the gateway, for a session with this `dialect`."""
    patch, foreign = frame.find(PATCH_TAG), _FOREIGN_REASONS.get(frame.begin_string, frozenset())
    if frame.msg_type in (VERBATIM_MESSAGE, TRANSLATED_MESSAGE):
        fields = _unpack(frame, split_fields(frame.find(Tag.XML_DATA)), dialect, is_copy)
    elif not patch and foreign.isdisjoint(frame.fields):
        return frame
    elif old_message := read_old_field(patch)[0]:
        fields = _unpack(frame, old_message, dialect, is_copy)
    else:
        fields = [field for field in frame.fields if field[0] != PATCH_TAG]
    if is_copy or frame.msg_type != VERBATIM_MESSAGE:
        fields = [(it[0], b"%d" % DEFAULT_REASONS[it[0]]) if it in foreign else it for it in fields]
    return Frame(frame.begin_string, apply_patch(fields, decode_patch(patch)))


def _unpack(frame: Frame, message: Sequence[Field], dialect: str, is_copy: bool) -> list[Field]:
    msg_type, omitted = message[0][1], DATA_FIELD_TAGS.union(_SOURCE_TAGS)
    header = [field for field in frame.fields[1:] if field[0] in HEADER_TAGS and field[0] not in omitted]
    is_resent = frame.find(Tag.POSS_DUP_FLAG) == b"Y"
    if is_resent and msg_type in ADMIN_MSG_TYPES and msg_type != REJECT:  # FIX never resends these
        following = b"%d" % (int(frame.find(Tag.MSG_SEQ_NUM)) + 1)
        return [(Tag.MSG_TYPE, SEQUENCE_RESET), *header, (Tag.GAP_FILL_FLAG, b"Y"), (Tag.NEW_SEQ_NO, following)]
    if is_copy:
        source = [field for field in frame.fields if field[0] in _SOURCE_TAGS]
        body = [field for field in to_fix_4_4(message)[1:] if field[0] not in HEADER_TAGS]
        if msg_type == EXECUTION_REPORT:
            body.append((Tag.COPY_MSG_INDICATOR, b"Y"))
        if dialect != Dialect.EXTENDED:
            body = split_fields(restrict_to_fix_4_4(b"\x01" + encode_all(body))[1:])
        source = _translate(frame, dialect, ORDER_CANCEL_REJECT, source)
        return [message[0], *header, *source, *_translate(frame, dialect, msg_type, body)]
    if frame.msg_type == TRANSLATED_MESSAGE:
        return [message[0], *header, *_translate(frame, dialect, msg_type, message[1:])]
    # A template may have header fields of its own, but not those that mark a resend.
    own = [it for it in message[1:] if it[0] in HEADER_TAGS and not (is_resent and it[0] in _RESEND_TAGS)]
    body = [field for field in message[1:] if field[0] not in HEADER_TAGS]
    return [message[0], *(field for field in header if field[0] not in dict(own)), *own, *body]


def _translate(frame: Frame, dialect: str, msg_type: bytes, fields: Sequence[Field]) -> list[Field]:
    """Return fields of FIX 4.4 in the version of a frame, as the venue would translate its own."""
    wire_format = select_wire_format(frame.begin_string.decode(), dialect, None)
    body = encode_all(field for field in fields if field[0] not in DATA_FIELD_TAGS)
    return split_fields(translate_message(wire_format, msg_type, body)[1])
