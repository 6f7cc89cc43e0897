"""Chooses and sets the sequence numbers of a sandbox's sessions (decision 197)."""

import re
import time
from typing import NamedTuple

from ordinal.gateway.fix.codec.fields import SEQ_NUM_DIGITS, parse_unsigned
from ordinal.gateway.fix.dictionary.tags import LOGOUT, Tag
from ordinal.gateway.fix.reject_reasons import Reason
from ordinal.gateway.sessions.acquirer import SessionProfile
from ordinal.gateway.sessions.context import SessionContext
from ordinal.gateway.sessions.handler import SessionHandler
from ordinal.gateway.sessions.owned_session import OwnedSession
from ordinal.gateway.sessions.ports.registry import Application
from ordinal.sandbox.wire import Frame
from ordinal.times import Instant, UtcSeconds

_CLOCK_ORIGIN_S = 1_700_000_000
_LOWEST_GUESS, _HIGHEST_GUESS = 1_000_000, 2_000_000_000
"""Many engines keep a sequence number in 31 bits."""
_ANSWERS_PER_MESSAGE = 1_000
_TOO_LOW = re.compile(rb"too low\D+([1-9][0-9]{0,17})", re.IGNORECASE)
"""The Text(58) of a Logout in the QuickFIX family: `MsgSeqNum too low, expecting 17 but received 2`."""


class Numbers(NamedTuple):
    """The MsgSeqNum that the sandbox expects next, and the one that it sends next. None leaves a number as it is."""

    next_in: int | None = None
    next_out: int | None = None

    def fill_from(self, other: "Numbers") -> "Numbers":
        """Return these numbers, with that of `other` in place of a missing one."""
        return Numbers(self.next_in or other.next_in, self.next_out or other.next_out)


def read_number(frame: Frame, tag: bytes = Tag.MSG_SEQ_NUM) -> int:
    """Return a sequence number in a message, or 0 if it is absent or malformed."""
    return max(0, parse_unsigned(frame.find(tag), SEQ_NUM_DIGITS))


def adopt_numbers(logon: Frame, earlier: Numbers, now: UtcSeconds) -> Numbers:
    """Return the numbers that a session's first Logon implies. `earlier` has those from before a reset, if any."""
    number = read_number(logon)
    if logon.find(Tag.RESET_SEQ_NUM_FLAG) == b"Y" or not number:
        return Numbers()
    if expected := read_number(logon, Tag.NEXT_EXPECTED_MSG_SEQ_NUM):
        return Numbers(number, expected)
    if number == 1:
        return Numbers(1, 1)
    if earlier.next_in is not None and number >= earlier.next_in:
        return Numbers(number, earlier.next_out)
    # A number that is too high costs a gap fill, but one that is too low ends the session. The guess must also exceed
    # that of an earlier process and all that it has sent since, so it rises with the time and with the client's number.
    guess = max(_LOWEST_GUESS, now - _CLOCK_ORIGIN_S) + number * _ANSWERS_PER_MESSAGE
    return Numbers(number, min(guess, _HIGHEST_GUESS))


def find_expected_number(message: Frame) -> int | None:
    """If a message is a client's Logout for a MsgSeqNum that was too low, return the number that it has expected."""
    match = _TOO_LOW.search(message.find(Tag.TEXT)) if message.msg_type == LOGOUT else None
    return None if match is None else int(match[1])


class NextLogons:
    """The numbers with which each session continues at its next Logon."""

    def __init__(self) -> None:
        self.chosen: dict[str, Numbers] = {}
        """By session, the numbers that were set while it was not logged on."""
        self._offered: dict[str, Numbers] = {}
        self._adopting: set[str] = set()
        """The sessions that will take their numbers from a Logon, until one is accepted."""

    def offer(self, session: str, logon: Frame, earlier: Numbers) -> None:
        """Note the numbers of a client's Logon, which the gateway is about to get."""
        self._offered[session] = adopt_numbers(logon, earlier, UtcSeconds(int(time.time())))

    def start_afresh(self, session: str) -> None:
        """Treat the next Logon of a session as its first."""
        self._adopting.add(session)

    def on_logon(self, session: str) -> bool:
        """Note that a Logon was accepted, and return whether its numbers were adopted."""
        was_adopting = session in self._adopting
        self._adopting.discard(session)
        return was_adopting

    def apply(self, owned: OwnedSession) -> None:
        """Set the numbers of a session that the gateway has acquired, before it checks the Logon."""
        if owned.is_fresh:
            self._adopting.add(owned.name)
        numbers = self._offered.pop(owned.name, Numbers())
        numbers = numbers if owned.name in self._adopting else Numbers()
        if chosen := self.chosen.pop(owned.name, None):
            self._adopting.discard(owned.name)
            numbers = chosen.fill_from(numbers)
        owned.renumber(*numbers)


class NumberedApplication:
    """Applies NextLogons to the sessions of a port. See Application for the methods."""

    def __init__(self, application: Application, next_logons: NextLogons) -> None:
        self._application = application
        self._next_logons = next_logons

    def profile(self, session: SessionContext) -> SessionProfile:
        return self._application.profile(session)

    def validate_logon(self, session: SessionContext, now: Instant) -> Reason | None:
        return self._application.validate_logon(session, now)

    async def open_session(self, session: SessionContext, owned: OwnedSession) -> SessionHandler:
        self._next_logons.apply(owned)
        return await self._application.open_session(session, owned)
