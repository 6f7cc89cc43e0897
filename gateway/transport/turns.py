"""Shares an event loop fairly between the peers of its ports, by the CPU time that is spent on each (decision 172).

Work for a connection starts only in a *turn*, and is short. One iteration of the loop has a *round* of turns, so that
orders and operator commands wait for one round at most. The next turn goes to the next lane, to the peer in it that has
used the least time, and to the connection of that peer that has used the least.

A handler cannot avoid this by forgetting to ask. Its coroutines run inside `Share.meter`, which sees each *step*, from
one wait to the next. A turn gives the connection a small *credit* for such steps. Once they have used it up, its next
step waits for a turn, in whichever of its tasks that is.

This decides who uses the loop next. `FairQueue` has another job: it shares a slot that a request keeps while it waits.
"""

import asyncio
import heapq
import itertools
import time
from collections import Counter, deque
from collections.abc import Callable, Coroutine, Generator
from functools import partial
from typing import Any, Generic, TypeVar, cast
from weakref import WeakKeyDictionary, WeakValueDictionary

from exchange.runtime.times import SECOND_NS, MonotonicNs
from exchange.telemetry.log import logger
from gateway.transport.allowance import Allowance

ANONYMOUS_PERCENT = 50
"""The share of the loop's time for the peers of one port that have not authenticated."""
AUTHENTICATED_PERCENT = 80
"""The share for all that have, and that of a Unix socket.

A command needs many iterations of the loop, and they are quick during the pauses.
"""
_BURST_NS = 100_000_000
_PREEMPTION_NS = 20_000_000
"""The most time off the CPU that counts for one piece of work. More means that the process was suspended."""

_ROUND_NS, _LONGEST_ROUND_NS = 1_000_000, 4_000_000
"""A round lasts as long as the loop's other work since the last one, within these bounds."""
_MIN_TURN_NS = 200_000
"""The part of a round that a turn takes at least. The request that it has read runs in a later iteration."""
_CREDIT_NS = 1_000_000
"""The time for the steps that follow a turn. An ordinary request needs no more, and so waits only once."""
_OVERHEAD_NS = 20_000
"""Charged for each turn, for the system calls that the loop makes before and after it."""
_HEAD_START_NS = 4_000_000
"""The time that a new or quiet peer or connection may use before it has to take turns with the busy ones."""

_BUSY_PERCENT = 25
"""The log names the busiest peer of a second in which turns were delayed, and all peers used this share of the loop."""
_LINE_NS = 10 * SECOND_NS

log = logger()
_Result = TypeVar("_Result")


class _Entrant:
    """A peer or a connection. `place` grows with the time that it uses, and the lowest goes first."""

    place = 0


_Waiting = TypeVar("_Waiting", bound=_Entrant)


class _CpuQueue(Generic[_Waiting]):
    """Start-time fair queueing, with a head start for those that have used less than their share."""

    def __init__(self) -> None:
        self._waiting: dict[int, _Waiting] = {}
        self._heap: list[tuple[int, int]] = []
        self._tickets = itertools.count()
        self._fair_place = _HEAD_START_NS
        """The place that the busy ones have reached."""

    def __len__(self) -> int:
        return len(self._waiting)

    def catch_up(self, entrant: _Waiting) -> None:
        """Limit what an entrant has saved up while it was idle."""
        if entrant.place < (earliest := self._fair_place - _HEAD_START_NS):
            entrant.place = earliest

    def fall_in(self, entrant: _Waiting) -> None:
        """Take away whatever an entrant has saved up."""
        entrant.place = max(entrant.place, self._fair_place)

    def move(self, entrant: _Waiting, other: "_CpuQueue[_Waiting]") -> None:
        """Give an entrant a place in another queue that is as far from the fair one."""
        entrant.place += other._fair_place - self._fair_place

    def add(self, entrant: _Waiting) -> int:
        ticket = next(self._tickets)
        self._waiting[ticket] = entrant
        heapq.heappush(self._heap, (entrant.place, ticket))
        return ticket

    def remove(self, ticket: int) -> None:
        del self._waiting[ticket]
        if len(self._heap) > 2 * len(self._waiting):
            self._heap = sorted(each for each in self._heap if each[1] in self._waiting)

    def pop(self) -> _Waiting:
        while True:
            place, ticket = heapq.heappop(self._heap)
            if ticket in self._waiting:
                self._fair_place = max(self._fair_place, place)
                return self._waiting.pop(ticket)

    def charge(self, entrant: _Waiting, cost_ns: int) -> None:
        entrant.place += cost_ns
        if self._waiting:
            # Slower than the places of the busy ones, so that they lose their head start. It must not stand still,
            # or a flood of new ones would always be ahead of them.
            self._fair_place += cost_ns // (2 * len(self._waiting) + 2)
        elif entrant.place > self._fair_place:
            self._fair_place = entrant.place


