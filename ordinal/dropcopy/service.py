"""Runs the recorder and the consumers, each under its role lock, and restarts them after a failure."""

import asyncio
import gc
import logging
import signal
import sys
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, ExitStack, closing
from functools import partial

from exchange.runtime.tasks import report_long_wait, start_awaited, watch_process
from ordinal.dropcopy.config import DropCopyConfig
from ordinal.dropcopy.consumers.loop import Consumer, ConsumerLoop
from ordinal.dropcopy.consumers.reporting import ReportingConsumer
from ordinal.dropcopy.consumers.trades import TradeConsumer
from ordinal.dropcopy.database.store import Database, RoleLock
from ordinal.dropcopy.endpoints import HealthProbe, serve_http
from ordinal.dropcopy.errors import IngestionError, InvalidInputError, RoleLockError, reason_of
from ordinal.dropcopy.health import PROCESS_TIMEOUT_S
from ordinal.dropcopy.recorder.logon import LogonBuilder
from ordinal.dropcopy.recorder.recorder import run_recorder, wait_for_stop

TRADES_POLL_S = 0.05
REPORTING_POLL_S = 1.0  # longer, because each page rewrites a whole file
MIN_BACKOFF_S = 0.1
MAX_BACKOFF_S = 2.0
_YOUNG_OBJECTS = 50_000
_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)
_log = logging.getLogger(__name__)

Role = Callable[[RoleLock, asyncio.Event], Awaitable[None]]
"""The main function of the recorder or a consumer. It holds the given lock, and runs until the event is set."""


def create_role(name: str, config: DropCopyConfig) -> Role:
    """Return the role `recorder` or an enabled consumer. Raise InvalidInputError if it lacks a prerequisite."""
    if name == "recorder":
        # A missing secret, hook or PEM file must fail before any role starts.
        LogonBuilder(config)
        if config.source.tls:
            config.source.tls.create_context()
        return partial(run_recorder, config)
    if name == "trades":
        return partial(run_consumer, TradeConsumer(config), TRADES_POLL_S)
    return partial(run_consumer, ReportingConsumer(config), REPORTING_POLL_S)


async def run_consumer(consumer: Consumer, poll_s: float, lock: RoleLock, stop: asyncio.Event) -> None:
    """Follow the log until `stop` is set, pausing for `poll_s` whenever there is nothing to process."""
    loop = await asyncio.to_thread(ConsumerLoop, lock, consumer)
    while not stop.is_set():
        if not await asyncio.to_thread(loop.step, time.time_ns()) or loop.at_end:
            await wait_for_stop(stop, poll_s)


async def run_until_signal(config: DropCopyConfig, roles: Mapping[str, Role], http: bool) -> None:
    """Run the service until SIGINT or SIGTERM. A second signal ends the process at once, which loses nothing."""
    # Run the garbage collector less often. A page holds many objects without cycles, which it would scan many times at
    # the default threshold.
    gc.freeze()
    gc.set_threshold(_YOUNG_OBJECTS)
    # Shorten the GIL switch interval from its default of 5 ms. A thread waits that long after each reply from the
    # database if another thread is busy.
    sys.setswitchinterval(0.001)
    stop = asyncio.Event()

    def request_stop() -> None:
        stop.set()
        for number in _STOP_SIGNALS:
            signal.signal(number, signal.SIG_DFL)

    for number in _STOP_SIGNALS:
        asyncio.get_running_loop().add_signal_handler(number, request_stop)
    failure = watch_process()
    failure.add_done_callback(lambda _: stop.set())
    await run_service(config, roles, http, stop)
    if failure.done():
        raise IngestionError(failure.result())


async def run_service(config: DropCopyConfig, roles: Mapping[str, Role], http: bool, stop: asyncio.Event) -> None:
    """Run the roles until `stop` is set, and let each finish its transaction.

    Raises InvalidInputError for a wrong config or database, and RoleLockError if a role is already running elsewhere.
    """
    async with AsyncExitStack() as stack:
        database = stack.enter_context(closing(Database(config.database)))
        probe = HealthProbe(database, config)
        if http:
            address = await stack.enter_async_context(serve_http(probe, config.monitoring))
            _log.info("serving http://%s/health/ready, /order-gate and /metrics", address)
        work = [_supervise(database, config.source.identity, name, role, stop) for name, role in roles.items()]
        tasks = [start_awaited(item) for item in (*work, _log_health(probe, stop))]
        try:
            await asyncio.gather(*map(asyncio.shield, tasks))
        finally:
            # Ask the tasks to stop instead of cancelling them. Cancelling would release a role's lock while a thread
            # still uses the connection.
            stop.set()
            await asyncio.gather(*tasks, return_exceptions=True)


async def _supervise(database: Database, identity: str, name: str, role: Role, stop: asyncio.Event) -> None:
    """Restart a role after any failure, so that a consumer's failure never interrupts the recorder."""
    backoff_s, has_run, logged = MIN_BACKOFF_S, False, ""

    def report(what: str, waited_s: int) -> None:
        _log.warning("%s: still starting after %d s; waits for %s", name, waited_s, what)

    while not stop.is_set():
        started = None
        try:
            with report_long_wait(partial(report, database.name)):
                await asyncio.to_thread(database.create, identity)
            with ExitStack() as stack:
                with report_long_wait(partial(report, f"its lock in {database.name}")):
                    lock = await asyncio.to_thread(lambda: stack.enter_context(database.lock(name)))
                if not has_run:
                    _log.info("%s: started on %s", name, database.name)
                has_run, started = True, time.monotonic()
                await role(lock, stop)
        except InvalidInputError:
            raise
        except Exception as error:
            # At start-up, give up on a held lock only after several retries. The holder may be a process that was just
            # killed, whose lock PostgreSQL releases a moment later.
            if isinstance(error, RoleLockError) and not has_run and backoff_s == MAX_BACKOFF_S:
                raise
            if started and time.monotonic() - started > MAX_BACKOFF_S:
                backoff_s, logged = MIN_BACKOFF_S, ""
            if reason_of(error) != logged and (has_run or not isinstance(error, RoleLockError)):
                logged = reason_of(error)
                _log.error("%s: %s; retrying", name, logged, exc_info=not isinstance(error, IngestionError | OSError))
        await wait_for_stop(stop, backoff_s)
        backoff_s = min(2 * backoff_s, MAX_BACKOFF_S)


async def _log_health(probe: HealthProbe, stop: asyncio.Event) -> None:
    logged, grace_end = None, time.monotonic() + PROCESS_TIMEOUT_S
    while not await wait_for_stop(stop, 1):
        health = await probe.read_health()
        if logged is None and health.status != "ok" and time.monotonic() < grace_end:
            continue  # health always fails during start-up
        if (codes := [check.code for check in health.checks]) != logged:
            logged = codes
            level = logging.INFO if health.status == "ok" else logging.WARNING
            _log.log(level, "health is %s", " | ".join([health.status, *health.problems]))
