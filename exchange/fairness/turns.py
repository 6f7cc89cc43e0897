"""Shares an event loop fairly between the peers of its ports, by the CPU time that each uses (decision 172).

A connection may start work only when it gets a *turn*, and each piece of work is short. Each iteration of the loop
gives out one *round* of turns, which lasts a few milliseconds at most. Orders and operator commands therefore never
wait for more than one round.

The next turn is chosen in three steps:

- The `Lane`s, such as the anonymous clients of one port, are served round-robin.
- Within the lane, the `Peer` that has used the least CPU time goes first.
- Within the peer, the connection that has used the least goes first. A `Share` represents each connection.

A handler cannot bypass this by forgetting to ask for a turn. Its coroutines run inside `Share.meter`, which times each
*step*: the code between two suspensions. A turn gives the connection a small *credit* of CPU time for such steps. Once
the credit is used up, the next step of any of the connection's tasks waits for another turn.

Garbage collection is postponed while work is charged. A collection cleans up after all peers. If one peer paid for it,
that peer would wait until every other busy peer had used as much time, which takes seconds among a hundred.

This module decides only who uses the loop next. `FairQueue` has a different job. It shares out a resource, such as a
lock, that a request holds even while it is suspended.
"""

import asyncio
import heapq
import itertools
import time
from collections import Counter, deque
from collections.abc import Callable, Coroutine, Generator
from functools import partial
from typing import Any, cast
from weakref import WeakKeyDictionary, WeakValueDictionary

from exchange.fairness.allowance import Allowance
from exchange.runtime.garbage_collection import PostponedCollection
from exchange.runtime.times import SECOND_NS, MonotonicNs
from exchange.telemetry.log import logger

ANONYMOUS_PERCENT = 50
"""The share of the loop's time that the unauthenticated peers of one port may use together."""
AUTHENTICATED_PERCENT = 80
"""The share of the loop's time for each lane without a port: authenticated peers, or the peers of a Unix socket.

It is below 100 so that the lane pauses now and then. An operator command needs many iterations of the loop, and those
are quick while the lane is paused.
"""
_BURST_NS = 100_000_000
_PREEMPTION_NS = 20_000_000
"""The limit on how far the elapsed time that is charged for a piece of work may exceed its CPU time.

A larger difference means that the process was suspended during the work, which is not the peer's fault.
"""

_ROUND_NS, _LONGEST_ROUND_NS = 1_000_000, 4_000_000
"""The shortest and the longest round.

Within these limits, a round gets as much CPU time as the loop has spent on other work since the previous round.
"""
_MIN_TURN_NS = 200_000
"""The least time that a turn uses up of its round.

Without a minimum, a round could start too much work. A turn that only reads a request measures as almost free, because
the request is handled in a later iteration of the loop.
"""
_CREDIT_NS = 1_000_000
"""The CPU time that a connection may use after a turn, before it needs another. One ordinary request fits into it."""
_OVERHEAD_NS = 20_000
"""The CPU time that is added to each turn's cost, for the system calls that the loop makes before and after it."""
_HEAD_START_NS = 4_000_000
"""The CPU time for which a new or quiet peer or connection has priority over the busy ones."""

_BUSY_PERCENT = 25
"""The load, as a percentage of the loop's time, above which the busiest peer is logged.

The load is that of all peers together during one second. Nothing is logged unless some connection had to wait for a
turn in that second.
"""
_LINE_NS = 10 * SECOND_NS

log = logger()


class _Entrant:
    """A peer or a connection in a `_CpuQueue`.

    Its `place` grows by the CPU time that it uses. The entrant with the lowest `place` goes first.
    """

    place = 0


