"""One simulation run: inject faults, clear them, wait for every response, then check the log.

The seed determines the whole run, so every failure can be reproduced.
"""

import gc
import sys
import warnings
from collections import Counter
from collections.abc import Iterator, MutableMapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from exchange.streams.api import LogError
from exchange.streams.local.protocol.block import DamagedBlockError
from exchange.streams.local.storage.log_reader import LogReader, load_log, log_directory
from exchange.telemetry.log import structlog
from tests.kit.configs import ALL_LAYOUTS
from tests.simulation.checkers import (
    balances,
    books,
    budgets,
    causes,
    checkpoints,
    close_outs,
    collateral,
    consequences,
    credit_lines,
    derivation,
    drop_copies,
    fees,
    market_data,
    mass_requests,
    order_costs,
    overdrafts,
    positions,
    replicas,
    reports,
    requests,
    results,
    submissions,
    takings,
    trades,
)
from tests.simulation.checkers.evidence import Evidence, read_evidence
from tests.simulation.checkers.invariants import InvariantWatch
from tests.simulation.events import name_events
from tests.simulation.faults import Faults, Hits
from tests.simulation.flipped_bits import FlippedBits
from tests.simulation.hosting import CONTRACT, DATA, hosted
from tests.simulation.mutations import EXPOSING_FAULTS, MUTATIONS
from tests.simulation.venue import SimulatedVenue
from tests.simulation.world import MILLISECOND, SECOND, World

CHAOS_NS = 1_500 * MILLISECOND
MARKET_COMMANDS = (0, 5, 15)
"""Alternative numbers of times in a run that the operator changes phases or amends trades."""
TERM_CHANGES = (0, 4, 10)
"""The same for changes of fees and credit."""
ANNOUNCEMENTS = (0, 0, 1, 2)
"""The same for announcements of a result before its settlement."""
TIMED_PAYMENT_PROBABILITY, SETTLEMENT_PROBABILITY = 0.3, 0.35
"""The shares of the runs with interventions in which a monitor is to pay the contract, and the operator."""
CLOSE_OUTS = (0, 20)
"""The same for attempts to close out a member, after one has lost its credit lines."""
TRADING_AFTER_NS = 100 * MILLISECOND
LONGEST_FAULT_NS = 750 * MILLISECOND
"""All freezes and stalls end within this time after the faults are cleared."""
LAST_TICK_NS = 50 * MILLISECOND
RECOVERY_TIMEOUT_NS = 20 * SECOND
"""Simulated time that the venue has for each recovery step after the faults are cleared."""


CHECKERS = (
    positions,
    causes,
    submissions,
    results,
    close_outs,
    collateral,
    takings,
    overdrafts,
    fees,
    order_costs,
    balances,
    credit_lines,
    budgets,
    derivation,
    consequences,
    requests,
    reports,
    mass_requests,
    drop_copies,
    checkpoints,
    replicas,
    trades,
    books,
    market_data,
)


class ProcessCrashError(AssertionError):
    """A service or a replica failed with an unexpected exception, which no fault may cause."""


class NoProgressError(AssertionError):
    """The venue did not recover in time after the faults were cleared."""


@dataclass
class SeedResult:
    """The result of a run. `failure` describes the error found by a checker or by the product itself."""

    seed: int
    layout: str
    failure: str | None = None
    hits: Hits = field(default_factory=Counter)
    steps: int = 0
    requests: int = 0
    accepted: Counter[str] = field(default_factory=Counter)
    """The ledger's accepted transactions, by operation."""
    events: Counter[str] = field(default_factory=Counter)
    """The trades and the other events of interest, by name."""
    log: list[str] = field(default_factory=list)


def simulate(
    seed: int, mutation: str | None = None, faults: Sequence[str] = (), layout: str | None = None
) -> SeedResult:
    """Run one seed to completion or to its first failure, optionally with a mutation.

    `faults` names the faults to inject. The default is the mutation's exposing faults, or a random selection.
    Without a `layout`, consecutive seeds take the layouts in turn.
    """
    with deferred_gc():
        kinds = faults or EXPOSING_FAULTS.get(mutation or "", ())
        return _simulate(seed, layout or ALL_LAYOUTS[seed % len(ALL_LAYOUTS)], mutation, kinds)


