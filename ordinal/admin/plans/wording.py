"""The wording of a contract: its description and its name, which tell members what their positions mean."""

from collections.abc import Iterator

from exchange.records.trading.entities import Instrument
from ordinal.api.admin_messages import NEWS_CHARACTERS

_KEYS = ("description", "name")


def list_reworded(old: Instrument, new: Instrument) -> list[str]:
    """Return the keys of a contract's wording that differ.

    An instrument that is not cash-settled has none, because its assets define what a position means.
    """
    return [key for key in _KEYS if old.cash_settled and getattr(old, key) != getattr(new, key)]


def describe_effect(key: str) -> str:
    """Return what a change of a key does, as the end of a sentence. Only the description decides a result."""
    return f"{'cancels its open orders, and ' if key == 'description' else ''}is sent to all members as news"


def describe_rewording(old: Instrument, new: Instrument) -> Iterator[tuple[str, str]]:
    """Yield the headlines and the texts of the news that gives members both wordings in full."""
    for key in list_reworded(old, new):
        headline = f"{new.symbol}: the {key} has changed"
        before, after = f"Old: {getattr(old, key) or '(none)'}", f"New: {getattr(new, key) or '(none)'}"
        if key == "description":
            after += "\n\nThe open orders were canceled. Positions stay, and the new text applies to them."
        if len(text := f"{before}\n\n{after}") <= NEWS_CHARACTERS:
            yield headline, text
        else:
            yield from ((f"{headline} (1 of 2)", before), (f"{headline} (2 of 2)", after))
