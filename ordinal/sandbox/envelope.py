"""Sends any message in the place of one of the venue's reports (decision 193). Sans-I/O.

A step puts the message in an envelope, which is a private field of a report, and the proxy takes it out. In between, it
is ordered, stored for a client that is away, resent and copied like any report.

If the step causes no report that could have the envelope, it publishes a carrier: a request that the matcher rejects.
That reject is all that the venue knows of the message.
"""

import zlib
from base64 import b64decode, b64encode
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from ordinal.exchange.records.trading.order_entry import CancelOrder, Side, StatusRequest
from ordinal.exchange.records.trading.reject_reasons import RejectReason
from ordinal.exchange.records.trading.scripts import ReleaseRequest
from ordinal.exchange.records.trading.trade_tape import CancelRejected
from ordinal.gateway.fix.codec.fields import parse_unsigned
from ordinal.gateway.fix.dictionary.tags import (
    ADMIN_MSG_TYPES,
    EXECUTION_REPORT,
    HEADER_TAGS,
    ORDER_CANCEL_REJECT,
    REJECT,
    SEQUENCE_RESET,
    Tag,
)
from ordinal.gateway.messages.dictionary.echo import ENVELOPE_TAG
from ordinal.sandbox.groups import MEMBERS, Field, join_group, split_group
from ordinal.sandbox.run_ids import new_id
from ordinal.sandbox.wire import NO_SYMBOL, Frame, encode_all, to_fix_4_4, translate_report

MAX_MESSAGE_BYTES = 60_000
"""Maximum size of a message that a step sends."""
_COMPRESSED_FROM_BYTES = 4_096
"""Base64 would otherwise make a large message too long for a record."""
_ZLIB_START = b"x"


class Envelope(msgspec.Struct, array_like=True, frozen=True):
    """What the client gets instead of a report: `message` if there is one, with the fields of `patch`.

    `message` starts with MsgType(35), and is in the FIX version of the session. Each item of `patch` is one field, or a
    group with its count. A field without a value removes its tag.
    """

    message: Sequence[Field] = ()
    patch: Sequence[Sequence[Field]] = ()

    def seal(self) -> bytes:
        """Return the field to add to a report, or nothing if there is nothing to change."""
        if not self.message and not self.patch:
            return b""
        data = msgspec.msgpack.encode(self)
        return encode_all(
            [(ENVELOPE_TAG, b64encode(data if len(data) < _COMPRESSED_FROM_BYTES else zlib.compress(data)))]
        )


_decode_envelope = msgspec.msgpack.Decoder(Envelope).decode


def _unseal(value: bytes) -> Envelope:
    data = b64decode(value)
    return _decode_envelope(zlib.decompress(data) if data.startswith(_ZLIB_START) else data)


class Address(NamedTuple):
    """Where a message goes. `route` has the header fields that return it to the sender of a request."""

    participant: str
    session: str
    route: bytes = b""


def build_carrier(to: Address, envelope: Envelope, answered: int | None = None, order: str = "") -> ReleaseRequest:
    """Return a step whose only effect is a reject that carries an envelope.

    `answered` is the position of a request that the message answers, and `order` the key of a kept order that it
    reports. A drop copy gets the reject of a cancel, but not that of a status request.
    """
    message = Frame(b"", to_fix_4_4(envelope.message))
    cl_ord_id, symbol, sealed = new_id().decode(), NO_SYMBOL.decode(), envelope.seal()
    if message.msg_type in (EXECUTION_REPORT, ORDER_CANCEL_REJECT) and message.find(Tag.EXEC_TYPE) != b"I":
        cancel = CancelOrder(0, 0, to.route, cl_ord_id, order, None, symbol, Side.BUY)
        return ReleaseRequest(to.participant, None, sealed, None, to.session, answered, cancel, is_rejected=True)
    status = StatusRequest(0, 0, to.route + sealed, None, cl_ord_id, None, symbol, Side.BUY)
    return ReleaseRequest(to.participant, None, b"", None, to.session, answered, status)


