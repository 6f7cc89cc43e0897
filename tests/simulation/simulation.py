"""One seed, one run: break everything, heal everything, demand every answer, and then look at what was written.

The seed decides all of it. Whoever fails prints the command that runs it again.
"""

import gc
import sys
import warnings
from collections import Counter
from collections.abc import Iterator, MutableMapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from exchange.streams.local.protocol.block import DamagedBlockError
from exchange.streams.local.storage.log_reader import LogReader, load_log, log_directory
from exchange.streams.log_error import LogError
from exchange.telemetry.log import structlog
from tests.simulation.checkers import (
    books,
    causes,
    checkpoints,
    consequences,
    derivation,
    mass_requests,
    positions,
    replicas,
    reports,
    requests,
)
from tests.simulation.checkers import drop_copies as copies
from tests.simulation.checkers.evidence import Evidence, read_evidence
from tests.simulation.faults import Faults, Hits
from tests.simulation.flipped_bits import FlippedBits
from tests.simulation.hosting import DATA, hosted
from tests.simulation.mutations import FAULTS_THAT_TELL, MUTATIONS
from tests.simulation.venue import SimulatedVenue
from tests.simulation.world import MILLISECOND, SECOND, World

CHAOS_NS = 1_500 * MILLISECOND
TRADING_AFTER_NS = 100 * MILLISECOND
LONGEST_FAULT_NS = 750 * MILLISECOND
"""What was frozen or stalled when everything was healed goes on by then."""
LAST_TICK_NS = 50 * MILLISECOND
PATIENCE_NS = 20 * SECOND
"""Simulated time in which a healed venue must have answered everything."""


CHECKERS = (
    positions,
    causes,
    derivation,
    consequences,
    requests,
    reports,
    mass_requests,
    copies,
    checkpoints,
    replicas,
    books,
)


class DeathError(AssertionError):
    """A process ended by an error of its own, which nothing that happens to it may bring about."""


class NoProgressError(AssertionError):
    """A healed venue did not do in time what it must."""


@dataclass
class Outcome:
    """How a run went: `failure` is what a checker, or the product itself, found wrong."""

    seed: int
    failure: str | None = None
    hits: Hits = field(default_factory=Counter)
    steps: int = 0
    requests: int = 0
    log: list[str] = field(default_factory=list)


def simulate(seed: int, mutation: str | None = None, faults: Sequence[str] = ()) -> Outcome:
    """Run one seed to its end, or to the first thing that is wrong; `mutation` names a rule to break.

    `faults` names what goes wrong; else the rule that is broken says it, or the seed draws it.
    """
    with _garbage_kept():
        return _simulate(seed, mutation, faults or FAULTS_THAT_TELL.get(mutation or "", ()))


def _simulate(seed: int, mutation: str | None, kinds: Sequence[str]) -> Outcome:
    world = World(seed)
    outcome = Outcome(seed)
    bits = FlippedBits(world)
    broken = () if mutation is None else MUTATIONS[mutation](world)
    with hosted(world, (*bits.replacements(), *broken)), _logged(world, outcome.log):
        venue = SimulatedVenue(world)
        faults = Faults(venue, bits, kinds)
        try:
            _run(venue, faults)
        except (AssertionError, LogError, DamagedBlockError) as error:
            outcome.failure = "\n".join([f"{type(error).__name__}: {error}", *getattr(error, "__notes__", ())])
        outcome.hits, outcome.steps = faults.hits, world.steps
        outcome.requests = sum(member.requests for member in venue.members)
    return outcome


def _run(venue: SimulatedVenue, faults: Faults) -> None:
    world = venue.world
    venue.open()
    faults.begin(venue.world.choice.choice((0, 200 * MILLISECOND)), CHAOS_NS)
    _pass(venue, CHAOS_NS)
    faults.heal()
    _pass(venue, world.now + TRADING_AFTER_NS)
    for client in venue.clients:
        client.quiet = True
    _pass(venue, CHAOS_NS + LONGEST_FAULT_NS)
    _until(venue, "every member has every answer", lambda: all(client.is_content for client in venue.clients))
    venue.end("clock-a", "clock-b")
    _pass(venue, world.now + LAST_TICK_NS)
    _until(venue, "every decoder has read everything", venue.is_caught_up)
    beacons = [copy.beacons for copy in venue.copies]
    _until(venue, "there are beacons", lambda: all(map(int.__lt__, beacons, (copy.beacons for copy in venue.copies))))
    venue.end("sequencer")
    _until(venue, "the sequencer has stopped", lambda: not venue.processes["sequencer"].alive)
    assert not faults.bits.unnoticed, f"nobody has noticed that copies differ: {faults.bits.unnoticed}"
    evidence = _evidence(venue)
    for checker in CHECKERS:
        checker.check(evidence)


def _evidence(venue: SimulatedVenue) -> Evidence:
    log = LogReader(load_log(log_directory(DATA), venue.log_disk()))
    return read_evidence(
        log,
        settled=venue.settled,
        decoders=[(driver.partition, driver.status()["position"], driver.decoder) for driver in venue.drivers()],
        members=venue.members,
        copies=venue.copies,
    )


def _pass(venue: SimulatedVenue, until: int) -> None:
    venue.world.run(until)
    if venue.world.escaped is not None:
        raise AssertionError(repr(venue.world.escaped)) from venue.world.escaped
    for name, error in venue.deaths:
        raise DeathError(f"{name}: {error!r}") from error


def _until(venue: SimulatedVenue, what: str, reached: Any) -> None:
    deadline = venue.world.now + PATIENCE_NS
    while not reached():
        if venue.world.now >= deadline:
            raise NoProgressError(f"not in {PATIENCE_NS // SECOND} s: {what}; {venue.state()}")
        _pass(venue, venue.world.now + 20 * MILLISECOND)


@contextmanager
def _logged(world: World, lines: list[str]) -> Iterator[None]:
    """What the product logs from warnings on, with simulated times."""

    def note(_: object, method: str, event: MutableMapping[str, Any]) -> None:
        process = world.running.name if world.running else ""
        values = " ".join(f"{name}={value}" for name, value in event.items() if name != "event")
        lines.append(f"{world.now / SECOND:9.6f} {process:14} {method} {event['event']} {values}")
        raise structlog.DropEvent

    wrapper = structlog.make_filtering_bound_logger("info")
    structlog.configure(processors=[note], wrapper_class=wrapper, cache_logger_on_first_use=False)
    yield


@contextmanager
def _garbage_kept() -> Iterator[None]:
    """Processes that were killed leave coroutines that never end: they are swept up behind the run, and say nothing."""

    def drop(*_: object) -> None:
        raise structlog.DropEvent

    gc.disable()
    gc.freeze()  # what was there before the run is not looked at when it is swept up
    hook = sys.unraisablehook
    try:
        yield
    finally:
        sys.unraisablehook = lambda _: None
        structlog.configure(processors=[drop])
        with warnings.catch_warnings(action="ignore"):
            gc.collect()  # ends coroutines, some of which wait once more
            gc.collect()
        structlog.reset_defaults()
        sys.unraisablehook = hook
        gc.unfreeze()
        gc.enable()