class _CpuQueue[Waiting: _Entrant]:
    """A queue that serves the entrant with the lowest `place` first (start-time fair queueing).

    While an entrant is idle, its place stays the same, and the places of the busy entrants grow. So the idle entrant
    has priority when it returns. This *head start* is limited to _HEAD_START_NS.
    """

    def __init__(self) -> None:
        self._waiting: dict[int, Waiting] = {}
        self._heap: list[tuple[int, int]] = []
        self._tickets = itertools.count()
        self._fair_place = _HEAD_START_NS
        """The *fair place*: the place that the busy entrants have reached. Fair queueing calls it virtual time."""

    def __len__(self) -> int:
        return len(self._waiting)

    def catch_up(self, entrant: Waiting) -> None:
        """Cap an entrant's head start at _HEAD_START_NS, however long the entrant has been idle."""
        if entrant.place < (earliest := self._fair_place - _HEAD_START_NS):
            entrant.place = earliest

    def fall_in(self, entrant: Waiting) -> None:
        """Remove an entrant's head start, so that it queues with the busy entrants."""
        entrant.place = max(entrant.place, self._fair_place)

    def move(self, entrant: Waiting, other: _CpuQueue[Waiting]) -> None:
        """Convert an entrant's place for use in the queue `other`, keeping its distance from the fair place."""
        entrant.place += other._fair_place - self._fair_place

    def add(self, entrant: Waiting) -> int:
        ticket = next(self._tickets)
        self._waiting[ticket] = entrant
        heapq.heappush(self._heap, (entrant.place, ticket))
        return ticket

    def remove(self, ticket: int) -> None:
        del self._waiting[ticket]
        if len(self._heap) > 2 * len(self._waiting):
            self._heap = sorted(each for each in self._heap if each[1] in self._waiting)

    def pop(self) -> Waiting:
        while True:
            place, ticket = heapq.heappop(self._heap)
            if ticket in self._waiting:
                self._fair_place = max(self._fair_place, place)
                return self._waiting.pop(ticket)

    def charge(self, entrant: Waiting, cost_ns: int) -> None:
        entrant.place += cost_ns
        if self._waiting:
            # Advance the fair place. New entrants start just ahead of it, so if it stood still, an endless flood of
            # them would always be ahead of the busy ones. Advance it only half as fast as the place of a busy entrant
            # grows. An entrant that stays busy then catches up with it, and so loses its head start.
            self._fair_place += cost_ns // (2 * len(self._waiting) + 2)
        elif entrant.place > self._fair_place:
            self._fair_place = entrant.place


class Peer(_Entrant):
    """A client to which CPU time is charged: an address, or an authenticated identity such as a participant.

    `waiting` holds its connections that wait for a turn.
    """

    def __init__(self, lane: Lane, name: str) -> None:
        self.lane = lane
        self.name = name
        self.waiting: _CpuQueue[Share] = _CpuQueue()
        self.is_queued = False


class Lane:
    """A group of peers that share one queue and one percentage of the loop's time.

    With a `port`, these are the port's anonymous peers. Without one, they are authenticated peers, or the peers of a
    Unix socket. The lane's creator can pause it with `find_pause_ns`, which returns how long to pause, or 0.
    """

    def __init__(self, turns: Turns, port: int | None, find_pause_ns: Callable[[], int] | None = None) -> None:
        self._find_pause_ns = find_pause_ns
        self.turns = turns
        self.port = port
        self.waiting: _CpuQueue[Peer] = _CpuQueue()
        self.allowance = Allowance(AUTHENTICATED_PERCENT if port is None else ANONYMOUS_PERCENT, 100, _BURST_NS)
        self._peers: WeakValueDictionary[object, Peer] = WeakValueDictionary()

    def find_peer(self, name: str, key: object = None) -> Peer:
        """Return the peer for `key`, and create it if necessary. `key` defaults to `name`, which is used in the log."""
        key = name if key is None else key
        if (peer := self._peers.get(key)) is None:
            peer = self._peers[key] = Peer(self, name)
            self.waiting.catch_up(peer)
        return peer

    def wait_ns(self) -> int:
        """Return how long the lane must pause, or 0.

        It pauses if it has used up its percentage of the loop's time, or if the callback `find_pause_ns` asks for a
        pause.
        """
        wait_ns = self.allowance.wait_ns(MonotonicNs(time.monotonic_ns()))
        return wait_ns if self._find_pause_ns is None else max(wait_ns, self._find_pause_ns())


