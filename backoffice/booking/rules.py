"""Applies the config to an entry: its trade generation, its identity and its instrument's terms."""

from decimal import Decimal

from backoffice.booking.entry import ONE, ZERO, BookingError, Entry
from backoffice.config.model import DropCopyConfig, to_nanoseconds

Identity = tuple[str, int, str, str]
"""ExecID, trade generation, side and symbol. The last two are empty unless the profile scopes ExecIDs by them."""


class BookingRules:
    """A config, indexed for booking. Times are nanoseconds since 1970 UTC."""

    def __init__(self, config: DropCopyConfig) -> None:
        self.profile, self.booking = config.profile, config.booking
        self._calendar = config.profile.reset if config.profile.exec_ids == "reused" else None
        self._per_side, self._per_symbol = config.profile.exec_ids_per_side, config.profile.exec_ids_per_symbol
        self._generations: list[range] = []
        self._terms: dict[str, list[tuple[int, Decimal, Decimal]]] = {}
        for terms in sorted(config.instrument, key=lambda terms: -terms.effective_at):
            self._terms.setdefault(terms.symbol, []).append((terms.effective_at, terms.multiplier, terms.fee_rate))

    def find_generation(self, time: int) -> int:
        """Return the start of the trade generation that contains `time`, or 0 if ExecIDs never repeat."""
        if self._calendar is None:
            return 0
        for generation in self._generations:
            if time in generation:
                return generation.start
        resets = [self._calendar.previous_reset(time), self._calendar.next_reset(time)]
        resets += map(to_nanoseconds, self.profile.unscheduled_resets)
        start, end = max(reset for reset in resets if reset <= time), min(reset for reset in resets if reset > time)
        self._generations = [range(start, end), *self._generations[:31]]  # the calendar is slow
        return start

    def identify(self, entry: Entry) -> Identity:
        """Return the value that all reports of one execution share.

        It omits liquidity, which some sources lack. It derives the generation again instead of using the stored one,
        so that a change of the calendar cannot make a booked fill look new.
        """
        return (
            entry.exec_id,
            self.find_generation(entry.transact_time),
            entry.side if self._per_side else "",
            entry.symbol if self._per_symbol else "",
        )

    def may_amend(self, amendment: Entry, target: Entry) -> bool:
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
        return symbol in self._terms

    def find_terms(self, fill: Entry) -> tuple[Decimal, Decimal]:
        """Return the multiplier and fee rate at a fill's time. Raise BookingError if its terms only start later."""
        if fill.symbol not in self._terms:
            return ONE, ZERO
        for effective_at, multiplier, fee_rate in self._terms[fill.symbol]:
            if effective_at <= fill.transact_time:
                return multiplier, fee_rate
        raise BookingError(f"ExecID {fill.exec_id} precedes every [[instrument]] of {fill.symbol}; add an earlier one")
