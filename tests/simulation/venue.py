"""The simulated venue: every process of the demo config but the monitor, on one machine or several, and its clients.

A process that ends is started again, as the node does it. One that ends by an error of its own is remembered with it.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any

from exchange.decoding.driver import DecoderDriver
from exchange.hosting.process import Stop
from exchange.hosting.process_config import ProcessConfig
from exchange.records.codec import encode
from exchange.records.partitions import COMMAND
from exchange.records.platform import decoder_commands
from exchange.records.positions import End
from exchange.records.trading import operator_commands
from exchange.records.trading.operator_commands import session_reset
from exchange.records.trading.reference_data import CONFIG
from exchange.streams.local.storage.disk import Disk
from exchange.symbol_partition.decoders import DECODERS
from operations.admin.operator_peer import operator_peer
from operations.admin.reference_data import publish_reference_data
from operations.errors import CheckFailedError, UnreachableError
from tests.simulation.drop_copy_clients import DropCopyClient
from tests.simulation.fix_client import FixClient
from tests.simulation.hosting import DATA, planned, simulated_venue
from tests.simulation.machines import Machine
from tests.simulation.members import Member
from tests.simulation.network import Network
from tests.simulation.observer import Settled, observe
from tests.simulation.world import MILLISECOND, SimulatedProcess, World, start

PLACEMENTS = (
    {"committer-2": 1, "committer-3": 2, "gateway-2": 1},
    {"sequencer": 1, "committer-3": 2, "gateway-2": 1},
    {"sequencer": 1, "committer-2": 2, "matcher-b": 2, "partitioner-b": 2, "clock-b": 2, "gateway-1": 2},
)
"""SimulatedProcess to machine; those that are not named run on machine 0."""
DURABILITIES = ((0, 1), (0, 1), (1, 1), (1, 2), (2, 2), (2, 3))
"""Extra committers, and how many disks settle a record."""


class SimulatedVenue:
    """Processes by name; `deaths` are the errors that processes ended with, by process."""

    def __init__(self, world: World) -> None:
        self.world = world
        world.network = Network(world)
        choice = world.choice
        self.machines = [Machine(world, f"machine-{number}") for number in range(3)]
        for machine in self.machines:
            machine.clock_error_ns = choice.randrange(-20, 21) * MILLISECOND
        self._placement = choice.choice(PLACEMENTS)
        self.settled: Settled = {}
        committers, self.settle_level = choice.choice(DURABILITIES)
        self._plan = planned(
            _limits(choice), committers, self.settle_level, lambda config, stop: observe(config, stop, self.settled)
        )
        self.processes: dict[str, SimulatedProcess] = {}
        self.deaths: list[tuple[str, BaseException]] = []
        self._over: set[str] = set()
        self._errands: deque[Callable[[], Coroutine[Any, Any, None]]] = deque((_prepare,))
        """What the operator has yet to do."""
        self.symbols = {entry.symbol: entry.partition for entry in simulated_venue().instruments}
        outside = Machine(world, "outside")
        sessions = {entry.comp_id: entry.purpose for entry in simulated_venue().sessions}
        self.members = [
            Member(name, simulated_venue().comp_id, outside.process(name), self._port(purpose), [*self.symbols])
            for name, purpose in sessions.items()
            if purpose == "order_entry"
        ]
        self.copies = [
            DropCopyClient(name, simulated_venue().comp_id, outside.process(name), self._port(purpose))
            for name, purpose in sessions.items()
            if purpose == "drop_copy"
        ]
        self.clients: list[FixClient] = [*self.members, *self.copies]

    def _port(self, purpose: str) -> tuple[str, int]:
        """The one that the gateways share for such sessions."""
        entries = [entry for _, config in self._plan.values() if (entry := config.gateway)]
        ((host, *ports),) = {(entry.host, entry.port, entry.drop_copy_port) for entry in entries}
        port = ports[purpose == "drop_copy"]
        assert port is not None
        return host, port

    @property
    def names(self) -> list[str]:
        """The venue's processes."""
        return [*self._plan]

    def machine(self, name: str) -> Machine:
        """Where a process runs."""
        return self.machines[self._placement.get(name, 0)]

    def open(self) -> None:
        """Start everything: the operator publishes the reference data, clients come when they can."""
        for name in self._plan:
            self.start(name)
        self._start_operator()
        for client in self.clients:
            start(client.process, client.live, lambda task: task.result())

    def _start_operator(self) -> None:
        """Unless somebody is at it."""
        if "operator" in self.machines[0].processes and self.machines[0].processes["operator"].alive:
            return
        process = self.machines[0].process("operator")

        def ended(task: asyncio.Task[Any]) -> None:
            process.die()
            if isinstance(task.exception(), UnreachableError):
                self.world.later(50 * MILLISECOND, self._start_operator)
            else:
                task.result()

        start(process, self._run_errands, ended)

    async def _run_errands(self) -> None:
        while self._errands:
            await self._errands[0]()
            self._errands.popleft()

    def reset_numbers(self, session: str) -> None:
        """The operator has both numberings of a session begin again."""
        self._errands.append(partial(_reset_numbers, session))
        self._start_operator()

    def start(self, name: str) -> None:
        """Begin another life of a process, unless it lives."""
        if name in self._over or (name in self.processes and self.processes[name].alive):
            return
        body, config = self._plan[name]
        process = self.processes[name] = self.machine(name).process(name)
        start(process, lambda: _run(body, config), lambda task: self._ended(process, task))

    def _ended(self, process: SimulatedProcess, task: asyncio.Task[Any]) -> None:
        error = task.exception()
        if error is not None:
            self.deaths.append((process.name, error))
        process.die()
        self.start_later(process.name)

    def start_later(self, name: str) -> None:
        """What the node does for a process that has ended."""
        self.world.later(self.world.choice.randrange(5, 200) * MILLISECOND, self.start, name)

    def end(self, *names: str) -> None:
        """Stop processes for good."""
        for name in names:
            self._over.add(name)
            if self.processes[name].alive:
                self.processes[name].stop()

    def drivers(self) -> list[DecoderDriver]:
        """Every decoder that runs."""
        return [driver for process in self.processes.values() if process.alive for driver in process.drivers]

    def is_caught_up(self) -> bool:
        """Whether all decoders and gateways have read everything, members too, and all that was written is settled."""
        sequencer = self.processes["sequencer"].status
        gateways = [process.gateway for process in self.processes.values() if process.alive and process.gateway]
        if sequencer is None or len(gateways) < 2:
            return False
        ends = {}
        for partition in sequencer()["partitions"]:
            if len(set(partition["levels"].values())) > 1:
                return False
            ends[partition["name"]] = partition["levels"]["sequenced"]
        drivers = self.drivers()
        published = [writer for driver in drivers for writer in driver._writers.values()]
        return (
            len(drivers) == 8
            and all(driver.status()["position"] == ends[driver.partition] for driver in drivers)
            and all(
                dispatcher["position"] == ends[name]
                for gateway in gateways
                for name, dispatcher in gateway.status()["user_partitions"].items()
            )
            and not any(writer.retained for writer in published)
            and all(any(_is_served(client, gateway) for gateway in gateways) for client in self.clients)
        )

    def log_disk(self) -> Disk:
        """The disk with the log, as the last sequencer left it."""
        machine = self.machine("sequencer")
        return machine.disk_of(self.processes["sequencer"])

    def state(self) -> str:
        """Who waits for what, for whoever must find out why."""
        waiting = {member.name: list(member.unanswered)[:3] for member in self.members if member.unanswered}
        dead = [name for name, process in self.processes.items() if not process.alive]
        reading = {f"{d.decoder.kind}:{d.partition}": d.status()["position"] for d in self.drivers()}
        return f"unanswered {waiting}, dead {dead}, read {reading}"

    def kill(self, *names: str) -> None:
        """SIGKILL."""
        for name in names:
            self.processes[name].die()
            self.start_later(name)

    def crash(self, machine: Machine) -> None:
        """A whole machine loses its power, and comes back."""
        lost = [name for name, process in self.processes.items() if process.alive and self.machine(name) is machine]
        if "operator" in machine.processes and machine.processes["operator"].alive:
            self.world.later(100 * MILLISECOND, self._start_operator)
        machine.crash()
        for name in lost:
            self.start_later(name)


