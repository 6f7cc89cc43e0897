"""Parses ApplicationMessageRequest(BW) and builds its replies (BX, BY), for replay by application sequence number.

These are FIX 5.0 SP2 messages. ApplicationMessageReport(BY) is also the feed heartbeat of the extended dialect.
"""

from collections.abc import Iterable
from enum import Enum, IntEnum, unique
from typing import Final, NamedTuple

from gateway.fix.codec.fields import Fields, encode_fields, group_entries, parse_unsigned
from gateway.fix.codec.messages import ApplicationMessage, Message
from gateway.fix.dictionary.tags import (
    APPLICATION_MESSAGE_REPORT,
    APPLICATION_MESSAGE_REQUEST_ACK,
    HEADER_TAGS,
    Tag,
)

RETRANSMISSION: Final = b"0"
"""The ApplReqType(1347) that requests a replay. The other supported types, 2 and 3, ask for the last ApplSeqNums."""

NOT_RESENT_AFTER_RESET: Final = frozenset((APPLICATION_MESSAGE_REQUEST_ACK, APPLICATION_MESSAGE_REPORT))
"""The MsgTypes that are not sent again after a sequence reset.

These messages only describe a replay or the state of the feed. They contain no reports, so nothing is lost.
"""

_REQUEST_TYPES = frozenset((RETRANSMISSION, b"2", b"3"))
_TAGS = HEADER_TAGS.union(
    (
        Tag.APPL_REQ_ID,
        Tag.APPL_REQ_TYPE,
        Tag.NO_APPL_IDS,
        Tag.NO_PARTY_IDS,
        Tag.TEXT,
        Tag.ENCODED_TEXT_LEN,
        Tag.ENCODED_TEXT,
    )
)
_NUMBER_DIGITS = 18
_MAX_RANGES = 1_000
_MAX_APPL_ID_BYTES = 64
"""The maximum length of an ApplID. The reply echoes the requested ApplIDs and must fit in a record."""


@unique
class ApplicationRejectReason(Enum):
    """A reason for rejecting a whole request. The name is the code that starts Text(58)."""

    UNSUPPORTED_APPL_REQ_TYPE = "ApplReqType(1347) must be 0, 2 or 3; live messages need no subscription"
    UNSUPPORTED_CRITERION = "the only supported filter is 1351 with 1355, 1182 and 1183"
    TOO_MANY_RANGES = "NoApplIDs(1351) must be 1000 or less"
    MALFORMED_RANGE = "tag 1355 must be at most 64 bytes, tag 1182 at least 1, and tag 1183 0 or at least tag 1182"
    REPLAY_UNDER_WAY = "an earlier request is still being answered"
    HISTORY_REMOVED = "the venue's history was removed while it was read"

    def __init__(self, sentence: str) -> None:
        self.sentence = sentence


class ResponseType(IntEnum):
    """ApplResponseType(1348)."""

    PROCESSED = 0
    NO_SUCH_APPLICATION = 1
    NOT_AVAILABLE = 2


class ResponseError(IntEnum):
    """ApplResponseError(1354): the error for one ApplID of a request."""

    NO_SUCH_APPLICATION = 0
    NOT_AVAILABLE = 1


class SequenceRange(NamedTuple):
    """An inclusive range of ApplSeqNums of one ApplID. An `end` of 0 means the latest."""

    appl_id: str
    begin: int = 1
    end: int = 0


class RangeResult(NamedTuple):
    """The result for a requested range. `last` is the ApplID's last ApplSeqNum, or None if the ApplID is unknown."""

    requested: SequenceRange
    last: int | None
    error: ResponseError | None = None


class ApplicationRequest(NamedTuple):
    """A parsed ApplicationMessageRequest(BW).

    Empty `ranges` selects all messages. `response_id` is the ID for our reply, and is unique within the session.
    """

    response_id: bytes
    request_id: bytes
    request_type: bytes
    ranges: tuple[SequenceRange, ...] = ()


def parse_application_request(
    message: ApplicationMessage,
) -> tuple[ApplicationRequest, ApplicationRejectReason | None]:
    """Parse an ApplicationMessageRequest(BW) that has its required tags. Return it, with any reason to reject it."""
    fields = message.fields
    response_id = b"%d-%d" % (message.sequence_index, message.msg_seq_num)
    request = ApplicationRequest(response_id, fields[Tag.APPL_REQ_ID], fields[Tag.APPL_REQ_TYPE])
    if request.request_type not in _REQUEST_TYPES:
        return request, ApplicationRejectReason.UNSUPPORTED_APPL_REQ_TYPE
    # Reject an unknown tag. It may be a filter, and ignoring that would return messages that were not requested.
    if not _TAGS.issuperset(fields):
        return request, ApplicationRejectReason.UNSUPPORTED_CRITERION
    ranges = _parse_ranges(fields)
    if isinstance(ranges, ApplicationRejectReason):
        return request, ranges
    return request._replace(ranges=ranges), None


