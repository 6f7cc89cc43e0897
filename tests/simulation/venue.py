"""The simulated venue: the demo config's processes in one layout, spread over machines, and the clients.

A process that exits is restarted, as under the supervisor.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import groupby
from typing import Any

from msgspec import structs

from exchange.decoding.driver import DecoderDriver
from exchange.hosting.creation import PERMIT_FILE
from exchange.ledger.service.errors import UnavailableError
from exchange.market_data.decoder import MarketDataDecoder
from exchange.records.codec import Payload, encode
from exchange.records.partitions import CLEARING, COMMAND
from exchange.records.platform import decoder_commands
from exchange.records.positions import End
from exchange.records.trading import operator_commands
from exchange.records.trading.entities import TradingHours
from exchange.records.trading.operator_commands import AmendTrade, SessionReset
from exchange.records.trading.reference_data import CONFIG, RefdataRecord, SafeModeSet
from exchange.streams.local.storage.disk import Disk
from ordinal.admin.credit.close_out import list_used_sessions
from ordinal.admin.maintenance.clock import estimate_venue_time, fetch_venue_time
from ordinal.admin.operator_peer import operator_peer
from ordinal.admin.plans.result_rules import list_due, restart_delay
from ordinal.admin.plans.writer import VenueWriter
from ordinal.admin.start import publish_reference_data
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, UnreachableError
from tests.kit.configs import SEPARATE
from tests.kit.records import decoder_activated
from tests.simulation.colluders import COLLUDERS, Cashier, Colluder, Plot, check_colluders
from tests.simulation.drop_copy_clients import DropCopyClient
from tests.simulation.fix_client import FixClient
from tests.simulation.hosting import (
    CONTRACT,
    DATA,
    TRADERS,
    VENUE_ID,
    plan_simulation,
    read_sequencer_status,
    run_host,
    simulated_venue,
)
from tests.simulation.ledger_clients import LedgerUser
from tests.simulation.machines import Machine
from tests.simulation.market_operator import (
    Change,
    draw_change,
    draw_close_out,
    draw_commands,
    draw_result,
    draw_schedule,
    draw_settlement,
    draw_terms,
    drop_lines,
)
from tests.simulation.members import Member
from tests.simulation.network import Network
from tests.simulation.observer import Durable, observe
from tests.simulation.results import Payer, ResultDesk
from tests.simulation.subscriber import Subscriber
from tests.simulation.world import MILLISECOND, SimulatedProcess, World, start

PLACEMENTS = (
    {"committer-2": 1, "committer-3": 2, "gateway-2": 1, "ledger": 1, "services": 1},
    {"sequencer": 1, "committer-3": 2, "gateway-2": 1},
    {"sequencer": 1, "committer-2": 2, "matcher-b": 2, "partitioner-b": 2, "clock-b": 2, "gateway-1": 2,
     "clearing-b": 2, "ledger": 2, "marketdata-b": 2, "monitor": 2, "services": 2,
     "matcher-1-b": 2, "matcher-2-a": 2, "transactor-b": 2},
)  # fmt: skip
"""Alternative maps from process name to machine number. Unlisted processes run on machine 0.

