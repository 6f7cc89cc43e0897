"""The state of a relay, apart from its FIX session.

A relay lasts as long as its client's connection. Its `Phase` decides whether a reset keeps that connection. Its
`InputState` tells the reset when all input has been forwarded.

A relay's connection to the gateway lasts only for one run of the venue. Each connection gets a new `GatewayConnection`,
so a reset has no fields to clear.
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
    """The client has sent nothing yet. A reset passes the connection on to the next venue."""
    WAITING = auto()
    """A rule is delaying the Logon, or the member API has not sent its Logon yet. A reset closes the connection."""
    LOGGING_ON = auto()
    """The client's first message has arrived, but is not accepted yet. A reset waits for the outcome."""
    LOGGED_ON = auto()
    """The gateway has accepted its Logon. A reset can keep the session."""


class InputState(Enum):
    """What a relay does with its client's input."""

    FORWARDING = auto()
    """The relay is forwarding messages, and is not reading more."""
    AWAITED = auto()
    """The relay has forwarded everything that it has read, and waits for more."""
    ENDED = auto()
    """The client sends no more."""


@dataclass(slots=True)
class GatewayConnection:
    """One connection of a relay to the gateway."""

    socket: socket.socket
    own_address: str
    """The name of this end in the gateway's list of rejected Logons."""
    reading: asyncio.Task[None]
    """The task that queues the gateway's messages for the client, until the connection ends."""
    is_logon_repeated: bool
    """Whether the proxy's own Logon after a reset still awaits its reply. That reply must not reach the client."""
    is_logon_answered: asyncio.Event = field(default_factory=asyncio.Event)
    """Set by a Logon or a Logout from the gateway, and by the end of the connection."""
    is_suspended: bool = False
    """Whether a reset is ending this connection. The client's connection must then stay open."""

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
