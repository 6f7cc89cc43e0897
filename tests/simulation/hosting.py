"""Runs the product's processes inside simulated processes.

The simulator runs the real `Host`, services and operator code. During a simulation, the attributes listed in
`_host_replacements` are patched to use the environment of the running simulated process, such as its clock. No product
logic is reimplemented.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any, cast

from msgspec import structs

import gateway.clock
import gateway.drop_copy.application
import gateway.order_entry.cancel_on_disconnect
import gateway.run_gateway
import gateway.sessions.credentials
import gateway.sessions.delivery.dispatcher
import gateway.transport.fix_connection
from exchange.decoding import driver
from exchange.decoding.checkpoints import checkpointer, stored_snapshot
from exchange.decoding.checkpoints.forked_encoding import ChildFailedError, encode_in_child
from exchange.decoding.checkpoints.stored_snapshot import EncodedPart, Reusable, encode_part
from exchange.decoding.decoder import Part
from exchange.decoding.driver import DecoderDriver
from exchange.fairness import turns
from exchange.hosting import (
    clock_driver,
    engine,
    pending_commands,
    run_committer,
    run_decoders,
    run_sequencer,
    service,
    status_client,
)
from exchange.hosting.process_config import AUDITOR, DECODER_SERVICE, LimitTable, ProcessConfig, Role
from exchange.hosting.service import EXIT_NO_RESTART, Body, Service
from exchange.ledger.functions import sandbox
from exchange.ledger.service.service import LedgerService
from exchange.ledger.transactor import deduplication, transactor
from exchange.market_data import conflating_queue, feed, update_timer
from exchange.matching import connection_tracker
from exchange.records.trading.entities import Account
from exchange.streams.address import SequencerAddress
from exchange.streams.api import StreamClient
from exchange.streams.certificate import Certificate
from exchange.streams.local.client import LocalClient
from exchange.telemetry.status import SequencerStatus
from exchange.telemetry.status_socket import StatusProtocol
from gateway.transport import intake, ledger_backpressure
from ordinal.admin import operator_peer
from ordinal.admin.controls import halts
from ordinal.admin.maintenance import clock
from ordinal.admin.plans import result_rules
from ordinal.admin.results import result_routes
from ordinal.config.process_plan import OBSERVER, peer_config, plan_processes
from ordinal.config.venue import Process, Venue
from ordinal.supervisor import host
from ordinal.web.ledger_api import run_ledger
from tests.exchange.matching import oracle
from tests.kit.configs import SEPARATE, demo_venue
from tests.simulation.machines import Machine
from tests.simulation.network import Listener
from tests.simulation.world import MILLISECOND, SECOND, Loop, SimulatedProcess, World

DATA = Path("/simulated")
VENUE_ID = "simulated"
TINY_WINDOW: int | None = 4
"""A gateway's least window and its guaranteed rates, so that members often wait. None keeps those of a real venue."""
PASSWORD = b"demo"
ACCOUNT = "A1"
"""An account of ACME's."""
CREDIT_CHECKED = "CRUX"
"""The participant that is checked from the start."""
TRADERS = ("ACME", "BOLT", CREDIT_CHECKED)
CONTRACT = "DLTA"
FRACTIONAL = "GAMA"
"""Its lot is 0.1, so that the value of a trade has fractions of a cent."""
QUOTE = "USD"
"""The quote asset of every instrument."""
INSTRUMENTS: Mapping[str, Mapping[str, Any]] = {
    "BETA": {"price_band": "0.3", "volatility_auction_s": 1, "price_protection": "0.05"},
    FRACTIONAL: {"price_protection": "0.03", "reference_price": "10.00", "lot": "0.1"},
    CONTRACT: {"cash_settled": True},
}
"""Overrides of the demo config. BETA's band of three ticks is narrower than the range of the members' prices."""
SESSIONS: Mapping[str, Mapping[str, Any]] = {
    "ACME-1": {"stale_after_s": 1},
    "ACME-2": {"mass_cancel": "participant", "orders_at_logon": True},
    "CRUX-2": {"throttle": True},
    "ACME-DC": {"scope_participants": ("ACME", "BOLT"), "feed_heartbeat_s": 1},
    "CRUX-DC": {"scope_accounts": (ACCOUNT,), "scope_sessions": ("ACME-2", "CRUX-1"), "feed_heartbeat_s": 1},
}
"""Overrides of the demo config.

ACME-1 may not resend stale orders. ACME-2 may mass cancel for its whole participant and receives its open orders at
each logon. CRUX-2 is throttled. ACME-DC covers whole participants in both user partitions, and CRUX-DC has a narrow
scope.
"""
FEED_HEARTBEAT_NS = 200 * MILLISECOND
"""The interval that `feed_heartbeat_s = 1` stands for. A session's record can hold only whole seconds."""
DELAY_SECOND_NS = 100 * MILLISECOND
"""The time that each second of a result's delay stands for, so that results fall due while there are faults."""
GATEWAY_TIMEOUT_TICKS = 5
"""Clock ticks after which a silent gateway counts as dead. Low enough to occur in a short run."""
PAGE_OPERATIONS = 16
"""The page size of the deduplication window. Low enough for a short run to close pages."""
CONVERSIONS_PER_STEP = 1
"""The positions of a settled contract that a clock tick converts. Low enough for a crash to come half way."""
CHILD_KILL_PROBABILITY = 0.05
"""Probability that a snapshot-encoding child process is killed."""