def _is_served(client: FixClient, gateway: Any) -> bool:
    """Whether a client is on a gateway, is owed nothing, and both know the same numbers."""
    session = (gateway.copies.sessions if isinstance(client, DropCopyClient) else gateway.sessions)[client.name]
    if not session.live or session.owned is None:
        return False
    fix = session.owned.fix
    return (fix.next_in, fix.next_out) == (client.fix.next_out, client.fix.next_in)


async def _prepare() -> None:
    """What the node does before anybody may trade: reference data, and the installed versions from the beginning on."""
    await publish_reference_data(simulated_venue(), DATA)
    async with operator_peer(simulated_venue(), DATA) as peer:
        await peer.open(COMMAND, decoder_commands.STREAM)
        if not await peer.read(COMMAND, decoder_commands.STREAM):
            activated = [
                encode(
                    decoder_commands.decoder_activated(kind, partition, End(0), make(partition).version, "", CONFIG, "")
                )
                for partition in simulated_venue().symbol_partitions
                for kind, make in DECODERS.items()
            ]
            await peer.publish(COMMAND, decoder_commands.STREAM, activated)


async def _reset_numbers(session: str) -> None:
    """What `ordinal admin session reset` does, but for asking the gateways whether they have heard of it."""
    (home,) = {entry.home_partition for entry in simulated_venue().sessions if entry.comp_id == session}
    async with operator_peer(simulated_venue(), DATA) as peer:
        await peer.open(home, operator_commands.STREAM)
        with suppress(CheckFailedError):  # it may have been lost: whoever needs it asks again
            await peer.publish(home, operator_commands.STREAM, [encode(session_reset(session, CONFIG, ""))])


async def _run(body: Callable[[ProcessConfig, Stop], Any], config: ProcessConfig) -> int:
    result: int = await body(config, Stop())
    return result


def _limits(choice: Any) -> dict[str, int]:
    """Limits so small that a short run meets them."""
    return {
        "segment_bytes": choice.choice((8_000, 30_000, 1 << 20)),
        "segment_blocks": choice.choice((20, 100, 100_000)),
        "block_bytes": choice.choice((500, 4_000, 1 << 20)),
        "recent_bytes": choice.choice((1_000, 20_000, 1 << 20)),
        "reader_buffer_bytes": choice.choice((2_000, 20_000, 1 << 20)),
        "unsettled_tail_bytes": choice.choice((4_000, 1 << 20)),
        "prompt_sync_bytes": choice.choice((1, 1_000, 65_536)),
        "unsettled_numbers": choice.choice((20, 100, 10_000)),
        "checkpoint_records": choice.choice((10, 50, 300)),
        "checkpoint_s": choice.choice((1, 60)),
        "stall_timeout_ms": choice.choice((400, 3_000, 3_000)),
        "cpus_awake_ms": 1,
    }