class Peer(_Entrant):
    """An address, or whoever has authenticated, with the connections that wait for a turn."""

    def __init__(self, lane: "Lane", name: str) -> None:
        self.lane = lane
        self.name = name
        self.waiting: _CpuQueue[Share] = _CpuQueue()
        self.is_queued = False


class Lane:
    """The anonymous peers of one port or, without a port, a group of authenticated ones or those of a Unix socket.

    `find_pause_ns` returns how long the lane must pause for a reason of its owner, or 0.
    """

    def __init__(self, turns: "Turns", port: int | None, find_pause_ns: Callable[[], int] | None = None) -> None:
        self._find_pause_ns = find_pause_ns
        self.turns = turns
        self.port = port
        self.waiting: _CpuQueue[Peer] = _CpuQueue()
        self.allowance = Allowance(AUTHENTICATED_PERCENT if port is None else ANONYMOUS_PERCENT, 100, _BURST_NS)
        self._peers: WeakValueDictionary[object, Peer] = WeakValueDictionary()

    def find_peer(self, name: str, key: object = None) -> Peer:
        """Return the peer that `key`, or else `name`, identifies. The log uses `name`."""
        key = name if key is None else key
        if (peer := self._peers.get(key)) is None:
            peer = self._peers[key] = Peer(self, name)
            self.waiting.catch_up(peer)
        return peer

    def wait_ns(self) -> int:
        """Return how long the lane must pause because it has used up its share, or for its owner, or 0."""
        wait_ns = self.allowance.wait_ns(MonotonicNs(time.monotonic_ns()))
        return wait_ns if self._find_pause_ns is None else max(wait_ns, self._find_pause_ns())