def _parse_ranges(fields: Fields) -> tuple[SequenceRange, ...] | ApplicationRejectReason:
    ranges: list[SequenceRange] = []
    for entry in group_entries(fields, Tag.NO_APPL_IDS):
        if entry.keys() - {Tag.REF_APPL_ID, Tag.APPL_BEG_SEQ_NUM, Tag.APPL_END_SEQ_NUM}:
            return ApplicationRejectReason.UNSUPPORTED_CRITERION
        begin = parse_unsigned(entry.get(Tag.APPL_BEG_SEQ_NUM, b"1"), _NUMBER_DIGITS)
        end = parse_unsigned(entry.get(Tag.APPL_END_SEQ_NUM, b"0"), _NUMBER_DIGITS)
        ranges.append(SequenceRange(entry[Tag.REF_APPL_ID].decode("latin-1"), begin, end))
    if len(ranges) > _MAX_RANGES:
        return ApplicationRejectReason.TOO_MANY_RANGES
    if all(len(name) <= _MAX_APPL_ID_BYTES and 0 < begin <= (end or begin) for name, begin, end in ranges):
        return tuple(ranges)
    return ApplicationRejectReason.MALFORMED_RANGE


def build_request_reject(request: ApplicationRequest, reject_reason: ApplicationRejectReason) -> Message:
    """Build an ApplicationMessageRequestAck(BX) that rejects a whole request."""
    return build_request_ack(
        request, ResponseType.NOT_AVAILABLE, None, (), f"{reject_reason.name}: {reject_reason.sentence}"
    )


def build_request_ack(
    request: ApplicationRequest,
    response: ResponseType,
    messages: int | None,
    results: Iterable[RangeResult],
    text: str = "",
) -> Message:
    """Build an ApplicationMessageRequestAck(BX).

    `messages` is the number of replayed messages that will follow. It is None if the request is not for a replay, or is
    rejected as a whole.
    """
    is_retransmission = request.request_type == RETRANSMISSION
    body = encode_fields(
        (Tag.APPL_RESPONSE_ID, request.response_id),
        (Tag.APPL_REQ_ID, request.request_id),
        (Tag.APPL_REQ_TYPE, request.request_type),
        (Tag.APPL_RESPONSE_TYPE, response),
        (Tag.APPL_TOTAL_MESSAGE_COUNT, messages),
    )
    ranges = _group(_encode_result(result, is_retransmission) for result in results)
    return APPLICATION_MESSAGE_REQUEST_ACK, body + ranges + _text(text)


def _encode_result(result: RangeResult, is_retransmission: bool) -> bytes:
    (appl_id, begin, end), last, error = result
    span = ((Tag.APPL_BEG_SEQ_NUM, begin), (Tag.APPL_END_SEQ_NUM, end)) if is_retransmission else ()
    return encode_fields(
        (Tag.REF_APPL_ID, appl_id.encode("latin-1")),
        *span,
        (Tag.REF_APPL_LAST_SEQ_NUM, last),
        (Tag.APPL_RESPONSE_ERROR, error),
    )


def build_resend_completed(request: ApplicationRequest, last: Iterable[tuple[str, int]]) -> Message:
    """Build the ApplicationMessageReport(BY) that ends a replay. `last` has the last ApplSeqNum of each ApplID."""
    body = b"1356=%b\x011346=%b\x011426=3\x01" % (request.response_id, request.request_id)
    return APPLICATION_MESSAGE_REPORT, body + _encode_last_seq_nums(last)


def build_heartbeat_report(report_id: bytes, last: Iterable[tuple[str, int]], text: str) -> Message:
    """Build a heartbeat ApplicationMessageReport(BY). `last` has the last ApplSeqNum covered for each ApplID."""
    return APPLICATION_MESSAGE_REPORT, b"1356=%b\x011426=2\x01" % report_id + _encode_last_seq_nums(last) + _text(text)


def _encode_last_seq_nums(last: Iterable[tuple[str, int]]) -> bytes:
    return _group(b"1355=%b\x011357=%d\x01" % (appl_id.encode("latin-1"), number) for appl_id, number in last)


def _group(entries: Iterable[bytes]) -> bytes:
    encoded = list(entries)
    return b"1351=%d\x01%b" % (len(encoded), b"".join(encoded)) if encoded else b""


def _text(text: str) -> bytes:
    return b"58=%b\x01" % text.encode("latin-1") if text else b""