`sequencer` stands for the process that runs it.
"""
GATEWAYS = (1, 2)
"""Alternative numbers of gateways. The layouts `separate` and `parallel` always have two."""
DURABILITIES = ((0, 1), (0, 1), (1, 1), (1, 2), (2, 2), (2, 3))
"""Alternative pairs of (extra committers, `settle_level`)."""
COLLUSION_PROBABILITY = 0.4
"""The share of runs in which two participants collude. In half of those, the operator only changes phases."""
_FAR_FUTURE = 2**62


class SimulatedVenue:
    """The venue's processes, by name. `sequencer` is the name of the one that runs the sequencer."""

    def __init__(self, world: World, layout: str) -> None:
        self.world = world
        world.network = Network(world)
        rng = world.rng
        self.machines = [Machine(world, f"machine-{number}") for number in range(3)]
        for machine in self.machines:
            machine.clock_error_ns = rng.randrange(-20, 21) * MILLISECOND
        self._placement = rng.choice(PLACEMENTS)
        self.durable: Durable = {}
        committers, self.settle_level = rng.choice(DURABILITIES)
        self.subscriber = Subscriber()
        self._venue = simulated_venue(layout, committers, 2 if layout == SEPARATE else rng.choice(GATEWAYS))
        self._plan = plan_simulation(self._venue, _limits(rng), self.settle_level)
        (self.sequencer,) = self.find("sequencer")
        self.machine(self.sequencer).storage.put(DATA / PERMIT_FILE, f"{VENUE_ID}\n".encode())
        (self._ledger,) = self.find("ledger")
        self.processes: dict[str, SimulatedProcess] = {}
        self._is_ending = False
        self._operator_tasks: deque[Callable[[], Coroutine[Any, Any, None]]] = deque()
        """Pending operator tasks."""
        has_plot = rng.random() < COLLUSION_PROBABILITY
        self.intervenes = not has_plot or rng.random() < 0.5
        """Whether the operator and the treasury do things that can create debts."""
        terms = draw_terms(rng, check_colluders(self._venue) if has_plot else self._venue)
        self._operator_tasks.append(partial(_prepare, terms, draw_schedule(rng)))
        (self._contract,) = (each for each in terms.instruments if each.symbol == CONTRACT)
        self.desk = ResultDesk(self._venue)
        self.payers: dict[Machine, SimulatedProcess | None] = {}
        """The process that makes timed payments on each machine that has one."""
        self.symbols = {entry.symbol: entry.partition for entry in self._venue.instruments}
        self._contracts = [each.symbol for each in terms.instruments if each.max_price is not None]
        """Those that are collateralized."""
        self._weighted_symbols = [*self.symbols, *[rng.choice([*self.symbols, CONTRACT, *self._contracts * 12])] * 6]
        """Most orders and commands are for one instrument, so that even a short auction has orders to cross."""
        plot = Plot(rng, self._weighted_symbols[-1], self.symbols) if has_plot else None
        outside = Machine(world, "outside")
        sessions = {entry.comp_id: entry.purpose for entry in self._venue.sessions}
        self.members = [
            self._create_member(outside.process(name), plot)
            for name, purpose in sessions.items()
            if purpose == "order_entry"
        ]
        self.drop_copies = [
            DropCopyClient(name, self._venue.comp_id, outside.process(name), self._port(purpose))
            for name, purpose in sessions.items()
            if purpose == "drop_copy"
        ]
        self.clients: list[FixClient] = [*self.members, *self.drop_copies]
        payments, custody = outside.process("payments"), outside.process("custody")
        deposits: list[int] = []
        shared = (lambda: self.processes[self._ledger]), terms.instruments, deposits
        self.ledger_users = [
            LedgerUser(payments, *shared, self.intervenes),
            LedgerUser(custody, *shared, True) if plot is None else Cashier(custody, *shared, plot),
        ]

    def _create_member(self, process: SimulatedProcess, plot: Plot | None) -> Member:
        connection = process.name, self._venue.comp_id, process, self._port("order_entry")
        if plot is not None and process.name.startswith(COLLUDERS):
            return Colluder(*connection, plot)
        return Member(*connection, self._weighted_symbols, self._contracts)

    def _port(self, purpose: str) -> tuple[str, int]:
        """Return the address that the gateways share for sessions of this purpose."""
        entries = [entry for config in self._plan.values() if (entry := config.gateway)]
        (address,) = {(entry.host, entry.ports[purpose]) for entry in entries}
        return address

    @property
    def names(self) -> list[str]:
        """The venue's processes."""
        return [*self._plan]

    def find(self, *kinds: str) -> list[str]:
        """Return the processes that run a role of one of these kinds, such as `matcher` or `matcher:sym-1`."""
        starts = tuple(f"{kind}:" for kind in kinds)
        return [name for name, config in self._plan.items() if any(f"{it}:".startswith(starts) for it in config.roles)]

    def machine(self, name: str) -> Machine:
        """Return the machine that a process runs on."""
        return self.machines[self._placement.get("sequencer" if name == self.sequencer else name, 0)]

    def open(self) -> None:
        """Start the processes, the clients and the operator, which publishes the reference data."""
        for name in self._plan:
            self.start(name)
        self._start_operator()
        for client in (*self.clients, *self.ledger_users):
            start(client.process, client.run, lambda task: task.result())

    def _start_operator(self) -> None:
        """Start the operator process unless it is already running."""
        if "operator" in self.machines[0].processes and self.machines[0].processes["operator"].alive:
            return
        process = self.machines[0].process("operator")

        def ended(task: asyncio.Task[Any]) -> None:
            process.die()
            if isinstance(task.exception(), UnreachableError):
                self.world.later(50 * MILLISECOND, self._start_operator)
            else:
                task.result()
                if self._operator_tasks:  # one was queued after the last had finished, but before this callback
                    self._start_operator()

        start(process, self._run_operator_tasks, ended)

    async def _run_operator_tasks(self) -> None:
        while self._operator_tasks:
            await self._operator_tasks[0]()
            self._operator_tasks.popleft()

    def reset_numbers(self, session: str) -> None:
        """Queue an operator reset of a session's sequence numbers."""
        self.queue(partial(_reset_numbers, self._venue, session))

    def command_market(self, symbol: str = "") -> None:
        """Queue operator commands that change phases and amend trades in one symbol partition."""
        symbol = symbol or self.world.rng.choice(self._weighted_symbols)
        partition = self.symbols[symbol]
        commands = draw_commands(self.world.rng, symbol, [*self.durable.get(partition, {}).values()])
        if commands := [each for each in commands if self.intervenes or not isinstance(each, AmendTrade)]:
            self.queue(partial(_send_commands, self._venue, partition, commands))

    def drop_credit_lines(self) -> None:
        """Queue a change that overdraws a member, if one has a negative balance."""
        accounts = {} if self.ledger is None else self.ledger._view.state.accounts
        debtors = [
            it for it in TRADERS if it in accounts and any(int(t) < 0 for t, _ in accounts[it].balances.values())
        ]
        if debtors:
            self._queue_change(partial(drop_lines, self.world.rng.choice(debtors)))

    def close_out(self) -> None:
        """Queue a close-out of a member that the ledger service shows as overdrawn."""
        if self.ledger is not None and self.ledger._view.state.overdrawn:
            self.queue(self._close_out)

    async def _close_out(self) -> None:
        """Do not wait for the ledger, and sometimes send the command twice, so that the matcher gets stale ones."""
        rng = self.world.rng
        async with operator_peer(self._venue, DATA) as peer:
            state = await VenueWriter(self._venue, DATA).log.update(peer)
            used = await list_used_sessions(peer)
        with suppress(UnavailableError):
            if self.ledger and (command := draw_close_out(rng, state, self.ledger.open_queries("test"), used)):
                await _send_commands(self._venue, self.symbols[command.symbol], [command] * rng.choice((1, 2)))

    def change_terms(self) -> None:
        """Queue a change of fee rates, of credit lines or of a credit check."""
        self._queue_change(draw_change(self.world.rng, self._weighted_symbols, self._contracts))

    def settle(self) -> None:
        """Queue the settlement of the contract."""
        self._queue_change(draw_settlement(self.world.rng, None))

    def announce(self) -> None:
        """Queue the announcement of the contract's result, for a time that never comes."""
        self._queue_change(draw_settlement(self.world.rng, _FAR_FUTURE))

    def announce_payment(self) -> None:
        """Queue the announcement of a result that is to be paid soon, and start one or two payers for the first."""
        if not self.payers:
            self.payers = dict.fromkeys(self.world.rng.sample(self.machines, self.world.rng.choice((1, 2))))
            self._restart_payers()
        self.queue(partial(self.desk.announce, *draw_result(self.world.rng, self._contract)))

    def _restart_payers(self) -> None:
        for machine, process in self.payers.items():
            if process is None or not process.alive:
                payer = self.payers[machine] = machine.process("payer")
                start(payer, lambda: Payer(self._venue).run(), lambda task: task.result())
        if self.payers:
            self.world.later(self.world.rng.randrange(50, 400) * MILLISECOND, self._restart_payers)

    def kill_payers(self) -> None:
        """Send SIGKILL to the payers. Those that stay in `payers` are restarted."""
        for process in filter(None, self.payers.values()):
            process.die()

    def kill_operator(self) -> None:
        """Send SIGKILL to the operator's command, which is then repeated."""
        self.machines[0].processes["operator"].die()
        self.world.later(self.world.rng.randrange(5, 400) * MILLISECOND, self._start_operator)

    def queue(self, task: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Let the operator run a task after its earlier ones. It is repeated if the venue cannot be reached."""
        self._operator_tasks.append(task)
        self._start_operator()

    def set_safe_mode(self, active: bool) -> None:
        """Queue the beginning or the end of safe mode."""
        self.queue(partial(_set_safe_mode, self._venue, active))

    def _queue_change(self, change: Change) -> None:
        self.queue(partial(_apply_change, self._venue, change))

    @property
    def is_converting(self) -> bool:
        """Whether the ledger has positions in a settled contract left to convert, or is unavailable."""
        return self.ledger is None or any(each.has_positions for each in self.ledger._view.state.contracts.values())

    @property
    def is_operator_idle(self) -> bool:
        """Whether the operator has finished all its tasks."""
        return not self._operator_tasks

    def start(self, name: str) -> None:
        """Start a process unless it is running or the run is ending."""
        if self._is_ending or (name in self.processes and self.processes[name].alive):
            return
        process = self.processes[name] = self.machine(name).process(name)
        body = partial(run_host, self._plan[name], partial(observe, durable=self.durable), self.subscriber.run)
        start(process, body, lambda task: self._on_exit(process, task))

    def _on_exit(self, process: SimulatedProcess, task: asyncio.Task[Any]) -> None:
        error = task.exception()
        if error is not None:
            process.record_crash(error)
        process.die()
        self.start_later(process.name)

    def start_later(self, name: str) -> None:
        """Schedule a restart, as the supervisor would."""
        self.world.later(self.world.rng.randrange(5, 200) * MILLISECOND, self.start, name)

    def close_log(self) -> None:
        """Stop the sequencer permanently, before any role in its process can add records by stopping."""
        self._is_ending = True
        host = self.processes[self.sequencer].host
        assert host is not None
        host._services["sequencer"].request_stop()

    def is_log_closed(self) -> bool:
        """Return whether the sequencer has stopped."""
        return read_sequencer_status(self.processes[self.sequencer]) is None

    @property
    def ledger(self) -> Any:
        """The LedgerService, or None while it accepts no requests."""
        process = self.processes[self._ledger]
        return process.ledger if process.alive else None

    def drivers(self) -> list[DecoderDriver]:
        """Return the drivers of all running decoders."""
        return [driver for process in self.processes.values() if process.alive for driver in process.drivers]

    def is_caught_up(self) -> bool:
        """Return whether all records are durable and all decoders, gateways and clients have read them."""
        sequencer = read_sequencer_status(self.processes[self.sequencer])
        gateways = [process.gateway for process in self.processes.values() if process.alive and process.gateway]
        if sequencer is None or len(gateways) < len(self.find("gateway")):
            return False
        ends = {}
        for partition in sequencer.partitions:
            if len(set(partition.levels.values())) > 1:
                return False
            ends[partition.name] = partition.levels["sequenced"]
        drivers = self.drivers()
        roles = [role for process in self._venue.processes.values() for role in process.roles]
        published = [writer for driver in drivers for writer in driver._writers.values()]
        return (
            len(drivers) == sum(role.kind in self._venue.decoders for role in roles)
            and self._is_ledger_at(ends[CLEARING])
            and all(driver.status().position == ends[driver.partition] for driver in drivers)
            and all(
                dispatcher.status().position == ends[name]
                for gateway in gateways
                for name, dispatcher in gateway._dispatchers.items()  # the whole status needs a process's clock
            )
            and all(self._is_feed_at(each.decoder) for each in drivers if isinstance(each.decoder, MarketDataDecoder))
            and not any(writer.retained_bytes for writer in published)
            and all(any(_is_in_sync(client, gateway) for gateway in gateways) for client in self.clients)
        )

    def _is_feed_at(self, decoder: MarketDataDecoder) -> bool:
        feed, state = self.subscriber.feed, decoder.state
        # An end of day with the last clock tick is an event that nothing ends.
        return state.is_mid_event or (feed is not None and feed.markets.get(state.partition) == state)

    def _is_ledger_at(self, end: int) -> bool:
        if self.ledger is None:
            return False
        status = self.ledger.status()
        is_idle = status.ready and not status.in_flight and not status.waiting_requests
        return is_idle and status.position == end and status.indexes.compute == status.indexes.snapshot

    def log_disk(self) -> Disk:
        """Return the disk that holds the log, as the last sequencer left it."""
        machine = self.machine(self.sequencer)
        return machine.disk_of(self.processes[self.sequencer])

    def state(self) -> str:
        """Describe unanswered requests, dead processes and decoder positions, for failure messages."""
        waiting = {member.name: list(member.unanswered)[:3] for member in self.members if member.unanswered}
        dead = [name for name, process in self.processes.items() if not process.alive]
        reading = {f"{d.decoder.kind}:{d.partition}": d.status().position for d in self.drivers()}
        return f"unanswered {waiting}, dead {dead}, read {reading}, {self.ledger and self.ledger.status()}"

    def kill(self, *names: str) -> None:
        """Send SIGKILL to processes and schedule their restart."""
        for name in names:
            self.processes[name].die()
            self.start_later(name)

    def crash(self, machine: Machine) -> None:
        """Cut a machine's power and schedule the restart of its processes."""
        lost = [name for name, process in self.processes.items() if process.alive and self.machine(name) is machine]
        if "operator" in machine.processes and machine.processes["operator"].alive:
            self.world.later(100 * MILLISECOND, self._start_operator)
        machine.crash()
        for name in lost:
            self.start_later(name)


def _is_in_sync(client: FixClient, gateway: Any) -> bool:
    """Return whether the client is live on this gateway, with no backlog and matching sequence numbers."""
    port = gateway.ports["drop_copy" if isinstance(client, DropCopyClient) else "order_entry"]
    session = port.registry.sessions[client.name]
    if session.owned is None or not session.owned.live:
        return False
    fix = session.owned.fix
    return (fix.next_in, fix.next_out) == (client.fix.next_out, client.fix.next_in)


async def _prepare(venue: Venue, schedule: TradingHours | None) -> None:
    """Publish reference data and activate the installed decoder versions from position 0, as the supervisor does."""
    calendar = structs.replace(venue.calendar, schedule=schedule)
    await publish_reference_data(replace(venue, calendar=calendar), DATA, applies_edits=False)
    async with operator_peer(venue, DATA) as peer:
        await peer.open(COMMAND, decoder_commands.STREAM)
        if not await peer.read(COMMAND, decoder_commands.STREAM):
            specs = venue.decoders
            activated = [
                encode(
                    decoder_activated(
                        kind,
                        partition=partition,
                        position=End(0),
                        version=specs[kind].factory(partition).version,
                        who=CONFIG,
                    )
                )
                for kind, partition in sorted(venue.decoder_pairs, key=lambda pair: pair[1])
            ]
            await peer.publish(COMMAND, decoder_commands.STREAM, activated)


async def _apply_change(venue: Venue, change: Change) -> None:
    """Plan, commit and publish a change, as the operator service does. Repeat that until its outcome is known."""
    while True:
        writer = VenueWriter(venue, DATA)
        with suppress(CheckFailedError):
            async with operator_peer(venue, DATA) as peer:
                plan = await writer.plan(change(await writer.claim(peer)))
                await writer.commit(peer, plan.records)
                await writer.reconcile(peer)
                return
        await asyncio.sleep(0.05)


async def _set_safe_mode(venue: Venue, active: bool) -> None:
    """Commit what the product's commands do. The reason is the venue time of the command, for the checker."""
    while True:
        writer = VenueWriter(venue, DATA)
        with suppress(CheckFailedError):
            async with operator_peer(venue, DATA) as peer:
                state = await writer.claim(peer)
                records: list[RefdataRecord] = [SafeModeSet(active, why=str(await fetch_venue_time(venue, DATA)))]
                if state.safe_mode is not None and not active:
                    now = await estimate_venue_time(venue, DATA)
                    records[:0] = (restart_delay(state, result, now) for result in list_due(state, now))
                await writer.commit(peer, records)
                await writer.reconcile(peer)
                return
        await asyncio.sleep(0.05)


async def _reset_numbers(venue: Venue, session: str) -> None:
    """Do the same as `ordinal admin session reset`, without waiting for the gateways to confirm."""
    (home,) = {entry.home_partition for entry in venue.sessions if entry.comp_id == session}
    await _send_commands(venue, home, [SessionReset(session, CONFIG, "")])


async def _send_commands(venue: Venue, partition: str, commands: list[Payload]) -> None:
    async with operator_peer(venue, DATA) as peer:
        for is_halt, run in groupby(commands, lambda command: isinstance(command, operator_commands.InstrumentHalted)):
            stream = operator_commands.emergency_stream("operator") if is_halt else operator_commands.STREAM
            await peer.open(partition, stream)
            with suppress(CheckFailedError):  # a crash may lose the commands, which is allowed
                await peer.publish(partition, stream, [*map(encode, run)])


def _limits(rng: Any) -> dict[str, int]:
    """Draw limits small enough for a short run to reach."""
    return {
        "segment_bytes": rng.choice((8_000, 30_000, 1 << 20)),
        "segment_blocks": rng.choice((20, 100, 100_000)),
        "block_bytes": rng.choice((500, 4_000, 1 << 20)),
        "recent_bytes": rng.choice((1_000, 20_000, 1 << 20)),
        "reader_buffer_bytes": rng.choice((2_000, 20_000, 1 << 20)),
        "unsettled_tail_bytes": rng.choice((4_000, 1 << 20)),
        "inline_sync_bytes": rng.choice((1, 1_000, 65_536)),
        "unsettled_seq_nums": rng.choice((20, 100, 10_000)),
        "checkpoint_records": rng.choice((10, 50, 300)),
        "checkpoint_s": rng.choice((1, 60)),
        "stall_timeout_ms": rng.choice((400, 3_000, 3_000)),
        "tick_interval_ms": 100,
        "messages_per_s": rng.choice((500, 5_000)),
        "throttle_orders": 200,
        "throttle_burst": 3,
        "delivery_interval_ms": rng.choice((1, 20, 50)),
        "conflation_ms": rng.choice((0, 100)),
        "ledger_in_flight_operations": rng.choice((4, 20_000)),
        "ledger_waiting_requests": rng.choice((2, 64)),
        "ledger_timeout_ms": rng.choice((200, 10_000)),
    }
