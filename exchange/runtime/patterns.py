"""The msgspec constraint for a text field's pattern. `ordinal.api.schemas` has a copy for the member's client."""

import msgspec


def matching(pattern: str, description: str | None = None) -> msgspec.Meta:
    """Return a msgspec constraint that requires the whole text to match `pattern`.

    The lookahead is needed because Python's `$` also matches before a final newline.
    """
    return msgspec.Meta(pattern=f"^(?:{pattern})$(?!\\n)", description=description)
