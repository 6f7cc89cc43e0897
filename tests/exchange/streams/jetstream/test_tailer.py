"""The states of a tailer that polls a whole log, as an indexer's does. `test_agreement.py` covers those of clients."""

import asyncio
import time
from collections.abc import Sequence
from random import Random

import pytest

from exchange.records.positions import StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import ReadRun
from exchange.streams.jetstream.messages import Append, NatsLogEntry
from exchange.streams.jetstream.tailer import LogTailer
from tests.exchange.streams.jetstream.memory_server import ADDRESS, PARTITION, MemoryServer, SimulatedLoop


class Listener:
    def __init__(self) -> None:
        self.payloads: list[bytes] = []

    def on_entry(self, entry: NatsLogEntry, runs: Sequence[ReadRun]) -> None:
        self.payloads += [payload for run in runs for payload in run.payloads]

    def on_batch_end(self) -> None: ...


async def pause_and_resume() -> None:
    server, listener = MemoryServer(Random(0)), Listener()
    connection = server.connect(ADDRESS, "indexer")
    connection.start()
    tailer = LogTailer(connection, PARTITION, listener, poll_s=0.1)

    async def append(payload: bytes) -> None:
        first = StreamPosition(server.fold.end_of("tape"))
        server.write(Append(PARTITION, "tape", first, fencing_token=0, tag=None, runs=[(LogTimeNs(7), [payload])]))
        await asyncio.sleep(2)

    assert (tailer.is_open, tailer.is_paused) == (False, False)
    await append(b"before")
    tailer.pause()
    await append(b"removed")
    await append(b"skipped")
    assert tailer.info is not None
    assert (tailer.is_open, tailer.is_paused, tailer.fold.end, tailer.info.state.last_seq) == (True, True, 1, 3)

    await server.purge(server.index())
    await tailer.resume()
    await append(b"after")
    assert (tailer.is_paused, tailer.fold.end, tailer.reason) == (False, 4, "")
    assert listener.payloads == [b"before", b"after"]
    await connection.close()


def test_paused_tailer_only_probes_and_resumes_beyond_removed_history(monkeypatch: pytest.MonkeyPatch) -> None:
    with asyncio.Runner(loop_factory=SimulatedLoop) as runner:
        monkeypatch.setattr(time, "monotonic", runner.get_loop().time)
        runner.run(pause_and_resume())
