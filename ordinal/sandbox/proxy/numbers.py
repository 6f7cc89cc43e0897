"""Chooses and sets the sequence numbers of a sandbox's sessions.

A client with a file store continues its sequence numbers, but each sandbox starts with a new log. The sandbox therefore
adopts the numbers at the client's first Logon. That Logon shows the client's outbound number, but seldom the number
that the client expects in the reply. A reply with too low a number ends the connection. Too high a number needs a gap
fill, which some engines process more slowly the larger it is.

So the process remembers each client's numbers across resets. For an unknown client it guesses, and errs on the low
side:

- Most engines answer too low a number with a Logout that names the right one. The next reply uses that number.
- Other engines name no number, or just disconnect. Each guess is then higher than the last, until the client accepts
  one.
"""

import re
from dataclasses import dataclass
from typing import NamedTuple

from exchange.runtime.times import Instant
from gateway.fix.codec.fields import SEQ_NUM_DIGITS, parse_unsigned
from gateway.fix.dictionary.tags import LOGON, LOGOUT, Tag
from gateway.fix.reject_reasons import Reason
from gateway.fix.session.outbound_gap import is_about_numbers
from gateway.sessions.acquirer import SessionProfile
from gateway.sessions.context import SessionContext
from gateway.sessions.handler import SessionHandler
from gateway.sessions.owned_session import OwnedSession
from gateway.sessions.ports.registry import Application
from ordinal.sandbox.proxy.first_use import MAX_SESSIONS, Identity
from ordinal.sandbox.wire import Frame

_SMALL_GAP = 1_000
"""The most by which the first guess exceeds the client's own MsgSeqNum. The second guess is also this much higher."""
_GROWTH = 4
"""The factor from the client's own MsgSeqNum to the first guess, and from each increase of the guess to the next."""
_HIGHEST_GUESS = 2_000_000_000
"""The highest guess. Many engines keep a sequence number in a signed 32-bit integer."""
_EXPECTED = re.compile(rb"expect\D*([1-9][0-9]{0,17})", re.IGNORECASE)
"""Finds the expected number in a Logout. QuickFIX engines write `MsgSeqNum too low, expecting 17 but received 2`."""


class Numbers(NamedTuple):
    """The MsgSeqNum that the sandbox expects next, and the one that it sends next. None leaves a number as it is."""

    next_in: int | None = None
    next_out: int | None = None

    def fill_from(self, other: Numbers) -> Numbers:
        """Return these numbers, with any missing one taken from `other`."""
        return Numbers(self.next_in or other.next_in, self.next_out or other.next_out)


def read_number(frame: Frame, tag: bytes = Tag.MSG_SEQ_NUM) -> int:
    """Return a sequence number in a message, or 0 if it is absent or malformed."""
    return max(0, parse_unsigned(frame.find(tag), SEQ_NUM_DIGITS))


class Forecast(NamedTuple):
    """A prediction of a client's sequence numbers at its next Logon.

    `next_out` is the MsgSeqNum that the client will expect in the reply. `next_in` is the MsgSeqNum that its Logon
    should have, or 0 if unknown. If `next_out` is a guess, `rise` is the amount to add if the client refuses it.
    Otherwise `rise` is 0.
    """

    next_out: int
    next_in: int = 0
    rise: int = 0


def choose_reply_number(logon: Frame, earlier: Forecast | None) -> Forecast:
    """Return the number for the reply to a session's first Logon, given what is known of its client."""
    number = read_number(logon)
    if expected := read_number(logon, Tag.NEXT_EXPECTED_MSG_SEQ_NUM):
        return Forecast(expected)
    if number == 1:
        return Forecast(1)
    if earlier is None or number < earlier.next_in:
        return Forecast(min(number * _GROWTH, number + _SMALL_GAP), rise=_SMALL_GAP)
    if 0 < earlier.next_in < number:  # the client has skipped numbers, perhaps in another sandbox
        return earlier._replace(rise=_SMALL_GAP)
    return earlier


def find_expected_number(logout: Frame) -> int | None:
    """Return the MsgSeqNum that a client has expected, if its Logout names one."""
    match = _EXPECTED.search(logout.find(Tag.TEXT).replace(b"(34)", b""))
    return int(match[1]) if match and is_about_numbers(logout.find(Tag.TEXT)) else None


@dataclass(slots=True)
class Attempt:
    """A client's Logon. With a `refusal`, the gateway answers it with a Logout."""

    client: Identity
    logon: Frame
    refusal: Reason | None
    adopted: Forecast | None = None
    """The numbers that were adopted because of this Logon, or None if it did not decide them."""


