"""Sends a fixed program of orders to a simulated venue: `python simulated_orders.py LAYOUT lone|batched ROUNDS`.

bench/instructions.py runs this file under valgrind, with the product and the simulator of any commit since 1.1.0. So it
imports nothing from `bench`. After the warm-up it prints the number of orders to come, and waits for a line of input.

Three things make the count of instructions repeat. Time is simulated, so timers do not run on while valgrind is slow.
Every delay has the middle of its range. And only the venue's processes are counted, not the clients or the checkers:
their callbacks are called through ctypes, and valgrind counts only inside libffi's `ffi_call`.
"""

import ctypes
import gc
import os
import sys
from collections import Counter
from collections.abc import Collection, Sequence
from functools import partial
from random import Random
from typing import TypeVar

from ordinal.config.process_plan import OBSERVER
from tests.simulation import hosting
from tests.simulation import venue as simulated
from tests.simulation.members import Member
from tests.simulation.simulation import captured_log
from tests.simulation.world import MILLISECOND, SECOND, Call, SimulatedProcess, World

_TERMS = b"55=ALFA|60=20260105-09:00:00|40=2|"
_REQUESTS = (
    (b"D", b"11=%(id)b-A|54=1|38=10|44=9.90|" + _TERMS),
    (b"D", b"11=%(id)b-B|54=2|38=10|44=10.10|" + _TERMS),
    (b"D", b"11=%(id)b-C|54=1|38=10|44=9.80|" + _TERMS),
    (b"D", b"11=%(id)b-D|54=2|38=10|44=10.20|" + _TERMS),
    (b"G", b"11=%(id)b-E|41=%(id)b-A|54=1|38=10|44=9.95|" + _TERMS),
    (b"D", b"11=%(id)b-F|54=2|38=10|44=9.95|" + _TERMS),
    (b"D", b"11=%(id)b-G|54=1|38=10|44=10.10|59=3|" + _TERMS),
    (b"F", b"11=%(id)b-H|41=%(id)b-C|54=1|55=ALFA|60=20260105-09:00:00|"),
)
"""One round: four orders that rest, a replace, two orders that trade, and a cancel. Each counts as one order."""
_EXEC_TYPES = {b"0": 6, b"5": 1, b"F": 4, b"4": 1}
"""The reports of a round."""
_BATCH_SIZES = {"lone": 1, "batched": 40}
_INTERVAL_NS, _DRAIN_NS = 10 * MILLISECOND, 200 * MILLISECOND
_WARM_UP_ROUNDS = 50
"""Python specializes the code that it has run a few times."""

_Choice = TypeVar("_Choice")
_call_counted = ctypes.PYFUNCTYPE(ctypes.py_object, ctypes.py_object)(("PyObject_CallNoArgs", ctypes.pythonapi))


class _NoChance(Random):
    """Replaces the simulator's generator. With a seed, one more draw would change all later delays and batches."""

    def random(self) -> float:
        return 0.5

    def randrange(self, start: int, stop: int = 0) -> int:
        return (start + stop) // 2

    def choice(self, choices: Sequence[_Choice]) -> _Choice:
        return choices[0]


class _CountedWorld(World):
    counted: Collection[str] = ()
    """The names of the processes whose work is counted."""

    def _run_one(self, process: SimulatedProcess, call: Call) -> None:
        run = partial(super()._run_one, process, call)
        if process.name in self.counted:
            _call_counted(run)
        else:
            run()


def _send_rounds(world: World, member: Member, rounds: range, batch_size: int) -> None:
    """Send a batch in each interval, and verify the reports."""
    requests = [(msg_type, body % {b"id": b"%d" % number}) for number in rounds for msg_type, body in _REQUESTS]

    def send_batch(first: int) -> None:
        for msg_type, body in requests[first : first + batch_size]:
            member._send(msg_type, body.replace(b"|", b"\x01"))
        member._write()

    for first in range(0, len(requests), batch_size):
        world.call_at(world.now, member.process, send_batch, first)
        world.run(world.now + _INTERVAL_NS)
    world.run(world.now + _DRAIN_NS)
    received = Counter(dict(report)[b"150"] for report in member.received_reports)
    if world.crashes or received != {exec_type: count * rounds.stop for exec_type, count in _EXEC_TYPES.items()}:
        raise SystemExit(f"wrong reports after {rounds.stop} rounds: {received}, {world.escaped or world.crashes}")


def main() -> None:
    """Run the program on the demo venue, with its default limits and without a schedule."""
    layout, batch_size, rounds = sys.argv[1], _BATCH_SIZES[sys.argv[2]], int(sys.argv[3])
    gc.disable()
    hosting.TINY_WINDOW = None
    simulated._limits = lambda _: {}
    simulated.draw_schedule = lambda _: None
    simulated.draw_terms = lambda _, venue: venue
    world = _CountedWorld(seed=1)
    world.rng = _NoChance(1)
    with hosting.hosted(world, ()), captured_log(world, []):
        venue = simulated.SimulatedVenue(world, layout)
        for client in (*venue.clients, *venue.ledger_users):
            client.quiet = True
        venue.open()
        world.run(3 * SECOND)
        (member,) = (each for each in venue.members if each.name == "ACME-1")
        _send_rounds(world, member, range(_WARM_UP_ROUNDS), batch_size)
        print(rounds * len(_REQUESTS), flush=True)
        input()
        world.counted = set(venue.names) - {OBSERVER}
        _send_rounds(world, member, range(_WARM_UP_ROUNDS, _WARM_UP_ROUNDS + rounds), batch_size)
        os._exit(0)  # the simulated processes are still running


if __name__ == "__main__":
    main()
