"""Fault injection. Each run draws some kinds of fault and injects them at random times.

A fault that finds a target is counted under (fault, component). Targets are chosen by role, so every fault
applies in every layout, and also hits the roles that share the process.
"""

import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence

from exchange.matching.matcher import Matcher
from exchange.streams.local.storage.log import RESTORING_MARKER
from tests.simulation.disk import AMPLE_BYTES, SYNC_RANGE_NS, Storage
from tests.simulation.flipped_bits import FlippedBits
from tests.simulation.hosting import read_sequencer_status
from tests.simulation.network import Endpoint
from tests.simulation.venue import SimulatedVenue
from tests.simulation.world import MILLISECOND, SECOND, SimulatedProcess

Hits = Counter[tuple[str, str]]
PAIRS = ("matcher:sym-1", "partitioner:sym-2", "clock", "transactor")
"""Roles that can lose both replicas. In the layout `parallel`, the first two leave the other partition running."""
CLEARING_ROLES = ("transactor", "ledger")


class Faults:
    """Injects faults into one venue and later clears them. Uses `kinds`, or a random selection if it is empty."""

    def __init__(self, venue: SimulatedVenue, bits: FlippedBits, kinds: Sequence[str] = ()) -> None:
        self.hits: Hits = Counter()
        self.bits = bits
        self._venue = venue
        self._world = venue.world
        self._rng = venue.world.rng
        self._kinds = kinds or self._rng.sample([*KINDS], self._rng.randrange(2, 9))
        self._is_random = not kinds
        self._components = list(dict.fromkeys(map(component, venue.names)))
        self._sequencer = venue.sequencer
        self._gateways = venue.find("gateway")
        self.healed = False
        self._disk_lost = False

    def begin(self, first: int, last: int) -> None:
        """Schedule faults between the simulated times `first` and `last`."""
        for _ in range(self._rng.randrange(3, 14)):
            self._world.later(self._rng.randrange(first, last) - self._world.now, self._inject)

    def crash_during_settlement(self) -> None:
        """Wait for the ledger to convert positions, then crash it. A run that names its faults has only those."""
        if self.healed or not self._is_random:
            return
        if self._venue.ledger is not None and self._venue.is_converting:
            self._crash_sequencer([name for name in self._venue.find(*CLEARING_ROLES) if self._rng.random() < 0.6])
        else:
            self._world.later(20 * MILLISECOND, self.crash_during_settlement)

    def interrupt_unkill(self, kills_payers: bool, was_active: bool = False) -> None:
        """Wait until a matcher has lifted the venue's kill switch, then kill the command before it can do more.

        With `kills_payers`, no payer runs during the hold, so none records it.
        """
        matchers = [it.decoder for it in self._venue.drivers() if isinstance(it.decoder, Matcher)]
        is_active = bool(matchers) and all(matcher.kill_switches for matcher in matchers)
        if is_active and kills_payers:
            self._venue.kill_payers()
        if was_active and not is_active:
            self.hits["killed", "operator"] += 1
            self._venue.kill_operator()
        else:
            self._world.later(MILLISECOND, self.interrupt_unkill, kills_payers, is_active)

    def _inject(self) -> None:
        if not self.healed:
            KINDS[self._rng.choice(self._kinds)](self)

    def heal(self) -> None:
        """Stop injecting faults and clear the active ones. Restarts of dead processes are already scheduled."""
        self.healed = True
        self._world.network.slowness = 1
        self._world.network.isolated.clear()
        for name in self._gateways:
            for end in self._venue.processes[name].endpoints:
                end.scheduled_fault = None
        for machine in self._venue.machines:
            machine.clock_error_ns = 0
            _clear_disk_faults(machine.storage)
            for how, count in machine.storage.losses.items():
                self.hits[f"unsynced tail {how}", "disk"] += count

    # --- choices

    def _hit(self, fault: str, name: str) -> None:
        self.hits[fault, component(name)] += 1

    def _process(self) -> tuple[str, SimulatedProcess] | None:
        """Pick a process, uniformly by kind but favouring the sequencer. Return None if it is dead."""
        kind = component(self._sequencer) if self._rng.random() < 0.1 else self._rng.choice(self._components)
        name = self._rng.choice([name for name in self._venue.names if component(name) == kind])
        process = self._venue.processes[name]
        return (name, process) if process.alive else None

    def _storage(self) -> Storage:
        return self._venue.machine(self._sequencer).storage

    # --- processes

    def kill(self) -> None:
        """Send SIGKILL to a process."""
        chosen = self._process()
        if chosen is not None:
            self._hit("killed", chosen[0])
            self._venue.kill(chosen[0])

    def kill_pair(self) -> None:
        """Kill both replicas of a decoder, or every process that runs a clock."""
        pair = self._venue.find(self._rng.choice(PAIRS))
        if all(self._venue.processes[name].alive for name in pair):
            self._hit("killed with its replica", pair[0])
            self._venue.kill(*pair)

    def flip_bit(self) -> None:
        """Corrupt a record from the replica that publishes it second."""
        self.hits["bit flipped", "pair"] += 1
        self.bits.due = True

    def stop(self) -> None:
        """Send SIGTERM to a process."""
        chosen = self._process()
        if chosen is not None and chosen[1].signals:
            self._hit("terminated", chosen[0])
            chosen[1].stop()

    def freeze(self) -> None:
        """Suspend a process for a while."""
        duration = self._rng.choice((5, 50, 700)) * MILLISECOND
        if self._rng.random() < 0.25:
            self._rng.choice(self._venue.clients).process.block_for(duration)
            self.hits["frozen", "client"] += 1
            return
        chosen = self._process()
        if chosen is not None:
            self._hit("frozen", chosen[0])
            chosen[1].block_for(duration)

    def crash(self) -> None:
        """Cut the power to a machine."""
        machine = self._venue.machine(self._rng.choice(self._venue.names))
        lost = [name for name, process in machine.processes.items() if process.alive]
        for name in lost:
            if name in self._venue.names:
                self._hit("machine crashed", name)
        self._venue.crash(machine)

    def lose_tail(self) -> None:
        """Crash the sequencer's machine while its disk lags, losing records that readers have already seen.

        Gateways may die at the same time, and members may be disconnected just before.
        """
        delay = self._rng.randrange(20, 200) * MILLISECOND
        if self._rng.random() < 0.5:
            self._world.later(self._rng.randrange(delay), self._cut_clients)
        self._crash_with_slow_disk(delay, self._rng.sample(self._gateways, self._rng.randint(0, len(self._gateways))))

    def lose_reports(self) -> None:
        """Lose the tail while clients are stalled, so that they request reports that are not yet republished."""
        delay = self._rng.randrange(20, 200) * MILLISECOND
        for end in self._client_endpoints():
            end.stalled_until = self._world.now + delay
        self._world.later(delay, self._cut_clients)
        self._crash_with_slow_disk(delay, self._venue.find("partitioner"))

    def lose_transactions(self) -> None:
        """Lose the tail together with some of the clearing processes, which would otherwise republish it."""
        lost = [name for name in self._venue.find(*CLEARING_ROLES) if self._rng.random() < 0.6]
        self._crash_with_slow_disk(self._rng.randrange(20, 200) * MILLISECOND, lost)

    def _crash_with_slow_disk(self, delay_ns: int, others: Sequence[str]) -> None:
        self._storage().sync_range_ns = (2 * MILLISECOND, 30 * MILLISECOND)
        self._world.later(delay_ns, self._crash_sequencer, others)

    def _crash_sequencer(self, others: Sequence[str]) -> None:
        if self.healed:
            return
        self._storage().sync_range_ns = SYNC_RANGE_NS
        if self._venue.processes[self._sequencer].alive:
            self._hit("machine crashed with others", self._sequencer)
            self._venue.crash(self._venue.machine(self._sequencer))
            self._venue.kill(*others)

    def _client_endpoints(self) -> list[Endpoint]:
        return [end for client in self._venue.clients for end in client.process.endpoints]

    def _cut_clients(self) -> None:
        for end in self._client_endpoints():
            self.hits["connection cut", "client"] += 1
            end.cut()

    def kill_during_send(self) -> None:
        """Kill a gateway during a write to the sequencer, so that only some streams receive their records.

        The write is often the one that records a client's disconnect. A gateway beside the sequencer is killed during
        a write to a client instead.
        """
        name = self._rng.choice(self._gateways)
        process = self._venue.processes[name]

        def inject() -> None:
            if not self.healed and process.alive:
                self._hit("killed in a send", name)
                self._venue.kill(name)

        to_sequencer = [end for end in process.endpoints if end.peer.process.name == self._sequencer]
        to_clients = [end.peer for end in self._client_endpoints() if end.peer.process is process]
        drops_client = bool(to_clients) and self._rng.random() < 0.5
        if drops_client:
            self._rng.choice(to_clients).cut()
        for end in to_clients if name == self._sequencer else to_sequencer:
            end.scheduled_fault = self._rng.randrange(3 if drops_client else 60), inject

    def reset_numbers(self) -> None:
        """Reset a session's sequence numbers as the operator."""
        client = self._rng.choice(self._venue.clients)
        self.hits["sequence numbers reset", "client"] += 1
        self._venue.reset_numbers(client.name)

    def enter_safe_mode(self) -> None:
        """Enter safe mode as the operator, and leave it a little later."""
        self.hits["safe mode", "operator"] += 1
        self._venue.set_safe_mode(True)
        self._world.later(self._rng.randrange(20, 300) * MILLISECOND, self._venue.set_safe_mode, False)

    # --- connections

    def isolate(self) -> None:
        """Cut a gateway off from the sequencer for a while. Its members fail over, and the sequencer may be killed."""
        name = self._rng.choice(self._gateways)
        process = self._venue.processes[name]
        if not process.alive or name == self._sequencer:
            return
        self._hit("isolated", name)
        duration = self._rng.choice((50, 300, 700)) * MILLISECOND
        self._world.network.isolated[name] = self._world.now + duration
        for end in tuple(process.endpoints):
            end.cut()
        if self._rng.random() < 0.5:
            self._world.later(self._rng.randrange(duration), self._kill_sequencer)

    def _kill_sequencer(self) -> None:
        if not self.healed and self._venue.processes[self._sequencer].alive:
            self._hit("killed", self._sequencer)
            self._venue.kill(self._sequencer)

    def cut(self) -> None:
        """Break a connection and drop the data in flight."""
        if self._rng.random() < 0.25:
            client = self._rng.choice(self._venue.clients)
            for end in tuple(client.process.endpoints):
                self.hits["connection cut", "client"] += 1
                end.cut()
            return
        chosen = self._process()
        if chosen is not None and chosen[1].endpoints:
            self._hit("connection cut", chosen[0])
            self._rng.choice(list(chosen[1].endpoints)).cut()

    def stall(self) -> None:
        """Suspend delivery on a connection for a while."""
        chosen = self._process()
        if chosen is not None and chosen[1].endpoints:
            self._hit("connection stalled", chosen[0])
            end = self._rng.choice(list(chosen[1].endpoints))
            end.stalled_until = self._world.now + self._rng.choice((5, 50, 500)) * MILLISECOND

    def slow_network(self) -> None:
        """Increase all network delays for a while."""
        network = self._world.network
        self.hits["slow", "network"] += 1
        network.slowness = self._rng.choice((10, 100))
        self._world.later(self._rng.randrange(300) * MILLISECOND, lambda: setattr(network, "slowness", 1))

    # --- clocks

    def jump(self) -> None:
        """Step the clocks of some machines forwards or back, by up to a day."""
        for _ in range(2):
            chosen = self._process()
            if chosen is not None:
                self._set_clock(chosen[0])

    def _set_clock(self, name: str) -> None:
        jump = self._rng.choice((1, 150, 3_000, 90_000, 86_400_000)) * MILLISECOND
        forwards = self._rng.random() < 0.5
        self._hit("clock jumped forwards" if forwards else "clock jumped back", name)
        self._venue.machine(name).clock_error_ns += jump if forwards else -jump

    # --- the sequencer's disk

    def fill_disk(self) -> None:
        """Leave little or no free space on the disk for a while."""
        storage = self._storage()
        self.hits["full", "disk"] += 1
        storage.room = self._rng.choice((0, 100, 3_000))
        self._world.later(self._rng.randrange(50, 500) * MILLISECOND, lambda: setattr(storage, "room", AMPLE_BYTES))

    def fail_sync(self) -> None:
        """Fail the next sync, which may lose the data that it covers."""
        self.hits["sync failed", "disk"] += 1
        self._storage().failing_syncs = 1

    def slow_disk(self) -> None:
        """Make syncs slow for a while, or make one sync very slow."""
        storage = self._storage()
        stuck = self._rng.random() < 0.5
        self.hits["stuck" if stuck else "slow", "disk"] += 1
        storage.sync_range_ns = (SECOND // 2, SECOND) if stuck else (MILLISECOND, 20 * MILLISECOND)
        duration = 1 if stuck else self._rng.randrange(50, 600)
        self._world.later(duration * MILLISECOND, lambda: setattr(storage, "sync_range_ns", SYNC_RANGE_NS))

    def lose_disk(self) -> None:
        """Replace the disk under one log, at most once per run and only if another log has all durable records.

        Just after the first start, the committers are still filling their copies. A sequencer that loses its disk then
        cannot trust them, and rightly waits for the operator to accept a loss.
        """
        least = 0 if self._venue.settle_level > 1 else 1
        log_hosts = [self._sequencer, *self._venue.find("committer")]
        if self._disk_lost or not log_hosts[least:]:
            return
        name = self._rng.choice(log_hosts[least:])
        copies = [self._venue.machine(committer).storage for committer in log_hosts[1:]]
        if name == self._sequencer and not all(map(_has_complete_log, copies)):
            return
        self._disk_lost = True
        self._hit("disk lost", name)
        machine = self._venue.machine(name)
        self._venue.crash(machine)
        machine.storage.replace()

    def roll_back_disk(self) -> None:
        """Put the sequencer's disk back to a snapshot of the same run, if every committer has all durable records."""
        venue, storage = self._venue, self._storage()
        process, snapshot = venue.processes[self._sequencer], storage.take_snapshot()
        is_fully_replicated = venue.settle_level == 1 + len(venue.find("committer")) > 1
        if not is_fully_replicated or read_sequencer_status(process) is None:
            return

        def roll_back() -> None:
            copies = [venue.machine(committer).storage for committer in venue.find("committer")]
            if process.alive and not self.healed and not self._disk_lost and all(map(_has_complete_log, copies)):
                self._disk_lost = True
                self._hit("disk rolled back", self._sequencer)
                venue.crash(venue.machine(self._sequencer))
                storage.replace(snapshot)

        self._world.later(self._rng.randrange(20, 500) * MILLISECOND, roll_back)

    def kill_during_disk_io(self) -> None:
        """Kill the sequencer or crash its machine during a disk operation."""
        venue = self._venue

        def inject() -> None:
            if self.healed or not venue.processes[self._sequencer].alive:
                return
            if power_fails:
                self._hit("machine crashed in a disk operation", self._sequencer)
                venue.crash(venue.machine(self._sequencer))
            else:
                self._hit("killed in a disk operation", self._sequencer)
                venue.kill(self._sequencer)

        power_fails = self._rng.random() < 0.7
        self._storage().scheduled_fault = self._rng.randrange(12), inject


def _has_complete_log(storage: Storage) -> bool:
    has_records = any(path.match("segment-*") and file.synced for path, file in storage.names.items())
    is_filling = any(path.name == RESTORING_MARKER for path in storage.names)
    return has_records and not is_filling


def _clear_disk_faults(storage: Storage) -> None:
    storage.room = AMPLE_BYTES
    storage.failing_syncs = 0
    storage.sync_range_ns = SYNC_RANGE_NS
    storage.scheduled_fault = None


def component(name: str) -> str:
    """Return the kind of a process: `matcher` for `matcher-a` and `matcher-1-a`."""
    return re.sub("(-.)+$", "", name)


KINDS: Mapping[str, Callable[[Faults], None]] = {
    kind.__name__: kind
    for kind in (
        Faults.kill, Faults.kill_pair, Faults.flip_bit, Faults.stop, Faults.freeze, Faults.crash, Faults.cut,
        Faults.stall, Faults.slow_network, Faults.jump, Faults.fill_disk, Faults.fail_sync, Faults.slow_disk,
        Faults.lose_disk, Faults.kill_during_disk_io, Faults.kill_during_send, Faults.lose_tail, Faults.lose_reports,
        Faults.isolate, Faults.reset_numbers, Faults.lose_transactions, Faults.enter_safe_mode, Faults.roll_back_disk,
    )
}  # fmt: skip
"""All faults, by name."""
