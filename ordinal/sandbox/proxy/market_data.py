"""Adapts a MarketDataRequest to what the venue can serve. Sans-I/O."""

from functools import cache

from gateway.fix.codec.fields import parse_unsigned
from gateway.fix.dictionary.tags import BY_BEGIN_STRING, MARKET_DATA_REQUEST, Tag
from gateway.market_data.requests import UNSUPPORTED_TAGS
from gateway.market_data.subscriber import MARKET_DATA_DEPTH
from gateway.messages.dictionary import message_table
from gateway.messages.dictionary.wire_format import Dialect
from ordinal.sandbox.groups import Field
from ordinal.sandbox.wire import Frame

_UNSERVED_TAGS = frozenset(
    (
        *UNSUPPORTED_TAGS,
        Tag.TRADING_SESSION_ID,
        Tag.TRADING_SESSION_SUB_ID,
        Tag.MARKET_ID,
        Tag.MARKET_SEGMENT_ID,
        Tag.MD_ENTRY_SIZE,
    )
)
"""The filters of a MarketDataRequest that the venue lacks, with the members of those that are groups."""
_UNSERVED_VALUES = ((Tag.AGGREGATED_BOOK, b"N"), (Tag.MD_BOOK_TYPE, b"3"))
"""The fields that request market by order. The venue has only market by price."""


def omit_unserved(request: Frame) -> tuple[Frame, list[Field]]:
    """Remove from a MarketDataRequest what the venue would reject. Return the request and the removed fields.

    If the venue supports none of the requested entry types, they are all kept. The venue then rejects the request, and
    lists the types that it supports.
    """
    if request.msg_type != MARKET_DATA_REQUEST:
        return request, []
    types = [field for field in request.fields if field[0] == Tag.MD_ENTRY_TYPE]
    absent = [(tag, value) for tag, value in types if value not in _list_entry_types(request.begin_string)]
    if len(absent) == len(types) or parse_unsigned(request.find(Tag.NO_MD_ENTRY_TYPES), 9) != len(types):
        absent = []
    omitted = [it for it in request.fields if it in absent or it[0] in _UNSERVED_TAGS or it in _UNSERVED_VALUES]
    values = {Tag.NO_MD_ENTRY_TYPES: b"%d" % (len(types) - len(absent))} if absent else {}
    fields = [field for field in request.fields if field not in omitted]
    if parse_unsigned(depth := request.find(Tag.MARKET_DEPTH), 18) > MARKET_DATA_DEPTH:
        omitted.append((Tag.MARKET_DEPTH, depth))
        values[Tag.MARKET_DEPTH] = b"%d" % MARKET_DATA_DEPTH
    return Frame(request.begin_string, [(tag, values.get(tag, value)) for tag, value in fields]), omitted


@cache
def _list_entry_types(begin_string: bytes) -> frozenset[bytes]:
    fields = message_table.fields(BY_BEGIN_STRING[begin_string.decode()], Dialect.STRICT)
    return frozenset(value.encode() for it in fields if it.number == int(Tag.MD_ENTRY_TYPE) for value in it.values)
