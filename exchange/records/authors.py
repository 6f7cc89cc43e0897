"""The author of a record, which is stored in the record's field `who`.

The venue derives `who` from the caller's credentials, so a caller cannot forge the origin or the name. The name may be
followed by a comment, such as `(sudo ana)`. The caller supplies that comment, and the venue does not verify it.

Only `Author.decode` parses `who`. The field `why` is free text, and no code may depend on it.
"""

from dataclasses import dataclass
from enum import StrEnum


class Origin(StrEnum):
    """What wrote a record."""

    CONFIG = "config"
    """The venue at start-up, which takes the record's content from the config and the credentials file."""
    SANDBOX = "sandbox"
    """A sandbox. It writes reference data when a client first uses a name, or when a sandbox rule requires it."""
    JOINING = "joining"
    """The venue, on behalf of someone who uses the join code to become a participant."""
    USER = "user"
    """A Unix user's command."""
    TOKEN = "token"
    """A request with a bearer token."""


@dataclass(frozen=True, slots=True)
class Author:
    """Who wrote a record.

    `name` is empty unless the origin is USER or TOKEN. `origin` is None if the record has an origin that this release
    does not know.
    """

    origin: Origin | None
    name: str = ""

    @classmethod
    def decode(cls, who: str) -> Author:
        """Parse a record's `who`, which is `ORIGIN` or `ORIGIN:NAME`. Ignore any comment after a space."""
        origin, _, name = remove_comment(who).partition(":")
        try:
            return cls(Origin(origin), name)
        except ValueError:
            return cls(None)


def remove_comment(who: str) -> str:
    """Return the part of `who` that the venue has verified."""
    return who.partition(" ")[0]
