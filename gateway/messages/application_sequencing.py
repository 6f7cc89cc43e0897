"""Messages asked for again by their application sequence: ApplicationMessageRequest(BW) in, its answers (BX, BY) out.

All of FIX 5.0 SP2. An ApplicationMessageReport(BY) is the beacon of the extended dialect, too.
"""

from collections.abc import Iterable
from enum import Enum, IntEnum, unique
from typing import Final, NamedTuple

from gateway.fix.codec.fields import SOH, Fields, whole_number
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.dictionary.tags import (
    APPL_IDS,
    APPLICATION_MESSAGE_REPORT,
    APPLICATION_MESSAGE_REQUEST_ACK,
    HEADER_TAGS,
)

RETRANSMISSION: Final = b"0"
"""ApplReqType(1347): the messages themselves. The other types that are taken ask for the last numbers there are."""

ANSWERS_TO_ASK_FOR_AGAIN: Final = frozenset((APPLICATION_MESSAGE_REQUEST_ACK, APPLICATION_MESSAGE_REPORT))
"""After a reset they are not owed: what they announce has been sent under numbers of its own, or still will be."""

_REQUEST_TYPES = frozenset((RETRANSMISSION, b"2", b"3"))
_TAGS = HEADER_TAGS.union((b"1346", b"1347", APPL_IDS, b"453", b"58", b"354", b"355"))
_NUMBER_DIGITS = 18
_MOST_RANGES = 1_000
_LONGEST_APPL_ID = 64
"""No ApplID is longer. What a request names is repeated in the answer, which must fit into a record."""


@unique
class ApplicationRequestRejection(Enum):
    """Why a whole request is rejected. The name is the code at the front of Text(58)."""

    UNSUPPORTED_APPL_REQ_TYPE = "ApplReqType(1347) must be 0, 2 or 3, as new copies come by themselves"
    UNSUPPORTED_CRITERION = "messages are chosen by 1351 with 1355, 1182 and 1183"
    TOO_MANY_RANGES = "NoApplIDs(1351) must be 1000 or less"
    MALFORMED_RANGE = "1355 must have 64 bytes or less, 1182 be 1 or more, and 1183 be 0 or no less than 1182"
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
    """ApplResponseError(1354): what is wrong with one ApplID of a request."""

    NO_SUCH_APPLICATION = 0
    NOT_AVAILABLE = 1


class SequenceRange(NamedTuple):
    """ApplSeqNums `begin` to `end`, both included, of one ApplID; `end` 0: to the last."""

    appl_id: str
    begin: int = 1
    end: int = 0


class RangeAnswer(NamedTuple):
    """What is said of a range: the last number that its ApplID has, None for no such ApplID, and what is wrong."""

    asked: SequenceRange
    last: int | None
    error: ResponseError | None = None


class ApplicationRequest(NamedTuple):
    """Which messages are asked for; no `ranges`: all that there are. `answer_id` is unique in the session for ever."""

    answer_id: bytes
    request_id: bytes
    request_type: bytes
    ranges: tuple[SequenceRange, ...] = ()


def parse_application_request(
    message: ApplicationMessage,
) -> tuple[ApplicationRequest, ApplicationRequestRejection | None]:
    """What a BW with its required tags asks for, and why it is rejected, if so."""
    fields = message.fields
    answer_id = b"%d-%d" % (message.session_epoch, message.msg_seq_num)
    request = ApplicationRequest(answer_id, fields[b"1346"], fields[b"1347"])
    if request.request_type not in _REQUEST_TYPES:
        return request, ApplicationRequestRejection.UNSUPPORTED_APPL_REQ_TYPE
    # A criterion that is passed over would bring messages that nobody has asked for.
    if not _TAGS.issuperset(fields):
        return request, ApplicationRequestRejection.UNSUPPORTED_CRITERION
    ranges = _ranges(fields)
    if isinstance(ranges, ApplicationRequestRejection):
        return request, ranges
    return request._replace(ranges=ranges), None


