"""The operator service: runs the operator API's requests, and completes plans whose writer has died (decision 124)."""

import asyncio
import math
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from exchange.hosting.safe_mode_request import has_request
from exchange.records.partitions import COMMAND
from exchange.records.tables import InvalidKeysError
from exchange.records.trading.entities import Token
from exchange.records.trading.reference_data import InstrumentDelisted, PaymentHeld, ResultAnnounced, ResultWithdrawn
from exchange.reference.venue_state import VenueState
from exchange.runtime.fair_queue import FairQueue
from exchange.runtime.reasons import reason_of
from exchange.runtime.times import SECOND_NS
from exchange.streams.api import ForeignRecordsError, LogError
from exchange.telemetry.log import logger
from exchange.telemetry.status import Check
from ordinal.admin.context import Context
from ordinal.admin.edits.routes import EDIT_ROUTES
from ordinal.admin.entities.entity_routes import ENTITY_ROUTES, add_known_token, claim_venue
from ordinal.admin.entities.joining import JOINING, JOINING_ROUTES, Applicant, admit
from ordinal.admin.idempotency import RequestJournal, check_key
from ordinal.admin.leave_safe_mode import leave_safe_mode
from ordinal.admin.maintenance.safe_mode import enter_if_requested
from ordinal.admin.news import NewsPublisher
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.plans.plan import name_entity
from ordinal.admin.plans.result_rules import plan_due_results
from ordinal.admin.plans.rules import adopt_latest_rules
from ordinal.admin.plans.writer import VenueWriter
from ordinal.admin.queries.log_queries import create_queries
from ordinal.admin.queries.stream_source import StreamSource
from ordinal.admin.results.payments import handle_due_results
from ordinal.admin.results.result_routes import RESULT_ROUTES
from ordinal.admin.routes.command_routes import COMMAND_ROUTES, URGENT_HANDLERS
from ordinal.admin.routes.list_routes import LIST_ROUTES
from ordinal.admin.routes.news_routes import NEWS_ROUTES, publish_news
from ordinal.admin.routes.stream_routes import STREAM_ROUTES
from ordinal.api.admin_messages import AdminCall
from ordinal.api.errors import ApiError
from ordinal.config.deployment import Deployment
from ordinal.errors import CommandError, RejectedError, UnknownNameError, UnreachableError, UsageError
from ordinal.history.venue_log import name_venue
from ordinal.monitor.monitor import Monitor

log = logger()

ADMIN_ROUTES = (
    *LIST_ROUTES,
    *ENTITY_ROUTES,
    *EDIT_ROUTES,
    *RESULT_ROUTES,
    *COMMAND_ROUTES,
    *JOINING_ROUTES,
    *NEWS_ROUTES,
    *STREAM_ROUTES,
)

_ROUTES = {(route.method, route.path): route for route in ADMIN_ROUTES}
_PATIENCE_S = 0.5
"""How long the service gives a plan's own writer to publish the plan, before it steps in."""
_RULES_INTERVAL_S = 1.0
_REQUESTS_INTERVAL_S = 0.5

_RESULTS_INTERVAL_S = 0.25
_OUTAGE_NS = 10 * SECOND_NS
"""The step of venue time, between two checks, above which a monitor assumes an outage.

Such a step means that the venue or this monitor has stood still, or that the clock has jumped.
"""
_RESULT_EVENTS = {
    InstrumentDelisted: "announced result paid",
    PaymentHeld: "payment held",
    ResultAnnounced: "payment postponed",
    ResultWithdrawn: "halted result withdrawn",
}


