"""The config of an old cluster, and the days that are written directly to its logs.

It has one NATS server, so that two cores can run it. A member trades through the node n1, and n2 has the processes
that the benchmark restarts.
"""

import json
import math
import re
from functools import partial
from pathlib import Path

from exchange.records.codec import encode
from exchange.records.partitions import COMMAND
from exchange.records.positions import StreamPosition
from exchange.records.trading import operator_commands, plans
from exchange.records.trading.operator_commands import InstrumentHalted, InstrumentResumed
from exchange.runtime.times import SECOND_NS
from exchange.streams.address import JetStreamAddress
from exchange.streams.api import retry_until_connected
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.fold import PartitionFold, StreamFold, encode_index_entry
from exchange.streams.jetstream.log_admin import configure_log, store_in_index
from exchange.streams.jetstream.log_reader import NatsLogReader
from exchange.streams.jetstream.messages import Append, encode_attempt
from tests.kit.configs import DISTANT_DAY_END, write_cluster
from tests.kit.nats_cluster import ADMIN, PASSWORD, running_server
from tests.kit.ports import HOST, ORDER_ENTRY_OFFSET, free_port_base

RESTARTED_NODE = "n2"
_VENUE, _SYMBOL, _WHO = "cluster", "BETA", "user:generator"
_ENTRIES_PER_DAY, _TIMEOUT_S = 3, 60
_FILLER = {"sym-1": (120, 64_000), "user-2": (120, 64_000), COMMAND: (1_000, 250)}
"""The number and size of the messages between two index entries. 45 days make 1 GB, or 135,000 messages."""
_IDLE_FILLER = (1_000, 2)
"""The same for an idle log, which has only clock ticks."""
_PROCESSES = """
[jetstream]
replicas = 1

[process.trading]
node = "n1"
runs = [
    "gateway", "matcher:sym-1:a", "matcher:sym-2:a", "partitioner:sym-1:a", "partitioner:sym-2:a",
    "clock:sym-1:a", "clock:sym-2:a",
]
order_entry_port = 9001
drop_copy_port = 9002
market_data_port = 9003

[process.gateway-2]
node = "n2"
runs = ["gateway"]
order_entry_port = 9011

[process.matcher-b]
node = "n2"
runs = ["matcher:sym-1:b", "matcher:sym-2:b", "partitioner:sym-1:b", "partitioner:sym-2:b"]

[process.services]
node = "n2"
runs = [
    "monitor", "ledger", "marketdata:sym-1:a", "marketdata:sym-2:a", "clearer:sym-1:a", "clearer:sym-2:a",
    "transactor:clearing:a", "risk:clearing:a", "clock:clearing:a",
]
http_port = 9080
ledger_port = 9070

"""


def write_config(directory: Path) -> Path:
    """Write config/cluster.toml with two nodes, and return its path."""
    config = write_cluster(directory, DISTANT_DAY_END, append="\n[limits]\ntick_interval_ms = 1000\n")
    text = re.sub(r"(?s)nats_port = 9042.*?route_port = 9053\n", "", config.read_text())
    config.write_text(re.sub(r"(?s)\[process\..*?(?=\[\[instrument]])", _PROCESSES, text, count=1))
    return config


def is_cluster(data: Path) -> bool:
    """Return whether a data directory is that of a cluster that has run."""
    return (data / RESTARTED_NODE).is_dir()


class _LogWriter:
    """Appends to one log. Its index entries have no excerpts, like those of release 1.2."""

    def __init__(self, connection: Connection, partition: str) -> None:
        self._connection = connection
        self._log = NatsLogReader(connection, partition)
        self._fold = PartitionFold(partition)

    async def open(self) -> None:
        info = await retry_until_connected(self._log.fetch_info)
        # A server that starts reads the messages of this window, by default two minutes. Here, that would be all days.
        config = info.config | {"duplicate_window": SECOND_NS // 10}
        await retry_until_connected(partial(configure_log, self._connection, "UPDATE", self._log, config))
        await self._catch_up()

    async def append(self, stream: str, payload: bytes) -> None:
        state = self._fold.streams.get(stream, StreamFold())
        await self._store(stream, state.end, state.fencing_token, payload, 1)

    async def fill(self, count: int, size: int) -> None:
        """Store messages that append nothing, because they leave a gap, and then an index entry."""
        await self._store("filler", 1, 0, bytes(size), count)
        await store_in_index(self._connection, self._log.partition, encode_index_entry(self._fold))

    async def _store(self, stream: str, first: int, fencing_token: int, payload: bytes, count: int) -> None:
        runs, subject = [(self._fold.clock.time, [payload])], self._log.subject_of(stream)
        data = encode_attempt(Append(self._log.partition, stream, StreamPosition(first), fencing_token, None, runs))
        for _ in range(count - 1):
            self._connection.publish(subject, data)
        await self._connection.request(subject, data, _TIMEOUT_S)
        await self._catch_up()

    async def _catch_up(self) -> None:
        last = (await retry_until_connected(self._log.fetch_info)).state.last_seq
        while self._fold.sequence < last:
            for entry in await retry_until_connected(partial(self._log.fetch_next, self._fold.sequence, last)):
                self._fold.apply(entry)


async def append_cluster_days(data: Path, days: int, idle_messages: int) -> None:
    """Append days of filler to a stopped cluster. Each has a halt, a resumption and a record of the plan log.

    With `idle_messages`, the filler is about that many tiny messages in all.
    """
    address = f"{HOST}:{free_port_base((ORDER_ENTRY_OFFSET,)) + ORDER_ENTRY_OFFSET}"
    account = {"jetstream": "enabled", "users": [{"user": ADMIN, "password": PASSWORD}]}
    store, config = {"store_dir": str(data / "n1" / "nats")}, data.with_name("generator.conf")
    settings = {"listen": address, "jetstream": store, "accounts": {f"ordinal-{_VENUE}": account}}
    config.write_text(json.dumps(settings, indent=1))
    with running_server(config) as server:
        connection = Connection(JetStreamAddress(_VENUE, (f"nats://{address}",), PASSWORD, replicas=1), ADMIN)
        connection.start()
        try:
            writers = {partition: _LogWriter(connection, partition) for partition in _FILLER}
            await _write_days(writers, days, idle_messages)
        finally:
            await connection.close()
        server.terminate()
        server.wait()


async def _write_days(writers: dict[str, _LogWriter], days: int, idle_messages: int) -> None:
    halt, resume = InstrumentHalted(_SYMBOL, _WHO, "news pending"), InstrumentResumed(_SYMBOL, _WHO, "news is out")
    for writer in writers.values():
        await writer.open()
    idle_entries = math.ceil(idle_messages / (days * len(writers) * _IDLE_FILLER[0]))
    for _ in range(days):
        for partition, writer in writers.items():
            for _ in range(idle_entries or _ENTRIES_PER_DAY):
                await writer.fill(*(_IDLE_FILLER if idle_messages else _FILLER[partition]))
        await writers["sym-1"].append(operator_commands.emergency_stream("operator"), encode(halt))
        await writers["sym-1"].append(operator_commands.STREAM, encode(resume))
        await writers[COMMAND].append(plans.STREAM, encode(plans.NoticesSent()))
