"""The checks of operator commands read only a stream's new records, and let other tasks run."""

import asyncio
from typing import Any

from ordinal.admin.stream_summary import StreamSummary


class Log:
    """Stands in for an OperatorPeer. `reads` has the first position of each read."""

    def __init__(self, count: int) -> None:
        self.epoch, self.payloads, self.reads = 1, [b"%d" % number for number in range(count)], []

    async def read_from(self, partition: str, stream: str, first: int) -> tuple[int, list[bytes]]:
        self.reads.append(first)
        return self.epoch, self.payloads[first:]


class Copy(StreamSummary[list[bytes]]):
    def _apply(self, payload: bytes) -> None:
        self.state.append(payload)


async def test_only_new_records_are_read_until_the_epoch_changes() -> None:
    log: Any = Log(2)
    copy = Copy("sym-1", "refdata", list)
    await copy.update(log)
    log.payloads.append(b"not durable")
    assert await copy.update(log) == [b"0", b"1", b"not durable"]
    log.epoch, log.payloads[2] = 2, b"other"
    assert await copy.update(log) == [b"0", b"1", b"other"]
    assert log.reads == [0, 2, 3, 0]


async def test_long_stream_is_applied_in_slices_and_once_by_all_tasks_together() -> None:
    log: Any = Log(4_500)
    copy = Copy("sym-1", "refdata", list)
    updates = asyncio.gather(copy.update(log), copy.update(log))
    await asyncio.sleep(0)
    assert copy.end == 2_000
    assert await updates == [log.payloads, log.payloads]