class _SocketPath(type(Path())):  # type: ignore[misc]
    """The path of a simulated socket, which does not exist in the file system."""

    def unlink(self, missing_ok: bool = False) -> None:
        """There is nothing to remove."""

    def chmod(self, mode: int, *, follow_symlinks: bool = True) -> None:
        """Do nothing: simulated sockets have no permissions."""


class _LedgerPort:
    """Replaces the ledger's HTTP server, and offers the service to the simulated clients instead."""

    def __init__(self, service: LedgerService, *_: object) -> None:
        self._process = _current_process()
        self._process.ledger = service
        self.certificate = Certificate(None)

    def _ignore(self, *_: object) -> None:
        """There are no sockets and no tokens."""

    set_tokens = listen_tcp = listen_unix = _ignore

    async def close(self) -> None:
        self._process.ledger = None


class _StatusReader(asyncio.Protocol):
    """Collects a status document until the connection ends."""

    def __init__(self) -> None:
        self.document: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self._data = b""

    def data_received(self, data: bytes) -> None:
        self._data += data

    def connection_lost(self, error: Exception | None) -> None:
        resolve(self.document, error or self._data)


async def _serve_status(path: Path, *_: object) -> asyncio.Server:
    """Serve the host's status without the figures of the real process."""
    process = _current_process()
    assert process.host is not None
    return await asyncio.get_running_loop().create_unix_server(partial(StatusProtocol, process.host.status), str(path))


async def _read_status(path: Path, timeout_s: float) -> bytes:
    async with asyncio.timeout(timeout_s):
        _, reader = await asyncio.get_running_loop().create_unix_connection(_StatusReader, str(path))
        return await reader.document


async def _call_without_thread(function: Callable[[], object]) -> object:
    return function()


_compile_once = cache(sandbox.Sandbox)
"""Compiling is slow, and a sandbox keeps no state between calls."""


def machine_of(process: SimulatedProcess) -> Machine:
    """Return the machine that a process runs on."""
    assert isinstance(process.clock, Machine)
    return process.clock


def _current_process() -> SimulatedProcess:
    return cast(Loop, asyncio.get_running_loop()).process


async def _run_sequencer(config: ProcessConfig, service: Service) -> int:
    machine = machine_of(process := _current_process())
    exit_code = await run_sequencer.run_sequencer(config, service, machine.disk_of(process), machine.time_ns)
    assert exit_code != EXIT_NO_RESTART, "no simulated fault may make a start refuse its log"
    return exit_code


async def _run_committer(config: ProcessConfig, service: Service) -> int:
    process = _current_process()
    # A simulated machine has no mount points, and no access to the data directory, which says what its disk must be.
    config = replace(config, needs_permit=False, is_trial=True)
    return await run_committer.run_committer(config, service, machine_of(process).disk_of(process))


_BODIES: Mapping[str, Body] = {
    "sequencer": _run_sequencer,
    "committer": _run_committer,
    DECODER_SERVICE: run_decoders.run_decoders,
    "gateway": gateway.run_gateway.run_gateway,
    "ledger": run_ledger.run_ledger,
}


async def run_host(config: ProcessConfig, observe: Body, subscribe: Body) -> int:
    """Run a process's services. `observe` takes the place of an auditor, and `subscribe` that of the monitor."""
    bodies = {**_BODIES, AUDITOR: observe, "monitor": subscribe}
    process = _current_process()
    process.host = host.Host(config, {name: partial(_record_crash, body) for name, body in bodies.items()})
    return await process.host.run()


async def _record_crash(body: Body, config: ProcessConfig, service: Service) -> int:
    """Run a service and record its exception, which the host would hide by restarting it."""
    process = _current_process()
    try:
        return await body(config, service)
    except Exception as error:
        process.record_crash(error)
        raise


def _record_checkpoint_error(error: Exception) -> str:
    """Record the unexpected exception of a checkpoint, which the replica survives."""
    _current_process().record_crash(error)
    return repr(error)


