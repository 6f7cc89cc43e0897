"""Which sessions are connected, as far as the sequence says, and whose orders go because they no longer are.

A disconnect is known from the session's own record, or from its gateway, which fell silent or began another life. Time
is counted in ticks, and only in those after the partition's latest epoch began: while the partition was down nobody
could renew anything, and a recovery must not cancel everybody (architecture, rule 1).

Partitions see ticks and records in different orders, so one may cancel for a disconnect that a new logon has voided in
another. `canceled_for` tells the gateway, which has the others follow: in every partition once, or in none.
"""

from collections.abc import Sequence
from itertools import chain
from typing import Any, NamedTuple

from exchange.records.trading.connection_state import (
    GATEWAY_LAPSE_TICKS,
    DisconnectCompleted,
    SessionConnected,
    SessionDisconnected,
)

PRESENCES_REMEMBERED = 16
"""Presences of a session whose beginnings are known; completing the disconnect of an earlier one cancels nothing."""

SessionKey = tuple[str, str]
"""Participant and session."""


class Disconnect(NamedTuple):
    """Orders that are to go: those of a session from below the position `before` (None: all)."""

    participant: str
    session: str
    before: int | None
    good_till_cancel: bool


class ConnectionState:
    """What this partition knows of one session. `gone` is the tick count at its disconnect, None while it is connected.

    `begun` holds (incarnation, position) of the presences since the last for which orders were canceled.
    """

    __slots__ = (
        "begun",
        "canceled_for",
        "canceled_good_till_cancel",
        "cancels",
        "fencing_token",
        "forgotten",
        "gateway",
        "gone",
        "good_till_cancel",
        "grace",
        "life",
    )  # fmt: skip

    def __init__(self) -> None:
        self.fencing_token = self.canceled_for = self.forgotten = self.life = self.grace = 0
        self.gateway = ""
        self.gone: int | None = None
        self.cancels = self.good_till_cancel = self.canceled_good_till_cancel = False
        self.begun: list[tuple[int, int]] = []

    def state(self) -> tuple[Any, ...]:
        """All of it."""
        return (
            self.begun, self.canceled_for, self.canceled_good_till_cancel, self.cancels, self.forgotten, self.gateway,
            self.gone, self.good_till_cancel, self.grace, self.fencing_token, self.life,
        )  # fmt: skip

    def restore(self, state: tuple[Any, ...]) -> None:
        """Take what `state` gave."""
        (
            self.begun, self.canceled_for, self.canceled_good_till_cancel, self.cancels, self.forgotten, self.gateway,
            self.gone, self.good_till_cancel, self.grace, self.fencing_token, self.life,
        ) = state  # fmt: skip
        self.begun = list(self.begun)

    def begin(self, position: int, present: SessionConnected) -> None:
        """A new presence, which voids the disconnect of the one before. One that is not new changes nothing."""
        if present.fencing_token <= max(self.fencing_token, self.canceled_for):
            return
        self.begun.append((present.fencing_token, position))
        if len(self.begun) > PRESENCES_REMEMBERED:
            self.forgotten, _ = self.begun.pop(0)
        self.gone = None
        self.fencing_token, self.gateway, self.life = present.fencing_token, present.gateway, present.life
        self.cancels, self.grace = present.cancels, present.grace_ticks
        self.good_till_cancel = present.good_till_cancel

    def end(self, gone: SessionDisconnected, ticks: int) -> None:
        """This presence has ended; a former one's end is void."""
        if gone.fencing_token != self.fencing_token:
            return
        if not gone.cancels:
            self.cancels = False
        elif self.gone is None:
            self.gone = ticks

    def settle(self, fencing_token: int, good_till_cancel: bool) -> int | None:
        """Orders are canceled for presences up to `fencing_token`: from below which position, None for all."""
        before = None
        if fencing_token < self.forgotten:
            before = 0
        elif fencing_token < self.fencing_token:
            before = next(position for begun, position in self.begun if begun > fencing_token)
        else:
            self.cancels = False
        self.canceled_for, self.canceled_good_till_cancel = fencing_token, good_till_cancel
        self.begun = [begun for begun in self.begun if begun[0] > fencing_token]
        return before


class Gateway:
    """A gateway's present life, and the tick count when it was last heard."""

    __slots__ = ("heard", "life")

    def __init__(self, life: int, heard: int) -> None:
        self.life = life
        self.heard = heard


