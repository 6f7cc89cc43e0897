"""Records of the session partition's `passwords/SESSION` streams. They hold what members set with NewPassword(925).

Gateways read the stream at each Logon, so a new password takes effect everywhere as soon as it is sequenced.
"""

from collections.abc import Callable

import msgspec

from exchange.records.codec import Payload
from exchange.records.kinds import Kind

STREAMS = "passwords/"
"""The name prefix of password streams. It cannot clash with a journal, whose name is a CompID and has no slash."""


class PasswordSet(Payload, frozen=True, tag=Kind.PASSWORD_SET.value):
    """Changes a FIX session's password. `password_hash` is an argon2 hash.

    This record overrides the password that the operator has set for the session. `replaces` is a fingerprint of that
    password. If the operator later sets a different one with a SessionSet, the fingerprint stops matching, and this
    record is ignored.
    """

    session: str
    password_hash: str
    replaces: str


decode_password: Callable[[bytes], PasswordSet] = msgspec.msgpack.Decoder(PasswordSet).decode


def password_stream(session: str) -> str:
    """Return the name of a session's password stream."""
    return f"{STREAMS}{session}"