class Turns:
    """Gives out the turns of one event loop. Use `get_turns`."""

    def __init__(self) -> None:
        self.authenticated = Lane(self, None)
        self.is_measuring = False
        self._lanes: deque[Lane] = deque()
        """The lanes that have a waiting peer, in round-robin order."""
        self._left_ns = self._left_to_start_ns = _ROUND_NS
        self._started_lanes: set[Lane] = set()
        """The lanes in which a task has started work in this round."""
        self._has_next_round = False
        self._wake_up: asyncio.TimerHandle | None = None
        self._round_began_ns = 0
        self._charged_in_round_ns = 0
        self._second_ends_ns = 0
        self._used_in_second: Counter[tuple[str, int | None]] = Counter()
        self._was_delayed = False
        self._lines = Allowance(1, _LINE_NS, 0)

    def try_turn(self, lane: Lane) -> bool:
        """Take a turn without queueing, and return whether that was possible.

        The attempt fails if any peer of the lane is waiting, the round is used up, or the lane is paused.
        """
        if lane.waiting or self._left_ns <= 0 or lane.wait_ns():
            return False
        self._left_ns -= _MIN_TURN_NS
        self.request_round()
        return True

    def may_start(self, lane: Lane) -> bool:
        """Return whether a task that was granted a turn may start now.

        If earlier tasks have used up the round's time, it must wait again. The first task of each lane in a round is
        exempt. Otherwise a lane with costly tasks could starve the other lanes.
        """
        return self._left_to_start_ns > 0 or lane not in self._started_lanes

    def note_start(self, lane: Lane) -> None:
        """Note that a task of this lane has started work in this round."""
        self._started_lanes.add(lane)

    def enqueue(self, peer: Peer) -> None:
        """Queue a peer in its lane, because one of its connections waits for a turn."""
        self._was_delayed = True
        if not peer.is_queued:
            peer.is_queued = True
            peer.lane.waiting.catch_up(peer)
            peer.lane.waiting.add(peer)
            if peer.lane not in self._lanes:
                self._lanes.append(peer.lane)
                self.request_round()

    def charge(self, peer: Peer, cpu_ns: int, held_ns: int, now: MonotonicNs, is_start: bool) -> None:
        """Charge a piece of work to a peer.

        `cpu_ns` is its CPU time, which decides who goes first. `held_ns` is the elapsed time for which it blocked the
        loop, which decides who is logged as busy. `is_start` is true for a task's first step after `wait_for_turn`.
        """
        lane = peer.lane
        lane.waiting.charge(peer, cpu_ns)
        self._charged_in_round_ns += cpu_ns
        if is_start:
            self._left_to_start_ns -= cpu_ns
            self.request_round()
        if now >= self._second_ends_ns:
            self._end_second(now)
        self._used_in_second[peer.name, lane.port] += held_ns

    def extend_turn(self, cost_ns: int) -> None:
        """Deduct the rest of a finished turn's cost from the round. _MIN_TURN_NS was deducted when the turn began."""
        self._left_ns -= max(cost_ns - _MIN_TURN_NS, 0)

    def request_round(self) -> None:
        """Give out turns in the loop's next iteration, for example because the pause of a lane has ended early."""
        if not self._has_next_round:
            self._has_next_round = True
            self._round_began_ns, self._charged_in_round_ns = time.thread_time_ns(), 0
            asyncio.get_running_loop().call_soon(self._run_round)

    def _run_round(self) -> None:
        began_ns = time.thread_time_ns()
        other_work_ns = began_ns - self._round_began_ns - self._charged_in_round_ns
        self._left_ns = self._left_to_start_ns = min(max(other_work_ns, _ROUND_NS), _LONGEST_ROUND_NS)
        self._charged_in_round_ns = 0
        self._started_lanes.clear()
        paused: list[Lane] = []
        has_served = False
        while self._lanes and self._left_ns > 0:
            lane = self._lanes[0]
            if not lane.waiting:
                self._lanes.popleft()
            elif lane in paused:
                if len(paused) == len(self._lanes):
                    break
                self._lanes.rotate(-1)
            elif lane.wait_ns():
                paused.append(lane)
            else:
                self._lanes.rotate(-1)
                self._serve(lane)
                has_served = True
        # Schedule the next round only now, so that the tasks that this round has woken run before it. `may_start` then
        # checks them against this round's time, and always lets the first task of each lane start.
        loop = asyncio.get_running_loop()
        if has_served:
            self._round_began_ns = began_ns
            loop.call_soon(self._run_round)
            return
        self._has_next_round = False
        if self._wake_up is not None:
            self._wake_up.cancel()
        wait_ns = min(lane.wait_ns() for lane in paused) if paused else None
        self._wake_up = None if wait_ns is None else loop.call_later(wait_ns / SECOND_NS + 0.001, self.request_round)

    def _serve(self, lane: Lane) -> None:
        peer = lane.waiting.pop()
        if peer.waiting:
            self._left_ns -= _MIN_TURN_NS
            peer.waiting.pop().use_turn()
        peer.is_queued = bool(peer.waiting)
        if peer.is_queued:
            lane.waiting.add(peer)

    def _end_second(self, now: MonotonicNs) -> None:
        used, was_delayed = self._used_in_second, self._was_delayed
        self._used_in_second, self._was_delayed, self._second_ends_ns = Counter(), False, now + SECOND_NS
        if was_delayed and used.total() * 100 >= _BUSY_PERCENT * SECOND_NS and not self._lines.wait_ns(now):
            self._lines.charge(1, now)
            (name, port), used_ns = used.most_common(1)[0]
            percent = used_ns * 100 // SECOND_NS
            log.warning("busy peer slowed down", peer=name, port=port, loop_percent=percent, peers=len(used))


