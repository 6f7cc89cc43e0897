"""Simulated time: one global event heap, and an asyncio loop for each simulated process.

The product's drivers run unmodified on these loops. As in a real loop, events that become due during one iteration wait
for the next, so arrivals are batched. All randomness comes from one seeded generator: the same seed gives the same run,
step for step.
"""

import asyncio
import signal
from asyncio import _set_running_loop  # type: ignore[attr-defined]
from collections.abc import Callable, Coroutine
from contextvars import Context
from heapq import heappop, heappush
from random import Random
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from ordinal.supervisor.host import Host
    from tests.simulation.network import Endpoint, Network

MILLISECOND = 1_000_000
SECOND = 1_000_000_000
_LATER = 1 << 60
"""Added to the serial number of timers and external events, so that `call_soon` callbacks run first."""


class KilledError(BaseException):
    """Unwinds the running process after it is killed or its machine crashes."""


class Call:
    """A scheduled callback. Replaces asyncio's Handle."""

    __slots__ = ("arguments", "callback", "context", "is_cancelled", "when_ns")

    def __init__(self, callback: Callable[..., object], arguments: tuple[Any, ...], context: Context | None) -> None:
        self.callback = callback
        self.arguments = arguments
        self.context = context
        self.is_cancelled = False
        self.when_ns = 0

    def cancel(self) -> None:
        self.is_cancelled = True

    def cancelled(self) -> bool:
        return self.is_cancelled

    def when(self) -> float:
        return self.when_ns / SECOND


class WallClock(Protocol):
    """The wall clock of a machine."""

    def time_ns(self) -> int: ...


class SimulatedProcess:
    """One instance of a simulated process. A restart creates another with the same name."""

    def __init__(self, world: World, name: str, clock: WallClock) -> None:
        self.world = world
        self.name = name
        self.clock = clock
        self.alive = True
        self.started = world.now
        self.turn_at = -1
        self.free_at = world.now
        self.loop = Loop(self)
        self.endpoints: dict[Endpoint, None] = {}
        self.signals: dict[int, Callable[..., object]] = {}
        self.tasks: list[asyncio.Task[Any]] = []
        self.host: Host | None = None
        self.drivers: list[Any] = []
        """The decoder drivers that the process created."""
        self.gateway: Any = None
        """The Gateway object, if the process runs one."""
        self.ledger: Any = None
        """The LedgerService, while it accepts requests."""
        self.salt = world.rng.getrandbits(32)
        """The equivalent of PYTHONHASHSEED."""

    def block_for(self, duration_ns: int) -> None:
        """Block the process for `duration_ns`, to simulate a disk wait or a freeze."""
        self.free_at = max(self.free_at, self.world.now) + duration_ns

    def record_crash(self, error: BaseException) -> None:
        """Record an unexpected exception in one of the process's roles, which fails the run."""
        if self.alive:
            self.world.crashes.append((self.name, error))

    def die(self) -> None:
        """Kill the process and close its connections, as the kernel would."""
        if self.alive:
            self.alive = False
            for end in tuple(self.endpoints):
                end.close_on_exit()

    def stop(self) -> None:
        """Send SIGTERM."""
        self.world.call_at(self.world.now, self, self.signals[signal.SIGTERM])


class World:
    """The event scheduler. `escaped` is the first exception to reach an event loop, which is always a failure."""

    network: Network

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.rng = Random(seed)
        self.now = 0
        self.steps = 0
        self.running: SimulatedProcess | None = None
        self.escaped: BaseException | None = None
        self.crashes: list[tuple[str, BaseException]] = []
        """The unexpected exceptions of roles, with the name of their process."""
        self.are_clocks_stopped = False
        """Whether the venue's clocks have stopped ticking, so that its partitions can come to rest."""
        self._serial = 0
        self._heap: list[tuple[int, int, SimulatedProcess, Call]] = []
        self.environment = SimulatedProcess(self, "environment", _NoClock())
        """The pseudo-process that runs events outside any real process, such as faults."""

    def push(self, at: int, process: SimulatedProcess, call: Call, rank: int = _LATER) -> None:
        """Schedule `call` in `process` at time `at`, or as soon afterwards as the process is free."""
        self._serial += 1
        heappush(self._heap, (at, rank + self._serial, process, call))

    def call_at(self, at: int, process: SimulatedProcess, callback: Callable[..., object], *arguments: Any) -> Call:
        """Schedule an external event for a process at time `at`."""
        call = Call(callback, arguments, None)
        self.push(at, process, call)
        return call

    def later(self, delay_ns: int, callback: Callable[..., object], *arguments: Any) -> None:
        """Schedule a callback that does not depend on any process being alive."""
        self.call_at(self.now + delay_ns, self.environment, callback, *arguments)

    def run(self, until: int) -> None:
        """Run all events due before `until`, stopping at the first unhandled exception."""
        heap, random = self._heap, self.rng.random
        try:
            while heap and heap[0][0] < until and self.escaped is None:
                at, serial, process, call = heappop(heap)
                if call.is_cancelled or not process.alive:
                    continue
                if at != process.turn_at:
                    if at < process.free_at:
                        heappush(heap, (process.free_at, serial, process, call))
                        continue
                    process.turn_at = at
                    process.free_at = at + 20_000 + int(random() * 100_000)
                self.now = at
                self.steps += 1
                if process is not self.running:
                    self.running = process
                    _set_running_loop(process.loop)
                self._run_one(process, call)
        finally:
            _set_running_loop(None)
            self.running = None
        self.now = max(self.now, until)

    def _run_one(self, process: SimulatedProcess, call: Call) -> None:
        try:
            if call.context is None:
                call.callback(*call.arguments)
            else:
                call.context.run(call.callback, *call.arguments)
        except KilledError:
            assert not process.alive
        except BaseException as error:
            error.add_note(f"escaped to the loop of {process.name} at {self.now / SECOND:.6f} s")
            self.escaped = error


