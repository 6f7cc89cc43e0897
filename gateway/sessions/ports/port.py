"""Assembles a FIX port from an acceptor, logon handling and the sessions of one application."""

import asyncio
from contextlib import suppress
from functools import partial

from gateway.limits import GatewayLimits
from gateway.message_log.writer import MessageLog
from gateway.messages.rejects import GatewayRejectReason
from gateway.sessions.credentials import Authenticator, Passwords
from gateway.sessions.handler import ConnectionEnd
from gateway.sessions.ports.logon import HopLogonHandler, LogonHandler, LogonPolicy
from gateway.sessions.ports.registry import SessionRegistry
from gateway.transport.acceptor import Acceptor, RejectedLogons
from gateway.transport.fix_connection import FixConnection
from gateway.transport.hop import HopAcceptor
from gateway.transport.reject_history import RejectHistory

_LOGOUT_S = 2.0
"""The timeout for each of the two waits of a shutdown: for clients to disconnect, and for sessions to be released."""


class FixPort:
    """One FIX port of a gateway, with its own connection limits and its own threads for hashing passwords.

    The sessions of member tokens connect through `hop` instead of `acceptor`.
    """

    def __init__(
        self,
        policy: LogonPolicy,
        registry: SessionRegistry,
        passwords: Passwords,
        limits: GatewayLimits,
        message_log: MessageLog | None,
    ) -> None:
        self.registry = registry
        self.rejected_logons = RejectedLogons()
        self.garbled = RejectHistory("garbled message ignored")
        self.authenticator = Authenticator(limits.credential_queue, limits.failed_logons)
        rejected = self.rejected_logons

        def create_handler(kind: type[LogonHandler], connection: FixConnection) -> LogonHandler:
            return kind(connection, policy, registry, self.authenticator, passwords, rejected, self.garbled, limits)

        self.acceptor = Acceptor(limits, rejected, partial(create_handler, LogonHandler), message_log)
        self.hop = HopAcceptor(limits, rejected, partial(create_handler, HopLogonHandler), message_log)

    async def stop(self) -> None:
        """Stop listening, log out all clients and wait, for a limited time, until their requests are durable."""
        self.acceptor.stop_listening()
        self.hop.stop_listening()
        for session in self.registry.sessions.values():
            session.log_out(GatewayRejectReason.VENUE_STOPS.format(), ConnectionEnd.STOP)
        await asyncio.gather(self.acceptor.wait_closed(_LOGOUT_S), self.hop.wait_closed(_LOGOUT_S))
        self.acceptor.close()
        self.hop.close()
        with suppress(TimeoutError):
            async with asyncio.timeout(_LOGOUT_S):
                await self.registry.wait_released()

    def close(self) -> None:
        """Stop listening and abort all connections."""
        self.acceptor.close()
        self.hop.close()
        self.authenticator.close()
