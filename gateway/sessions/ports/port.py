"""Assembles a FIX port from an acceptor, logon handling and the sessions of one application."""

import asyncio
from contextlib import suppress

from ordinal.gateway.limits import GatewayLimits
from ordinal.gateway.message_log.writer import MessageLog
from ordinal.gateway.messages.rejects import GatewayRejectReason
from ordinal.gateway.sessions.credentials import Authenticator, Passwords
from ordinal.gateway.sessions.handler import ConnectionEnd
from ordinal.gateway.sessions.ports.logon import LogonHandler
from ordinal.gateway.sessions.ports.registry import SessionRegistry
from ordinal.gateway.transport.acceptor import Acceptor, RejectedLogons

_LOGOUT_S = 2.0
"""How long a shutdown waits for clients to disconnect, and then again for their sessions to be released."""


class FixPort:
    """One FIX port of a gateway. Each has its own connection limits and password threads. `comp_id` is the venue's."""

    def __init__(
        self,
        comp_id: str,
        registry: SessionRegistry,
        passwords: Passwords,
        limits: GatewayLimits,
        message_log: MessageLog | None,
    ) -> None:
        self.registry = registry
        self.rejected_logons = RejectedLogons()
        self.authenticator = Authenticator(limits.credential_queue, limits.failed_logons)
        self.acceptor = Acceptor(
            limits,
            self.rejected_logons,
            lambda connection: LogonHandler(
                connection, comp_id, registry, self.authenticator, passwords, self.rejected_logons, limits
            ),
            message_log,
        )

    async def stop(self) -> None:
        """Stop listening, log out all clients and wait for their requests to settle."""
        self.acceptor.stop_listening()
        for session in self.registry.sessions.values():
            session.log_out(GatewayRejectReason.VENUE_STOPS.format(), ConnectionEnd.STOP)
        await self.acceptor.wait_closed(_LOGOUT_S)
        self.acceptor.close()
        with suppress(TimeoutError):
            async with asyncio.timeout(_LOGOUT_S):
                await self.registry.wait_released()

    def close(self) -> None:
        """Stop listening and abort all connections."""
        self.acceptor.close()
        self.authenticator.close()