class _NoClock:
    def time_ns(self) -> int:
        raise AssertionError("the environment has no wall clock")


class Loop(asyncio.AbstractEventLoop):
    """The part of the event loop API that asyncio and the product use, in simulated time."""

    def __init__(self, process: SimulatedProcess) -> None:
        self.process = process
        self._world = process.world
        self.thread_ahead_ns = 0
        """How far the thread that is calling is ahead of the loop."""

    def time(self) -> float:
        return self._world.now / SECOND

    def call_soon(self, callback: Any, *args: Any, context: Context | None = None) -> Any:
        call = Call(callback, args, context)
        world, process = self._world, self.process
        world.push(max(process.free_at, world.now), process, call, 0)
        return call

    def call_soon_threadsafe(self, callback: Any, *args: Any, context: Context | None = None) -> Any:
        call = Call(callback, args, context)
        self._world.push(self._world.now + self.thread_ahead_ns, self.process, call)
        return call

    def call_later(self, delay: float, callback: Any, *args: Any, context: Context | None = None) -> Any:
        return self._at(self._world.now + max(0, int(delay * SECOND)), callback, args, context)

    def call_at(self, when: float, callback: Any, *args: Any, context: Context | None = None) -> Any:
        return self._at(int(when * SECOND), callback, args, context)

    def _at(self, when_ns: int, callback: Any, args: tuple[Any, ...], context: Context | None) -> Call:
        call = Call(callback, args, context)
        call.when_ns = when_ns
        self._world.push(max(when_ns, self._world.now), self.process, call)
        return call

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(self, coro: Any, *, name: str | None = None, context: Context | None = None) -> asyncio.Task[Any]:
        task: asyncio.Task[Any] = asyncio.Task(coro, loop=self, name=name, context=context)
        self.process.tasks.append(task)
        return task

    def add_signal_handler(self, sig: int, callback: Any, *args: Any) -> None:
        self.process.signals[sig] = lambda: callback(*args)

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return self._world.running is self.process

    def is_closed(self) -> bool:
        return False

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Record an unretrieved exception as a failure, unless the process is dead."""
        error = context.get("exception")
        if self.process.alive and self._world.escaped is None:
            self._world.escaped = error or AssertionError(context["message"])

    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> Any:
        future = self.create_future()
        self.call_later(0.001 + self._world.rng.random() / 50, lambda: future.done() or future.set_result(func(*args)))
        return future

    async def create_connection(self, protocol_factory: Any, host: Any = None, port: Any = None, **_: Any) -> Any:
        return await self._world.network.connect(self.process, protocol_factory, (host, port))

    async def create_unix_connection(self, protocol_factory: Any, path: Any = None, **_: Any) -> Any:
        return await self._world.network.connect(self.process, protocol_factory, (path, None))

    async def create_unix_server(self, protocol_factory: Any, path: Any = None, **_: Any) -> Any:
        return self._world.network.listen(self.process, protocol_factory, (path, None))

    async def create_server(self, protocol_factory: Any, host: Any = None, port: Any = None, **_: Any) -> Any:
        return self._world.network.listen(self.process, protocol_factory, (host, port))


def start(
    process: SimulatedProcess, body: Callable[[], Coroutine[Any, Any, Any]], ended: Callable[[Any], object]
) -> None:
    """Run a coroutine as a process's main task, and call `ended` with the task when it finishes."""

    def begin() -> None:
        process.loop.create_task(body()).add_done_callback(ended)

    process.world.call_at(process.world.now, process, begin)