_turns: WeakKeyDictionary[asyncio.AbstractEventLoop, Turns] = WeakKeyDictionary()


def get_turns() -> Turns:
    """Return the running loop's `Turns`. All ports of all services on that loop share this object."""
    loop = asyncio.get_running_loop()
    if loop not in _turns:
        _turns[loop] = Turns()
    return _turns[loop]


class Share(_Entrant):
    """Represents one connection in the scheduling: it queues the connection's work, and charges it to `peer`."""

    def __init__(self, peer: Peer) -> None:
        self.peer = peer
        self.setup_turns = 0
        """The number of further turns whose CPU time does not count against the connection in its peer's queue.

        This lets a connection finish its TLS handshake. Otherwise, in a flood, new connections would always go first,
        so every handshake would begin and none would end.
        """
        self._turns = peer.lane.turns
        self._work: deque[Callable[[], object]] = deque()
        self._ticket: int | None = None
        self._has_turn = False
        """Whether the connection's latest turn can still start a task. Each turn may start one.

        If so, `wait_for_turn` needs no new turn. One turn is thus enough to read a request and to start its handler.
        """
        self._credit_ns = _CREDIT_NS
        self._requested: set[asyncio.Future[None]] = set()
        """The futures of the tasks that wait for a turn."""
        self._delayed_steps = 0
        self._starter: Peer | None = None
        """The peer whose turn started the current step. It is None except in the first step after `wait_for_turn`."""
        self._is_closed = False
        peer.waiting.catch_up(self)

    def move_to(self, peer: Peer) -> None:
        """Charge this connection's work to another peer from now on, and queue it there."""
        if peer is not self.peer:
            self._leave_queue()
            self.peer.waiting.move(self, peer.waiting)
            self.peer = peer
            self._join_queue()

    def forgo_head_start(self) -> None:
        """Remove the peer's head start in its lane. Call this when the peer has a lot of work waiting.

        Quiet peers then overtake it at once, even if many busy peers start at the same moment.
        """
        self.peer.lane.waiting.fall_in(self.peer)

    def run_in_turn(self, work: Callable[[], object]) -> bool:
        """Call `work` now if a turn is free, or else queue it. Return whether it ran now. `work` must not raise."""
        if self._is_closed:
            return False
        if not self._work and self._turns.try_turn(self.peer.lane):
            self._catch_up()
            self._run(work)
            return True
        self._work.append(work)
        self._join_queue()
        return False

    async def wait_for_turn(self) -> None:
        """Wait until the calling task may begin new work, or the share is closed. Call this inside `meter`."""
        has_turn = self._has_turn
        while not (self._is_closed or (has_turn and self._turns.may_start(self.peer.lane))):
            await self._request_turn(may_be_at_once=self._turns.may_start(self.peer.lane))
            has_turn = True
        self._turns.note_start(self.peer.lane)
        self._has_turn, self._starter = False, self.peer

    def delay_step(self) -> asyncio.Future[None] | None:
        """Return a future that the next step must wait for, or None if it may run now.

        Only the wrapper that `meter` returns calls this. If it gets a future, it calls `end_delay` after the wait.
        """
        # Run at once if there is credit left and no earlier step is waiting. If an earlier step waits, this one must
        # too, so that a connection's requests stay in order.
        if (self._credit_ns > 0 and not self._delayed_steps) or self._is_closed or self._turns.is_measuring:
            return None
        turn = self._request_turn(may_be_at_once=not self._delayed_steps)
        if turn.done():
            return None
        self._delayed_steps += 1
        return turn

    def end_delay(self) -> None:
        """Note that a delayed step runs, or has been cancelled."""
        self._delayed_steps -= 1

    def meter[Result](self, work: Coroutine[Any, Any, Result]) -> Coroutine[Any, Any, Result]:
        """Wrap a coroutine, so that each of its steps is charged to this connection and waits for a turn if needed."""
        return _Metered(work, self)

    def measure[Result](self, work: Callable[..., Result], *arguments: object) -> Result:
        """Call `work` and charge its time. A nested call charges nothing, because the outer call includes its time."""
        turns = self._turns
        if turns.is_measuring:
            return work(*arguments)
        with PostponedCollection():
            turns.is_measuring, cpu_began_ns, began = True, time.thread_time_ns(), MonotonicNs(time.monotonic_ns())
            try:
                return work(*arguments)
            finally:
                turns.is_measuring = False
                del arguments  # avoids a reference cycle: an exception in `arguments` refers back to this frame
                cpu_ns = time.thread_time_ns() - cpu_began_ns
                self._credit_ns -= cpu_ns
                self._charge(cpu_ns, began)

    def close(self) -> None:
        """Drop the waiting work, and wake the waiting tasks."""
        self._is_closed = True
        self._work.clear()
        self._leave_queue()
        for turn in list(self._requested):
            self._grant(turn)

    def use_turn(self) -> None:
        """Do the oldest waiting work. Only `Turns` calls this."""
        self._ticket = None
        self._run(self._work.popleft())
        self._join_queue()

    def _request_turn(self, may_be_at_once: bool) -> asyncio.Future[None]:
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._requested.add(turn)
        if may_be_at_once:
            self.run_in_turn(partial(self._grant, turn))
        else:
            self._work.append(partial(self._grant, turn))
            self._join_queue()
        return turn

    def _grant(self, turn: asyncio.Future[None]) -> None:
        self._requested.discard(turn)
        if not turn.done():
            turn.set_result(None)

    def _run(self, work: Callable[[], object]) -> None:
        self._has_turn, self._credit_ns = True, _CREDIT_NS
        with PostponedCollection():
            cpu_began_ns, began = time.thread_time_ns(), MonotonicNs(time.monotonic_ns())
            was_measuring, self._turns.is_measuring = self._turns.is_measuring, True
            try:
                work()
            finally:
                self._turns.is_measuring = was_measuring
            cpu_ns = time.thread_time_ns() - cpu_began_ns + _OVERHEAD_NS
            self._turns.extend_turn(cpu_ns)
            if not was_measuring:
                self._charge(cpu_ns, MonotonicNs(began - _OVERHEAD_NS))
        if self.setup_turns:
            self.setup_turns -= 1

    def _charge(self, cpu_ns: int, began: MonotonicNs) -> None:
        """Charge for work that has just ended.

        This runs several times for each request, so it is written with few function calls, for speed.
        """
        now, longest_ns = MonotonicNs(time.monotonic_ns()), cpu_ns + _PREEMPTION_NS
        held_ns = now - began if now - began < longest_ns else longest_ns
        peer, place, starter, self._starter = self.peer, self.place, self._starter, None
        peer.waiting.charge(self, cpu_ns)
        if self.setup_turns:
            self.place = place
        if starter is not None and peer.lane is not self._turns.authenticated:
            # The step may have moved the connection from `starter` to an anonymous peer. Charge `starter`, whose turn
            # it was. Otherwise a member could use its own turns to exhaust the anonymous peers' share.
            peer = starter
        peer.lane.allowance.charge(held_ns, now)
        self._turns.charge(peer, cpu_ns, held_ns, now, starter is not None)

    def _catch_up(self) -> None:
        if not self.setup_turns:
            self.peer.waiting.catch_up(self)

    def _join_queue(self) -> None:
        if self._work and self._ticket is None:
            self._catch_up()
            self._ticket = self.peer.waiting.add(self)
            self._turns.enqueue(self.peer)

    def _leave_queue(self) -> None:
        if self._ticket is not None:
            self.peer.waiting.remove(self._ticket)
            self._ticket = None