def _simulate(seed: int, layout: str, mutation: str | None, kinds: Sequence[str]) -> SeedResult:
    world = World(seed)
    outcome = SeedResult(seed, layout)
    bits, invariants = FlippedBits(world), InvariantWatch()
    patches = () if mutation is None else MUTATIONS[mutation](world)
    with hosted(world, (*bits.replacements(), *invariants.replacements(), *patches)), captured_log(world, outcome.log):
        venue = SimulatedVenue(world, layout)
        faults = Faults(venue, bits, kinds)
        try:
            evidence = _run(venue, faults)
            outcome.accepted.update(type(each.operation).__name__ for each in evidence.transactions if not each.status)
            for checker in CHECKERS:
                checker.check(evidence)
            invariants.check(evidence)
            outcome.events.update(name_events(evidence))
        except (AssertionError, LogError, DamagedBlockError) as error:
            outcome.failure = "\n".join([f"{type(error).__name__}: {error}", *getattr(error, "__notes__", ())])
        outcome.hits, outcome.steps = faults.hits, world.steps
        outcome.requests = sum(member.requests for member in venue.members)
    return outcome


def _run(venue: SimulatedVenue, faults: Faults) -> Evidence:
    world = venue.world
    venue.open()
    faults.begin(venue.world.rng.choice((0, 200 * MILLISECOND)), CHAOS_NS)
    _schedule_operator(venue, faults)
    _advance(venue, CHAOS_NS)
    faults.heal()
    _advance(venue, world.now + TRADING_AFTER_NS)
    clients = *venue.clients, *venue.ledger_users
    for client in clients:
        client.quiet = True
    _advance(venue, CHAOS_NS + LONGEST_FAULT_NS)
    _run_until(venue, "the operator has finished", lambda: venue.is_operator_idle)
    if venue.payers:
        venue.queue(venue.desk.wait_for_payment)
        _run_until(venue, "every result that is due is paid", lambda: venue.is_operator_idle)
        venue.kill_payers()
        venue.payers.clear()
    _run_until(venue, "every client has every answer", lambda: all(client.is_idle for client in clients))
    _stop_clocks(venue)
    while venue.is_converting:  # which takes clock ticks
        world.are_clocks_stopped = False
        _run_until(venue, "every position is converted", lambda: not venue.is_converting)
        _stop_clocks(venue)
    feed_heartbeats = [copy.feed_heartbeats for copy in venue.drop_copies]
    _run_until(
        venue,
        "a new feed heartbeat on every drop copy",
        lambda: all(
            map(int.__lt__, feed_heartbeats, (copy.feed_heartbeats for copy in venue.drop_copies), strict=True)
        ),
    )
    # A reset of sequence numbers can take effect this late, and its client then needs time to log on again.
    _run_until(venue, "every client is in sync again", venue.is_caught_up)
    assert not faults.bits.undetected, f"undetected replica mismatch: {faults.bits.undetected}"
    return _collect_evidence(venue)