def is_carrier_reject(record: object) -> bool:
    """Return whether a record is the reject of a cancel that only carries a message."""
    if not isinstance(record, CancelRejected) or record.reject_reason is not RejectReason.SCRIPTED:
        return False
    envelope = read_envelope(record.detail.encode("latin-1"))
    return envelope is not None and bool(envelope.message)


def encode_carried_fields(carrier: ReleaseRequest) -> bytes:
    """Return the fields that the reject of a carrier would have for the proxy: its route, and the envelope."""
    assert isinstance(carrier.request, CancelOrder | StatusRequest)
    return carrier.request.route + carrier.overrides


def read_envelope(overrides: bytes) -> Envelope | None:
    """Return the envelope among the overrides of a report, if there is one."""
    _, is_found, rest = (b"\x01" + overrides).partition(b"\x01%b=" % ENVELOPE_TAG)
    return _unseal(rest.partition(b"\x01")[0]) if is_found else None


def open_envelope(frame: Frame, dialect: str, is_copy: bool) -> Frame:
    """Return a message of the venue as its envelope dictates, if it has one.

    A report that `is_copy` gets the FIX version and the `dialect` of its drop copy.
    """
    if not (sealed := frame.find(ENVELOPE_TAG)):
        return frame
    envelope = _unseal(sealed)
    fields = [field for field in frame.fields if field[0] != ENVELOPE_TAG]
    if envelope.message:
        message = envelope.message
        if is_copy and message[0] == (Tag.MSG_TYPE, EXECUTION_REPORT):
            copy = [*to_fix_4_4(message), (Tag.COPY_MSG_INDICATOR, b"Y")]
            message = translate_report(frame.begin_string, dialect, copy)
        fields = _replace_body(frame, message, is_copy)
    return Frame(frame.begin_string, apply_patch(fields, envelope.patch))


def _replace_body(frame: Frame, message: Sequence[Field], is_copy: bool) -> list[Field]:
    header = [field for field in frame.fields[1:] if field[0] in HEADER_TAGS]
    (_, msg_type), *fields = message
    is_resent = frame.find(Tag.POSS_DUP_FLAG) == b"Y"
    if is_resent and msg_type in ADMIN_MSG_TYPES and msg_type != REJECT:  # FIX never resends these
        following = b"%d" % (int(frame.find(Tag.MSG_SEQ_NUM)) + 1)
        return [(Tag.MSG_TYPE, SEQUENCE_RESET), *header, (Tag.GAP_FILL_FLAG, b"Y"), (Tag.NEW_SEQ_NO, following)]
    # A template may have header fields of its own, but not in a drop copy, and not those that mark a resend.
    own = [] if is_copy else [field for field in fields if field[0] in HEADER_TAGS]
    if is_resent:
        own = [field for field in own if field[0] not in (Tag.POSS_DUP_FLAG, Tag.ORIG_SENDING_TIME)]
    return [
        message[0],
        *(field for field in header if field[0] not in dict(own)),
        *own,
        *(field for field in frame.fields if field[0] in (Tag.APPL_ID, Tag.APPL_SEQ_NUM)),
        *(field for field in fields if field[0] not in HEADER_TAGS),
    ]


def apply_patch(fields: list[Field], patch: Sequence[Sequence[Field]]) -> list[Field]:
    """Return the fields with those of a patch; see Envelope."""
    for change in patch:
        tag, value = change[0]
        if tag in MEMBERS or len(change) > 1:
            fields = _replace_group(fields, change)
        elif tag in dict(fields):
            fields = [(tag, value) if field[0] == tag else field for field in fields if value or field[0] != tag]
        elif value:
            fields = [*fields, (tag, value)]
    return fields


def _replace_group(fields: list[Field], group: Sequence[Field]) -> list[Field]:
    """Replace a group. A count without entries keeps that many of the present ones."""
    count, value = group[0]
    if count not in MEMBERS:  # a custom group, whose members are known only from the new one
        return [*(field for field in fields if field[0] not in dict(group)), *group]
    entries, others = split_group(fields, count)
    if len(group) > 1:
        return [*others, *group]
    entries = entries[: max(0, parse_unsigned(value, 9))]
    return [*others, *join_group(count, entries)]
