"""Shortens a request or a response for a line of the trail, and leaves out whatever could be a secret. Sans-I/O."""

import json
import re
from collections.abc import Callable, Iterator

import msgspec

from exchange.record_text import HIDDEN

TRAIL_BODY_BYTES = 64 * 1024
"""The largest body that is summarized. A larger one would keep the event loop busy, so only its size is logged."""
_SUMMARY_CHARACTERS = 500
_TEXT_CHARACTERS = 120
_DEPTH = 6

_SHOWN_KEYS = frozenset(
    (
        # The ledger API
        *("operation", "operations", "type", "account", "source", "target", "amount", "asset", "hold", "force"),
        *("transaction", "status"),
        # The operator API
        *("name", "role", "participant", "participants", "accounts", "symbols", "phase", "side", "price", "quantity"),
        *("dry_run", "changes"),
    )
)
"""The JSON keys whose values are logged. This is an allowlist, so a secret in a new field stays out by default."""

_GENERATED_TOKEN = re.compile(r"ordinal_[A-Za-z0-9_-]{30,}")
_WORD = re.compile(r"[A-Za-z0-9_.:@/-]+")

IsSecret = Callable[[str], bool]


def summarize_path(path: str, is_secret: IsSecret) -> str:
    """Return a path for the log, shortened and with any secret hidden.

    Someone who revokes a token in a hurry may put its secret in the path, instead of its name.
    """
    segments = path.split("/", maxsplit=16)
    return _shorten("/".join(_hide_secrets(each, is_secret) for each in segments), _TEXT_CHARACTERS)


def summarize_json(body: bytes, is_secret: IsSecret) -> str:
    """Return the values that show what a body means, such as `type=deposit account=ACME amount=10 asset=USD`."""
    try:
        # Measure the body without its white space. Otherwise a client could pad a request to keep it out of the log.
        if len(body) > TRAIL_BODY_BYTES and len(msgspec.json.format(body, indent=-1)) > TRAIL_BODY_BYTES:
            return f"bytes={len(body)}"
        document = msgspec.json.decode(body)
    except ValueError, msgspec.DecodeError, RecursionError:
        return ""
    summary = f"items={len(document)}" if isinstance(document, list) and len(document) > 1 else ""
    for key, value in _list_values("", document, _DEPTH):
        text = _shorten(_hide_secrets(str(value), is_secret), _TEXT_CHARACTERS)
        # Quote anything but a single word, so that a client's text cannot pass for further key=value pairs.
        summary += f" {key}={text if _WORD.fullmatch(text) else json.dumps(text)}"
        if len(summary) > _SUMMARY_CHARACTERS:
            break
    return _shorten(summary.lstrip(), _SUMMARY_CHARACTERS)


def _list_values(key: str, value: object, depth: int) -> Iterator[tuple[str, object]]:
    if depth == 0 or value is None or value is False:
        return
    if isinstance(value, dict):
        for name in filter(_SHOWN_KEYS.__contains__, value):
            yield from _list_values(name, value[name], depth - 1)
    elif isinstance(value, list):
        for item in value:
            yield from _list_values(key, item, depth - 1)
    elif key:
        yield key, "true" if value is True else value


def _hide_secrets(text: str, is_secret: IsSecret) -> str:
    return HIDDEN if is_secret(text) else _GENERATED_TOKEN.sub(HIDDEN, text)


def _shorten(text: str, characters: int) -> str:
    return text if len(text) <= characters else f"{text[:characters]}..."