class OperatorService:
    """Runs the operator requests that one process receives. Any number of processes may each have such a service.

    A process that carries orders must pass `config_path`, the path of its own process config. Queries of the log then
    run in child processes. `list_checks` returns the health checks of a monitor.
    """

    def __init__(
        self,
        deployment: Deployment,
        config_path: Path | None = None,
        list_checks: Callable[[], Sequence[Check]] = tuple,
    ) -> None:
        self.data_dir = deployment.data_dir
        # GET requests and commands have separate pools of query processes. A command may hold a lock during its query,
        # so it must not queue behind slow lists.
        self._lists, self._checks = create_queries(deployment, config_path), create_queries(deployment, config_path)
        self._writer = VenueWriter(deployment.venue, self.data_dir, self._checks)
        self._context = Context(
            who="",
            deployment=deployment,
            writer=self._writer,
            queries=self._checks,
            hashing=FairQueue(),
            changing=FairQueue(),
            amending=FairQueue(),
            share_reader=self._share_reader,
            news=NewsPublisher(deployment, self._writer),
            streams=StreamSource(deployment, config_path, list_checks),
        )
        self._keeps_reader = config_path is not None
        self._readers: dict[str, OperatorPeer] = {}
        self._journal = RequestJournal()

    async def call(self, who: str, call: AdminCall, authorize: Callable[[], Token | None] = lambda: None) -> bytes:
        """Run a request of `who`, and return its JSON response. Raises ApiError. For `authorize`, see `Context`."""
        route = _ROUTES[call.method, call.path]
        queries = replace(self._lists if call.method == "GET" else self._checks, holder=who, since=time.monotonic())
        context = replace(
            self._context,
            who=who,
            queries=queries,
            authorize=authorize,
            role=None if (token := authorize()) is None else token.role,
            is_served_in_safe_mode=route.is_served_in_safe_mode,
            creates_only=call.creates_only,
            idempotency_key=call.idempotency_key,
        )
        body = call.body or (b"" if route.body is None else b"{}")

        async def run() -> bytes:
            authorize()  # check again: the token may have been revoked while the key was stored
            with _convert_errors(call):
                response = await route.call(context, call.parameters.items(), body)
            assert isinstance(response, bytes)
            return response

        if call.method == "GET" or not call.idempotency_key:
            return await run()
        check_key(call.idempotency_key)
        if route.handler is publish_news:  # a news record stores its idempotency key itself
            return await run()
        with _convert_errors(call):
            return await self._journal.run_once(context, call, run, route.handler in URGENT_HANDLERS)

    async def admit(self, applicants: Sequence[Applicant]) -> list[str | ApiError]:
        """See `admit` in entities/joining.py. In the fair queue for changes, all joins count as one author."""
        return await admit(replace(self._context, who=JOINING), applicants)

    async def add_known_token(self, who: str, token: Token, secret: str, why: str) -> None:
        """Create a sandbox's token, whose secret its client has chosen. Raises CommandError or InvalidKeysError."""
        await add_known_token(replace(self._context, who=who), token, secret, why)

    async def leave_safe_mode(self, who: str, why: str, confirm: bool) -> list[str]:
        """See `leave_safe_mode` in ordinal.admin.leave_safe_mode. Only the command line may call this."""
        return await leave_safe_mode(replace(self._context, who=who), why, confirm)

    async def record_requested_safe_mode(self, monitor: Monitor) -> None:
        """Enter safe mode whenever the data directory has a request for it. Never returns.

        A start of the venue normally does this. But after a data loss, only the sequencer may have been restarted.
        """
        while True:
            await asyncio.sleep(_RULES_INTERVAL_S)
            if monitor.entities.safe_mode is None and has_request(self.data_dir):
                with suppress(CommandError, ForeignRecordsError, LogError, OSError):  # health reports it meanwhile
                    async with claim_venue(self._context) as peer:
                        await enter_if_requested(peer, self._writer)
                        await self._writer.reconcile(peer)

    async def read_state(self) -> VenueState:
        """Return the venue's entities as the plan log has them now. Raises CommandError."""
        return await self._context.read_state()

    async def follow_requests(self) -> None:
        """Keep up with the idempotency keys that the other nodes of a cluster store. Never returns."""
        while True:
            await asyncio.sleep(_REQUESTS_INTERVAL_S)
            with suppress(CommandError, LogError, ConnectionError):  # health reports it, and the next round tries again
                async with self._share_reader(COMMAND) as peer:
                    await self._journal.read_ahead(peer)

    @asynccontextmanager
    async def _share_reader(self, partition: str) -> AsyncIterator[OperatorPeer]:
        """Yield a connection to one partition.

        A long-running service keeps the connection open, because consoles poll the lists.
        """
        if not self._keeps_reader:
            async with self._context.connect(partition) as peer:
                yield peer
            return
        if partition in self._readers and self._readers[partition].client(partition).failed.done():
            await self._readers.pop(partition).close()
        if partition not in self._readers:
            self._readers[partition] = OperatorPeer(self._context.venue, self.data_dir)
            self._readers[partition].start([partition])
        peer = self._readers[partition]
        with peer.convert_errors(name_venue(peer.venue, self.data_dir)):
            await peer.wait_connected()
            yield peer

    async def close(self) -> None:
        """Stop publishing news, and close the connections that a service with a `config_path` keeps."""
        await self._context.news.close()
        await self._context.streams.close()
        await self._lists.close()
        await self._checks.close()
        while self._readers:
            _, reader = self._readers.popitem()
            await reader.close()

    async def complete_plans(self, committed: asyncio.Event) -> None:
        """Publish any committed plan that a partition lacks, until cancelled.

        The caller must set `committed` whenever the plan log has a new plan.
        """
        logged = ""
        while await committed.wait():
            await asyncio.sleep(_PATIENCE_S)
            if self._context.changing.is_busy:
                continue
            committed.clear()
            try:
                async with self._context.connect() as peer:
                    if not await self._writer.is_reconciled(peer):
                        await self._writer.claim(peer)
                        if (await self._writer.reconcile(peer)).records:
                            log.warning("interrupted plan completed")
                logged = ""
            except (CommandError, ForeignRecordsError, LogError) as error:
                committed.set()
                if logged != reason_of(error):
                    logged = reason_of(error)
                    log.info("plan not completed yet", reason=logged)

    async def pay_results(self, monitor: Monitor) -> None:
        """Pay, hold, postpone or withdraw each announced result, until cancelled. Every monitor does this."""
        logged, seen, up_since, held_until = "", 0, 0, 0.0
        examined: set[str] = set()
        while True:
            await asyncio.sleep(_RESULTS_INTERVAL_S)
            if not (now := monitor.venue_time):
                continue
            is_held = monitor.are_payments_held()
            # The time at which the latest hold was seen to end. It is infinite during a hold, because the hold may end
            # while `handle_due_results` waits for the plan log.
            held_until = math.inf if is_held else min(held_until, now)
            if not monitor.is_plan_log_alive():
                # Without the plan log, no result can be withdrawn. So this counts as an outage, even if other
                # partitions work.
                continue
            # The monitor's own start counts as the end of an outage too, because it cannot know what came before.
            if abs(now - seen) > _OUTAGE_NS:
                up_since = now
            seen = now
            # Look at a halted contract at once, so that members do not see its result until it is due.
            halted = monitor.select_halted(monitor.entities.announced) if monitor.entities.announced else set()
            examined &= halted
            if halted == examined and not plan_due_results(monitor.entities, now, is_held, up_since, held_until):
                continue
            try:
                for record in await handle_due_results(self._context, up_since, held_until):
                    log.info(_RESULT_EVENTS[type(record)], symbol=name_entity(record))
                logged, examined = "", halted
            except (ApiError, CommandError, ForeignRecordsError, InvalidKeysError, LogError) as error:
                if logged != reason_of(error):
                    logged = reason_of(error)
                    log.warning("announced result not paid yet", reason=logged)

    async def adopt_rules(self, monitor: Monitor) -> None:
        """Adopt the latest rules as soon as they can apply, and until then tell `monitor` why not. Never returns."""
        while True:
            if monitor.has_earlier_rules:
                try:
                    async with self._context.connect() as peer:
                        monitor.rules_reason = await adopt_latest_rules(peer, self._writer, is_start=False)
                except (CommandError, ForeignRecordsError, LogError) as error:
                    monitor.rules_reason = f"the latest rules could not be adopted: {reason_of(error)}"
            await asyncio.sleep(_RULES_INTERVAL_S)


@contextmanager
def _convert_errors(call: AdminCall) -> Iterator[None]:
    try:
        yield
    except InvalidKeysError as error:
        is_conflict = all(problem.is_conflict for problem in error.problems)
        raise ApiError("conflict" if is_conflict else "invalid_request", str(error)) from error
    except UnknownNameError as error:
        raise ApiError("not_found", str(error)) from error
    except UsageError as error:
        raise ApiError("invalid_request", str(error)) from error
    except RejectedError as error:
        raise ApiError("rejected", str(error)) from error
    except UnreachableError as error:
        raise ApiError("not_ready", str(error)) from error
    except (CommandError, LogError) as error:
        raise ApiError("not_ready" if call.method == "GET" else "outcome_unknown", str(error)) from error
