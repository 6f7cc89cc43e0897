"""Sends a fixed program of orders to a simulated venue.

    python simulated_orders.py LAYOUT lone|batched ROUNDS COUNTED TERMS

COUNTED is `matcher` or `transactor` for the replica `a` of that decoder, or empty for all processes. TERMS is empty for
the bare venue. For the real venue, it is a JSON array of the keys for each instrument and those for each participant.

bench/instructions.py runs this file under valgrind, with the product and the simulator of any commit since 1.1.0. So it
imports nothing from `bench`. After the warm-up it prints the number of orders to come, and waits for a line of input.

Three things make the count of instructions repeat. Time is simulated, so timers do not run on while valgrind is slow.
Every delay has the middle of its range. And only the venue's processes are counted, not the clients or the checkers:
their callbacks are called through ctypes, and valgrind counts only inside libffi's `ffi_call`.
"""

import ctypes
import gc
import json
import os
import re
import sys
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial
from importlib.util import find_spec
from random import Random

from msgspec import structs

from ordinal.config.process_plan import OBSERVER
from ordinal.config.venue import Venue
from tests.simulation import hosting, ledger_clients
from tests.simulation import venue as simulated
from tests.simulation.members import Member
from tests.simulation.simulation import captured_log
from tests.simulation.world import MILLISECOND, SECOND, Call, SimulatedProcess, World

if find_spec("ordinal.exchange"):  # releases 1.x have the core inside the package `ordinal`
    from ordinal.exchange.ledger.transactor.transactor import Transactor
    from ordinal.exchange.matching.matcher import Matcher
    from ordinal.exchange.records.ledger.trades import TradeExecuted
    from ordinal.exchange.records.ledger.transactions import decode_transaction
else:
    from exchange.ledger.transactor.transactor import Transactor
    from exchange.matching.matcher import Matcher
    from exchange.records.ledger.trades import TradeExecuted
    from exchange.records.ledger.transactions import decode_transaction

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
_TRADING_REQUESTS = slice(5, 7)
_EXEC_TYPES = {b"0": 6, b"5": 1, b"F": 4, b"4": 1}
"""The reports of a round."""
_BATCH_SIZES = {"lone": 1, "batched": 40}
_INTERVAL_NS, _DRAIN_NS = 10 * MILLISECOND, 200 * MILLISECOND
_FIRST_INTERVAL_NS = 500 * MILLISECOND
"""In the real venue's first round, each order may have to wait for a budget."""
_WARM_UP_ROUNDS = 50
"""Python specializes the code that it has run a few times."""

_call_counted = ctypes.PYFUNCTYPE(ctypes.py_object, ctypes.py_object)(("PyObject_CallNoArgs", ctypes.pythonapi))


class _NoChance(Random):
    """Replaces the simulator's generator. With a seed, one more draw would change all later delays and batches."""

    def random(self) -> float:
        return 0.5

    def randrange(self, start: int, stop: int = 0) -> int:
        return (start + stop) // 2

    def choice[Choice](self, choices: Sequence[Choice]) -> Choice:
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