def _ranges(fields: Fields) -> tuple[SequenceRange, ...] | ApplicationRequestRejection:
    ranges: list[SequenceRange] = []
    for field in fields.get(APPL_IDS, b"").split(SOH)[1:-1]:
        tag, _, value = field.partition(b"=")
        if tag == b"1355":
            ranges.append(SequenceRange(value.decode("latin-1")))
        elif tag == b"1182":
            ranges[-1] = ranges[-1]._replace(begin=whole_number(value, _NUMBER_DIGITS))
        elif tag == b"1183":
            ranges[-1] = ranges[-1]._replace(end=whole_number(value, _NUMBER_DIGITS))
        else:
            return ApplicationRequestRejection.UNSUPPORTED_CRITERION
    if len(ranges) > _MOST_RANGES:
        return ApplicationRequestRejection.TOO_MANY_RANGES
    if all(len(name) <= _LONGEST_APPL_ID and 0 < begin <= (end or begin) for name, begin, end in ranges):
        return tuple(ranges)
    return ApplicationRequestRejection.MALFORMED_RANGE


def request_rejected(request: ApplicationRequest, reject_reason: ApplicationRequestRejection) -> tuple[bytes, bytes]:
    """(MsgType, body) of the BX that rejects a whole request."""
    return request_answered(
        request, ResponseType.NOT_AVAILABLE, None, (), f"{reject_reason.name}: {reject_reason.sentence}"
    )


def request_answered(
    request: ApplicationRequest,
    response: ResponseType,
    messages: int | None,
    answers: Iterable[RangeAnswer],
    text: str = "",
) -> tuple[bytes, bytes]:
    """(MsgType, body) of a BX. `messages` will follow; None: it was not asked for any."""
    is_for_messages = request.request_type == RETRANSMISSION
    return APPLICATION_MESSAGE_REQUEST_ACK, b"1353=%b\x011346=%b\x011347=%b\x011348=%d\x01%b%b%b" % (
        request.answer_id, request.request_id, request.request_type, response,
        b"" if messages is None else b"1349=%d\x01" % messages,
        _group(_answered_range(answer, is_for_messages) for answer in answers),
        _text(text),
    )  # fmt: skip


def _answered_range(answer: RangeAnswer, is_for_messages: bool) -> bytes:
    (appl_id, begin, end), last, error = answer
    return b"1355=%b\x01%b%b%b" % (
        appl_id.encode("latin-1"),
        b"1182=%d\x011183=%d\x01" % (begin, end) if is_for_messages else b"",
        b"" if last is None else b"1357=%d\x01" % last,
        b"" if error is None else b"1354=%d\x01" % error,
    )


def resend_completed(request: ApplicationRequest, last: Iterable[tuple[str, int]]) -> tuple[bytes, bytes]:
    """(MsgType, body) of the BY behind the last message; by ApplID, up to which number all has been sent."""
    return APPLICATION_MESSAGE_REPORT, b"1356=%b\x011346=%b\x011426=3\x01%b" % (
        request.answer_id, request.request_id, _group(map(_last_number, last)),
    )  # fmt: skip


def still_alive(report_id: bytes, last: Iterable[tuple[str, int]], text: str) -> tuple[bytes, bytes]:
    """(MsgType, body) of a BY that says by ApplID up to which number all has been sent."""
    return APPLICATION_MESSAGE_REPORT, b"1356=%b\x011426=2\x01%b%b" % (
        report_id, _group(map(_last_number, last)), _text(text),
    )  # fmt: skip


def _last_number(last: tuple[str, int]) -> bytes:
    appl_id, number = last
    return b"1355=%b\x011357=%d\x01" % (appl_id.encode("latin-1"), number)


def _group(entries: Iterable[bytes]) -> bytes:
    told = list(entries)
    return b"1351=%d\x01%b" % (len(told), b"".join(told)) if told else b""


def _text(text: str) -> bytes:
    return b"58=%b\x01" % text.encode("latin-1") if text else b""