def read_sequencer_status(process: SimulatedProcess) -> SequencerStatus | None:
    """Return the status of a process's sequencer, or None unless it is serving."""
    status = process.host and process.host._services["sequencer"].status
    return cast(SequencerStatus, status()) if status and process.alive else None


Replacement = tuple[Any, str, Any]
"""A patch: (object, attribute name, new value)."""
_SECRET = "shared secret of simulated venues"


class _Time:
    """A simulated version of the parts of `time` that drivers use."""

    def __init__(self, world: World) -> None:
        self._world = world

    def time_ns(self) -> int:
        assert self._world.running is not None
        return self._world.running.clock.time_ns()

    def monotonic_ns(self) -> int:
        return self._world.now

    def monotonic(self) -> float:
        return self._world.now / SECOND

    perf_counter_ns = thread_time_ns = monotonic_ns


def _host_replacements(world: World) -> list[tuple[ModuleType, str, Any]]:
    def running() -> SimulatedProcess:
        assert world.running is not None
        return world.running

    def client(*arguments: Any, **options: Any) -> StreamClient:
        return LocalClient(*arguments, **options, wall_clock=running().clock.time_ns)

    def encode(parts: Iterable[Part], reusable: Reusable) -> asyncio.Future[list[EncodedPart]]:
        """Simulate a forked child: deliver the current state after a delay, or fail as if killed."""
        encoded = [encode_part(part, reusable) for part in parts]
        future: asyncio.Future[list[EncodedPart]] = running().loop.create_future()
        takes_ns = world.rng.randrange(100_000, 30 * MILLISECOND)
        if world.rng.random() < CHILD_KILL_PROBABILITY:
            world.call_at(world.now + takes_ns, running(), resolve, future, ChildFailedError("killed"))
        else:
            world.call_at(world.now + takes_ns, running(), resolve, future, encoded)
        return future

    class Driver(DecoderDriver):
        def __init__(self, *arguments: Any, **options: Any) -> None:
            if options["encode"] is encode_in_child:
                options["encode"] = encode
            super().__init__(*arguments, **options | {"on_progress": lambda: None})
            running().drivers.append(self)

        def fail(self, error: Exception) -> None:
            running().record_crash(error)  # the other replica would hide it
            super().fail(error)

    class StoppableClock(clock_driver.ClockDriver):
        async def _tick(self) -> None:
            while world.are_clocks_stopped:  # noqa: ASYNC110 (an event cannot span the loops of several processes)
                await asyncio.sleep(0.1)
            await super()._tick()

    class SimulatedGateway(gateway.run_gateway.Gateway):
        def __init__(self, *arguments: Any) -> None:
            super().__init__(*arguments)
            running().gateway = self

        def open_hop(self) -> nullcontext[None]:
            return nullcontext()  # a simulated venue has no monitor

    async def serve_nothing(*_: object) -> Listener:
        return Listener(lambda: None)

    def verify(_: str, password: bytes) -> bool:
        return password == PASSWORD

    timed = (
        driver, clock_driver, gateway.clock, gateway.sessions.delivery.dispatcher, run_ledger, feed, update_timer,
        gateway.transport.fix_connection, gateway.order_entry.cancel_on_disconnect, operator_peer,
        service, clock, turns, conflating_queue,
    )  # fmt: skip
    return [
        *((module, "GATEWAY_TIMEOUT_TICKS", GATEWAY_TIMEOUT_TICKS) for module in (connection_tracker, oracle)),
        (gateway.order_entry.cancel_on_disconnect, "_HEARTBEAT_INTERVAL_S", 0.25),
        (gateway.drop_copy.application, "SECOND_NS", FEED_HEARTBEAT_NS),
        (intake, "MIN_WINDOW", TINY_WINDOW or intake.MIN_WINDOW),
        (ledger_backpressure, "GUARANTEED_FILLS", TINY_WINDOW or ledger_backpressure.GUARANTEED_FILLS),
        (ledger_backpressure, "GUARANTEED_REQUESTS", TINY_WINDOW or ledger_backpressure.GUARANTEED_REQUESTS),
        (deduplication, "PAGE_OPERATIONS", PAGE_OPERATIONS),
        (transactor, "POSITIONS_PER_TRANSACTION", CONVERSIONS_PER_STEP),
        (transactor, "TRANSACTIONS_PER_STEP", 1),
        (sandbox, "Sandbox", _compile_once),
        (run_ledger, "ApiServer", _LedgerPort),
        (run_committer, "Path", _SocketPath),
        (engine, "LocalClient", client),
        (host, "serve_status", _serve_status),
        (status_client, "read_status", _read_status),
        *((module, "call_with_timeout", _call_without_thread) for module in (halts, pending_commands)),
        *((module, "SECOND_NS", DELAY_SECOND_NS) for module in (result_routes, result_rules)),
        (run_decoders, "serve_books", serve_nothing),
        (run_decoders, "ClockDriver", StoppableClock),
        (run_decoders, "DecoderDriver", Driver),
        (checkpointer, "kind_and_reason", _record_checkpoint_error),
        (checkpointer, "LISTED_OUTPUTS", 3),  # these two let a small venue store its checkpoints as a large one does
        (stored_snapshot, "_MIN_SHARED_BYTES", 256),
        (gateway.run_gateway, "Gateway", SimulatedGateway),
        (gateway.sessions.credentials, "verify_password", verify),
        (
            operator_peer,
            "peer_config",
            lambda venue, data_dir, peer: with_simulated_addresses(peer_config(venue, data_dir, peer)),
        ),
        *((module, "time", _Time(world)) for module in timed),
        # A collection would run the `finally` blocks of killed processes.
        *((module, "gc", SimpleNamespace(collect=lambda: 0)) for module in (host, run_decoders)),
    ]