class _Program:
    """Sends rounds of requests.

    In the bare venue, one member sends them all. In the real venue, a second one sends the orders that trade, half an
    interval later, and three more decimal places give each trade a fraction of a cent.
    """

    def __init__(self, world: World, venue: simulated.SimulatedVenue, is_real: bool) -> None:
        self._world, self._venue, self._is_real = world, venue, is_real
        members = {each.name: each for each in venue.members}
        self._maker, self._taker = members["ACME-1"], members["BOLT-1"]

    def send(self, rounds: range, batch_size: int, interval_ns: int = _INTERVAL_NS) -> None:
        """Send a batch in each interval. Verify the reports, and that all trades are booked."""
        world, requests = self._world, [request for number in rounds for request in self._build_round(number)]
        for first in range(0, len(requests), batch_size):
            batch = requests[first : first + batch_size]
            for member, delay_ns in ((self._maker, 0), (self._taker, interval_ns // 2)):
                if messages := [(msg_type, body) for sender, msg_type, body in batch if sender is member]:
                    world.call_at(world.now + delay_ns, member.process, _send_messages, member, messages)
            world.run(world.now + interval_ns)
        world.run(world.now + _DRAIN_NS)
        self._verify(rounds.stop)

    def _build_round(self, number: int) -> Iterator[tuple[Member, bytes, bytes]]:
        for msg_type, template in _REQUESTS:
            member, body = self._maker, template % {b"id": b"%d" % number}
            if self._is_real:
                member = self._taker if (msg_type, template) in _REQUESTS[_TRADING_REQUESTS] else self._maker
                body = re.sub(rb"\|44=[0-9.]+", rb"\g<0>013", body)
            yield member, msg_type, body.replace(b"|", b"\x01")

    def _verify(self, rounds: int) -> None:
        world, reports = self._world, (*self._maker.received_reports, *self._taker.received_reports)
        received = Counter(dict(report)[b"150"] for report in reports)
        if world.crashes or received != {exec_type: count * rounds for exec_type, count in _EXEC_TYPES.items()}:
            raise SystemExit(f"wrong reports after {rounds} rounds: {received}, {world.escaped or world.crashes}")
        attributes = vars(self._venue)  # the simulator of releases 1.x calls the durable records `settled`
        records = attributes["durable" if "durable" in attributes else "settled"]["clearing"].values()
        payloads = (payload for stream, _, _, payload in records if stream == "transactions")
        booked = sum(isinstance(decode_transaction(payload).operation, TradeExecuted) for payload in payloads)
        if 2 * booked != received[b"F"]:
            raise SystemExit(f"after {rounds} rounds, {booked} trades are booked for {received[b'F']} fills")


def _send_messages(member: Member, messages: list[tuple[bytes, bytes]]) -> None:
    for msg_type, body in messages:
        member._send(msg_type, body)
    member._write()


def _add_terms(venue: Venue, terms: str) -> Venue:
    """Return the venue with the keys of TERMS. Only ALFA is traded."""
    if not terms:
        return venue
    instrument, participant = json.loads(terms)
    participant["opening_balances"] = {asset: participant["opening_balances"][asset] for asset in ("USD", "ALFA")}
    return replace(
        venue,
        instruments=tuple(structs.replace(it, **instrument) if it.symbol == "ALFA" else it for it in venue.instruments),
        participants=tuple(structs.replace(it, **participant) for it in venue.participants),
    )


def _count_decoder(world: World, kind: str) -> None:
    """Count what the replica `a` of a decoder does with its records, without its process's other work."""
    decoder = {"matcher": Matcher, "transactor": Transactor}[kind]
    apply = decoder.apply

    def apply_counted(*arguments: object) -> object:
        is_counted = world.running is not None and world.running.name.endswith("-a")
        return _call_counted(partial(apply, *arguments)) if is_counted else apply(*arguments)

    decoder.apply = apply_counted


def main() -> None:
    """Run the program on the demo venue, with its default limits and without a schedule."""
    layout, pace, count, counted, terms = sys.argv[1:]
    batch_size, rounds = _BATCH_SIZES[pace], int(count)
    gc.disable()
    hosting.TINY_WINDOW = None
    simulated._limits = lambda _: {}
    simulated.draw_schedule = lambda _: None
    ledger_clients.EXAMPLES.clear()  # a fee function would charge each trade
    simulated.draw_terms = lambda _, venue: _add_terms(venue, terms)
    world = _CountedWorld(seed=1)
    world.rng = _NoChance(1)
    with hosting.hosted(world, ()), captured_log(world, []):
        venue = simulated.SimulatedVenue(world, layout)
        for client in (*venue.clients, *venue.ledger_users):
            client.quiet = True
        venue.open()
        world.run(3 * SECOND)
        program, slow_rounds = _Program(world, venue, is_real=bool(terms)), 1 if terms else 0
        if slow_rounds:
            program.send(range(slow_rounds), 1, _FIRST_INTERVAL_NS)
        program.send(range(slow_rounds, _WARM_UP_ROUNDS), batch_size)
        print(rounds * len(_REQUESTS), flush=True)
        input()
        if counted:
            _count_decoder(world, counted)
        else:
            world.counted = set(venue.names) - {OBSERVER}
        program.send(range(_WARM_UP_ROUNDS, _WARM_UP_ROUNDS + rounds), batch_size)
        os._exit(0)  # the simulated processes are still running


if __name__ == "__main__":
    main()