class ConnectionTracker:
    """All sessions and gateways of one partition."""

    def __init__(self) -> None:
        self._ticks = 0
        self._ticks_before_epoch = 0
        self._gateways: dict[str, Gateway] = {}
        self._sessions: dict[SessionKey, ConnectionState] = {}
        self._canceled_at: dict[SessionKey, int] = {}

    def of(self, participant: str, session: str) -> ConnectionState:
        """What is known of a session, from now on at least that somebody has asked."""
        presence = self._sessions.get((participant, session))
        if presence is None:
            presence = self._sessions[participant, session] = ConnectionState()
        return presence

    def canceled_at(self, participant: str, session: str) -> int:
        """When a session's orders were last canceled for a disconnect, 0 if they never were."""
        return self._canceled_at.get((participant, session), 0)

    def epoch_began(self) -> None:
        """What counts ticks begins again."""
        self._ticks_before_epoch = self._ticks

    def hear(self, name: str, life: int) -> None:
        """A gateway runs. Those present in an earlier life of it are disconnected."""
        gateway = self._gateways.get(name)
        if gateway is None:
            gateway = self._gateways[name] = Gateway(life, self._ticks)
        elif life >= gateway.life:
            gateway.heard = self._ticks
            if life > gateway.life:
                gateway.life = life
                for presence in self._sessions.values():
                    self._end_with_former_life(presence)

    def begin(self, position: int, participant: str, session: str, present: SessionConnected) -> ConnectionState:
        """A session is present, which its gateway has said and so runs."""
        self.hear(present.gateway, present.life)
        presence = self.of(participant, session)
        presence.begin(position, present)
        self._end_with_former_life(presence)
        return presence

    def _end_with_former_life(self, presence: ConnectionState) -> None:
        gateway = self._gateways.get(presence.gateway)
        if gateway is not None and presence.life < gateway.life and presence.gone is None:
            presence.gone = self._ticks

    def end(self, participant: str, session: str, gone: SessionDisconnected) -> ConnectionState:
        """A session is gone."""
        presence = self.of(participant, session)
        presence.end(gone, self._ticks)
        return presence

    def complete(
        self, participant: str, session: str, completed: DisconnectCompleted, asked_at: int
    ) -> Disconnect | None:
        """What is to go because it went elsewhere, as a gateway has `asked_at`; None when it is gone here, too."""
        presence = self.of(participant, session)
        if completed.fencing_token <= presence.canceled_for:
            return None
        before = presence.settle(completed.fencing_token, completed.good_till_cancel)
        self._canceled_at[participant, session] = asked_at
        return Disconnect(participant, session, before, completed.good_till_cancel)

    def tick(self, now: int) -> Sequence[Disconnect]:
        """A tick has passed: whose grace is over with it, in the order in which the sessions first came.

        `now` is its sequencing time.
        """
        self._ticks += 1
        silent = {name: lapsed for name, gateway in self._gateways.items() if (lapsed := self._lapsed(gateway))}
        due = []
        for (participant, session), presence in self._sessions.items():
            if not presence.cancels:
                continue
            gone = silent.get(presence.gateway) if presence.gone is None else presence.gone
            if gone is not None and self._ticks - max(gone, self._ticks_before_epoch) > presence.grace:
                before = presence.settle(presence.fencing_token, presence.good_till_cancel)
                self._canceled_at[participant, session] = now
                due.append(Disconnect(participant, session, before, presence.good_till_cancel))
        return due

    def _lapsed(self, gateway: Gateway) -> int | None:
        """The tick count when a gateway's silence had lasted too long; None if it has not. Heard again, it has not."""
        lapsed = max(gateway.heard, self._ticks_before_epoch) + GATEWAY_LAPSE_TICKS
        return lapsed if self._ticks > lapsed else None

    def state(self) -> tuple[Any, ...]:
        """For a snapshot."""
        return (
            self._ticks,
            self._ticks_before_epoch,
            [(name, gateway.life, gateway.heard) for name, gateway in self._gateways.items()],
            [(*key, presence.state()) for key, presence in self._sessions.items()],
            [(*key, canceled_at) for key, canceled_at in self._canceled_at.items()],
        )

    def restore(self, state: tuple[Any, ...]) -> None:
        """Take what `state` gave, of an earlier build too, which did not know when orders were canceled."""
        self._ticks, self._ticks_before_epoch, gateways, sessions, *canceled = state
        for name, life, heard in gateways:
            self._gateways[name] = Gateway(life, heard)
        for participant, session, presence in sessions:
            self.of(participant, session).restore(presence)
        for participant, session, canceled_at in chain(*canceled):
            self._canceled_at[participant, session] = canceled_at
