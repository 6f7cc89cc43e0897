"""Writes trading days directly to the log of a stopped venue on the local engine, with the sequencer's own code."""

from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path

from exchange.hosting.process_config import build_retention, load_process_config
from exchange.records.codec import encode
from exchange.records.partitions import COMMAND, SESSION, STATE, PartitionKind, Ticks, select_by_ticks
from exchange.records.positions import StreamPosition
from exchange.records.trading import clock, operator_commands, plans, reference_data
from exchange.records.trading.operator_commands import InstrumentHalted, InstrumentResumed
from exchange.records.trading.order_entry import order_stream
from exchange.records.trading.reference_data import InstrumentSet, decode_reference_data
from exchange.runtime.times import SECOND_NS, LogTimeNs
from exchange.streams.limits import StreamLimits
from exchange.streams.local.appender import Appender, Stream
from exchange.streams.local.protocol.block import Run
from exchange.streams.local.storage.disk import Disk
from exchange.streams.local.storage.log import Log
from exchange.streams.local.storage.log_reader import LogReader, load_log, log_directory
from exchange.streams.local.storage.retainer import journal_tails, retain

DAY_S = 86_400
_TRADING_NS = 8 * 3_600 * SECOND_NS
_BLOCKS_PER_COMMIT = 10_000
_PARTITION, _SYMBOL, _WHO = "sym-1", "BETA", "user:generator"


class _UnsyncedDisk(Disk):
    """Saves four syncs for each segment."""

    sync = staticmethod(lambda descriptor: None)

    def sync_directory(self, path: Path) -> None:
        pass


class _DayWriter:
    """Appends what clocks, gateways and the operator would publish. The decoders add their output at the next start."""

    def __init__(self, log: Log, members: Sequence[str]) -> None:
        self._log = log
        self._members = members
        tables, limit = log.reader.partitions, StreamLimits().streams_per_partition
        self._appenders = {name: Appender(table, 0, limit) for name, table in tables.items()}
        self._first_time = self._now = max(table.sequencing_time for table in tables.values())
        self._listing = next(
            record.payload
            for record in log.reader.stream_records(_PARTITION, reference_data.STREAM)
            if isinstance(listing := decode_reference_data(record.payload), InstrumentSet)
            and listing.instrument.symbol == _SYMBOL
        )

    def write_day(self, day: int, segments: int) -> None:
        """Write a day in this many segments. Its Logons and commands are spread over them."""
        commands = self._list_commands()
        for number in range(segments):
            self._now = LogTimeNs(self._first_time + day * DAY_S * SECOND_NS + _TRADING_NS * (number + 1) // segments)
            if number == 0:
                for partition in select_by_ticks(self._appenders, Ticks.CLOCK):
                    self._publish(partition, clock.STREAM, clock.TICK_PAYLOAD)
            self._publish(STATE, "filler", clock.TICK_PAYLOAD)  # no process reads it, and retention may remove it
            for member in self._members[number::segments]:
                self._log_on(member)
            for command in commands[len(commands) * number // segments : len(commands) * (number + 1) // segments]:
                command()
            self._end_segment()

    def _list_commands(self) -> list[Callable[[], None]]:
        halt, resume = InstrumentHalted(_SYMBOL, _WHO, "news pending"), InstrumentResumed(_SYMBOL, _WHO, "news is out")
        return [
            partial(self._publish, _PARTITION, operator_commands.emergency_stream("operator"), encode(halt)),
            partial(self._publish, _PARTITION, operator_commands.STREAM, encode(resume)),
            self._set_instrument,
        ]

    def _set_instrument(self) -> None:
        self._publish(COMMAND, plans.STREAM, self._listing, encode(plans.PlanCommitted(1)))
        self._publish(_PARTITION, reference_data.STREAM, self._listing)

    def _log_on(self, member: str) -> None:
        """Claim a session's journal and order streams, as a gateway does."""
        session = f"{member}-1"
        fencing_token = self._bind(SESSION, session).fencing_token + 1
        order_streams = dict.fromkeys(PartitionKind.SYMBOL.select(self._appenders), order_stream(member, session))
        for partition, name in ({SESSION: session} | order_streams).items():
            self._appenders[partition].record_owner(self._bind(partition, name), fencing_token, "gateway-1", self._now)

    def _bind(self, partition: str, name: str) -> Stream:
        stream = self._appenders[partition].bind(name, self._now)
        assert stream is not None, f"{partition} has reached streams_per_partition"
        return stream

    def _publish(self, partition: str, name: str, *payloads: bytes) -> None:
        stream = self._bind(partition, name)
        self._appenders[partition].publish(stream, None, Run(0, StreamPosition(stream.end), self._now, list(payloads)))

    def _end_segment(self) -> None:
        for appender in self._appenders.values():
            _seal_block(self._log, appender, self._now)
        self._log.seal_segment()
        self._log.commit_now()


def _seal_block(log: Log, appender: Appender, now: LogTimeNs) -> None:
    if sealed := appender.seal(now, log.synced):
        log.append(sealed.block, sealed.header, sealed.runs)
        appender.mark_durable(sealed)
        appender.release_blocks()


def create_idle_log(data: Path, blocks: int, now: LogTimeNs) -> None:
    """Begin a log with blocks of one tiny record each, as clock ticks leave them.

    They precede the first day. After it, every replica would have to read through them before its next checkpoint.
    """
    with closing(Log(data, StreamLimits(), lambda *_: None, lambda _: None, _UnsyncedDisk())) as log:
        log.begin_epochs([STATE], now)
        appender = Appender(log.reader.partitions[STATE], 0, StreamLimits().streams_per_partition)
        stream = appender.bind("filler", now)
        assert stream is not None
        for number in range(blocks):
            appender.publish(stream, None, Run(0, StreamPosition(number), now, [clock.TICK_PAYLOAD]))
            _seal_block(log, appender, now)
            if number % _BLOCKS_PER_COMMIT == 0:
                log.commit_now()
        log.seal_segment()


def append_days(data: Path, days: int, segments: int, members: Sequence[str]) -> None:
    """Append `days` days in `segments` segments, at least one a day.

    Each day has a Logon of each of `members`, a halt, a resumption and a change of reference data.
    """
    with closing(Log(data, StreamLimits(), lambda *_: None, lambda _: None, _UnsyncedDisk())) as log:
        writer = _DayWriter(log, members)
        for day in range(days):
            writer.write_day(day, max(1, segments * (day + 1) // days - segments * day // days))


def seal_log(data: Path) -> None:
    """End the last segment."""
    with closing(Log(data, StreamLimits(), lambda *_: None, lambda _: None, _UnsyncedDisk())) as log:
        log.seal_segment()
        log.commit_now()


def apply_retention(data: Path) -> None:
    """Apply the venue's `history` policy to the sealed segments. Its decoders must have checkpoints after them."""
    retention = build_retention(load_process_config(next((data / "run").glob("*.json"))))
    reader = LogReader(load_log(log_directory(data), _UnsyncedDisk()))
    journals = journal_tails(reader)
    for segment in reader.segments[:-1]:
        retain(reader.disk, segment, retention, journals)