def resolve(future: asyncio.Future[Any], result: Any) -> None:
    """Complete a future with a value or an exception, unless it was cancelled."""
    if future.done():
        return
    if isinstance(result, Exception):
        future.set_exception(result)
    else:
        future.set_result(result)


@contextmanager
def hosted(world: World, replacements: Iterable[Replacement] = ()) -> Iterator[None]:
    """Patch the product to run in `world`, and apply the extra `replacements`, until the context exits."""
    originals: list[tuple[Any, str, Any]] = []
    for owner, name, value in (*_host_replacements(world), *replacements):
        originals.append((owner, name, getattr(owner, name)))
        setattr(owner, name, value)
    try:
        yield
    finally:
        for owner, name, value in reversed(originals):
            setattr(owner, name, value)


def with_simulated_addresses(config: ProcessConfig) -> ProcessConfig:
    """Return `config` with its sequencer addresses on the simulated network."""
    addresses = {name: SequencerAddress(None, name, 1, _SECRET) for name in config.sequencers}
    return replace(config, sequencers=addresses)


@cache
def simulated_venue(layout: str = SEPARATE, committers: int = 0, gateways: int = 1) -> Venue:
    """Return the demo venue with other drop-copy scopes, extra committers, and one or two gateways.

    One participant is credit-checked. Sessions reset at midnight, which a forward clock jump can reach.
    """
    venue = demo_venue(clearing=True, market_data=True, layout=layout)
    processes = {each.name: each for each in map(_remove_market_data_port, venue.processes.values()) if each.roles}
    for name in (f"committer-{number}" for number in range(2, committers + 2)):
        processes[name] = Process(name, (Role("committer"),), {}, "unix", directory=name)
    if gateways > 1 and "gateway-2" not in processes:
        (ports,) = (each.ports for each in processes.values() if "gateway" in each.services)
        fix_ports = {purpose: ports[purpose] for purpose in ("order_entry", "drop_copy")}
        processes["gateway-2"] = Process("gateway-2", (Role("gateway"),), fix_ports, "unix")
    sessions = [each for each in venue.sessions if each.purpose == "order_entry" or each.comp_id in SESSIONS]
    return replace(
        venue,
        calendar=structs.replace(venue.calendar, session_reset="daily 00:00 UTC"),
        id=VENUE_ID,
        needs_permit=True,
        processes=processes,
        instruments=tuple(structs.replace(each, **INSTRUMENTS.get(each.symbol, {})) for each in venue.instruments),
        participants=tuple(
            structs.replace(each, credit_check=each.name == CREDIT_CHECKED, opening_balances={}, credit_lines={})
            for each in venue.participants
        ),
        accounts=(Account(name=ACCOUNT, participant="ACME"),),
        sessions=tuple(structs.replace(each, **SESSIONS.get(each.comp_id, {})) for each in sessions),
        password_hashes={each.comp_id: venue.password_hashes[each.comp_id] for each in sessions},
    )


def _remove_market_data_port(process: Process) -> Process:
    """Remove the port that no simulated client uses, and the gateway if it has no other."""
    ports = {name: number for name, number in process.ports.items() if name != "market_data"}
    roles = tuple(role for role in process.roles if role.kind != "gateway" or "order_entry" in ports)
    return replace(process, roles=roles, ports=ports)


def plan_simulation(venue: Venue, limits: Mapping[str, int], settle_level: int) -> dict[str, ProcessConfig]:
    """Return each process's config, with `limits` overridden. An extra process runs the observer."""
    venue = replace(venue, limits=LimitTable({**venue.limits.values, **limits}), settle_level=settle_level)
    plan = plan_processes(replace(venue, message_log=False), DATA)  # it writes real files, on a thread
    plan[OBSERVER] = replace(peer_config(venue, DATA, OBSERVER), roles=(AUDITOR,))
    return {name: with_simulated_addresses(config) for name, config in plan.items()}
