"""The operator service finds a trade, or a command's outcome, without reading the history around it."""

from collections.abc import Callable, Iterator
from types import SimpleNamespace

import pytest

from exchange.records.codec import encode
from exchange.records.trading.clock import MatcherHeartbeat
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import CommandRejected
from exchange.streams.api import HistoryRemovedError, PartitionState, ReadRun, StreamBatch
from ordinal.admin.queries.outcomes import find_outcomes
from ordinal.admin.queries.trade_lookup import find_trade
from tests.kit.records import bust_trade, read_run

END = 10**12


def encode_reject(cause: int) -> bytes:
    return encode(
        CommandRejected(cause, ordinal=0, transact_time=0, reject_reason=RejectReason.UNKNOWN_PARTICIPANT, detail="X")
    )


class LongTape:
    """A partition in which each even position causes a reject. Retention has removed the first half."""

    reads = 0

    async def fetch_state(self, partition: str, streams: tuple[str, ...]) -> PartitionState:
        return PartitionState(epoch=1, end=END, durable=END, stream_ends={"tape": END // 2}, durable_stream_ends={})

    async def read_batch(self, partition: str, stream: str, first: int, max_records: int) -> StreamBatch:
        self.reads += 1
        if first < END // 4:
            raise HistoryRemovedError("removed")
        return StreamBatch([encode_reject(2 * first)], first + 1 == END // 2)


@pytest.mark.parametrize(("cause", "most_reads"), [(END + 5, 0), (END - 1_000, 12), (END // 2 + 2, 41)])
async def test_search_for_a_trade_depends_only_on_its_age(cause: int, most_reads: int) -> None:
    tape = LongTape()
    assert await find_trade(tape, "sym-1", bust_trade(cause, who="ada")) is None
    assert tape.reads <= most_reads


async def test_removed_trade_is_not_taken_for_one_that_never_existed() -> None:
    with pytest.raises(HistoryRemovedError):
        await find_trade(LongTape(), "sym-1", bust_trade(10, who="ada"))


@pytest.mark.parametrize(
    ("following", "outcome"),
    [
        ([("tape", encode_reject(4)), ("tape", encode_reject(5))], ("rejected", "UNKNOWN_PARTICIPANT (X)")),
        ([("tape", encode_reject(6)), None], ("accepted", "")),
        ([("clock", b""), ("heartbeat", encode(MatcherHeartbeat(7, 0))), None], ("accepted", "")),
        ([("clock", b""), ("heartbeat", encode(MatcherHeartbeat(6, 0)))], ("waiting", "")),
        ([None], ("unknown", "")),
    ],
)
def test_outcome_of_a_command(following: list[tuple[str, bytes] | None], outcome: tuple[str, str]) -> None:
    """The command is at position 5, and the next tick has the number 7. None is a record that cannot be read."""

    def read_runs(partition: str, first: int, end: int, wants: Callable[[str], bool]) -> Iterator[ReadRun]:
        for position, record in enumerate(following, 7):
            if record is None:
                raise HistoryRemovedError("removed")
            yield read_run(record[0], [record[1]], position=position, first=7)

    log = SimpleNamespace(runs=read_runs, partitions={"sym-1": SimpleNamespace(end=END)})
    assert find_outcomes(log, "sym-1", [5]) == {5: outcome}
