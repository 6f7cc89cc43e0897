"""The msgspec constraint for a text field's pattern. `ordinal.api.schemas` has a copy for the member's client."""

import msgspec


def matching(pattern: str, description: str | None = None) -> msgspec.Meta:
    """Return the constraint that a whole text matches `pattern`.

    The lookahead is needed because Python's `$` also matches before a final newline.
    """
    return msgspec.Meta(pattern=f"^(?:{pattern})$(?!\\n)", description=description)
