"""What goes wrong, and what it goes wrong with. A run draws some kinds of fault, and lets them happen at any moment.

Each is counted under (fault, component) when it has really hit something.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence

from tests.simulation.disk import PLENTY, SYNC_RANGE_NS, Storage
from tests.simulation.flipped_bits import FlippedBits
from tests.simulation.network import End
from tests.simulation.venue import SimulatedVenue
from tests.simulation.world import MILLISECOND, SECOND, SimulatedProcess

Hits = Counter[tuple[str, str]]
DECODERS = ("matcher", "partitioner", "clock")
GATEWAYS = ("gateway-1", "gateway-2")
LOST_TOGETHER = ((), GATEWAYS, GATEWAYS[:1], GATEWAYS[1:])
"""What may die at the moment at which the sequencer's machine fails."""


class Faults:
    """Breaks one venue, and heals it: in the ways named in `kinds`, or in some drawn from all."""

    def __init__(self, venue: SimulatedVenue, bits: FlippedBits, kinds: Sequence[str] = ()) -> None:
        self.hits: Hits = Counter()
        self.bits = bits
        self._venue = venue
        self._world = venue.world
        self._choice = venue.world.choice
        self._kinds = kinds or self._choice.sample([*KINDS], self._choice.randrange(2, 9))
        self._components = list(dict.fromkeys(map(component, venue.names)))
        self.healed = False
        self._lost = False

    def begin(self, first: int, last: int) -> None:
        """Let some faults happen between two moments."""
        for _ in range(self._choice.randrange(3, 14)):
            self._world.later(self._choice.randrange(first, last) - self._world.now, self._strike)

    def _strike(self) -> None:
        if not self.healed:
            KINDS[self._choice.choice(self._kinds)](self)

    def heal(self) -> None:
        """From here on nothing goes wrong any more, and what is wrong is mended; lost processes are on their way."""
        self.healed = True
        self._world.network.slowness = 1
        self._world.network.isolated.clear()
        for name in GATEWAYS:
            for end in self._venue.processes[name].ends:
                end.doom = None
        for machine in self._venue.machines:
            machine.clock_error_ns = 0
            _mend(machine.storage)
            for how, count in machine.storage.losses.items():
                self.hits[f"unsynced tail {how}", "disk"] += count

    # --- choices

    def _hit(self, fault: str, name: str) -> None:
        self.hits[fault, component(name)] += 1

    def _process(self) -> tuple[str, SimulatedProcess] | None:
        """A process that lives: the sequencer more often than others, and of the others each kind alike."""
        kind = "sequencer" if self._choice.random() < 0.1 else self._choice.choice(self._components)
        name = self._choice.choice([name for name in self._venue.names if component(name) == kind])
        process = self._venue.processes[name]
        return (name, process) if process.alive else None

    def _storage(self) -> Storage:
        return self._venue.machine("sequencer").storage

    # --- processes

    def kill(self) -> None:
        """A process is gone from one step to the next."""
        chosen = self._process()
        if chosen is not None:
            self._hit("killed", chosen[0])
            self._venue.kill(chosen[0])

    def kill_pair(self) -> None:
        """Both copies die at once."""
        kind = self._choice.choice(DECODERS)
        pair = [f"{kind}-a", f"{kind}-b"]
        if all(self._venue.processes[name].alive for name in pair):
            self._hit("killed with its replica", kind)
            self._venue.kill(*pair)

    def flip_bit(self) -> None:
        """One copy of a pair says something else than the other, which was there first."""
        self.hits["bit flipped", "pair"] += 1
        self.bits.due = True

    def stop(self) -> None:
        """SIGTERM."""
        chosen = self._process()
        if chosen is not None and chosen[1].signals:
            self._hit("told to stop", chosen[0])
            chosen[1].stop()

    def freeze(self) -> None:
        """A process does nothing for a while; to the others it is slow."""
        duration = self._choice.choice((5, 50, 700)) * MILLISECOND
        if self._choice.random() < 0.25:
            self._choice.choice(self._venue.clients).process.is_busy_for(duration)
            self.hits["frozen", "client"] += 1
            return
        chosen = self._process()
        if chosen is not None:
            self._hit("frozen", chosen[0])
            chosen[1].is_busy_for(duration)

    def crash(self) -> None:
        """The power of a machine fails."""
        machine = self._venue.machine(self._choice.choice(self._venue.names))
        lost = [name for name, process in machine.processes.items() if process.alive]
        for name in lost:
            if name in self._venue.names:
                self._hit("machine crashed", name)
        self._venue.crash(machine)

    def lose_tail(self) -> None:
        """The sequencer's machine fails while its disk is behind: what was told of that must come back, or be owned up.

        Gateways may die with it, and members may have lost their connections just before.
        """
        delay = self._choice.randrange(20, 200) * MILLISECOND
        if self._choice.random() < 0.5:
            self._world.later(self._choice.randrange(delay), self._cut_clients)
        self._crash_behind_disk(delay, self._choice.choice(LOST_TOGETHER))

    def lose_reports(self) -> None:
        """The same, while members hear nothing: they ask again for reports that partitioners have yet to bring back."""
        delay = self._choice.randrange(20, 200) * MILLISECOND
        for end in self._ends_of_clients():
            end.stalled_until = self._world.now + delay
        self._world.later(delay, self._cut_clients)
        self._crash_behind_disk(delay, ("partitioner-a", "partitioner-b"))

    def _crash_behind_disk(self, delay_ns: int, others: tuple[str, ...]) -> None:
        self._storage().sync_range_ns = (2 * MILLISECOND, 30 * MILLISECOND)
        self._world.later(delay_ns, self._crash_sequencer, others)

    def _crash_sequencer(self, others: tuple[str, ...]) -> None:
        if self.healed:
            return
        self._storage().sync_range_ns = SYNC_RANGE_NS
        if self._venue.processes["sequencer"].alive:
            self._hit("machine crashed with others", "sequencer")
            self._venue.crash(self._venue.machine("sequencer"))
            self._venue.kill(*others)

    def _ends_of_clients(self) -> list[End]:
        return [end for client in self._venue.clients for end in client.process.ends]

    def _cut_clients(self) -> None:
        for end in self._ends_of_clients():
            self.hits["connection cut", "client"] += 1
            end.cut()

    def strike_in_send(self) -> None:
        """A gateway dies in the midst of what it sends to the sequencer: some streams have it, and others do not.

        Often that is what it has to say of a client that it has just lost.
        """
        name = self._choice.choice(GATEWAYS)
        process = self._venue.processes[name]

        def strike() -> None:
            if not self.healed and process.alive:
                self._hit("killed in a send", name)
                self._venue.kill(name)

        to_sequencer = [end for end in process.ends if end.peer.process.name == "sequencer"]
        to_clients = [end for end in process.ends if end not in to_sequencer]
        has_lost = bool(to_clients) and self._choice.random() < 0.5
        if has_lost:
            self._choice.choice(to_clients).cut()
        for end in to_sequencer:
            end.doom = self._choice.randrange(3 if has_lost else 60), strike

    def reset_numbers(self) -> None:
        """The operator resets a session."""
        client = self._choice.choice(self._venue.clients)
        self.hits["numbers reset", "client"] += 1
        self._venue.reset_numbers(client.name)

    # --- connections

    def isolate(self) -> None:
        """A gateway does not reach the sequencer for a while; its members go elsewhere, and the sequencer may die."""
        name = self._choice.choice(GATEWAYS)
        process = self._venue.processes[name]
        if not process.alive:
            return
        self._hit("isolated", name)
        duration = self._choice.choice((50, 300, 700)) * MILLISECOND
        self._world.network.isolated[name] = self._world.now + duration
        for end in tuple(process.ends):
            end.cut()
        if self._choice.random() < 0.5:
            self._world.later(self._choice.randrange(duration), self._kill_sequencer)

    def _kill_sequencer(self) -> None:
        if not self.healed and self._venue.processes["sequencer"].alive:
            self._hit("killed", "sequencer")
            self._venue.kill("sequencer")

    def cut(self) -> None:
        """A connection breaks, with what was on its way."""
        if self._choice.random() < 0.25:
            client = self._choice.choice(self._venue.clients)
            for end in tuple(client.process.ends):
                self.hits["connection cut", "client"] += 1
                end.cut()
            return
        chosen = self._process()
        if chosen is not None and chosen[1].ends:
            self._hit("connection cut", chosen[0])
            self._choice.choice(list(chosen[1].ends)).cut()

    def stall(self) -> None:
        """A connection brings nothing for a while."""
        chosen = self._process()
        if chosen is not None and chosen[1].ends:
            self._hit("connection stalled", chosen[0])
            end = self._choice.choice(list(chosen[1].ends))
            end.stalled_until = self._world.now + self._choice.choice((5, 50, 500)) * MILLISECOND

    def slow_network(self) -> None:
        """Everything takes long."""
        network = self._world.network
        self.hits["slow", "network"] += 1
        network.slowness = self._choice.choice((10, 100))
        self._world.later(self._choice.randrange(300) * MILLISECOND, lambda: setattr(network, "slowness", 1))

    # --- clocks

    def jump(self) -> None:
        """The clocks of some machines are set: a little or a day, forwards or back."""
        for _ in range(2):
            chosen = self._process()
            if chosen is not None:
                self._set_clock(chosen[0])

    def _set_clock(self, name: str) -> None:
        jump = self._choice.choice((1, 150, 3_000, 90_000, 86_400_000)) * MILLISECOND
        forwards = self._choice.random() < 0.5
        self._hit("clock jumped forwards" if forwards else "clock jumped back", name)
        self._venue.machine(name).clock_error_ns += jump if forwards else -jump

    # --- the sequencer's disk

    def fill_disk(self) -> None:
        """The disk takes a little more, and then nothing."""
        storage = self._storage()
        self.hits["full", "disk"] += 1
        storage.room = self._choice.choice((0, 100, 3_000))
        self._world.later(self._choice.randrange(50, 500) * MILLISECOND, lambda: setattr(storage, "room", PLENTY))

    def fail_sync(self) -> None:
        """The next sync fails, and what it was to make durable may be gone."""
        self.hits["sync failed", "disk"] += 1
        self._storage().failing_syncs = 1

    def slow_disk(self) -> None:
        """Syncs take long, or one takes very long."""
        storage = self._storage()
        stuck = self._choice.random() < 0.5
        self.hits["stuck" if stuck else "slow", "disk"] += 1
        storage.sync_range_ns = (SECOND // 2, SECOND) if stuck else (MILLISECOND, 20 * MILLISECOND)
        duration = 1 if stuck else self._choice.randrange(50, 600)
        self._world.later(duration * MILLISECOND, lambda: setattr(storage, "sync_range_ns", SYNC_RANGE_NS))

    def lose_disk(self) -> None:
        """A machine with a copy of the log gets a new disk: once a run, and only where another copy has all of it."""
        least = 0 if self._venue.settle_level > 1 else 1
        copies = [name for name in self._venue.names if component(name) in ("sequencer", "committer")]
        copies.sort(key=component, reverse=True)
        if self._lost or not copies[least:]:
            return
        self._lost = True
        name = self._choice.choice(copies[least:])
        self._hit("disk lost", name)
        machine = self._venue.machine(name)
        self._venue.crash(machine)
        machine.storage.replace()

    def strike_in_write(self) -> None:
        """The sequencer dies, or its machine does, in the midst of something that it does to its disk."""
        venue = self._venue

        def strike() -> None:
            if self.healed or not venue.processes["sequencer"].alive:
                return
            if power:
                self.hits["machine crashed in a disk operation", "sequencer"] += 1
                venue.crash(venue.machine("sequencer"))
            else:
                self.hits["killed in a disk operation", "sequencer"] += 1
                venue.kill("sequencer")

        power = self._choice.random() < 0.7
        self._storage().doom = self._choice.randrange(12), strike


def _mend(storage: Storage) -> None:
    storage.room = PLENTY
    storage.failing_syncs = 0
    storage.sync_range_ns = SYNC_RANGE_NS
    storage.doom = None


def component(name: str) -> str:
    """`matcher` of `matcher-a`."""
    return name.partition("-")[0]


KINDS: Mapping[str, Callable[[Faults], None]] = {
    kind.__name__: kind
    for kind in (
        Faults.kill, Faults.kill_pair, Faults.flip_bit, Faults.stop, Faults.freeze, Faults.crash, Faults.cut,
        Faults.stall, Faults.slow_network, Faults.jump, Faults.fill_disk, Faults.fail_sync, Faults.slow_disk,
        Faults.lose_disk, Faults.strike_in_write, Faults.strike_in_send, Faults.lose_tail, Faults.lose_reports,
        Faults.isolate, Faults.reset_numbers,
    )
}  # fmt: skip
"""By name, every way in which a run can go wrong."""
