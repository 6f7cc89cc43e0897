"""Tells apart the instruments that share a Symbol(55), and gives each a symbol at the venue. Sans-I/O.

A client may send 55=ES both for a future and for its options, but the venue needs one symbol for each book.

- A *qualifier* is a further field that narrows down the instrument, such as the maturity or the strike.
- A `Description` is how one request names an instrument: a symbol and some qualifiers.
- A `Listing` is an instrument of the venue, with all the qualifiers that requests have given for it so far.

A description *fits* a listing if no qualifier has different values in the two. An order must also have the same
_DEFINING_TAGS as the listing, while other requests may omit some; see `Use`.
"""

import hashlib
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from decimal import Decimal
from enum import Enum, auto
from typing import NamedTuple

import msgspec

from exchange.records.trading.entities import SYMBOL_PATTERN
from gateway.fix.dictionary.tags import Tag
from ordinal.api.errors import ApiError
from ordinal.sandbox.groups import Field
from ordinal.sandbox.wire import NO_SYMBOL, decode_text, from_wire_text

MAX_INSTRUMENTS = 5_000
ALIAS_PREFIX = "ALIAS-"
_CACHED_DESCRIPTIONS = 4 * MAX_INSTRUMENTS

COMPONENT_TAGS = (
    Tag.SYMBOL_SFX,
    Tag.SECURITY_ID,
    Tag.SECURITY_ID_SOURCE,
    Tag.CFI_CODE,
    Tag.SECURITY_TYPE,
    Tag.SECURITY_SUB_TYPE,
    Tag.MATURITY_MONTH_YEAR,
    Tag.MATURITY_DAY,
    Tag.MATURITY_DATE,
    Tag.PUT_OR_CALL,
    Tag.STRIKE_PRICE,
    Tag.STRIKE_CURRENCY,
    Tag.OPT_ATTRIBUTE,
    Tag.CONTRACT_MULTIPLIER,
    Tag.EXERCISE_STYLE,
    Tag.COUPON_RATE,
    Tag.SECURITY_EXCHANGE,
)
"""The qualifiers that belong to FIX's Instrument component, in the field order of FIX 4.4 and earlier."""
QUALIFIER_TAGS = frozenset((*COMPONENT_TAGS, Tag.CURRENCY, Tag.SETTL_DATE))
"""The tags that can tell two instruments with the same Symbol(55) apart."""
_DEFINING_TAGS = frozenset((Tag.SYMBOL_SFX, Tag.MATURITY_MONTH_YEAR, Tag.PUT_OR_CALL, Tag.STRIKE_PRICE))
"""The qualifiers whose absence also distinguishes instruments: a share has no maturity, and a future no strike."""
_NUMBERS = (Tag.STRIKE_PRICE, Tag.CONTRACT_MULTIPLIER, Tag.COUPON_RATE)
_PUT_OR_CALL_OF_CFI = {"OP": "0", "OC": "1"}
_NAME = re.compile(r"(.+?)((?:\|[0-9]+=[^|]+)*)", re.DOTALL)

_Traits = dict[bytes, str]
"""Qualifiers in a form that can be compared; see `_read_traits`."""


class Description(NamedTuple):
    """How a request names an instrument: by its Symbol(55), and the fields with QUALIFIER_TAGS."""

    symbol: bytes
    qualifiers: tuple[Field, ...] = ()

    @property
    def name(self) -> str:
        """The text that `parse_name` reads, such as `ES|167=FUT|200=202703`."""
        return decode_text(b"|".join([self.symbol, *map(b"=".join, self.qualifiers)]))


def describe(fields: Iterable[Field]) -> Description | None:
    """Return the instrument that some fields name, if any. SecurityID(48) stands in for a missing Symbol(55)."""
    symbol = b""
    qualifiers: dict[bytes, bytes] = {}
    for tag, value in fields:
        if tag == Tag.SYMBOL and not symbol and value != NO_SYMBOL:
            symbol = value
        elif tag in QUALIFIER_TAGS and value:
            qualifiers.setdefault(tag, value)
    symbol = symbol or qualifiers.get(Tag.SECURITY_ID, b"")
    return Description(symbol, tuple(qualifiers.items())) if symbol else None


def parse_name(name: str) -> Description:
    """Read a symbol that may be followed by qualifiers, such as `ES|167=FUT|200=202703`. Raises ApiError."""
    match = _NAME.fullmatch(name)
    if match is None or not re.fullmatch("[^\x00-\x1f\x7f-\x9f]{1,256}", name):
        raise ApiError("invalid_request", f"symbol {name[:64]!r}: allowed: 1 to 256 printable characters")
    fields = [(tag, value) for tag, _, value in (it.partition(b"=") for it in match[2].encode().split(b"|")[1:])]
    if others := [tag for tag, _ in fields if tag not in QUALIFIER_TAGS]:
        allowed = b", ".join(sorted(QUALIFIER_TAGS, key=int)).decode()
        raise ApiError("invalid_request", f"{name}: tag {others[0].decode()} names no instrument; allowed: {allowed}")
    return Description(match[1].encode(), tuple(dict(fields).items()))


