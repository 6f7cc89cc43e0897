"""Fills in the keys that an instrument's table omits from `[instrument_defaults]` (docs/venue/reference-data.md).

The values are copied into an instrument when it is added, so a later change of the defaults cannot alter it.

If an existing instrument has no value for a key, it does not get the default either. TOML has no null with which to
keep the key unset, so applying the same table again would otherwise change the instrument.
"""

from collections.abc import Collection, Iterable, Mapping

import msgspec

from exchange.records.tables import InvalidKeysError, Problem, read_table
from exchange.records.trading.entities import Instrument, InstrumentDefaults


def select_defaults(
    defaults: InstrumentDefaults, new: Instrument, old: Instrument | None, stated: Collection[str] = ()
) -> dict[str, object]:
    """Return the defaults that apply to `new`, which replaces `old`.

    `stated` has the keys in the table of `new`. An explicit null there removes the value that `old` has, and gets no
    default.
    """
    # A band in percent does not suit a contract with a `max_price`, whose price can double from 0.02 on little news.
    fits = {
        "fee_basis": new.max_price is not None,
        "min_settlement_delay_s": new.cash_settled,
        "price_band": new.max_price is None,
    }
    selected = {
        key: value
        for key, value in msgspec.to_builtins(defaults).items()
        if getattr(new, key) is None and fits.get(key, True)
        if old is None or (getattr(old, key) is not None and key not in stated)
    }
    if new.price_band is None and "price_band" not in selected:
        selected.pop("volatility_auction_s", None)
    return selected


def add_defaults(instrument: Instrument, selected: Mapping[str, object]) -> Instrument:
    """Return an instrument with the selected defaults. Raises InvalidKeysError if one does not fit its tick or lot."""
    try:
        return read_table(Instrument, msgspec.to_builtins(instrument) | selected) if selected else instrument
    except InvalidKeysError as error:
        remedy = "that value is from instrument_defaults, so state another"
        raise InvalidKeysError(Problem(it.key, f"{it.message}; {remedy}") for it in error.problems) from error


def complete_instruments(
    instruments: Iterable[Instrument], defaults: InstrumentDefaults, existing: Mapping[str, Instrument]
) -> tuple[Instrument, ...]:
    """Return a config's instruments as a venue with these defaults reads them. Raises InvalidKeysError."""
    completed: list[Instrument] = []
    problems: list[Problem] = []
    for each in instruments:
        try:
            completed.append(add_defaults(each, select_defaults(defaults, each, existing.get(each.symbol))))
        except InvalidKeysError as error:
            problems += (Problem(f"instrument[{each.symbol}].{it.key}", it.message) for it in error.problems)
    if problems:
        raise InvalidKeysError(problems)
    return tuple(completed)
