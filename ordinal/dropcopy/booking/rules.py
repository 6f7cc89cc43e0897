"""Applies the config to an entry: its trade generation, its identity and its instrument's terms."""

from decimal import Decimal

from exchange.runtime.times import UtcNs
from gateway.fix.dictionary.tags import Tag
from ordinal.dropcopy.booking.entry import ONE, ZERO, BookingError, Identity, JournalEntry
from ordinal.dropcopy.config import DropCopyConfig, InstrumentTerms, to_nanoseconds
from ordinal.dropcopy.remedies import format_reconcile

_FX_TYPES = ("FOR", "FXSPOT", "FXFWD", "FXNDF", "FXSWAP")  # SecurityType(167)
_PER_UNIT, _PERCENT = "2", "1"  # PriceType(423)


class BookingRules:
    """A config, indexed for booking."""

    def __init__(self, config: DropCopyConfig) -> None:
        self.profile, self.booking = config.profile, config.booking
        self._calendar = config.profile.reset if config.profile.exec_ids == "reused" else None
        self._per_side, self._per_symbol = config.profile.exec_ids_per_side, config.profile.exec_ids_per_symbol
        self._generations: list[tuple[UtcNs, UtcNs]] = []
        self.contract_tags = [b"%d" % tag for tag in config.profile.contract_tags]
        self._terms: dict[str, list[tuple[UtcNs, InstrumentTerms]]] = {}
        for terms in sorted(config.instrument, key=lambda terms: -terms.effective_at):
            self._terms.setdefault(terms.symbol, []).append((terms.effective_at, terms))
        self._patterns = sorted((name for name in self._terms if name.endswith("*")), key=len, reverse=True)

    def find_generation(self, time: UtcNs) -> int:
        """Return the start of the trade generation that contains `time`, or 0 if ExecIDs never repeat."""
        if self._calendar is None:
            return 0
        for start, end in self._generations:
            if start <= time < end:
                return start
        resets = [self._calendar.previous_reset(time), self._calendar.next_reset(time)]
        resets += map(to_nanoseconds, self.profile.unscheduled_resets)
        start, end = max(reset for reset in resets if reset <= time), min(reset for reset in resets if reset > time)
        self._generations = [(start, end), *self._generations[:31]]  # a cache, because calendar lookups are slow
        return start

    def identify(self, entry: JournalEntry) -> Identity:
        """Return an entry's identity, which all reports of the same execution share.

        The identity omits liquidity, because some sources do not report it. The generation is computed from the current
        reset calendar, not read from the entry. Otherwise a change of the calendar could make a booked fill look new.
        """
        if entry.identity is None:
            side, symbol = entry.side if self._per_side else "", entry.symbol if self._per_symbol else ""
            entry.identity = entry.exec_id, self.find_generation(entry.transact_time), side, symbol
        return entry.identity

    def may_amend(self, amendment: JournalEntry, target: JournalEntry) -> bool:
        """Return whether an amendment may refer to `target`, whose ExecID equals its ExecRefID."""
        _, generation, *scope = self.identify(amendment)
        _, target_generation, *target_scope = self.identify(target)
        if scope != target_scope or self._calendar is None:
            return scope == target_scope
        if amendment.ref_time is not None:
            return target_generation == self.find_generation(amendment.ref_time)
        same_order = amendment.order_id == target.order_id or None in (amendment.order_id, target.order_id)
        return target_generation <= generation and amendment.symbol == target.symbol and same_order

    def is_listed(self, symbol: str) -> bool:
        """Return whether any [[instrument]] applies to a symbol."""
        return bool(self._list_terms(symbol))

    def find_terms(self, fill: JournalEntry) -> tuple[Decimal, Decimal]:
        """Return the multiplier and fee rate at a fill's time. Raise BookingError if they are not known."""
        if fill.multileg == "summary":
            return ONE, ZERO
        terms = self._find_instrument(fill) if self._terms else None
        if fill.contract:
            _check_units(fill, fill.contract, terms)
        return (terms.multiplier, terms.fee_rate) if terms else (ONE, ZERO)

    def _find_instrument(self, fill: JournalEntry) -> InstrumentTerms:
        if not (history := self._list_terms(fill.symbol)):
            raise BookingError(f"ExecID {fill.exec_id} is in {fill.symbol}, which has no [[instrument]]; add one")
        for effective_at, terms in history:
            if effective_at <= fill.transact_time:
                return terms
        raise BookingError(f"ExecID {fill.exec_id} precedes every [[instrument]] of {fill.symbol}; add an earlier one")

    def find_open_position_rule(self, symbol: str, after: UtcNs, until: UtcNs) -> str | None:
        """Return the latest `open_positions` among the symbol's [[instrument]] tables that start between two times."""
        for effective_at, terms in self._list_terms(symbol):
            if after < effective_at <= until and terms.open_positions:
                return terms.open_positions
        return None

    def _list_terms(self, symbol: str) -> list[tuple[UtcNs, InstrumentTerms]]:
        """Return the [[instrument]] tables that apply to a symbol, latest first, each with its effective time."""
        if symbol in self._terms:
            return self._terms[symbol]
        return next((self._terms[name] for name in self._patterns if symbol.startswith(name[:-1])), [])


def _check_units(fill: JournalEntry, contract: dict[bytes, str], terms: InstrumentTerms | None) -> None:
    """Raise BookingError if a report's units show that quantity * price * multiplier would not be its value.

    An example is a price in percent, in a symbol for which the config states no multiplier.
    """
    price_type, multiplier = contract.get(Tag.PRICE_TYPE, _PER_UNIT), contract.get(Tag.CONTRACT_MULTIPLIER, "1")
    if price_type not in (_PER_UNIT, _PERCENT):
        raise BookingError(f"PriceType(423) is {price_type[:64]!a}; supported: 1 (percent) and 2 (per unit)")
    currency = contract.get(Tag.CURRENCY)
    if contract.get(Tag.SECURITY_TYPE) in _FX_TYPES and fill.symbol.partition(" ")[0].endswith(f"/{currency}"):
        remedy = f"book it with `{format_reconcile()}`, in the first currency of {fill.symbol}"
        raise BookingError(f"ExecID {fill.exec_id} gives its quantity in {currency}; {remedy}")
    is_stated = terms is not None and "multiplier" in terms.model_fields_set
    if not is_stated and (price_type == _PERCENT or multiplier not in ("0", "1")):
        field = "PriceType(423) 1" if price_type == _PERCENT else f"ContractMultiplier(231) {multiplier}"
        raise BookingError(f"ExecID {fill.exec_id} has {field}; give {fill.symbol} an [[instrument]] with a multiplier")
