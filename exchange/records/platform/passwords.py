"""Records of the session partition's `passwords/SESSION` streams. The latest record overrides the config.

Gateways read the stream at each Logon, so a new password takes effect everywhere as soon as it is sequenced.
"""

from typing import NamedTuple

from exchange.records.kinds import Kind

STREAMS = "passwords/"
"""The name prefix of password streams. It cannot clash with a journal, whose name is a CompID and has no slash."""


class PasswordSet(NamedTuple):
    """Changes a FIX session's password. `password_hash` is an argon2 hash.

    `first_password` identifies the session's initial password, from the config or `refdata`. If that password changes,
    this record no longer applies. `who` is the operator, or the session if it changed its password at Logon.
    """

    kind: int
    session: str
    password_hash: str
    first_password: str
    who: str
    why: str


def password_set(session: str, password_hash: str, first_password: str, who: str, why: str) -> PasswordSet:
    """Build a PasswordSet record."""
    return PasswordSet(Kind.PASSWORD_SET, session, password_hash, first_password, who, why)


def password_stream(session: str) -> str:
    """Return the name of a session's password stream."""
    return f"{STREAMS}{session}"
