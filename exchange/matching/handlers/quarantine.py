"""Rejects a quarantined record without running the handler that it may have crashed."""

from msgspec import structs

from ordinal.exchange.matching.market import Market, OrderSource
from ordinal.exchange.matching.order_lookup import ResolvedOrder, resolve_order
from ordinal.exchange.matching.rejects import Reject
from ordinal.exchange.matching.tape_writer import TapeWriter
from ordinal.exchange.records.trading import operator_commands
from ordinal.exchange.records.trading.order_entry import (
    ChangeRequest,
    InvalidOrder,
    MassRequest,
    NewOrder,
    SessionRecord,
    StatusRequest,
)
from ordinal.exchange.records.trading.order_stream import decode_order_stream, unwrap
from ordinal.exchange.records.trading.reject_reasons import RejectReason

_QUARANTINED = Reject(RejectReason.QUARANTINED)


def write_quarantine_reject(market: Market, tape: TapeWriter, stream: str, payload: bytes) -> None:
    """Write the tape record that rejects a quarantined record. Never raises, and changes no state.

    An unreadable request, or a record that is not a member request, yields an InputRejected, which has no recipient.
    """
    if stream == operator_commands.STREAM:
        tape.write_command_rejected(RejectReason.QUARANTINED, "")
        return
    try:
        source = market.find_source(stream)
        rejected = source is not None and _reject_request(tape, source, unwrap(decode_order_stream(payload)))
    except Exception:  # this is a poison record, so any failure must be tolerated
        rejected = False
    if not rejected:
        tape.write_input_rejected(stream, RejectReason.QUARANTINED.name)


def _reject_request(tape: TapeWriter, source: OrderSource, request: SessionRecord) -> bool:
    """Write the response that rejects a request. Return False if there can be none."""
    if isinstance(request, NewOrder):
        # Do not echo the price or quantity, which could crash the readers of the reject too.
        attributes = request.attributes
        request = InvalidOrder(
            request.sequence_index, request.msg_seq_num, request.route, request.cl_ord_id, attributes.account,
            attributes.symbol, attributes.side, RejectReason.QUARANTINED, "",
        )  # fmt: skip
    if any(isinstance(field, str) and max(field, default="") > "\xff" for field in structs.astuple(request)):
        return False  # gateways write Latin-1, and could not echo other text
    match request:
        case InvalidOrder():
            tape.write_order_rejected(source, structs.replace(request, amounts=b""), _QUARANTINED)
        case ChangeRequest():
            tape.write_change_rejected(source, request, _try_resolve_order(source, request), _QUARANTINED)
        case StatusRequest():
            tape.write_status_unknown(source, request, RejectReason.QUARANTINED)
        case MassRequest():
            tape.write_mass_response(source, request, 0, _QUARANTINED)
        case _:
            return False
    return True


def _try_resolve_order(source: OrderSource, request: ChangeRequest) -> ResolvedOrder | None:
    try:
        return resolve_order(source.ids, request.orig_cl_ord_id, request.order_position)
    except Exception:  # a reject without the order's status is better than no reject
        return None