class NextLogons:
    """Decides the sequence numbers with which each session continues at its next Logon.

    `forecasts` belongs to the process, and so survives a reset. It has an entry for each client whose next Logon counts
    as a first Logon, at which the numbers are adopted.
    """

    def __init__(self, forecasts: dict[Identity, Forecast]) -> None:
        self.chosen: dict[str, Numbers] = {}
        """By session, the numbers that were set while it was not logged on."""
        self._forecasts = forecasts
        self._offered: dict[str, Attempt] = {}
        self._latest: dict[str, Attempt] = {}
        self._highest_out: dict[str, int] = {}
        """By session, the highest outbound MsgSeqNum that it had reached before a test set its numbers."""

    def offer(self, session: str, attempt: Attempt) -> None:
        """Note a Logon that the gateway is about to get."""
        self._offered[session] = attempt

    def on_delayed(self, client: Identity, logon: Frame, current: Numbers) -> None:
        """Note a delayed Logon, which may never get a reply. A new client then still expects 1 at its next Logon."""
        if read_number(logon) == 1 and (current.next_in or 1) == 1:
            self._store(client, Forecast(1))

    def find_refusal(self, session: str) -> Reason | None:
        """Return the reason for which a rule refuses the Logon that the gateway is checking, if one does."""
        attempt = self._offered.get(session)
        return None if attempt is None else attempt.refusal

    def apply(self, owned: OwnedSession) -> None:
        """Set the numbers of a session that the gateway has acquired, before it checks the Logon."""
        attempt, chosen = self._offered.pop(owned.name, None), self.chosen.pop(owned.name, None)
        implied = Numbers()
        if attempt is not None and (owned.is_fresh or attempt.client in self._forecasts):
            earlier, previous = self._forecasts.get(attempt.client), self._latest.get(owned.name)
            adopted = Forecast(1)
            if attempt.logon.find(Tag.RESET_SEQ_NUM_FLAG) != b"Y":
                adopted = choose_reply_number(attempt.logon, earlier)
                implied = Numbers(read_number(attempt.logon) or None, adopted.next_out)
                if previous is not None and previous.adopted is not None and self.is_in_doubt(attempt.client):
                    owned.requeue_unacked()  # the client refused the last reply, and so missed later reports
            if chosen is None:
                attempt.adopted = adopted
            else:
                self._forecasts.pop(attempt.client, None)
        if attempt is not None:
            self._latest[owned.name] = attempt
        owned.renumber(*(chosen or Numbers()).fill_from(implied))

    def on_reply(self, attempt: Attempt, reply: Frame) -> None:
        """Note the Logon or the Logout with which the gateway has answered."""
        if attempt.adopted is None:
            return
        number, rise = read_number(reply), attempt.adopted.rise
        if reply.msg_type != LOGON:
            self._store(attempt.client, Forecast(number + 1, rise=rise))
        elif rise:
            self._store(attempt.client, Forecast(max(number, min(number + rise, _HIGHEST_GUESS)), rise=rise * _GROWTH))
        else:
            self._forecasts.pop(attempt.client, None)

    def on_received(self, attempt: Attempt, message: Frame) -> None:
        """Note a message that a client has sent after the reply to its Logon."""
        if attempt.adopted is None:
            return
        if message.msg_type != LOGOUT:
            self._forecasts.pop(attempt.client, None)
        elif expected := find_expected_number(message):
            self._store(attempt.client, Forecast(expected))
        elif is_about_numbers(message.find(Tag.TEXT)) and attempt.client not in self._forecasts:
            self._store(attempt.client, Forecast(attempt.adopted.next_out + _SMALL_GAP, rise=_SMALL_GAP * _GROWTH))

    def is_in_doubt(self, client: Identity) -> bool:
        """Return whether a client has refused the number of the latest reply, or has yet to accept it."""
        return client in self._forecasts and not self._forecasts[client].next_in

    def on_numbers_set(self, session: str, before: Numbers, is_logged_on: bool) -> None:
        """Note that a test sets a session's numbers. If the client refuses them, they stay wrong until a reset."""
        self._highest_out[session] = max(before.next_out or 0, self._highest_out.get(session, 0))
        if is_logged_on and (attempt := self._latest.get(session)):
            self._forecasts.pop(attempt.client, None)
            attempt.adopted = None

    def remember(self, client: Identity, session: str, numbers: Numbers) -> None:
        """Treat a client's next Logon as a first Logon, with `numbers` as the forecast for it."""
        if client not in self._forecasts and numbers.next_out and numbers.next_in and numbers.next_in > 1:
            self._store(client, Forecast(max(numbers.next_out, self._highest_out.get(session, 0)), numbers.next_in))

    def _store(self, client: Identity, forecast: Forecast) -> None:
        self._forecasts.pop(client, None)
        self._forecasts[client] = forecast
        if len(self._forecasts) > 2 * MAX_SESSIONS:
            del self._forecasts[next(iter(self._forecasts))]


class NumberedApplication:
    """Applies NextLogons to the sessions of a port. See Application for the methods."""

    def __init__(self, application: Application, next_logons: NextLogons) -> None:
        self._application = application
        self._next_logons = next_logons

    def profile(self, session: SessionContext) -> SessionProfile:
        return self._application.profile(session)

    def validate_logon(self, session: SessionContext, now: Instant) -> Reason | None:
        return self._next_logons.find_refusal(session.name) or self._application.validate_logon(session, now)

    async def open_session(self, session: SessionContext, owned: OwnedSession) -> SessionHandler:
        self._next_logons.apply(owned)
        return await self._application.open_session(session, owned)
