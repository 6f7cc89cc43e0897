"""The author of a record, which its field `who` stores.

The venue derives `who` from the caller's credentials, so no caller can choose its origin or its name. A comment after
the name, such as `(sudo ana)`, is only the caller's claim.

`Author.decode` is the one place that reads it. The field `why` is free text, on which no code may depend.
"""

from dataclasses import dataclass
from enum import StrEnum


class Origin(StrEnum):
    """What wrote a record."""

    CONFIG = "config"
    """A start of the venue, from the config and the credentials file."""
    SANDBOX = "sandbox"
    """A sandbox, for a client's first use or for a rule."""
    JOINING = "joining"
    """The venue, for someone who has the join code."""
    USER = "user"
    """A Unix user's command."""
    TOKEN = "token"
    """A request with a bearer token."""


@dataclass(frozen=True, slots=True)
class Author:
    """Who wrote a record. Only a user and a token have a name. `origin` is None if this release does not know it."""

    origin: Origin | None
    name: str = ""

    @classmethod
    def decode(cls, who: str) -> "Author":
        """Read a record's `who`: `ORIGIN` or `ORIGIN:NAME`, which a space and a comment may follow."""
        origin, _, name = remove_comment(who).partition(":")
        try:
            return cls(Origin(origin), name)
        except ValueError:
            return cls(None)


def remove_comment(who: str) -> str:
    """Return the part of `who` that the venue has verified."""
    return who.partition(" ")[0]
