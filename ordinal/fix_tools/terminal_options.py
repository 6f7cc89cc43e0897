"""The words that may follow an order's price in the FIX terminal, and their FIX fields. Sans-I/O."""

import re
from collections.abc import Mapping
from typing import Final

TIMES_IN_FORCE: Final = {"day": "0", "gtc": "1", "open": "2", "ioc": "3", "fok": "4", "gtd": "6", "close": "7"}
_SELF_TRADE_MODES: Final = {"newest": "1", "oldest": "2", "both": "3", "decrement": "100"}
_VALUE_TAGS: Final = {"stop": b"99", "show": b"111", "min": b"110", "stp-id": b"2362"}
"""The options whose value is sent as typed."""
_EXPIRY: Final = re.compile(r"(\d{4})-(\d\d)-(\d\d)(?:T(\d\d:\d\d)(:\d\d)?Z?)?", re.IGNORECASE)

OPTION_WORDS: Final = (*TIMES_IN_FORCE, *_VALUE_TAGS, "post", "stp")
"""The words that begin an option."""
VALUE_WORDS: Final = {"stp": tuple(_SELF_TRADE_MODES), "@": ("best",)} | dict.fromkeys((*_VALUE_TAGS, "gtd"), ())
"""The words that need a value, each with the keywords that can be that value."""


class InvalidCommandError(ValueError):
    """The line is not a valid command. The message is shown to the user."""


def parse_options(text: str) -> dict[bytes, str]:
    """Parse options, in any order, to FIX fields by tag. Raises InvalidCommandError."""
    fields: dict[bytes, str] = {}
    words = iter(text.split())
    for word in map(str.lower, words):
        value = next(words, "") if word in VALUE_WORDS else ""
        parsed = _parse_option(word, value)
        if not fields.keys().isdisjoint(parsed):
            raise InvalidCommandError(f"{word} conflicts with an earlier option; give only one of them")
        fields |= parsed
    return fields


def _parse_option(word: str, value: str) -> dict[bytes, str]:
    if word == "gtd":
        if (expiry := _EXPIRY.fullmatch(value)) is None:
            raise InvalidCommandError("gtd needs a date or a UTC time, such as 2030-01-31 or 2030-01-31T15:30")
        date = "".join(expiry.group(1, 2, 3))
        return {b"59": "6"} | ({b"126": f"{date}-{expiry[4]}{expiry[5] or ':00'}"} if expiry[4] else {b"432": date})
    if word in TIMES_IN_FORCE:
        return {b"59": TIMES_IN_FORCE[word]}
    if word == "post":
        return {b"18": "6"}
    if word == "stp":
        if value.lower() not in _SELF_TRADE_MODES:
            raise InvalidCommandError(f"stp needs one of: {', '.join(_SELF_TRADE_MODES)}")
        return {b"2964": _SELF_TRADE_MODES[value.lower()]}
    if word not in _VALUE_TAGS:
        raise InvalidCommandError(f"{word} is not an option; allowed: {', '.join(OPTION_WORDS)}")
    if not value:
        raise InvalidCommandError(f"{word} needs a value; type help for the syntax")
    return {_VALUE_TAGS[word]: value}


def format_options(fields: Mapping[bytes, str]) -> str:
    """Format the time in force and options of an order or its report as they are typed."""
    words = [word for word, code in TIMES_IN_FORCE.items() if code == fields.get(b"59")]
    if expiry := fields.get(b"126", fields.get(b"432", "")):
        words.append(f"{expiry[:4]}-{expiry[4:6]}-{expiry[6:8]}{expiry[8:17].replace('-', 'T')}")
    words += (f"{word} {fields[tag]}" for word, tag in _VALUE_TAGS.items() if tag in fields)
    return " ".join([*words, "post"] if fields.get(b"18") == "6" else words)