def _schedule_operator(venue: SimulatedVenue, faults: Faults) -> None:
    world, rng = venue.world, venue.world.rng
    for _ in range(rng.choice(MARKET_COMMANDS)):
        world.later(rng.randrange(CHAOS_NS), venue.command_market)
    if not venue.intervenes:
        return
    for _ in range(rng.choice(TERM_CHANGES)):
        world.later(rng.randrange(CHAOS_NS // 3, CHAOS_NS + TRADING_AFTER_NS), venue.change_terms)
    if attempts := rng.choice(CLOSE_OUTS):
        overdrawn_at = rng.randrange(CHAOS_NS // 3, CHAOS_NS - 200 * MILLISECOND)
        world.later(overdrawn_at, venue.drop_credit_lines)
        for _ in range(attempts):
            world.later(rng.randrange(overdrawn_at, CHAOS_NS + TRADING_AFTER_NS), venue.close_out)
    ending = rng.random()
    if ending < TIMED_PAYMENT_PROBABILITY:
        _schedule_timed_payment(venue, faults)
    elif ending < TIMED_PAYMENT_PROBABILITY + SETTLEMENT_PROBABILITY:
        settles_at = rng.randrange(CHAOS_NS // 2, CHAOS_NS - 200 * MILLISECOND)
        for _ in range(rng.choice(ANNOUNCEMENTS)):
            world.later(settles_at - rng.randrange(1, 200) * MILLISECOND, venue.announce)
        world.later(settles_at, venue.settle)
        for time in (settles_at - 100 * MILLISECOND, settles_at + 100 * MILLISECOND, CHAOS_NS + LONGEST_FAULT_NS - 1):
            world.later(time, venue.command_market, CONTRACT)
        if rng.random() < 0.7:
            world.later(settles_at, faults.crash_during_settlement)


def _schedule_timed_payment(venue: SimulatedVenue, faults: Faults) -> None:
    """Announce a result. At about the time of its payment, replace, withdraw or hold it, and kill processes."""
    world, rng = venue.world, venue.world.rng
    announced_at = rng.randrange(CHAOS_NS // 3, CHAOS_NS - 500 * MILLISECOND)

    def draw_time() -> int:
        return announced_at + rng.randrange(1, 500) * MILLISECOND

    world.later(announced_at, venue.announce_payment)
    for _ in range(rng.randrange(3)):
        world.later(draw_time(), venue.announce_payment)
    if rng.random() < 0.3:
        world.later(withdrawn_at := draw_time(), venue.queue, venue.desk.withdraw)
        world.later(withdrawn_at + 100 * MILLISECOND, venue.command_market, CONTRACT)
    if rng.random() < 0.6:
        killed_at = announced_at + rng.randrange(-100, 250) * MILLISECOND
        hold_ns = rng.choice((50, 500, 800)) * MILLISECOND
        world.later(killed_at, venue.queue, venue.desk.kill)
        world.later(killed_at + hold_ns, venue.queue, partial(venue.desk.unkill, hold_ns / SECOND))
        if rng.random() < 0.4:
            world.later(killed_at, faults.interrupt_unkill, rng.random() < 0.5)
    for _ in range(rng.randrange(3)):
        world.later(draw_time(), venue.kill_payers)
    if rng.random() < 0.5:
        world.later(announced_at, faults.crash_during_settlement)


def _stop_clocks(venue: SimulatedVenue) -> None:
    venue.world.are_clocks_stopped = True
    _advance(venue, venue.world.now + LAST_TICK_NS)
    _run_until(venue, "every decoder has read everything", venue.is_caught_up)


def _collect_evidence(venue: SimulatedVenue) -> Evidence:
    drivers, ledger = venue.drivers(), venue.ledger  # they may stop with the sequencer
    venue.close_log()
    _run_until(venue, "the sequencer has stopped", venue.is_log_closed)
    log = LogReader(load_log(log_directory(DATA), venue.log_disk()))
    return read_evidence(
        log,
        durable=venue.durable,
        decoders=[(driver.partition, driver.status().position, driver.decoder) for driver in drivers],
        ledger_users=venue.ledger_users,
        view=ledger._view.state,
        subscriber=venue.subscriber,
        held_from=venue.desk.held_from,
        members=venue.members,
        drop_copies=venue.drop_copies,
    )


def _advance(venue: SimulatedVenue, until: int) -> None:
    venue.world.run(until)
    if venue.world.escaped is not None:
        raise AssertionError(repr(venue.world.escaped)) from venue.world.escaped
    for name, error in venue.world.crashes:
        raise ProcessCrashError(f"{name}: {error!r}") from error


def _run_until(venue: SimulatedVenue, what: str, reached: Any) -> None:
    deadline = venue.world.now + RECOVERY_TIMEOUT_NS
    while not reached():
        if venue.world.now >= deadline:
            raise NoProgressError(
                f"timed out after {RECOVERY_TIMEOUT_NS // SECOND} s waiting for: {what}; {venue.state()}"
            )
        _advance(venue, venue.world.now + 20 * MILLISECOND)


@contextmanager
def captured_log(world: World, lines: list[str]) -> Iterator[None]:
    """Capture the product's log, at level info and above, with simulated timestamps."""

    def note(_: object, method: str, event: MutableMapping[str, Any]) -> None:
        process = world.running.name if world.running else ""
        values = " ".join(f"{name}={value}" for name, value in event.items() if name != "event")
        lines.append(f"{world.now / SECOND:9.6f} {process:14} {method} {event['event']} {values}")
        raise structlog.DropEvent

    wrapper = structlog.make_filtering_bound_logger("info")
    structlog.configure(processors=[note], wrapper_class=wrapper, cache_logger_on_first_use=False)
    yield


@contextmanager
def deferred_gc() -> Iterator[None]:
    """Defer garbage collection, then silently collect the unfinished coroutines of killed processes."""

    def drop(*_: object) -> None:
        raise structlog.DropEvent

    gc.disable()
    gc.freeze()  # exclude existing objects from the final collection
    hook = sys.unraisablehook
    try:
        with warnings.catch_warnings():
            # A process that is killed as it starts drops the tasks of its services before they have begun.
            warnings.filterwarnings("ignore", r"coroutine '(Host\.\w+|_start)' was never awaited", RuntimeWarning)
            yield
    finally:
        sys.unraisablehook = lambda _: None
        structlog.configure(processors=[drop])
        with warnings.catch_warnings(action="ignore"):
            gc.collect()  # closes coroutines, some of which await again
            gc.collect()
        structlog.reset_defaults()
        sys.unraisablehook = hook
        gc.unfreeze()
        gc.enable()
