"""Decides what a change of a session's settings means for its connected client. Sans-I/O.

A change applies at once, unless the key is one that a Logon fixes for the whole connection. Such a key waits for the
next Logon. If it has become stricter, the client is logged out, so that no restriction waits.
"""

from collections.abc import Iterator
from typing import NamedTuple

from msgspec import structs

from exchange.records.trading.entities import Session
from gateway.fix.dictionary.tags import BY_BEGIN_STRING, Tag
from gateway.fix.session.events import LogonReceived

FIXED_AT_LOGON = (
    "committed",
    "cancel_on_disconnect",
    "disconnect_grace_s",
    "cancel_good_till_cancel",
    "cancel_on_logout",
    "sequence_reset",
    "ignored_tags",
    "echo_tags",
    "dialect",
    "time_decimals",
    "feed_heartbeat_s",
)
"""The keys that a connection keeps. The matchers learn of them at the Logon, or they shape the FIX session."""


class LogonChoices(NamedTuple):
    """What a client has chosen in its Logon. `cancels` is None without CancelOnDisconnect(8013)."""

    version: str
    cancels: bool | None

    @classmethod
    def read(cls, logon: LogonReceived) -> LogonChoices:
        """Return the choices of a Logon."""
        cancels = logon.fields.get(Tag.CANCEL_ON_DISCONNECT)
        return cls(BY_BEGIN_STRING[logon.begin_string.decode()], None if cancels is None else cancels == b"Y")


def keep_fixed(current: Session, new: Session) -> Session:
    """Return the settings with which a connection continues."""
    return structs.replace(new, **{key: getattr(current, key) for key in FIXED_AT_LOGON})


def find_stricter(current: Session, new: Session, choices: LogonChoices) -> Iterator[str]:
    """Yield the keys that a connection keeps, and that `new` would make stricter for it, apart from `committed`."""
    had_cancels, cancels = (
        it.cancel_on_disconnect if choices.cancels is None else choices.cancels for it in (current, new)
    )
    if cancels and not had_cancels:
        yield "cancel_on_disconnect"
    if cancels and new.disconnect_grace_s < current.disconnect_grace_s:
        yield "disconnect_grace_s"
    for key in ("cancel_good_till_cancel", "cancel_on_logout"):
        if cancels and getattr(new, key) and not getattr(current, key):
            yield key
    if current.sequence_reset and not new.sequence_reset:
        yield "sequence_reset"
    for key in ("ignored_tags", "echo_tags"):
        if set(getattr(current, key)).difference(new.ignored_tags, new.echo_tags):
            yield key