class _Metered[Result](Coroutine[Any, Any, Result]):
    """A coroutine whose steps are charged to a connection. A step waits for a turn if the credit is used up.

    An exception that is thrown into the coroutine, such as a cancellation or a timeout, never waits.
    """

    def __init__(self, work: Coroutine[Any, Any, Result], share: Share) -> None:
        self._work = work
        self._share = share
        self._is_delayed = False

    def __await__(self) -> Generator[Any, Any, Result]:
        return cast(Generator[Any, Any, Result], self)

    def __next__(self) -> Any:
        return self.send(None)

    def send(self, value: Any) -> Any:
        if self._is_delayed:
            self._end_delay()
        elif (turn := self._share.delay_step()) is not None:
            self._is_delayed = True
            # Suspend the task on `turn`, as `await turn` would. `value` is not lost, because a task only sends None.
            return next(iter(turn))
        return self._share.measure(self._work.send, value)

    def throw(self, *error: Any) -> Any:
        self._end_delay()
        try:
            return self._share.measure(self._work.throw, *error)
        finally:
            del error  # avoids a reference cycle: the exception's traceback refers to this frame

    def close(self) -> None:
        self._end_delay()
        self._work.close()

    def _end_delay(self) -> None:
        if self._is_delayed:
            self._is_delayed = False
            self._share.end_delay()
