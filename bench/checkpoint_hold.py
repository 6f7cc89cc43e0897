"""For how long a checkpoint holds up a matcher: the fork, and the slowest small batch while the child works.

The first records after a fork copy the memory that they touch. So a matcher is driven here as its driver does it, in
small batches, and each of them is timed: by the time of its thread, since what others on the machine take from it is
not the checkpoint's doing.
"""

import gc
import random
import time
from concurrent.futures import ProcessPoolExecutor
from itertools import count
from multiprocessing import get_context

import uvloop

from exchange.decoding.checkpoints.forked_encoding import encode_in_child
from exchange.records.codec import encode
from exchange.records.trading import reference_data
from exchange.records.trading.order_entry import OrderType, Side, TimeInForce, cancel_order, new_order, order_stream
from exchange.symbol_partition.matching.matcher import Matcher

RESTING, ENDED = 100_000, 50_000
PARTICIPANTS = ("ACME", "BOLT", "CRUX", "DUNE")
DEPTH_TICKS = 1_000
BATCH_ORDERS = 10
CHECKPOINTS = 3
BATCHES = 1_000


def measure() -> dict[str, float]:
    """Milliseconds, the longest of each: `fork`, `batch` while a child works, `usual_batch` while none does."""
    with ProcessPoolExecutor(1, mp_context=get_context("spawn")) as fresh:
        return fresh.submit(_run).result()


def _run() -> dict[str, float]:
    return uvloop.run(_measure())


class _Members:
    """Orders that rest, and orders that end others: whatever rested longest or shortest."""

    def __init__(self) -> None:
        self._matcher = Matcher("sym-1")
        self.snapshot = self._matcher.snapshot
        self._choice = random.Random(1)
        self._positions = count()
        self._resting: list[tuple[str, str, int]] = []
        for added in (
            reference_data.instrument_added("ALFA", (1, 2, 1, 0), 1_000_000),
            *(reference_data.participant_added(name, "user-1") for name in PARTICIPANTS),
        ):
            self._apply(reference_data.STREAM, encode(added))

    def _apply(self, stream: str, payload: bytes) -> int:
        position = next(self._positions)
        self._matcher.outputs(position, stream, position, position, position, payload)
        return position

    def rest(self) -> None:
        """Another order in the book."""
        participant, side = self._choice.choice(PARTICIPANTS), self._choice.choice((Side.BUY, Side.SELL))
        away = self._choice.randint(1, DEPTH_TICKS)
        ticks = 10_000 - away if side == Side.BUY else 10_000 + away
        cl_ord_id = f"o{len(self._resting)}-{self._choice.getrandbits(40)}"
        order = new_order(1, 1, cl_ord_id, "HOUSE", "ALFA", side, OrderType.LIMIT, TimeInForce.DAY, 100, ticks)
        self._apply(order_stream(participant, f"{participant}-1"), encode(order))
        self._resting.append((participant, cl_ord_id, side))

    def end(self) -> None:
        """One order fewer."""
        place = self._choice.randrange(len(self._resting))
        self._resting[place], self._resting[-1] = self._resting[-1], self._resting[place]
        participant, cl_ord_id, side = self._resting.pop()
        cancel = cancel_order(1, 1, f"c{cl_ord_id}", cl_ord_id, None, "ALFA", side)
        self._apply(order_stream(participant, f"{participant}-1"), encode(cancel))

    def batch(self) -> float:
        """As many orders as end; how long that took, milliseconds."""
        began = time.thread_time()
        for _ in range(BATCH_ORDERS):
            self.rest()
            self.end()
        return (time.thread_time() - began) * 1e3


async def _measure() -> dict[str, float]:
    gc.disable()
    members = _Members()
    for _ in range(RESTING):
        members.rest()
    for _ in range(ENDED // BATCH_ORDERS):
        members.batch()
    forks, batches, usual = [], [], []
    for _ in range(CHECKPOINTS):
        began = time.thread_time()
        encoding = encode_in_child(members.snapshot(), ())
        forks.append((time.thread_time() - began) * 1e3)
        batches += [members.batch() for _ in range(BATCHES)]
        await encoding
        usual += [members.batch() for _ in range(BATCHES)]
    return {"fork": round(max(forks), 2), "batch": round(max(batches), 2), "usual_batch": round(max(usual), 2)}
