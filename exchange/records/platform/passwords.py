"""Records of the session partition's streams `passwords/SESSION`: the last one holds over the config.

Whoever checks a Logon reads it there, so a new password counts at every gateway from the moment it is sequenced.
"""

from typing import NamedTuple

from exchange.records.kinds import Kind

STREAMS = "passwords/"
"""What the names begin with; a session's journal is named by its CompID, which has no slash."""


class PasswordSet(NamedTuple):
    """A FIX session has another password from here on. `password_hash` is an argon2 hash.

    `first_password` names the one that it began with, in the config or in `refdata`: once that is another one, this
    record counts no more. `who` is the operator, or the session itself, which has changed it at a Logon.
    """

    kind: int
    session: str
    password_hash: str
    first_password: str
    who: str
    why: str


def password_set(session: str, password_hash: str, first_password: str, who: str, why: str) -> PasswordSet:
    """A PasswordSet with its kind filled in."""
    return PasswordSet(Kind.PASSWORD_SET, session, password_hash, first_password, who, why)


def password_stream(session: str) -> str:
    """The name of a session's stream."""
    return f"{STREAMS}{session}"
