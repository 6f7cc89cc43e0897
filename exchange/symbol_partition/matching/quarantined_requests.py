"""Builds the reject for a quarantined record, avoiding the code that the record may have crashed.

The participant and session come from the stream name. Only the fields that the reject echoes are read, and any error is
treated as an unreadable payload.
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
from exchange.symbol_partition.matching.order_lookup import ResolvedOrder, resolve_order
from exchange.symbol_partition.matching.poss_dup import decode_poss_dup_request
from exchange.symbol_partition.matching.scoped_requests import decode_scoped_request
from exchange.symbol_partition.matching.tape_payloads import Cause, OrderSource
from exchange.symbol_partition.order_rules import is_mass_request

_TEXT = (str,)
_TEXT_OR_NONE = (str, type(None))
_NUMBER = (int,)
_HEADER = (_NUMBER, _NUMBER, _NUMBER)
"""Kind, sequence index, MsgSeqNum."""
_ORDER = (*_HEADER, _TEXT, _TEXT_OR_NONE, _TEXT, _NUMBER)
_REQUEST = (*_HEADER, _TEXT, _TEXT, (int, type(None)))
_ECHOED_TYPES = {
    int(Kind.NEW_ORDER): _ORDER,
    int(Kind.INVALID_ORDER): _ORDER,
    int(Kind.CANCEL_ORDER): _REQUEST,
    int(Kind.INVALID_CANCEL): _REQUEST,
    int(Kind.REPLACE_ORDER): _REQUEST,
    int(Kind.INVALID_REPLACE): _REQUEST,
    int(Kind.STATUS_REQUEST): (*_HEADER, _TEXT_OR_NONE, _TEXT, (int, type(None)), _TEXT, _NUMBER),
}
"""The types of the leading fields that a reject echoes, by request kind."""
_MASS_REQUESTS = (Kind.MASS_CANCEL, Kind.MASS_STATUS_REQUEST)
_REPLACEMENTS = (Kind.REPLACE_ORDER, Kind.INVALID_REPLACE)


def encode_quarantine_reject(cause: Cause, stream: str, payload: bytes, participants: Mapping[str, ClOrdIds]) -> bytes:
    """Return the tape record that rejects a quarantined record. Never raises.

    An unreadable request, or a record that is not a member request, yields an InputRejected, which has no recipient.
    """
    if stream == operator_commands.STREAM:
        return tape_payloads.command_rejected(cause, RejectReason.QUARANTINED, "")
    try:
        _, participant, session = stream.split("/")
        fields, route = split_route(unpackb(payload, use_list=False))
        reject = _encode_reject(cause, OrderSource(participant, session, participants.get(participant)), fields)
        if reject is not None and route:
            reject = with_route(reject, route)
    except Exception:  # this is a poison record, so any failure must be tolerated
        reject = None
    return reject or tape_payloads.input_rejected(cause, stream, RejectReason.QUARANTINED.name)


def _encode_reject(cause: Cause, source: OrderSource, fields: tuple[Any, ...]) -> bytes | None:
    scoped = decode_scoped_request(fields)
    if scoped is not None:
        fields, _ = scoped
    poss_dup = decode_poss_dup_request(fields)
    if poss_dup is not None:
        fields = poss_dup.request
    if any(type(field) is str and max(field, default="") > "\xff" for field in fields):
        return None  # gateways write Latin-1, and could not echo other text
    if is_mass_request(fields) and fields[0] in _MASS_REQUESTS:
        return tape_payloads.mass_response(cause, 0, source, fields, 0, RejectReason.QUARANTINED)
    echoed_types = _ECHOED_TYPES.get(fields[0])
    if echoed_types is None or not all(
        type(field) in types for field, types in zip(fields, echoed_types, strict=False)
    ):
        return None
    if echoed_types is _ORDER:
        return tape_payloads.order_rejected(cause, source, fields, None, RejectReason.QUARANTINED, "")
    if echoed_types is _REQUEST:
        kind = Kind.REPLACE_REJECTED if fields[0] in _REPLACEMENTS else Kind.CANCEL_REJECTED
        target = _try_resolve_order(source, fields)
        return tape_payloads.request_rejected(kind, cause, source, fields, target, RejectReason.QUARANTINED, "")
    return tape_payloads.status_unknown(cause, source, fields, RejectReason.QUARANTINED)


def _try_resolve_order(source: OrderSource, fields: tuple[Any, ...]) -> ResolvedOrder | None:
    """Look up the order so that the reject can report its status. Return None if it is unknown or the lookup fails."""
    try:
        return None if source.ids is None else resolve_order(source.ids, *fields[4:6])
    except Exception:  # a reject without the order's status is better than no reject
        return None