class Use(Enum):
    """What a request does with the instrument that it names."""

    ORDER = auto()
    """An order. It must give all the instrument's _DEFINING_TAGS, and fixes them if they were still open."""
    WATCH = auto()
    """A request for market data, which may omit qualifiers."""
    QUOTE = auto()
    """A quote or an order of HOUSE, which may also omit qualifiers."""
    REFER = auto()
    """A request about earlier orders, such as a cancel. It may omit qualifiers, and adds none to the instrument."""


class Listing(msgspec.Struct):
    """An instrument, with its `symbol` at the venue, its `client_symbol`, and the qualifiers given for it so far.

    Until `is_defined` is set, the listing is only a symbol, and the first request that names a specific contract claims
    it. `quoted_as` is the name that its latest quote used. A quote without qualifiers also prices the other instruments
    with the same symbol.
    """

    symbol: str
    client_symbol: str
    qualifiers: dict[str, str] = {}
    is_defined: bool = False
    quoted_as: str = ""

    @property
    def is_default(self) -> bool:
        """Whether it was quoted without qualifiers, which makes its quote the default for its symbol."""
        return self.quoted_as == from_wire_text(self.client_symbol)

    @property
    def description(self) -> Description:
        """The clients' symbol, with all the qualifiers given so far."""
        qualifiers = tuple((tag.encode(), value.encode("latin-1")) for tag, value in self.qualifiers.items())
        return Description(self.client_symbol.encode("latin-1"), qualifiers)


class Instruments:
    """The instruments that clients have named so far. `store` is called with each new or changed listing."""

    def __init__(self, stored: Iterable[Listing], store: Callable[[Listing], None]) -> None:
        self.by_symbol = {listing.symbol: listing for listing in stored}
        """By the venue's symbol."""
        self.originals: dict[Field, bytes] = {}
        """Maps the Symbol(55) field of each alias at the venue back to the symbol that the clients use."""
        self._store = store
        self._traits: dict[str, _Traits] = {}
        self._siblings: defaultdict[bytes, list[Listing]] = defaultdict(list)
        """The listings that share each client symbol, oldest first."""
        self._ordered: dict[Description, Listing] = {}
        for listing in self.by_symbol.values():
            self._index(listing)

    def resolve(self, named: Description, use: Use) -> Listing:
        """Return the instrument that a request names, which may be a new one. Raises ApiError if there are too many."""
        if use is Use.ORDER and named in self._ordered:
            return self._ordered[named]
        siblings = self._siblings.get(named.symbol, ())
        if use is Use.REFER and len(siblings) == 1 and not named.qualifiers:
            return siblings[0]
        listing = self.find(named, use) or self._add(named.symbol)
        if use is not Use.REFER:
            self._learn(listing, named, use)
        if use is Use.ORDER and len(self._ordered) < _CACHED_DESCRIPTIONS:
            self._ordered[named] = listing
        return listing

    def find(self, named: Description, use: Use = Use.REFER) -> Listing | None:
        """Return the instrument that fits a description best. The oldest wins a tie."""
        traits, fitting = _read_traits(named), self.list_fitting(named, use)
        if use is Use.QUOTE and named.qualifiers:  # a quote for one contract must not replace the default quote
            fitting = [listing for listing in fitting if listing.is_defined or not listing.is_default]
        elif use is Use.QUOTE:
            fitting = [it for it in fitting if it.is_default] or [it for it in fitting if not it.quoted_as]

        def rank(listing: Listing) -> tuple[bool, bool, int, bool]:
            own = self._traits[listing.symbol]
            is_used = listing.is_defined or bool(listing.quoted_as)
            has_same_tags = _DEFINING_TAGS.intersection(own) == _DEFINING_TAGS.intersection(traits)
            return is_used, has_same_tags, len(own.keys() & traits), listing.is_default

        return max(fitting, key=rank, default=None)

    def list_fitting(self, named: Description, use: Use = Use.REFER) -> list[Listing]:
        """Return all instruments that fit a description, oldest first."""
        traits = _read_traits(named)
        return [
            it
            for it in self._siblings.get(named.symbol, ())
            if _fits(traits, self._traits[it.symbol], it.is_defined, use)
        ]

    def list_price_sources(self, named: Description) -> Iterator[str]:
        """Yield the venue's symbols whose prices apply to an order, the most specific one first."""
        if own := self._ordered.get(named) or self.find(named, Use.ORDER):
            yield own.symbol
        yield from (listing.symbol for listing in self._siblings.get(named.symbol, ()) if listing.is_default)
        if (in_utf_8 := decode_text(named.symbol).encode()) != named.symbol:  # quotes always name a symbol in UTF-8
            yield from self.list_price_sources(named._replace(symbol=in_utf_8))

    def list_siblings(self, listing: Listing) -> Sequence[Listing]:
        """Return the instruments that have the same symbol for the clients, oldest first."""
        return self._siblings[listing.client_symbol.encode("latin-1")]

    def list_distinctions(self, symbol: bytes) -> Sequence[Field]:
        """Return the qualifiers for the venue's `symbol`, if another instrument shares its client symbol."""
        listing = self.by_symbol.get(symbol.decode("latin-1"))
        return listing.description.qualifiers if listing is not None and len(self.list_siblings(listing)) > 1 else ()

    def name_unlisted(self, named: Description) -> bytes:
        """Return a symbol that the venue rejects as unknown, for an instrument that could not be created."""
        if not self._siblings.get(named.symbol):
            return named.symbol
        self.originals[Tag.SYMBOL, named.symbol + b"?"] = named.symbol
        return named.symbol + b"?"

    def _add(self, client_symbol: bytes) -> Listing:
        if len(self.by_symbol) >= MAX_INSTRUMENTS:
            raise ApiError("too_large", f"the sandbox is limited to {MAX_INSTRUMENTS} instruments; reset it")
        text, siblings = client_symbol.decode("latin-1"), self._siblings[client_symbol]
        symbol = build_alias(f"{text}\x01{len(siblings)}" if siblings else text)
        if not siblings and re.fullmatch(SYMBOL_PATTERN, text):
            symbol = text
        listing = self.by_symbol[symbol] = Listing(symbol, text)
        self._index(listing)
        self._store(listing)
        return listing

    def _index(self, listing: Listing) -> None:
        named = listing.description
        self._traits[listing.symbol] = _read_traits(named)
        self._siblings[named.symbol].append(listing)
        if listing.symbol != listing.client_symbol:
            self.originals[Tag.SYMBOL, listing.symbol.encode()] = named.symbol

    def _learn(self, listing: Listing, named: Description, use: Use) -> None:
        before, traits = msgspec.structs.astuple(listing), _read_traits(named)
        qualifiers = {tag.decode(): value.decode("latin-1") for tag, value in named.qualifiers}
        listing.qualifiers = qualifiers | listing.qualifiers
        listing.is_defined |= use is Use.ORDER or not _DEFINING_TAGS.isdisjoint(traits)
        if use is Use.QUOTE:
            listing.quoted_as = named.name
        self._traits[listing.symbol] |= traits
        if msgspec.structs.astuple(listing) != before:
            self._store(listing)


