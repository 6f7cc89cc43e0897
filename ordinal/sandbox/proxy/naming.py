"""Finds the instruments that a message names, and rewrites how it names them. Sans-I/O."""

from collections.abc import Callable, Iterator, Mapping, Sequence

from gateway.fix.dictionary.tags import (
    MARKET_DATA_REQUEST,
    NEW_ORDER_SINGLE,
    ORDER_MASS_CANCEL_REQUEST,
    ORDER_MASS_STATUS_REQUEST,
    SECURITY_LIST_REQUEST,
    SECURITY_STATUS_REQUEST,
    Tag,
)
from ordinal.sandbox.groups import Field
from ordinal.sandbox.orders.instruments import COMPONENT_TAGS, QUALIFIER_TAGS, Description, Use, describe
from ordinal.sandbox.wire import Frame

Symbols = Mapping[Description, bytes]
"""The venue's symbol for each instrument of a message."""

WATCHING_TYPES = (MARKET_DATA_REQUEST, SECURITY_STATUS_REQUEST, SECURITY_LIST_REQUEST)
FILTERING_TYPES = (*WATCHING_TYPES, ORDER_MASS_CANCEL_REQUEST, ORDER_MASS_STATUS_REQUEST)
"""The requests that the venue would reject if they had a qualifier, so the proxy removes their qualifiers."""
_NAMING_TAGS = QUALIFIER_TAGS | {Tag.SYMBOL}
_ORDER_OF_FIX_5_0 = [tag for tag in COMPONENT_TAGS if tag not in (Tag.PUT_OR_CALL, Tag.MATURITY_DAY)]
_ORDER_OF_FIX_5_0.insert(_ORDER_OF_FIX_5_0.index(Tag.COUPON_RATE), Tag.PUT_OR_CALL)
_COMPONENT_ORDERS: Mapping[bytes, Sequence[bytes]] = {
    b"FIX.4.2": COMPONENT_TAGS,
    b"FIX.4.4": [tag for tag in COMPONENT_TAGS if tag not in (Tag.MATURITY_DAY, Tag.EXERCISE_STYLE)],
    b"FIXT.1.1": _ORDER_OF_FIX_5_0,
}
"""The order of the qualifiers in each FIX version. QuickFIX/J requires this order within a repeating group."""
_OWN_QUALIFIERS = (Tag.SECURITY_ID, Tag.MATURITY_MONTH_YEAR, Tag.MATURITY_DATE)
"""The qualifiers that the venue writes itself, for an instrument declared with identifiers or a closing time."""


def list_named(request: Frame) -> list[tuple[Description, Use]]:
    """Return each instrument that a message names, with the message's `Use` of it."""
    if request.msg_type in WATCHING_TYPES:
        return [(named, Use.WATCH) for part in _split_entries(request) if (named := describe(part))]
    named = describe(request.fields)
    return [] if named is None else [(named, Use.ORDER if request.msg_type == NEW_ORDER_SINGLE else Use.REFER)]


def name_by_symbols(request: Frame, symbols: Symbols) -> Frame:
    """Return a request that names each instrument only by its symbol at the venue."""
    fields: list[Field] = []
    for part in _split_entries(request):
        named = describe(part)
        if named is None or named not in symbols:
            fields += part
            continue
        first = next(index for index, (tag, _) in enumerate(part) if tag in _NAMING_TAGS)
        fields += (
            *part[:first],
            (Tag.SYMBOL, symbols[named]),
            *(it for it in part[first:] if it[0] not in _NAMING_TAGS),
        )
    return Frame(request.begin_string, fields)


def _split_entries(request: Frame) -> list[list[Field]]:
    """Split a message before each further instrument in NoRelatedSym(146)."""
    parts: list[list[Field]] = [[]]
    is_in_group, seen = False, set[bytes]()
    for field in request.fields:
        tag = field[0]
        if is_in_group and tag in seen:
            parts.append([])
            seen.clear()
        is_in_group |= tag == Tag.NO_RELATED_SYM
        if tag in _NAMING_TAGS:
            seen.add(tag)
        parts[-1].append(field)
    return parts


def add_qualifiers(answer: Frame, find_qualifiers: Callable[[bytes], Sequence[Field]]) -> Frame:
    """Follow each Symbol(55) of the venue's message with the qualifiers of its instrument."""
    return Frame(answer.begin_string, [*_list_qualified(answer, find_qualifiers)])


def _list_qualified(answer: Frame, find_qualifiers: Callable[[bytes], Sequence[Field]]) -> Iterator[Field]:
    for (tag, value), (next_tag, _) in zip(answer.fields, [*answer.fields[1:], (b"", b"")], strict=True):
        yield tag, value
        if tag == Tag.SYMBOL and next_tag not in _OWN_QUALIFIERS and (qualifiers := dict(find_qualifiers(value))):
            yield from ((it, qualifiers[it]) for it in _COMPONENT_ORDERS[answer.begin_string] if it in qualifiers)
