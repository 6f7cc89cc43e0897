"""The answer to a quarantined record of a symbol partition: a rejection, made without what the record may have crashed.

Participant and session come from the stream's name. Of the payload no more is looked at than the answer repeats, and
whatever goes wrong in that is no more than "cannot be read".
"""

from collections.abc import Mapping
from typing import Any

from msgpack import unpackb

from exchange.records.kinds import Kind
from exchange.records.trading import operator_commands
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.routes import split_route, with_route
from exchange.symbol_partition.matching import tape_payloads
from exchange.symbol_partition.matching.cl_ord_ids import ClOrdIds
from exchange.symbol_partition.matching.order_lookup import ResolvedOrder, find_target
from exchange.symbol_partition.matching.poss_dup import decode_poss_dup_request
from exchange.symbol_partition.matching.scoped_requests import question_in_scope
from exchange.symbol_partition.matching.tape_payloads import Cause, OrderSource
from exchange.symbol_partition.order_rules import is_mass_request

_TEXT = (str,)
_TEXT_OR_NONE = (str, type(None))
_NUMBER = (int,)
_HEAD = (_NUMBER, _NUMBER, _NUMBER)
"""Kind, session epoch, MsgSeqNum."""
_ORDER = (*_HEAD, _TEXT, _TEXT_OR_NONE, _TEXT, _NUMBER)
_REQUEST = (*_HEAD, _TEXT, _TEXT, (int, type(None)))
_REPEATED = {
    int(Kind.NEW_ORDER): _ORDER,
    int(Kind.INVALID_ORDER): _ORDER,
    int(Kind.CANCEL_ORDER): _REQUEST,
    int(Kind.INVALID_CANCEL): _REQUEST,
    int(Kind.REPLACE_ORDER): _REQUEST,
    int(Kind.INVALID_REPLACE): _REQUEST,
    int(Kind.STATUS_REQUEST): (*_HEAD, _TEXT_OR_NONE, _TEXT, (int, type(None)), _TEXT, _NUMBER),
}
"""By kind of request: the types of the first fields, which its rejection repeats."""
_MASS_REQUESTS = (Kind.MASS_CANCEL, Kind.MASS_STATUS_REQUEST)
_REPLACEMENTS = (Kind.REPLACE_ORDER, Kind.INVALID_REPLACE)


def validate_unread(cause: Cause, stream: str, payload: bytes, participants: Mapping[str, ClOrdIds]) -> bytes:
    """The tape record that answers a quarantined one. Never raises.

    A request that cannot be read, and what no member asks for, becomes an InputRejected: there is nobody to be told.
    """
    if stream == operator_commands.STREAM:
        return tape_payloads.command_rejected(cause, RejectReason.QUARANTINED, "")
    try:
        _, participant, session = stream.split("/")
        fields, route = split_route(unpackb(payload, use_list=False))
        answer = _answer(cause, OrderSource(participant, session, participants.get(participant)), fields)
        if answer is not None and route:
            answer = with_route(answer, route)
    except Exception:  # it is known to crash something: what exactly must not matter here
        answer = None
    return answer or tape_payloads.input_rejected(cause, stream, RejectReason.QUARANTINED.name)


def _answer(cause: Cause, source: OrderSource, fields: tuple[Any, ...]) -> bytes | None:
    question = question_in_scope(fields)
    if question is not None:
        fields, _ = question
    again = decode_poss_dup_request(fields)
    if again is not None:
        fields = again.request
    if is_mass_request(fields) and fields[0] in _MASS_REQUESTS:
        return tape_payloads.mass_answered(cause, 0, source, fields, 0, RejectReason.QUARANTINED)
    repeated = _REPEATED.get(fields[0])
    if repeated is None or not all(type(field) in types for field, types in zip(fields, repeated, strict=False)):
        return None
    if repeated is _ORDER:
        return tape_payloads.order_rejected(cause, source, fields, None, RejectReason.QUARANTINED, "")
    if repeated is _REQUEST:
        kind = Kind.REPLACE_REJECTED if fields[0] in _REPLACEMENTS else Kind.CANCEL_REJECTED
        target = _find_target(source, fields)
        return tape_payloads.request_rejected(kind, cause, source, fields, target, RejectReason.QUARANTINED, "")
    return tape_payloads.status_unknown(cause, source, fields, RejectReason.QUARANTINED)


def _find_target(source: OrderSource, fields: tuple[Any, ...]) -> ResolvedOrder | None:
    """The order that a request names, so that its member learns that it lives; None also when looking for it fails."""
    try:
        return None if source.ids is None else find_target(source.ids, *fields[4:6])
    except Exception:  # the answer is worth more than the order's state in it
        return None