def may_mean(named: Description, order: Description | None) -> bool:
    """Return whether a request's description fits the instrument of a FIX-only order, which has no listing."""
    return order is not None and order.symbol == named.symbol and _fits(_read_traits(named), _read_traits(order))


def _fits(traits: _Traits, own: _Traits, is_defined: bool = True, use: Use = Use.REFER) -> bool:
    """Return whether the traits in a request fit an instrument's `own`."""
    shared = own.keys() & traits.keys()
    if any(own[key] != traits[key] for key in shared):
        return False
    if not is_defined or any(key.startswith(Tag.SECURITY_ID + b"/") for key in shared):
        return True
    needed, given = _DEFINING_TAGS.intersection(own), _DEFINING_TAGS.intersection(traits)
    return given == needed if use is Use.ORDER else given <= needed


def build_alias(symbol: str) -> str:
    """Derive a symbol that the venue allows from arbitrary text."""
    return f"{ALIAS_PREFIX}{hashlib.sha256(symbol.encode()).hexdigest()[:16]}"


def _read_traits(named: Description) -> _Traits:
    """Normalize qualifiers, so that they compare equal across FIX versions and across spellings of a value."""
    traits = {tag: value.decode("latin-1") for tag, value in named.qualifiers}
    for tag in _NUMBERS:
        with suppress(KeyError, ArithmeticError):
            traits[tag] = str(Decimal(traits[tag]).normalize())
            if not Decimal(traits[tag]):  # many clients send a zero for what does not apply
                del traits[tag]
    month, day = traits.pop(Tag.MATURITY_MONTH_YEAR, ""), traits.pop(Tag.MATURITY_DAY, "")
    if len(month) == len("YYYYMMDD") and month.isdigit():
        month, day = month[:6], month[6:]
    if month and day:
        traits.setdefault(Tag.MATURITY_DATE, month + day.zfill(2))
    if month := month or traits.get(Tag.MATURITY_DATE, "")[:6]:
        traits[Tag.MATURITY_MONTH_YEAR] = month
    if code := traits.get(Tag.CFI_CODE):
        traits[Tag.CFI_CODE] = code[0]  # compare only the category: clients may write X for the other letters
        if code[:2] in _PUT_OR_CALL_OF_CFI:
            traits.setdefault(Tag.PUT_OR_CALL, _PUT_OR_CALL_OF_CFI[code[:2]])
    source = traits.pop(Tag.SECURITY_ID_SOURCE, "")
    if Tag.SECURITY_ID in traits:  # key it by source, so that an ISIN does not contradict a CUSIP
        traits[b"%b/%b" % (Tag.SECURITY_ID, source.encode("latin-1"))] = traits.pop(Tag.SECURITY_ID)
    if traits.get(Tag.CURRENCY, "").encode("latin-1") in named.symbol:
        traits.pop(Tag.CURRENCY, None)  # in a currency pair, it only names the dealt currency
    return traits
