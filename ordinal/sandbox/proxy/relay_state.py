"""The state of a relay, apart from its FIX session.

A relay lasts as long as its client's connection. What a reset does with that connection depends on its `Phase`, and
when it can do so depends on its `InputState`.

A connection to the gateway lasts only as long as one run of the venue. Each has a new `GatewayConnection`, so a reset
has nothing to clear.
"""

import asyncio
import socket
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto

from exchange.runtime.times import MonotonicSeconds


class Phase(Enum):
    """How far a client has come with its Logon."""

    SILENT = auto()
    """It has sent no message yet. A reset passes the connection on to the next venue."""
    WAITING = auto()
    """A rule delays its Logon, or the member API has yet to send its own. A reset closes the connection."""
    LOGGING_ON = auto()
    """Its first message has come, and is not accepted yet. A reset waits for the outcome."""
    LOGGED_ON = auto()
    """The gateway has accepted its Logon. A reset can keep the session."""


class InputState(Enum):
    """What a relay does with its client's input."""

    FORWARDING = auto()
    """It has read messages, and is not ready for more."""
    AWAITED = auto()
    """It has forwarded all that it has read."""
    ENDED = auto()
    """The client sends no more."""


@dataclass(slots=True)
class GatewayConnection:
    """One connection of a relay to the gateway."""

    socket: socket.socket
    own_address: str
    """The name of this end in the gateway's list of rejected Logons."""
    reading: asyncio.Task[None]
    """Queues the gateway's messages for the client, until the connection ends."""
    is_logon_repeated: bool
    """Whether the gateway has yet to accept a Logon in the client's name, whose reply the client must not get."""
    is_logon_answered: asyncio.Event = field(default_factory=asyncio.Event)
    """Set by a Logon or a Logout from the gateway, and by the end of the connection."""
    is_suspended: bool = False
    """Whether a reset is ending this connection. Its end must then not close the client's."""

    async def wait_for_logon_answer(self, deadline: MonotonicSeconds | None) -> None:
        """Wait until the gateway has answered the latest Logon, the connection has ended or the deadline has passed."""
        with suppress(TimeoutError):
            async with asyncio.timeout_at(deadline):
                if not self.reading.done():
                    await self.is_logon_answered.wait()

    def end_input(self) -> None:
        """Tell the gateway that no more messages come. Its own messages can still be read."""
        with suppress(OSError):
            self.socket.shutdown(socket.SHUT_WR)