class Turns:
    """Gives out the turns of one event loop. Use `get_turns`."""

    def __init__(self) -> None:
        self.authenticated = Lane(self, None)
        self.is_measuring = False
        self._lanes: deque[Lane] = deque()
        """Those in which a peer waits."""
        self._left_ns = self._left_to_start_ns = _ROUND_NS
        self._started_lanes: set[Lane] = set()
        """Those in which a task has used a turn in this round."""
        self._has_next_round = False
        self._wake_up: asyncio.TimerHandle | None = None
        self._round_began_ns = 0
        self._charged_in_round_ns = 0
        self._second_ends_ns = 0
        self._used_in_second: Counter[tuple[str, int | None]] = Counter()
        self._was_delayed = False
        self._lines = Allowance(1, _LINE_NS, 0)

    def try_turn(self, lane: Lane) -> bool:
        """Take a turn at once, unless that would pass another peer of the lane or exceed a limit."""
        if lane.waiting or self._left_ns <= 0 or lane.wait_ns():
            return False
        self._left_ns -= _MIN_TURN_NS
        self.request_round()
        return True

    def may_start(self, lane: Lane) -> bool:
        """Return whether a task may use its turn. It has to wait again if those before it were costly.

        A lane's first task in a round may always start. Otherwise a costly lane could come before it in every round.
        """
        return self._left_to_start_ns > 0 or lane not in self._started_lanes

    def note_start(self, lane: Lane) -> None:
        """Note that a task uses its turn."""
        self._started_lanes.add(lane)

    def enqueue(self, peer: Peer) -> None:
        """Note that a connection of a peer waits."""
        self._was_delayed = True
        if not peer.is_queued:
            peer.is_queued = True
            peer.lane.waiting.catch_up(peer)
            peer.lane.waiting.add(peer)
            if peer.lane not in self._lanes:
                self._lanes.append(peer.lane)
                self.request_round()

    def charge(self, peer: Peer, cpu_ns: int, held_ns: int, now: MonotonicNs, is_start: bool) -> None:
        """Count work for a peer: its CPU time, which decides who goes first, and the time for which it held the loop.

        `is_start` says that a task has used it for its turn.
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
        """Take the time that a turn has used from the round."""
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
        # After the tasks that the turns have woken, so that the first of them always finds time to start.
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
    """Return the turns of the running loop, which the ports of all its services share."""
    loop = asyncio.get_running_loop()
    if loop not in _turns:
        _turns[loop] = Turns()
    return _turns[loop]


class Share(_Entrant):
    """One connection's part in the turns: the work that it has waiting, and the peer that pays for it."""

    def __init__(self, peer: Peer) -> None:
        self.peer = peer
        self.setup_turns = 0
        """The number of further turns for which the connection keeps its place.

        A flood of new connections would otherwise let every TLS handshake begin, and none end.
        """
        self._turns = peer.lane.turns
        self._work: deque[Callable[[], object]] = deque()
        self._ticket: int | None = None
        self._has_turn = False
        """Whether a task may start. The turn in which a request is read also pays for starting it."""
        self._credit_ns = _CREDIT_NS
        self._requested: set[asyncio.Future[None]] = set()
        """The turns for which tasks wait."""
        self._delayed_steps = 0
        self._starter: Peer | None = None
        """Set during the step in which a task uses a turn: the peer whose turn it was."""
        self._is_closed = False
        peer.waiting.catch_up(self)

    def move_to(self, peer: Peer) -> None:
        """Have another peer pay from now on."""
        if peer is not self.peer:
            self._leave_queue()
            self.peer.waiting.move(self, peer.waiting)
            self.peer = peer
            self._join_queue()

    def forgo_head_start(self) -> None:
        """Count the peer as busy already, as it has much work. Quiet ones then pass even if all begin at once."""
        self.peer.lane.waiting.fall_in(self.peer)

    def run_in_turn(self, work: Callable[[], object]) -> bool:
        """Call `work` in a turn, and return whether that was at once. It must not raise."""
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
        """Wait until a task may begin a new piece of work. Call it inside `meter`. It returns once closed, too."""
        has_turn = self._has_turn
        while not (self._is_closed or (has_turn and self._turns.may_start(self.peer.lane))):
            await self._request_turn(may_be_at_once=self._turns.may_start(self.peer.lane))
            has_turn = True
        self._turns.note_start(self.peer.lane)
        self._has_turn, self._starter = False, self.peer

    def delay_step(self) -> asyncio.Future[None] | None:
        """Return the turn for which a step must wait, if any. Call `end_delay` after that. Only `meter` calls these."""
        # While one step waits, later ones do too, so that a connection's requests do not pass each other.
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

    def meter(self, work: Coroutine[Any, Any, _Result]) -> Coroutine[Any, Any, _Result]:
        """Return a coroutine that runs `work` within the turns, and charges the time for which that holds the loop."""
        return _Metered(work, self)

    def measure(self, work: Callable[..., _Result], *arguments: object) -> _Result:
        """Call `work`, and charge its time unless an outer call does."""
        turns = self._turns
        if turns.is_measuring:
            return work(*arguments)
        turns.is_measuring, cpu_began_ns, began = True, time.thread_time_ns(), MonotonicNs(time.monotonic_ns())
        try:
            return work(*arguments)
        finally:
            turns.is_measuring = False
            del arguments  # a thrown exception refers to this frame through its traceback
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
        """Charge for work that has just ended. This runs several times for each request, so it avoids calls."""
        now, longest_ns = MonotonicNs(time.monotonic_ns()), cpu_ns + _PREEMPTION_NS
        held_ns = now - began if now - began < longest_ns else longest_ns
        peer, place, starter, self._starter = self.peer, self.place, self._starter, None
        peer.waiting.charge(self, cpu_ns)
        if self.setup_turns:
            self.place = place
        if starter is not None and peer.lane is not self._turns.authenticated:
            peer = starter  # or a member could use its own turns to run up the debt of the anonymous peers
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


class _Metered(Coroutine[Any, Any, _Result]):
    """A coroutine whose steps are charged to a connection, and wait for a turn if that has no credit left.

    An exception, such as a cancellation or a timeout, is not delayed.
    """

    def __init__(self, work: Coroutine[Any, Any, _Result], share: Share) -> None:
        self._work = work
        self._share = share
        self._is_delayed = False

    def __await__(self) -> Generator[Any, Any, _Result]:
        return cast(Generator[Any, Any, _Result], self)

    def __next__(self) -> Any:
        return self.send(None)

    def send(self, value: Any) -> Any:
        if self._is_delayed:
            self._end_delay()
        elif (turn := self._share.delay_step()) is not None:
            self._is_delayed = True
            return next(iter(turn))  # as `await turn` does; a task only ever sends None
        return self._share.measure(self._work.send, value)

    def throw(self, *error: Any) -> Any:
        self._end_delay()
        try:
            return self._share.measure(self._work.throw, *error)
        finally:
            del error  # it refers to this frame through its traceback

    def close(self) -> None:
        self._end_delay()
        self._work.close()

    def _end_delay(self) -> None:
        if self._is_delayed:
            self._is_delayed = False
            self._share.end_delay()
