"""Timed payments: the operator announces, replaces, holds and withdraws a result, and monitors pay it.

Both run the product's operator service. Only the monitor's view of the venue is replaced.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import cast

from exchange.reference.venue_state import VenueState
from ordinal.admin.maintenance.clock import fetch_venue_time
from ordinal.admin.operator_peer import operator_peer
from ordinal.admin.plans.writer import VenueWriter
from ordinal.admin.service import OperatorService
from ordinal.api.admin_messages import Result
from ordinal.api.errors import ApiError
from ordinal.client.admin import AdminClient
from ordinal.config.deployment import Deployment
from ordinal.config.venue import Venue
from ordinal.errors import CommandError
from ordinal.monitor.monitor import Monitor
from tests.simulation.hosting import CONTRACT, DATA
from tests.simulation.world import SECOND

_ANNOUNCER = "user:announcer"
_POLL_S = 0.1
_HORIZON_NS = 15 * SECOND
"""A run does not wait for a payment that is further away, as after a clock jump."""


class ResultDesk:
    """The operator's commands. Each is repeated until its outcome is known.

    `held_from` is the end of the plan log when the kill switch, which a run uses once, was confirmed to hold payments.
    """

    def __init__(self, venue: Venue) -> None:
        self.held_from: int | None = None
        self._venue = venue
        self._killed_at = 0.0

    async def announce(self, price: str, after_s: int) -> None:
        """Announce the contract's result, or replace it. The overdraft preview would read real files."""
        await self._send(
            lambda admin: admin.settle(CONTRACT, price, after_s=after_s, allow_overdraft=True, confirm=True)
        )

    async def withdraw(self) -> None:
        """Withdraw the result, unless there is none or it has been paid."""
        await self._send(lambda admin: admin.withdraw_result(CONTRACT))

    async def kill(self) -> None:
        """Activate the venue's kill switch."""
        while "may be under way" in await self._send(lambda admin: admin.set_kill_switch("venue")):
            pass
        writer = VenueWriter(self._venue, DATA)
        async with operator_peer(self._venue, DATA) as peer:
            await writer.log.update(peer)
        self.held_from, self._killed_at = writer.log.end, asyncio.get_running_loop().time()

    async def unkill(self, hold_s: float) -> None:
        """Lift the kill switch once it has lasted `hold_s`. The reason is the venue time, for the checker."""
        await asyncio.sleep(self._killed_at + hold_s - asyncio.get_running_loop().time())
        given_at = await fetch_venue_time(self._venue, DATA)
        await self._send(lambda admin: admin.set_kill_switch("venue", active=False, why=str(given_at)))

    async def wait_for_payment(self) -> None:
        """Wait until no payment is near, and the monitors have published every plan."""
        writer = VenueWriter(self._venue, DATA)
        while True:
            horizon = await fetch_venue_time(self._venue, DATA) + _HORIZON_NS
            async with operator_peer(self._venue, DATA) as peer:
                is_reconciled = await writer.is_reconciled(peer)
            if is_reconciled and all(it.settles_at > horizon for it in writer.log.state.announced.values()):
                return
            await asyncio.sleep(_POLL_S)

    async def _send(self, command: Callable[[AdminClient], Awaitable[Result]]) -> str:
        admin = AdminClient(partial(OperatorService(Deployment(self._venue, DATA)).call, _ANNOUNCER))
        while True:
            try:
                return (await command(admin)).message
            except ApiError as error:
                if error.code in ("conflict", "rejected"):
                    return error.message
                assert error.code not in ("invalid_request", "confirmation_required"), error
            await asyncio.sleep(_POLL_S)


class Payer:
    """The part of a monitor that pays. It never sees a hold, as if its polls were stale, so the service must check."""

    def __init__(self, venue: Venue) -> None:
        self.entities = VenueState()
        self.venue_time = 0
        self._venue = venue
        self._service = OperatorService(Deployment(venue, DATA))
        self._committed = asyncio.Event()

    def are_payments_held(self) -> bool:
        return False

    def select_halted(self, symbols: object) -> set[str]:
        return set()

    def is_plan_log_alive(self) -> bool:
        return True  # otherwise `venue_time` stands still

    async def run(self) -> None:
        """Pay results and complete interrupted plans. Never returns."""
        paying = self._service.pay_results(cast(Monitor, self))
        await asyncio.gather(paying, self._service.complete_plans(self._committed), self._follow_plans())

    async def _follow_plans(self) -> None:
        log, end = self._service._writer.log, 0
        while True:
            with suppress(CommandError):
                self.entities = await self._service.read_state()
                self.venue_time = await fetch_venue_time(self._venue, DATA)
            if log.end != end:
                end = log.end
                self._committed.set()
            await asyncio.sleep(2 * _POLL_S)
